use std::sync::atomic::Ordering;

use meshwork_crdt::{Dot, Hlc, Merges, Op, ReplicaId, Stamp};

use super::*;

use crate::output::Output;
use crate::storage::packing::Packing;
use crate::tests::Disk;

impl Disk {
    /// Applies all batches of the journal to this disk.
    fn flush(&self, journal: &mut Journal) {
        while let Some(Output::Store { id, batch }) = journal.next_batch() {
            self.records.commit(&batch);
            journal.stored(id);
        }
    }

    fn len(&self) -> usize {
        self.records.map(Space::Objects, |_, _| ()).len()
    }
}

fn key() -> Key {
    Key::parse("notes/today").unwrap()
}

fn insert(counter: u64, bytes: usize) -> Object {
    let stamp = Stamp {
        dot: Dot::new(ReplicaId::from_bytes([1; 8]), counter),
        claim_after: None,
        hlc: Hlc::default(),
    };
    let mut element = counter.to_be_bytes().to_vec();
    element.resize(bytes, 0);
    Object::new()
        .apply(&stamp, &Op::Insert(element), &Merges::default())
        .unwrap()
}

fn objects() -> Objects {
    Objects::new(ReplicaId::from_bytes([1; 8]), 1 << 20)
}

fn merged(disk: &Disk, deltas: impl IntoIterator<Item = Object>) -> (Objects, Journal) {
    let (mut objects, mut journal) = (objects(), Journal::new());
    for delta in deltas {
        let applied = objects.merge(disk, &mut journal, &key(), &delta, None);
        assert!(applied.unwrap().changed());
    }
    disk.flush(&mut journal);
    objects.stored(&journal);
    (objects, journal)
}

#[test]
fn a_large_object_is_appended_to_and_reads_back_whole() {
    let disk = Disk::default();
    merged(&disk, (1..=40).map(|n| insert(n, 200)));
    assert!(disk.len() > 1, "deltas are appended");
    let mut again = objects();
    let entry = again.load(&disk, &Journal::new(), &key().position());
    let set = entry.unwrap().unwrap().object.clone();
    assert_eq!(set.as_set().unwrap().len(), 40);
}

#[test]
fn a_larger_base_takes_more_deltas_before_it_is_rewritten() {
    let (disk, mut whole) = (Disk::default(), Object::new());
    (1..=100).for_each(|n| whole.join(&insert(n, 20_000)));
    let mut deltas = vec![whole.clone()];
    for n in 101..10_100_u64 {
        let op = match n % 100 {
            0 => Op::Remove((n - 70).to_be_bytes().into()),
            _ => Op::Insert(n.to_be_bytes().into()),
        };
        deltas.push(crate::tests::delta(&whole, (1, n), &op));
        whole.join(deltas.last().unwrap());
    }
    merged(&disk, deltas);
    assert_eq!(disk.len(), 10_000);
    assert_eq!(
        *read(&disk, &key().position()).unwrap().unwrap().object,
        whole
    );
}

#[test]
fn a_new_key_is_sought_in_the_store_once_and_is_found_after_its_eviction() {
    let (disk, mut objects, mut journal) = (Disk::default(), objects(), Journal::new());
    let position = key().position();
    assert!(objects.load(&disk, &journal, &position).unwrap().is_none());
    let applied = objects.merge(&disk, &mut journal, &key(), &insert(1, 8), None);
    assert!(applied.unwrap().changed());
    assert_eq!(disk.gets.load(Ordering::Relaxed), 1);
    disk.flush(&mut journal);
    objects.clear_cache(&journal);
    assert!(objects.load(&disk, &journal, &position).unwrap().is_some());
}

#[test]
fn what_the_disk_has_not_taken_yet_stays_in_memory() {
    let disk = Disk::default();
    let (mut objects, mut journal) = merged(&disk, [insert(1, 9)]);
    let other = Key::parse("notes/tomorrow").unwrap();
    let applied = objects.merge(&disk, &mut journal, &other, &insert(2, 9), None);
    assert!(applied.is_ok());
    objects.clear_cache(&journal);
    let held = |objects: &Objects| -> Vec<Position> {
        let held = objects.in_memory(None, None);
        held.map(|(position, _)| position).collect()
    };
    assert_eq!(held(&objects), [other.position()]);
    for key in [key(), other] {
        let entry = objects.load(&disk, &journal, &key.position());
        assert!(entry.unwrap().is_some(), "{key}");
    }
    disk.flush(&mut journal);
    objects.clear_cache(&journal);
    assert!(held(&objects).is_empty() && objects.bytes == 0 && objects.by_use.is_empty());
}

