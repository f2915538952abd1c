//! Wrong clocks, and how the engine tolerates them.
//!
//! A timestamp only decides which of several concurrent values is shown first. A change with a
//! timestamp from the future is therefore merged like any other, but this node's clock does not
//! follow it. The next write that has seen the value replaces it, even with an earlier timestamp.
//! Once the clock is right again, nothing remains of its error. The sender of such a change is
//! informed.

use std::collections::BTreeMap;

use meshwork_crdt::{Hlc, Object};
use meshwork_membership::{NodeId, Time};

use crate::io::Io;
use crate::message::Refusal;
use crate::output::{Output, Refuser};

/// The time of day on the clocks of this node and its peers. It only decides when keys expire.
///
/// Each clock is stored as its difference from the time of the engine, in milliseconds.
#[derive(Debug, Default)]
pub(super) struct WallClocks {
    own: Option<i64>,
    others: BTreeMap<NodeId, i64>,
    /// Whether any peer has reported its clock, even one that is not set.
    has_heard: bool,
}

/// Maximum number of remembered clocks of peers. More clocks would add nothing.
const CLOCKS_MAX: usize = 64;

/// 1 January 2026, in milliseconds since 1970. A clock that shows an earlier time has not been set.
const SET_FROM_MS: u64 = 1_767_225_600_000;

impl WallClocks {
    /// Records the time on this node's clock.
    fn look(&mut self, now: Time, wall_ms: u64) {
        self.own = difference(now, wall_ms);
    }

    /// Records the time on a peer's clock.
    fn hear(&mut self, now: Time, peer: NodeId, wall_ms: u64) {
        self.has_heard = true;
        let Some(difference) = difference(now, wall_ms) else {
            self.others.remove(&peer);
            return;
        };
        if self.others.len() < CLOCKS_MAX || self.others.contains_key(&peer) {
            self.others.insert(peer, difference);
        }
    }

    /// The time on this node's clock. `None` if the clock is not set or has not been read yet.
    fn own_ms(&self, now: Time) -> Option<u64> {
        self.own.map(|own| shown(now, own))
    }

    /// A time that has certainly been reached: the median of the clocks, and of two clocks the
    /// earlier one. A single wrong clock therefore removes nothing too early.
    fn at_least_ms(&self, now: Time) -> Option<u64> {
        let all = self.sorted();
        let middle = all.len().checked_sub(1)? / 2;
        all.get(middle).map(|clock| shown(now, *clock))
    }

    /// A time that has certainly not passed yet: the median of the clocks, and of two clocks the
    /// later one.
    fn at_most_ms(&self, now: Time) -> Option<u64> {
        let all = self.sorted();
        all.get(all.len() / 2).map(|clock| shown(now, *clock))
    }

    /// Whether the clock of any peer is known.
    fn is_compared(&self) -> bool {
        !self.others.is_empty()
    }

    fn sorted(&self) -> Vec<i64> {
        let mut all: Vec<i64> = self.others.values().copied().chain(self.own).collect();
        all.sort_unstable();
        all
    }
}

/// The difference between a clock and the time of the engine. `None` if the clock has not been set.
fn difference(now: Time, wall_ms: u64) -> Option<i64> {
    let wall_ms = Some(wall_ms).filter(|wall_ms| *wall_ms >= SET_FROM_MS)?;
    let wall_ms = i64::try_from(wall_ms).unwrap_or(i64::MAX);
    Some(wall_ms.saturating_sub_unsigned(now.0 / 1_000))
}

fn shown(now: Time, difference: i64) -> u64 {
    (now.0 / 1_000).saturating_add_signed(difference)
}

impl Io {
    /// The present minute of the engine's time.
    pub(crate) fn minute(&self) -> u32 {
        u32::try_from(self.now.0 / 60_000_000).unwrap_or(u32::MAX)
    }

    /// Lets this node's clock follow the timestamps in `object`, unless they are further ahead than
    /// clocks may differ.
    pub(crate) fn follow_timestamps(&mut self, object: &Object) {
        let _refused: bool = self.observe_timestamps(object);
    }

    /// Like [`Self::follow_timestamps`], but returns whether the timestamps were too far ahead.
    pub(crate) fn observe_timestamps(&mut self, object: &Object) -> bool {
        let stamp = object.hlc_max();
        stamp.is_some_and(|stamp| self.clock.observe(stamp, self.wall_ms).is_err())
    }
}

