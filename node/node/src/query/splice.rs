//! The differences between two answers to the same query.
//!
//! Rows that are unique in both answers, and in the same order, stay. Everything between two such
//! rows is replaced.
#![allow(missing_docs, reason = "internal")]

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::cell::Cell;

/// New rows that replace others. Splices are applied in their order, as JavaScript's `splice` does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RowSplice {
    /// The number of rows before the replaced ones.
    pub at: usize,
    /// The number of replaced rows.
    pub removed: usize,
    pub rows: Vec<Vec<Cell>>,
}

type Rows = [Vec<Cell>];

/// Returns the splices that turn the old rows into the new ones.
pub fn differences(old: &Rows, new: &Rows) -> Vec<RowSplice> {
    let is_same = |(old, new): &(&Vec<Cell>, &Vec<Cell>)| old == new;
    let before = old.iter().zip(new).take_while(is_same).count();
    let shorter = old.len().min(new.len()) - before;
    let behind = old.iter().rev().zip(new.iter().rev()).take(shorter);
    let after = behind.take_while(is_same).count();
    let (old_end, new_end) = (old.len() - after, new.len() - after);
    let mut splices = Vec::new();
    let (mut old_at, mut new_at) = (before, before);
    let kept = kept(old, new, before..old_end, before..new_end);
    for (old_kept, new_kept) in kept.into_iter().chain([(old_end, new_end)]) {
        if old_at < old_kept || new_at < new_kept {
            splices.push(RowSplice {
                at: new_at,
                removed: old_kept - old_at,
                rows: new.get(new_at..new_kept).unwrap_or_default().to_vec(),
            });
        }
        (old_at, new_at) = (old_kept + 1, new_kept + 1);
    }
    splices
}

/// Applies splices to the rows of an earlier answer. Returns `false` if they do not belong to it.
pub(crate) fn apply(rows: &mut Vec<Vec<Cell>>, splices: Vec<RowSplice>) -> bool {
    for RowSplice {
        at,
        removed,
        rows: new,
    } in splices
    {
        let end = at.checked_add(removed).filter(|end| *end <= rows.len());
        let Some(end) = end else {
            return false;
        };
        rows.splice(at..end, new);
    }
    true
}

/// Returns the places of the rows that stay, in the old and the new answer.
fn kept(
    old: &Rows,
    new: &Rows,
    old_part: Range<usize>,
    new_part: Range<usize>,
) -> Vec<(usize, usize)> {
    let old_places = unique(old, old_part);
    let new_places = unique(new, new_part);
    let both = new_places.into_iter();
    let both = both.filter_map(|(row, new_at)| Some((*old_places.get(&row)?, new_at)));
    let mut both: Vec<(usize, usize)> = both.collect();
    both.sort_unstable_by_key(|(_, new_at)| *new_at);
    longest_in_order(&both)
}

/// Returns the places of the rows that occur only once in a part of an answer.
fn unique(rows: &Rows, part: Range<usize>) -> BTreeMap<Vec<u8>, usize> {
    let mut places: BTreeMap<Vec<u8>, Option<usize>> = BTreeMap::new();
    for (at, row) in rows.iter().enumerate().take(part.end).skip(part.start) {
        let row = postcard::to_vec(row).expect("cells have known lengths");
        let place = places.entry(row);
        place.and_modify(|place| *place = None).or_insert(Some(at));
    }
    let places = places.into_iter();
    places.filter_map(|(row, at)| Some((row, at?))).collect()
}

/// Returns the longest part of some pairs in which the first numbers increase.
fn longest_in_order(pairs: &[(usize, usize)]) -> Vec<(usize, usize)> {
    // For each length, the pair with the lowest end of a sequence of this length, and for each pair
    // its predecessor.
    let mut ends: Vec<(usize, usize)> = Vec::new();
    let mut before: Vec<Option<usize>> = Vec::with_capacity(pairs.len());
    for (number, (first, _)) in pairs.iter().enumerate() {
        let length = ends.partition_point(|(end, _)| end < first);
        let previous = length.checked_sub(1).and_then(|at| ends.get(at));
        before.push(previous.map(|(_, number)| *number));
        match ends.get_mut(length) {
            Some(end) => *end = (*first, number),
            None => ends.push((*first, number)),
        }
    }
    let mut longest = Vec::with_capacity(ends.len());
    let mut next = ends.last().map(|(_, number)| *number);
    while let Some(number) = next {
        longest.extend(pairs.get(number).copied());
        next = before.get(number).copied().flatten();
    }
    longest.reverse();
    longest
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn rows(numbers: &[i64]) -> Vec<Vec<Cell>> {
        numbers.iter().map(|it| vec![Cell::Integer(*it)]).collect()
    }

    #[test]
    fn only_the_rows_that_differ_are_sent() {
        let old: Vec<i64> = (0..1_000).collect();
        let mut new = old.clone();
        new[3] = -3;
        new.remove(500);
        new.push(1_000);
        let splices = differences(&rows(&old), &rows(&new));
        let sent: Vec<(usize, usize, usize)> = splices
            .iter()
            .map(|splice| (splice.at, splice.removed, splice.rows.len()))
            .collect();
        assert_eq!(sent, [(3, 1, 1), (500, 1, 0), (999, 0, 1)]);
        assert_eq!(differences(&rows(&new), &rows(&new)), []);
    }

    #[test]
    fn splices_of_another_answer_are_refused() {
        let splice = RowSplice {
            at: 1,
            removed: usize::MAX,
            rows: Vec::new(),
        };
        assert!(!apply(&mut rows(&[1, 2]), vec![splice]));
    }

    proptest! {
        #[test]
        fn splices_lead_from_any_answer_to_any_other(
            old in vec(0_i64..12, 0..20),
            new in vec(0_i64..12, 0..20),
        ) {
            let (mut old, new) = (rows(&old), rows(&new));
            let splices = differences(&old, &new);
            prop_assert!(apply(&mut old, splices));
            prop_assert_eq!(old, new);
        }
    }
}
