//! The gate between memory and disk, which holds back everything that depends on a batch until the
//! batch is durable.
//!
//! Replication and the strong group both use it.

use core::fmt;
use std::collections::{BTreeMap, VecDeque};

/// Numbers the batches on their way to the disk, and holds back everything that would become untrue
/// if a crash undid one of them.
///
/// While the store works on earlier batches, further changes are collected in an open batch. `W` is
/// a value that belongs to a batch, and `T` a value that waits for one.
pub struct Gate<W, T> {
    /// The number that the open batch will have.
    open: u64,
    /// The first batch with changes that are in the open one. The changes of failed batches return
    /// to it.
    open_first: u64,
    under_way: VecDeque<UnderWay<W>>,
    under_way_bytes: usize,
    held: BTreeMap<(u64, u64), T>,
    next_held: u64,
}

/// A batch that was handed to the store, with the range of batches from which it contains changes.
struct UnderWay<W> {
    first: u64,
    id: u64,
    bytes: usize,
    with: W,
}

/// The number of unanswered batches that a store accepts whatever their size. Two of them keep the
/// disk busy while the next one is collected.
const UNDER_WAY_MAX: usize = 2;

/// Maximum number of batches of one [`Gate`] that the store has not answered yet, if they are small.
pub const SMALL_BATCHES_MAX: usize = 128;

/// Size of all unanswered batches from which they no longer count as small.
pub(super) const SMALL_BYTES_MAX: usize = 1 << 20;

