//! The times of the readings of a log, which determine their order on the members.
//!
//! Until a member has told the time in this run, a reading gets a provisional time, which never
//! decreases, together with its distance from the clock of the device. The first contact decides
//! the final times once, because members recognize a repeated reading by a key with its time:
//!
//! * Readings of the present run get their true times, from the clock that does not jump.
//! * Readings of an earlier run keep the time of their clock if this time is possible, and are
//!   otherwise placed between their neighbours. Both kinds are marked as *estimated*.

use core::mem::take;
use core::ops::Range;

use serde::{Deserialize, Serialize};

/// The two clocks of a device.
#[derive(Clone, Copy, Debug)]
pub struct DeviceClocks {
    /// Any clock that does not jump.
    pub now_ms: u64,
    pub wall_ms: u64,
}

/// The order of the stored fields is the format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Times {
    /// The readings before this number have their final times.
    decided: u64,
    /// The last final time.
    floor_ms: u64,
    /// The last time, which may be provisional.
    last_ms: u64,
    corrections: Vec<Correction>,
    #[serde(deserialize_with = "crate::message::appended")]
    spans: Vec<Span>,
    /// The numbers of the waiting readings with estimated times.
    #[serde(deserialize_with = "crate::message::appended")]
    estimated: Vec<Range<u64>>,
    /// `wall_ms` less `now_ms` in the last span, if it belongs to this run.
    #[serde(skip)]
    offset_ms: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Correction {
    numbers: Range<u64>,
    shift_ms: i64,
    floor_ms: u64,
}

/// The clock of the device at a reading with a provisional time.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct ClockNote {
    /// The provisional time less the time of the clock.
    lift_ms: u64,
    /// How far the clock was set since the previous reading. The first of a run has `None`.
    step_ms: Option<i64>,
}

/// Undecided readings with the same error, from the end of the previous span on.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Span {
    end: u64,
    /// The provisional time of the first reading.
    begin_ms: u64,
    length_ms: u64,
    lift_ms: u64,
    /// How far the clock was then set, if the next span continues the run.
    step_ms: Option<i64>,
}

/// Both clocks stop while a virtual machine is paused. A longer pause makes times estimated.
pub(super) const PAUSE_MS: u64 = 60_000;
/// A smaller error is not corrected.
const TOLERANCE_MS: u64 = 1_000;
/// A final time that is further ahead came from a member with a wrong clock, and is not followed.
const AHEAD_MS_MAX: u64 = 3_600_000;
/// A clock before 2020 has not been set.
const SET_FROM_MS: u64 = 1_577_836_800_000;
/// Each record of the progress repeats the corrections and the spans of the waiting readings.
const CORRECTIONS_MAX: usize = 256;
const SPANS_MAX: usize = 16;

impl Span {
    const fn clock_ms(&self) -> u64 {
        self.begin_ms.saturating_sub(self.lift_ms)
    }

    const fn end_ms(&self) -> u64 {
        self.begin_ms.saturating_add(self.length_ms)
    }

    /// Returns how much the errors of this span and the next can differ, unless a clock was unset.
    fn distance_ms(&self, next: &Self) -> u64 {
        let gap_ms = next.begin_ms.saturating_sub(self.end_ms());
        match self.clock_ms().min(next.clock_ms()) < SET_FROM_MS {
            true => gap_ms,
            false => gap_ms.max(self.lift_ms.abs_diff(next.lift_ms)),
        }
    }
}

impl Times {
    /// Returns the time for a reading when the time of the members is known.
    pub(super) fn final_ms(&self, day_ms: u64) -> u64 {
        self.floor_at(day_ms).max(day_ms)
    }

    /// Returns the time for a reading before the first contact of this run.
    pub(super) fn provisional(&self, clocks: DeviceClocks) -> (u64, ClockNote) {
        let DeviceClocks { now_ms, wall_ms } = clocks;
        let lift_ms = self.spans.last().map_or(0, |it| it.lift_ms);
        let expected_ms = self.offset_ms.map(|it| it.wrapping_add(now_ms));
        let steady_ms = expected_ms.filter(|it| it.abs_diff(wall_ms) <= TOLERANCE_MS);
        let clock_ms = steady_ms.unwrap_or(wall_ms);
        let at_ms = match steady_ms.is_none() && wall_ms >= self.last_ms {
            true => wall_ms,
            false => clock_ms.saturating_add(lift_ms).max(self.last_ms),
        };
        let note = ClockNote {
            lift_ms: at_ms - clock_ms,
            step_ms: expected_ms.map(|it| clock_ms.wrapping_sub(it).cast_signed()),
        };
        (at_ms, note)
    }

