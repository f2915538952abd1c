//! Keeps the ledger and the offer of a node up to date, and answers the wishes for space.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use meshwork_crdt::ReplicaId;
use meshwork_protocol::{MemberRoom, PublishedStore};
use meshwork_store::content::{ContentStore, ListedContent};
use meshwork_sync::MemberTier;
use tokio::time::Instant;

use super::HolderService;
use crate::copies::survey::ROOM_UNIT_MIB;
use crate::holders::ledger::{CacheNote, StoreIdentity};
use crate::holders::plan::HolderAim;
use crate::holders::space::{FileSpace, offered};
use crate::holders::tasks::ServiceEvent;
use crate::transfer::{Admission, ContentTotals, Newcomer, SpaceGrant, SpaceOutlook, SpaceWish};

/// The space of a node, and the state of the counts that compare its ledger with the disk.
#[derive(Debug)]
pub(super) struct RoomState {
    pub(super) space: FileSpace,
    pub(super) offered: MemberRoom,
    /// The replica id of the node's writes at the last survey.
    writer: ReplicaId,
    /// Whether the store needs a new id, although it has lost no content.
    pub(super) has_void_locations: bool,
    /// When the last count has ended. The ledger is incomplete before the first.
    counted_at: Option<Instant>,
    /// The beginning of the next count, or `None` during a count.
    pub(super) count_at: Option<Instant>,
    count_began: Instant,
    /// Whether contents have changed while they were counted.
    count_again: bool,
    /// The least time between two counts, which is longer if many contents are counted.
    count_pause: Duration,
    /// When a full disk may cause the next search for the contents of deleted files.
    reclaim_at: Instant,
    /// When the contents that could not be evicted are tried again.
    unblock_at: Instant,
    /// The namespaces whose files were all stored on this node at the last count.
    mirrored: BTreeSet<String>,
}

/// The contents in some folders of the store, each with its size on the disk.
#[derive(Debug)]
pub(in crate::holders) struct CountedFolders {
    folders: RangeInclusive<u8>,
    found: Vec<(ListedContent, u64)>,
    /// The note of the last run, with the first folders of the first count.
    note: Option<CacheNote>,
    free_bytes: u64,
}

/// The time after which the contents are counted again, and the same if some have changed.
const COUNT_EVERY: Duration = Duration::from_mins(10);
const COUNT_AFTER_CHANGE: Duration = Duration::from_secs(5);
const COUNT_EVERY_FULL: Duration = Duration::from_secs(30);
/// The number of folders that one step of a count lists, of 256.
const FOLDERS_AT_ONCE: u8 = 16;
/// The pause between two searches on a full disk, for each content.
const RECLAIM_MS_EACH: u64 = 20;

impl RoomState {
    pub(super) fn new(space: FileSpace, writer: ReplicaId, now: Instant) -> Self {
        Self {
            space,
            offered: MemberRoom::default(),
            writer,
            has_void_locations: false,
            counted_at: None,
            count_at: Some(now),
            count_began: now,
            count_again: false,
            count_pause: COUNT_AFTER_CHANGE,
            reclaim_at: now,
            unblock_at: now + COUNT_EVERY,
            mirrored: BTreeSet::new(),
        }
    }

    pub(super) const fn is_counted(&self) -> bool {
        self.counted_at.is_some()
    }
}

impl CountedFolders {
    /// Lists the folders from `first` on. This blocks.
    fn list(store: &ContentStore, first: u8) -> Self {
        let folders = first..=first + (FOLDERS_AT_ONCE - 1);
        let listed = folders.clone().flat_map(|it| store.list(it));
        Self {
            found: listed.map(|it| (it, store.bytes_of(it))).collect(),
            folders,
            note: None,
            free_bytes: store.free_bytes(),
        }
    }
}

/// The counts.
impl HolderService {
    pub(super) fn begin_count(&mut self, now: Instant) {
        self.room.count_at = None;
        self.room.count_began = now;
        self.plan.ledger.begin_count();
        self.count_from(0);
    }

    fn count_from(&mut self, first: u8) {
        let store = Arc::clone(self.tools.contents.store());
        let needs_note = first == 0 && !self.room.is_counted();
        self.tasks.spawn_blocking(move || {
            let mut counted = CountedFolders::list(&store, first);
            if needs_note && let Ok(Some(bytes)) = store.read_cached() {
                counted.note = Some(CacheNote::decode(&bytes));
            }
            ServiceEvent::Counted(counted)
        });
    }

    pub(super) fn handle_counted(&mut self, counted: CountedFolders) {
        if let Some(note) = counted.note {
            self.plan.ledger.restore(note);
        }
        self.plan
            .ledger
            .handle_counted(&counted.folders, &counted.found);

        match counted.folders.end().checked_add(1) {
            Some(next) => self.count_from(next),
            None => self.end_count(counted.free_bytes),
        }
    }

