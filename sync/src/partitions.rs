//! Sets of partitions, as they are sent and stored.
//!
//! A set may have further parts, each of which states another fact about partitions. In the second
//! half the partitions are numbered from 4,096 on, and in the third part from 8,192 on. A release
//! that reads only the first half, like the first one, finds it unchanged.

use std::collections::BTreeSet;

use meshwork_dht::{Partition, Partitions};
use serde::{Deserialize, Serialize};

/// A set of partitions.
///
/// It is encoded as runs or as bits, whichever is shorter. It takes at most 515 bytes, and 4 bytes
/// if it contains all partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionSet(Form);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Form {
    /// Runs of partitions: the first one, and the number of those that follow it.
    Runs(Vec<(u16, u16)>),
    /// One bit for each partition, lowest first.
    Bits(Vec<u8>),
}

/// Maximum number of runs that are shorter than the bits.
const RUNS_MAX: usize = 128;

impl PartitionSet {
    /// The partitions in the set.
    ///
    /// Numbers beyond the last partition, which a peer may have sent, are ignored.
    #[must_use]
    pub fn partitions(&self) -> BTreeSet<Partition> {
        self.first_half().into_iter().collect()
    }

    /// The partitions in the first half, in the form for large sets.
    #[doc(hidden)]
    #[must_use]
    pub fn first_half(&self) -> Partitions {
        self.part(0)
    }

    /// The partitions in the second half.
    pub(crate) fn second_half(&self) -> Partitions {
        self.part(HALF)
    }

    /// The partitions in the third part.
    pub(crate) fn third_part(&self) -> Partitions {
        self.part(2 * HALF)
    }

    /// The partitions in the part that begins at the number `begin`.
    fn part(&self, begin: u16) -> Partitions {
        let mut part = Partitions::new();
        match &self.0 {
            Form::Runs(runs) => {
                for (first, more) in runs.iter().take(RUNS_MAX) {
                    let last = first.saturating_add(*more).min(begin + HALF - 1);
                    let first = (*first).max(begin);
                    let ends =
                        [first, last].map(|end| end.checked_sub(begin).and_then(Partition::new));
                    if let [Some(first), Some(last)] = ends {
                        part.insert_run(first, last);
                    }
                }
            }
            Form::Bits(bits) => {
                let bits = bits.get(usize::from(begin / 8)..);
                part = Partitions::from_bits(bits.unwrap_or_default());
            }
        }
        part
    }

    /// Creates a set without further parts.
    #[doc(hidden)]
    #[must_use]
    pub fn of(partitions: &Partitions) -> Self {
        Self::parts([partitions])
    }

    /// Creates a set with a second half.
    pub(crate) fn halves(first: &Partitions, second: &Partitions) -> Self {
        Self::parts([first, second])
    }

    /// Creates a set with several parts. The numbers of each part follow those of the previous one.
    pub(crate) fn parts<const N: usize>(parts: [&Partitions; N]) -> Self {
        let mut runs: Vec<(u16, u16)> = Vec::new();
        let numbered = (0..).step_by(usize::from(HALF)).zip(parts);
        let all = numbered.flat_map(|(begin, part): (u16, _)| {
            let runs = part.runs();
            runs.map(move |(first, last)| (begin + first.number(), begin + last.number()))
        });
        for (first, last) in all {
            match runs.last_mut() {
                // A run may go on in the next part.
                Some((begin, more)) if *begin + *more + 1 == first => *more = last - *begin,
                _ => runs.push((first, last - first)),
            }
        }
        if runs.len() <= RUNS_MAX {
            return Self(Form::Runs(runs));
        }
        let used = parts.iter().rposition(|part| !part.is_empty());
        let parts = parts.iter().take(used.map_or(1, |last| last + 1));
        Self(Form::Bits(parts.flat_map(|part| part.to_bits()).collect()))
    }
}

impl From<&BTreeSet<Partition>> for PartitionSet {
    fn from(partitions: &BTreeSet<Partition>) -> Self {
        Self::of(&partitions.iter().copied().collect())
    }
}

/// The first number of the second half.
const HALF: u16 = 1 << 12;

#[cfg(test)]
meshwork_test_formats::pin_format!(
    partition_sets,
    crate::records::RECORD_VERSION,
    [PartitionSet]
);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn set(numbers: impl IntoIterator<Item = u16>) -> BTreeSet<Partition> {
        numbers.into_iter().filter_map(Partition::new).collect()
    }

    #[test]
    fn all_partitions_take_a_few_bytes_and_scattered_ones_their_bits() {
        let bytes =
            |set: &BTreeSet<Partition>| postcard::to_vec(&PartitionSet::from(set)).unwrap().len();
        assert!(bytes(&Partition::all().collect()) <= 6);
        assert!(bytes(&set((0..4096).step_by(2))) <= 515);
    }

    #[test]
    fn partitions_that_do_not_exist_are_left_out() {
        let hostile = PartitionSet(Form::Runs(vec![(4090, u16::MAX); 10_000]));
        assert_eq!(hostile.partitions(), set(4090..4096));
        assert_eq!(
            PartitionSet(Form::Bits(vec![0xff; 9_000]))
                .partitions()
                .len(),
            4096
        );
    }

    proptest! {
        #[test]
        fn sets_round_trip(numbers in proptest::collection::btree_set(0u16..4096, 0..300)) {
            let some = set(numbers);
            prop_assert_eq!(PartitionSet::from(&some).partitions(), some);
        }

        #[test]
        fn further_parts_leave_the_first_as_it_is(
            first in proptest::collection::btree_set(0u16..4096, 0..300),
            second in proptest::collection::btree_set(0u16..4096, 0..300),
            third in proptest::collection::btree_set(0u16..4096, 0..300),
        ) {
            let [first, second, third]: [Partitions; 3] = [first, second, third].map(|part| set(part).into_iter().collect());
            let all = PartitionSet::parts([&first, &second, &third]);
            prop_assert_eq!(all.first_half(), first);
            prop_assert_eq!(all.second_half(), second);
            prop_assert_eq!(all.third_part(), third);
        }
    }
}
