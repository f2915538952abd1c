//! The record of a run: a digest of all events, and a timeline for readers.

use std::fmt;
use std::fmt::Write as _;

use meshwork_membership::Time;
use xxhash_rust::xxh3::Xxh3;

use super::network::Carried;

/// Records a run while it proceeds.
#[derive(Default)]
pub(crate) struct RunTrace {
    digest: Xxh3,
    /// A line for every event, if the whole trace was requested.
    full: Option<String>,
    timeline: Vec<Line>,
    pub(crate) events: u64,
}

/// One event that helps a reader to understand a failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// The virtual time of the event.
    pub at: Time,
    /// The description of the event.
    pub what: String,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, millis) = (self.at.0 / 1_000_000, self.at.0 / 1_000 % 1_000);
        write!(f, "{seconds:>6}.{millis:03}  {}", self.what)
    }
}

/// The most lines of a timeline. When it is full, its older half is dropped.
const LINES_MAX: usize = 20_000;

impl RunTrace {
    /// Keeps a line for every event from here on.
    pub(crate) fn keep_all(&mut self) {
        self.full.get_or_insert_default();
    }

    pub(crate) fn take_full(&mut self) -> String {
        self.full.take().unwrap_or_default()
    }

    /// A digest of all events so far.
    pub(crate) fn digest(&self) -> u64 {
        self.digest.digest()
    }

    pub(crate) fn event(&mut self, at: Time, machine: usize, what: &'static str) {
        self.events += 1;
        self.digest.update(&at.0.to_le_bytes());
        self.digest.update(&machine.to_le_bytes());
        self.digest.update(what.as_bytes());
        if let Some(full) = &mut self.full {
            // Writing into a string cannot fail.
            writeln!(full, "{} n{machine} {what}", at.0).unwrap_or_default();
        }
    }

    pub(crate) fn frame(&mut self, carried: &Carried) {
        self.digest.update(&carried.frame);
        if let Some(full) = &mut self.full {
            let Carried {
                from, class, frame, ..
            } = carried;
            let digest = xxhash_rust::xxh3::xxh3_64(frame);
            let bytes = frame.len();
            writeln!(full, "  from n{from} {class:?} {bytes} bytes {digest:016x}")
                .unwrap_or_default();
        }
    }

    pub(crate) fn note(&mut self, at: Time, what: impl fmt::Display) {
        let what = what.to_string();
        self.digest.update(what.as_bytes());
        if let Some(full) = &mut self.full {
            writeln!(full, "{} {what}", at.0).unwrap_or_default();
        }
        if self.timeline.len() >= LINES_MAX {
            self.timeline.drain(..LINES_MAX / 2);
        }
        self.timeline.push(Line { at, what });
    }

    pub(crate) fn timeline(&self) -> &[Line] {
        &self.timeline
    }
}

impl fmt::Debug for RunTrace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trace")
            .field("events", &self.events)
            .finish_non_exhaustive()
    }
}
