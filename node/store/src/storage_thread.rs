//! The storage thread behind a [`Committer`](super::Committer). No other thread writes to the
//! engine.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use meshwork_base::internals::tasks::with_node_span;
use meshwork_cipher::Cipher;
use meshwork_sync::{Batch, Change, Space};

use super::committer::{Outcome, StoreFailure};
use super::engine::{CommitGroup, Engine, EngineLoad, Settled};
use super::free_space::{FreeSpace, floor};
use super::group::Group;
use super::load_watch::{EVERY, LoadWatch};
use super::reclaim_pace::ReclaimPace;

/// The limits of a committer.
#[derive(Debug, Clone, Copy)]
pub(super) struct CommitLimits {
    pub(super) queue_batches: usize,
    pub(super) queue_bytes: u64,
    pub(super) group_bytes: u64,
    pub(super) reserve_bytes: u64,
    /// Maximum memory and disk usage of the engine.
    pub(super) load: EngineLoad,
}

/// The function that is called on the storage thread with each outcome.
pub(super) type OnOutcome = Box<dyn FnMut(Outcome) + Send>;

/// Whether the engine accepts writes.
#[derive(Debug)]
enum Health {
    Writing,
    /// The disk is full. The engine does no background work, and is enabled again once this much
    /// space is free.
    Full {
        bytes_needed: u64,
    },
    ReadOnly {
        reason: String,
    },
}

/// The state of the thread.
pub(super) struct Worker {
    cipher: Option<Cipher>,
    engine: Arc<dyn Engine>,
    free_space: Arc<dyn FreeSpace>,
    limits: CommitLimits,
    waiting: Receiver<QueuedBatch>,
    shared: Arc<StoreShared>,
    on_outcome: OnOutcome,
    health: Health,
    /// The last batch that failed and was not merely skipped.
    failed_last: u64,
    stops: Stops,
    watch: LoadWatch,
    /// When the latest batch arrived.
    committed: Instant,
    lull: Lull,
    reclaims: ReclaimPace,
    /// The spare bytes of the engine at the start, which show whether it can write while it rests.
    spare_bytes: Option<u64>,
    /// The thread that merges tables, which frees the disk space of removed records.
    merging: Option<JoinHandle<()>>,
}

/// Measures how much was written lately, and paces the maintenance.
#[derive(Debug)]
struct Lull {
    since: Instant,
    bytes: u64,
    /// Number of maintenance steps in short succession.
    steps: u32,
    /// Whether many bytes were removed, whose disk space should be freed soon.
    frees: bool,
}

/// How often the engine has stopped lately.
#[derive(Debug, Default)]
struct Stops {
    count: u32,
    last: Option<Instant>,
    /// The free space when the engine last ran out of disk space.
    ran_out: Option<u64>,
}

impl Stops {
    fn note(&mut self) -> u32 {
        if self
            .last
            .is_some_and(|last| last.elapsed() > STOPS_FORGOTTEN)
        {
            *self = Self::default();
        }
        self.last = Some(Instant::now());
        self.count += 1;
        self.count
    }
}

/// The results of a round of batches, in order.
type Answers = Vec<(u64, Result<(), StoreFailure>)>;

impl Worker {
    pub(super) fn new(
        engine: Arc<dyn Engine>,
        free_space: Arc<dyn FreeSpace>,
        limits: CommitLimits,
        waiting: Receiver<QueuedBatch>,
        cipher: Option<Cipher>,
        on_outcome: OnOutcome,
    ) -> Self {
        let shared = StoreShared {
            queued_bytes: AtomicU64::new(0),
            resumed_after: AtomicU64::new(NO_BATCH),
            bytes_needed: AtomicU64::new(0),
            resumes_at: Arc::default(),
        };
        Self {
            cipher,
            reclaims: ReclaimPace::new(),
            spare_bytes: engine.spare_bytes(),
            engine,
            free_space,
            limits,
            waiting,
            shared: Arc::new(shared),
            on_outcome,
            health: Health::Writing,
            failed_last: NO_BATCH,
            stops: Stops::default(),
            watch: LoadWatch::new(limits.load),
            committed: Instant::now(),
            lull: Lull::new(),
            merging: None,
        }
    }

