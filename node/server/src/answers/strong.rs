//! The strong group: its keys, locks, elections, sequences and ids.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::bytes::Bytes;

/// A point in the history of the strong group.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Revision"))]
pub struct AgreedRevision {
    /// The number of changes up to it.
    pub revision: u64,
}

/// The value of a strong key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StrongFound"))]
pub struct StrongValue<'a> {
    /// The value.
    pub value: Bytes<'a>,
    /// The revision of the last change of the key.
    pub revision: u64,
}

/// The value of a strong key from the copy of one voter.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StrongStale"))]
pub struct StaleStrongValue<'a> {
    /// The value.
    pub value: Bytes<'a>,
    /// The revision of the last change of this value.
    pub revision: u64,
    /// The revision of the copy from which the value was read.
    pub state_revision: u64,
    /// The time since the node that answered had every committed change, according to its leader;
    /// null if it has not since it started. This is an estimate: a leader that was replaced and
    /// cannot learn of it continues for up to two election timeouts.
    pub age_ms: Option<u64>,
}

/// The result of a transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TransactionResult<'a> {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The revision of the transaction.
    pub revision: u64,
    /// The value that each step found before it changed the key; null if there was no such key.
    pub found: Vec<Option<StrongValue<'a>>>,
}

/// The answer after a strong namespace was requested.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NamespaceCreated {
    /// False if the namespace was strong already.
    pub created: bool,
}

/// The next numbers of a sequence.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SequenceNumbers {
    /// The first number. The others follow it.
    pub first: u64,
}

/// The sequences of applications.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SequenceList {
    /// The sequences, ordered by name.
    pub sequences: Vec<ListedSequence>,
}

/// The numbers of a sequence.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListedSequence {
    /// The sequence: `namespace/name`.
    pub name: String,
    /// The last number that is known to be issued, or 0. The long numbers after the jump of a
    /// recovery or restore do not count.
    pub last_known: u64,
    /// The number that the next draw returns.
    pub next: u64,
}

/// New ids.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DrawnIds {
    /// The ids as text, because they are too large for the numbers of JavaScript.
    #[cfg_attr(test, schemars(inner(regex(pattern = "^[0-9]{1,19}$"))))]
    pub ids: Vec<String>,
}

/// The state of a lock.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LockAnswer"))]
pub struct LockAnswer<H = LockHolding<'static>> {
    /// The holders: one, or several that share the lock.
    pub holders: Vec<H>,
    /// The number of clients that wait for the lock.
    pub waiters: u32,
}

/// The holder of a lock, or the leader of an election.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(
    test,
    derive(schemars::JsonSchema),
    schemars(extend("required" = ["session", "mode", "token", "note"]))
)]
pub struct LockHolding<'a> {
    /// The session of the holder.
    pub session: String,
    /// `shared` or `exclusive`. Absent for a leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("enum" = ["shared", "exclusive"])))]
    pub mode: Option<Cow<'static, str>>,
    /// The fencing token.
    pub token: u64,
    /// The note of the holder, which is the name of a leader.
    pub note: Bytes<'a>,
}

/// The event `granted` in the stream of a lock.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LockGranted {
    /// The fencing token, which is greater than that of every earlier grant.
    pub token: u64,
}

/// The event `interrupted` in the stream of a lock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LockInterrupted {
    /// The ticket with which the holder continues at any node.
    pub resume: String,
    /// The time for which the lock stays held without a node, in milliseconds.
    pub left_ms: u64,
}

/// The event `granted` in the stream of a lease.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaseGranted {
    /// The name of the lease.
    pub lease: String,
}

/// The answer after the strong group was reset.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GroupReset {
    /// True.
    pub reset: bool,
}

/// The answer after the copy that was set aside is in use again.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GroupResumed {
    /// True.
    pub resumed: bool,
}

/// The copy of the strong group on this node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CopyAnswer {
    /// The copy.
    pub copy: CopyReport,
}

/// The answer after the strong group was continued from the copy of this node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GroupRecovered {
    /// True.
    pub recovered: bool,
    /// The file with a backup of the previous copy, on the machine of this node.
    pub backup: Option<String>,
    /// The copy.
    pub copy: CopyReport,
}

/// A description of a copy of the strong group, for the decision of an operator.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StrongCopy"))]
pub struct CopyReport {
    /// The id of the group.
    pub group: String,
    /// The last entry of the log.
    pub entry: u64,
    /// The revision after that entry.
    pub revision: u64,
    /// The time since the copy had every committed change of the group; null if it has not since
    /// the node started.
    pub age_ms: Option<u64>,
    /// When the copy was last written, in milliseconds since 1970 by the clock of the node; null if
    /// this is not known.
    pub written_ms: Option<u64>,
    /// The number of keys.
    pub keys: usize,
    /// The strong namespaces.
    pub namespaces: Vec<String>,
    /// The voters of the group.
    pub voters: Vec<CopyVoter>,
}

/// A voter of the group to which a copy belongs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CopyVoter {
    /// The id of the node.
    pub node: String,
    /// Whether the voter answers.
    pub answers: bool,
}
