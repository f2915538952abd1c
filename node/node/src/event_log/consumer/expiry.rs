//! Notices entries that have expired before a consumer has read them.
//!
//! An expired entry leaves nothing behind, so there are only two signs of it. The changes of a
//! member name the entry, which has neither a value nor a mark. Or the member no longer knows its
//! changes, and the consumer has been behind for longer than the lifetime of its entries.

use meshwork_crdt::Object;
use meshwork_sync::EntryId;
use serde::{Deserialize, Serialize};

use crate::event_log::LogEntry;

/// The stored record from which a consumer detects expired entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ExpiryRecord {
    /// Each entry that had arrived by this time was delivered or reported.
    caught_up_ms: u64,
    /// The shortest lifetime of a delivered entry. An entry can have another one than its namespace.
    lifetime_ms: Option<u64>,
    /// The beginning of a gap whose report the consumer has not confirmed.
    pub(super) gap_since_ms: Option<u64>,
}

/// The findings of one read.
#[derive(Debug)]
pub(super) struct ReadFindings<'a> {
    /// The time before the search.
    pub(super) now_ms: u64,
    pub(super) namespace_lifetime_ms: Option<u64>,
    /// Whether the member cannot see expired entries, because it has listed the present ones instead of
    /// following its changes, or reaches too few replicas.
    pub(super) is_blind: bool,
    /// Whether the search has reached the last entry.
    pub(super) is_complete: bool,
    /// The unconfirmed entries that have no value any more.
    pub(super) vanished: &'a [EntryId],
}

impl ExpiryRecord {
    pub(super) const fn new(now_ms: u64) -> Self {
        Self {
            caught_up_ms: now_ms,
            lifetime_ms: None,
            gap_since_ms: None,
        }
    }

    pub(super) fn read(object: &Object) -> Option<Self> {
        postcard::from_bytes(object.as_register()?.latest()?).ok()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("encoding into a growing vector cannot fail")
    }

    /// Returns the record that holds once the entries of a read are confirmed.
    pub(super) fn after<'a>(
        mut self,
        read: &ReadFindings<'_>,
        entries: impl Iterator<Item = &'a LogEntry>,
    ) -> Self {
        if self.has_gap(read) {
            // The lifetime is learnt anew, so that one short-lived entry causes only one report.
            self = Self {
                gap_since_ms: self.gap_since_ms.or(Some(self.caught_up_ms)),
                ..Self::new(read.now_ms)
            };
        }
        if read.is_complete {
            self.caught_up_ms = read.now_ms;
        }

        let lifetimes = entries.filter_map(|it| it.expires_ms?.checked_sub(it.id.at_ms()));
        self.lifetime_ms = lifetimes.chain(self.lifetime_ms).min();
        self
    }

    /// Whether a read without news must store its time, so that an idle consumer is not behind.
    pub(super) fn is_due(&self, read: &ReadFindings<'_>) -> bool {
        let lifetime_ms = self.shortest_lifetime_ms(read);
        read.is_complete && lifetime_ms.is_some_and(|it| self.lag_ms(read) > it / 2)
    }

    fn has_gap(&self, read: &ReadFindings<'_>) -> bool {
        let lifetime_ms = self.shortest_lifetime_ms(read);
        if lifetime_ms.is_some_and(|it| self.lag_ms(read) > it) {
            return read.is_blind || !read.vanished.is_empty();
        }

        // An older entry may have been confirmed, because its mark expires an hour after it.
        let mut times = read.vanished.iter().map(|id| id.at_ms());
        times.any(|at_ms| at_ms >= self.caught_up_ms)
    }

    const fn lag_ms(&self, read: &ReadFindings<'_>) -> u64 {
        read.now_ms.saturating_sub(self.caught_up_ms)
    }

    fn shortest_lifetime_ms(&self, read: &ReadFindings<'_>) -> Option<u64> {
        let lifetimes = [self.lifetime_ms, read.namespace_lifetime_ms];
        lifetimes.into_iter().flatten().min()
    }
}
