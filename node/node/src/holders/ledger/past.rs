//! The kept contents that only the history needs.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_store::content::ContentId;

use super::RoomLedger;
use crate::holders::uses::short_hash;

/// The contents of earlier versions, each with the time at which its version was replaced.
///
/// The list is not stored. The first sweep after a start finds them again.
#[derive(Debug, Default)]
pub(super) struct PastContents {
    retired_ms: BTreeMap<ContentId, u64>,
    order: BTreeSet<(u64, ContentId)>,
    bytes: u64,
}

impl PastContents {
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn remove(&mut self, id: ContentId) {
        if let Some(retired_ms) = self.retired_ms.remove(&id) {
            self.order.remove(&(retired_ms, id));
            self.bytes -= id.bytes;
        }
    }

    fn insert(&mut self, id: ContentId, retired_ms: u64) {
        self.retired_ms.insert(id, retired_ms);
        self.order.insert((retired_ms, id));
        self.bytes += id.bytes;
    }
}

impl RoomLedger {
    /// Notes when the last version with a content was replaced, or `None` for a current version.
    pub(in crate::holders) fn note_age(&mut self, id: ContentId, retired_ms: Option<u64>) {
        self.past.remove(id);
        let kept = self.kept.get(&short_hash(id));
        if let Some(retired_ms) = retired_ms.filter(|_| kept.is_some_and(|it| it.bytes == id.bytes))
        {
            self.past.insert(id, retired_ms);
        }
    }

    /// Moves earlier versions from the room to the cache, the oldest first, until that is enough.
    pub(super) fn displace_past(&mut self, is_enough: impl Fn(&Self) -> bool) {
        while !is_enough(self)
            && let Some(&(_, id)) = self.past.order.first()
        {
            self.demote(id);
        }
    }

    /// Drops the earlier versions that are no kept contents any more.
    pub(super) fn tidy_past(&mut self) {
        let listed = self.past.retired_ms.keys().copied();
        for id in Vec::from_iter(listed.filter(|it| !self.kept.contains_key(&short_hash(*it)))) {
            self.past.remove(id);
        }
    }
}