#[test]
fn a_removed_object_is_gone_before_the_store_knows_and_can_be_written_anew() {
    let disk = Disk::default();
    let (mut objects, mut journal) = merged(&disk, (1..=40).map(|n| insert(n, 200)));
    let position = key().position();
    let digest = objects.remove(&disk, &mut journal, &position).unwrap();
    assert!(digest.is_some());
    assert!(disk.len() > 1, "nothing is deleted yet");
    assert!(objects.load(&disk, &journal, &position).unwrap().is_none());
    let delta = insert(50, 9);
    let applied = objects.merge(&disk, &mut journal, &key(), &delta, None);
    assert_eq!(applied.unwrap().before, None);
    disk.flush(&mut journal);
    objects.stored(&journal);
    assert_eq!(disk.len(), 1);
    let mut again = self::objects();
    let entry = again.load(&disk, &journal, &position).unwrap().unwrap();
    assert_eq!(*entry.object, delta);
}

#[test]
fn a_damaged_object_is_an_error_until_a_merge_makes_it_whole() {
    let disk = Disk::default();
    merged(&disk, (1..=40).map(|n| insert(n, 200)));
    let position = key().position();
    let keys = disk.records.map(Space::Objects, |key, _| key.to_vec());
    disk.records.damage(Space::Objects, keys.last().unwrap());
    let (mut objects, mut journal) = (objects(), Journal::new());
    let loaded = objects.load(&disk, &journal, &position).map(|_| ());
    assert!(matches!(loaded, Err(ReadStore::Damaged { .. })));
    let applied = objects
        .merge(&disk, &mut journal, &key(), &insert(1, 200), None)
        .unwrap();
    assert!(applied.damaged);
    disk.flush(&mut journal);
    assert_eq!(disk.len(), 1, "the records behind the damage are gone");
}

#[test]
fn reads_alone_keep_the_cache_within_its_bound() {
    let disk = Disk::default();
    let (mut writer, mut journal) = (objects(), Journal::new());
    let keys: Vec<Key> = (0..50u8).map(|n| Key::new("n", &[n]).unwrap()).collect();
    for key in &keys {
        let applied = writer.merge(&disk, &mut journal, key, &insert(1, 1_000), None);
        assert!(applied.is_ok());
    }
    disk.flush(&mut journal);
    let mut objects = Objects::new(ReplicaId::from_bytes([1; 8]), 5_000);
    for key in &keys {
        let entry = objects.load(&disk, &journal, &key.position()).unwrap();
        assert!(entry.is_some());
        assert!(objects.bytes <= 5_000 + 1_200, "{}", objects.bytes);
    }
}

#[test]
fn an_idle_node_drops_its_cache_after_removals_but_not_after_evictions() {
    let (mut objects, journal, mut packing) = (objects(), Journal::new(), Packing::default());
    for removes in [false, true] {
        for number in 0..8_000_u32 {
            let key = Key::new("n", &number.to_be_bytes()).unwrap();
            objects.insert(key.position(), CachedObject::absent(key.clone()));
            objects.evict(&journal);
            if removes {
                objects.forget(&key.position());
            }
        }
        assert!(objects.left > 5_000);
        assert!(!packing.is_due(objects.left, objects.evicted), "busy");
        assert_eq!(packing.is_due(objects.left, objects.evicted), removes);
    }
}

#[test]
fn files_take_only_a_part_of_a_large_cache() {
    let cached = |begin: &[u8]| {
        let (disk, mut journal) = (Disk::default(), Journal::new());
        let mut objects = Objects::new(ReplicaId::from_bytes([1; 8]), 1 << 30);
        for counter in 1..=40 {
            let stamp = Stamp {
                dot: Dot::new(ReplicaId::from_bytes([1; 8]), counter),
                claim_after: None,
                hlc: Hlc::default(),
            };
            let put = Op::Put([begin, &vec![0; 1 << 20]].concat());
            let delta = Object::new().apply(&stamp, &put, &Merges::default());
            let key = Key::new("n", &counter.to_be_bytes()).unwrap();
            let applied = objects.merge(&disk, &mut journal, &key, &delta.unwrap(), None);
            assert!(applied.is_ok());
            disk.flush(&mut journal);
            objects.stored(&journal);
        }
        objects.entries.len()
    };
    assert_eq!((cached(b"text"), cached(&FILE_MARK)), (40, 31));
}
