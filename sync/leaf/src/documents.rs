//! Keeps the edits of a document readable after a deletion that has not seen them.
//!
//! An edit depends on the history before it. A leaf with such an edit still has the deleted history,
//! and writes it again. The edit thus wins over the deletion, as the update of a record does. If the
//! leaf cannot write the history, it keeps the whole document as a refused change.

use core::mem::replace;

use meshwork_crdt::internals::PACK_MAGIC;
use meshwork_crdt::{CausalContext, Document, Hlc, Object, Op, ReplicaId};
use meshwork_sync::Key;

use crate::message::Refusal;
use crate::record::{Record, StoredOp};
use crate::replica::{RejectChange, Replica};

/// The chunks of a document before a deletion.
struct DeletedDocument {
    history: Vec<Op>,
    /// The chunks that the deletion leaves, and the refused edit, if there is no other.
    edits: Vec<Op>,
    is_refused: bool,
}

/// The first pack of a document follows at least this many chunks of its writer.
const PACKED_MIN: u64 = 128;

impl Replica {
    /// Joins a delta of the member.
    pub(crate) fn join_confirmed(&mut self, key: &Key, delta: Object) {
        let deleted = self.deleted_by(key, &delta);
        self.record(Record::Joined(key.clone(), delta));
        self.keep_edits(key, deleted);
    }

    /// Adopts the mesh's copy of a key, which may lack collected or lost writes.
    pub(crate) fn replace_confirmed(&mut self, key: &Key, object: Object) {
        let deleted = self.entries.get(key).and_then(|entry| {
            let mut removed = entry.confirmed.version().clone();
            removed.subtract(object.version());
            let document = entry.shown().as_document()?;
            self.deleted_document(key, document, &removed, self.compared_upto)
        });
        self.record(Record::Replaced(key.clone(), object));
        self.keep_edits(key, deleted);
    }

    /// Tells a deletion from a pack. For an ordinary edit, it visits no stored chunk.
    fn deleted_by(&self, key: &Key, delta: &Object) -> Option<DeletedDocument> {
        let shown = self.get(key)?;
        let (document, mut removed) = (shown.as_document()?, delta.version().clone());
        let (mut brought, mut packs) = (CausalContext::new(), CausalContext::new());
        for (dot, chunk) in delta.as_document().iter().flat_map(|it| it.chunks()) {
            brought.insert(dot);
            if chunk.starts_with(PACK_MAGIC) && !shown.version().contains(dot) {
                packs.insert(dot);
            }
        }
        removed.join(delta.removed());
        removed.subtract(&brought);
        let mut may_be_new = false;
        for (writer, run) in removed.runs() {
            if document.chunks_of(writer, run).next().is_none() {
                continue;
            }
            let Some(before_pack) = packs.max_of(writer).checked_sub(1) else {
                return self.deleted_document(key, document, &removed, 0);
            };
            // During an absence, a writer may have deleted the document, and packed a new one. If
            // it has only packed, the repeated chunks cost space, and change no text.
            may_be_new |= before_pack.saturating_sub(shown.version().max_of(writer)) >= PACKED_MIN
                && !keeps_chunk(document, &removed, writer, 0);
        }
        may_be_new.then(|| self.deleted_document(key, document, &removed, self.compared_upto))?
    }

    /// Copies a document that loses chunks, if this leaf has an edit of it with a later counter
    /// than `after`.
    fn deleted_document(
        &self,
        key: &Key,
        document: &Document,
        removed: &CausalContext,
        after: u64,
    ) -> Option<DeletedDocument> {
        let own = self.identity.id.replica(self.writer);
        let mut deleted = DeletedDocument {
            history: Vec::new(),
            edits: Vec::new(),
            is_refused: !keeps_chunk(document, removed, own, after),
        };
        if deleted.is_refused {
            // A kept document has several chunks, so later deletions add no further copy.
            let refused = self.refused().filter(|it| it.key == *key).last();
            let [StoredOp(Op::Chunk(edit) | Op::Pack { chunk: edit, .. })] =
                &*refused.filter(|it| it.number > after)?.operations
            else {
                return None;
            };
            deleted.edits.push(Op::Chunk(edit.clone()));
        }
        for (dot, chunk) in document.chunks() {
            let part = match removed.contains(dot) {
                true => &mut deleted.history,
                false => &mut deleted.edits,
            };
            part.push(Op::Chunk(chunk.into()));
        }
        (!deleted.history.is_empty()).then_some(deleted)
    }

    fn keep_edits(&mut self, key: &Key, deleted: Option<DeletedDocument>) {
        let Some(mut deleted) = deleted else {
            return;
        };
        // The history has been in memory before, and a refusal would need the same room.
        let bytes_max = replace(&mut self.setup.queue_bytes_max, usize::MAX);
        let written = (!deleted.is_refused).then(|| self.write_history(key, &deleted.history));
        self.setup.queue_bytes_max = bytes_max;
        let reason = match written {
            Some(Ok(())) => return,
            Some(Err(RejectChange::NotAllowed)) => Refusal::NotAllowed,
            Some(Err(RejectChange::TooLarge)) => Refusal::TooLarge,
            Some(Err(_)) => Refusal::Invalid,
            None => Refusal::EarlierRefused,
        };
        deleted.history.append(&mut deleted.edits);
        let mut change = self.next_change(key.clone(), deleted.history, Hlc::default());
        let refused = change.refused(reason);
        // As after any refusal, a change without content uses the number.
        (change.operations, change.last) = (Vec::new(), change.first);
        self.record_derived(change);
        self.record(Record::Refused(refused));
    }

    fn write_history(&mut self, key: &Key, history: &[Op]) -> Result<(), RejectChange> {
        // A part of the history would show an outdated text, so the longest chunk is tried first.
        if let Some(longest) = history.iter().max_by_key(|it| it.bytes()) {
            self.prepare(key.clone(), vec![longest.clone()], Hlc::default())?;
        }
        for chunk in history {
            let change = self.prepare(key.clone(), vec![chunk.clone()], Hlc::default())?;
            self.record_derived(change);
        }
        Ok(())
    }
}

fn keeps_chunk(
    document: &Document,
    removed: &CausalContext,
    writer: ReplicaId,
    after: u64,
) -> bool {
    document
        .chunks_of(writer, after + 1..=u64::MAX)
        .any(|it| !removed.contains(it.0))
}

#[cfg(test)]
mod tests;
