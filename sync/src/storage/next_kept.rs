//! The pace at which superseded states of an object are kept.

use core::num::NonZeroU32;

use meshwork_crdt::{Object, Value};

/// When the next state of an object may be kept, in minutes of the engine's time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct NextKept {
    /// The minute from which on overwritten states are kept at their regular pace. Each state that
    /// is kept moves it by one pause.
    minute: u32,
    /// Whether the store was asked when an earlier run last kept a state.
    pub(crate) is_known: bool,
    /// The minute to which the next three numbers apply.
    counted_minute: u32,
    /// The number of kept deletions.
    deletions: u8,
    /// The same for possible late expiries, which must not displace deletions.
    late_expiries: u8,
    /// The same for the latest states that were stored at once.
    prompt: u8,
    /// The low bits of the time of the last kept state, in milliseconds since 1970.
    last_ms: u32,
    /// Whether the last kept state is an outline, which needs the present values.
    pub(crate) is_outlined: bool,
    /// The deadline of the last kept state of a counter or collection, in seconds since 1970.
    expires: Option<NonZeroU32>,
    /// The earliest deadline of the later states.
    earliest: Option<NonZeroU32>,
}

/// The pace at which overwritten states of an object are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeptPace {
    /// Minutes between two states.
    pause: u32,
    /// Number of pauses that a burst may use up in advance.
    ahead: u32,
}

impl KeptPace {
    /// The first four states of a burst, and then one a minute.
    pub(crate) const SHORT: Self = Self { pause: 1, ahead: 3 };

    /// One state an hour.
    pub(crate) const LONG: Self = Self {
        pause: 60,
        ahead: 0,
    };
}

impl KeptPace {
    /// The minutes between two states.
    pub(crate) const fn pause(self) -> u32 {
        self.pause
    }
}

impl NextKept {
    /// Whether an overwritten state may be kept, as far as memory knows.
    pub(crate) const fn is_due(&self, minute: u32, pace: KeptPace) -> bool {
        self.minute <= minute.saturating_add(pace.ahead * pace.pause)
    }

    /// Records the deadline of the last kept state.
    pub(crate) fn note_kept_deadline(&mut self, at_ms: Option<u64>) {
        (self.expires, self.earliest) = (in_seconds(at_ms), None);
    }

    /// Records a deadline of a later state.
    pub(crate) fn note_deadline(&mut self, at_ms: Option<u64>) {
        self.earliest = self.earliest.into_iter().chain(in_seconds(at_ms)).min();
    }

    /// Whether another node may have expired parts that are newer than the last kept state.
    pub(crate) fn has_passed_deadline(&self, day_ms: u64) -> bool {
        self.earliest
            .is_some_and(|it| u64::from(it.get()) <= day_ms / 1_000)
    }

    /// Whether the last kept state expires too soon to stand in for `object`.
    pub(crate) fn is_outdated(&self, object: &Object, day_ms: u64) -> bool {
        let kept_ms = self.expires.map(|it| 1_000 * u64::from(it.get()));
        // A kept deadline is rounded down, which must not outdate a state at once.
        kept_ms.is_some_and(|it| outdated_from_ms(it + 999, object.expires_ms()) <= day_ms)
    }

    /// Continues the pace after a state that was kept so many minutes `ago`, if there is one.
    pub(crate) fn resume(&mut self, minute: u32, pace: KeptPace, ago: Option<u64>) {
        let passed = ago.map_or(u32::MAX, |ago| u32::try_from(ago).unwrap_or(u32::MAX));
        self.is_known = true;
        self.minute = match pace.pause.saturating_sub(passed) {
            0 => minute,
            left => minute.saturating_add(pace.ahead * pace.pause + left),
        };
    }

    /// Continues the pace [`KeptPace::SHORT`] after so many states were `kept` in the last minute.
    pub(crate) fn resume_burst(&mut self, minute: u32, kept: usize) {
        let used = u32::try_from(kept)
            .unwrap_or(u32::MAX)
            .min(KeptPace::SHORT.ahead + 1);
        (self.is_known, self.minute) = (true, minute.saturating_add(used));
    }

    /// Records that an overwritten state is kept.
    pub(crate) fn take(&mut self, minute: u32, pace: KeptPace) {
        self.minute = self.minute.max(minute).saturating_add(pace.pause);
    }

    /// Returns whether to keep a deleted state, and records it if so.
    pub(crate) fn take_deletion(&mut self, minute: u32) -> bool {
        self.take_within(minute, DELETIONS_MAX, |it| &mut it.deletions)
    }

    /// Returns whether to keep the state before a possible late expiry, and records it if so.
    pub(crate) fn take_late_expiry(&mut self, minute: u32) -> bool {
        self.take_within(minute, DELETIONS_MAX, |it| &mut it.late_expiries)
    }

    /// Returns whether to store one of the latest states at once, and records it if so.
    pub(crate) fn take_prompt(&mut self, minute: u32, count_max: u8) -> bool {
        self.take_within(minute, count_max, |it| &mut it.prompt)
    }

    /// Returns a time from `at_ms` on that is later than that of the last kept state.
    pub(crate) fn after_last(&self, at_ms: u64) -> u64 {
        match self.last_ms.wrapping_sub(low_bits(at_ms)) {
            ahead_ms @ ..AHEAD_MS_MAX => at_ms + u64::from(ahead_ms) + 1,
            _ => at_ms,
        }
    }

    /// Returns the same time, and records it as that of the last kept state.
    pub(crate) fn take_time(&mut self, at_ms: u64) -> u64 {
        let at_ms = self.after_last(at_ms);
        self.last_ms = low_bits(at_ms);
        at_ms
    }

    fn take_within(&mut self, minute: u32, count_max: u8, count: fn(&mut Self) -> &mut u8) -> bool {
        if self.counted_minute != minute {
            self.counted_minute = minute;
            (self.deletions, self.late_expiries, self.prompt) = (0, 0, 0);
        }
        let kept = count(self);
        let is_kept = *kept < count_max;
        *kept += u8::from(is_kept);
        is_kept
    }
}

/// A state that was dated further ahead had a wrong clock, which later states do not follow.
const AHEAD_MS_MAX: u32 = 256;

fn low_bits(at_ms: u64) -> u32 {
    u32::try_from(at_ms & u64::from(u32::MAX)).unwrap_or_default()
}

fn in_seconds(at_ms: Option<u64>) -> Option<NonZeroU32> {
    NonZeroU32::new(u32::try_from(at_ms? / 1_000).ok()?)
}

/// The time from which a state with the deadline `old_ms` has less than half as long to live as one
/// with `new_ms`.
pub(crate) fn outdated_from_ms(old_ms: u64, new_ms: Option<u64>) -> u64 {
    new_ms.map_or(0, |it| old_ms.saturating_sub(it.saturating_sub(old_ms)))
}

/// A register up to this size keeps overwritten states at the pace [`KeptPace::SHORT`]. Longer
/// objects have a record of their own.
pub(crate) const SHORT_BYTES: usize = 16 << 10;

/// Whether a write replaces a value of this kind, instead of editing it.
pub(crate) const fn is_replaced(value: &Value) -> bool {
    matches!(value, Value::Register(_) | Value::Fenced(_))
}

/// Maximum number of deletions of one key that are kept in a minute.
const DELETIONS_MAX: u8 = 8;
