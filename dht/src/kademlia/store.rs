//! The records that a router stores for other nodes.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::{NodeId, Time};

use super::config::Config;
use super::key::RecordKey;
use super::message::Refusal;
use super::output::Provider;

#[derive(Debug, Default)]
pub(super) struct RecordStore {
    records: BTreeMap<(RecordKey, NodeId), StoredRecord>,
    expiries: BTreeSet<(Time, RecordKey, NodeId)>,
    per_provider: BTreeMap<NodeId, usize>,
}

#[derive(Debug)]
struct StoredRecord {
    network: u64,
    expires: Time,
}

impl RecordStore {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn providers(&self, key: RecordKey) -> impl Iterator<Item = Provider> {
        let first = (key, NodeId::from_bytes([0; 32]));
        let last = (key, NodeId::from_bytes([0xff; 32]));

        let records = self.records.range(first..=last);
        records.map(|(&(_, id), &StoredRecord { network, .. })| Provider { id, network })
    }

    /// Stores or renews a record. A renewal succeeds at any bound.
    pub(super) fn insert(
        &mut self,
        now: Time,
        key: RecordKey,
        provider: Provider,
        config: &Config,
    ) -> Result<(), Refusal> {
        let Provider { id, network } = provider;

        if !self.remove(key, id) {
            if self.per_provider.get(&id).copied().unwrap_or(0) >= config.records_per_provider_max {
                return Err(Refusal::TooManyOfProvider);
            }
            if self.providers(key).count() >= config.providers_per_key_max {
                return Err(Refusal::TooManyOfKey);
            }
            if self.records.len() >= config.records_max {
                return Err(Refusal::TooManyRecords);
            }
        }

        let expires = now + config.record_lifetime;
        let record = StoredRecord { network, expires };
        self.records.insert((key, id), record);
        self.expiries.insert((expires, key, id));
        *self.per_provider.entry(id).or_default() += 1;
        Ok(())
    }

    /// Removes a record. Returns whether it existed.
    pub(super) fn remove(&mut self, key: RecordKey, provider: NodeId) -> bool {
        let Some(record) = self.records.remove(&(key, provider)) else {
            return false;
        };

        self.expiries.remove(&(record.expires, key, provider));
        match self.per_provider.get_mut(&provider) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.per_provider.remove(&provider),
        }
        true
    }

    pub(super) fn expire(&mut self, now: Time) {
        while let Some(&(_, key, provider)) = self.expiries.first().filter(|it| it.0 <= now) {
            self.remove(key, provider);
        }
    }

    pub(super) fn next_expiry(&self) -> Option<Time> {
        self.expiries.first().map(|(expires, ..)| *expires)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bound_refuses_new_records_but_no_renewal() {
        let config = Config {
            records_per_provider_max: 2,
            providers_per_key_max: 2,
            records_max: 4,
            ..Config::default()
        };
        let mut store = RecordStore::default();
        let mut insert = |key: u8, provider: u8| {
            let id = NodeId::from_bytes([provider; 32]);
            let key = RecordKey::from_bytes([key; 32]);
            store.insert(Time::ZERO, key, Provider { id, network: 0 }, &config)
        };

        assert_eq!(insert(1, 0), Ok(()));
        assert_eq!(insert(2, 0), Ok(()));
        assert_eq!(insert(3, 0), Err(Refusal::TooManyOfProvider));
        assert_eq!(insert(1, 255), Ok(()));
        assert_eq!(insert(1, 7), Err(Refusal::TooManyOfKey));
        assert_eq!(insert(3, 7), Ok(()));
        assert_eq!(insert(4, 8), Err(Refusal::TooManyRecords));
        assert_eq!(insert(1, 0), Ok(()));
        assert_eq!(store.len(), 4);

        store.expire(Time::ZERO + config.record_lifetime);
        assert_eq!(store.len(), 0);
        assert_eq!(store.next_expiry(), None);
        assert!(store.per_provider.is_empty());
    }
}
