//! Receipts for the sums that removals have taken back from counters.
//!
//! Each replica of a counter stores its additions as one sum, and each new sum replaces its
//! previous one. If another replica removes the counter at the same moment, the removal has not
//! seen the new sum. This sum stays, and still includes the removed amounts. A removal therefore
//! records each sum that it has seen in a *receipt*.
//!
//! Receipts must reach every replica, must never be dropped, and must pass through nodes that do
//! not know them. The same holds for the dots of a version, so receipts are written as dots. Their
//! replica id belongs to no store (it is the id of the writer with all bits inverted), and their
//! counters are higher than any store ever reaches. Each of these dots contains one digit of a
//! number. Releases without receipts join and forward them like all other dots.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use crate::replica_ids::of_receipts;
use crate::{CausalContext, Dot, ReplicaId};

/// The receipt that a removal records for one sum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The dot of the sum.
    pub(crate) dot: Dot,
    /// The sum, encoded by its kind.
    pub(crate) numbers: Vec<u64>,
}

/// The receipts in a version.
#[derive(Clone, Debug, Default)]
pub struct Receipts {
    /// The removed sums by their dots.
    sums: BTreeMap<Dot, Vec<u64>>,
    /// The replicas whose receipts were read, or `None` for all.
    replicas: Option<Vec<ReplicaId>>,
}

/// Lowest counter of a receipt. A store with a million writes a second would reach it after 290,000
/// years.
const FIRST: u64 = 1 << 63;
/// Number of bits for the counter of a sum. Sums of stores with more writes leave no receipts.
const COUNTER_BITS: u32 = 40;
/// Number of bits for the place of a digit.
const PLACE_BITS: u32 = 7;
/// Number of bits of a digit. The highest bit is set if the number continues in the next digit.
const DIGIT_BITS: u32 = 16;
const GOES_ON: u64 = 1 << (DIGIT_BITS - 1);

impl Receipt {
    /// Returns the dot of the sum to which a dot of a receipt belongs.
    #[doc(hidden)]
    #[must_use]
    pub fn sum_of(digit: Dot) -> Dot {
        let counter = (digit.counter & !FIRST) >> (DIGIT_BITS + PLACE_BITS);
        Dot::new(of_receipts(digit.replica), counter)
    }

    /// Returns the lowest dot for the receipts of this sum and of later ones.
    pub(crate) fn first_dot(sum: Dot) -> Dot {
        Dot::new(of_receipts(sum.replica), first_of(sum.counter))
    }

    /// Returns the counter of the first entry of the sum, which identifies it.
    pub(crate) fn start(&self) -> u64 {
        self.dot
            .counter
            .saturating_sub(self.numbers.first().copied().unwrap_or(0))
    }

    /// Adds the receipt to the dots that a removal replaces, if all of it fits into the format.
    pub(crate) fn write(&self, dots: &mut CausalContext) {
        let digits = digits(&self.numbers);
        if self.dot.counter >= 1 << COUNTER_BITS || digits.len() > 1 << PLACE_BITS {
            return;
        }
        let replica = of_receipts(self.dot.replica);
        for (place, digit) in (0..).zip(digits) {
            let counter = first_of(self.dot.counter) | (place << DIGIT_BITS) | digit;
            dots.insert(Dot::new(replica, counter));
        }
    }
}

impl Receipts {
    /// Returns the receipts in a version, and ignores all other dots.
    pub(crate) fn of(version: &CausalContext) -> Self {
        Self {
            sums: sums(version.late_runs(FIRST)),
            replicas: None,
        }
    }

    /// Returns the receipts for the sums of some replicas, without visiting others.
    pub(crate) fn of_replicas(
        version: &CausalContext,
        replicas: impl Iterator<Item = ReplicaId>,
    ) -> Self {
        let replicas: Vec<ReplicaId> = replicas.collect();
        let runs = replicas.iter().flat_map(|replica| {
            let of_receipts = of_receipts(*replica);
            let runs = version.runs_of(of_receipts);
            runs.map(move |run| (of_receipts, run))
        });
        Self {
            sums: sums(runs.filter(|(_, run)| *run.start() >= FIRST)),
            replicas: Some(replicas),
        }
    }

