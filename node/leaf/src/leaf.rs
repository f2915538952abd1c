//! The handle of a leaf.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use meshwork_crdt::ReplicaId;
use meshwork_leaf_core::{LeafId, LeafLimit, Record, Refusal, RefusedChange};

use crate::cancel::Canceller;
use crate::closing::Opened;
use crate::error::LeafError;
use crate::options::LeafOptions;
use crate::state::{Place, Shared, State};
use crate::store::DAMAGED;
use crate::values::Keys;

/// A running leaf. The methods of [`Keys`] read and write its values by their whole keys.
///
/// Clones are the same leaf, and any thread may use them. Dropping the last one
/// [closes](Self::close) the leaf, which blocks for up to 5 s if data waits for a member. Only the
/// log then reports the data that stays on the device.
#[derive(Clone, Debug)]
pub struct Leaf {
    pub(crate) keys: Keys,
    pub(crate) canceller: Option<Canceller>,
    _opened: Arc<Opened>,
}

/// The state of the sync of a leaf.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeafStatus {
    /// The address of the connected member.
    pub member: Option<String>,
    /// Whether the leaf is connected, and has all changes that its member has reported.
    pub is_current: bool,
    /// The number of changes that no member has confirmed.
    pub waiting: usize,
    /// The number of changes that a member has, but no majority of the replicas so far.
    pub held: usize,
    /// The number of [refused](Leaf::refused) changes.
    pub refused: usize,
    /// The keys that are not up to date, because the leaf lacks more than 1 MiB of them.
    pub oversized: Vec<String>,
    /// The reason why the leaf cannot write to its disk, or is not connected.
    pub problem: Option<String>,
    /// A copy of the store from when it was found damaged. The leaf went on without the changes
    /// in the damaged part.
    pub damaged: Option<PathBuf>,
    /// The number of readings that no member has confirmed.
    pub readings_waiting: u64,
    /// The number of readings that a member has, but no majority of the replicas so far.
    pub readings_held: u64,
    /// The number of readings that were dropped, discarded or damaged, since the leaf was created.
    pub readings_dropped: u64,
    /// The logs that the members refuse. Their readings wait for the right, or are
    /// [moved](crate::Log::move_to) or [discarded](crate::Log::discard).
    pub refused_logs: Vec<String>,
    /// The limits that the leaf is near. `meshwork leaves` shows them, too.
    pub near_limits: Vec<LeafLimit>,
    /// The previous id, if a member has found in this run that the store is a clone.
    pub cloned_from: Option<LeafId>,
    /// The quota for which changes wait. They arrive by themselves when there is room.
    pub blocked: Option<Refusal>,
    /// The number of waiting [uploads](Leaf::uploads).
    pub uploads_waiting: usize,
}

