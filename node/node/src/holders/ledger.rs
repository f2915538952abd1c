//! Accounts for the space that contents take on a node, and chooses those to evict.
//!
//! Each content on the disk is either *kept* or *cached*:
//!
//! * A kept content is one of the required copies. It counts against the room, and use never moves it.
//! * A cached content is a further copy. It counts against the cache, and the [least used](super::uses)
//!   ones leave first. A warm server also lends its unused room to its cache.
//!
//! A kept content that only the history needs leaves its room to a current one, the oldest first.
//!
//! A content enters the cache only while the cache is within its limit, so a node exceeds its limits by
//! at most one content. The exception is a write that no other member can take.
//!
//! The ledger only chooses contents. The [plan](super::plan) decides whether one may be deleted.

mod counting;
mod past;

use std::collections::{BTreeMap, VecDeque};

use meshwork_store::content::ContentId;
use meshwork_sync::internals::HouseholdBug;

pub use self::counting::CacheNote;
use self::counting::CountState;
pub(super) use self::counting::StoreIdentity;
use self::past::PastContents;
use super::cache::{CachedContent, ContentCache, Eviction};
use super::plan::CareResult;
use super::space::SpaceLimits;
use super::uses::{ShortHash, UseHistory, UseRank, short_hash};
use crate::copies::map::HolderDuty;
use crate::transfer::{Admission, Newcomer};

/// The contents of a node by their claims to its space.
#[derive(Debug, Default)]
pub struct RoomLedger {
    limits: SpaceLimits,
    pub(super) duty: HolderDuty,
    kept: BTreeMap<ShortHash, KeptContent>,
    kept_bytes: u64,
    past: PastContents,
    /// Whether a content has found no room since the last review of the kept ones.
    lacks_room: bool,
    cache: ContentCache,
    uses: UseHistory,
    /// The contents that this node fetches at the wish of other members.
    taking: BTreeMap<ContentId, Standing>,
    /// The sizes of those that it will keep, and of those that it will cache.
    reserved_bytes: u64,
    warming_bytes: u64,
    /// The size of the admitted reads and uploads that have not ended.
    arriving_bytes: u64,
    evictions: VecDeque<ContentId>,
    count: CountState,
}

/// The way in which a node holds a content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    Kept,
    Cached,
}

#[derive(Clone, Copy, Debug)]
struct KeptContent {
    bytes: u64,
    /// The content takes this rank along if it becomes a cached one.
    rank: UseRank,
}

/// The free space that cached contents leave to other programs, on a disk of four times this size.
const FREE_MIN: u64 = 256 << 20;
/// A warm server leaves this part of its space empty. While the cold members sleep, they cannot confirm
/// an eviction, so uploads have no other place.
const HEADROOM_PART: u64 = 4;

/// The figures.
impl RoomLedger {
    pub const fn set_limits(&mut self, limits: SpaceLimits) {
        self.limits = limits;
    }

    pub const fn limits(&self) -> SpaceLimits {
        self.limits
    }

    /// Sets the size of the admitted reads and uploads that have not ended.
    pub const fn set_arriving(&mut self, bytes: u64) {
        self.arriving_bytes = bytes;
    }

    /// The size of the contents that are being fetched or uploaded.
    pub const fn expected_bytes(&self) -> u64 {
        self.reserved_bytes + self.warming_bytes + self.arriving_bytes
    }

    pub fn contents(&self) -> usize {
        self.kept.len() + self.cache.len()
    }

    pub const fn kept_bytes(&self) -> u64 {
        self.kept_bytes
    }

    pub const fn cached_bytes(&self) -> u64 {
        self.cache.totals.all
    }

    /// The size of the earlier versions, and of the cached contents that may be deleted if other members
    /// confirm theirs.
    pub const fn evictable_bytes(&self) -> u64 {
        self.cache.totals.evictable() + self.past.bytes()
    }

    pub fn is_cached(&self, id: ContentId) -> bool {
        self.cache.get(id).is_some()
    }

    /// The size of the kept contents of current versions.
    pub(super) const fn current_bytes(&self) -> u64 {
        self.kept_bytes - self.past.bytes()
    }

    /// Whether the room can take a further content of this size, in the place of earlier versions.
    pub(super) fn has_room(&self, bytes: u64) -> bool {
        let taken = self.promised_bytes() - self.past.bytes();
        bytes <= self.room_beside(taken) || HouseholdBug::RoomIgnored.is_planted()
    }

    /// The same without displacing any content.
    pub(super) const fn has_free_room(&self, bytes: u64) -> bool {
        bytes <= self.free_room()
    }

