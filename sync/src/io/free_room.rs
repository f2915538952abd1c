//! Free space on the disk.
//!
//! It is checked before a change is merged, so that a refused write never takes effect.
//!
//! If the disk fills up between the merge and the batch, the outcome of the write is unknown, and
//! its answer is [`WriteError::Unknown`](crate::request::WriteError::Unknown). A replica with a
//! full disk also refuses the changes that peers push. Its copies are then outdated, and reads
//! prefer other replicas.

use core::time::Duration;

use crate::io::Io;
use crate::io::tasks::Task;
use crate::request::StoreFailure;
use crate::store::ReadStore;

/// The space that a change may take, as a multiple of its size. The object and the outbox record
/// are each written to the journal of the store and to a table.
const BYTES_FACTOR: usize = 4;

/// The time within which peers offer refused changes again after the disk has room.
const OFFERED_AGAIN: Duration = Duration::from_secs(10);

const FULL: &StoreFailure = &StoreFailure::Full;

impl Io {
    /// Handles a failed read of the store. Returns the failure with which requests are answered, or
    /// `None` if only a record is damaged.
    pub(crate) fn store_broke(&mut self, error: ReadStore) -> Option<StoreFailure> {
        match error {
            ReadStore::Damaged { key, .. } => {
                self.tasks.push_back(Task::Damaged(key));
                None
            }
            ReadStore::Engine { reason } => {
                let failure = StoreFailure::Broken {
                    reason: reason.clone(),
                };
                if self.journal.failure() != Some(&failure) {
                    self.journal.broke(reason);
                    self.tasks.push_back(Task::GiveUp(failure.clone()));
                }
                Some(failure)
            }
        }
    }

    pub(crate) fn store_failure(&self) -> Option<&StoreFailure> {
        let is_full = || self.journal.is_stuck() || self.store.bytes_free() == 0;
        let failure = self.journal.failure_or_stall();
        failure.or_else(|| is_full().then_some(FULL))
    }

    /// Returns an error if the disk may not have room for a change of this size. Call it before the
    /// change is merged.
    ///
    /// After the disk has refused a batch, no change is accepted until this batch is stored,
    /// because later batches build on it.
    pub(crate) fn check_room(&self, bytes: usize) -> Result<(), StoreFailure> {
        self.check_within(bytes, self.store.bytes_free())
    }

    /// Does the same for a change that makes room, and may therefore use the reserve.
    pub(crate) fn check_reserve(&self, bytes: usize) -> Result<(), StoreFailure> {
        self.check_room(bytes)
            .or_else(|_full| self.check_within(bytes, self.store.bytes_free_for_deletions()))
    }

    fn check_within(&self, bytes: usize, bytes_free: u64) -> Result<(), StoreFailure> {
        if let Some(failure) = self.journal.failure_or_stall() {
            return Err(failure.clone());
        }
        let pending = self.journal.pending_bytes().saturating_add(bytes);
        let needed = u64::try_from(pending.saturating_mul(BYTES_FACTOR)).unwrap_or(u64::MAX);
        match self.journal.is_stuck() || needed.max(1) > bytes_free {
            true => Err(StoreFailure::Full),
            false => Ok(()),
        }
    }

    /// Records that a change from a peer was refused for lack of space.
    pub(crate) fn note_missed(&mut self) {
        self.lags_until = Some(self.now + OFFERED_AGAIN);
    }

    /// Whether the copies on this node may lack changes that were refused for lack of space.
    pub(crate) fn lags(&self) -> bool {
        self.lags_until.is_some()
    }

    /// Ends this state some time after the disk has room again. By then the peers have offered the
    /// refused changes again.
    pub(crate) fn look_at_lag(&mut self) {
        if self.lags() && self.store_failure().is_some() {
            self.note_missed();
        }
        self.lags_until.take_if(|until| *until <= self.now);
    }
}
