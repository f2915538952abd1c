//! Tests of event logs in simulated meshes.
//!
//! The test records each acknowledged append. A projection that collects the values in their order
//! must end with the same list as this record.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_crdt::Op;
use meshwork_node::internals::planted::{NodeBug, with};
use meshwork_node::{EventLog, LogCursor, LogEntry, LogError, Options, Projection, RequestError};
use meshwork_sync::{EntryId, Expires, Key, Lifetime, LostPlace, WriteError};

use crate::queue::secs;
use crate::{Setup, Simulation, World};

type Values = Projection<Vec<u64>, fn(&mut Vec<u64>, &LogEntry)>;

/// A mesh of three machines, and the entries that its stream must have.
struct Writers {
    world: World,
    oracle: BTreeMap<EntryId, u64>,
    expires: Expires,
}

fn key(id: EntryId) -> Key {
    Key::parse(&format!("orders/7/@{id}")).unwrap()
}

impl Writers {
    fn log(&self, machine: usize) -> EventLog {
        let log = self.world.mesh(machine).unwrap().log("orders/7").unwrap();
        log.expiring(self.expires)
    }

    fn pick(&self, below: usize) -> usize {
        usize::try_from(self.world.random() % below as u64).unwrap()
    }

    /// Appends entries on random machines.
    async fn append(&mut self, entries: usize) {
        for _ in 0..entries {
            let value = self.world.random();
            let appended = self.log(self.pick(3)).append(value).await.unwrap();
            assert_eq!(self.oracle.insert(appended.id, value), None);
            self.world.sleep(Duration::from_millis(value % 40)).await;
        }
    }

    /// Appends entries while the first machine is apart, so that each side gets late ones.
    async fn append_apart(&mut self, entries: usize) {
        self.world.split(&[&[0], &[1, 2]]);
        self.world.sleep(secs(20)).await;
        self.append(entries).await;
    }

    async fn heal(&self) {
        self.world.heal();
        self.world.sleep(secs(40)).await;
    }

    async fn restart(&self, machine: usize) {
        self.world.kill(machine);
        self.world.start(machine);
        self.world.sleep(secs(40)).await;
    }

    async fn project(&self, machine: usize) -> Values {
        let push: fn(&mut Vec<u64>, &LogEntry) = |all, entry| all.push(entry.value().unwrap());
        let log = self.log(machine);
        log.project("values", Vec::new(), push).await.unwrap()
    }

    async fn is_right(&self, projection: &mut Values) -> bool {
        let values = projection.catch_up().await.unwrap();
        values.iter().eq(self.oracle.values())
    }
}

