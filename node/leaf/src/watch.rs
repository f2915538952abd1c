//! Reports of changed keys.

use std::sync::Arc;
use std::time::Duration;

use meshwork_crdt::{ApplyOp, Kind, Object};
use serde::de::DeserializeOwned;

use crate::error::LeafError;
use crate::platform::uptime;
use crate::state::{Place, Shared, State, text_of};
use crate::values::from_json;

/// The changes under a prefix, local and remote. The iterator waits, and ends with the leaf.
///
/// A slow reader skips to the latest value of each key. A key that expires is reported as deleted.
#[derive(Debug)]
#[must_use]
pub struct Watch {
    shared: Arc<Shared>,
    number: u64,
    /// The last reported key. Keys take turns, so that a busy one does not hide the others.
    last: Option<meshwork_sync::Key>,
}

/// The present state of a key that has changed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Change {
    /// The whole key, such as `config/interval`.
    pub key: String,
    /// Its values.
    pub object: Object,
}

impl Watch {
    pub(crate) fn new(shared: Arc<Shared>, place: Place) -> Self {
        let mut state = shared.lock();
        state.report_changes();
        let keys = place
            .resolve(&state)
            .map(|it| state.keys(&it))
            .unwrap_or_default();
        let number = state.watches.keys().next_back().map_or(0, |it| it + 1);
        state.watches.insert(number, (place, keys));
        drop(state);
        Self {
            shared,
            number,
            last: None,
        }
    }

    /// Returns the next change, or `None` if there is none within this time.
    pub fn next_timeout(&mut self, timeout: Duration) -> Option<Change> {
        let number = self.number;
        let has_news = |it: &State| it.watches.get(&number).is_some_and(|it| !it.1.is_empty());
        let (end, mut pause) = (uptime().saturating_add(timeout), Duration::ZERO);
        let mut state = loop {
            let mut state = self.shared.wait(pause, has_news);
            state.report_changes();
            let left = end.saturating_sub(uptime());
            if has_news(&state) || left.is_zero() || state.store.is_none() {
                break state;
            }
            let wait_ms = state.core.deadline_wait_ms();
            pause = wait_ms.map_or(left, Duration::from_millis).min(left);
        };
        let (_, keys) = state.watches.get_mut(&self.number)?;
        let later = self
            .last
            .as_ref()
            .and_then(|last| keys.range(last..).find(|it| *it != last));
        let key = self.last.insert(later.or(keys.first())?.clone());
        keys.remove(key);
        let object = state.object(key).cloned().unwrap_or_default();
        Some(Change {
            key: text_of(key.namespace(), key.name()),
            object,
        })
    }
}

impl Iterator for Watch {
    type Item = Change;

    fn next(&mut self) -> Option<Change> {
        self.next_timeout(Duration::MAX)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.shared.lock().watches.remove(&self.number);
    }
}

impl Change {
    /// Reads the value like [`Keys::get`](crate::Keys::get). It is `None` after a deletion.
    ///
    /// # Errors
    /// The value has another type, or another kind than a register.
    pub fn get<T: DeserializeOwned>(&self) -> Result<Option<T>, LeafError> {
        match (self.object.as_register(), self.object.shown_values().next()) {
            (None, Some(found)) => Err(ApplyOp::WrongKind {
                found: found.kind(),
                wanted: Kind::Register,
            }
            .into()),
            _ => self
                .object
                .shown_register()
                .map(|it| from_json(&it))
                .transpose(),
        }
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::{Dot, Draft, Hlc, Merges, Op, ReplicaId, Stamp};
    use meshwork_leaf_core::Record;

    use super::*;

    #[test]
    fn an_offline_watch_reports_a_deadline_and_the_value_stays_stored() {
        let folder = tempfile::tempdir().unwrap();
        let leaf = crate::tests::open(folder.path());
        let (mut watch, key) = (leaf.watch("config/"), "config/a".parse().unwrap());
        let mut state = watch.shared.lock();
        let (empty, merges) = (Object::new(), Merges::default());
        let stamp = Stamp {
            dot: Dot::new(ReplicaId::from_bytes([1; 8]), 1),
            claim_after: None,
            hlc: Hlc::default(),
        };
        let mut draft = Draft::new(&empty, stamp, &merges);
        draft.apply(&Op::Put(b"1".into())).unwrap();
        draft.expire(state.clocks().wall_ms + 300).unwrap();
        let record = Record::Joined(key, draft.into_delta());
        state.core.replica.apply(record);
        drop(state);
        let mut next = || watch.next_timeout(Duration::from_secs(20)).unwrap();
        assert!((0..2).any(|_| next().object.is_empty()));
        let (state, prefix) = (watch.shared.lock(), "config/".parse().unwrap());
        assert!(state.keys("config/").is_empty());
        assert_eq!(state.core.replica.keys(&prefix).count(), 1);
    }
}
