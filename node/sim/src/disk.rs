//! The disk of a machine: the real engine interface over memory, a queue with group commit, and the
//! faults of disks.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meshwork_store::{
    CommitGroup, Engine, Fault, FreeSpace, Group, Headroom, Memory, Records, Survives,
};
use meshwork_strong::set_group_aside;
use meshwork_sync::{Batch, Space, StoreFailure, forget_complete, forget_owner};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

/// The stored data, and the batches on their way to the disk.
#[derive(Debug)]
pub(crate) struct Disk {
    engine: Arc<Memory>,
    /// Batches that the node handed over, and whose flush has not begun.
    queue: VecDeque<(u64, Arc<Batch>)>,
    /// Batches that the current flush makes durable.
    under_way: Vec<(u64, Arc<Batch>)>,
    /// The range of times that a flush takes, in microseconds.
    pub(crate) flush_us: Range<u64>,
    room: Arc<DiskRoom>,
    full: bool,
    /// While this is set, no flush ends.
    pub(crate) is_stalled: bool,
    pub(crate) fail_next_flush: bool,
    /// Set by the first failed flush, until the process ends.
    broken: bool,
}

/// The limit that a full disk has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskLimit {
    Size,
    /// Only the reserve is free, which deletions may use.
    Reserve,
    /// A quota, while the system still reports free space.
    Quota,
}

/// The free space that the system reports.
#[derive(Debug, Default)]
struct DiskRoom {
    used_bytes: AtomicU64,
}

const RESERVE_BYTES: u64 = 32 << 20;

impl FreeSpace for DiskRoom {
    fn bytes_free(&self) -> io::Result<u64> {
        Ok(u64::MAX - self.used_bytes.load(Ordering::Relaxed))
    }
}

/// The outcome of a batch.
pub(crate) enum DiskEnded {
    Stored(u64),
    Failed(u64, StoreFailure),
}

impl Disk {
    pub(crate) fn new(seed: u64, flush_us: Range<u64>) -> Self {
        Self {
            engine: Arc::new(Memory::new(seed)),
            queue: VecDeque::new(),
            under_way: Vec::new(),
            flush_us,
            room: Arc::default(),
            full: false,
            is_stalled: false,
            fail_next_flush: false,
            broken: false,
        }
    }

    /// The durable data, read with its checksums verified.
    pub(crate) fn records(&self) -> Arc<Records> {
        let engine: Arc<dyn Engine> = self.engine.clone();
        let room: Arc<dyn FreeSpace> = self.room.clone();
        Arc::new(Records::within(engine, Headroom::new(room, RESERVE_BYTES)))
    }

    /// Makes the disk refuse writes, because it has reached this limit.
    pub(crate) fn fill(&mut self, limit: DiskLimit) {
        self.full = limit != DiskLimit::Reserve;
        let used_bytes = match limit {
            DiskLimit::Size => u64::MAX,
            DiskLimit::Reserve => u64::MAX - RESERVE_BYTES,
            DiskLimit::Quota => 0,
        };
        self.room.used_bytes.store(used_bytes, Ordering::Relaxed);
    }

    /// Makes the disk accept writes again.
    pub(crate) fn make_room(&mut self) {
        self.full = false;
        self.room.used_bytes.store(0, Ordering::Relaxed);
    }

    /// Adds a batch to the queue. If the disk was idle, a flush begins, and its duration is
    /// returned.
    pub(crate) fn submit(
        &mut self,
        rng: &mut ChaCha8Rng,
        id: u64,
        batch: Arc<Batch>,
    ) -> Option<Duration> {
        self.queue.push_back((id, batch));
        self.under_way.is_empty().then(|| self.begin(rng)).flatten()
    }

    /// Begins to flush all batches in the queue, and returns how long this takes. `None` if there
    /// are none.
    pub(crate) fn begin(&mut self, rng: &mut ChaCha8Rng) -> Option<Duration> {
        if self.queue.is_empty() {
            return None;
        }
        self.under_way.extend(self.queue.drain(..));
        Some(Duration::from_micros(
            rng.random_range(self.flush_us.clone()),
        ))
    }

