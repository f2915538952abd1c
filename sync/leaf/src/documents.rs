//! Keeps the edits of a document readable after a deletion that has not seen them.
//!
//! An edit depends on the history before it. A leaf with such an edit still has the deleted history,
//! and writes it again. The edit thus wins over the deletion, as the update of a record does.

use std::collections::BTreeSet;

use meshwork_crdt::{CausalContext, Dot, Hlc, Object, Op};
use meshwork_sync::Key;

use crate::record::Record;
use crate::replica::Replica;

/// The first bytes of a chunk that contains the earlier chunks of its writer, and replaces them.
const PACK: &[u8] = b"mwp1";
/// The first pack of a document follows at least this many chunks of its writer.
const PACKED_MIN: u64 = 128;

impl Replica {
    /// Returns the documents with queued edits.
    pub(crate) fn edited_documents(&self) -> impl Iterator<Item = Key> {
        let edits = self.queued().filter(|it| it.delta.as_document().is_some());
        edits.map(|it| it.key.clone())
    }

    /// Joins a delta of the member.
    pub(crate) fn join_confirmed(
        &mut self,
        key: &Key,
        delta: Object,
        edited_offline: &BTreeSet<Key>,
    ) {
        let history = self.deleted_history(key, &delta, edited_offline);
        self.record(Record::Joined(key.clone(), delta));
        for chunk in history.into_iter().flatten() {
            if let Ok(change) = self.prepare(key.clone(), vec![Op::Chunk(chunk)], Hlc::default()) {
                self.record(Record::Queued(change));
            }
        }
    }

    /// Returns the chunks that a delta deletes, if it leaves a chunk of this leaf.
    fn deleted_history(
        &self,
        key: &Key,
        delta: &Object,
        edited_offline: &BTreeSet<Key>,
    ) -> Option<Vec<Vec<u8>>> {
        let shown = self.get(key)?;
        let (document, own) = (shown.as_document()?, self.identity.id.replica(self.writer));
        let (mut brought, mut packers) = (CausalContext::new(), BTreeSet::new());
        let mut missed = 0;
        for (dot, chunk) in delta.as_document().iter().flat_map(|it| it.chunks()) {
            brought.insert(dot);
            if chunk.starts_with(PACK) && !shown.version().contains(dot) {
                packers.insert(dot.replica);
                missed = missed.max(
                    dot.counter
                        .saturating_sub(shown.version().max_of(dot.replica)),
                );
            }
        }
        let is_removed = |dot: Dot| {
            (delta.version().contains(dot) || delta.removed().contains(dot))
                && !brought.contains(dot)
        };
        document
            .chunks()
            .find(|it| it.0.replica == own && !is_removed(it.0))?;
        let removed = || document.chunks().filter(|it| is_removed(it.0));
        // During an absence, a writer may have deleted the document, and packed a new one. If it
        // has only packed, the repeated chunks cost space, and change no text.
        let may_be_new = missed > PACKED_MIN
            && edited_offline.contains(key)
            && document
                .chunks()
                .all(|it| it.0.replica == own || is_removed(it.0));
        let is_deleted = may_be_new || removed().any(|it| !packers.contains(&it.0.replica));
        is_deleted.then(|| removed().map(|it| it.1.to_vec()).collect())
    }
}