    fn end_count(&mut self, free_bytes: u64) {
        let now = Instant::now();
        let earlier = self.room.counted_at.replace(now);
        let elapsed = earlier.map_or(Duration::ZERO, |it| now - it);
        self.plan.ledger.end_count(elapsed);
        self.measure(free_bytes);
        self.review_evictions(now);
        self.follow_store();

        let Some(note) = self.plan.ledger.take_note() else {
            return self.schedule_count();
        };
        let store = Arc::clone(self.tools.contents.store());
        self.tasks.spawn_blocking(move || {
            // Without the note, the next run keeps more than it has to, until its first sweep.
            if let Err(error) = store.write_cached(&note.encode()) {
                tracing::debug!(%error, "the list of the cached contents was not stored");
            }
            ServiceEvent::Noted
        });
    }

    /// Lets contents be evicted again whose reasons to stay may have passed.
    fn review_evictions(&mut self, now: Instant) {
        if self.room.unblock_at <= now {
            self.room.unblock_at = now + COUNT_EVERY;
            self.plan.ledger.unblock();
        }

        let mirrored = self.tools.contents.kept().names();
        if !mirrored.is_superset(&self.room.mirrored) {
            self.plan.ledger.end_mirrors();
        }
        self.room.mirrored = mirrored;
    }

    /// Sets the time of the next count, after one has ended.
    pub(super) fn schedule_count(&mut self) {
        let now = Instant::now();
        let contents = self.plan.ledger.contents();
        let is_short = contents > 0 && self.tools.contents.uploads().is_disk_short();
        if is_short {
            self.reclaim(now);
        }

        // A node with a full disk offers room again soon after space was freed.
        let ledger = &self.plan.ledger;
        let is_small = ledger.limits().cache_bytes < ROOM_UNIT_MIB << 20;
        let is_on_battery = self.is_on_battery();
        let has_changes = std::mem::take(&mut self.room.count_again) || ledger.is_over_room();
        let pause = if has_changes {
            Duration::ZERO
        } else if (is_short || is_small) && !is_on_battery {
            COUNT_EVERY_FULL
        } else {
            COUNT_EVERY
        };

        // Counting takes at most a fiftieth of the time, unless the node was busy with other work.
        let took = now - self.room.count_began;
        self.room.count_pause = (50 * took).clamp(COUNT_AFTER_CHANGE, COUNT_EVERY);
        self.room.count_at = Some(now + pause.max(self.room.count_pause));
    }

    /// Searches for the contents of deleted files, unless the last search is recent.
    fn reclaim(&mut self, now: Instant) {
        if self.room.reclaim_at <= now && self.schedule.is_examined() {
            let pause = Duration::from_millis(RECLAIM_MS_EACH * self.plan.ledger.contents() as u64);
            self.room.reclaim_at = now + pause.max(COUNT_AFTER_CHANGE);
            self.schedule.sweep_soon(now);
        }
    }

    /// Counts the contents again soon, because some have changed.
    pub(super) fn count_soon(&mut self) {
        match &mut self.room.count_at {
            Some(at) => *at = (*at).min(Instant::now() + self.room.count_pause),
            None => self.room.count_again = true,
        }
    }
}

/// The id of the store.
impl HolderService {
    pub(super) const fn note_writer(&mut self, writer: ReplicaId) {
        self.room.writer = writer;
    }

    /// Draws a new id if the locations under the last one may be wrong, and returns the store to publish.
    fn follow_store(&mut self) -> PublishedStore {
        let ledger = &mut self.plan.ledger;
        let writer = self.room.writer.to_bytes();
        let is_void = std::mem::take(&mut self.room.has_void_locations);
        let known = ledger.store().filter(|it| it.writer == writer && !is_void);

        let mut store = known.unwrap_or_else(|| StoreIdentity {
            id: meshwork_base::admission::random().map_or(0, |it| u64::from_le_bytes(*it)),
            writer,
            is_recorded: ledger.contents() == 0,
        });
        store.is_recorded |= self.plan.store == Some(store.id) && self.schedule.is_recorded();
        if known != Some(store) {
            ledger.set_store(store);
            // The count that is in progress stores the note.
            if self.room.count_at.is_some() {
                self.count_soon();
            }
        }

        PublishedStore {
            id: store.id,
            is_recorded: store.is_recorded,
        }
    }
}

