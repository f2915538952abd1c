//! The sums that this store has continued since it last heard a peer.
//!
//! After a rollback, both histories have added to the same sum. Its amount at the fork, the *base*,
//! must count once. The bases stay in memory while a peer is connected, and end with its next message.

use std::collections::BTreeMap;

use meshwork_crdt::{Limits, Object};
use meshwork_dht::Position;

use crate::io::Io;
use crate::records::{self, meta};
use crate::store::{ReadStore, Space, Store, readable_records};

#[derive(Debug, Default)]
pub(crate) struct SumBases {
    /// The encoded bases, by their keys and the dots of the writes that have replaced them.
    stored: BTreeMap<(Position, u64), Vec<u8>>,
    recent: Vec<((Position, u64), Object)>,
}

/// A counter without its base is named as doubtful after a rollback.
const BASES_MAX: usize = 16_384;

impl SumBases {
    pub(crate) fn restore(store: &dyn Store) -> Result<Self, ReadStore> {
        let mut bases = Self::default();
        for (key, base) in readable_records(store, Space::Meta, meta::SUM_BASE)? {
            let place = key
                .strip_prefix(meta::SUM_BASE)
                .and_then(records::parse_object_key);
            bases.stored.extend(place.map(|it| (it, base)));
        }
        Ok(bases)
    }

    pub(crate) fn add(&mut self, position: Position, dot: u64, base: Object) {
        if self.stored.len() + self.recent.len() < BASES_MAX {
            self.recent.push(((position, dot), base));
        }
    }

    /// Adds the recent bases to the open batch.
    pub(crate) fn record(&mut self, io: &mut Io) {
        for (place, base) in self.recent.drain(..) {
            let bytes = base.encode();
            io.put_meta(record_key(place), bytes.clone());
            self.stored.insert(place, bytes);
        }
    }

    pub(crate) fn clear(&mut self, io: &mut Io) {
        self.recent.clear();
        while let Some((place, _)) = self.stored.pop_first() {
            io.delete_meta(record_key(place));
        }
    }

    /// Returns the recorded bases that the writes behind a dot have replaced in a key.
    pub(crate) fn behind(&self, position: Position, dot: u64) -> Vec<Object> {
        let bases = self
            .stored
            .range((position, dot + 1)..=(position, u64::MAX));
        bases
            .filter_map(|(_, it)| Object::decode(it, &Limits::LOCAL).ok())
            .collect()
    }
}

fn record_key((position, dot): (Position, u64)) -> Vec<u8> {
    [meta::SUM_BASE, &records::object_key(&position, dot)].concat()
}