    const fn free_room(&self) -> u64 {
        self.room_beside(self.promised_bytes())
    }

    const fn room_beside(&self, taken: u64) -> u64 {
        match self.duty {
            HolderDuty::None => 0,
            HolderDuty::Holder | HolderDuty::Warm => self.limits.room_bytes.saturating_sub(taken),
        }
    }

    /// Whether a content has found no room since the last call. Deleted files may be the cause.
    pub(super) fn take_lack_of_room(&mut self) -> bool {
        std::mem::take(&mut self.lacks_room)
    }

    const fn promised_bytes(&self) -> u64 {
        self.kept_bytes + self.reserved_bytes
    }

    /// The space on the disk that neither present nor expected contents take.
    const fn free_disk(&self) -> u64 {
        let taken = self.kept_bytes + self.cache.totals.all + self.expected_bytes();
        self.limits.disk_bytes.saturating_sub(taken)
    }

    /// The most that cached contents may take now.
    fn cache_limit(&self) -> u64 {
        let SpaceLimits {
            room_bytes,
            cache_bytes,
            disk_bytes,
        } = self.limits;

        // Kept contents beyond the room displace cached ones, so that the sum stays within the limit.
        let both = room_bytes.saturating_add(cache_bytes);
        let left = both.saturating_sub(self.promised_bytes());
        let by_settings = match self.duty {
            HolderDuty::Warm => left,
            HolderDuty::None | HolderDuty::Holder => left.min(cache_bytes),
        };

        let others = self.promised_bytes() + self.cache.totals.mirrored;
        let by_disk = disk_bytes.saturating_sub(others + FREE_MIN.min(disk_bytes / 4));
        by_settings.min(by_disk)
    }

    /// The size of the contents that count against the cache, including the expected ones.
    fn cache_use(&self) -> u64 {
        // An upload becomes a kept content as far as there is room.
        let arriving = self.arriving_bytes.saturating_sub(self.unlent_room());
        self.cache.totals.all - self.cache.totals.mirrored + self.warming_bytes + arriving
    }

    /// The free room that the cache cannot use.
    const fn unlent_room(&self) -> u64 {
        match self.duty {
            HolderDuty::Warm => 0,
            HolderDuty::None | HolderDuty::Holder => self.free_room(),
        }
    }
}

/// The admission of new contents.
impl RoomLedger {
    /// Decides whether a content of this size may come to the disk, and begins to make room for it.
    /// After [`Admission::Now`], the caller counts it as [arriving](Self::set_arriving).
    pub fn admit(&mut self, bytes: u64, newcomer: Newcomer) -> Admission {
        let has_room = self.has_room(self.arriving_bytes.saturating_add(bytes));
        self.lacks_room |= !has_room && newcomer != Newcomer::Read && self.kept_bytes > 0;
        match newcomer {
            Newcomer::Upload | Newcomer::Relayed if has_room => self.admit_to_room(bytes),
            Newcomer::Upload | Newcomer::Read => self.admit_to_cache(bytes),
            Newcomer::Relayed => Admission::Never,
            Newcomer::Unavoidable => self.admit_to_disk(bytes),
        }
    }

    fn admit_to_room(&mut self, bytes: u64) -> Admission {
        self.displace_past(|it| it.has_free_room(it.arriving_bytes.saturating_add(bytes)));

        // Cached contents may occupy the room of a warm server, and have to leave first.
        if self.duty == HolderDuty::Warm && self.cache_use() > self.cache_limit() {
            return self.await_evictions();
        }
        self.admit_to_disk(bytes)
    }

    fn admit_to_cache(&mut self, bytes: u64) -> Admission {
        let limit = self.cache_limit();
        let used = self.cache_use();

        // One long film must not displace all other contents.
        let totals = self.cache.totals;
        let immovable = totals.all - totals.mirrored - totals.evictable();
        let needs_eviction = used.saturating_add(bytes) > limit;
        if needs_eviction && bytes > limit.saturating_sub(immovable) / 2 {
            return Admission::Never;
        }

        if used > limit {
            return self.await_evictions();
        }
        self.admit_to_disk(bytes)
    }

    fn admit_to_disk(&mut self, bytes: u64) -> Admission {
        self.free_up(bytes.saturating_sub(self.free_disk()))
    }

    /// Begins to evict contents because the disk lacks this many bytes, if that can succeed.
    pub fn free_up(&mut self, missing_bytes: u64) -> Admission {
        if missing_bytes == 0 {
            return Admission::Now;
        }
        if missing_bytes > self.evictable_bytes() {
            self.lacks_room |= self.kept_bytes > 0;
            return Admission::Never;
        }
        self.displace_past(|it| it.cache.totals.evictable() >= missing_bytes);

        self.choose_evictions(missing_bytes);
        Admission::Soon
    }

