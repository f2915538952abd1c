//! An engine in memory that can simulate disk faults, for tests and the simulator.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use meshwork_base::locked::Locked;
use meshwork_base::splitmix;
use meshwork_sync::{Record, Space};

use super::engine::{CommitGroup, Engine, ReadEngine};
use super::group::Group;

/// An engine without a disk that can simulate a faulty one.
///
/// The same seed and the same calls result in the same records.
///
/// Reads see all commits. [`power_cut`](Self::power_cut) returns to the records that a disk would
/// have kept.
///
/// ```
/// use meshwork_store::{CommitGroup, Engine, Fault, Group, Memory};
///
/// let engine = Memory::new(1);
/// engine.inject(Fault::Full);
/// assert_eq!(engine.commit(&Group::default()), Err(CommitGroup::Full));
/// ```
#[derive(Debug)]
pub struct Memory {
    state: Locked<MemoryState>,
    /// The duration of each commit.
    commit_time: Duration,
}

/// A fault of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The next commit finds the disk full, and writes nothing.
    Full,
    /// The flush of the next commit finds the disk full, after the data were passed to the system.
    /// They become visible when the engine is opened again, by [`Engine::recover`] or after a power
    /// failure.
    FullAtFlush,
    /// The flush of the next commit fails, after the data were passed to the system. A power
    /// failure decides whether they survive.
    FailFlush,
    /// The next commit succeeds but is not flushed, as on a disk that reports false success.
    LoseUnsynced,
    /// The next commit takes this long.
    Slow(Duration),
}

/// The part of an unflushed group that survives a power failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Survives {
    /// The whole group or nothing, as the seed decides. Correct engines behave like this.
    Whole,
    /// A part that the seed decides, as with an engine without atomic batches. This proves that a
    /// checker detects torn groups.
    Torn,
}

#[derive(Debug, Default)]
struct MemoryState {
    closed: bool,
    /// The records that are visible to reads.
    records: MemoryRecords,
    /// The records that survive every power failure.
    durable: MemoryRecords,
    unsynced: Vec<Group>,
    faults: VecDeque<Fault>,
    random: u64,
}

type MemoryRecords = BTreeMap<(Space, Vec<u8>), Vec<u8>>;

#[cfg(feature = "planted")]
std::thread_local! {
    static COMMIT_TIME: std::cell::Cell<Duration> = const { std::cell::Cell::new(Duration::ZERO) };
}

/// Simulates a slow disk for tests: each commit takes this long in every [`Memory`] that the
/// calling thread creates from now on.
#[cfg(feature = "planted")]
pub fn slow_disks(commit_time: Duration) {
    COMMIT_TIME.set(commit_time);
}

#[cfg(feature = "planted")]
fn commit_time() -> Duration {
    COMMIT_TIME.get()
}

#[cfg(not(feature = "planted"))]
const fn commit_time() -> Duration {
    Duration::ZERO
}

impl Memory {
    /// Creates an empty engine.
    ///
    /// `seed` decides which unflushed records survive power failures.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            state: Locked::new(MemoryState {
                random: seed,
                ..MemoryState::default()
            }),
            commit_time: commit_time(),
        }
    }

    /// Queues a fault.
    ///
    /// Each commit takes the first fault that determines its result, and all `Slow` ones before it.
    pub fn inject(&self, fault: Fault) {
        self.state.lock().faults.push_back(fault);
    }

    /// Flips a bit in the stored value of `key`, where `bit` wraps around at the end of the value.
    ///
    /// Returns whether the value exists.
    pub fn flip_bit(&self, space: Space, key: &[u8], bit: usize) -> bool {
        let mut state = self.state.lock();
        let MemoryState {
            records, durable, ..
        } = &mut *state;
        let place = (space, key.to_vec());
        for value in [records.get_mut(&place), durable.get_mut(&place)]
            .into_iter()
            .flatten()
        {
            let bits = (value.len() * 8).max(1);
            if let Some(byte) = value.get_mut(bit % bits / 8) {
                *byte ^= 1 << (bit % 8);
            }
        }
        state.records.contains_key(&place)
    }

    /// Simulates a power failure.
    ///
    /// All flushed records survive, and the seed selects the others. Open the store again
    /// afterwards.
    pub fn power_cut(&self, survives: Survives) {
        let mut state = self.state.lock();
        for group in std::mem::take(&mut state.unsynced) {
            let length = group.changes().len();
            let kept = match survives {
                Survives::Whole => state.draw(2) * length,
                Survives::Torn => state.draw(length + 1),
            };
            apply(&mut state.durable, &group, kept);
        }
        state.records = state.durable.clone();
        state.faults.clear();
        state.closed = false;
    }

    /// Returns another engine with the records that would survive every power failure now, like an
    /// image of the disk.
    #[must_use]
    pub fn image(&self, seed: u64) -> Self {
        let durable = self.state.lock().durable.clone();
        self.with_records(durable, seed)
    }

    /// Returns another engine of the same speed that has flushed these records.
    fn with_records(&self, durable: MemoryRecords, seed: u64) -> Self {
        Self {
            state: Locked::new(MemoryState {
                records: durable.clone(),
                durable,
                random: seed,
                ..MemoryState::default()
            }),
            commit_time: self.commit_time,
        }
    }

    /// Returns this engine without the changes between two images, `before` and `sealed`. This
    /// simulates the loss of the journal with these changes.
    pub fn without_span(&self, [before, sealed]: [&Self; 2], seed: u64) -> Self {
        let [before, sealed] = [before, sealed].map(|image| image.state.lock().durable.clone());
        let mut left = self.state.lock().durable.clone();
        let changed = |key: &&(Space, Vec<u8>)| before.get(key) != sealed.get(key);
        let changed: BTreeSet<_> = before.keys().chain(sealed.keys()).filter(changed).collect();
        for key in changed {
            // Records that were written again since are in a later journal.
            if left.get(key) != sealed.get(key) {
                continue;
            }
            match before.get(key) {
                Some(old) => left.insert(key.clone(), old.clone()),
                None => left.remove(key),
            };
        }
        self.with_records(left, seed)
    }
}

