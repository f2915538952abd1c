//! The routes of keys, values, documents and namespaces.

use meshwork_sync::Right::{Admin, Read, Write};

use super::super::needs::RouteRight::{AnyToken, Everywhere, Key, Machine, Namespace, Prefix};
use super::super::{
    batch, consumers, documents, file_list, files, keeping, keys, logs, many, names, namespaces,
    receipts, topics, versions, watch,
};
#[cfg(test)]
use super::super::{changes::Asked, patch::DocumentPatch, request::KeyQuery};
#[cfg(test)]
use super::About;
use super::routes;
#[cfg(test)]
use crate::answers::Done;
#[cfg(test)]
use crate::answers::documents::{DocumentEdited, DocumentField, DocumentReport};
#[cfg(test)]
use crate::answers::files::{FileWritten, FilesPage, UploadState};
#[cfg(test)]
use crate::answers::history::{DeletedPage, PurgedVersions, RestoredVersion, VersionsPage};
#[cfg(test)]
use crate::answers::keys::{
    Acknowledged, ChangeOutcomes, FoundKeys, KeyAnswer, NamesPage, OperationAnswers,
};
#[cfg(test)]
use crate::answers::logs::{AppendedEntry, EntriesPage, ListedEntry, UnconfirmedEntries};
#[cfg(test)]
use crate::answers::members::{CopyStatus, DeliveryStatus};
#[cfg(test)]
use crate::answers::namespaces::{MirrorEnded, MirrorsAnswer, NamespaceAnswer};
#[cfg(test)]
use crate::answers::vectors::KeyCopies;

