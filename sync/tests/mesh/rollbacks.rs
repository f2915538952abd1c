//! Members that are rolled back to a snapshot of their disk, or of their disk and memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meshwork_crdt::{ActorSeed, Op, Text};
use meshwork_sync::{Config, Expires, KeyChange, Level, Lifetime, Message, Output, Space};
use rand::RngExt;

use crate::claims::{key, siblings};
use crate::neighbours::stored;
use crate::offline::{self, elements, sum};
use crate::sim::{Sim, id, replica, secs, view, write_of};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Snapshot {
    Stopped,
    Live,
    Memory,
}

/// Three servers and a laptop, of which one sells.
struct Shop {
    sim: Sim,
    seller: usize,
    sales: u8,
}

impl Shop {
    fn open(seed: u64, seller: usize) -> Self {
        let mut sim = Sim::new(seed, 4, Config::default());
        sim.has_witnesses = true;
        for n in 0..4 {
            sim.nodes[n].view = view(0..3);
            sim.start(n);
        }
        let mut shop = Self {
            sim,
            seller,
            sales: 0,
        };
        shop.connect(5);
        shop.sell(3);
        shop.sim.run_for(secs(2));
        shop
    }

    fn sell(&mut self, count: u8) {
        for _ in 0..count {
            self.sales += 1;
            let value = vec![self.sales];
            for (name, op) in [
                (
                    &*format!("shop/order-{}", self.sales),
                    Op::Put(value.clone()),
                ),
                ("shop/price", Op::Put(value.clone())),
                ("shop/sold", Op::Add(self.sales.into())),
                ("shop/tags", Op::Insert(value.clone())),
                ("shop/queue", Op::InsertAfter { after: None, value }),
            ] {
                offline::write(&mut self.sim, self.seller, &key(name), op, Level::Local).unwrap();
            }
        }
    }

    fn connect(&mut self, seconds: u64) {
        self.sim.connect_all();
        self.sim.run_for(secs(seconds));
    }

    fn cut_off(&mut self) {
        for peer in 0..4 {
            self.sim.disconnect(self.seller, peer);
            let now = self.sim.now;
            self.sim
                .on(self.seller, |core| core.handle_disconnected(now, id(peer)));
        }
    }

    fn stop(&mut self) {
        self.cut_off();
        self.sim
            .on(self.seller, meshwork_sync::Replication::handle_stop);
        self.sim.run_for(secs(1));
        self.sim.crash(self.seller);
    }

    fn restart(&mut self) {
        match self.sim.rng.random() {
            true => self.stop(),
            false => self.sim.crash(self.seller),
        }
        self.sim.start(self.seller);
    }

    /// Lets the mesh receive further sales, and then returns to the present state of the seller.
    /// `twin` has had the same events so far.
    fn roll_back(&mut self, snapshot: Snapshot, twin: impl Fn() -> Self) {
        if snapshot == Snapshot::Stopped {
            self.stop();
        }
        let (n, disk) = (self.seller, self.sim.nodes[self.seller].disk.snapshot());
        if snapshot == Snapshot::Stopped {
            self.sim.start(n);
        }
        for round in 0..self.sim.rng.random_range(1..4) {
            if round > 0 {
                self.restart();
            }
            self.connect(1);
            self.sell(2);
            self.sim.run_for(secs(2));
        }
        if snapshot == Snapshot::Memory {
            return self.sim.resume(n, twin().sim.nodes.remove(n));
        }
        self.sim.crash(n);
        self.sim.nodes[n].disk = Arc::new(disk);
        self.sim.start(n);
    }

