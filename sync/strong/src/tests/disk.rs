//! Logs with a torn or damaged end.
//!
//! A voter continues without the batch that the disk had not confirmed, and reports any greater
//! loss.

use std::sync::Arc;
use std::time::Duration;

use meshwork_membership::Time;
use meshwork_sync::internals::MemoryStore;
use meshwork_sync::{Batch, Space, Store, StoreFailure};

use super::group::{create, group, put};
use super::net::ms;
use crate::internals::sole_voter;
use crate::log::Log;
use crate::records::{Blob, Body, LogEntry, encode, entry_key, part_key};
use crate::strong::{Strong, StrongOutput};

fn last(strong: &Strong) -> u64 {
    strong.group().map_or(0, |group| group.log().last())
}

/// A disk that can be full at a flush. It keeps the refused batches, and they become visible when
/// the storage thread opens the engine again for the next batch.
#[derive(Default)]
struct Disk {
    store: Arc<MemoryStore>,
    is_full_once: bool,
    kept: Vec<Arc<Batch>>,
}

impl Disk {
    fn commit(&mut self, batches: &[Arc<Batch>]) -> bool {
        self.kept.extend_from_slice(batches);
        if std::mem::take(&mut self.is_full_once) {
            return false;
        }
        self.kept.drain(..).for_each(|it| self.store.commit(&it));
        true
    }
}

/// Runs for a while with one flush for all waiting batches. Returns the number of batches that the
/// disk refused.
fn run(strong: &mut Strong, disk: &mut Disk, now: &mut Time, lasts: Duration) -> usize {
    let (until, mut refused) = (*now + lasts, 0);
    loop {
        let mut waiting = Vec::new();
        while let Some(output) = strong.poll_output() {
            if let StrongOutput::Store(stored, batch) = output {
                waiting.push((stored, batch));
            }
        }
        let (stored, batches): (Vec<_>, Vec<_>) = waiting.into_iter().unzip();
        if batches.is_empty() {
            *now = strong.poll_timeout().unwrap().max(*now);
            if *now > until {
                return refused;
            }
            strong.handle_timeout(*now);
        } else if disk.commit(&batches) {
            stored
                .into_iter()
                .for_each(|stored| strong.handle_stored(*now, stored));
        } else {
            refused += batches.len();
            strong.handle_store_failed(*now, &StoreFailure::Full);
        }
    }
}

/// The disk has kept the batches that it refused. If the group continued without them, the next
/// start would find them after the end of the log.
#[test]
fn what_a_full_disk_kept_is_known_before_the_group_goes_on() {
    let mut disk = Disk::default();
    let store: Arc<dyn Store + Send + Sync> = disk.store.clone();
    let mut now = Time::ZERO;
    let mut strong = Strong::open(sole_voter(), Arc::clone(&store), now);
    strong.request(now, 1, create("a"), ms(5_000));
    run(&mut strong, &mut disk, &mut now, ms(3_000));
    for id in 2..6 {
        // Each write gets an entry of its own, and the first one is in progress when the second
        // arrives.
        strong.request(now, id, put("a/a", &[0; 400 << 10]), ms(5_000));
    }
    disk.is_full_once = true;
    let refused = run(&mut strong, &mut disk, &mut now, ms(10));
    assert!(refused > 1, "{refused}");
    assert!(strong.group().is_none());
    while strong.group().is_none() {
        run(&mut strong, &mut disk, &mut now, ms(100));
    }
    for _ in 0..10 {
        let found = Log::open(&store).unwrap().unwrap();
        assert_eq!(found.last(), last(&strong));
        run(&mut strong, &mut disk, &mut now, ms(100));
    }
}

/// The store is in a state that release 0.1.0 could leave.
#[test]
fn entries_behind_a_log_s_end_are_removed_when_it_is_opened() {
    let mut disk = Disk::default();
    let store: Arc<dyn Store + Send + Sync> = disk.store.clone();
    let mut now = Time::ZERO;
    let mut strong = Strong::open(sole_voter(), Arc::clone(&store), now);
    strong.request(now, 1, create("a"), ms(5_000));
    run(&mut strong, &mut disk, &mut now, ms(3_000));
    let end = last(&strong);
    let mut batch = Batch::default();
    for index in end + 1..end + 400 {
        let old = LogEntry {
            term: 0,
            body: Body::Commands(Blob::default()),
        };
        batch.put(Space::Strong, entry_key(index), encode(&old));
    }
    // The store also contains parts of a snapshot that was never completed.
    batch.put(Space::Strong, part_key(end + 7, 0), [1; 9]);
    assert!(disk.commit(&[Arc::new(batch)]));
    let mut strong = Strong::open(sole_voter(), Arc::clone(&store), now);
    assert_eq!(strong.group().unwrap().log().base().index, 1);
    assert!(last(&strong) < end + 10, "{}", last(&strong));
    run(&mut strong, &mut disk, &mut now, ms(3_000));
    let left = store.scan(Space::Strong, b"e", None, 1_000).unwrap();
    assert_eq!(left.len() as u64, last(&strong) - 1);
    let parts = store.scan(Space::Strong, b"p", None, 1_000).unwrap();
    assert_eq!(parts.len(), 1);
}

/// The tests of the store check that each flipped bit makes a record damaged.
#[test]
fn damage_to_the_last_two_records_counts() {
    let mut net = group(62, 3);
    for n in 0..3 {
        net.get(0, put(&format!("a/{n}"), b"1")).unwrap();
    }
    net.run_for(ms(1_000));
    let last = net.group(0).unwrap().log().last();
    for index in [last - 1, last] {
        let store = MemoryStore::clone(&net.hosts[0].engine);
        assert!(store.damage(Space::Strong, &entry_key(index)));
        let strong = net.opened(0, store);
        let out = strong.out().expect("damage is found");
        assert!(out.contains("join again with an empty folder"), "{out}");
        assert!(strong.group().is_none());
    }
}

/// A missing record between others is damage too. At the end of the log, it is a write that the
/// disk had not confirmed.
#[test]
fn a_record_that_is_missing_counts() {
    let mut net = group(63, 3);
    for n in 0..3 {
        net.get(0, put(&format!("a/{n}"), b"1")).unwrap();
    }
    net.run_for(ms(1_000));
    let last = net.group(0).unwrap().log().last();
    let mut batch = meshwork_sync::Batch::default();
    batch.delete(Space::Strong, entry_key(last - 1));
    net.hosts[0].engine.commit(&batch);
    assert!(net.reopened(0).out().is_some());
}
