//! Keeps the [ledger](crate::quota::ledger) of quotas equal to the stored objects.

use std::collections::BTreeSet;

use meshwork_dht::Position;

use crate::io::Io;
use crate::key::{Key, Prefix};
use crate::quota::weight::{Weight, register_bytes};
use crate::records;
use crate::storage::objects::{CachedObject, WHOLE_BYTES_MAX, read};
use crate::storage::{Storage, names};
use crate::store::{ReadStore, Space, scan_slots};

/// Number of records that a step of the count reads.
const AT_ONCE: usize = 256;
/// The longest collection that is rewritten after each removal while its account is nearly full.
const REWRITTEN_BYTES_MAX: usize = 1 << 20;

impl CachedObject {
    pub(super) fn weight(&self) -> Weight {
        Weight::of(&self.key, &self.object, || self.encoded_bytes())
    }
}

impl Storage {
    /// Returns the weight of the object at a position. An absent or damaged object has none.
    pub(crate) fn weight_at(&mut self, position: &Position, io: &Io) -> Weight {
        let entry = self.entry(position, io);
        entry.map(CachedObject::weight).unwrap_or_default()
    }

    /// Whether the records of a register consist mostly of values that were replaced.
    pub(crate) fn has_replaced_registers(&self, position: &Position) -> bool {
        let Some(entry) = self.cached(position) else {
            return false;
        };

        let live_bytes = register_bytes(&entry.object);
        live_bytes.is_some_and(|it| entry.encoded_bytes() > 2 * it + WHOLE_BYTES_MAX)
    }

    /// Whether the records of a short collection take room from an account that is nearly full.
    pub(crate) fn has_removals_in_full_account(&self, position: &Position, io: &Io) -> bool {
        let Some(entry) = self.cached(position).filter(|it| it.next_seq > 1) else {
            return false;
        };

        let is_short_collection =
            register_bytes(&entry.object).is_none() && entry.encoded_bytes() <= REWRITTEN_BYTES_MAX;
        let is_nearly_full = |used: Weight, max: i64| used.bytes > max - max / 4;

        is_short_collection
            && io
                .ledger
                .any_account(&entry.key, io.store().bytes_free(), is_nearly_full)
    }

    /// Counts the next objects. Returns the position that it has reached, or `None` at the end.
    pub(crate) fn count_after(
        &self,
        after: Option<Position>,
        io: &mut Io,
    ) -> Result<Option<Position>, ReadStore> {
        let from = after.map(|it| records::object_key(&it, u64::MAX));
        let (mut positions, mut reached) = (BTreeSet::new(), None);
        for (record, value) in
            scan_slots(io.store(), Space::Objects, &[], from.as_deref(), AT_ONCE)?
        {
            let Some((position, seq)) = records::parse_object_key(&record) else {
                continue;
            };
            reached = Some(position);
            let key = value
                .filter(|_| seq == 0)
                .and_then(|it| records::decode(&it).ok());
            if key.is_some_and(|it| io.ledger.covers(&it)) && !self.objects.is_removed(&position) {
                positions.insert(position);
            }
        }
        // Memory is ahead of the store.
        positions.extend(self.objects.in_memory(after, reached).map(|it| it.0));
        for position in &positions {
            if let Some((key, weight)) = self.weigh_at(position, io) {
                io.ledger.count_object(&key, position, weight);
            }
        }
        Ok(reached)
    }

    /// Counts the next keys of a folder that has become an account.
    pub(crate) fn count_folder(&self, io: &mut Io) -> Result<(), ReadStore> {
        let Some((folder, mut count)) = io.ledger.folder_counts.pop_first() else {
            return Ok(());
        };
        let Ok(prefix) = Prefix::parse(&String::from_utf8_lossy(&folder)) else {
            return Ok(());
        };
        if !io.journal.is_durable(count.batch) && io.journal.failure().is_none() {
            io.ledger.folder_counts.insert(folder, count);
            return Ok(());
        }

        // An expired key counts until it is deleted, so the listing gets no time of day.
        let after = count.reached.as_deref();
        let page = names::page(io.store(), 0, Some(&prefix), after, AT_ONCE, |_| true)?;
        let mut keys = count.advance(page.upto);
        let named = page.names.iter().map(|it| Key::new(&prefix.namespace, it));
        keys.extend(named.flatten());

        for key in keys {
            if let Some((_, weight)) = self.weigh_at(&key.position(), io) {
                io.ledger.count_in(&folder, &key, weight);
            }
        }
        if count.reached.is_some() {
            io.ledger.folder_counts.insert(folder, count);
        }
        Ok(())
    }

    /// Weighs an object without loading it into the cache.
    fn weigh_at(&self, position: &Position, io: &Io) -> Option<(Key, Weight)> {
        let weigh = |entry: &CachedObject| (entry.key.clone(), entry.weight());
        if let Some(entry) = self.cached(position) {
            return Some(weigh(entry));
        }
        if self.objects.is_removed(position) {
            return None;
        }
        read(io.store(), position).ok()?.as_ref().map(weigh)
    }
}