    fn await_evictions(&mut self) -> Admission {
        self.choose_evictions(self.excess_bytes());
        match self.cache.totals.leaving {
            0 => Admission::Never,
            _ => Admission::Soon,
        }
    }

    /// Reserves space for a content that this node will fetch for other members.
    pub(super) fn reserve(&mut self, id: ContentId, standing: Standing) -> Admission {
        let admission = match standing {
            _ if self.is_taking(id) => Admission::Never,
            Standing::Kept if self.has_room(id.bytes) => self.admit_to_room(id.bytes),
            Standing::Kept => {
                self.lacks_room |= id.bytes <= self.room_beside(0);
                Admission::Never
            }
            Standing::Cached => self.admit_to_cache(id.bytes),
        };

        if admission == Admission::Now {
            self.taking.insert(id, standing);
            *self.taking_bytes(standing) += id.bytes;
        }
        admission
    }

    pub(super) fn is_taking(&self, id: ContentId) -> bool {
        self.taking.contains_key(&id)
    }

    pub(super) fn taking(&self) -> usize {
        self.taking.len()
    }

    /// Ends a reservation, and returns its kind. The content is on the disk if `stored_bytes` is not 0.
    pub(super) fn end_taking(&mut self, id: ContentId, stored_bytes: u64) -> Option<Standing> {
        let standing = self.taking.remove(&id)?;
        *self.taking_bytes(standing) -= id.bytes;

        if stored_bytes > 0 {
            self.add_fetched(id, stored_bytes);
            if standing == Standing::Kept {
                self.move_to_room(id);
            }
        }
        Some(standing)
    }

    const fn taking_bytes(&mut self, standing: Standing) -> &mut u64 {
        match standing {
            Standing::Kept => &mut self.reserved_bytes,
            Standing::Cached => &mut self.warming_bytes,
        }
    }
}

/// The changes of single contents.
impl RoomLedger {
    /// Notes that a fetch has left this many bytes of a content on the disk.
    pub fn add_fetched(&mut self, id: ContentId, bytes: u64) {
        self.count.note_change(id);
        if self.is_taking(id) || self.kept.contains_key(&short_hash(id)) {
            return;
        }

        if self.is_cached(id) {
            return self.cache.update(id, |it| it.bytes = bytes);
        }
        let rank = self.uses.recall(id).unwrap_or(self.uses.unused());
        self.add_cached(id, bytes, rank);
    }

    /// Notes a content that was written on this node. It is kept until other members have its copies,
    /// if there is room.
    pub fn add_written(&mut self, id: ContentId) {
        self.add_fetched(id, id.bytes);
        self.note_write(id);
        self.past.remove(id);
        if !self.promote(id) {
            self.cache.update(id, |it| it.is_new = true);
        }
    }

    fn add_cached(&mut self, id: ContentId, bytes: u64, rank: UseRank) {
        let content = CachedContent {
            bytes,
            rank,
            eviction: Eviction::Ready,
            is_new: false,
        };
        self.cache.insert(id, content);
    }

    /// Notes that a content was deleted.
    pub(super) fn remove(&mut self, id: ContentId) {
        self.count.note_change(id);
        self.past.remove(id);
        if let Some(kept) = self.kept.remove(&short_hash(id)) {
            self.kept_bytes -= kept.bytes;
        }
        if let Some(cached) = self.cache.remove(id) {
            self.uses.remember(id, cached.rank, self.cache.len());
        }
    }

    /// Notes that a user has read a content, which need not be on this node.
    pub fn note_read(&mut self, id: ContentId) {
        let cache_bytes = self.cache_limit();
        self.change_rank(id, |uses, it| uses.after_read(it, id.bytes, cache_bytes));
    }

    pub(super) fn note_write(&mut self, id: ContentId) {
        self.change_rank(id, UseHistory::after_write);
    }

    fn change_rank(
        &mut self,
        id: ContentId,
        change: impl FnOnce(&mut UseHistory, UseRank) -> UseRank,
    ) {
        if let Some(kept) = self.kept.get_mut(&short_hash(id)) {
            kept.rank = change(&mut self.uses, kept.rank);
        } else if self.is_cached(id) {
            self.count.is_note_outdated = true;
            self.cache
                .update(id, |it| it.rank = change(&mut self.uses, it.rank));
        } else {
            let before = self.uses.recall(id).unwrap_or_default();
            let rank = change(&mut self.uses, before);
            self.uses.remember(id, rank, self.cache.len());
        }
    }

