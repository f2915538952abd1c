//! Checks of the numbers that clients draw from a sequence.

use std::collections::BTreeMap;

use meshwork_sync::Key;

use super::StrongWrong;
use super::greatest::Greatest;

/// The draws from one sequence.
#[derive(Debug, Default)]
pub(super) struct Draws {
    /// The first and the last number of each answered draw.
    taken: BTreeMap<u64, u64>,
    greatest: Greatest,
    answered: u64,
    /// The count of numbers in draws that have no answer.
    open: u64,
    /// Whether the group has skipped numbers, because it was continued from one copy.
    skipped: bool,
}

/// Identifies a draw until it is answered.
#[derive(Clone, Debug)]
pub struct DrawId {
    pub(super) sequence: Key,
    pub(super) count: u32,
    pub(super) invoked: u64,
}

impl Draws {
    pub(super) fn begin(&mut self, count: u32) {
        self.open += u64::from(count);
    }

    /// Records that the group was continued from one copy. It then skips all numbers that the lost
    /// voters may have issued.
    pub(super) const fn skip(&mut self) {
        self.skipped = true;
    }

    /// Records that a draw did not happen.
    pub(super) fn refused(&mut self, count: u32) {
        self.open = self.open.saturating_sub(count.into());
    }

    /// Records that numbers from `first` on were drawn. Returns the broken promise, if there is one.
    pub(super) fn drawn(&mut self, id: DrawId, returned: u64, first: u64) -> Option<StrongWrong> {
        let DrawId {
            sequence,
            count,
            invoked,
        } = id;
        self.refused(count);
        self.answered += u64::from(count);
        let last = first.saturating_add(u64::from(count).saturating_sub(1));
        let below = self.taken.range(..=last).next_back();
        let is_new = below.is_none_or(|(_, other)| *other < first);
        self.taken.insert(first, last);
        let before = self.greatest.before(invoked);
        self.greatest.answered(returned, last);
        if !is_new {
            return Some(StrongWrong::DrawnTwice {
                sequence,
                first,
                count,
            });
        }
        (before >= first).then_some(StrongWrong::DrawnBack {
            sequence,
            first,
            before,
        })
    }

    /// Checks that the sequence has advanced as far as it should. The last draw must have been the
    /// only one in progress.
    pub(super) fn check(&self, sequence: &Key) -> Option<StrongWrong> {
        let drawn = self.taken.last_key_value().map_or(0, |(_, last)| *last);
        let expected = self.answered..=self.answered.saturating_add(self.open);
        (!self.skipped && !expected.contains(&drawn)).then(|| StrongWrong::DrawsLost {
            sequence: sequence.clone(),
            drawn,
            answered: self.answered,
            open: self.open,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn sequence() -> Key {
        Key::parse("s/x").unwrap()
    }

    fn drawn(draws: &mut Draws, time: Range<u64>, first: u64, count: u32) -> Option<StrongWrong> {
        draws.begin(count);
        let id = DrawId {
            sequence: sequence(),
            count,
            invoked: time.start,
        };
        draws.drawn(id, time.end, first)
    }

    #[test]
    fn numbers_that_are_new_and_grow_are_accepted() {
        let mut draws = Draws::default();
        assert_eq!(drawn(&mut draws, 1..2, 1, 3), None);
        // This draw overlaps with the next one, and either may have been the first.
        assert_eq!(drawn(&mut draws, 3..6, 6, 1), None);
        assert_eq!(drawn(&mut draws, 4..7, 4, 2), None);
        assert_eq!(draws.check(&sequence()), None);
    }

    #[test]
    fn numbers_that_are_given_out_twice_are_refused() {
        for (first, count) in [(1, 1), (3, 1), (2, 5), (1, 9)] {
            let mut draws = Draws::default();
            assert_eq!(drawn(&mut draws, 1..9, 1, 3), None);
            let wrong = drawn(&mut draws, 2..10, first, count);
            let twice = matches!(wrong, Some(StrongWrong::DrawnTwice { .. }));
            assert!(twice, "{first}, {count}: {wrong:?}");
        }
    }

    #[test]
    fn a_sequence_that_goes_back_is_refused() {
        let mut draws = Draws::default();
        assert_eq!(drawn(&mut draws, 1..2, 10, 1), None);
        let wrong = drawn(&mut draws, 3..4, 5, 1);
        let back = matches!(wrong, Some(StrongWrong::DrawnBack { .. }));
        assert!(back, "{wrong:?}");
    }

    #[test]
    fn no_more_numbers_are_missing_than_were_never_answered() {
        let mut draws = Draws::default();
        draws.begin(2);
        assert_eq!(drawn(&mut draws, 3..4, 1, 1), None);
        assert_eq!(draws.check(&sequence()), None);
        assert_eq!(drawn(&mut draws, 5..6, 4, 1), None);
        assert_eq!(draws.check(&sequence()), None, "both of the open draw");
        assert_eq!(drawn(&mut draws, 7..8, 6, 1), None);
        let wrong = draws.check(&sequence());
        let lost = matches!(wrong, Some(StrongWrong::DrawsLost { .. }));
        assert!(lost, "{wrong:?}");
        // A draw that did not happen does not explain a missing number.
        let mut draws = Draws::default();
        draws.begin(1);
        draws.refused(1);
        assert_eq!(drawn(&mut draws, 3..4, 2, 1), None);
        assert!(draws.check(&sequence()).is_some());
    }
}
