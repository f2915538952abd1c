//! The keys of recent transactions, by which sessions recognize a part of a transaction.
//!
//! A member publishes the manifest of a transaction after its checks, and before its first write.
//! The manifest waits for no disk, and travels on both streams that carry changes, so it reaches
//! other members before they report a change. It is not stored: without it, a member passes the
//! changes on singly.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use meshwork_crdt::{Object, ReplicaId};
use meshwork_leaf_core::{LeafId, decode, encode};
use meshwork_membership::Time;
use meshwork_sync::{Key, Published};
use serde::{Deserialize, Serialize};

use super::records::key_of;

/// The order of the fields is the format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct TransactionManifest {
    pub(super) author: LeafId,
    pub(super) replica: ReplicaId,
    pub(super) counters: RangeInclusive<u64>,
    pub(super) keys: Vec<Key>,
}

/// The manifests that a member knows, numbered in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct RecentManifests {
    /// The number of the oldest manifest.
    pub(super) oldest: u64,
    /// Each manifest with its end, which the next reading of the clock sets.
    all: VecDeque<(Arc<TransactionManifest>, Option<Time>)>,
    by_key: BTreeMap<Key, VecDeque<u64>>,
    bytes: usize,
}

/// This also limits the wait for the parts of a transaction, in which 64 kbit/s carry 480 kB.
pub(super) const KEPT_FOR: Duration = Duration::from_mins(1);
/// Further manifests displace the oldest ones.
const BYTES_MAX: usize = 8 << 20;
/// This many of the longest keys fit into a published message.
const KEYS_OF_PIECE: usize = 56;

/// Only administrators may publish under this topic.
pub(super) fn manifest_topic() -> Key {
    key_of("transactions", "")
}

impl TransactionManifest {
    /// Whether the object of a listed key has the changes of this transaction.
    pub(super) fn is_in(&self, object: &Object) -> bool {
        object.version().overlaps(self.replica, &self.counters)
    }

    /// Returns the messages to publish. The pieces of a long manifest share a key, which binds them.
    pub(super) fn messages(mut self) -> Vec<Vec<u8>> {
        let whole = encode(&self);
        if whole.len() <= Published::BYTES_MAX {
            return vec![whole];
        }
        let (shared, others) = (self.keys.pop(), std::mem::take(&mut self.keys));
        Vec::from_iter(others.chunks(KEYS_OF_PIECE).map(|keys| {
            self.keys = keys.iter().chain(&shared).cloned().collect();
            encode(&self)
        }))
    }

    fn weight(&self) -> usize {
        self.keys.iter().map(|it| 256 + 2 * it.name().len()).sum()
    }
}

impl RecentManifests {
    /// Adds a published manifest, unless it is malformed.
    pub(super) fn add(&mut self, message: &[u8]) {
        let is_sound = |it: &TransactionManifest| {
            let has_counters = (1..=*it.counters.end()).contains(it.counters.start());
            has_counters && it.keys.len() > 1 && it.keys.iter().all(|key| key.check().is_ok())
        };
        let Some(manifest) = decode(message).filter(is_sound) else {
            return;
        };
        let number = self.next_number();
        for key in &manifest.keys {
            self.by_key
                .entry(key.clone())
                .or_default()
                .push_back(number);
        }
        self.bytes += manifest.weight();
        self.all.push_back((Arc::new(manifest), None));
        while self.bytes > BYTES_MAX {
            self.drop_oldest();
        }
    }

    pub(super) fn expire(&mut self, now: Time) {
        let undated = self.all.iter_mut().rev().take_while(|it| it.1.is_none());
        undated.for_each(|it| it.1 = Some(now + KEPT_FOR));
        while self.all.front().is_some_and(|it| it.1 <= Some(now)) {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) -> Option<()> {
        let (manifest, _) = self.all.pop_front()?;
        self.oldest += 1;
        self.bytes -= manifest.weight();
        for key in &manifest.keys {
            let numbers = self.by_key.get_mut(key)?;
            numbers.pop_front();
            if numbers.is_empty() {
                self.by_key.remove(key);
            }
        }
        Some(())
    }

    pub(super) fn next_number(&self) -> u64 {
        self.oldest + self.all.len() as u64
    }

    /// Returns the manifests that list a key, with their numbers.
    pub(super) fn of(&self, key: &Key) -> impl Iterator<Item = (u64, &Arc<TransactionManifest>)> {
        self.by_key.get(key).into_iter().flatten().filter_map(|it| {
            let index = usize::try_from(it - self.oldest).ok()?;
            Some((*it, &self.all.get(index)?.0))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_manifests_fit_into_messages_and_leave_by_size_and_age() {
        let key = |it| Key::new(&"n".repeat(64), &[it; Key::NAME_BYTES_MAX]).unwrap();
        let manifest = TransactionManifest {
            author: LeafId::default(),
            replica: LeafId::default().replica(0),
            counters: 1..=256,
            keys: (0..255).map(key).collect(),
        };
        let (messages, mut recent) = (manifest.messages(), RecentManifests::default());
        for message in &messages {
            assert!(message.len() <= Published::BYTES_MAX);
            recent.add(message);
            recent.add(message.split_at(100).0);
        }
        assert!((0..254).all(|it| recent.of(&key(it)).count() == 1));
        assert_eq!(recent.of(&key(254)).count(), messages.len());
        messages
            .iter()
            .cycle()
            .take(100)
            .for_each(|it| recent.add(it));
        recent.expire(Time(0));
        assert!(recent.oldest > 0 && (1..=BYTES_MAX).contains(&recent.bytes));
        recent.expire(Time(0) + KEPT_FOR);
        assert_eq!((recent.bytes, recent.by_key.len()), (0, 0));
    }
}