impl Engine for Memory {
    fn commit(&self, group: &Group) -> Result<(), CommitGroup> {
        if !self.commit_time.is_zero() {
            std::thread::sleep(self.commit_time);
        }
        while let Some(pause) = self.state.lock().next_pause() {
            std::thread::sleep(pause);
        }
        let mut state = self.state.lock();
        if state.closed {
            return Err(CommitGroup::Fatal {
                reason: "the store is closed".into(),
            });
        }
        match state.faults.pop_front() {
            Some(Fault::Full) => return Err(CommitGroup::Full),
            Some(Fault::FullAtFlush) => {
                state.unsynced.push(group.clone());
                return Err(CommitGroup::Full);
            }
            Some(Fault::FailFlush) => {
                state.unsynced.push(group.clone());
                return Err(CommitGroup::Fatal {
                    reason: "injected: the flush failed".into(),
                });
            }
            Some(Fault::LoseUnsynced) => state.unsynced.push(group.clone()),
            Some(Fault::Slow(_)) | None => state.sync(group),
        }
        apply(&mut state.records, group, usize::MAX);
        Ok(())
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, ReadEngine> {
        let state = self.state.lock();
        if state.closed {
            return Err(ReadEngine::closed());
        }
        Ok(state.records.get(&(space, key.to_vec())).cloned())
    }

    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
        records_max: usize,
    ) -> Result<Vec<Record>, ReadEngine> {
        let state = self.state.lock();
        if state.closed {
            return Err(ReadEngine::closed());
        }
        let start = (space, after.unwrap_or(prefix).max(prefix).to_vec());
        let records = state
            .records
            .range(start..)
            .take_while(|((found, key), _)| *found == space && key.starts_with(prefix))
            .filter(|((_, key), _)| after.is_none_or(|after| key.as_slice() > after))
            .take(records_max)
            .map(|((_, key), value)| (key.clone(), value.clone()));
        Ok(records.collect())
    }

    fn recover(&self) -> Result<(), String> {
        let mut state = self.state.lock();
        state.sync(&Group::default());
        state.records = state.durable.clone();
        Ok(())
    }

    fn close(&self) -> Result<(), String> {
        self.state.lock().closed = true;
        Ok(())
    }
}

impl MemoryState {
    fn next_pause(&mut self) -> Option<Duration> {
        let Some(Fault::Slow(pause)) = self.faults.front().copied() else {
            return None;
        };
        self.faults.pop_front();
        Some(pause)
    }

    /// Makes a group and all earlier ones durable, as a flush does.
    fn sync(&mut self, group: &Group) {
        for earlier in std::mem::take(&mut self.unsynced) {
            apply(&mut self.durable, &earlier, usize::MAX);
        }
        apply(&mut self.durable, group, usize::MAX);
    }

    /// Returns a number below `bound`, by one step of SplitMix64 (Steele, Lea, Flood 2014).
    fn draw(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_add(splitmix::STEP);
        let mixed = splitmix::mix(self.random);
        let bound = u64::try_from(bound).unwrap_or(u64::MAX).max(1);
        usize::try_from(mixed % bound).unwrap_or(0)
    }
}

fn apply(records: &mut MemoryRecords, group: &Group, changes_max: usize) {
    for (space, key, value) in group.changes().take(changes_max) {
        match value {
            Some(value) => records.insert((space, key.to_vec()), value.to_vec()),
            None => records.remove(&(space, key.to_vec())),
        };
    }
}
