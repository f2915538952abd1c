//! The decision whether a superseded state is kept. It reads no store and changes nothing.

use meshwork_crdt::{Expiry, Kind, Object};

use crate::history::effects::{
    has_file, has_parts, may_miss_renewal, removes, restarts, supersedes,
};
use crate::history::thinning::Stagger;
use crate::planted::HouseholdBug;
use crate::storage::next_kept::{KeptPace, NextKept, SHORT_BYTES};

/// The kind of change that supersedes a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Supersession {
    Ordinary,
    /// The change may remove values that its writer never saw, as an expiry does that has missed a
    /// renewal. It has the pace of a deletion.
    Doubtful,
    /// The state is about to be merged with one that has used the same dots. No pace applies.
    Repair,
}

/// A state, the delta that is about to be merged into it, and the circumstances of this merge.
#[derive(Clone, Copy, Debug)]
pub(super) struct ComingMerge<'a> {
    pub(super) object: &'a Object,
    /// The encoded size of the object.
    pub(super) bytes: usize,
    pub(super) delta: &'a Object,
    pub(super) cause: Supersession,
    /// The minute of the engine's time.
    pub(super) minute: u32,
    pub(super) day_ms: u64,
    pub(super) is_expired: bool,
    /// The size of the longest state that the history takes.
    pub(super) bytes_max: u64,
    /// On a disk that is nearly full, no state is kept, so that deleting a key makes room.
    pub(super) has_room: bool,
    /// The decision of a quota, which overrules the pace.
    pub(super) by_quota: Option<bool>,
}

/// The way in which the history keeps a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retention {
    None,
    /// The state stays for the time of its namespace.
    Whole,
    /// The same, but an outline is enough, because the next state contains its values.
    Outline,
    /// The state stays as one of the latest, until later states thin it out.
    Staggered(Stagger),
}

/// The result of [`ComingMerge::judge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) retention: Retention,
    /// Whether the delta deletes the key.
    pub(super) deleted: bool,
    /// The pace of the key afterwards.
    pub(super) next: NextKept,
}

/// The longest collection with outlines. Its whole state fits into the reserve of a full disk twice,
/// for the journal and a table.
pub(super) const OUTLINED_BYTES_MAX: u64 = 12 << 20;

/// The longest map or list that is copied whenever one of its entries is overwritten.
const ENTRIES_BYTES_MAX: usize = 4 << 10;

impl ComingMerge<'_> {
    /// Decides about the state of a key with the pace `next`.
    pub(super) fn judge(&self, mut next: NextKept) -> Verdict {
        let (object, delta) = (self.object, self.delta);
        if has_parts(object) {
            next.note_deadline(object.as_expiry().and_then(Expiry::earliest_ms));
        }

        let pace = pace_of(object, self.bytes);
        let deleted = !delta.has_value() && object.is_ended_by(delta) && !self.is_expired;
        let is_late_expiry = self.is_late_expiry(&mut next);
        // A concurrent edit is readable only with the old document.
        let is_needed = self.cause == Supersession::Repair
            || restarts(object, delta) && next.take_deletion(self.minute);
        // The pace would skip versions of a file, which people restore by their times.
        let is_staggered = !HouseholdBug::LatestVersionSkipped.is_planted();
        let is_due = next.is_due(self.minute, pace)
            && !(is_staggered && has_file(object))
            && supersedes(object, delta);

        let fits = !self.is_expired && self.bytes as u64 <= self.bytes_max && self.has_room;
        let is_wanted = (deleted || is_late_expiry || is_due || is_needed)
            && fits
            && (!deleted || next.take_deletion(self.minute) || is_late_expiry);
        let is_wanted = self.by_quota.unwrap_or(is_wanted);
        if is_wanted && is_due && !deleted {
            next.take(self.minute, pace);
        }

        // No limit applies to the values of outlines, which are kept already.
        let retention = if is_wanted || next.is_outlined && !self.stays_outlined() {
            self.lasting_retention()
        } else if is_staggered && fits && self.by_quota.is_none() && (deleted || self.overwrites())
        {
            Retention::Staggered(Stagger::of(object, self.bytes))
        } else {
            Retention::None
        };
        Verdict {
            retention,
            deleted,
            next,
        }
    }

    /// Whether the delta may be an expiry that has missed a renewal, within the pace of those.
    fn is_late_expiry(&self, next: &mut NextKept) -> bool {
        let misses = || may_miss_renewal(self.object, self.delta);
        if next.is_outdated(self.object, self.day_ms) && misses() {
            return true;
        }

        // Each delta of a long backlog may bring a deadline that has passed.
        let is_suspect = self.cause == Supersession::Doubtful
            || next.has_passed_deadline(self.day_ms) && misses();
        is_suspect && !self.is_expired && next.take_late_expiry(self.minute)
    }

    /// Whether the delta replaces a register, or an entry of a short map or list.
    fn overwrites(&self) -> bool {
        if !has_parts(self.object) {
            return supersedes(self.object, self.delta);
        }

        let mut kinds = self.object.shown_values().map(|it| it.kind());
        self.bytes <= ENTRIES_BYTES_MAX
            && kinds.any(|it| matches!(it, Kind::Map | Kind::Sequence))
            && removes(self.object, self.delta)
    }

    fn lasting_retention(&self) -> Retention {
        match may_outline(self.object, self.bytes) && self.stays_outlined() {
            true => Retention::Outline,
            false => Retention::Whole,
        }
    }

    /// Whether the merged state still contains all values of this one.
    fn stays_outlined(&self) -> bool {
        self.cause == Supersession::Ordinary
            && self.bytes as u64 <= self.bytes_max.min(OUTLINED_BYTES_MAX)
            && !removes(self.object, self.delta)
    }
}

/// The pace at which overwritten states of an object with this encoded size are kept for good.
pub(super) fn pace_of(object: &Object, bytes: usize) -> KeptPace {
    match bytes <= SHORT_BYTES && !has_parts(object) {
        true => KeptPace::SHORT,
        false => KeptPace::LONG,
    }
}

pub(super) fn may_outline(object: &Object, bytes: usize) -> bool {
    bytes > SHORT_BYTES && has_parts(object)
}