    /// Ties the last span to the clock that does not jump, after a reading was stored.
    pub(super) fn note_appended(&mut self, now_ms: u64) {
        let clock_ms = self.spans.last().map(|it| it.end_ms() - it.lift_ms);
        self.offset_ms = clock_ms.map(|it| it.wrapping_sub(now_ms));
    }

    /// Records that the clock was set after the last reading. Returns whether it was.
    pub(super) fn note_clock(&mut self, clocks: DeviceClocks) -> bool {
        let (at_ms, note) = self.provisional(clocks);
        let stepped = self
            .spans
            .last()
            .filter(|_| note.step_ms.is_some_and(|it| it != 0));
        let Some(end) = stepped.map(|it| it.end) else {
            return false;
        };
        // The new span has no readings yet.
        self.note_provisional(end.saturating_sub(1), at_ms, note);
        self.note_appended(clocks.now_ms);
        true
    }

    fn floor_at(&self, day_ms: u64) -> u64 {
        match self.floor_ms.saturating_sub(day_ms) <= AHEAD_MS_MAX {
            true => self.floor_ms,
            false => 0,
        }
    }

    pub(super) fn note_provisional(&mut self, number: u64, at_ms: u64, note: ClockNote) {
        self.cover(number);
        self.last_ms = at_ms;
        if let Some(last) = self.spans.last_mut() {
            if (note.step_ms, note.lift_ms) == (Some(0), last.lift_ms) {
                (last.end, last.length_ms) = (number + 1, at_ms.saturating_sub(last.begin_ms));
                return;
            }
            last.step_ms = note.step_ms;
        }
        if self.spans.len() >= SPANS_MAX {
            self.unite_closest();
        }
        self.begin_span(number + 1, note.lift_ms);
    }

    fn begin_span(&mut self, end: u64, lift_ms: u64) {
        self.spans.push(Span {
            end,
            begin_ms: self.last_ms,
            length_ms: 0,
            lift_ms,
            step_ms: None,
        });
    }

    /// Gives a span to the undecided readings of release 0.2.0, which stores none.
    fn cover(&mut self, next: u64) {
        if self.spans.is_empty() && self.decided < next {
            self.begin_span(next, 0);
        }
    }

    fn unite_closest(&mut self) -> Option<()> {
        let pairs = self.spans.iter().zip(self.spans.iter().skip(1));
        let (_, index) = pairs.map(|it| it.0.distance_ms(it.1)).zip(0..).min()?;
        let next = self.spans.remove(index + 1);
        let span = self.spans.get_mut(index)?;
        if span.clock_ms() < SET_FROM_MS {
            span.lift_ms = next.lift_ms.min(span.begin_ms);
        }
        span.length_ms = next.end_ms().saturating_sub(span.begin_ms);
        (span.end, span.step_ms) = (next.end, None);
        Some(())
    }

    pub(super) fn note_final(&mut self, number: u64, at_ms: u64) {
        (self.decided, self.floor_ms, self.last_ms) = (number + 1, at_ms, at_ms);
        // Spans are left only if the disk has lost their corrections.
        if let Some(last) = take(&mut self.spans).last() {
            self.mark(0..last.end);
        }
    }

