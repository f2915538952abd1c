//! Violations with strong keys, sequences and locks.

use meshwork_node::strong::Token;
use meshwork_sync::Key;

use super::linear::CheckHistory;

/// A broken promise of a strong group.
///
/// Times are microseconds since the run began. Events that happened at the same moment differ by a
/// microsecond or more.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the message of a variant explains its fields")]
#[non_exhaustive]
pub enum StrongWrong {
    /// The history of a strong key is not linearizable.
    #[error("{key}: no order explains what its clients saw: {history}")]
    History { key: Key, history: CheckHistory },
    /// Numbers of a sequence were issued twice.
    #[error("{sequence}: the {count} numbers from {first} on were not all new")]
    DrawnTwice {
        sequence: Key,
        first: u64,
        count: u32,
    },
    /// A sequence went back.
    #[error("{sequence}: {first} was drawn after {before} had been answered")]
    DrawnBack {
        sequence: Key,
        first: u64,
        before: u64,
    },
    /// A sequence advanced by more or by less than was drawn.
    #[error(
        "{sequence}: {drawn} numbers were drawn; clients have {answered} of them, and heard nothing of {open} at most"
    )]
    DrawsLost {
        sequence: Key,
        drawn: u64,
        answered: u64,
        open: u64,
    },
    /// A grant has a fencing token that is not greater than that of an earlier grant.
    #[error("{lock} was granted under token {}, and {} had been granted before", token.0, before.0)]
    TokenBack {
        lock: Key,
        token: Token,
        before: Token,
    },
    /// The holder of a lock wrote the protected key after a later holder.
    #[error("{key} was written under token {}, and under {} before", token.0, before.0)]
    HeldByTwo {
        key: Key,
        token: Token,
        before: Token,
    },
    /// A guard reported a lock as held after the group had said that it is not.
    #[error("{lock} was held under token {} no more, and its guard was not told", token.0)]
    LostUnawares { lock: Key, token: Token },
    /// A write was accepted under a token that had been returned.
    #[error("{lock}: a write went through under token {}, which had been given back", token.0)]
    NotFenced { lock: Key, token: Token },
    /// The strong group did not answer, although it had to.
    #[error("node {node} got no answer of the strong group for {seconds} s: {reason}")]
    Unanswered {
        node: u32,
        seconds: u64,
        reason: String,
    },
}