    /// Returns whether a version contains any part of a receipt.
    pub(crate) fn are_in(version: &CausalContext) -> bool {
        version.late_replicas(FIRST).next().is_some()
    }

    /// Returns the replicas with receipts in a version, including outdated receipts.
    pub(crate) fn replicas(version: &CausalContext) -> BTreeSet<ReplicaId> {
        let late = version.late_runs(FIRST);
        late.map(|(replica, _)| of_receipts(replica)).collect()
    }

    /// The replicas to which this set is limited, or `None` if it contains all receipts.
    pub(crate) fn only_for(&self) -> Option<&[ReplicaId]> {
        self.replicas.as_deref()
    }

    /// Returns the receipts for the sums of a replica, latest first.
    pub(crate) fn of_replica(&self, replica: ReplicaId) -> impl Iterator<Item = (u64, &[u64])> {
        let sums = Dot::new(replica, 0)..=Dot::new(replica, u64::MAX);
        let receipts = self.sums.range(sums).rev();
        receipts.map(|(dot, numbers)| (dot.counter, numbers.as_slice()))
    }

    /// Marks all earlier receipts of the same replicas in `version` as outdated, by adding one run
    /// for each replica to the dots that a removal replaces.
    ///
    /// Call this only for a removal that leaves nothing of the object. Replicas that write
    /// afterwards start new sums, to which the earlier receipts do not apply.
    pub(crate) fn outdate(removal: &mut CausalContext, version: &CausalContext) {
        let mut firsts: BTreeMap<ReplicaId, u64> = BTreeMap::new();
        for (replica, run) in removal.late_runs(FIRST) {
            firsts.entry(replica).or_insert(*run.start());
        }
        for (replica, first) in firsts {
            let digits = (1 << (PLACE_BITS + DIGIT_BITS)) - 1;
            // A gap separates the run from the following receipt.
            let earlier = FIRST..=(first & !digits) - 2;
            if version.overlaps(replica, &earlier) {
                removal.insert_run(replica, earlier);
            }
        }
    }

    /// Takes the receipts out of the dots that a removal replaces, and returns them.
    pub(crate) fn take(replaces: &mut CausalContext) -> CausalContext {
        let mut receipts = CausalContext::new();
        for (replica, run) in replaces.late_runs(FIRST) {
            receipts.insert_run(replica, run);
        }
        if !receipts.is_empty() {
            replaces.subtract(&receipts);
        }
        receipts
    }
}

/// Reads the receipts in runs of dots, and ignores incomplete ones.
fn sums(runs: impl Iterator<Item = (ReplicaId, RangeInclusive<u64>)>) -> BTreeMap<Dot, Vec<u64>> {
    let mut digits: BTreeMap<Dot, Vec<(u64, u64)>> = BTreeMap::new();
    for (replica, run) in runs {
        // Two receipts may be adjacent. A longer run covers outdated receipts.
        if run.end() - run.start() > 1 {
            continue;
        }
        for counter in run {
            let below = |bits: u32| (1_u64 << bits) - 1;
            let place = (counter >> DIGIT_BITS) & below(PLACE_BITS);
            let dot = Receipt::sum_of(Dot::new(replica, counter));
            let digits = digits.entry(dot).or_default();
            digits.push((place, counter & below(DIGIT_BITS)));
        }
    }
    let whole = digits
        .into_iter()
        .filter_map(|(dot, digits)| Some((dot, numbers(&digits)?)));
    whole.collect()
}

/// Returns the lowest counter for the digits of a sum.
const fn first_of(counter: u64) -> u64 {
    FIRST | (counter << (DIGIT_BITS + PLACE_BITS))
}

/// Encodes numbers as digits, lowest digit first.
fn digits(numbers: &[u64]) -> Vec<u64> {
    let mut digits = Vec::new();
    for number in numbers {
        let mut rest = *number;
        while rest >= GOES_ON {
            digits.push((rest % GOES_ON) | GOES_ON);
            rest /= GOES_ON;
        }
        digits.push(rest);
    }
    digits
}

