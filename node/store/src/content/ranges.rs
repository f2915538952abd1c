//! Sets of groups.

use std::ops::Range;

use rangemap::RangeSet;

/// A set of groups, stored as ranges. Its size depends on the gaps, and not on the content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupRanges(RangeSet<u64>);

impl GroupRanges {
    /// Returns the set of the groups in one range.
    pub fn of(range: Range<u64>) -> Self {
        let mut groups = Self::default();
        groups.insert(range);
        groups
    }

    /// Creates a set from ranges of a peer or of the disk, in any order. Groups from `end` on are
    /// left out.
    pub fn of_untrusted(ranges: impl IntoIterator<Item = (u64, u64)>, end: u64) -> Self {
        let mut groups = Self::default();
        for (from, to) in ranges {
            groups.insert(from..to.min(end));
        }
        groups
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of groups.
    pub fn count(&self) -> u64 {
        self.iter().map(|range| range.end - range.start).sum()
    }

    /// Returns the ranges in their order.
    pub fn iter(&self) -> impl Iterator<Item = Range<u64>> + '_ {
        self.0.iter().cloned()
    }

    pub fn insert(&mut self, range: Range<u64>) {
        if !range.is_empty() {
            self.0.insert(range);
        }
    }

    pub fn remove(&mut self, range: Range<u64>) {
        if !range.is_empty() {
            self.0.remove(range);
        }
    }

    /// Whether the set has all groups of a range.
    pub fn covers(&self, range: &Range<u64>) -> bool {
        self.first_gap(range.clone()).is_none()
    }

    /// Returns the first groups of a range that are in the set.
    pub fn first_in(&self, range: Range<u64>) -> Option<Range<u64>> {
        let found = self.0.overlapping(&range).next()?;
        Some(found.start.max(range.start)..found.end.min(range.end))
    }

    /// Returns the first groups of a range that are not in the set.
    pub(crate) fn first_gap(&self, range: Range<u64>) -> Option<Range<u64>> {
        self.0.gaps(&range).next()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    const END: u64 = 24;

    /// Returns the first run of numbers that fit.
    fn first(range: Range<u64>, fits: impl Fn(&u64) -> bool) -> Option<Range<u64>> {
        let start = range.clone().find(&fits)?;
        let end = (start..range.end).find(|group| !fits(group));
        Some(start..end.unwrap_or(range.end))
    }

    proptest! {
        #[test]
        fn ranges_behave_like_a_set_of_numbers(
            changes in proptest::collection::vec((any::<bool>(), 0..END, 0..END), 0..20),
            (from, to) in (0..END, 0..END),
        ) {
            let (mut groups, mut model) = (GroupRanges::default(), BTreeSet::new());
            for (inserts, from, to) in changes {
                if inserts {
                    groups.insert(from..to);
                    model.extend(from..to);
                } else {
                    groups.remove(from..to);
                    model.retain(|group| !(from..to).contains(group));
                }
                let ranges: Vec<_> = groups.iter().collect();
                let is_apart = |pair: &[Range<u64>]| pair[0].end < pair[1].start;
                prop_assert!(ranges.windows(2).all(is_apart), "{ranges:?}");
            }
            let all: BTreeSet<u64> = groups.iter().flatten().collect();
            prop_assert_eq!(&all, &model);
            prop_assert_eq!(groups.count(), model.len() as u64);
            prop_assert_eq!(groups.is_empty(), model.is_empty());
            let is_in = |group: &u64| model.contains(group);
            prop_assert_eq!(groups.first_in(from..to), first(from..to, is_in));
            prop_assert_eq!(groups.first_gap(from..to), first(from..to, |group| !is_in(group)));
            prop_assert_eq!(groups.covers(&(from..to)), (from..to).all(|it| model.contains(&it)));
        }
    }

    #[test]
    fn ranges_of_a_peer_are_put_in_order_and_cut_off() {
        let groups = GroupRanges::of_untrusted([(7, 3), (5, u64::MAX), (1, 3), (2, 5)], 9);
        assert_eq!(groups, GroupRanges::of(1..9));
    }
}
