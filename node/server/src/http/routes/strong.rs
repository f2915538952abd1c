//! The routes of strong keys, locks, elections and ids, and of the strong group itself.

#[cfg(test)]
use meshwork_node::internals::strong::MergedStrong;
#[cfg(test)]
use meshwork_node::strong::StrongStatus;
use meshwork_sync::Right::{Admin, Read, Write};

use super::super::needs::RouteRight::{AnyToken, Everywhere, Key, Prefix};
#[cfg(test)]
use super::super::strong_request::StrongQuery;
use super::super::{claims, strong_backup, strong_keys, strong_locks, strong_txn, strong_watch};
#[cfg(test)]
use super::About;
use super::routes;
#[cfg(test)]
use crate::answers::claims::{ClaimAnswer, ClaimsReport};
#[cfg(test)]
use crate::answers::sagas::TransactionProgress;
#[cfg(test)]
use crate::answers::strong::{
    AgreedRevision, CopyAnswer, DrawnIds, GroupRecovered, GroupReset, GroupResumed, ListedSequence,
    LockAnswer, NamespaceCreated, SequenceList, SequenceNumbers, StaleStrongValue, StrongValue,
    TransactionResult,
};

routes! {
    /// Read a strong key
    ///
    /// The read is linearizable: it shows the latest value. With `stale=1`, any reachable voter or
    /// learner answers from its copy, without a leader or a majority, and the answer has the age of
    /// the copy. This node answers first if it is a voter or learner. 404 `not_found`,
    /// `no_namespace`.
    GET "/v1/strong/keys/{namespace}/{name}" => strong_keys::get, Strong, Key(Read),
        About::default()
        .query::<StrongQuery>().without(&["lease"])
        .answer::<StrongValue<'_>>("The value.").or::<StaleStrongValue<'_>>().or_bytes()
        .fails(&[404, 409, 504]);

    /// Write a strong key
    ///
    /// A value has at most 256 KiB (262144 bytes). 409 `session_expired`: the lease has ended. 503
    /// `no_strong_group`, `strong_unavailable`: nothing was changed. 504 `unknown_outcome`: the
    /// change may have been made; read before you repeat the request.
    PUT "/v1/strong/keys/{namespace}/{name}" => strong_keys::put, Strong, Key(Write),
        About::default()
        .query::<StrongQuery>().without(&["raw", "stale"])
        .bytes("")
        .answer::<AgreedRevision>("The strong group has made the change.").fails(&[404, 504, 507]);

    /// Delete a strong key
    ///
    /// 503 `no_strong_group`, `strong_unavailable`: nothing was changed. 504 `unknown_outcome`: the
    /// change may have been made; read before you repeat the request.
    DELETE "/v1/strong/keys/{namespace}/{name}" => strong_keys::delete, Strong, Key(Write),
        About::default()
        .query::<StrongQuery>().without(&["raw", "stale"])
        .answer::<AgreedRevision>("The strong group has deleted the key, or there was no such key.")
        .fails(&[404, 504, 507]);

    /// Claim a key, whose first value wins for good
    ///
    /// The value has at most 16 KiB. Repeating a claim is safe. 404 `no_namespace`. 503
    /// `strong_unavailable`: this request has proposed nothing. 504 `unknown_outcome`: repeat the claim.
    PUT "/v1/claims/{namespace}/{name}" => claims::claim, Strong, Key(Write), About::default()
        .query::<StrongQuery>().without(&["raw", "stale", "lease"])
        .bytes("")
        .answer::<ClaimAnswer<'_>>("The key is decided, for this value or for another.").fails(&[404, 504]);

    /// Create a namespace for claims
    ///
    /// 409 `ordinary_keys`, `needs_upgrade`.
    POST "/v1/claims" => claims::create, Strong, Everywhere(Admin), About::default()
        .query::<StrongQuery>().without(&["raw", "stale", "lease"])
        .body::<strong_keys::NamespaceName>()
        .answer::<NamespaceCreated>("The namespace holds claims.").fails(&[409, 507]);

    /// List the namespaces for claims, and the acceptors
    GET "/v1/claims" => claims::report, Strong, Everywhere(Read), About::default()
        .answer::<ClaimsReport>("The state of claims.");

    /// Continue claims without their unreachable acceptors
    ///
    /// A claim that only the lost machines have stored can then be won again.
    POST "/v1/strong/recover-claims" => claims::recover, Strong, Everywhere(Admin), About::default()
        .query::<StrongQuery>().without(&["raw", "stale", "lease"])
        .answer::<ClaimsReport>("The present voters are the acceptors.");

    /// Run a transaction over strong keys
    ///
    /// Reads and changes strong keys at one point in their history: runs `then` if all conditions
    /// hold, and otherwise `else`. A transaction has at most 128 conditions and steps, 256 KiB for
    /// each value, and 512 KiB for all of them. 400 `bad_condition`, `bad_step`, `bad_key`,
    /// `bad_json`. 503 `no_strong_group`, `strong_unavailable`: nothing was changed. 504
    /// `unknown_outcome`: the change may have been made; read before you repeat the request.
    POST "/v1/strong/txn" => strong_txn::transact, Strong, Everywhere(Write), About::default()
        .query::<StrongQuery>().without(&["raw", "stale"])
        .body::<strong_txn::JsonTransaction>()
        .answer::<TransactionResult<'_>>("The transaction was carried out.")
        .or::<TransactionProgress>().fails(&[404, 504, 507]);

    /// Stream changes of strong keys in their order, without gaps, as server-sent events
    ///
    /// The number of event streams is limited as for `/v1/watch`.
    GET "/v1/strong/watch" => strong_watch::keys, Strong, Prefix(Read), About::default()
        .query::<strong_watch::StrongWatchQuery>()
        .last_event_id("The revision after which to continue. Clients of server-sent events send \
            it by themselves when they reconnect. It takes precedence over `after`.")
        .events("The first event is `watching` with `{\"revision\": …}`. `changed` has \
            `{\"revision\": …, \"keys\": […]}`, the keys that were written or deleted together; \
            the revisions ascend. `missed` has `{\"revision\": …}`: the client lacks more changes \
            than the node remembers. Read the keys that matter again; changes after this revision \
            are reported. The `id` of each event is its revision.")
        .fails(&[409, 504]);

    /// Show the holder of a lock
    GET "/v1/strong/locks/{namespace}/{name}" => strong_locks::show, Strong, Key(Read),
        About::default()
        .query::<StrongQuery>().without(&["raw", "stale", "lease"])
        .answer::<LockAnswer>("The lock. A free lock looks like one that never existed.")
        .fails(&[409, 504]);

    /// Take a lock, and hold it while the stream is open, as server-sent events
    ///
    /// The lock is released when the client disconnects. It needs no namespace. A comment arrives
    /// at least every 15 s, and at least four arrive in each `ttl_ms`: a client that receives
    /// nothing for two thirds of `ttl_ms` must assume that the lock is lost. Locks, leases and
    /// workers share a limit of 256 streams.
    POST "/v1/strong/locks/{namespace}/{name}" => strong_locks::lock, Strong, Key(Write),
        About::default()
        .query::<strong_locks::LockQuery>()
        .events("`granted` has `{\"token\": …}`, the fencing token, which is greater than that of \
            every earlier grant. `lost`: the lock is not held any more, or soon will not be \
            because the node stops. `failed` has `{\"error\": …}` in the form of other errors, \
            with codes such as `held` (the lock was not free in time) and `deadlock`. `interrupted` \
            has `{\"resume\": …, \"left_ms\": …}`: the node stops, and the lock stays held for this \
            time, so repeat the request with `resume` at any node. The stream ends after `lost`, \
            `failed` and `interrupted`.")
        .fails(&[409, 413, 504, 507]);

    /// Stream the leaders of an election, as server-sent events
    ///
    /// The leader is the holder of the lock with the same name: to stand for election, take this
    /// lock. The number of event streams is limited as for `/v1/watch`.
    GET "/v1/strong/elections/{namespace}/{name}" => strong_watch::leaders, Strong, Key(Read),
        About::default()
        .last_event_id("The `id` of the last event that the client received. The stream then \
            reports the leader only if it has changed since.")
        .events("`leads` has `{\"session\": …, \"token\": …, \"note\": …}`, and `vacant` has \
            `{}`. One event arrives at once, and one after every change. Leaders that followed \
            each other quickly may be skipped, but never the last one.");

    /// Begin a lease, which lasts while the stream is open, as server-sent events
    ///
    /// The lease ends when the client disconnects. Keys that were written with its name in `lease`
    /// are then deleted. Comments arrive as in the stream of a lock, with the same meaning. Locks,
    /// leases and workers share a limit of 256 streams.
    POST "/v1/strong/leases" => strong_locks::lease, Strong, Everywhere(Write), About::default()
        .query::<strong_locks::WantedLease>()
        .events("`granted` has `{\"lease\": …}`, the name of the lease. `lost`: the lease has \
            ended, or soon will because the node stops. The stream ends after `lost`.")
        .fails(&[409, 504, 507]);

    /// Draw the next numbers of a sequence
    ///
    /// Each number is drawn once. A sequence begins at 1 and needs no namespace. 503
    /// `no_strong_group`, `strong_unavailable`: nothing was changed. 504 `unknown_outcome`: the
    /// numbers may have been drawn.
    POST "/v1/strong/sequences/{namespace}/{name}" => strong_keys::draw, Strong, Key(Write),
        About::default()
        .query::<StrongQuery>().without(&["raw", "stale", "lease"])
        .body::<strong_keys::WantedCount>().optional()
        .answer::<SequenceNumbers>("The numbers begin at `first`, and are as many as requested.")
        .fails(&[504, 507]);

    /// List the sequences with their last known and next numbers
    GET "/v1/strong/sequences" => strong_keys::sequences, Strong, Everywhere(Admin), About::default()
        .answer::<SequenceList>("The sequences.").fails(&[504]);

    /// Continue a sequence at a chosen number, after the jump of a recovery or restore
    ///
    /// The lost group may have issued numbers after the last known one. 409 `refused`: the number
    /// counts as issued. 409 `needs_upgrade`: a voter or learner runs 0.2.0 or earlier.
    PUT "/v1/strong/sequences/{namespace}/{name}" => strong_keys::continue_at, Strong,
        Everywhere(Admin), About::default()
        .query::<StrongQuery>().without(&["raw", "stale", "lease"])
        .body::<strong_keys::NextNumber>()
        .answer::<ListedSequence>("The next draw returns this number.").fails(&[409, 504, 507]);

    /// Generate ids that are unique in the mesh
    ///
    /// An id is a number below 2^63, ordered by time. From the highest bit, it consists of a 0, 41
    /// bits for the milliseconds since 2026-01-01 UTC, 10 bits for the worker number of the node,
    /// and 12 bits that count within a millisecond. The ids of one node ascend. For its first id, a
    /// node leases a worker number from the strong group, and keeps it; it generates further ids
    /// without asking the group for each. 507 `full`: all 1,024 worker numbers are taken.
    POST "/v1/strong/ids" => strong_keys::ids, Strong, AnyToken, About::default()
        .body::<strong_keys::WantedCount>().optional()
        .answer::<DrawnIds>("The ids in decimal digits, as strings because they exceed the exact \
            integers of JavaScript.")
        .fails(&[504, 507]);

    /// Create a strong namespace
    ///
    /// Its keys are under `/v1/strong/keys`. `/v1/keys` can also read, write and delete them, and
    /// answers other requests with 409 `strong_namespace`. 409 `ordinary_keys`: this node, or a
    /// member that it reaches, has ordinary keys in the namespace, which nodes could no longer
    /// read. 503 `no_strong_group`, `strong_unavailable`: nothing was changed. 504
    /// `unknown_outcome`: the change may have been made; read before you repeat the request.
    POST "/v1/strong/namespaces" => strong_keys::create, Strong, Everywhere(Admin), About::default()
        .query::<StrongQuery>().without(&["raw", "stale", "lease"])
        .body::<strong_keys::NamespaceName>()
        .answer::<NamespaceCreated>("The namespace is strong.").fails(&[504, 507]);

    /// Show the members and the state of the strong group, as this node knows them
    GET "/v1/strong/status" => strong_keys::status, Strong, Everywhere(Read), About::default()
        .answer::<StrongStatus>("The strong group.");

    /// Fetch the state of the strong group
    ///
    /// The state is that of one moment after the request. It contains the strong namespaces, their
    /// keys, the sequences and the last fencing token, but no sessions and no locks. The last 32
    /// bytes are the BLAKE3 hash of all others. An answer that is shorter than its stated length is
    /// incomplete. 503 `strong_unavailable`: the group does not answer, or another backup is being
    /// fetched.
    GET "/v1/strong/backup" => strong_backup::backup, Strong, Everywhere(Admin), About::default()
        .answer_bytes("The backup.").fails(&[504]);

    /// Show the copy from which this node could continue the strong group
    ///
    /// For a group that has lost a majority of its voters. 409 `not_lost`: a majority answers, or
    /// this node has no copy. 503 `early`: the node has just started, and does not know yet which
    /// voters answer.
    GET "/v1/strong/recover" => strong_backup::copy, Strong, Everywhere(Admin), About::default()
        .answer::<CopyAnswer>("The copy, and the voters that answer.").fails(&[409]);

    /// Continue the strong group from this node's copy, after a majority of its voters is lost for
    /// good
    ///
    /// This node becomes the only voter, and other nodes join it. Writes that the lost voters
    /// acknowledged after the last entry of this copy are lost. Revisions, fencing tokens,
    /// sequences and ids continue far beyond those of the copy. The errors are those of `GET`.
    /// `not_lost` also follows if other members still reach a majority after a minute.
    POST "/v1/strong/recover" => strong_backup::recover, Strong, Everywhere(Admin), About::default()
        .answer::<GroupRecovered>("The group continues on this node.").fails(&[409]);

    /// Begin an empty strong group if its only voter has lost its data
    ///
    /// Data without a backup is lost. The namespaces stay strong, and revisions and fencing tokens
    /// are greater than all before. 409 `not_lost`: the group can continue, or this node was not
    /// its only voter.
    POST "/v1/strong/reset" => strong_backup::reset, Strong, Everywhere(Admin), About::default()
        .answer::<GroupReset>("This node begins a new group.");

    /// Restore a backup into an empty strong group
    ///
    /// The whole backup is restored at once, or nothing. 409 `not_blank`: the group is not empty.
    /// 409 `restoring`: another restore is in progress. A client that sends `Expect: 100-continue`
    /// receives both before it sends the body. 400 `bad_backup`: the body is damaged, from a later
    /// release, or no backup.
    POST "/v1/strong/restore" => strong_backup::restore, Strong, Everywhere(Admin), About::default()
        .bytes("")
        .answer::<AgreedRevision>("The group has the state of the backup, and continues from this \
            revision.")
        .fails(&[504]);

    /// Merge a backup into a strong group that may be in use
    ///
    /// A group other than that of the backup also moves its sequences, revisions, fencing tokens
    /// and ids ahead, and takes over jobs and sagas. The request can be repeated. 400 `bad_backup`:
    /// the body is damaged, from a later release, or no backup.
    POST "/v1/strong/merge" => strong_backup::merge, Strong, Everywhere(Admin), About::default()
        .query::<strong_backup::StrongMergeQuery>().bytes("")
        .answer::<MergedStrong>("The restored keys, and the parts that were left out.")
        .fails(&[504]);

    /// Poll the revision of the strong group
    ///
    /// Any voter or learner that has a leader answers from its copy. A sleeping group stays asleep.
    GET "/v1/strong/revision" => strong_backup::revision, Strong, Everywhere(Admin),
        About::default().answer::<AgreedRevision>("The revision of the copy.");

    /// Use the copy that was set aside because the data folder looked copied
    ///
    /// Only if this copy is the newest, and no other copy runs. 409 `not_aside`: no copy is set
    /// aside, or the group has continued without it.
    POST "/v1/strong/resume" => strong_backup::resume, Strong, Everywhere(Admin), About::default()
        .answer::<GroupResumed>("This node votes again.");
}