    pub(super) fn shared(&self) -> Arc<StoreShared> {
        self.shared.clone()
    }

    /// Runs until all submitters are gone and the queue is empty.
    pub(super) fn run(mut self) -> Result<(), String> {
        loop {
            match self.waiting.recv_timeout(self.looks_round_after()) {
                Ok(first) => {
                    let round = self.gather(first);
                    let answers = self.commit(round);
                    for (id, result) in answers {
                        (self.on_outcome)(match result {
                            Ok(()) => Outcome::Stored { id },
                            Err(reason) => Outcome::StoreFailed { id, reason },
                        });
                    }
                }
                Err(RecvTimeoutError::Timeout) => self.look_round(),
                Err(RecvTimeoutError::Disconnected) => {
                    self.merged();
                    return self.engine.close();
                }
            }
            self.watch_load();
            self.settle();
            self.reclaim();
        }
    }

    /// Frees the space of deleted records on a full disk, where ordinary merges lack the room.
    fn reclaim(&mut self) {
        let reserve_bytes = self.limits.reserve_bytes;
        let mut bytes_needed = match self.health {
            Health::Writing => reserve_bytes,
            Health::Full { bytes_needed } => bytes_needed,
            Health::ReadOnly { .. } => return,
        };
        let scarce_room = |freed| {
            // Files are refused long before other writes, so a large deletion counts earlier.
            let more = if freed > BACKGROUND_BYTES / 4 {
                BACKGROUND_BYTES
            } else {
                reserve_bytes / 4
            };
            let room = self.free_space.bytes_free().ok();
            Some(
                room.filter(|it| *it < bytes_needed.saturating_add(more))?
                    + self.engine.spare_bytes()?,
            )
        };
        if !self.reclaims.is_due(scarce_room) {
            return;
        }
        self.merged();
        let (began, before) = (Instant::now(), self.room());
        match self.engine.reclaim(&*self.free_space) {
            Ok(true) if self.room() > before.saturating_add(MORE_BYTES) => {
                bytes_needed = reserve_bytes
            }
            Ok(_) => {}
            Err(reason) => tracing::warn!(%reason, "the store could not free its disk space"),
        }
        self.reclaims = ReclaimPace::after(began.elapsed());
        self.rest_until(bytes_needed);
        if self.room() >= bytes_needed
            && let Err(failure) = self.recover()
        {
            tracing::warn!(%failure, "the store cannot continue yet");
        }
    }

    fn rest_until(&mut self, bytes_needed: u64) {
        self.health = Health::Full { bytes_needed };
        self.shared
            .resumes_at
            .store(bytes_needed, Ordering::Release);
        self.shared
            .bytes_needed
            .store(bytes_needed, Ordering::Release);
    }

    /// Performs maintenance when there are few writes, which gradually frees memory and disk space.
    fn settle(&mut self) {
        if !self.lull.is_seen() || !matches!(self.health, Health::Writing) {
            return;
        }
        if self.merging.as_ref().is_some_and(|it| !it.is_finished()) {
            return self.lull.go_on();
        }
        self.merged();
        match self.engine.settle() {
            Ok(Settled::MayMerge) => {
                self.lull.go_on();
                let (engine, room) = (Arc::clone(&self.engine), self.room());
                let room = room.saturating_sub(self.limits.reserve_bytes);
                let merge = move || match engine.merge(room) {
                    Ok(()) => tracing::debug!("the disk space of deleted records is free again"),
                    Err(error) => {
                        tracing::warn!(%error, "the disk space of deleted records could not be freed");
                    }
                };
                let thread = thread::Builder::new().name("meshwork-merge".into());
                self.merging = thread.spawn(with_node_span(merge)).ok();
            }
            Ok(Settled::Writes) => self.lull.go_on(),
            Ok(Settled::Rests) => (self.lull.steps, self.lull.frees) = (0, false),
            // The next check or commit finds the same error, and opens the engine again.
            Err(cause) => tracing::debug!(%cause, "the background work of the store failed"),
        }
    }

