//! Gradual validation of the cached copies.
//!
//! This node receives no reports of changes to their keys. Without validation, a key that was
//! deleted on its replicas would stay on this disk as long as the cache has room.

use std::ops::Bound;

use meshwork_dht::{Partition, Position};

use crate::cache::copies::{Copies, KEPT, Resting};

/// The next copies to validate.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// The number of partitions that have had their turn. `last` is the last copy that was
    /// validated in the next one.
    partitions: u16,
    last: Option<Position>,
    /// The remainder of the number of copies, summed over all sweeps. One validation is due for
    /// every [`SWEEPS`] copies in this sum.
    left: usize,
    /// Number of validations in progress.
    pub(in crate::cache) asked: usize,
}

/// Number of sweeps in which each copy is validated once: about a day.
const SWEEPS: usize = 4_320;

impl Copies {
    /// The number of copies to validate with this sweep.
    pub(crate) fn due(&mut self) -> usize {
        let turns = self.turns.left + self.resting.len();
        self.turns.left = turns % SWEEPS;
        turns / SWEEPS
    }

    /// Returns the next copies to validate. Mirrored copies are left out, because this node
    /// receives reports of their changes.
    pub(crate) fn take_turns(&mut self, count: usize) -> Vec<Position> {
        let count = count.min(self.resting.len());
        let mut in_turn: Vec<(Position, Resting)> = Vec::new();
        for _ in 0..Partition::COUNT {
            let Some(partition) = scattered(self.turns.partitions) else {
                break;
            };
            let first = Bound::Included(partition.first());
            let behind = self.turns.last.map_or(first, Bound::Excluded);
            let here = (behind, Bound::Included(partition.last()));
            let here = self.resting.range(here).take(count - in_turn.len());
            in_turn.extend(here.map(|(at, copy)| (*at, *copy)));
            if in_turn.len() == count {
                self.turns.last = in_turn.last().map(|(at, _)| *at).or(self.turns.last);
                break;
            }
            self.turns.partitions = self.turns.partitions.wrapping_add(1);
            self.turns.last = None;
        }
        let asks = |(_, copy): &(Position, Resting)| copy.used < KEPT;
        let asked = in_turn.into_iter().filter(asks);
        asked.map(|(position, _)| position).collect()
    }
}

/// Spreads the turns of the partitions over the whole ring, so that copies of deleted keys are soon
/// found wherever they are. The step is the golden section of the number of partitions, and reaches
/// each of them.
fn scattered(turn: u16) -> Option<Partition> {
    const STEP: usize = 2_531;
    let number = usize::from(turn) * STEP % Partition::COUNT;
    Partition::new(u16::try_from(number).ok()?)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::store::memory::MemoryStore;

    #[test]
    fn every_copy_has_its_turn_and_those_that_follow_each_other_lie_far_apart() {
        const COPIES: usize = 10_000;
        let mut copies = Copies::restore(&MemoryStore::default(), 1 << 30).unwrap();
        let copy = Resting {
            deltas: 0,
            bytes: 1,
            namespace: 1,
            version: 0,
            used: 1,
            recorded: 1,
        };
        for number in 0..COPIES {
            let name = number.to_string();
            copies.insert(Position::of("notes", name.as_bytes()), copy);
        }
        let mut asked = BTreeSet::new();
        for _ in 0..COPIES / 50 {
            let next = copies.take_turns(50);
            assert_eq!(next.len(), 50);
            let halves: BTreeSet<bool> = next.iter().map(|at| at.short() >> 63 == 1).collect();
            assert_eq!(halves.len(), 2);
            asked.extend(next);
        }
        assert_eq!(asked.len(), COPIES);
        assert!(copies.take_turns(2 * COPIES).len() <= COPIES);
    }
}