    /// Each server has each sale once, or at least once in the `named` keys.
    fn check(&self, named: &[meshwork_sync::Key]) {
        let (sim, sales) = (&self.sim, 1..=self.sales);
        let total: i128 = sales.clone().map(i128::from).sum();
        let all = BTreeSet::from_iter(sales.clone().map(|it| vec![it]));
        for n in 0..3 {
            let [sold, queue, tags, price] = ["sold", "queue", "tags", "price"].map(|name| {
                let object = stored(sim, n, &format!("shop/{name}"));
                assert_eq!(object, stored(sim, 0, &format!("shop/{name}")));
                object
            });
            assert!(
                sum(&sold) == total || sum(&sold) > total && named.contains(&key("shop/sold")),
                "{} for {total}",
                sum(&sold)
            );
            let queue = queue.as_sequence().unwrap().elements();
            assert_eq!(
                BTreeSet::from_iter(queue.iter().map(|it| it.1.to_vec())),
                all
            );
            assert!(queue.len() == all.len() || named.contains(&key("shop/queue")));
            assert_eq!(elements(&tags), all);
            assert_eq!(price.as_register().unwrap().latest(), all.last());
            for sale in sales.clone() {
                assert_eq!(
                    BTreeSet::from_iter(siblings(&stored(sim, n, &format!("shop/order-{sale}")))),
                    [vec![sale]].into()
                );
            }
            assert_eq!(sim.core(n).moving().0, 0);
        }
    }
}

fn run(seed: u64, plant: fn(&mut Sim)) {
    let snapshot = [Snapshot::Stopped, Snapshot::Live, Snapshot::Memory][(seed % 3) as usize];
    let [writes_alone, is_laptop, was_offline] = [3, 6, 12].map(|it| seed / it % 2 == 1);
    println!(
        "seed {seed}: {snapshot:?}, alone {writes_alone}, laptop {is_laptop}, offline {was_offline}"
    );
    let begin = || {
        let mut shop = Shop::open(seed, if is_laptop { 3 } else { 1 });
        if was_offline {
            shop.cut_off();
            shop.sell(2);
        }
        shop
    };
    let mut shop = begin();
    plant(&mut shop.sim);
    shop.roll_back(snapshot, begin);
    for round in 0..u8::from(writes_alone) * shop.sim.rng.random_range(1..4) {
        if round > 0 && snapshot == Snapshot::Memory {
            shop.stop();
            shop.sim.start(shop.seller);
        } else if round > 0 {
            shop.restart();
        }
        shop.sell(3);
    }
    shop.cut_off();
    shop.sim.loss = 100;
    shop.connect(0);
    // Sales and a crash interrupt the walk.
    let wait = shop.sim.rng.random_range(0..300);
    shop.sim.run_for(Duration::from_millis(wait));
    shop.sell(u8::from(writes_alone));
    if snapshot != Snapshot::Memory && shop.sim.rng.random() {
        shop.restart();
    }
    shop.sim.loss = 0;
    shop.connect(5);
    shop.sell(2);
    shop.sim.run_for(secs(90));
    // Only a snapshot of the memory with undelivered writes hides the place of the fork.
    let report = shop
        .sim
        .core(shop.seller)
        .rollback()
        .cloned()
        .unwrap_or_default();
    shop.check(if snapshot == Snapshot::Memory && was_offline {
        &report.named
    } else {
        &[]
    });
    assert!(snapshot != Snapshot::Stopped || report.named.is_empty());
    assert!((0..4).all(|n| (shop.sim.core(n).writer() == replica(n)) == (n != shop.seller)));
    if !report.named.is_empty() {
        let (n, erased) = (shop.seller, meshwork_sync::ErasureState::Erased);
        shop.sim.on(n, |core| {
            core.administer().set_erasure("shop/", erased).unwrap()
        });
        shop.sim.run_for(secs(10));
        shop.restart();
        assert!(shop.sim.core(n).rollback().unwrap().named.is_empty());
    }
}

/// `MESHWORK_ROLLBACK_SEEDS=1000` runs more seeds.
#[test]
#[ignore = "long"]
fn the_writes_of_both_histories_survive_a_rollback() {
    let seeds = std::env::var("MESHWORK_ROLLBACK_SEEDS").map_or(24, |it| it.parse().unwrap());
    (0..seeds).for_each(|seed| run(seed, |_| {}));
}

#[test]
#[should_panic = "is used twice"]
fn a_rollback_without_witnesses_is_found_by_the_oracle() {
    run(3, |sim| sim.has_witnesses = false);
}