    fn merged(&mut self) {
        if let Some(Err(_)) = self.merging.take().map(JoinHandle::join) {
            tracing::error!("the thread that merges tables has panicked");
        }
    }

    /// Returns the time until the next check. An idle engine is checked rarely, so that the machine
    /// can sleep.
    fn looks_round_after(&self) -> Duration {
        let is_well = matches!(self.health, Health::Writing) && self.watch.is_within();
        match is_well && self.committed.elapsed() > SETTLES {
            true => self.lull.lasts(),
            false => EVERY,
        }
    }

    /// Checks the engine without a batch. If it has run out of disk space, it frees the space of
    /// unfinished work, and continues once there is enough.
    fn look_round(&mut self) {
        match self.health {
            Health::Writing => {
                if let Err(cause) = self.engine.check()
                    && let Err(cause) = self.restart(cause)
                {
                    self.failure(cause);
                }
            }
            Health::Full { bytes_needed } => {
                // The engine waits first, because there seems to be free space if only a quota is
                // exhausted.
                let rested = self.stops.last.is_none_or(|last| last.elapsed() > REST);
                if rested
                    && self.room() >= bytes_needed
                    && let Err(failure) = self.recover()
                {
                    tracing::warn!(%failure, "the store cannot continue yet");
                }
            }
            Health::ReadOnly { .. } => {}
        }
    }

    fn watch_load(&mut self) {
        if self.watch.is_due() {
            self.watch.look(self.engine.load());
        }
    }

    /// Collects the batches that have arrived during the last flush, up to the size of a group.
    fn gather(&self, first: QueuedBatch) -> Vec<QueuedBatch> {
        let mut bytes = first.bytes;
        let mut waits_until = is_cleanup(&first.batch).then(|| Instant::now() + CLEANUP_WAITS);
        let mut round = vec![first];
        while bytes < self.limits.group_bytes && round.len() < self.limits.queue_batches {
            let next = match waits_until.map(|end| end.saturating_duration_since(Instant::now())) {
                Some(patience) => self.waiting.recv_timeout(patience).ok(),
                None => self.waiting.try_recv().ok(),
            };
            let Some(next) = next else {
                break;
            };
            waits_until = waits_until.filter(|_| is_cleanup(&next.batch));
            bytes = bytes.saturating_add(next.bytes);
            round.push(next);
        }
        // This must happen before the outcomes are reported. A submitter that received `Busy` must
        // find room after the next outcome.
        self.shared.release(round.iter().map(|one| one.bytes).sum());
        round
    }

    fn commit(&mut self, round: Vec<QueuedBatch>) -> Answers {
        self.committed = Instant::now();
        let written = round.iter().map(|one| one.bytes).sum::<u64>();
        self.lull.bytes += written;
        let mut room = self.room_for(&round);
        let mut admitted: Vec<&Batch> = Vec::with_capacity(round.len());
        let mut answers = Answers::with_capacity(round.len());
        for one in &round {
            let result = self.admit(one, &mut room);
            if result.is_ok() {
                admitted.push(&one.batch);
            }
            answers.push((one.id, result));
        }
        let group = Group::with_cipher(self.cipher.as_ref(), admitted);
        drop(round);
        let freed = group.freed().values().sum::<u64>();
        self.lull.frees |= freed >= LULL_BYTES;
        self.reclaims.note([written, freed]);
        if !group.is_empty()
            && let Err(cause) = self.commit_group(&group)
        {
            self.fail_round(cause, &mut answers);
        }
        answers
    }