routes! {
    /// Read a key
    ///
    /// For a strong key, the answer is the latest value at every consistency level.
    GET "/v1/keys/{namespace}/{name}" => keys::get, Keys, Key(Read), About::default()
        .query::<KeyQuery>().without(&["merge", "create", "seen", "path", "expires_ms"]).session()
        .answer::<KeyAnswer<'_>>("The values of the key: usually one, or several if nodes created \
            the key with different kinds at the same time.")
        .or_bytes().fails(&[404, 409, 504]);

    /// Write a register
    ///
    /// A value has at most 16 MiB (16777216 bytes). Longer data is a file: `PUT /v1/files`.
    PUT "/v1/keys/{namespace}/{name}" => keys::put, Keys, Key(Write), About::default()
        .query::<KeyQuery>().without(&["merge", "create", "path", "raw"]).session()
        .bytes("").at_most(16 << 20)
        .answer::<Acknowledged>("The change is made. The answer counts the replicas that have it.")
        .fails(&[504, 507]);

    /// Change a value by one or several operations
    ///
    /// Each operation belongs to one kind, and creates a value of this kind if there is none. A
    /// list of operations is one change: the node carries out all of them on its copy of the key,
    /// with no other change in between, or none. Two clients of one node never `take` the same
    /// element; clients of different nodes may.
    ///
    /// A register and an element of a list have at most 16 MiB, an element of a set and the name of
    /// a field 64 KiB, and everything under one key 32 MiB.
    ///
    /// Errors: 404 `no_element`. 409 `wrong_kind`, `fenced_off`, `no_rights`, `too_deep`, and
    /// `not_as_expected` from the operation `expect`. 507 `store_full`: the disk of the node is
    /// full, and the write never takes effect. 504 `store_unknown`: the disk failed during the
    /// write, which may still take effect; read the key before you write again. For strong keys use
    /// `/v1/strong/txn`.
    POST "/v1/keys/{namespace}/{name}" => keys::change, Keys, Key(Write), About::default()
        .query::<KeyQuery>().without(&["merge", "create", "seen", "path", "raw"]).session().body::<Asked>()
        .answer::<Acknowledged>("The change is made. The answer counts the replicas that have it. \
            For a list of operations, and for a single `take`, it also has the answer of each \
            operation.")
        .or::<OperationAnswers>().fails(&[404, 504, 507]);

    /// Update fields of a record
    ///
    /// A record is a register with a JSON object. The body has the fields to write. Without `merge`,
    /// each is replaced as a whole, and `null` is a value like any other. Concurrent updates of
    /// different fields merge.
    PATCH "/v1/keys/{namespace}/{name}" => keys::update, Keys, Key(Write), About::default()
        .query::<KeyQuery>().without(&["seen", "path", "raw"]).session()
        .body::<serde_json::Map<String, serde_json::Value>>()
        .answer::<Acknowledged>("The change is made. The answer counts the replicas that have it.")
        .fails(&[404, 504, 507]);

    /// Delete a key of any kind
    DELETE "/v1/keys/{namespace}/{name}" => keys::delete, Keys, Key(Write), About::default()
        .query::<KeyQuery>().without(&["merge", "create", "path", "raw", "expires_ms"]).session()
        .answer::<Acknowledged>("The change is made. The answer counts the replicas that have it.")
        .fails(&[413, 504, 507]);

    /// Read several keys
    ///
    /// At most 200 keys. Each has the form of an event of `/v1/watch` with `values=1`: its values,
    /// or `"deleted": true` if there are none, or `"bytes"` if they are long, or `"error"`.
    POST "/v1/keys" => many::read, Keys, AnyToken, About::default()
        .query::<many::ManyQuery>().session().body::<many::WantedKeys>().optional()
        .answer::<FoundKeys>("The keys, in the order of the request.");

    /// Change several keys
    ///
    /// At most 1,000 changes. Each succeeds or fails by itself, and needs the right to write its
    /// key. `timeout_ms` applies to each change.
    POST "/v1/changes" => batch::change, Keys, AnyToken, About::default()
        .query::<KeyQuery>().without(&["merge", "create", "seen", "path", "raw"]).session().body::<batch::WantedChanges>()
        .answer::<ChangeOutcomes>("The answer to each change.");

    /// Append an entry to an event log
    ///
    /// The key names the stream. The body is any JSON of up to 64 KiB.
    POST "/v1/logs/{namespace}/{name}" => logs::append, Keys, Key(Write), About::default()
        .query::<KeyQuery>().without(&["merge", "create", "seen", "path", "raw"]).session().body::<serde_json::Value>()
        .answer::<AppendedEntry>("The entry is written.").fails(&[504, 507]);

    /// Read the entries of an event log
    ///
    /// The answer has the entries after the cursor, and those before it that have arrived since. To
    /// wait for further entries, watch the prefix `KEY/@`.
    GET "/v1/logs/{namespace}/{name}" => logs::read, Keys, Key(Read), About::default()
        .query::<logs::EntriesQuery>().session()
        .answer::<EntriesPage<ListedEntry>>("One page of entries.").fails(&[504]);

    /// Read the entries that a consumer has not confirmed
    ///
    /// The key names the consumer, whose position is stored under it. The request needs the rights
    /// to write this key and to read the `prefix`. Each request returns the same entries until they
    /// are confirmed.
    GET "/v1/consumers/{namespace}/{name}" => consumers::read, Keys, Key(Write), About::default()
        .query::<consumers::ConsumerQuery>()
        .answer::<UnconfirmedEntries>("One batch of entries.").fails(&[409, 504, 507]);

    /// Confirm a batch of a consumer
    ///
    /// Any member accepts the receipt, at any time and more than once. 400 `bad_cursor`: the
    /// receipt belongs to another consumer.
    POST "/v1/consumers/{namespace}/{name}" => consumers::confirm, Keys, Key(Write), About::default()
        .query::<consumers::ConfirmationQuery>().body::<consumers::Confirmation>()
        .answer::<Done>("The entries are confirmed.").fails(&[504, 507]);

    /// Read a file
    ///
    /// The answer has the media type of the file, an `ETag`, and `Last-Modified`. Conditional
    /// requests and single ranges are supported. Parts that this node lacks are fetched from other
    /// members while they are sent. 409 `not_a_file`: the key holds a value, which `/v1/keys`
    /// returns. 503 `content_unreachable`: no connected member has the content.
    GET "/v1/files/{namespace}/{name}" => files::get, Keys, Key(Read), About::default()
        .query::<files::FileQuery>()
        .without(&["modified_ms", "executable", "upload", "from"]).session()
        .answer_bytes("The content.")
        .answer_bytes_with(206, "The requested range of the content.")
        .answer_empty(304, "The client has this version.")
        .fails(&[404, 409, 416, 504, 507]);

    /// Write a file
    ///
    /// The body is the content, of any length up to 16 TiB. It is stored on this node, and once if
    /// other files have the same content. `If-Match` and `If-None-Match` make the write conditional:
    /// 412 `not_as_expected`. 409 `other_offset`: the node has received another number of bytes of
    /// this upload. 507 `disk_full`: the disk of the node has too little room, which the node
    /// reports before it receives a body of known length.
    PUT "/v1/files/{namespace}/{name}" => files::put, Keys, Key(Write), About::default()
        .query::<files::FileQuery>().without(&["hash", "version"]).session()
        .bytes("")
        .answer::<FileWritten>("The file is written.")
        .fails(&[412, 504, 507]);

    /// Delete a file
    ///
    /// Deletes the key with all concurrent versions of the file. 409 `not_a_file`: the key holds
    /// another value.
    DELETE "/v1/files/{namespace}/{name}" => files::delete, Keys, Key(Write), About::default()
        .query::<files::FileQuery>()
        .without(&["hash", "version", "modified_ms", "executable", "upload", "from"]).session()
        .answer::<Acknowledged>("The change is made. The answer counts the replicas that have it.")
        .fails(&[404, 412, 504, 507]);

    /// Ask from which byte an interrupted upload can continue
    GET "/v1/uploads/{namespace}/{name}" => files::upload, Keys, Key(Write), About::default()
        .query::<files::FileQuery>()
        .without(&["hash", "version", "modified_ms", "executable", "from", "level", "timeout_ms"])
        .answer::<UploadState>("The progress; 0 bytes if this node knows no such upload.");

    /// List files in the order of their names
    GET "/v1/files" => file_list::list, Keys, Prefix(Read), About::default()
        .query::<file_list::FilesQuery>().session()
        .answer::<FilesPage>("One page of files. A page without files may still have `next`, to \
            continue.")
        .fails(&[409, 504]);

    // The parts of a document are before the document, whose name could end like them.
    /// Add changes from an automerge editor
    ///
    /// The body consists of one or more automerge change chunks without compression, at most 16
    /// MiB. If the name of the document itself ends in `/chunks` or `/missing`, write that slash as
    /// `%2F`.
    POST "/v1/docs/{namespace}/{name}/chunks" => documents::post, Docs, Key(Write), About::default()
        .query::<KeyQuery>().without(&["merge", "create", "seen", "path", "raw"]).session()
        .bytes("")
        .answer::<Acknowledged>("The change is made. The answer counts the replicas that have it.")
        .fails(&[504, 507]);

    /// Fetch the changes that the caller lacks
    POST "/v1/docs/{namespace}/{name}/missing" => documents::post, Docs, Key(Read), About::default()
        .query::<KeyQuery>().without(&["merge", "create", "seen", "path", "raw", "expires_ms"]).session()
        .bytes("The encoded version that the caller has; empty if it has none.").optional()
        .answer_bytes("An encoded object; empty if the caller lacks nothing.").fails(&[504]);

    /// Read a document, or one of its fields
    ///
    /// 404 `no_field`: the document has no field at `path`.
    GET "/v1/docs/{namespace}/{name}" => documents::get, Docs, Key(Read), About::default()
        .query::<KeyQuery>().without(&["merge", "create", "seen", "raw", "expires_ms"]).session()
        .answer::<DocumentReport>("The document, or the value at `path`.").or::<DocumentField>()
        .fails(&[404, 409, 504]);

    /// Change fields of a document
    ///
    /// The body is a JSON Merge Patch (RFC 7396) or a JSON Patch (RFC 6902) of up to 500 steps. The
    /// node applies all of it as one change, or nothing. 409 `no_field`: a path does not exist. 409
    /// `not_as_expected`: a step `test` has failed.
    PATCH "/v1/docs/{namespace}/{name}" => documents::patch, Docs, Key(Write), About::default()
        .query::<KeyQuery>().without(&["merge", "create", "seen", "path", "raw"]).session().body::<DocumentPatch>()
        .answer::<DocumentEdited>("The patch is written.").fails(&[404, 504, 507]);

    /// Create or edit a document
    ///
    /// An edit has at most 16 MiB, and a document with its history 32 MiB.
    POST "/v1/docs/{namespace}/{name}" => documents::post, Docs, Key(Write), About::default()
        .query::<KeyQuery>().without(&["merge", "create", "seen", "path", "raw"]).session().body::<documents::Edit>()
        .answer::<DocumentEdited>("The edit is written.").fails(&[504, 507]);

    /// List keys in the order of their names, or the namespaces
    ///
    /// The list contains every key that exists during the whole request, if enough replicas are
    /// reachable for the consistency level. Keys that are written or deleted meanwhile may be in
    /// the list or not.
    GET "/v1/names" => names::list, Keys, Prefix(Read), About::default()
        .query::<names::NamesQuery>()
        .answer::<NamesPage<'_>>("One page of names.").fails(&[409, 504]);

    /// Stream changes as they happen, as server-sent events
    ///
    /// The memory of the machine and its limit of open files determine how many event streams a
    /// node can have: 429 `busy` beyond that. Changes of strong keys are reported in the order in
    /// which the strong group made them; `/v1/strong/watch` also shows which keys changed together.
    GET "/v1/watch" => watch::watch, Watch, Prefix(Read), About::default()
        .query::<watch::WatchQuery>()
        .last_event_id("The `id` of the last event that the client received, which clients of \
            server-sent events send by themselves when they reconnect. Each key that has changed \
            since is reported; an ordinary key only once.")
        .events("Without `from` and `values`: The stream begins with an `id` alone. `changed` has \
            `{\"key\": …}` and an `id` from which to continue. `missed` has `{\"message\": …}`: \
            changes may be lacking, because some 20,000 keys have changed, the node has crashed, \
            or it holds only some keys and the client was away for 5 minutes. Read the \
            keys that matter again; later changes are reported.\n\nWith `from` or `values`: \
            `changed` has `{\"cursor\": …, \"key\": …}` and the value, or `\"deleted\": true`, or \
            `\"bytes\"` if the key has more than 256 KiB, or `\"error\"`. Each changed key is \
            reported at least once after its latest change. `up_to_date` has `{\"cursor\": …, \
            \"missing\": …}` and follows when everything that existed at the start of the stream \
            has been reported. `missing` counts the partitions of which no reachable node has all \
            keys. `snapshot` has `{\"why\": …}`: the node does not know all changes since the \
            cursor. All present keys follow, up to `up_to_date`, and every other key has been \
            deleted.\n\nIn both forms, `stale` has `{\"stale\": true}` if a server is cut off or full, so \
            that the changes at other servers follow later, and `{\"stale\": false}` afterwards.")
        .fails(&[409]);

    /// Ask the replicas of a key which version they have
    GET "/v1/where/{namespace}/{name}" => receipts::locate, Keys, Key(Read), About::default()
        .query::<receipts::TimeQuery>()
        .answer::<KeyCopies>("The nodes that store the key.").fails(&[404, 409, 504]);

    /// Wait until the writes of this node are durable on more than half of their replicas
    ///
    /// Answers as soon as this holds for every key, or after `timeout_ms`.
    GET "/v1/sync" => receipts::sync, Keys, Prefix(Read), About::default()
        .query::<receipts::SyncQuery>()
        .answer::<DeliveryStatus>("Whether the writes have arrived, and the members that lack \
            some of them.")
        .fails(&[504]);

    /// Check whether only this node has its latest writes
    ///
    /// Answers as soon as another replica has confirmed them, or after half a second.
    GET "/v1/copied" => receipts::copied, Keys, Everywhere(Read), About::default()
        .query::<receipts::CopiedQuery>()
        .answer::<CopyStatus>("Whether a write is on this node alone.");

    /// List the deleted and overwritten values of a key, the latest first
    ///
    /// The replicas of the key keep these values for as long as the settings of its namespace say.
    /// 404 `no_version`: the replicas do not have the requested version.
    GET "/v1/versions/{namespace}/{name}" => versions::list, Keys, Key(Read), About::default()
        .query::<versions::VersionsQuery>()
        .answer::<VersionsPage>("The versions on the replicas that answered; an empty list if \
            they have none.")
        .fails(&[404, 409, 504]);

    /// Purge the deleted and overwritten values of a key
    ///
    /// Deletes them for good, on every replica that answers. The present value of the key stays.
    DELETE "/v1/versions/{namespace}/{name}" => versions::purge, Keys, Key(Write), About::default()
        .query::<versions::VersionsQuery>().without(&["version", "before_ms"])
        .answer::<PurgedVersions>("The number of deleted versions, from the replica that had the \
            most.")
        .fails(&[409, 504]);

    /// List deleted keys that can be restored, in the order of their names
    GET "/v1/deleted" => versions::deleted, Keys, Prefix(Read), About::default()
        .query::<versions::DeletedQuery>()
        .answer::<DeletedPage>("One page of keys. An empty page may still have `next`, to \
            continue.")
        .fails(&[409, 504]);

    /// Restore a deleted or overwritten value of a key
    ///
    /// The value is written anew, with all its concurrent values. 404 `no_version`: the replicas
    /// that answered have no such value. 409 `has_value`: the key has a value, and `replace` is not
    /// set. 409 `unwritable`: this release cannot write a value of this kind. 409 `no_content`: no
    /// reachable member has the content of the file.
    POST "/v1/undelete/{namespace}/{name}" => versions::undelete, Keys, Key(Write), About::default()
        .query::<versions::UndeleteQuery>()
        .answer::<RestoredVersion>("The value is restored.").fails(&[404, 409, 413, 504, 507]);

    /// Stream the messages on some topics, as server-sent events
    ///
    /// Messages are not stored. Clients that are offline or too slow miss them.
    GET "/v1/topics" => topics::listen, Watch, Prefix(Read), About::default()
        .query::<topics::TopicsQuery>()
        .events("`message` has `{\"topic\": …, \"message\": …, \"from\": …}`, where `from` is the \
            node on which the message was published.");

    /// Publish a message to all connected subscribers of a topic
    POST "/v1/topics/{namespace}/{name}" => topics::publish, Watch, Key(Write), About::default()
        .bytes("The message, at most 64 KiB.").optional()
        .answer::<Done>("The message is on its way.");

    /// Read the settings of a namespace
    GET "/v1/namespaces/{namespace}" => namespaces::show, Keys, Namespace(Read), About::default()
        .answer::<NamespaceAnswer>("The settings that this node knows.");

    /// Change the settings of a namespace
    ///
    /// The settings apply on all nodes; absent fields keep their values. `expires_ms` applies to
    /// later writes without a lifetime of their own. `together` and `copies` select further members
    /// to hold copies, which do not count towards consistency levels. 400 `bad_expiry`: less than a
    /// second or more than 100 years. 400 `bad_copies`: `copies` above 16, or, without `together`,
    /// below the number of replicas of a key; `file_copies` below 1 or above 8. 409
    /// `never_expires`, `strong_namespace`: not possible for strong namespaces and those of the
    /// mesh itself. 409 `too_many`: 32 namespaces have `together` or `copies` already. 409
    /// `no_history`: strong namespaces and those of the mesh itself keep no earlier values.
    PUT "/v1/namespaces/{namespace}" => namespaces::set, Keys, Everywhere(Admin), About::default()
        .body::<namespaces::NamespaceSettings>()
        .answer::<NamespaceAnswer>("The settings that this node knows.");

    /// List the namespaces that this node mirrors
    GET "/v1/kept" => keeping::list, Keys, Everywhere(Read), About::default()
        .answer::<MirrorsAnswer>("The namespaces, in the order of their names.")
        .fails(&[400, 504]);

    /// Mirror a prefix on this node
    PUT "/v1/kept" => keeping::keep_prefix, Keys, Machine, About::default()
        .query::<keeping::MirroredPrefix>()
        .answer::<Done>("The node is fetching the keys, and receives later changes.").fails(&[504]);

    /// Stop mirroring a prefix on this node
    DELETE "/v1/kept" => keeping::let_prefix_go, Keys, Machine, About::default()
        .query::<keeping::MirroredPrefix>()
        .answer::<MirrorEnded>("The node does not mirror the prefix any more.").fails(&[504]);

    /// Mirror a namespace on this node
    PUT "/v1/kept/{namespace}" => keeping::keep, Keys, Machine, About::default()
        .query::<keeping::MirrorQuery>()
        .answer::<Done>("The node is fetching the keys, and receives later changes.").fails(&[504]);

    /// Stop mirroring a namespace on this node
    DELETE "/v1/kept/{namespace}" => keeping::let_go, Keys, Machine, About::default()
        .answer::<MirrorEnded>("The node does not mirror the namespace any more.").fails(&[504]);
}