    /// Makes a whole content a kept one if there is room. Returns whether it is kept now.
    pub(super) fn promote(&mut self, id: ContentId) -> bool {
        if self.is_cached(id) && self.has_room(id.bytes) {
            self.displace_past(|it| it.has_free_room(id.bytes));
            self.move_to_room(id);
        }
        !self.is_cached(id)
    }

    fn move_to_room(&mut self, id: ContentId) {
        if let Some(cached) = self.cache.remove(id) {
            self.count.is_note_outdated = true;
            self.add_kept(id, cached.rank);
        }
    }

    fn add_kept(&mut self, id: ContentId, rank: UseRank) {
        let bytes = id.bytes;
        let replaced = self
            .kept
            .insert(short_hash(id), KeptContent { bytes, rank });
        self.kept_bytes = self.kept_bytes + bytes - replaced.map_or(0, |it| it.bytes);
    }

    /// Makes a kept content a cached one.
    pub(super) fn demote(&mut self, id: ContentId) {
        self.past.remove(id);
        if let Some(kept) = self.kept.remove(&short_hash(id)) {
            self.count.is_note_outdated = true;
            self.kept_bytes -= kept.bytes;
            self.add_cached(id, kept.bytes, kept.rank);
        }
    }
}

/// The eviction of cached contents.
impl RoomLedger {
    /// Returns the next content that the plan should evict. Call this until it returns `None`.
    pub fn poll_eviction(&mut self) -> Option<ContentId> {
        self.choose_evictions(self.excess_bytes());
        self.evictions.pop_front()
    }

    fn excess_bytes(&self) -> u64 {
        let limit = self.cache_limit();
        let space = limit.saturating_add(self.promised_bytes());
        let goal = match self.duty {
            HolderDuty::Warm => limit - (space / HEADROOM_PART).min(limit / 2),
            HolderDuty::None | HolderDuty::Holder => limit,
        };
        self.cache_use().saturating_sub(goal)
    }

    /// Chooses the least used contents, until the chosen ones have this size together.
    fn choose_evictions(&mut self, bytes: u64) {
        while self.cache.totals.leaving < bytes
            && let Some(id) = self.cache.least_used()
        {
            self.cache.update(id, |it| {
                // The eviction of a new content would fail, and a more useful one would have to go.
                if std::mem::take(&mut it.is_new) {
                    it.eviction = Eviction::Delayed;
                } else {
                    it.eviction = Eviction::Running;
                    self.evictions.push_back(id);
                }
            });
        }
    }

    /// Whether a content was chosen, and is still meant to leave.
    pub(super) fn is_chosen(&self, id: ContentId) -> bool {
        let state = self.cache.get(id).map(|it| it.eviction);
        state == Some(Eviction::Running)
    }

    /// Handles the end of an attempt to evict a content.
    pub(super) fn end_eviction(&mut self, id: ContentId, result: CareResult) {
        let state = match result {
            _ if result.is_being_copied() => Eviction::Running,
            CareResult::Unsettled(_) | CareResult::Postponed => Eviction::Postponed,
            CareResult::Settled | CareResult::Open | CareResult::Deleted => Eviction::Blocked,
        };
        if self.is_chosen(id) {
            self.cache.update(id, |it| it.eviction = state);
        }
    }

    /// Lets a content be chosen again, because its copies have changed or were examined.
    pub(super) fn reconsider(&mut self, id: ContentId) {
        self.cache.update(id, |it| {
            it.is_new = false;
            if it.eviction != Eviction::Mirrored {
                it.eviction = Eviction::Ready;
            }
        });
    }

    /// Lets all blocked contents be chosen again, because members have changed or time has passed.
    pub fn unblock(&mut self) {
        self.cache.reset(&[Eviction::Blocked]);
    }

    /// Exempts a content from the limit of the cache, because a user has asked for it.
    pub(super) fn note_mirrored(&mut self, id: ContentId) {
        self.count.is_note_outdated |= self.is_chosen(id);
        self.cache.update(id, |it| it.eviction = Eviction::Mirrored);
    }

    /// Ends the exemption of a content.
    pub(super) fn note_not_mirrored(&mut self, id: ContentId) {
        if self.cache.get(id).map(|it| it.eviction) == Some(Eviction::Mirrored) {
            self.count.is_note_outdated = true;
            self.cache.update(id, |it| it.eviction = Eviction::Ready);
        }
    }

    /// Ends all exemptions, because a user has ended a mirror. The others return at their evictions.
    pub(super) fn end_mirrors(&mut self) {
        self.count.is_note_outdated = true;
        self.cache.reset(&[Eviction::Mirrored]);
    }
}

#[cfg(test)]
mod tests;
