//! The logs of a leaf, as applications use them.

use std::sync::Arc;

use meshwork_crdt::{Hlc, ReplicaId};
use meshwork_leaf_core::{RejectReading, may_append};
use meshwork_sync::{EntryId, Key};
use serde::Serialize;

use crate::error::LeafError;
use crate::state::{Place, Shared, State};

/// A stream of readings, which members store as an ordinary log.
///
/// A reading waits on the disk, and leaves the device once a majority of the replicas has it. Each
/// arrives once, and in the order of the appends. The leaf cannot read the log.
///
/// ```no_run
/// # let leaf = meshwork_leaf::Leaf::open("data")?;
/// leaf.log("readings/{name}/air").append([21.5, 40.0])?;
/// # Ok::<(), meshwork_leaf::LeafError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Log {
    pub(crate) shared: Arc<Shared>,
    pub(crate) place: Place,
}

impl Log {
    /// Appends a value of up to 64 KiB as JSON. It is on the disk when the call returns.
    ///
    /// # Errors
    /// The leaf has no right to append to this log, or the reading is too large.
    /// [`LeafError::ReadingsFull`] if the [budget](crate::LeafOptions::readings) or the disk is full.
    pub fn append(&self, reading: impl Serialize) -> Result<(), LeafError> {
        let json = serde_json::to_vec(&reading)?;
        let mut state = self.shared.lock();
        let (stream, folder) = (self.allowed_stream(&state)?, state.folder()?);
        let clocks = state.clocks();
        let appended = state.device.readings.append(&stream, &json, clocks);
        drop(state);
        self.shared.wake();
        appended.map(drop).map_err(|error| match error {
            RejectReading::Full => LeafError::ReadingsFull,
            RejectReading::TooLarge => LeafError::ReadingTooLarge,
            RejectReading::TooManyLogs => LeafError::TooManyLogs,
            RejectReading::Io(error) => LeafError::Io(folder, error),
        })
    }

    /// Returns the number of readings that no member has confirmed.
    ///
    /// # Errors
    /// The name is not that of a log.
    pub fn waiting(&self) -> Result<u64, LeafError> {
        let state = self.shared.lock();
        Ok(state.device.readings.waiting_in(&self.stream(&state)?))
    }

    /// Drops the waiting readings, such as [refused](crate::LeafStatus::refused_logs) ones, and
    /// returns their number.
    ///
    /// # Errors
    /// The name is not that of a log, or the disk has failed.
    pub fn discard(&self) -> Result<u64, LeafError> {
        let mut state = self.shared.lock();
        let (stream, folder) = (self.stream(&state)?, state.folder()?);
        let discarded = state.device.readings.discard(&stream);
        drop(state);
        self.shared.wake();
        discarded.map_err(|error| LeafError::Io(folder, error))
    }

    /// Sends the waiting readings to another log, for example after the device was renamed.
    ///
    /// # Errors
    /// One of the names is not that of a log, or the leaf has no right to the other log.
    pub fn move_to(&self, other: &Self) -> Result<(), LeafError> {
        let mut state = self.shared.lock();
        let (from, to) = (self.stream(&state)?, other.allowed_stream(&state)?);
        state.device.readings.redirect(&from, &to);
        drop(state);
        self.shared.wake();
        Ok(())
    }

    fn allowed_stream(&self, state: &State) -> Result<Key, LeafError> {
        let (stream, replica) = (self.stream(state)?, &state.core.replica);
        match may_append(replica.grants(), replica.identity().id, &stream) {
            true => Ok(stream),
            false => Err(LeafError::NotAllowed(stream.to_string())),
        }
    }

    fn stream(&self, state: &State) -> Result<Key, LeafError> {
        let stream = Key::parse(&self.place.resolve(state)?)?;
        let any = EntryId::new(Hlc::default(), ReplicaId::from_bytes([0; 8]));
        any.key_in(&stream)?;
        Ok(stream)
    }
}
