//! The [checksums](Checksum) of a log. Only the one at its base is stored.

use meshwork_sync::{Batch, Space, Store};
use raft::Storage;
use raft::eraftpb::Entry;

use super::{Log, from_raft};
use crate::position::{Checksum, LogMatch, LogPosition};
use crate::records::{Base, Blob, Body, CHECKSUM, GroupId, LogEntry, encode, read};

const TERMS_MAX: usize = 256;

impl Log {
    /// Returns the position of an entry. It has only the index if the entry is not in the log.
    pub(crate) fn position(&self, index: u64) -> LogPosition {
        let origin = self.origin;
        LogPosition {
            index,
            term: self.term(index).unwrap_or(0),
            checksum: self.sum(index).map(|sum| Checksum { origin, sum }),
        }
    }

    pub(crate) fn find(&self, wanted: LogPosition) -> LogMatch {
        let own = self.position(wanted.index);
        let sums = own.checksum.zip(wanted.checksum);
        let has_other_term = match wanted.index < self.base.index {
            true => match self
                .compacted
                .iter()
                .find(|it| it.1.contains(&wanted.index))
            {
                Some((term, _)) => wanted.term != *term && wanted.term > 0,
                // Terms never decrease along a log.
                None => wanted.term > self.base.term,
            },
            false => wanted.term != own.term && wanted.term > 0,
        };
        if wanted.index > self.last() {
            LogMatch::Missing
        } else if has_other_term {
            LogMatch::OtherTerm
        } else if sums.is_some_and(|(a, b)| a.origin == b.origin && a.sum != b.sum) {
            LogMatch::OtherContent
        } else {
            LogMatch::Fits
        }
    }

    /// Returns whether the log has another entry at this index.
    pub(crate) fn differs_at(&self, index: u64, entry: &LogEntry) -> bool {
        self.entry(index)
            .is_some_and(|own| from_raft(own) != *entry)
    }

    /// Moves the origin forward to a committed entry, or to the base if that entry is compacted.
    pub(crate) fn raise_origin(&mut self, origin: u64, batch: &mut Batch) {
        let reached = origin.max(self.base.index);
        if origin > self.origin
            && let Some(offset) = self.sum(reached)
        {
            self.origin = reached;
            self.sums
                .iter_mut()
                .for_each(|sum| *sum = sum.wrapping_sub(offset));
            self.store_checksum(batch);
        }
    }

    /// Sets the checksum at the base of a log without entries.
    pub(super) fn begin_sums(&mut self, checksum: Option<Checksum>) {
        self.origin = checksum.map_or(self.base.index, |it| it.origin);
        self.sums = [checksum.map_or(0, |it| it.sum)].into();
    }

    pub(super) fn push_sum(&mut self, entry: &Entry) {
        let (Body::Commands(Blob(bytes)) | Body::Config(Blob(bytes))) = from_raft(entry).body;
        let (mut hasher, mut hash) = (blake3::Hasher::new(), [0; 8]);
        hasher
            .update(&entry.index.to_le_bytes())
            .update(&entry.term.to_le_bytes());
        hasher.update(&bytes).finalize_xof().fill(&mut hash);
        let before = self.sums.back().copied().unwrap_or(0);
        self.sums
            .push_back(before.wrapping_add(u64::from_le_bytes(hash)));
    }

    /// Ignores a record that is damaged, or that an earlier release has left behind.
    pub(super) fn read_checksum(&mut self, store: &dyn Store) -> Option<Checksum> {
        let (group, base, checksum, compacted): (GroupId, Base, _, _) =
            read(store, CHECKSUM).ok()??;
        self.compacted = ((group, base) == (self.head.group, self.base)).then_some(compacted)?;
        checksum
    }

    pub(super) fn note_compacted(&mut self, entry: &Entry) {
        match self.compacted.last_mut() {
            Some((term, indexes)) if *term == entry.term => indexes.end = entry.index + 1,
            Some(_) | None => self
                .compacted
                .push((entry.term, entry.index..entry.index + 1)),
        }
        self.compacted
            .drain(..self.compacted.len().saturating_sub(TERMS_MAX));
    }

    pub(super) fn store_checksum(&self, batch: &mut Batch) {
        let checksum = self.position(self.base.index).checksum;
        batch.put(
            Space::Strong,
            CHECKSUM,
            encode(&(self.head.group, self.base, checksum, &self.compacted)),
        );
    }

    fn sum(&self, index: u64) -> Option<u64> {
        let place = usize::try_from(index.checked_sub(self.base.index)?).ok()?;
        self.sums.get(place).copied()
    }
}
