//! The sums of a counter's replicas.

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt::Debug;

use crate::kinds::bounded::Row;
use crate::kinds::leaf::{Leaf, wire_of_leaf};
use crate::wire::{StoreReader, StoreWriter, Wire};
use crate::{
    ApplyOp, CausalContext, Contexts, DecodeObject, Dot, DotFun, DotStore, Edit, Receipt, Receipts,
    ReplicaId, Stamp,
};

/// The sums of a counter, with one entry for each replica.
///
/// An entry contains everything that its replica has counted. Each addition replaces the entry by a
/// new one, which includes it.
///
/// Of three entries that replace each other, the first and the third may arrive without the second.
/// Only the second states that the first is replaced. Each entry therefore records the first entry
/// of its replica that it includes. It *covers* all entries from there to itself, and they do not
/// count beside it.
///
/// If a replica lacks its last entry, or may have written since that entry, it starts a new one
/// that covers only itself. Both entries then count. A new entry replaces and covers an earlier one
/// only if the replica has seen everything that it wrote in between. An unseen entry might include
/// the same sum, which would then count twice.
///
/// A removal leaves a receipt for each entry. An entry that was written concurrently still includes
/// the removed amount, which is therefore subtracted.
#[derive(Clone, Debug)]
pub(crate) struct Ledger<V> {
    entries: DotFun<Entry<V>>,
    /// The removed amounts that entries may still include. They follow from the version, so they
    /// are not a part of the state.
    removed: BTreeMap<Dot, Entry<V>>,
}

/// Amounts that can be added up.
pub(crate) trait Tally: Default {
    /// Adds `other`. The result saturates at the ends of the range.
    fn add(&mut self, other: &Self);

    /// Returns the amount that was added since `earlier`.
    #[must_use]
    fn since(&self, earlier: &Self) -> Self;

    /// Encodes the amount for a receipt.
    fn to_numbers(&self) -> Vec<u64>;

    /// Decodes an amount from a receipt, or returns `None` if the numbers are not valid.
    fn from_numbers(numbers: &[u64]) -> Option<Self>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry<V> {
    /// Counter of the entry's dot, less the counter of the first entry that it covers.
    span: u64,
    tally: V,
}

impl<V: Tally + Clone> Ledger<V> {
    /// Returns the sums that count, with their replicas. A replica that started new entries may
    /// have several sums.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ReplicaId, Cow<'_, V>)> + '_ {
        let standing = standing(self.entries.iter());
        standing.map(|(dot, entry)| (dot.replica, self.left_of(dot, entry)))
    }