    /// Commits a group as soon as the engine is ready for it. If the engine has stopped, it is
    /// opened again. It has refused the group without writing any of it, so this does not repeat a
    /// flush.
    fn commit_group(&mut self, group: &Group) -> Result<(), CommitGroup> {
        loop {
            match self.commit_when_ready(group) {
                Err(cause @ CommitGroup::Halted { .. }) => self.restart(cause)?,
                result => return result,
            }
        }
    }

    /// Waits for the engine, and then commits. While this waits, the queue fills and submitters
    /// receive `Busy`. This is how a slow disk creates backpressure.
    fn commit_when_ready(&mut self, group: &Group) -> Result<(), CommitGroup> {
        while let Some(wait) = self.engine.wait_for(group)? {
            thread::sleep(wait);
            self.watch_load();
        }
        self.engine.commit(group)
    }

    /// Opens an engine again after it has stopped, unless this happens repeatedly. All acknowledged
    /// data are in its journals.
    fn restart(&mut self, cause: CommitGroup) -> Result<(), CommitGroup> {
        let stops = self.stops.note();
        tracing::warn!(%cause, stops, "the storage engine has stopped, and is opened again");
        let before = self.room();
        let rested = self.engine.rest();
        let room = self.room();
        let ran_out = self.is_nearly_full(before) || room.saturating_sub(before) > BACKGROUND_BYTES;
        if ran_out {
            let did_not_do = self.stops.ran_out.replace(room);
            if rested.is_err() || did_not_do.is_some_and(|last| room < more_than(last)) {
                return Err(CommitGroup::Full);
            }
        } else if stops >= STOPS_MAX {
            return Err(cause);
        }
        rested
            .and_then(|()| self.engine.recover())
            .map_err(|reason| CommitGroup::Fatal { reason })
    }

    /// Decides whether a batch may become part of the group. It reduces `room` by twice its size,
    /// for the journal and for a table.
    fn admit(&mut self, one: &QueuedBatch, room: &mut u64) -> Result<(), StoreFailure> {
        if let Health::ReadOnly { reason } = &self.health {
            return Err(StoreFailure::ReadOnly {
                reason: reason.clone(),
            });
        }
        if self.failed_last != NO_BATCH && one.resumed_after != self.failed_last {
            return Err(StoreFailure::Skipped {
                failed: self.failed_last,
            });
        }
        if one.batch.is_empty() {
            return Ok(());
        }
        let bytes = one.bytes.saturating_mul(2);
        let reserve_bytes = match one.reserve {
            Reserve::Stays => self.limits.reserve_bytes,
            Reserve::LeavesMost => self.limits.reserve_bytes / 4 * 3,
            Reserve::LeavesPart => floor(self.limits.reserve_bytes, self.spare_bytes),
            Reserve::MayBeUsed => 0,
        };
        let mut bytes_needed = bytes.saturating_add(reserve_bytes);
        let is_accepted = one.reserve != Reserve::Stays && self.spare_bytes.is_some();
        let missing = bytes_needed.saturating_sub(*room);
        let may_release = is_accepted && one.reserve != Reserve::LeavesMost;
        if may_release && missing > 0 && self.engine.spare_bytes() >= Some(missing) {
            self.engine.release_spare(missing);
            *room = bytes_needed;
        }
        if let Health::Full {
            bytes_needed: least,
        } = self.health
        {
            // Deletions go to the journal, while the engine keeps resting.
            if is_accepted && (bytes_needed..least).contains(room) {
                *room -= bytes;
                return Ok(());
            }
            bytes_needed = bytes_needed.max(least);
        }
        let admitted = if *room < bytes_needed {
            self.shared
                .bytes_needed
                .store(bytes_needed, Ordering::Release);
            Err(StoreFailure::Full {
                bytes_free: *room,
                bytes_needed,
            })
        } else {
            self.recover()
        };
        match admitted {
            Ok(()) => *room = room.saturating_sub(bytes),
            Err(_) => self.failed_last = one.id,
        }
        admitted
    }

