//! The state that the handles of a leaf share with its thread.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::ThreadId;
use std::time::{Duration, SystemTime};

use meshwork_crdt::Op;
use meshwork_leaf_core::internals::tagged;
use meshwork_leaf_core::{
    Denial, DeviceClocks, DeviceReport, ID_PLACEHOLDER, KEYS_MAX, LeafCore, LeafLimit, NAME_LABEL,
    QueuedChange, Record, RejectChange, fill, prefixes_of, segment,
};
use meshwork_sync::{Key, Right};

use crate::channel::random;
use crate::device::Device;
use crate::error::LeafError;
use crate::parts::PartsFile;
use crate::platform::uptime;
use crate::store::{Header, Store};

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) state: Mutex<State>,
    /// Wakes the callers that wait for a change of the state.
    pub(crate) changed: Condvar,
    /// Wakes the thread while it waits for its socket.
    pub(crate) waker: mio::Waker,
    /// Held during a download.
    pub(crate) downloading: Mutex<PartsFile>,
    /// Held while a file is copied for an upload.
    pub(crate) spooling: Mutex<()>,
    /// The threads with a transaction, in their order. The first one runs.
    pub(crate) transacting: (Mutex<Vec<ThreadId>>, Condvar),
}

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) core: LeafCore,
    pub(crate) device: Device,
    pub(crate) header: Header,
    /// `None` after the leaf was closed.
    pub(crate) store: Option<Store>,
    /// The [`uptime`] at the start.
    pub(crate) opened: Duration,
    pub(crate) contact: Contact,
    /// The place of each watch, and the keys that it has yet to report.
    pub(crate) watches: BTreeMap<u64, (Place, BTreeSet<Key>)>,
}

/// The result of the latest attempts to sync.
#[derive(Debug, Default)]
pub(crate) struct Contact {
    pub(crate) member: Option<String>,
    pub(crate) problem: Option<String>,
    pub(crate) store_problem: Option<String>,
    /// The answer of the members after all of them were tried.
    pub(crate) denial: Option<Denial>,
    /// Whether the last comparison has failed, because the grants cover too many keys.
    pub(crate) has_too_many_keys: bool,
    /// The number of callers that wait for a sync. They shorten the pause between attempts.
    pub(crate) callers: usize,
    pub(crate) outage: Outage,
    pub(crate) last_attempt: LastAttempt,
}

/// The round of attempts for which a closing leaf waits. An earlier round may have begun before the
/// network was up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LastAttempt {
    /// The leaf is not closing.
    #[default]
    None,
    /// The next round begins without a pause.
    Due,
    Begun,
    /// A whole round has reached no member.
    Failed,
}

/// Limits the log to one warning for each time without a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Outage {
    /// A member has served the leaf in the present round of attempts.
    Ended,
    #[default]
    Unreported,
    Reported,
}

/// A key or a prefix. It is resolved for each call, because ids and labels change.
#[derive(Clone, Debug, Default)]
pub(crate) struct Place {
    pub(crate) is_own: bool,
    pub(crate) text: String,
}

impl Place {
    pub(crate) fn join(&self, name: &str) -> Self {
        Self {
            is_own: self.is_own,
            text: format!("{}{name}", self.text),
        }
    }

    pub(crate) fn resolve(&self, state: &State) -> Result<String, LeafError> {
        let (replica, labels) = (&state.core.replica, &state.device.terms.known.labels);
        let writable = replica
            .grants()
            .iter()
            .filter(|it| it.right == Right::Write);
        let prefixes = writable
            .flat_map(|it| &it.within)
            .map(|it| text_of(&it.namespace, &it.name));
        let find = |part: &str| prefixes.clone().find(|it| it.contains(part));
        let named = || find(&format!("/{}/", segment(labels.get(NAME_LABEL)?)));
        let begin = match self.is_own {
            true => find(ID_PLACEHOLDER)
                .or_else(named)
                .ok_or(LeafError::NoOwnKeys)?,
            false => String::new(),
        };
        let id = replica.identity().id.to_string();
        Ok((begin + &fill(&self.text, labels)).replace(ID_PLACEHOLDER, &id))
    }
}

pub(crate) fn text_of(namespace: &str, name: &[u8]) -> String {
    format!("{namespace}/{}", String::from_utf8_lossy(name))
}

impl Shared {
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until a condition holds, the leaf is closed, or the time has passed.
    pub(crate) fn wait(
        &self,
        time: Duration,
        mut holds: impl FnMut(&State) -> bool,
    ) -> MutexGuard<'_, State> {
        let waited = self
            .changed
            .wait_timeout_while(self.lock(), time, |it| it.store.is_some() && !holds(it));
        waited.unwrap_or_else(PoisonError::into_inner).0
    }

    pub(crate) fn wake(&self) {
        self.changed.notify_all();
        // If this fails, the next heartbeat wakes the thread.
        drop(self.waker.wake());
    }
}

impl State {
    pub(crate) fn now_ms(&self) -> u64 {
        uptime()
            .saturating_sub(self.opened)
            .as_millis()
            .try_into()
            .unwrap_or(u64::MAX)
    }

    pub(crate) fn clocks(&self) -> DeviceClocks {
        let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        DeviceClocks {
            now_ms: self.now_ms(),
            wall_ms: wall.as_millis().try_into().unwrap_or_default(),
        }
    }

    pub(crate) fn look_at_clock(&mut self) {
        if self.store.is_some() {
            let clocks = self.clocks();
            self.device.readings.look_at_clock(clocks);
        }
    }

    /// Returns the folder of a leaf that is still open.
    pub(crate) fn folder(&self) -> Result<PathBuf, LeafError> {
        Ok(self.store.as_ref().ok_or(LeafError::Closed)?.folder.clone())
    }

