//! Records of names, which make it possible to list keys.
//!
//! Objects are stored in the order of their positions, which are hashes. Each key with a value
//! therefore has a second record under its name. This record is written and deleted in the batch
//! that gives the key a value or removes it. A store without such records, or a copied store,
//! receives them while its index is built.

use std::collections::BTreeSet;

use meshwork_crdt::Object;
use meshwork_dht::Position;
use meshwork_membership::planted::{Bug, planted};

use crate::io::journal::Journal;
use crate::key::{Key, Prefix};
use crate::partitions::PartitionSet;
use crate::records::meta;
use crate::storage::expiries;
use crate::store::{ReadStore, Slot, Space, Store, all_slots, scan_slots};

/// Whether each key with a value has a name record.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Names {
    /// The records of an earlier run are being deleted, and this is the last deleted one.
    Clearing(Vec<u8>),
    /// The records are being written while objects are counted. This lasts until the last of them
    /// is durable, because a listing reads the store.
    Writing,
    /// Every key with a value has its record.
    Whole,
}

/// A page of names in their order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct NamesPage {
    pub(crate) names: Vec<Vec<u8>>,
    /// The name up to which the page is complete. `None` if there are no further names.
    pub(crate) upto: Option<Vec<u8>>,
}

/// Maximum number of names in a page, and in an answer.
pub(crate) const NAMES_MAX: usize = 1_000;

/// Maximum number of names for distant replicas, where each page costs a long round trip.
pub(crate) const DISTANT_NAMES_MAX: usize = 16_384;

/// Size in bytes at which a page of names ends.
const PAGE_BYTES_MAX: usize = 256 << 10;

/// Maximum number of records that are read for a page, so that no listing blocks the node.
const LOOKED_AT_MAX: usize = 4_096;

pub(super) const RECORDS: usize = 512;

impl Names {
    /// Finds out whether the name records of an earlier run are complete. Release 0.1.0 has no name
    /// records, and writes [`meta::COMPLETE`] without the marker that is looked for here.
    pub(super) fn restore(store: &dyn Store) -> Result<Self, ReadStore> {
        let recorded = store.get(Space::Meta, meta::COMPLETE)?;
        let is_whole = recorded.is_some_and(|bytes| {
            let behind = bytes
                .get(1..)
                .map(postcard::take_from_bytes::<PartitionSet>);
            matches!(behind, Some(Ok((_, behind))) if behind == NAMED)
        });
        Ok(match is_whole {
            true => Self::Whole,
            false => Self::Clearing(meta::NAME.to_vec()),
        })
    }

    /// The marker that stands behind the record of complete partitions.
    pub(crate) fn mark(&self) -> &'static [u8] {
        match self {
            Self::Whole => NAMED,
            Self::Clearing(_) | Self::Writing => &[],
        }
    }
}

fn record_key(namespace: &str, name: &[u8]) -> Vec<u8> {
    [meta::NAME, namespace.as_bytes(), &[END], name].concat()
}

/// The marker that says that every key with a value has a name record.
const NAMED: &[u8] = &[1];

/// The byte that ends a namespace in a record's key. Namespaces do not contain it.
const END: u8 = 0;

/// Splits the key of a record into namespace and name.
fn parse(record_key: &[u8]) -> Option<(&str, &[u8])> {
    let rest = record_key.strip_prefix(meta::NAME)?;
    let end = rest.iter().position(|byte| *byte == END)?;
    let (namespace, name) = rest.split_at_checked(end)?;
    Some((core::str::from_utf8(namespace).ok()?, name.get(1..)?))
}

/// Updates the name record of a key after its object has changed or was removed.
pub(crate) fn note(journal: &mut Journal, key: &Key, object: Option<&Object>) {
    let record = record_key(key.namespace(), key.name());
    if let Some(object) = object.filter(|object| object.shows_value()) {
        journal.put(Space::Meta, record, expiries::listed_until(object));
    } else if !planted(Bug::NameStays) {
        journal.delete(Space::Meta, record);
    }
}