    /// Ends the current flush, and returns the outcome of its batches.
    pub(crate) fn end(&mut self) -> Vec<DiskEnded> {
        let batches = std::mem::take(&mut self.under_way);
        let group = Group::of(batches.iter().map(|(_, batch)| &**batch));
        // The strong group may not use the reserve.
        let lacks_room = self.room.used_bytes.load(Ordering::Relaxed) > 0
            && group.changes().any(|(space, ..)| space == Space::Strong);
        if self.broken || std::mem::take(&mut self.fail_next_flush) {
            // The system has the data, but has not flushed it. After a power cut, any part of it
            // may be there.
            self.broken = true;
            self.engine.inject(Fault::FailFlush);
        } else if self.full || lacks_room {
            self.engine.inject(Fault::Full);
        }
        let outcome = self.engine.commit(&group).map_err(|error| match error {
            CommitGroup::Full => StoreFailure::Full,
            CommitGroup::Halted { reason } | CommitGroup::Fatal { reason } => {
                StoreFailure::Broken { reason }
            }
            _ => unreachable!("the layers have the same version"),
        });
        match outcome {
            Ok(()) => batches
                .iter()
                .map(|(id, _)| DiskEnded::Stored(*id))
                .collect(),
            Err(failure) => {
                // The batches that followed a failed batch fail with it. The node hands them over
                // again.
                self.queue.clear();
                let first = batches
                    .first()
                    .map(|(id, _)| DiskEnded::Failed(*id, failure));
                first.into_iter().collect()
            }
        }
    }

    /// Ends the disk's work when its process dies. The system may still complete the current flush;
    /// the batches in the queue are lost.
    pub(crate) fn crash(&mut self, rng: &mut ChaCha8Rng) {
        self.queue.clear();
        let batches = std::mem::take(&mut self.under_way);
        if !batches.is_empty() && !self.full && !self.broken && rng.random_bool(0.5) {
            let group = Group::of(batches.iter().map(|(_, batch)| &**batch));
            drop(self.engine.commit(&group));
        }
        self.engine.power_cut(Survives::Whole);
        self.broken = false;
        self.fail_next_flush = false;
    }

    /// Writes a batch that no node handed over.
    pub(crate) fn write(&self, batch: &Batch) {
        drop(self.engine.commit(&Group::of([batch])));
    }

    /// Whether the current flush contains a batch that meets a condition.
    pub(crate) fn is_writing(&self, like: impl Fn(&Batch) -> bool) -> bool {
        self.under_way.iter().any(|(_, batch)| like(batch))
    }

    /// Whether no batch is in the queue or being flushed.
    pub(crate) fn is_idle(&self) -> bool {
        self.under_way.is_empty() && self.queue.is_empty()
    }

    /// Whether a flush has failed since the process started.
    pub(crate) const fn is_broken(&self) -> bool {
        self.broken
    }

    pub(crate) fn flip_bit(&self, space: Space, key: &[u8], bit: usize) -> bool {
        self.engine.flip_bit(space, key, bit)
    }

    /// A copy of the durable data.
    pub(crate) fn image(&self, seed: u64) -> Arc<Memory> {
        Arc::new(self.engine.image(seed))
    }

    /// The storage of this disk. It stays the same until the machine gets another disk.
    pub(crate) fn engine(&self) -> Arc<Memory> {
        Arc::clone(&self.engine)
    }

    /// Replaces the data by another image, which the node does not notice.
    pub(crate) fn replace(&mut self, image: Arc<Memory>) {
        self.engine = image;
    }

    /// Replaces the data by another image. The store then no longer claims to hold any partition
    /// completely, as after the start at which a real node detects the replacement.
    pub(crate) fn restore(&mut self, image: Arc<Memory>) {
        self.engine = image;
        self.claim_nothing(forget_complete);
    }

    /// Prepares the data for use by a new member.
    pub(crate) fn inherit(&mut self) {
        self.claim_nothing(forget_owner);
    }

    fn claim_nothing(&self, forget: fn(&mut Batch)) {
        let mut batch = Batch::default();
        forget(&mut batch);
        let engine: Arc<dyn Engine> = self.engine.clone();
        drop(set_group_aside(
            &Records::new(engine),
            &mut batch,
            "restored",
        ));
        self.write(&batch);
    }
}