#[test]
fn restarts_and_invented_positions_change_no_id_and_add_no_records() {
    let (mut shop, mut records) = (Shop::open(1, 1), BTreeSet::new());
    shop.sim.side[2] = 1;
    for _ in 0..20 {
        shop.restart();
        offline::write(
            &mut shop.sim,
            1,
            &key("shop/visits"),
            Op::Add(1),
            Level::Local,
        )
        .unwrap();
        shop.connect(0);
        shop.sim
            .deliver(
                1,
                id(3),
                &Message::Testimony(vec![1, 127, 1, 9, 9, 9, 9, 0, 0, 0, 7, 7, 7, 7, 7, 7, 7, 7]),
            )
            .unwrap();
        shop.sim.run_for(secs(3));
        let keys = shop.sim.nodes[1].disk.keys(Space::Meta);
        let is_history = |key: &[u8]| [b"aged", b"past"].iter().any(|it| key.starts_with(*it));
        records.insert(
            keys.iter()
                .filter(|it| *it != b"recent" && !is_history(it))
                .count(),
        );
    }
    shop.sim.side[2] = 0;
    shop.connect(5);
    assert_eq!((records.len(), shop.sim.core(1).rollback()), (1, None));
    assert_eq!(stored(&shop.sim, 2, "shop/visits").version().runs_len(), 1);
}

#[test]
fn a_member_starts_from_the_same_image_again_and_again() {
    let mut shop = Shop::open(1, 1);
    shop.stop();
    let image = shop.sim.nodes[1].disk.snapshot();
    for _ in 0..6 {
        shop.sim.crash(1);
        shop.sim.nodes[1].disk = Arc::new(image.snapshot());
        shop.sim.start(1);
        shop.sell(2);
        shop.connect(10);
        shop.check(&[]);
    }
}

#[test]
fn a_document_that_was_open_in_a_snapshot_keeps_the_edits_of_both_histories() {
    let edit = |shop: &mut Shop, text: &mut Text, letter| {
        text.push_str(letter).unwrap();
        let op = text.commit_here().unwrap();
        offline::write(&mut shop.sim, 1, &key("shop/note"), op, Level::Local).unwrap();
        shop.sim.run_for(secs(3));
        let object = stored(&shop.sim, 1, "shop/note");
        text.absorb(object.as_document().unwrap(), object.version());
    };
    let seed = ActorSeed::new(replica(1), 1);
    for edits_alone in [true, false] {
        let [(mut shop, mut lost), (mut twin, mut held)] = [(); 2].map(|()| {
            let mut shop = Shop::open(1, 1);
            let mut text = Text::open(&Default::default(), &Default::default(), seed);
            edit(&mut shop, &mut text, "a");
            (shop, text)
        });
        edit(&mut shop, &mut lost, "b");
        edit(&mut shop, &mut lost, "c");
        shop.sim.resume(1, twin.sim.nodes.remove(1));
        shop.cut_off();
        if !edits_alone {
            shop.connect(40);
        }
        edit(&mut shop, &mut held, "d");
        shop.connect(40);
        edit(&mut shop, &mut held, "e");
        edit(&mut shop, &mut held, "f");
        assert_eq!(held.text(), if edits_alone { "adebcf" } else { "adbcef" });
        for object in (0..3).map(|n| stored(&shop.sim, n, "shop/note")) {
            let text = Text::open(object.as_document().unwrap(), object.version(), seed);
            assert_eq!(text.text(), held.text());
        }
    }
}

#[test]
fn a_moved_write_keeps_its_deadline_its_deletion_and_its_session() {
    let mut shop = Shop::open(1, 1);
    shop.roll_back(Snapshot::Live, || unreachable!());
    shop.sell(20);
    let put = write_of(key("shop/offer"), Op::Put(vec![1]), Level::Local, secs(2));
    let expires = Expires::After(Lifetime::new(secs(600)).unwrap());
    shop.sim.write(
        1,
        1,
        KeyChange {
            expires,
            ..put.into()
        },
    );
    offline::write(
        &mut shop.sim,
        1,
        &key("shop/order-1"),
        Op::Delete,
        Level::Local,
    )
    .unwrap();
    let before = stored(&shop.sim, 1, "shop/offer");
    shop.connect(5);
    assert_eq!(
        stored(&shop.sim, 0, "shop/offer").expires_ms(),
        Some(before.expires_ms().unwrap())
    );
    assert!(!stored(&shop.sim, 0, "shop/order-1").has_value());
    let (now, read) = (
        shop.sim.now,
        crate::sim::read_of(key("shop/offer"), Level::Any, secs(2)),
    );
    shop.sim.on(1, |core| {
        core.read_after(now, 9, read, before.version().clone())
    });
    shop.sim.await_output(secs(1), 5, |it| {
        matches!(it, Output::Found { result: Ok(_), .. }).then_some(())
    });
}