fn simulate<T, F>(seed: u64, bug: Option<NodeBug>, test: impl FnOnce(Writers) -> F + 'static) -> T
where
    T: 'static,
    F: Future<Output = T> + 'static,
{
    with(bug, || {
        let result = Simulation::new(Setup::lan(seed, 3)).run(|world| async move {
            (0..world.machines()).for_each(|machine| world.start(machine));
            world.sleep(secs(20)).await;
            let (oracle, expires) = (BTreeMap::new(), Expires::default());
            test(Writers {
                world,
                oracle,
                expires,
            })
            .await
        });
        result.unwrap()
    })
}

/// Whether a projection is right after each round of late entries, deletions and crashes.
fn counts_each_entry_once(seed: u64, bug: Option<NodeBug>) -> bool {
    simulate(seed, bug, |mut writers| async move {
        let mut projection = writers.project(0).await;
        for round in 0..4 {
            writers.append_apart(20).await;
            projection.catch_up().await.unwrap();
            if round % 2 == 1 {
                // The snapshots may be older than the state, and lack entries of the other side.
                writers.restart(0).await;
            }
            writers.heal().await;
            if round % 2 == 1 {
                projection = writers.project(0).await;
            }
            if !writers.is_right(&mut projection).await {
                return false;
            }
            let gone = writers.oracle.keys().nth(writers.pick(20)).copied();
            let (gone, mesh) = (gone.unwrap(), writers.world.mesh(0).unwrap());
            let (key, options) = (key(gone), Options::default());
            mesh.write(&key, Op::Delete, options).await.unwrap();
            writers.oracle.remove(&gone);
        }
        writers.heal().await;
        writers.is_right(&mut projection).await
            && writers.is_right(&mut writers.project(2).await).await
    })
}

#[test]
#[ignore = "long"]
fn a_projection_with_late_entries_and_crashes_equals_one_that_saw_all_in_order() {
    for seed in 1..=4 {
        assert!(counts_each_entry_once(seed, None), "seed {seed}");
    }
    for bug in [NodeBug::LateEntriesIgnored, NodeBug::SnapshotsUnchecked] {
        assert!(!counts_each_entry_once(1, Some(bug)), "{bug:?}");
    }
}

/// Whether projections keep the entries of several lifetimes: one that runs, one that has paused,
/// and a new one.
fn keeps_expired_entries(bug: Option<NodeBug>) -> bool {
    simulate(5, bug, |mut writers| async move {
        writers.expires = Expires::After(Lifetime::new(secs(600)).unwrap());
        let (mut running, mut paused) = (writers.project(0).await, writers.project(1).await);
        paused.catch_up().await.unwrap();
        for _ in 0..12 {
            writers.append_apart(5).await;
            running.catch_up().await.unwrap();
            writers.heal().await;
            running.catch_up().await.unwrap();
            writers.world.sleep(secs(60)).await;
        }
        let stored = writers.log(0).read(LogCursor::default()).await.unwrap();
        assert!(stored.entries.len() < 30, "the log is bounded");
        writers.is_right(&mut running).await
            && writers.is_right(&mut paused).await
            && writers.is_right(&mut writers.project(2).await).await
    })
}

#[test]
#[ignore = "long"]
fn entries_that_expire_stay_in_a_projection() {
    assert!(keeps_expired_entries(None));
    assert!(!keeps_expired_entries(Some(NodeBug::ExpiredEntriesLost)));
}

#[test]
fn a_projection_reports_entries_that_have_expired_during_its_pause() {
    assert!(simulate(5, None, |mut writers| async move {
        writers.expires = Expires::After(Lifetime::new(secs(100)).unwrap());
        writers.append_apart(2).await;
        writers.heal().await;
        let mut projection = writers.project(0).await;
        projection.catch_up().await.unwrap();
        writers.append_apart(2).await;
        writers.heal().await;
        writers.world.sleep(secs(100)).await;

        let mut restarted = writers.project(0).await;
        restarted.catch_up().await.unwrap();
        projection.expired_since_ms().is_none() && restarted.expired_since_ms().is_some()
    }));
}

/// Reads in pages of three entries until there are no more.
async fn read_on(log: &EventLog, cursor: &mut LogCursor, read: &mut Vec<LogEntry>) {
    loop {
        let page = log.read_page(*cursor, 3).await.unwrap();
        assert!(page.entries.len() <= 3 && page.late_unknown.is_none());
        *cursor = page.cursor.to_string().parse().unwrap();
        read.extend(page.entries);
        if !page.more {
            return;
        }
    }
}

#[test]
fn a_reader_gets_each_late_entry_once_or_learns_that_it_may_lack_some() {
    simulate(6, None, |mut writers| async move {
        let (mut cursor, mut read) = (LogCursor::default(), Vec::new());
        for _ in 0..3 {
            writers.append_apart(20).await;
            read_on(&writers.log(0), &mut cursor, &mut read).await;
            writers.heal().await;
            read_on(&writers.log(0), &mut cursor, &mut read).await;
        }
        let ids: BTreeSet<EntryId> = read.iter().map(|entry| entry.id).collect();
        assert!(ids.iter().eq(writers.oracle.keys()));
        assert_eq!(read.len(), ids.len());
        assert!(read.iter().any(|entry| entry.late));
        assert!(
            read.iter()
                .filter(|it| !it.late)
                .is_sorted_by_key(|it| it.id)
        );
        let elsewhere = writers.log(1).read(cursor).await.unwrap();
        assert_eq!(elsewhere.late_unknown, Some(LostPlace::Elsewhere));
        writers.restart(0).await;
        let after_crash = writers.log(0).read(cursor).await.unwrap();
        assert_eq!(after_crash.late_unknown, Some(LostPlace::Ended));
    });
}

#[test]
fn an_entry_is_never_changed() {
    simulate(7, None, |mut writers| async move {
        writers.append_apart(0).await;
        let id = writers.log(1).append(1).await.unwrap().id;
        let write = async |machine, op| {
            let mesh = writers.world.mesh(machine).unwrap();
            mesh.write(&key(id), op, Options::default()).await.map(drop)
        };
        let refused = Err(RequestError::Refused(WriteError::WrittenOnce));
        assert_eq!(write(1, Op::Put("2".into())).await, refused);
        assert_eq!(write(1, Op::Put("1".into())).await, Ok(()));
        // The first machine lacks the entry, and cannot refuse.
        writers.world.sleep(secs(1)).await;
        assert_eq!(write(0, Op::Put("3".into())).await, Ok(()));
        writers.heal().await;
        let page = writers.log(0).read(LogCursor::default()).await.unwrap();
        let values: Vec<&str> = page.entries.iter().map(LogEntry::json).collect();
        assert_eq!(values, ["1"]);
    });
}

#[test]
fn a_node_without_all_partitions_reads_a_log() {
    let read = Simulation::new(Setup::lan(8, 5)).run(|world| async move {
        (0..world.machines()).for_each(|machine| world.start(machine));
        world.sleep(secs(20)).await;
        let log = world.mesh(0).unwrap().log("orders/7").unwrap();
        log.append(1).await.unwrap();
        let first = tokio::select! {
            biased;
            page = log.read(LogCursor::default()) => page.unwrap(),
            () = world.sleep(secs(30)) => panic!("the read does not end"),
        };
        let second = log.read(first.cursor).await.unwrap();
        (first.entries.len(), second.late_unknown)
    });
    assert_eq!(read.unwrap(), (1, Some(LostPlace::NotHere)));
}

/// Reads and confirms batches at a machine until there are no more.
async fn consume(world: &World, machine: usize, consumed: &mut Vec<EntryId>) {
    let mesh = world.mesh(machine).unwrap();
    let consumer = mesh.consumer("collectors/a", "orders/").unwrap().limit(7);
    loop {
        let batch = consumer.read().await.unwrap();
        assert!(batch.entries.len() <= 7);
        assert_eq!(batch.expired_since_ms, None);
        consumed.extend(batch.entries.iter().map(|(_, entry)| entry.id));

        let receipt = batch.receipt.to_string().parse().unwrap();
        consumer.confirm(&receipt).await.unwrap();
        if !batch.more {
            return;
        }
    }
}

#[test]
fn a_consumer_gets_each_late_entry_once_across_crashes_and_members() {
    simulate(9, None, |mut writers| async move {
        let mut consumed = Vec::new();
        for round in 0..3 {
            writers.append_apart(20).await;
            consume(&writers.world, 1, &mut consumed).await;
            writers.heal().await;

            // The late entries have arrived, and the first batch of them is lost with the crash.
            let mesh = writers.world.mesh(1).unwrap();
            let consumer = mesh.consumer("collectors/a", "orders/").unwrap();
            assert!(!consumer.read().await.unwrap().entries.is_empty());
            if round > 0 {
                writers.restart(1).await;
            }
            consume(&writers.world, (round + 1) % 3, &mut consumed).await;
        }

        assert!(!consumed.is_sorted(), "some entries were late");
        consumed.sort();
        assert!(consumed.iter().eq(writers.oracle.keys()));
    });
}

#[test]
fn a_consumer_misses_nothing_at_members_without_all_partitions() {
    let ran = Simulation::new(Setup::lan(10, 5)).run(|world| async move {
        (0..world.machines()).for_each(|machine| world.start(machine));
        world.sleep(secs(20)).await;
        let append = async |number: usize| {
            let mesh = world.mesh(number % 5).unwrap();
            let log = mesh.log(&format!("orders/{}", number % 3)).unwrap();
            log.append(number).await.unwrap().id
        };

        let (mut appended, mut consumed) = (Vec::new(), Vec::new());
        for number in 0..40 {
            appended.push(append(number).await);
            if number % 10 == 9 {
                world.sleep(secs(1)).await;
                consume(&world, number / 10, &mut consumed).await;
            }
        }

        // The position lies under the prefix, so that its own writes wake the consumer.
        let mesh = world.mesh(4).unwrap();
        let mut waiting = mesh.consumer("orders/position", "orders/").unwrap();
        let mut awaited = Vec::new();
        let wait = async {
            while awaited.len() < 70 {
                let batch = waiting.next().await.unwrap();
                awaited.extend(batch.entries.iter().map(|(_, entry)| entry.id));
                waiting.confirm(&batch.receipt).await.unwrap();
            }
        };
        let mut all = appended.clone();
        let write = async {
            for number in 40..70 {
                all.push(append(number).await);
                world
                    .sleep(Duration::from_millis(number as u64 % 4 * 300))
                    .await;
            }
        };
        tokio::select! {
            biased;
            _ = futures::future::join(wait, write) => {}
            () = world.sleep(secs(120)) => panic!("the consumer waits for good"),
        }

        for (mut written, mut read) in [(appended, consumed), (all, awaited)] {
            written.sort();
            read.sort();
            assert_eq!(written, read);
        }
    });
    ran.unwrap();
}

#[test]
fn the_marks_of_a_consumer_expire_after_their_last_entry() {
    simulate(11, None, |mut writers| async move {
        let mut consumed = Vec::new();
        for lifetime_s in [9_000, 60] {
            writers.expires = Expires::After(Lifetime::new(secs(lifetime_s)).unwrap());
            writers.append(1).await;
            writers.world.sleep(secs(1)).await;
            consume(&writers.world, 0, &mut consumed).await;
        }

        let mesh = writers.world.mesh(0).unwrap();
        let deadline = async |key: &Key| {
            let found = mesh.read(key, Default::default(), Options::default()).await;
            found.unwrap().object.expires_ms().unwrap()
        };
        let mut names =
            meshwork_node::Names::new(mesh.clone(), "collectors", "a/done-", Options::default());
        let marks = names.next().await.unwrap().unwrap();
        assert_eq!(
            names.next().await,
            Ok(None),
            "both entries are in one period"
        );
        assert_eq!(
            deadline(&marks).await,
            deadline(&key(consumed[0])).await + 3_600_000
        );
    });
}

#[test]
fn a_consumer_learns_of_expired_entries_until_it_confirms_the_report() {
    for has_crashed in [false, true] {
        simulate(13, None, move |mut writers| async move {
            writers.expires = Expires::After(Lifetime::new(secs(100)).unwrap());
            let mut consumed = Vec::new();

            // Neither the expiry of confirmed entries nor a crash after an idle time is a gap.
            writers.append(3).await;
            for _ in 0..10 {
                writers.world.sleep(secs(30)).await;
                consume(&writers.world, 0, &mut consumed).await;
            }
            writers.restart(0).await;
            consume(&writers.world, 0, &mut consumed).await;

            writers.append(3).await;
            writers.world.sleep(secs(400)).await;
            if has_crashed {
                writers.restart(0).await;
            }

            let mesh = writers.world.mesh(0).unwrap();
            let consumer = mesh.consumer("collectors/a", "orders/").unwrap();
            let first = consumer.read().await.unwrap();
            let since_ms = first.expired_since_ms.unwrap();
            let lost = writers.oracle.keys().filter(|id| id.at_ms() >= since_ms);
            assert_eq!((consumed.len(), lost.count()), (3, 3));

            let again = consumer.read().await.unwrap();
            assert_eq!(again.expired_since_ms, Some(since_ms));
            consumer.confirm(&again.receipt).await.unwrap();
            consume(&writers.world, 0, &mut consumed).await;
        });
    }
}

#[test]
fn a_receipt_confirms_nothing_under_another_name_or_prefix() {
    simulate(14, None, |mut writers| async move {
        writers.append(2).await;
        writers.heal().await;
        let mesh = writers.world.mesh(0).unwrap();
        let consumer = mesh.consumer("collectors/a", "orders/").unwrap();
        let receipt = consumer.read().await.unwrap().receipt;

        for (name, prefix) in [("collectors/b", "orders/"), ("collectors/a", "orders/7")] {
            let other = mesh.consumer(name, prefix).unwrap();
            assert_eq!(other.confirm(&receipt).await, Err(LogError::ForeignReceipt));
            assert_eq!(other.read().await.unwrap().entries.len(), 2);
        }
    });
}

#[test]
fn a_consumer_continues_on_a_member_that_starts_alone() {
    simulate(12, None, |mut writers| async move {
        let mut consumed = Vec::new();
        writers.append(5).await;
        writers.heal().await;
        consume(&writers.world, 1, &mut consumed).await;
        writers.append(5).await;
        writers.heal().await;

        writers.world.kill(1);
        writers.world.kill(2);
        writers.restart(0).await;
        for _ in 0..2 {
            consume(&writers.world, 0, &mut consumed).await;
        }

        consumed.sort();
        assert!(consumed.iter().eq(writers.oracle.keys()));
    });
}
