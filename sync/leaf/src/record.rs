//! The log of a leaf. The order of fields and variants is the stored format.

use meshwork_crdt::{CausalContext, Dot, Hlc, Kind, Object, Op, RecordUpdate, ReplicaId};
use meshwork_sync::{Grant, Key, SchemaViolation};
use serde::{Deserialize, Serialize};

use crate::identity::{LeafIdentity, derive};
use crate::message::{CHANGE_BYTES_MAX, Refusal};
use crate::origin::WriteOrigin;
use crate::updates::unwrap_update;

/// One step from a state of a replica to the next. A change is named by its first counter.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Record {
    Identity(LeafIdentity),
    Writer {
        writer: u64,
        last: u64,
    },
    /// Another copy of the store may have used this writer.
    Doubted(u64),
    Grants(Vec<Grant>),
    Addresses(Vec<String>),
    /// The state of a key in a snapshot.
    Entry {
        key: Key,
        confirmed: Object,
        written: Option<Dot>,
        bases: Vec<(u64, Object)>,
    },
    Joined(Key, Object),
    Replaced(Key, Object),
    Queued(QueuedChange),
    /// A member has the change, but no majority. Outside the queue, the number is its last counter.
    Held(u64),
    Saved(u64),
    /// Rolls a change back. It stays in the queue without a delta, so that its dots are recorded.
    Refused(RefusedChange),
    /// Drops a refused change, or tags the preceding change.
    Dismissed(u64),
    /// The confirmed objects have all changes up to this position of a member.
    Position(Vec<u8>),
    /// A member has recorded the dots of a change, but has no room for it.
    Blocked(u64, Refusal),
    /// The origin of a refused change in a snapshot.
    Origin(u64, WriteOrigin),
}

/// A local change that no majority of replicas has confirmed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QueuedChange {
    pub(crate) key: Key,
    pub(crate) operations: Vec<StoredOp>,
    pub(crate) delta: Object,
    pub(crate) writer: u64,
    pub(crate) run: [u8; 16],
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) claim_after: Option<u64>,
    pub(crate) hlc: Hlc,
    pub(crate) is_held: bool,
    /// The first change that this run has seen folded into this one.
    #[serde(skip)]
    pub(crate) folded_from: Option<u64>,
    /// The tags of its first and its last counter, which follow it as records.
    #[serde(skip)]
    pub(crate) tags: Option<[u32; 2]>,
    /// The reason why the change is blocked, which follows it as a record.
    #[serde(skip)]
    pub(crate) obstacle: Option<Refusal>,
}

/// A change that was rolled back.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RefusedChange {
    /// The number that the write has returned.
    pub number: u64,
    /// The key.
    pub key: Key,
    /// The reason.
    pub reason: Refusal,
    /// Whether an earlier attempt may have reached another member, and taken effect there.
    pub is_uncertain: bool,
    /// The field and the rule for [`Refusal::Schema`], until the leaf is closed.
    #[serde(skip)]
    pub violation: Option<Box<SchemaViolation>>,
    pub(crate) operations: Vec<StoredOp>,
}

impl RefusedChange {
    /// Returns the operations of the change, which the application can apply again.
    pub fn operations(&self) -> Vec<Op> {
        self.operations.iter().map(|it| it.0.clone()).collect()
    }
}

impl QueuedChange {
    pub const fn number(&self) -> u64 {
        self.first
    }

    pub const fn key(&self) -> &Key {
        &self.key
    }

    pub const fn delta(&self) -> &Object {
        &self.delta
    }

    /// Returns the operations, of which a refused or folded change has none.
    pub fn operations(&self) -> Vec<Op> {
        self.operations.iter().map(|it| it.0.clone()).collect()
    }

    /// Whether a member has recorded the dots of the change as its own.
    pub(crate) const fn is_recorded(&self) -> bool {
        self.is_held || self.obstacle.is_some()
    }

    /// Returns the number of the first change that this one stands for.
    pub(crate) fn earliest(&self) -> u64 {
        self.folded_from.unwrap_or(self.first)
    }

    pub(crate) fn update(&self) -> Option<RecordUpdate> {
        unwrap_update(&self.operations.first()?.0)
    }

    pub(crate) fn weight(&self) -> usize {
        weight(&self.key, &self.operations).max(size_of::<Self>())
    }

    pub(crate) fn fits(&self) -> bool {
        let longest = self.operations.iter().map(|it| it.0.bytes()).max();
        longest.max(Some(self.delta.encode().len())) <= Some(CHANGE_BYTES_MAX)
    }

    /// Returns random bytes that only the copies with this change have in common.
    pub(crate) fn origin(&self) -> [u8; 16] {
        let tag = self.tags.map_or(0, |it| it[0]);
        (u128::from_le_bytes(self.run) ^ u128::from(tag)).to_le_bytes()
    }

    /// Returns the writer that begins with this change. All copies of a store choose the same one,
    /// so that their common changes get the same dots again.
    pub(crate) fn next_writer(&self) -> u64 {
        let parts: [&[u8]; 3] = [
            &self.writer.to_le_bytes(),
            &self.origin(),
            &self.first.to_le_bytes(),
        ];
        u64::from_le_bytes(derive("meshwork 2026 leaf writer", &parts))
    }

    pub(crate) fn refused(&self, reason: Refusal) -> RefusedChange {
        RefusedChange {
            number: self.first,
            key: self.key.clone(),
            reason,
            is_uncertain: self.is_held || reason == Refusal::CopiedStore,
            violation: None,
            operations: self.operations.clone(),
        }
    }
}

/// Estimates the memory of a change, which has its values in the operations and in the delta.
pub(crate) fn weight(key: &Key, operations: &[StoredOp]) -> usize {
    operations
        .iter()
        .map(|it| 512 + key.name().len() + 2 * it.0.bytes())
        .sum()
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredOp(#[serde(with = "OpForm")] pub(crate) Op);

type OpBytes = Vec<u8>;
type OpElement = Dot;
type OpKind = Kind;
type OpReplica = ReplicaId;

macro_rules! stored_form {
    ($(
        $(#[$_about:meta])+
        $op:ident
            $(($(#[$_about_value:meta])+ $_name:ident: $of:ty))?
            $({$($(#[$_about_field:meta])+ $field:ident: $of_field:ty,)+})?
            $(=> $_kind:ident)?;
    )+) => {
        /// The table of operations comes last, so that it can grow at its end.
        #[derive(Serialize, Deserialize)]
        #[serde(remote = "Op")]
        enum OpForm {
            Field { name: Vec<u8>, kind: Kind, #[serde(serialize_with = "OpForm::serialize", deserialize_with = "boxed")] op: Box<Op> },
            Chunk(Vec<u8>),
            Pack { chunk: Vec<u8>, replaces: CausalContext },
            Expire { at_ms: u64, covers: CausalContext },
            $($op $(($of))? $({$($field: $of_field,)+})?,)+
        }
    };
}

meshwork_crdt::operations!(stored_form);

fn boxed<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Box<Op>, D::Error> {
    OpForm::deserialize(from).map(Box::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_operations_keep_their_numbers() {
        let stored = crate::encode(&[Op::Enable, Op::Delete].map(StoredOp));
        assert_eq!(
            stored,
            [4, 27],
            "add new operations at the end of their table"
        );
    }
}
