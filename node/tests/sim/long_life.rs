//! The size of tables and keys after many transactions, and after many generations of machines.

use std::collections::BTreeMap;

use meshwork::sim::{Distance, Setup, Simulation, World};
use meshwork_crdt::Op;
use meshwork_strong::{Condition, Transaction};
use meshwork_sync::{Key, Level};

use crate::{at, on, run, secs, start_all};

fn key(name: &str) -> Key {
    Key::new("shop", name.as_bytes()).unwrap()
}

/// Counts an order and notes it as the latest one, if the conditions hold.
async fn order(world: &World, machine: usize, conditions: Vec<Condition>, decided: impl AsyncFn()) {
    let strong = Transaction {
        conditions,
        ..Transaction::default()
    };
    let latest = (key("latest"), Op::Put("order".into()));
    let writes = vec![(key("orders"), Op::Add(1)), latest];
    let done = world.transact(machine, strong, writes, decided);
    done.await.unwrap();
}

async fn orders(world: &World, machine: usize) -> i128 {
    let shop = at(Level::Quorum, world, machine, "shop");
    shop.counter("orders").get().await.unwrap()
}

#[test]
#[ignore = "long"]
fn keys_stop_growing_however_many_transactions_commit_or_abort() {
    run(1, 1, |world| async move {
        start_all(&world, secs(10)).await;
        let bank = world.mesh(0).unwrap().strong("bank").unwrap();
        bank.create().await.unwrap();
        let unmet = Condition::Value {
            key: Key::parse("bank/open").unwrap(),
            value: Some("yes".into()),
        };
        let mut sizes = Vec::new();
        for _ in 0..120 {
            order(&world, 0, vec![], async || ()).await;
            order(&world, 0, vec![unmet.clone()], async || ()).await;
            let size = |name| world.object_bytes(0, &key(name));
            sizes.push(size("orders") + size("latest"));
        }
        assert_eq!(orders(&world, 0).await, 120);
        assert!(sizes[119] <= sizes[70] + 4, "{sizes:?}");
    });
}

#[test]
fn a_late_transaction_does_not_bring_a_deleted_sum_back() {
    // The first transactions use the writer of the partition, and later ones that of the key.
    for before in [3, 70] {
        run(1, 1, |world| async move {
            start_all(&world, secs(10)).await;
            for _ in 0..before {
                order(&world, 0, vec![], async || ()).await;
            }
            let delete = async || {
                on(&world, 0, "shop").delete("orders").await.unwrap();
                world.sleep(secs(120)).await;
            };
            order(&world, 0, vec![], delete).await;
            assert_eq!(orders(&world, 0).await, 1, "after {before}");
        });
    }
}

const MACHINES: usize = 3;

/// Replaces the oldest machine, and writes through the new one.
async fn replace(world: &World, old: usize) -> usize {
    let new = world.add_machine(Distance::lan());
    world.start(new);
    world.sleep(secs(10)).await;
    let leaving = world.mesh(old).unwrap();
    assert_eq!(leaving.leave(secs(60)).await, Some(true), "n{old}");
    world.sleep(secs(10)).await;
    let shop = at(Level::Quorum, world, new, "shop");
    shop.put("host", "new").await.unwrap();
    shop.counter("starts").add(1).await.unwrap();
    shop.put("cart", "full").await.unwrap();
    shop.delete("cart").await.unwrap();
    order(world, new, vec![], async || ()).await;
    new
}

/// Returns the size of each table and key after each generation of machines.
fn live(generations: usize) -> Vec<BTreeMap<String, usize>> {
    let mut setup = Setup::lan(1, MACHINES);
    setup.config.membership.forget_after = secs(60);
    setup.config.replication.history_bytes_max = 2 << 10;
    setup.config.strong.snapshot_after_bytes = 4 << 10;
    setup.config.replication.anti_entropy_period = secs(10);
    let life = |world: World| async move {
        start_all(&world, secs(15)).await;
        on(&world, 0, "shop").put("founded", "once").await.unwrap();
        let mut sizes = Vec::new();
        for old in 0..generations * MACHINES {
            let new = replace(&world, old).await;
            assert_eq!(orders(&world, new).await, old as i128 + 1);
            if (old + 1) % MACHINES == 0 {
                let mut tables = world.table_bytes(new);
                let keys = ["founded", "host", "starts", "latest", "orders"].map(key);
                tables.extend(keys.map(|key| (key.to_string(), world.object_bytes(new, &key))));
                sizes.push(tables);
            }
        }
        sizes
    };
    Simulation::new(setup).run(life).unwrap()
}

/// The bytes that each replaced machine may leave in a table or key. All others must level off.
const LEFT_BY_A_MACHINE: [(&str, usize); 7] = [
    ("shop/host", 12),
    ("shop/latest", 16),
    ("shop/starts", 16),
    ("shop/orders", 25),
    ("objects", 100),
    ("seen", 100),
    // The last 1,000 transactions stay for a week.
    ("strong", 400),
];

#[test]
#[ignore = "long"]
fn twenty_generations_of_machines_leave_only_their_replica_ids() {
    let sizes = live(20);
    let (early, late) = sizes.split_at(10);
    let left = BTreeMap::from(LEFT_BY_A_MACHINE);
    for (name, size) in late.last().unwrap() {
        let before = early.iter().filter_map(|sizes| sizes.get(name)).max();
        let before = before.copied().unwrap_or(0);
        let left = left.get(&**name).unwrap_or(&0) * late.len() * MACHINES;
        assert!(*size <= before + before / 4 + left, "{name}: {sizes:#?}");
    }
}