/// Decodes numbers from digits in the order of their places. Returns `None` if a digit is missing
/// or occurs twice.
fn numbers(digits: &[(u64, u64)]) -> Option<Vec<u64>> {
    let (mut numbers, mut number, mut bits) = (Vec::new(), 0_u64, 0);
    for (expected, (place, digit)) in (0..).zip(digits) {
        if *place != expected || bits >= u64::BITS {
            return None;
        }
        number |= (digit % GOES_ON) << bits;
        bits += DIGIT_BITS - 1;
        if *digit < GOES_ON {
            numbers.push(core::mem::take(&mut number));
            bits = 0;
        }
    }
    (bits == 0).then_some(numbers)
}

impl CausalContext {
    /// Returns the runs that start at the counter `first` or later.
    fn late_runs(&self, first: u64) -> impl Iterator<Item = (ReplicaId, RangeInclusive<u64>)> {
        let late = self.late_replicas(first);
        late.flat_map(move |(replica, runs)| {
            let runs = runs.iter().filter(move |run| *run.start() >= first);
            runs.map(move |run| (replica, run))
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn dot(replica: u8, counter: u64) -> Dot {
        Dot::new(ReplicaId::from_bytes([replica; 8]), counter)
    }

    proptest! {
        #[test]
        fn receipts_are_read_as_they_were_written(
            sums in prop::collection::btree_map((0..3_u8, 1_u64..1 << 40), prop::collection::vec(any::<u64>(), 1..5), 0..9),
            shift in 0..64_u32,
            seen in prop::collection::vec((0..3_u8, 1_u64..100), 0..9),
        ) {
            let mut version = CausalContext::from_dots(seen.into_iter().map(|(replica, counter)| dot(replica, counter)));
            let before = version.clone();
            let mut expected = BTreeMap::new();
            for ((replica, counter), numbers) in sums {
                let numbers: Vec<u64> = numbers.into_iter().map(|number| number >> shift).collect();
                let receipt = Receipt { dot: dot(replica, counter), numbers: numbers.clone() };
                receipt.write(&mut version);
                expected.insert(receipt.dot, numbers);
            }
            prop_assert_eq!(&Receipts::of(&version).sums, &expected);
            for replica in 0..3 {
                let replica = dot(replica, 1).replica;
                let own = Receipts::of_replicas(&version, [replica].into_iter()).sums;
                let expected = expected.iter().filter(|(dot, _)| dot.replica == replica);
                prop_assert!(own.iter().eq(expected));
            }
            Receipts::take(&mut version);
            prop_assert_eq!(version, before);
        }

        #[test]
        fn any_dots_are_receipts_or_passed_over(runs in prop::collection::vec((any::<[u8; 8]>(), any::<u64>(), any::<u64>()), 0..9)) {
            let mut version = CausalContext::new();
            for (replica, a, b) in runs {
                version.insert_run(ReplicaId::from_bytes(replica), a.min(b)..=a.max(b));
                version.insert_run(ReplicaId::from_bytes(replica), a | FIRST..=a | FIRST);
            }
            Receipts::of(&version);
        }
    }

    #[test]
    fn what_is_outdated_takes_one_run() {
        let mut version = CausalContext::new();
        for counter in 1..=1_000 {
            let mut removal = CausalContext::new();
            let receipt = Receipt {
                dot: dot(1, counter * 10),
                numbers: alloc::vec![counter, u64::MAX],
            };
            receipt.write(&mut removal);
            Receipts::outdate(&mut removal, &version);
            version.join(&removal);
            let receipts = Receipts::of(&version);
            let last = receipts.of_replica(receipt.dot.replica).next();
            assert_eq!(last, Some((counter * 10, &receipt.numbers[..])));
        }
        assert!(version.runs_len() < 10);
        assert_eq!(Receipts::of(&version).sums.len(), 1);
    }
}