/// Whether this store has a value under `key` that has not expired.
pub(crate) fn has_value(store: &dyn Store, key: &Key, day_ms: u64) -> Result<bool, ReadStore> {
    let record = store.get(Space::Meta, &record_key(key.namespace(), key.name()))?;
    Ok(record.is_some_and(|record| !expiries::is_over(Some(&record), day_ms)))
}

/// Returns the names under a prefix, behind `after`, that are `wanted` and have not expired.
/// Without a prefix it returns the namespaces.
pub(crate) fn page(
    store: &dyn Store,
    day_ms: u64,
    prefix: Option<&Prefix>,
    after: Option<&[u8]>,
    names_max: usize,
    wanted: impl Fn(&Key) -> bool,
) -> Result<NamesPage, ReadStore> {
    let Some(Prefix { namespace, name }) = prefix else {
        return namespaces(store, day_ms, after, names_max);
    };
    let (within, mut at) = (
        record_key(namespace, name),
        after.map(|after| record_key(namespace, after)),
    );
    let (mut page, mut bytes, mut looked_at) = (NamesPage::default(), 0, 0);
    loop {
        let records = scan_slots(store, Space::Meta, &within, at.as_deref(), RECORDS)?;
        let Some((last, _)) = records.last() else {
            return Ok(page);
        };
        at = Some(last.clone());
        looked_at += records.len();
        let named = records.iter();
        let named = named.filter_map(|(record, value)| Some((parse(record)?.1, value)));
        for (name, value) in named {
            let is_over = expiries::is_over(value.as_deref(), day_ms);
            if !is_over && Key::new(namespace, name).is_ok_and(|key| wanted(&key)) {
                page.names.push(name.to_vec());
                bytes += name.len();
            }
            if page.names.len() >= names_max || bytes >= PAGE_BYTES_MAX {
                page.upto = Some(name.to_vec());
                return Ok(page);
            }
        }
        if looked_at >= LOOKED_AT_MAX.max(names_max.min(DISTANT_NAMES_MAX)) {
            page.upto = parse(last).map(|(_, name)| name.to_vec());
            return Ok(page);
        }
    }
}

/// Returns the namespaces, without reading all of their names. A namespace is omitted if all of its
/// keys have expired, as far as a few reads can show this.
fn namespaces(
    store: &dyn Store,
    day_ms: u64,
    after: Option<&[u8]>,
    names_max: usize,
) -> Result<NamesPage, ReadStore> {
    let behind = |namespace: &[u8]| [meta::NAME, namespace, &[END + 1]].concat();
    let is_over = |(_, value): &Slot| expiries::is_over(value.as_deref(), day_ms);
    let (mut page, mut at, mut looked_at) = (NamesPage::default(), after.map(behind), 0);
    while page.names.len() < names_max {
        let next = scan_slots(store, Space::Meta, meta::NAME, at.as_deref(), 1)?;
        let Some(first) = next.first() else {
            return Ok(page);
        };
        let Some((namespace, _)) = parse(&first.0) else {
            at = Some(first.0.clone());
            continue;
        };
        at = Some(behind(namespace.as_bytes()));
        if is_over(first) && looked_at < LOOKED_AT_MAX {
            let within = record_key(namespace, &[]);
            let names = scan_slots(store, Space::Meta, &within, None, RECORDS)?;
            looked_at += names.len();
            if names.len() < RECORDS && names.iter().all(is_over) {
                continue;
            }
        }
        page.names.push(namespace.as_bytes().to_vec());
    }
    page.upto = page.names.last().cloned();
    Ok(page)
}

/// Calls `look` with each name record and its key.
fn each(store: &dyn Store, mut look: impl FnMut(Vec<u8>, Key)) -> Result<(), ReadStore> {
    for slot in all_slots(store, Space::Meta, meta::NAME, RECORDS) {
        let (record, _) = slot?;
        let key = parse(&record).and_then(|(space, name)| Key::new(space, name).ok());
        if let Some(key) = key {
            look(record, key);
        }
    }
    Ok(())
}