#[test]
fn a_rolled_back_replica_counts_towards_no_quorum_until_it_has_caught_up() {
    let mut shop = Shop::open(1, 0);
    let disk = shop.sim.nodes[1].disk.snapshot();
    shop.sim.crash(2);
    offline::write(
        &mut shop.sim,
        0,
        &key("shop/new"),
        Op::Add(7),
        Level::Quorum,
    )
    .unwrap();
    shop.sim.run_for(secs(45));
    (0..2).for_each(|n| shop.sim.crash(n));
    shop.sim.nodes[1].disk = Arc::new(disk);
    (1..3).for_each(|n| shop.sim.start(n));
    shop.connect(5);
    offline::read(&mut shop.sim, 2, &key("shop/new"), Level::Quorum).unwrap_err();
    shop.sim.start(0);
    shop.connect(40);
    assert_eq!(
        sum(
            &offline::read(&mut shop.sim, 1, &key("shop/new"), Level::All)
                .unwrap()
                .object
        ),
        7
    );
}

#[test]
fn the_audit_repairs_and_names_equal_versions_with_different_contents() {
    for (is_requested, has_deltas) in [(true, false), (false, false), (false, true)] {
        let mut sim = crate::claims::mesh(3);
        let disk = sim.nodes[1].disk.snapshot();
        for history in [1, 2] {
            sim.crash(1);
            sim.nodes[1].disk = Arc::new(disk.snapshot());
            sim.start(1);
            for (name, op) in [
                ("shop/tags", Op::Insert(vec![history])),
                ("shop/sold", Op::Add(history.into())),
                ("shop/same", Op::Add(1)),
            ] {
                offline::write(&mut sim, 1, &key(name), op, Level::Local).unwrap();
            }
            if history == 2 && !has_deltas {
                // The deltas are lost, so only the versions meet.
                sim.crash(1);
                let mut batch = meshwork_sync::Batch::default();
                sim.nodes[1]
                    .disk
                    .keys(Space::Outbox)
                    .into_iter()
                    .for_each(|it| batch.delete(Space::Outbox, it));
                sim.nodes[1].disk.commit(&batch);
                sim.start(1);
            }
            sim.connect_all();
            sim.run_for(secs(3));
        }
        // A replica that receives a delta repairs the key at once.
        assert_eq!(
            stored(&sim, 0, "shop/tags") == stored(&sim, 1, "shop/tags"),
            has_deltas
        );
        let now = sim.now;
        (0..3)
            .filter(|_| is_requested)
            .for_each(|n| sim.on(n, |core| core.begin_audit(now)));
        sim.run_for(secs(if is_requested { 2 } else { 300 }));
        let audit = sim.core(usize::from(!has_deltas)).audit();
        assert_eq!((audit.partitions_left, audit.partitions_unchecked), (0, 0));
        assert_eq!(audit.differing, [key("shop/sold"), key("shop/tags")].into());
        for n in 0..3 {
            assert_eq!(
                elements(&stored(&sim, n, "shop/tags")),
                [vec![1], vec![2]].into()
            );
            assert_eq!(sum(&stored(&sim, n, "shop/sold")), 2);
        }
        sim.crash(2);
        let now = sim.now;
        sim.on(1, |core| core.begin_audit(now));
        sim.run_for(secs(2));
        let audit = sim.core(1).audit();
        assert_eq!(
            (
                audit.keys,
                audit.differing.len(),
                audit.partitions_unchecked
            ),
            (3, 0, 3)
        );
    }
}