    /// Gives all readings before `next` their final times. Returns whether any was undecided.
    pub(super) fn decide(&mut self, next: u64, clocks: DeviceClocks, day_ms: u64) -> bool {
        if self.decided >= next {
            return false;
        }
        self.cover(next);
        let (spans, mut floor_ms) = (take(&mut self.spans), self.floor_at(day_ms));
        let set = by_last_clock(&spans);
        let clock_ms = self
            .offset_ms
            .take()
            .map(|it| it.wrapping_add(clocks.now_ms));
        let steps = spans.iter().rev().skip(1).map_while(|it| it.step_ms);
        let present = clock_ms.map_or(0, |_| 1 + steps.count());
        let wrong_ms = clock_ms.filter(|it| it.abs_diff(day_ms) > TOLERANCE_MS);
        let error_ms = wrong_ms.map_or(0, |it| day_ms.wrapping_sub(it).cast_signed());
        let (earlier, _) = spans.split_at(spans.len() - present);
        let exact = set.iter().skip(earlier.len());
        let exact = exact.map(|it| it.saturating_add_signed(error_ms));
        let between = floor_ms..exact.clone().next().unwrap_or(day_ms);
        let mut first = self.decided;
        self.mark(first..earlier.last().map_or(first, |it| it.end));
        let begins = estimates(earlier, &set, between).into_iter().chain(exact);
        for (span, begin_ms) in spans.iter().zip(begins) {
            let correction = Correction {
                numbers: first..span.end,
                shift_ms: begin_ms.wrapping_sub(span.begin_ms).cast_signed(),
                floor_ms,
            };
            // A clock that was set and is behind looks like one that has paused after the readings.
            if (SET_FROM_MS..begin_ms.saturating_sub(PAUSE_MS)).contains(&span.clock_ms()) {
                self.mark(first..span.end);
            }
            match self.corrections.len() {
                _ if correction.shift_ms == 0 && begin_ms >= floor_ms => {}
                ..CORRECTIONS_MAX => self.corrections.push(correction),
                _ => self.mark(correction.numbers),
            }
            floor_ms = floor_ms.max(begin_ms.saturating_add(span.length_ms));
            first = span.end;
        }
        self.note_final(next - 1, floor_ms);
        true
    }

    /// Marks the times of readings as estimated. At the limit, the last mark grows.
    pub(super) fn mark(&mut self, numbers: Range<u64>) {
        let is_full = self.estimated.len() >= SPANS_MAX;
        match self.estimated.last_mut() {
            _ if numbers.is_empty() => {}
            Some(last) if is_full || numbers.start <= last.end => {
                *last = last.start.min(numbers.start)..last.end.max(numbers.end);
            }
            Some(_) | None => self.estimated.push(numbers),
        }
    }

    pub(super) fn is_estimated(&self, number: u64) -> bool {
        self.estimated.iter().any(|it| it.contains(&number))
    }

    pub(super) fn corrected(&self, number: u64, at_ms: u64) -> u64 {
        let mut corrections = self.corrections.iter();
        corrections
            .find(|it| it.numbers.contains(&number))
            .map_or(at_ms, |it| {
                at_ms.saturating_add_signed(it.shift_ms).max(it.floor_ms)
            })
    }

    pub(super) fn forget_before(&mut self, number: u64) {
        self.corrections.retain(|it| it.numbers.end > number);
        self.estimated.retain(|it| it.end > number);
    }
}

/// Returns the beginning of each span by the last setting of the clock in its run.
fn by_last_clock(spans: &[Span]) -> Vec<u64> {
    let mut steps_ms = 0;
    let mut begins = Vec::from_iter(spans.iter().rev().map(|span| {
        steps_ms = span.step_ms.map_or(0, |it| it.saturating_add(steps_ms));
        span.clock_ms().saturating_add_signed(steps_ms)
    }));
    begins.reverse();
    begins
}

/// Returns the beginnings of the spans of earlier runs, which lie between two known times.
fn estimates(spans: &[Span], set: &[u64], between: Range<u64>) -> Vec<u64> {
    // A span keeps a possible time of its clock. Another one follows its predecessor at the least.
    let (mut kept_ms, mut floor_ms) = (between.start.max(SET_FROM_MS), between.start);
    let mut begins = Vec::from_iter(spans.iter().zip(set).map(|(span, &set_ms)| {
        let latest_ms = between.end.saturating_add(TOLERANCE_MS);
        let possible = kept_ms..=latest_ms.saturating_sub(span.length_ms);
        let mut clocks = [set_ms, span.clock_ms()].into_iter();
        let kept = clocks.find(|it| possible.contains(it));
        let begin_ms = kept.unwrap_or(set_ms.max(floor_ms));
        floor_ms = begin_ms.saturating_add(span.length_ms);
        kept_ms = kept.map_or(kept_ms, |_| floor_ms);
        (begin_ms, kept.is_some())
    }));
    let mut next_ms = between.end;
    for ((begin_ms, is_kept), span) in begins.iter_mut().zip(spans).rev() {
        if !*is_kept {
            *begin_ms = next_ms.saturating_sub(span.length_ms).min(*begin_ms);
        }
        next_ms = *begin_ms;
    }
    Vec::from_iter(begins.into_iter().map(|it| it.0))
}
