//! Writes and listings that wait for other nodes.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::Dot;
use meshwork_dht::{Partitions, Position};
use meshwork_membership::{NodeId, Time};

use crate::key::Key;
use crate::message::listing::NamesAnswer;
use crate::request::lists::List;
use crate::request::{Level, RequestId, Written};

/// A write that waits for replicas.
#[derive(Debug)]
pub(super) struct PendingWrite {
    pub(super) seq: u64,
    pub(super) dot: Dot,
    pub(super) position: Position,
    /// 1 if this node is one of the replicas, and 0 otherwise.
    pub(super) here: usize,
    /// The other replicas that have acknowledged the write. They are listed, not just counted,
    /// because a change of placement sends the write to some of them again.
    pub(super) others: Vec<NodeId>,
    pub(super) needed: usize,
    /// The batch that makes the write durable on this node.
    pub(super) batch: u64,
    pub(super) began: Time,
    pub(super) deadline: Time,
    pub(super) level: Level,
    /// Whether a replica has reported a concurrent value.
    pub(super) has_conflict: bool,
    /// The time by which the client receives an answer, even if the disk has not finished.
    pub(super) answer_by: Time,
}

impl PendingWrite {
    /// The number of replicas that have the write.
    pub(super) const fn acknowledged(&self) -> usize {
        self.here + self.others.len()
    }

    /// Whether the write succeeds even if no replica has answered by the deadline.
    pub(super) fn may_end_alone(&self) -> bool {
        self.level < Level::One
    }

    /// The answer with the present acknowledgements.
    pub(super) const fn written(&self) -> Written {
        Written {
            dot: self.dot,
            acknowledged: if self.others.is_empty() {
                0
            } else {
                self.acknowledged()
            },
            has_conflict: self.has_conflict,
        }
    }
}

/// A listing that waits for answers of other nodes.
#[derive(Debug)]
pub(super) struct PendingList {
    pub(super) request: RequestId,
    pub(super) list: List,
    /// The number of copies that were read and count, for each partition.
    pub(super) seen: Vec<usize>,
    /// The peers that still have to answer, each with the requested partitions.
    pub(super) waiting: BTreeMap<NodeId, Partitions>,
    pub(super) tried: BTreeSet<NodeId>,
    /// The mirror that was asked alone and did not answer in time.
    pub(super) slow: Option<NodeId>,
    /// The partitions for which a replica answered from a copy that may be outdated.
    pub(super) outdated: Partitions,
    pub(super) names: BTreeSet<Vec<u8>>,
    /// The names of copies on this node for which it is not a replica. They are listed only if no
    /// complete copy of their partition could be read.
    pub(super) strays: BTreeSet<Vec<u8>>,
    /// The last name up to which all answers are complete; `None` if all of them reach the end.
    pub(super) upto: Option<Vec<u8>>,
    /// The long pages that have arrived, by their digests.
    pub(super) digests: BTreeMap<Vec<u8>, Vec<serde_bytes::ByteBuf>>,
    /// The answers with the digest of a page that has not arrived.
    pub(super) withheld: BTreeMap<NodeId, NamesAnswer>,
    pub(super) asked_at: Time,
    pub(super) patience: Duration,
    pub(super) answer_by: Time,
    pub(super) deadline: Time,
}

impl PendingList {
    pub(super) fn take_page(&mut self, upto: Option<Vec<u8>>) {
        self.upto = match (self.upto.take(), upto) {
            (Some(before), Some(upto)) => Some(before.min(upto)),
            (before, upto) => before.or(upto),
        };
    }

    /// Whether a name in the answer of a peer is one that this listing requested.
    pub(super) fn fits(&self, name: &[u8]) -> bool {
        let begins = self.list.prefix.as_ref();
        begins.is_none_or(|prefix| name.starts_with(&prefix.name))
            && self.list.after.as_deref().is_none_or(|after| name > after)
            && name.len() <= Key::NAME_BYTES_MAX
    }
}