/// The limits and their effects.
impl HolderService {
    /// Sets the limits for a disk with this free space.
    fn measure(&mut self, free_bytes: u64) {
        let ledger = &mut self.plan.ledger;
        let held_bytes = ledger.kept_bytes() + ledger.cached_bytes();
        let mut limits = self.room.space.limits(free_bytes, held_bytes);

        // An arriving content has used free space, and is not among the held ones yet. The limits would
        // shrink for that time, and evict contents for nothing.
        let before = ledger.limits();
        let is_explained = (limits.disk_bytes
            ..=limits.disk_bytes.saturating_add(ledger.expected_bytes()))
            .contains(&before.disk_bytes);
        if is_explained {
            limits = self.room.space.limits(before.disk_bytes, 0);
        }
        ledger.set_limits(limits);
    }

    /// Takes on the default limits for the present duties of this node.
    pub(super) fn follow_duties(&mut self, tier: MemberTier) {
        let mut space = self.room.space;
        space.tier = tier;
        space.is_warm = self.plan.map().is_warm(&self.me);

        if std::mem::replace(&mut self.room.space, space) != space {
            let disk_bytes = self.plan.ledger.limits().disk_bytes;
            let limits = self.room.space.limits(disk_bytes, 0);
            self.plan.ledger.set_limits(limits);
        }
    }

    /// Begins the evictions that the limits demand, and renews the offer.
    pub(super) fn follow_ledger(&mut self, now: Instant) {
        if !self.room.is_counted() {
            return;
        }

        if self.plan.ledger.take_lack_of_room() {
            self.reclaim(now);
        }

        let store = Some(self.follow_store());
        let ledger = &mut self.plan.ledger;
        ledger.set_arriving(self.tools.contents.arriving().total());
        let room = match self.leaving {
            Some(_) => MemberRoom::default(),
            None => offered(ledger.limits(), ledger.current_bytes(), self.room.offered),
        };
        let offer = MemberRoom { store, ..room };
        if std::mem::replace(&mut self.room.offered, offer) != offer {
            self.survey_at = now;
        }

        // Without members, it is unknown which of them should keep a content.
        while self.survey.is_some()
            && let Some(id) = self.plan.poll_eviction()
        {
            self.schedule.add(now, id, HolderAim::Evict);
        }
    }

    pub(super) fn admit(
        &mut self,
        wish: SpaceWish,
        newcomer: Newcomer,
    ) -> Result<SpaceGrant, Admission> {
        let arriving = self.tools.contents.arriving().clone();
        let admission = if self.survey.is_some() {
            self.plan.ledger.set_arriving(arriving.total());
            self.measure(wish.free_bytes);
            let admission = self.plan.ledger.admit(wish.bytes, newcomer);
            self.unless_alone(admission)
        } else {
            // The first count of a large disk takes a while, and the next evictions make up for this.
            let fits = wish.bytes.saturating_add(arriving.total()) <= wish.free_bytes;
            let is_own = newcomer != Newcomer::Relayed;
            if fits && is_own {
                Admission::Now
            } else {
                Admission::Soon
            }
        };

        match admission {
            Admission::Now => Ok(arriving.grant(wish.bytes)),
            Admission::Soon | Admission::Never => Err(admission),
        }
    }

    pub(super) fn free_up(&mut self, wish: SpaceWish) -> Admission {
        if self.survey.is_none() {
            return Admission::Soon;
        }
        let missing_bytes = wish.bytes.saturating_sub(wish.free_bytes);
        let admission = self.plan.ledger.free_up(missing_bytes);
        self.unless_alone(admission)
    }

    /// No caller should wait for evictions that no other member can confirm.
    fn unless_alone(&self, admission: Admission) -> Admission {
        match admission {
            Admission::Soon if !self.plan.reaches_others() => Admission::Never,
            Admission::Now | Admission::Soon | Admission::Never => admission,
        }
    }

    pub(super) fn outlook(&self) -> SpaceOutlook {
        SpaceOutlook {
            evictable_bytes: self.plan.ledger.evictable_bytes(),
            relays: self.plan.map().relays(self.me),
        }
    }

    /// Publishes the figures.
    pub(super) fn publish(&self) {
        if !self.room.is_counted() {
            return;
        }

        let ledger = &self.plan.ledger;
        let limits = ledger.limits();
        let short = self.schedule.short();
        self.tools.contents.figures().set_totals(ContentTotals {
            contents: ledger.contents() as u64,
            kept_bytes: ledger.kept_bytes(),
            cached_bytes: ledger.cached_bytes(),
            room_bytes: limits.room_bytes,
            offers_room: self.room.offered.mib > 0,
            cache_bytes: limits.cache_bytes,
            disk_bytes: limits.disk_bytes,
            short: short.contents,
            alone: short.alone,
            alone_bytes: short.alone_bytes,
            not_safe: short.not_safe,
        });
    }
}
