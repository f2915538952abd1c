//! The contents on one simulated machine, with their plan.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use meshwork_membership::NodeId;
use meshwork_node::internals::holders::{
    CacheNote, HeldPart, HolderAim, HolderPlan, OwnCopies, SpaceLimits,
};
use meshwork_node::internals::transfer::FolderForm;
use meshwork_store::content::{ContentId, ContentStore, ListedContent, StoredContent};

use crate::content_disk::SimContentDisk;

/// The contents on one machine.
#[derive(Debug)]
pub(super) struct FileHost {
    pub(super) disk: SimContentDisk,
    pub(super) store: Arc<ContentStore>,
    /// The files of a synced folder. The node can send them, and they count as copies.
    pub(super) lent: BTreeMap<ContentId, Arc<StoredContent>>,
    /// The contents that the plan has reported as safe in this run of the process.
    pub(super) safe: BTreeSet<ContentId>,
    pub(super) plan: HolderPlan,
    /// The list of the cached contents at the last count. It survives a crash.
    pub(super) note: CacheNote,
    pub(super) kept_in_note: BTreeSet<ContentId>,
    evictions: Vec<ContentId>,
    /// The size of the admitted reads and uploads that have not ended.
    pub(super) arriving_bytes: u64,
    /// The run of the process that uses them.
    pub(super) run: u64,
}

const UNLIMITED: SpaceLimits = SpaceLimits {
    room_bytes: u64::MAX,
    cache_bytes: u64::MAX,
    disk_bytes: u64::MAX,
};

/// No simulated disk is wiped, so the id of a store follows from that of its node.
pub(super) fn store_of(node: NodeId) -> u64 {
    u64::from_be_bytes(node.as_bytes().first_chunk().copied().unwrap_or_default())
}

impl FileHost {
    /// Opens the contents on a disk.
    pub(super) fn open(disk: SimContentDisk, id: NodeId, run: u64) -> Self {
        let store = ContentStore::on(Arc::new(disk.clone()), Path::new("/"), |_| Ok(u64::MAX));
        // The ciphertext is random, but no decision depends on it.
        let is_encrypted = id.as_bytes().iter().fold(0, |sum, byte| sum ^ byte) % 2 == 0;
        let store = store.with_cipher(
            is_encrypted.then(|| meshwork_store::encryption::Cipher::new(id.as_bytes())),
        );
        store.clean_uploads();
        store.clean_parts();
        let mut plan = HolderPlan::new(id);
        plan.store = Some(store_of(id));
        plan.ledger.set_limits(UNLIMITED);
        Self {
            disk,
            store: Arc::new(store),
            lent: BTreeMap::new(),
            safe: BTreeSet::new(),
            plan,
            note: CacheNote::default(),
            kept_in_note: BTreeSet::new(),
            evictions: Vec::new(),
            arriving_bytes: 0,
            run,
        }
    }

    pub(super) fn list(&self) -> Vec<ListedContent> {
        (0..=u8::MAX)
            .flat_map(|first| self.store.list(first))
            .collect()
    }

    /// Returns the size of a content on the disk.
    pub(super) fn bytes_of(&self, id: ContentId) -> u64 {
        let is_whole = self.store.has_whole(id);
        self.store.bytes_of(ListedContent { id, is_whole })
    }

    /// Brings the ledger into agreement with the disk, this long after the last count.
    pub(super) fn count(&mut self, elapsed: Duration) {
        let listed = self.list().into_iter();
        let found = Vec::from_iter(listed.map(|it| (it, self.store.bytes_of(it))));

        let ledger = &mut self.plan.ledger;
        ledger.begin_count();
        ledger.handle_counted(&(0..=u8::MAX), &found);
        ledger.end_count(elapsed);
        if let Some(note) = ledger.take_note() {
            self.note = note;
            let ids = found.iter().map(|it| it.0.id);
            self.kept_in_note = ids.filter(|it| !ledger.is_cached(*it)).collect();
        }
    }

    /// Begins the evictions that the ledger has chosen. One of a busy content follows at a later call.
    pub(super) fn begin_evictions(&mut self) {
        let chosen = std::iter::from_fn(|| self.plan.poll_eviction());
        self.evictions.extend(chosen);
        self.evictions
            .retain(|it| !self.plan.look_after(*it, HolderAim::Evict));
    }

    /// Returns the content if the store or a synced folder has all of it.
    pub(super) fn whole(&self, id: ContentId) -> Option<Arc<StoredContent>> {
        let found = self.store.find(id).ok().flatten();
        let stored = found.filter(|found| found.has_all());
        stored.or_else(|| self.lent.get(&id).cloned())
    }

    /// Returns a content of which the disk lacks parts that it names.
    pub(super) fn damaged(&self) -> Option<ContentId> {
        let found = self.list().into_iter();
        let mut found = found.filter_map(|content| self.store.find(content.id).ok()?);
        let is_damaged = |found: &Arc<StoredContent>| {
            let present: Vec<_> = found.present().iter().collect();
            present
                .into_iter()
                .any(|groups| found.read(groups).is_err())
        };
        found.find(is_damaged).map(|content| content.id())
    }

    /// Whether this machine has a content as a required copy, and would still say so after a crash.
    pub(super) fn has_promised(&self, id: ContentId) -> bool {
        self.kept_in_note.contains(&id) && !self.plan.ledger.is_cached(id)
    }

    /// Returns the copies of a content on this machine.
    pub(super) fn own(&self, id: ContentId) -> OwnCopies {
        let held = if self.store.has_whole(id) {
            HeldPart::Whole
        } else if matches!(self.store.find(id), Ok(Some(_))) {
            HeldPart::Part
        } else {
            HeldPart::Nothing
        };
        let folder = self
            .lent
            .get(&id)
            .map_or(FolderForm::Absent, |_| FolderForm::Whole);
        OwnCopies { held, folder }
    }
}
