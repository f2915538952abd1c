//! The choice of the next member to probe, and of random members.
//!
//! Source: SWIM, section 4.3. The probes go through a shuffled list, so that a crash is found after
//! two rounds at the latest. The list is rebuilt once in each round. All other steps cost the same
//! for 5 members as for 16,384.

use std::collections::{BTreeSet, VecDeque};

use rand::RngExt;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;

use crate::NodeId;

/// The live members in random order, with the position of the next probe.
#[derive(Debug, Default)]
pub(crate) struct Ring {
    order: Vec<NodeId>,
    next: usize,
    urgent: VecDeque<NodeId>,
    last_was_urgent: bool,
}

impl Ring {
    /// Inserts a new member at a random position among those that are still to be probed in this
    /// round.
    pub(crate) fn insert(&mut self, id: NodeId, rng: &mut ChaCha8Rng) {
        self.order.push(id);
        let last = self.order.len() - 1;
        let place = rng.random_range(self.next.min(last)..=last);
        self.order.swap(place, last);
    }

    /// Requests an early probe of a member. The request is ignored if too many are waiting.
    pub(crate) fn hurry(&mut self, id: NodeId) {
        if self.urgent.len() < URGENT_MAX && !self.urgent.contains(&id) {
            self.urgent.push_back(id);
        }
    }

    /// Returns the next member to probe. Only every second probe goes to a requested member, so
    /// that malicious requests cannot prevent the other probes. A request may be about any live
    /// member, whereas all other probes go to members in `circle`.
    pub(crate) fn next(
        &mut self,
        live: &BTreeSet<NodeId>,
        circle: &BTreeSet<NodeId>,
        rng: &mut ChaCha8Rng,
    ) -> Option<NodeId> {
        self.last_was_urgent = !self.last_was_urgent;
        if self.last_was_urgent {
            while let Some(id) = self.urgent.pop_front() {
                if live.contains(&id) {
                    return Some(id);
                }
            }
        }
        // The first iteration finishes this round, and the second one covers all of the next.
        for _ in 0..2 {
            while let Some(id) = self.order.get(self.next).copied() {
                self.next += 1;
                if circle.contains(&id) {
                    return Some(id);
                }
            }
            self.rebuild(circle, rng);
        }
        None
    }

    /// Returns up to `count` different live members except `but`, at random.
    pub(crate) fn pick(
        &mut self,
        count: usize,
        but: NodeId,
        live: &BTreeSet<NodeId>,
        rng: &mut ChaCha8Rng,
    ) -> Vec<NodeId> {
        if live.len() <= count.saturating_mul(4) {
            return Self::pick_among(count, but, live, rng);
        }
        if self.order.len() > 2 * live.len() + 16 {
            self.rebuild(live, rng);
        }
        let mut picked = Vec::with_capacity(count);
        // At least half of the list is live, and at least three quarters of the live members are
        // not picked yet. This number of attempts therefore rarely finds too few.
        for _ in 0..count * 16 {
            if picked.len() == count {
                break;
            }
            let place = rng.random_range(0..self.order.len().max(1));
            let Some(id) = self.order.get(place).copied() else {
                break;
            };
            if id != but && live.contains(&id) && !picked.contains(&id) {
                picked.push(id);
            }
        }
        picked
    }

    /// Does the same by shuffling all of `live`, which leaves the order of the probes alone.
    pub(crate) fn pick_among(
        count: usize,
        but: NodeId,
        live: &BTreeSet<NodeId>,
        rng: &mut ChaCha8Rng,
    ) -> Vec<NodeId> {
        let mut all: Vec<_> = live.iter().copied().filter(|id| *id != but).collect();
        all.shuffle(rng);
        all.truncate(count);
        all
    }

    fn rebuild(&mut self, live: &BTreeSet<NodeId>, rng: &mut ChaCha8Rng) {
        self.order = live.iter().copied().collect();
        self.order.shuffle(rng);
        self.next = 0;
    }
}

const URGENT_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    fn ids(count: u8) -> BTreeSet<NodeId> {
        (0..count).map(|n| NodeId::from_bytes([n; 32])).collect()
    }

    fn ring(live: &BTreeSet<NodeId>, rng: &mut ChaCha8Rng) -> Ring {
        let mut ring = Ring::default();
        live.iter().for_each(|id| ring.insert(*id, rng));
        ring
    }

    #[test]
    fn each_round_visits_every_member_once() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let live = ids(20);
        let mut ring = ring(&live, &mut rng);
        let mut rounds = Vec::new();
        for _ in 0..3 {
            let round: Vec<_> = (0..20)
                .map(|_| ring.next(&live, &live, &mut rng).unwrap())
                .collect();
            assert_eq!(round.iter().copied().collect::<BTreeSet<_>>(), live);
            rounds.push(round);
        }
        assert_ne!(rounds[0], rounds[1]);
    }

    #[test]
    fn hints_get_every_second_turn() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let live = ids(20);
        let mut ring = ring(&live, &mut rng);
        let hinted = NodeId::from_bytes([7; 32]);
        let mut hits = 0;
        for _ in 0..20 {
            ring.hurry(hinted);
            hits += usize::from(ring.next(&live, &live, &mut rng) == Some(hinted));
        }
        assert!((10..=11).contains(&hits), "{hits}");
    }

    #[test]
    fn picks_are_distinct_live_and_not_the_excluded() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for size in [0, 1, 4, 50] {
            let mut live = ids(size);
            let mut ring = ring(&live, &mut rng);
            let but = NodeId::from_bytes([0; 32]);
            live.remove(&NodeId::from_bytes([1; 32]));
            let picked = ring.pick(3, but, &live, &mut rng);
            let distinct: BTreeSet<_> = picked.iter().copied().collect();
            assert_eq!(distinct.len(), picked.len());
            assert_eq!(
                picked.len(),
                live.iter().filter(|id| **id != but).count().min(3)
            );
            assert!(distinct.is_subset(&live) && !distinct.contains(&but));
        }
    }
}
