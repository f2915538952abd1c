//! A delta on its way into a key, and its origin.

use meshwork_crdt::Object;
use meshwork_membership::NodeId;

use crate::key::Key;

/// A delta for a key. It may be a single change, or a whole state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival<'a> {
    pub(crate) key: &'a Key,
    pub(crate) delta: &'a Object,
    pub(crate) origin: DeltaOrigin,
}

/// The way by which a delta has reached the merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeltaOrigin {
    /// An operation of a client or of the node itself, such as an expiry. This store has just drawn
    /// its dots, up to this counter.
    Write { last_dot: u64 },
    /// A peer has sent the delta: from its outbox, as a hint, in anti-entropy, or as read repair.
    Push(NodeId),
    /// A caller has handed in a delta with the dots of another writer. Leaves, linked meshes,
    /// restores and transactions do so, with `Work::Merge`.
    Submission,
    /// A replica has answered a read of this node, or a fetch before a write or for a cached copy.
    Answer,
    /// A mirror has pulled the delta from a neighbour or a replica.
    Pull,
    /// A cached copy joins its partition, of which this node has become a replica.
    Adoption,
    /// A cached copy moves back among the objects. `last_dot` is the counter of this store's last
    /// write to the key, if it has written the key.
    Wakeup { last_dot: Option<u64> },
    /// This node has computed the delta from its own object: to repair reused dots, to move the
    /// writes of a rolled-back store, or to delete the outdated writes of a cached copy.
    Correction,
}

impl<'a> Arrival<'a> {
    pub(crate) const fn new(key: &'a Key, delta: &'a Object, origin: DeltaOrigin) -> Self {
        Self { key, delta, origin }
    }
}

impl DeltaOrigin {
    /// Whether the delta may contain writes that were deleted since.
    ///
    /// A `Write` has only new dots. A `Wakeup` or a `Correction` repeats writes of this node, which
    /// would look deleted while the stored object lacks them.
    pub(super) const fn may_be_outdated(self) -> bool {
        !matches!(
            self,
            Self::Write { .. } | Self::Wakeup { .. } | Self::Correction
        )
    }

    /// The peer that has pushed the delta.
    pub(super) const fn sender(self) -> Option<NodeId> {
        if let Self::Push(sender) = self {
            Some(sender)
        } else {
            None
        }
    }

    /// The counter of the last dot that this store has drawn for the delta.
    pub(crate) const fn own_counter(self) -> Option<u64> {
        match self {
            Self::Write { last_dot } => Some(last_dot),
            Self::Wakeup { last_dot } => last_dot,
            Self::Push(_)
            | Self::Submission
            | Self::Answer
            | Self::Pull
            | Self::Adoption
            | Self::Correction => None,
        }
    }

    /// Whether the delta may have been written without knowledge of the stored object.
    ///
    /// This holds for every origin except a `Write`, and the `Wakeup` of a copy that this store has
    /// written. Those two have an own dot, and count as successors of the object.
    pub(crate) const fn may_be_concurrent(self) -> bool {
        self.own_counter().is_none()
    }
}
