//! The cached contents of a node, in the order of their eviction.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use meshwork_store::content::ContentId;

use super::uses::UseRank;

/// The contents that a node has without a promise to keep them.
#[derive(Debug, Default)]
pub(super) struct ContentCache {
    contents: BTreeMap<ContentId, CachedContent>,
    /// The contents in the state [`Eviction::Ready`], the least used first.
    order: BTreeSet<(UseRank, ContentId)>,
    pub(super) totals: CacheTotals,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct CachedContent {
    /// The size of the groups that are present.
    pub(super) bytes: u64,
    pub(super) rank: UseRank,
    pub(super) eviction: Eviction,
    /// Whether it was written here, and other members cannot have it yet.
    pub(super) is_new: bool,
}

/// The state of a cached content with respect to its eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Eviction {
    /// It may be chosen.
    Ready,
    /// It was chosen. Other members are being asked, or are fetching it.
    Running,
    /// It was chosen while it was new, and waits for its first copies.
    Delayed,
    /// It was in use, or a member was busy. The next count makes it ready again.
    Postponed,
    /// Too few members have it. A change of the members or of its copies makes it ready again.
    Blocked,
    /// A user has asked for all files of its namespace, so no limit applies.
    Mirrored,
}

/// The sizes of the cached contents.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CacheTotals {
    pub(super) all: u64,
    pub(super) ready: u64,
    /// The chosen contents. Their room counts as free when further ones are chosen.
    pub(super) leaving: u64,
    pub(super) mirrored: u64,
}

impl ContentCache {
    pub(super) fn len(&self) -> usize {
        self.contents.len()
    }

    pub(super) fn get(&self, id: ContentId) -> Option<CachedContent> {
        self.contents.get(&id).copied()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (ContentId, CachedContent)> {
        self.contents.iter().map(|(id, it)| (*id, *it))
    }

    /// Returns the contents whose hashes begin with one of these bytes.
    pub(super) fn within(&self, folders: &RangeInclusive<u8>) -> impl Iterator<Item = ContentId> {
        let mut root = [0; 32];
        root[0] = *folders.start();

        let last = *folders.end();
        let later = self.contents.range(ContentId { root, bytes: 0 }..);
        later
            .map(|it| *it.0)
            .take_while(move |it| it.root[0] <= last)
    }

    /// Returns the ready content that is used least.
    pub(super) fn least_used(&self) -> Option<ContentId> {
        self.order.first().map(|it| it.1)
    }

    pub(super) fn insert(&mut self, id: ContentId, content: CachedContent) {
        self.remove(id);

        self.totals.all += content.bytes;
        if let Some(total) = self.totals.of(content.eviction) {
            *total += content.bytes;
        }
        if content.eviction == Eviction::Ready {
            self.order.insert((content.rank, id));
        }
        self.contents.insert(id, content);
    }

    pub(super) fn remove(&mut self, id: ContentId) -> Option<CachedContent> {
        let content = self.contents.remove(&id)?;

        self.totals.all -= content.bytes;
        if let Some(total) = self.totals.of(content.eviction) {
            *total -= content.bytes;
        }
        self.order.remove(&(content.rank, id));
        Some(content)
    }

    /// Changes a content, if it is cached.
    pub(super) fn update(&mut self, id: ContentId, change: impl FnOnce(&mut CachedContent)) {
        if let Some(mut content) = self.get(id) {
            change(&mut content);
            self.insert(id, content);
        }
    }

    /// Makes all contents ready that are in one of these states.
    pub(super) fn reset(&mut self, states: &[Eviction]) {
        let found = self.iter().filter(|(_, it)| states.contains(&it.eviction));
        for id in Vec::from_iter(found.map(|it| it.0)) {
            self.update(id, |it| it.eviction = Eviction::Ready);
        }
    }
}

impl CacheTotals {
    /// The contents that are gone soon, or can be.
    pub(super) const fn evictable(self) -> u64 {
        self.ready + self.leaving
    }

    const fn of(&mut self, state: Eviction) -> Option<&mut u64> {
        match state {
            Eviction::Ready => Some(&mut self.ready),
            Eviction::Running | Eviction::Delayed => Some(&mut self.leaving),
            Eviction::Mirrored => Some(&mut self.mirrored),
            Eviction::Postponed | Eviction::Blocked => None,
        }
    }
}