/// Deletes the name records of keys of which only the positions are known. This reads all names.
pub(super) fn drop_at(
    store: &dyn Store,
    journal: &mut Journal,
    positions: &BTreeSet<Position>,
) -> Result<(), ReadStore> {
    if positions.is_empty() {
        return Ok(());
    }
    each(store, |record, key| {
        if positions.contains(&key.position()) {
            journal.delete(Space::Meta, record);
        }
    })
}

/// Returns all keys that have a name record, for tools that read a store without an engine.
///
/// # Errors
/// [`ReadStore::Engine`] if the store cannot be read.
pub fn stored_names(store: &dyn Store) -> Result<BTreeSet<Key>, ReadStore> {
    let mut keys = BTreeSet::new();
    each(store, |_, key| keys.extend([key]))?;
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records;
    use crate::store::memory::MemoryStore;

    fn store(keys: &[&str]) -> MemoryStore {
        let keys = keys.iter().map(|key| Key::parse(key).unwrap());
        let records = keys.map(|key| (record_key(key.namespace(), key.name()), Vec::new()));
        let other = (b"copy/x".to_vec(), Vec::new());
        MemoryStore::with(Space::Meta, records.chain([other]))
    }

    fn texts(page: &NamesPage) -> Vec<&str> {
        let names = page.names.iter();
        names
            .map(|name| core::str::from_utf8(name).unwrap())
            .collect()
    }

    #[test]
    fn names_come_in_order_and_page_by_page() {
        let store = store(&["notes/b", "notes/a/1", "notes/a", "notes-2/a", "note/z"]);
        let notes = Prefix::parse("notes/").unwrap();
        let first = page(&store, 0, Some(&notes), None, 2, |_| true).unwrap();
        assert_eq!(texts(&first), ["a", "a/1"]);
        assert_eq!(first.upto.as_deref(), Some(&b"a/1"[..]));
        let rest = page(&store, 0, Some(&notes), first.upto.as_deref(), 2, |_| true).unwrap();
        assert_eq!((texts(&rest), &rest.upto), (vec!["b"], &None));
        let begins = Prefix::parse("notes/a").unwrap();
        let wanted = |key: &Key| key.name() != b"a";
        let some = page(&store, 0, Some(&begins), None, 9, wanted).unwrap();
        assert_eq!(texts(&some), ["a/1"]);
    }

    #[test]
    fn names_are_written_anew_after_a_run_of_a_release_that_knows_none() {
        let complete = |behind: &[u8]| {
            let set = PartitionSet::from(&BTreeSet::new());
            let record = [&records::encode(&set), behind].concat();
            MemoryStore::with(Space::Meta, [(meta::COMPLETE.to_vec(), record)])
        };
        let restored = |store: &MemoryStore| Names::restore(store).unwrap();
        assert_eq!(restored(&complete(Names::Whole.mark())), Names::Whole);
        for store in [complete(Names::Writing.mark()), MemoryStore::default()] {
            assert_eq!(restored(&store), Names::Clearing(meta::NAME.to_vec()));
        }
    }

    #[test]
    fn namespaces_are_found_without_reading_all_their_names() {
        let store = store(&["b/1", "b/2", "a/1", "a/2", "a-c/1"]);
        let first = page(&store, 0, None, None, 2, |_| true).unwrap();
        assert_eq!(texts(&first), ["a", "a-c"]);
        let rest = page(&store, 0, None, first.upto.as_deref(), 2, |_| true).unwrap();
        assert_eq!((texts(&rest), &rest.upto), (vec!["b"], &None));
    }

    #[test]
    fn a_namespace_of_which_all_keys_have_expired_is_not_named() {
        let mut batch = crate::Batch::default();
        let store = store(&["a/1", "a/2", "b/1", "b/2", "c/1"]);
        let names = [("a", "1", 5_u64), ("a", "2", 7), ("b", "1", 5)];
        for (namespace, name, until) in names {
            let record = record_key(namespace, name.as_bytes());
            batch.put(Space::Meta, record, until.to_be_bytes());
        }
        store.commit(&batch);
        let named = |now| texts(&page(&store, now, None, None, 9, |_| true).unwrap()).join(" ");
        assert_eq!([4, 6, 7].map(named), ["a b c", "a b c", "b c"]);
    }
}
