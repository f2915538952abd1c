//! Documents, as every node stores them: changes by dot, without interpretation.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use crate::kinds::{Operated, Operation, len_of_store, shape_of_store, wire_of_store};
use crate::{CausalContext, Dot, DotFun, Edit, Merges, Op, ReplicaId, Stamp};

/// A document: a set of chunks, one for each commit, with one or more automerge changes each.
///
/// Edits replace nothing, but a store may pack its own chunks into one. Deleting the document
/// removes the chunks that the deletion has seen. Nodes store, join and forward chunks without
/// reading them. [`crate::Text`] (feature `document`) reads and edits them.
///
/// The document has one live dot for each chunk: about 120 bytes for a commit of one keystroke, and
/// less than a third of this in a pack. A delta is one chunk.
///
/// Source: the changes and their merge are those of automerge (automerge.org; Kleppmann and
/// Beresford, "A conflict-free replicated JSON datatype", 2017).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Document(DotFun<Vec<u8>>);

/// The first bytes of a pack: a chunk that contains and replaces earlier chunks of its writer.
pub const PACK_MAGIC: &[u8] = b"mwp1";

len_of_store!(Document, "chunks");
shape_of_store!(Document);
wire_of_store!(Document);

impl Document {
    /// Returns the chunks, ordered by dot.
    ///
    /// The chunks of one replica are in the order of its commits.
    pub fn chunks(&self) -> impl Iterator<Item = (Dot, &[u8])> + '_ {
        self.0.iter().map(|(dot, chunk)| (dot, chunk.as_slice()))
    }

    /// Returns the chunks in a run of a replica's dots, without visiting other chunks.
    pub fn chunks_of(
        &self,
        replica: ReplicaId,
        run: RangeInclusive<u64>,
    ) -> impl Iterator<Item = (Dot, &[u8])> + '_ {
        self.0
            .range(replica, run)
            .map(|(dot, chunk)| (dot, chunk.as_slice()))
    }

    /// Adds a chunk with the changes of one commit.
    #[must_use]
    pub fn commit(&self, dot: Dot, chunk: Vec<u8>) -> Edit<Self> {
        Edit::nothing(Self(DotFun::of(dot, chunk)))
    }

    /// Adds a chunk that replaces other chunks of the dot's replica, and contains their changes.
    #[must_use]
    pub fn pack(&self, dot: Dot, chunk: Vec<u8>, replaces: &CausalContext) -> Edit<Self> {
        let own = self.chunks_of(dot.replica, 1..=u64::MAX);
        let own = own
            .map(|(own, _)| own)
            .filter(|own| replaces.contains(*own));
        Edit {
            replaces: CausalContext::from_dots(own),
            store: Self(DotFun::of(dot, chunk)),
        }
    }
}

impl Operated for Document {
    fn operate(&self, stamp: &Stamp, op: &Op, _: &Merges) -> Operation<Self> {
        if let Op::Chunk(chunk) = op {
            return Ok(Some(self.commit(stamp.dot, chunk.clone())));
        }
        if let Op::Pack { chunk, replaces } = op {
            return Ok(Some(self.pack(stamp.dot, chunk.clone(), replaces)));
        }
        Ok(None)
    }
}