impl<W, T> Gate<W, T> {
    /// Creates a gate that holds back nothing.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            open: 1,
            open_first: 1,
            under_way: VecDeque::new(),
            under_way_bytes: 0,
            held: BTreeMap::new(),
            next_held: 0,
        }
    }

    /// The number that the next batch for the store will have.
    #[must_use]
    pub const fn open(&self) -> u64 {
        self.open
    }

    /// Whether the store may be given another batch of any size.
    ///
    /// The store begins its next flush as soon as one has ended, before the core learns of that
    /// end. A batch that the core keeps until then misses this flush, and waits for one more. The
    /// store is therefore given many batches, as long as they are small.
    #[must_use]
    pub fn is_free(&self) -> bool {
        let count_max = match self.under_way_bytes < SMALL_BYTES_MAX {
            true => SMALL_BATCHES_MAX,
            false => UNDER_WAY_MAX,
        };
        self.under_way.len() < count_max
    }

    /// Does the same as [`Gate::hand_over_sized`] for a batch of unknown size, which counts as
    /// large.
    pub fn hand_over(&mut self, with: W) -> u64 {
        self.hand_over_sized(with, SMALL_BYTES_MAX)
    }

    /// Hands the open batch to the store, and opens another one.
    ///
    /// Returns the number of the batch that was handed over.
    pub fn hand_over_sized(&mut self, with: W, bytes: usize) -> u64 {
        let (first, id) = (self.open_first, self.open);
        self.open += 1;
        self.open_first = self.open;
        self.under_way.push_back(UnderWay {
            first,
            id,
            bytes,
            with,
        });
        self.under_way_bytes += bytes;
        id
    }

    /// The last batch that the store has not answered yet, and the value that belongs to it.
    pub fn last_under_way(&mut self) -> Option<(u64, &mut W)> {
        let last = self.under_way.back_mut()?;
        Some((last.id, &mut last.with))
    }

    /// Records that a batch and all earlier ones are durable.
    ///
    /// Returns the values that belong to them.
    pub fn stored(&mut self, id: u64) -> Vec<W> {
        let mut stored = Vec::new();
        while let Some(first) = self.under_way.pop_front_if(|first| first.id <= id) {
            self.under_way_bytes -= first.bytes;
            stored.push(first.with);
        }
        stored
    }

    /// Records that the store could not take a batch, and therefore none of the later ones.
    ///
    /// Their changes belong to the open batch again. Returns the values that belong to the failed
    /// batches.
    pub fn failed(&mut self, id: u64) -> Vec<W> {
        let mut failed = Vec::new();
        while let Some(last) = self.under_way.pop_back_if(|last| last.id >= id) {
            self.open_first = last.first;
            self.under_way_bytes -= last.bytes;
            failed.push(last.with);
        }
        failed.reverse();
        failed
    }

    /// Whether a batch is durable.
    ///
    /// Batch 0 stands for the data that existed from the start.
    #[must_use]
    pub fn is_durable(&self, batch: u64) -> bool {
        let first_pending = self.under_way.front();
        batch < first_pending.map_or(self.open_first, |front| front.first)
    }

    /// Holds back a value until a batch is durable.
    pub fn hold(&mut self, batch: u64, what: T) {
        self.held.insert((batch, self.next_held), what);
        self.next_held += 1;
    }

    /// Returns the next value whose batch is durable.
    ///
    /// Values leave in the order of their batches, and then in the order in which they were held
    /// back.
    pub fn release(&mut self) -> Option<T> {
        let (batch, _) = *self.held.first_key_value()?.0;
        self.is_durable(batch).then(|| self.take_first())?
    }

    /// The first value in the order of [`Gate::release`], whether or not its batch is durable.
    #[must_use]
    pub fn first_held(&self) -> Option<&T> {
        self.held.first_key_value().map(|(_, what)| what)
    }

    /// Returns the first value even if its batch is not durable.
    ///
    /// This is for answers that state themselves how reliable they are.
    pub fn take_first(&mut self) -> Option<T> {
        self.held.pop_first().map(|(_, what)| what)
    }

    /// Removes and returns the values for which `takes` is true.
    pub fn take_held(&mut self, mut takes: impl FnMut(&T) -> bool) -> Vec<T> {
        let taken = self.held.extract_if(.., |_, what| takes(what));
        taken.map(|(_, what)| what).collect()
    }

    /// The values that are held back.
    pub fn held(&self) -> impl ExactSizeIterator<Item = &T> {
        self.held.values()
    }

    /// The number of batches that the store has not answered yet.
    #[must_use]
    pub fn under_way_len(&self) -> usize {
        self.under_way.len()
    }

    /// The size of these batches in bytes.
    #[must_use]
    pub const fn under_way_bytes(&self) -> usize {
        self.under_way_bytes
    }
}

impl<W, T> Default for Gate<W, T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<W, T> fmt::Debug for Gate<W, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gate")
            .field("open", &self.open)
            .field("under_way", &self.under_way.len())
            .field("held", &self.held.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_held_leaves_once_its_batch_is_durable_and_in_its_order() {
        let mut gate = Gate::new();
        gate.hold(gate.open(), "second");
        gate.hold(0, "first");
        assert_eq!(gate.release(), Some("first"));
        assert_eq!(gate.release(), None);
        let batch = gate.hand_over(());
        gate.hold(gate.open(), "third");
        assert_eq!(gate.release(), None);
        gate.stored(batch);
        assert_eq!((gate.release(), gate.release()), (Some("second"), None));
    }

    #[test]
    fn what_failed_is_durable_with_the_batch_that_it_came_back_into() {
        let mut gate = Gate::<_, &str>::new();
        let (first, second) = (gate.hand_over('a'), gate.hand_over('b'));
        assert!(!gate.is_free());
        assert_eq!(gate.failed(first), ['a', 'b']);
        assert_eq!(gate.failed(second), []);
        assert!(gate.is_free() && !gate.is_durable(first));
        let again = gate.hand_over('c');
        assert!(!gate.is_durable(first) && !gate.is_durable(second));
        assert_eq!(gate.stored(again), ['c']);
        assert!(gate.is_durable(first) && gate.is_durable(again));
        assert!(!gate.is_durable(gate.open()));
    }
}
