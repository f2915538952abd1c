//! The rate and the backlog of one direction of a link.

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork_membership::Time;

use super::window::{PACKET_BYTES, scaled};

/// The time for which the line must hold up a frame before the link has a backlog.
pub(super) const HELD_UP: Duration = Duration::from_millis(50);
/// The longest pause of a stream that still delivers, in addition to two round trips.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Whether further bytes were waiting for the line when some bytes arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Demand {
    Met,
    Waiting,
}

/// Measures one direction of a link.
#[derive(Debug, Default)]
pub(super) struct FlowMeter {
    /// Bytes per second, or 0 before the first transfer.
    pub(super) rate: u64,
    /// The latest arrival of bytes that had waited for the line.
    pub(super) delivered_at: Time,
    sample: RateSample,
    /// The start of the present backlog of each stream, and its end if no more bytes arrive.
    backlogs: BTreeMap<u64, (Time, Time)>,
    /// The end of the latest completed backlog.
    cleared_at: Time,
}

#[derive(Debug, Default)]
struct RateSample {
    is_open: bool,
    began: Time,
    latest: Time,
    bytes: u64,
    /// The time in which bytes were waiting for the line.
    waiting: Duration,
}

impl FlowMeter {
    /// Counts the bytes that have arrived since the last call. `demand` is that of this time.
    pub(super) fn count(&mut self, now: Time, bytes: u64, demand: Demand, round_trip: Duration) {
        let sample = &mut self.sample;
        let pause = now.since(std::mem::replace(&mut sample.latest, now));
        if sample.is_open && pause <= PAUSE_MAX + round_trip * 2 {
            sample.bytes += bytes;
            if demand == Demand::Waiting {
                sample.waiting += pause;
                self.delivered_at = now;
            }
            let took = now.since(sample.began);
            if took < round_trip.max(HELD_UP * 2) || sample.bytes < 4 * PACKET_BYTES {
                return;
            }
            let rate = scaled(sample.bytes, Duration::from_secs(1), took);
            // A sender with little to send shows only that the line is at least this fast.
            if sample.waiting > took / 2 {
                self.rate = rate.max(u64::midpoint(rate, self.rate));
            } else if self.rate > 0 {
                self.rate = rate.max(self.rate);
            }
        }
        self.sample = RateSample {
            is_open: true,
            began: now,
            latest: now,
            ..RateSample::default()
        };
    }

    /// Discards the present sample if the line has been idle.
    pub(super) fn skip_pause(&mut self, now: Time) {
        if now.since(self.sample.latest) > HELD_UP {
            self.sample.is_open = false;
        }
    }

    /// Records the progress of a stream with a backlog that counts from `since`.
    pub(super) fn hold(&mut self, now: Time, stream: u64, since: Time, round_trip: Duration) {
        self.backlogs.entry(stream).or_insert((since, now)).1 = now + PAUSE_MAX + round_trip * 2;
    }

    /// Records that no frame of a stream is held up.
    pub(super) fn clear(&mut self, now: Time, stream: u64) {
        if self
            .backlogs
            .remove(&stream)
            .is_some_and(|(since, _)| since <= now)
        {
            self.cleared_at = now;
        }
    }

    /// The latest time with a backlog.
    pub(super) fn busy_at(&self, now: Time) -> Time {
        let backlogs = self.backlogs.values().filter(|(since, _)| *since <= now);
        backlogs
            .map(|(_, until)| now.min(*until))
            .fold(self.cleared_at, Time::max)
    }
}
