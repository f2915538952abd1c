//! Sets of groups.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

/// A set of groups, stored as ranges. Its size depends on the gaps, and not on the content.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRanges(
    /// The end of each range by its start. Ranges neither overlap nor touch.
    BTreeMap<u64, u64>,
);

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
        self.0.iter().map(|(from, to)| *from..*to)
    }

    pub fn insert(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        let (mut start, mut end) = (range.start, range.end);
        while let Some((from, to)) = self.last_from(end.saturating_add(1))
            && to >= start
        {
            self.0.remove(&from);
            (start, end) = (start.min(from), end.max(to));
        }
        self.0.insert(start, end);
    }

    pub fn remove(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        while let Some((from, to)) = self.last_from(range.end)
            && to > range.start
        {
            self.0.remove(&from);
            if to > range.end {
                self.0.insert(range.end, to);
            }
            if from < range.start {
                self.0.insert(from, range.start);
            }
        }
    }

    /// Whether the set has all groups of a range.
    pub fn covers(&self, range: &Range<u64>) -> bool {
        self.first_gap(range.clone()).is_none()
    }

    /// Returns the first groups of a range that are in the set.
    pub fn first_in(&self, range: Range<u64>) -> Option<Range<u64>> {
        if range.is_empty() {
            return None;
        }
        let around = self.last_from(range.start.saturating_add(1));
        let around = around.filter(|(_, to)| *to > range.start);
        let behind = || self.0.range(range.clone()).next();
        let (from, to) = around.or_else(|| behind().map(|(from, to)| (*from, *to)))?;
        Some(from.max(range.start)..to.min(range.end))
    }

    /// Returns the first groups of a range that are not in the set.
    pub(crate) fn first_gap(&self, range: Range<u64>) -> Option<Range<u64>> {
        let before = self.last_from(range.start.saturating_add(1));
        let start = before.map_or(range.start, |(_, to)| to.max(range.start));
        if start >= range.end {
            return None;
        }
        let next = self.0.range(start..range.end).next();
        Some(start..next.map_or(range.end, |(from, _)| *from))
    }

    /// Returns the last range that starts before a group.
    fn last_from(&self, end: u64) -> Option<(u64, u64)> {
        let before = self.0.range(..end).next_back();
        before.map(|(from, to)| (*from, *to))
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