    pub(crate) fn report(&self) -> DeviceReport {
        let now_ms = self.now_ms();
        let mut report = self.device.readings.report(now_ms);
        let disk = self.contact.store_problem.as_ref().map(|_| LeafLimit::Disk);
        let uploads = self.device.uploads.near_limits();
        for limit in self.core.near_limits(now_ms).chain(disk).chain(uploads) {
            report.limits |= limit.bit();
        }
        report
    }

    /// Returns the reason why readings or a download wait.
    pub(crate) fn device_delay(&self) -> String {
        self.contact.problem.clone().unwrap_or_else(|| {
            match (
                self.core.is_connected(),
                self.device.readings.is_connected(),
            ) {
                (false, _) => "no member has answered so far",
                (true, false) => {
                    "its member serves neither readings nor files: upgrade the members"
                }
                (true, true) => {
                    "the data waits for the network, or for the rate or quota of its ticket"
                }
            }
            .into()
        })
    }

    /// Returns the reason why an upload waits.
    pub(crate) fn upload_delay(&self, key: &Key) -> String {
        if !self.device.readings.is_connected() {
            return self.device_delay();
        }
        let delay = self.device.uploads.delay_of(key, self.now_ms());
        format!("the upload of {key} {delay}")
    }

    /// Returns a key that the leaf replicates.
    pub(crate) fn key(&self, place: &Place) -> Result<Key, LeafError> {
        let (text, replica) = (place.resolve(self)?, &self.core.replica);
        let key = Key::parse(&text)?;
        let is_granted = prefixes_of(replica.grants(), replica.identity().id)
            .iter()
            .any(|it| it.covers(&key));
        is_granted.then_some(key).ok_or(LeafError::NotAllowed(text))
    }

    pub(crate) fn object(&self, key: &Key) -> Option<&meshwork_crdt::Object> {
        let DeviceClocks { now_ms, wall_ms } = self.clocks();
        self.core.unexpired(key, now_ms, wall_ms)
    }

    /// Returns the keys with a value that begin with a text.
    pub(crate) fn keys(&self, begin: &str) -> BTreeSet<Key> {
        let replica = &self.core.replica;
        let prefixes = begin.parse().map_or_else(
            |_| prefixes_of(replica.grants(), replica.identity().id),
            |it| vec![it],
        );
        let keys = prefixes.iter().flat_map(|it| replica.keys(it));
        keys.filter(|it| begins(it, begin) && self.object(it).is_some())
            .cloned()
            .collect()
    }

    pub(crate) fn write(&mut self, key: &Key, operations: Vec<Op>) -> Result<u64, LeafError> {
        let change = self.prepare(key, operations)?;
        let number = change.number();
        self.append(vec![Record::Queued(change)]).map(|()| number)
    }

    pub(crate) fn prepare(
        &mut self,
        key: &Key,
        operations: Vec<Op>,
    ) -> Result<QueuedChange, LeafError> {
        let replica = &self.core.replica;
        if replica.keys_len() >= KEYS_MAX && replica.get(key).is_none() {
            return Err(LeafError::TooManyKeys);
        }
        let DeviceClocks { now_ms, wall_ms } = self.clocks();
        self.core.review_run(self.clocks(), u64::MAX);
        let hlc = self.core.timestamp(key, now_ms, wall_ms);
        self.core
            .replica
            .prepare(key.clone(), operations, hlc)
            .map_err(|error| match error {
                RejectChange::NotAllowed => LeafError::NotAllowed(key.to_string()),
                RejectChange::QueueFull => LeafError::QueueFull,
                RejectChange::TooLarge => LeafError::TooLarge,
                RejectChange::Unsupported => LeafError::Unsupported,
                RejectChange::Apply(error) => error.into(),
            })
    }

    /// Stores records, all or none, and then applies them.
    pub(crate) fn append(&mut self, records: Vec<Record>) -> Result<(), LeafError> {
        self.save()?;
        let store = self.store.as_mut().ok_or(LeafError::Closed)?;
        let tag = random().map_err(|it| LeafError::Io(store.folder.clone(), it))?;
        let records = tagged(records, u32::from_le_bytes(tag));
        store
            .append(&records)
            .map_err(|it| LeafError::Io(store.folder.clone(), it))?;
        records
            .into_iter()
            .for_each(|it| self.core.replica.apply(it));
        store.note_queue(&self.core.replica);
        self.report_changes();
        Ok(())
    }

    pub(crate) fn save(&mut self) -> Result<(), LeafError> {
        self.report_changes();
        let store = self.store.as_mut().ok_or(LeafError::Closed)?;
        let saved = store.save(&self.header, &mut self.core.replica);
        let saved = saved.map_err(|error| LeafError::Io(store.folder.clone(), error));
        self.contact.store_problem = saved.as_ref().err().map(LeafError::to_string);
        saved
    }

    /// Stores the confirmations that wait for a later write. A failure only repeats their uploads.
    pub(crate) fn save_confirmations(&mut self) {
        if let Some(store) = &mut self.store {
            drop(store.append(&[]));
            self.device.readings.save_progress();
        }
    }

    pub(crate) fn report_changes(&mut self) {
        let DeviceClocks { now_ms, wall_ms } = self.clocks();
        self.core.handle_day(self.core.day_ms(now_ms, wall_ms));
        let changed = self.core.take_changed();
        let mut watches = std::mem::take(&mut self.watches);
        for (place, keys) in watches.values_mut() {
            if let Ok(begin) = place.resolve(self) {
                keys.extend(changed.iter().filter(|it| begins(it, &begin)).cloned());
            }
        }
        self.watches = watches;
    }
}

fn begins(key: &Key, begin: &str) -> bool {
    text_of(key.namespace(), key.name()).starts_with(begin)
}