    /// Returns the free space for a round, in bytes. If it is not enough and the engine has run out
    /// of disk space, the engine first frees the space of its unfinished work.
    fn room_for(&mut self, round: &[QueuedBatch]) -> u64 {
        let bytes: u64 = round.iter().map(|one| one.bytes.saturating_mul(2)).sum();
        let bytes_needed = bytes.saturating_add(self.limits.reserve_bytes);
        let room = match self.health {
            Health::Writing => self.free_space.room_for(bytes_needed),
            Health::Full { .. } | Health::ReadOnly { .. } => self.room(),
        };
        if room < bytes_needed
            && matches!(self.health, Health::Writing)
            && let Err(cause) = self.engine.check()
        {
            if let Err(cause) = self.restart(cause) {
                self.failure(cause);
            }
            return self.room();
        }
        room
    }

    fn recover(&mut self) -> Result<(), StoreFailure> {
        if matches!(self.health, Health::Full { .. }) {
            self.engine
                .recover()
                .map_err(|reason| StoreFailure::NotRecovered { reason })?;
            tracing::info!("the store accepts writes again");
            self.health = Health::Writing;
            self.shared.resumes_at.store(0, Ordering::Release);
        }
        self.shared.bytes_needed.store(0, Ordering::Release);
        Ok(())
    }

    /// Changes the results of a round whose group has failed. The first batch of the group gets the
    /// cause, and all later ones are skipped.
    fn fail_round(&mut self, cause: CommitGroup, answers: &mut Answers) {
        let Some(first) = answers.iter().position(|(_, result)| result.is_ok()) else {
            return;
        };
        let mut reason = self.failure(cause);
        for (id, result) in answers.iter_mut().skip(first) {
            *result = Err(reason.clone());
            if matches!(reason, StoreFailure::Full { .. }) {
                self.failed_last = *id;
                reason = StoreFailure::Skipped { failed: *id };
            }
        }
    }

    fn failure(&mut self, cause: CommitGroup) -> StoreFailure {
        match cause {
            CommitGroup::Full => self.give_back(),
            CommitGroup::Halted { reason } | CommitGroup::Fatal { reason } => {
                tracing::error!(%reason, "the store is read-only from now on");
                self.health = Health::ReadOnly {
                    reason: reason.clone(),
                };
                StoreFailure::ReadOnly { reason }
            }
        }
    }

    /// Stops the background work of an engine that has found the disk full, and computes the free
    /// space at which it may continue.
    fn give_back(&mut self) -> StoreFailure {
        let before = self.room();
        if let Err(reason) = self.engine.rest() {
            tracing::warn!(%reason, "the store could not free its disk space");
        }
        let bytes_free = self.room();
        // The engine needs more than the free space that was not enough. If the disk has free
        // space, a quota is exhausted, and its remainder is unknown.
        let more = if self.is_nearly_full(before) {
            more_than(bytes_free)
        } else {
            0
        };
        let bytes_needed = more.saturating_add(self.limits.reserve_bytes);
        tracing::warn!(
            bytes_free,
            bytes_needed,
            "the disk is full: writes are refused until there is room"
        );
        self.rest_until(bytes_needed);
        self.stops.last = Some(Instant::now());
        StoreFailure::Full {
            bytes_free,
            bytes_needed,
        }
    }

    /// Whether background work may have found the disk full.
    const fn is_nearly_full(&self, room: u64) -> bool {
        room < self.limits.reserve_bytes.saturating_add(BACKGROUND_BYTES)
    }

    /// Returns the free space of the file system, in bytes. If the system cannot report it, the
    /// engine will notice a full disk.
    fn room(&self) -> u64 {
        self.free_space.bytes_free().unwrap_or(u64::MAX)
    }
}

impl Lull {
    fn new() -> Self {
        Self {
            since: Instant::now(),
            bytes: 0,
            steps: 0,
            frees: false,
        }
    }

