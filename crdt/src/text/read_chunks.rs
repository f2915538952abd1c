//! The chunks that an open document has read.

use crate::{CausalContext, Document, Dot, ReplicaId};

/// The chunks that an open document has read, without their content.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadChunks {
    /// The version of the object up to which its chunks were read.
    seen: CausalContext,
    /// The chunks that were not replaced or deleted since.
    live: CausalContext,
    count: usize,
}

impl ReadChunks {
    /// Returns the number of chunks in the document.
    pub(crate) const fn len(&self) -> usize {
        self.count
    }

    pub(crate) const fn version(&self) -> &CausalContext {
        &self.seen
    }

    /// Passes on the chunks of a document that were not read yet. The document belongs to an object
    /// with this version.
    pub(crate) fn read<'a>(
        &mut self,
        document: &'a Document,
        version: &CausalContext,
        mut take: impl FnMut(Dot, &'a [u8]),
    ) {
        let mut unseen = version.clone();
        unseen.subtract(&self.seen);
        for (replica, run) in unseen.runs() {
            for (dot, chunk) in document.chunks_of(replica, run) {
                self.add(dot);
                take(dot, chunk);
            }
        }
        self.seen.join(&unseen);
    }

    /// Lets the next read pass on all chunks of a replica again.
    pub(crate) fn doubt(&mut self, replica: ReplicaId) {
        let mut dots = CausalContext::new();
        dots.insert_run(replica, 1..=u64::MAX);
        self.seen.subtract(&dots);
    }

    /// Records a chunk that was written from the open document.
    pub(crate) fn add(&mut self, dot: Dot) {
        self.count += usize::from(!self.live.contains(dot));
        self.live.insert(dot);
        self.seen.insert(dot);
    }

    /// Removes the chunks that were replaced or deleted, and returns their dots.
    ///
    /// `document` is a whole document or a part of it, with chunks that have all been read before.
    /// `known` contains the dots that were seen there, and those that were removed without having
    /// been seen. A chunk is gone if its dot is known there, and the chunk is missing.
    pub(crate) fn take_gone(
        &mut self,
        document: &Document,
        known: [&CausalContext; 2],
    ) -> CausalContext {
        let common: u64 = known.iter().map(|known| self.live.common_len(known)).sum();
        let mut gone = CausalContext::new();
        // Only if a chunk is gone must the chunks of the document be visited.
        if common == document.len() as u64 {
            return gone;
        }
        known
            .iter()
            .for_each(|known| gone.join(&self.live.common(known)));
        gone.subtract(&CausalContext::from_dots(
            document.chunks().map(|(dot, _)| dot),
        ));
        let lost = usize::try_from(self.live.common_len(&gone)).unwrap_or(self.count);
        self.count = self.count.saturating_sub(lost);
        self.live.subtract(&gone);
        gone
    }
}