impl Leaf {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            keys: Keys::new(Arc::clone(&shared), Place::default()),
            canceller: None,
            _opened: Arc::new(Opened(shared)),
        }
    }

    /// Opens the leaf in a folder, or creates it. It works at once, and joins in the background.
    ///
    /// A leaf that has joined moves to another ticket if that is valid, and keeps its id.
    ///
    /// # Errors
    /// The ticket is invalid or for another mesh, or the folder is in use or cannot be read.
    pub fn open_or_join(
        folder: impl AsRef<Path>,
        ticket: impl AsRef<str>,
    ) -> Result<Self, LeafError> {
        Self::options().open_or_join(folder, ticket)
    }

    /// Opens the leaf in a folder.
    ///
    /// # Errors
    /// The folder has no leaf, is in use, or cannot be read.
    pub fn open(folder: impl AsRef<Path>) -> Result<Self, LeafError> {
        Self::options().open(folder)
    }

    /// Returns the default options.
    pub fn options() -> LeafOptions {
        LeafOptions::default()
    }

    /// Returns the id of the leaf. It changes only if the store turns out to be a clone.
    pub fn id(&self) -> LeafId {
        self.shared.lock().core.replica.identity().id
    }

    /// Returns the replica id of its writes, to which others transfer rights in bounded counters.
    pub fn replica(&self) -> ReplicaId {
        let replica = &self.shared.lock().core.replica;
        replica.identity().id.replica(replica.writer())
    }

    /// Returns the name and the labels from `meshwork leaves set`, if the ticket uses any of them.
    pub fn labels(&self) -> BTreeMap<String, String> {
        self.shared.lock().device.terms.known.labels.clone()
    }

    /// Returns the keys under the first writable prefix with `{id}`, or else with `{name}`.
    pub fn own(&self) -> Keys {
        let mut own = self.keys.clone();
        own.place.is_own = true;
        own
    }

    /// Waits until a member has all earlier changes, readings and uploads of this leaf, and the
    /// leaf has the changes of the member. If the member reaches a majority, the uploads have left
    /// the device by then. The leaf also syncs without this call.
    ///
    /// # Errors
    /// [`LeafError::NotSynced`] after the timeout, or [`LeafError::Denied`]. After a sync:
    /// [`LeafError::TooManyKeys`], [`LeafError::Damaged`], [`LeafError::Refused`],
    /// [`LeafError::Blocked`], [`LeafError::Oversized`], [`LeafError::RefusedLog`], or [`LeafError::RefusedUpload`].
    pub fn sync(&self, timeout: Duration) -> Result<(), LeafError> {
        let mut state = self.shared.lock();
        let last = state.core.replica.waiting().next_back();
        let ends = state.device.readings.ends();
        let uploads_end = state.device.uploads.begin_sync();
        state.core.refresh();
        state.core.retry_blocked();
        state.contact.callers += 1;
        let denial = state.contact.denial.take();
        state.contact.has_too_many_keys = false;
        drop(state);
        self.shared.wake();
        let is_synced = |it: &State| {
            let is_waiting = last.is_some_and(|last| it.core.replica.is_waiting_up_to(last));
            let is_compared = it.core.is_current() || it.contact.has_too_many_keys;
            is_compared && (!is_waiting || it.core.is_stuck())
        };
        let has_sent = |it: &State| it.device.readings.has_sent(&ends);
        let mut state = self.shared.wait(timeout, |it| {
            let has_uploaded = || it.device.uploads.awaited(uploads_end).is_none();
            let is_done = is_synced(it) && has_sent(it) && has_uploaded();
            is_done || it.contact.denial.is_some() || self.is_cancelled()
        });
        state.contact.callers -= 1;
        // The device may be switched off or imaged next.
        state.save_confirmations();
        let denial = state
            .contact
            .denial
            .or(denial)
            .filter(|_| !state.core.is_connected());
        let refused = state.core.replica.refused().len();
        match (denial, refused) {
            (Some(denial), _) => Err(LeafError::Denied(denial)),
            _ if !is_synced(&state) => Err(LeafError::NotSynced(delay_of(&state))),
            _ if !has_sent(&state) => Err(LeafError::NotSynced(state.device_delay())),
            _ if let Some(key) = state.device.uploads.awaited(uploads_end) => {
                Err(LeafError::NotSynced(state.upload_delay(key)))
            }
            _ if state.contact.has_too_many_keys => Err(LeafError::TooManyKeys),
            _ if let Some(copy) = state.device.uploads.damaged.take() => {
                Err(LeafError::Damaged(copy))
            }
            _ if let Some(store) = state.store.as_mut().filter(|it| it.is_damaged) => {
                store.is_damaged = false;
                Err(LeafError::Damaged(store.folder.join(DAMAGED)))
            }
            (None, 0) if let Some(reason) = state.core.replica.obstacle() => {
                Err(LeafError::Blocked(reason))
            }
            (None, 0) if let Some(log) = state.device.readings.refused().next() => {
                Err(LeafError::RefusedLog(log.to_string()))
            }
            (None, 0) if let Some((key, reason)) = state.device.uploads.refused() => {
                Err(LeafError::RefusedUpload(key.to_string(), reason))
            }
            (None, 0) => state
                .core
                .oversized()
                .first()
                .map_or(Ok(()), |key| Err(LeafError::Oversized(key.to_string()))),
            (None, refused) => Err(LeafError::Refused(refused)),
        }
    }

    /// Returns whether a member serves the leaf now. A silent failure shows after about a minute.
    pub fn is_connected(&self) -> bool {
        self.shared.lock().core.is_connected()
    }

    /// Returns the state of the sync.
    pub fn status(&self) -> LeafStatus {
        let state = self.shared.lock();
        let State {
            core,
            contact,
            store,
            ..
        } = &*state;
        let (report, readings) = (state.report(), &state.device.readings);
        LeafStatus {
            readings_waiting: report.readings_waiting,
            readings_held: readings.held(),
            readings_dropped: report.readings_dropped,
            refused_logs: readings.refused().map(ToString::to_string).collect(),
            near_limits: report.near_limits().collect(),
            cloned_from: state.device.guard.original,
            blocked: core.replica.obstacle(),
            uploads_waiting: state.device.uploads.len(),
            member: contact.member.clone(),
            is_current: core.is_current(),
            waiting: core.replica.waiting().count(),
            held: core.replica.held(),
            refused: core.replica.refused().len(),
            oversized: core.oversized().iter().map(ToString::to_string).collect(),
            problem: contact
                .store_problem
                .clone()
                .or_else(|| {
                    contact
                        .has_too_many_keys
                        .then(|| LeafError::TooManyKeys.to_string())
                })
                .or_else(|| contact.problem.clone()),
            damaged: store
                .as_ref()
                .map(|it| it.folder.join(DAMAGED))
                .filter(|it| it.exists()),
        }
    }

    /// Returns the changes that were rolled back. They stay until they are [dismissed](Self::dismiss).
    pub fn refused(&self) -> Vec<RefusedChange> {
        self.shared.lock().core.replica.refused().cloned().collect()
    }

    /// Deletes the refused change with this number.
    ///
    /// # Errors
    /// [`LeafError::Io`]. The change may then return after a restart.
    pub fn dismiss(&self, number: u64) -> Result<(), LeafError> {
        let mut state = self.shared.lock();
        state.core.replica.record(Record::Dismissed(number));
        state.save()
    }
}

pub(crate) fn delay_of(State { core, contact, .. }: &State) -> String {
    contact.problem.clone().unwrap_or_else(|| {
        match (core.is_connected(), core.is_current()) {
            (false, _) => "no member has answered so far",
            _ if core.waits_for_upgrade() => "its member takes no transactions: upgrade the members",
            (true, true) => "its changes wait for the network, or for the rate or quota of its ticket",
            (true, false) => "the connection is slow or has just failed, or the member cannot list all of its keys",
        }
        .into()
    })
}

impl Deref for Leaf {
    type Target = Keys;

    fn deref(&self) -> &Keys {
        &self.keys
    }
}