impl Io {
    pub(crate) fn tell_refusals(
        &mut self,
        peer: NodeId,
        by: Refuser,
        refused: impl IntoIterator<Item = Refusal>,
    ) {
        let Some(link) = self.peers.links.get_mut(&peer) else {
            return;
        };
        for reason in refused {
            if link.refusals_told.insert((by, reason)) {
                self.outputs.push_back(Output::Refused { peer, by, reason });
            }
        }
    }
}

impl Io {
    pub(crate) fn look_at_clock(&mut self, now: Time, wall_ms: u64) {
        self.now = now;
        self.wall_ms = wall_ms;
        self.clocks.look(now, wall_ms);
    }

    /// A timestamp for a change that is made now, when the wall clock shows `wall_ms`.
    pub(crate) fn stamp(&mut self, wall_ms: u64) -> Hlc {
        self.clock.now(wall_ms)
    }

    /// A timestamp for a change that is made now.
    pub(crate) fn next_stamp(&mut self) -> Hlc {
        self.stamp(self.wall_ms)
    }

    /// Takes the next timestamps from the known time of day, because the driver has not reported it
    /// with the present call.
    pub(crate) fn assume_clock(&mut self) {
        self.wall_ms = self.own_ms().unwrap_or_else(|| self.day_ms());
    }

    /// The time on this node's clock. `None` if the clock is not set or has not been read yet.
    pub(crate) fn own_ms(&self) -> Option<u64> {
        self.clocks.own_ms(self.now)
    }

    /// The time of day by which keys expire. It is 0 as long as no clock is known.
    pub(crate) fn day_ms(&self) -> u64 {
        let clocks = &self.clocks;
        clocks.at_least_ms(self.now).unwrap_or_default()
    }

    /// A time that has certainly not passed yet. `None` as long as no clock is known.
    pub(crate) fn at_most_ms(&self) -> Option<u64> {
        self.clocks.at_most_ms(self.now)
    }

    /// Records the time on a peer's clock.
    pub(crate) fn hear_clock(&mut self, peer: NodeId, wall_ms: u64) {
        self.clocks.hear(self.now, peer, wall_ms);
    }

    /// Whether the clock of any peer is known.
    pub(crate) fn has_compared_clocks(&self) -> bool {
        self.clocks.is_compared()
    }

    /// Whether the first report of a peer's clock is on its way, because a connection is new.
    pub(crate) fn awaits_clock(&self) -> bool {
        let mut links = self.peers.links.values();
        !self.clocks.has_heard && links.any(|link| self.now < link.since + 3 * self.config.patience)
    }

    pub(crate) fn is_expired(&self, object: &Object) -> bool {
        let expires = object.expires_ms();
        expires.is_some_and(|at_ms| at_ms <= self.day_ms())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 24 * 3_600 * 1_000;

    #[test]
    fn the_clock_in_the_middle_counts_and_of_two_the_one_that_keeps_longer() {
        let peer = |n: u8| NodeId::from_bytes([n; 32]);
        let (start, later) = (Time::ZERO, Time(5_000_000));
        let today = SET_FROM_MS + 300 * DAY_MS;
        let mut clocks = WallClocks::default();
        let both = |clocks: &WallClocks| (clocks.at_least_ms(later), clocks.at_most_ms(later));
        assert_eq!(both(&clocks), (None, None));
        clocks.look(start, today + DAY_MS);
        let own = today + DAY_MS + 5_000;
        assert_eq!(both(&clocks), (Some(own), Some(own)));
        clocks.hear(later, peer(1), today);
        assert_eq!(both(&clocks), (Some(today), Some(own)));
        clocks.hear(later, peer(2), today + 3);
        assert_eq!(both(&clocks), (Some(today + 3), Some(today + 3)));
        // This node's clock is corrected.
        clocks.look(later, today + 1);
        assert_eq!(both(&clocks), (Some(today + 1), Some(today + 1)));
        clocks.hear(later, peer(1), u64::MAX);
        assert_eq!(both(&clocks), (Some(today + 3), Some(today + 3)));
    }

    #[test]
    fn a_clock_that_was_never_set_shows_nothing() {
        let mut clocks = WallClocks::default();
        clocks.look(Time::ZERO, 7_000);
        clocks.hear(Time::ZERO, NodeId::from_bytes([1; 32]), 0);
        assert_eq!(
            (clocks.own_ms(Time::ZERO), clocks.is_compared()),
            (None, false)
        );
        clocks.hear(Time::ZERO, NodeId::from_bytes([1; 32]), SET_FROM_MS);
        assert_eq!(clocks.at_least_ms(Time::ZERO), Some(SET_FROM_MS));
    }
}