    /// Whether there were few writes for some time. The measurement then starts again.
    fn is_seen(&mut self) -> bool {
        if self.since.elapsed() < self.lasts() {
            return false;
        }
        let is_quiet = self.bytes < LULL_BYTES;
        let steps = if is_quiet { self.steps } else { 0 };
        *self = Self {
            steps,
            frees: self.frees,
            ..Self::new()
        };
        is_quiet
    }

    /// Schedules the next maintenance step after a shorter time.
    const fn go_on(&mut self) {
        self.steps = (self.steps + 1) % STEPS_MAX;
        self.frees &= self.steps > 0;
    }

    const fn lasts(&self) -> Duration {
        match self.steps {
            0 if !self.frees => LULL,
            _ => STEP,
        }
    }
}

/// Whether a batch only deletes changes from the outbox that all replicas have acknowledged. No write
/// waits for it, but with a flush of its own it would delay the next one.
fn is_cleanup(batch: &Batch) -> bool {
    let mut changes = batch.changes.iter();
    let is_delivered = |change: &Change| match change {
        Change::Delete { space, .. } => *space == Space::Outbox,
        Change::Put { .. } => false,
    };
    !batch.is_empty() && changes.all(is_delivered)
}

/// Returns the free space that may be enough for an engine which has run out of disk space with
/// `bytes` free.
const fn more_than(bytes: u64) -> u64 {
    bytes.saturating_add(bytes / 4).saturating_add(MORE_BYTES)
}

/// How much of the disk reserve a batch must leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reserve {
    Stays,
    LeavesMost,
    LeavesPart,
    MayBeUsed,
}

/// A batch in the queue.
#[derive(Debug)]
pub(super) struct QueuedBatch {
    pub(super) id: u64,
    pub(super) batch: Arc<Batch>,
    pub(super) bytes: u64,
    pub(super) reserve: Reserve,
    /// The last failure that the submitter had handled.
    pub(super) resumed_after: u64,
}

/// State that the submitters and the storage thread share.
#[derive(Debug)]
pub(super) struct StoreShared {
    pub(super) queued_bytes: AtomicU64,
    pub(super) resumed_after: AtomicU64,
    /// The free space at which writes are accepted again, in bytes, or 0 while they are accepted.
    pub(super) bytes_needed: AtomicU64,
    /// The same while the engine rests, which no refused batch changes.
    pub(super) resumes_at: Arc<AtomicU64>,
}

impl StoreShared {
    pub(super) fn release(&self, bytes: u64) {
        self.queued_bytes.fetch_sub(bytes, Ordering::AcqRel);
    }
}

/// The time for which [cleanups](is_cleanup) wait for another batch, whose flush they can share.
const CLEANUP_WAITS: Duration = Duration::from_millis(5);
/// Maximum temporary disk space for merging tables, in bytes.
const BACKGROUND_BYTES: u64 = 256 * 1024 * 1024;

/// Minimum increase over the free space that was not enough, in bytes.
const MORE_BYTES: u64 = 1024 * 1024;
/// Number of stops without a lack of disk space after which the disk counts as unreliable.
const STOPS_MAX: u32 = 4;
/// Time after which an engine that has run out of disk space tries to continue without a batch.
const REST: Duration = Duration::from_secs(10);
/// Time without a batch after which an engine has written its tables, or takes long for it.
const SETTLES: Duration = Duration::from_secs(10);
/// Length of a period with few writes before maintenance begins. It is also the interval between
/// checks of an idle engine.
const LULL: Duration = Duration::from_secs(60);
/// Time between maintenance steps.
const STEP: Duration = Duration::from_secs(5);
/// Number of steps after which maintenance pauses for the longer interval, because the remaining
/// work may not be possible now.
const STEPS_MAX: u32 = 24;
const LULL_BYTES: u64 = 1024 * 1024;
const STOPS_FORGOTTEN: Duration = Duration::from_secs(600);

/// An id that no batch has.
pub(super) const NO_BATCH: u64 = u64::MAX;