    /// Returns the amount of an entry, less the amounts that removals have seen in other entries of
    /// the same sum.
    fn left_of<'a>(&self, dot: Dot, entry: &'a Entry<V>) -> Cow<'a, V> {
        if self.removed.is_empty() {
            return Cow::Borrowed(&entry.tally);
        }
        let earlier = Dot::new(dot.replica, entry.start(dot))..=Dot::new(dot.replica, u64::MAX);
        let mut removed = self.removed.range(earlier).rev();
        match removed.find(|(seen, removed)| removed.start(**seen) == entry.start(dot)) {
            None => Cow::Borrowed(&entry.tally),
            // A later entry was removed, which includes all of this one.
            Some((seen, _)) if *seen >= dot => Cow::Owned(V::default()),
            Some((_, removed)) => Cow::Owned(entry.tally.since(&removed.tally)),
        }
    }

    /// Refuses an operation for which the sum of the writer's replica has no room.
    pub(crate) fn check_room(
        &self,
        by: &Stamp,
        fits: impl FnOnce(&V) -> bool,
    ) -> Result<(), ApplyOp> {
        let mut own = self.entries.replica(by.dot.replica);
        let last = own.next_back();
        let is_continued = |dot: Dot| by.claim_after.is_some_and(|after| after <= dot.counter);

        match last {
            Some((dot, entry)) if is_continued(dot) && !fits(&entry.tally) => {
                Err(ApplyOp::Overflow)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Changes the sum of the writer's replica, and replaces its previous entry.
    #[inline]
    pub(crate) fn change(&self, by: &Stamp, change: impl FnOnce(&mut V)) -> Edit<Self> {
        let dot = by.dot;
        let claimed = |dot: Dot| by.claim_after.is_some_and(|after| after <= dot.counter);
        let own = || {
            let own = self.entries.replica(dot.replica);
            own.filter(|(dot, _)| claimed(*dot))
        };
        // Entries that the new one does not cover have another start. They stay beside it, because
        // receipts identify a sum by its start.
        let last = own().next_back();
        let (start, mut tally) = match last {
            Some((seen, last)) => (last.start(seen), last.tally.clone()),
            None => (dot.counter, V::default()),
        };
        let replaced = own().map(|(seen, _)| seen);
        let replaces = replaced.filter(|seen| seen.counter >= start);
        let replaces = CausalContext::from_dots(replaces);
        change(&mut tally);
        let span = dot.counter.saturating_sub(start);
        let store = Self::from(DotFun::of(dot, Entry { span, tally }));
        Edit { store, replaces }
    }
}

impl<V> From<DotFun<Entry<V>>> for Ledger<V> {
    fn from(entries: DotFun<Entry<V>>) -> Self {
        let removed = BTreeMap::new();
        Self { entries, removed }
    }
}

impl<V> Default for Ledger<V> {
    fn default() -> Self {
        Self::from(DotFun::default())
    }
}

impl<V: PartialEq> PartialEq for Ledger<V> {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
    }
}

impl<V: Eq> Eq for Ledger<V> {}

impl<V: Tally + Clone + Ord + Debug> DotStore for Ledger<V> {
    fn join(&mut self, other: &Self, contexts: &Contexts<'_>) {
        self.entries.join(&other.entries, contexts);
    }

    fn has_entries_of(&self, part: &Self) -> bool {
        self.entries.has_entries_of(&part.entries)
    }

    fn visit(&self, visitor: &mut dyn FnMut(Dot)) {
        self.entries.visit(visitor);
    }

    fn retain(&mut self, keep: &mut dyn FnMut(Dot) -> bool) {
        self.entries.retain(keep);
    }

    fn kept(&self, keep: &mut dyn FnMut(Dot) -> bool) -> Self {
        let entries = self.entries.kept(keep);
        let removed = self.removed.clone();
        Self { entries, removed }
    }

    fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn show_sums(&self, show: &mut dyn FnMut(&Receipt)) {
        for (dot, entry) in self.entries.iter() {
            let mut numbers = alloc::vec![entry.span];
            numbers.extend(entry.tally.to_numbers());
            show(&Receipt { dot, numbers });
        }
    }

    fn note_receipts(&mut self, receipts: &Receipts) {
        let Some(replicas) = receipts.only_for() else {
            let removed = self.entries.iter();
            self.removed = removed
                .filter_map(|(dot, entry)| entry.removed_part(dot, receipts))
                .collect();
            return;
        };
        for replica in replicas {
            let earlier = Dot::new(*replica, 0)..=Dot::new(*replica, u64::MAX);
            let earlier: Vec<Dot> = self.removed.range(earlier).map(|(dot, _)| *dot).collect();
            for dot in earlier {
                self.removed.remove(&dot);
            }
            let removed = self.entries.replica(*replica);
            let removed = removed.filter_map(|(dot, entry)| entry.removed_part(dot, receipts));
            self.removed.extend(removed);
        }
    }
}

impl<V: Tally> Entry<V> {
    /// Returns the latest removed amount that this entry still includes.
    fn removed_part(&self, dot: Dot, receipts: &Receipts) -> Option<(Dot, Self)> {
        let mut receipts = receipts.of_replica(dot.replica);
        receipts.find_map(|(seen, numbers)| {
            let (span, tally) = numbers.split_first()?;
            let (span, tally) = (*span, V::from_numbers(tally)?);
            let (seen, removed) = (Dot::new(dot.replica, seen), Self { span, tally });
            (removed.start(seen) == self.start(dot)).then_some((seen, removed))
        })
    }
}

impl<V> Entry<V> {
    /// Returns the counter of the first entry that this one covers. A hostile entry can only cover
    /// entries of its own replica.
    const fn start(&self, dot: Dot) -> u64 {
        dot.counter.saturating_sub(self.span)
    }
}

/// Returns the entries that no later entry of the same replica covers, latest first.
#[inline]
fn standing<'a, V: 'a>(
    entries: impl DoubleEndedIterator<Item = (Dot, &'a Entry<V>)>,
) -> impl Iterator<Item = (Dot, &'a Entry<V>)> {
    let mut later: Option<(ReplicaId, u64)> = None;
    entries.rev().filter_map(move |(dot, entry)| {
        let reached = later.filter(|(replica, _)| *replica == dot.replica);
        let start = reached.map_or(u64::MAX, |(_, start)| start);
        later = Some((dot.replica, start.min(entry.start(dot))));
        let counts = reached.is_none() || dot.counter < start;
        counts.then_some((dot, entry))
    })
}

impl Tally for i64 {
    #[inline]
    fn add(&mut self, other: &Self) {
        *self = self.saturating_add(*other);
    }

    fn since(&self, earlier: &Self) -> Self {
        self.saturating_sub(*earlier)
    }

    /// Zigzag encoding keeps small amounts of either sign short.
    fn to_numbers(&self) -> Vec<u64> {
        alloc::vec![((self << 1) ^ (self >> 63)).cast_unsigned()]
    }

    fn from_numbers(numbers: &[u64]) -> Option<Self> {
        let [number] = numbers else { return None };
        Some((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
    }
}

impl Tally for u64 {
    #[inline]
    fn add(&mut self, other: &Self) {
        *self = self.saturating_add(*other);
    }

    fn since(&self, earlier: &Self) -> Self {
        self.saturating_sub(*earlier)
    }

    fn to_numbers(&self) -> Vec<u64> {
        alloc::vec![*self]
    }

    fn from_numbers(numbers: &[u64]) -> Option<Self> {
        let [number] = numbers else { return None };
        Some(*number)
    }
}

impl<V> Wire for Ledger<V>
where
    Entry<V>: Wire,
{
    fn write(&self, writer: &mut StoreWriter) {
        self.entries.write(writer);
    }

    fn read(reader: &mut StoreReader<'_>, depth: usize) -> Result<Self, DecodeObject> {
        let entries = DotFun::<Entry<V>>::read(reader, depth)?;
        let from_zero = entries.iter().any(|(dot, entry)| entry.start(dot) == 0);
        match from_zero {
            true => Err(DecodeObject::BadValue),
            false => Ok(Self::from(entries)),
        }
    }
}

impl Wire for Entry<i64> {
    fn write(&self, writer: &mut StoreWriter) {
        writer.writer.varint(self.span);
        self.tally.write(writer);
    }

    fn read(reader: &mut StoreReader<'_>, depth: usize) -> Result<Self, DecodeObject> {
        let span = reader.reader.varint()?;
        let tally = i64::read(reader, depth)?;
        Ok(Self { span, tally })
    }
}

/// The length of the span in bytes, the span, and the tally.
impl<V: Leaf> Leaf for Entry<V> {
    fn to_bytes(&self) -> Vec<u8> {
        let span = self.span.to_be_bytes();
        let zeros = self.span.leading_zeros() / 8;
        let [length, ..] = (u64::BITS / 8 - zeros).to_le_bytes();
        let digits = span.iter().skip_while(|digit| **digit == 0);
        let mut bytes = alloc::vec![length];
        bytes.extend(digits);
        self.tally.with_bytes(|tally| bytes.extend(tally));
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (length, rest) = bytes.split_first()?;
        let (digits, rest) = rest.split_at_checked(usize::from(*length))?;
        if digits.len() > size_of::<u64>() || digits.first() == Some(&0) {
            return None;
        }
        let span = digits
            .iter()
            .fold(0, |span, digit| span << 8 | u64::from(*digit));
        let tally = V::from_bytes(rest)?;
        Some(Self { span, tally })
    }
}

wire_of_leaf!(Entry<u64>, Entry<Row>);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn entries_have_one_form_in_their_order(
            a: (u64, u64),
            b: (u64, u64),
            shifts in (0..64_u32, 0..64_u32),
            bytes in prop::collection::vec(0_u8..3, 0..12),
        ) {
            let entry = |(span, tally), shift| Entry { span: span >> shift, tally };
            let (a, b): (Entry<u64>, _) = (entry(a, shifts.0), entry(b, shifts.1));
            prop_assert_eq!(a.cmp(&b), a.to_bytes().cmp(&b.to_bytes()));
            prop_assert_eq!(Entry::from_bytes(&a.to_bytes()), Some(a));
            if let Some(entry) = Entry::<u64>::from_bytes(&bytes) {
                prop_assert_eq!(entry.to_bytes(), bytes);
            }
        }
    }

    #[test]
    fn an_entry_that_hides_others_does_not_count_them_back() {
        let replica = ReplicaId::from_bytes([1; 8]);
        let entry = |counter, span, tally| (Dot::new(replica, counter), Entry { span, tally });
        let entries: [(Dot, Entry<u64>); 5] = [
            entry(1, 0, 1),
            entry(5, u64::MAX, 10),
            entry(6, 2, 100),
            entry(9, 2, 1_000),
            entry(u64::MAX, 0, 10_000),
        ];
        let counted: Vec<u64> = standing(entries.iter().map(|(dot, entry)| (*dot, entry)))
            .map(|(_, entry)| entry.tally)
            .collect();
        assert_eq!(counted, [10_000, 1_000, 100]);
    }
}
