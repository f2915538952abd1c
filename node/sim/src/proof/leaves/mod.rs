//! Leaves: each change takes effect once, a refused one never, and all leaves end up like the mesh.
//!
//! Each change adds another power of 4 to a counter, so a digit of the sum counts its effects. During
//! the faults of the mesh, leaves crash, lose answers, rights and room, and one sends garbage.
//! Afterwards their stores are also restored and cloned.

mod collection;
mod copies;
mod erasure;
mod link;
mod names;
mod obstacles;
mod readings;
mod records;
mod split_copies;
mod transactions;
mod visibility;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::join_all;
use meshwork_base::admission::TicketId;
use meshwork_crdt::{CausalContext, Object, Op};
use meshwork_leaf_core::{Allowance, MemorySegments, Record, encode};
use meshwork_node::internals::fleet::store_ticket;
use meshwork_node::{Mesh, Options, TicketTerms};
use meshwork_sync::{Grant, Key, Level, Prefix, Right};
use rand::RngExt;

use self::link::{LeafHubs, SECRET, SimLeaf};
use self::names::{NAMED, Namesakes, named_grants};
use self::readings::{AppendedReadings, READINGS, stream};
use self::records::{RECORDS, RecordWrites};
pub(crate) use self::split_copies::has_reused_dots;
use super::clients::OpenClients;
use crate::violation::Violation;
use crate::world::{World, random_stream};

const LEAVES: &str = "leaves";
const HONEST: [u8; 16] = [1; 16];
const HOSTILE: [u8; 16] = [2; 16];
/// The number of changes that share a counter.
const DIGITS: u32 = 30;
const SECOND: Duration = Duration::from_secs(1);

pub(super) struct LeafRun {
    book: Rc<LeafBook>,
    devices: oneshot::Receiver<(Vec<LeafDevice>, Namesakes)>,
}

struct LeafBook {
    world: World,
    seed: u64,
    hubs: LeafHubs,
    /// How often each change may take effect, by its counter and its amount.
    effects: RefCell<BTreeMap<(Key, i64), RangeInclusive<i128>>>,
    written: Cell<u32>,
    /// The changes that were waiting when a store was copied.
    copied: RefCell<BTreeSet<(Key, i64)>>,
    records: RecordWrites,
    readings: AppendedReadings,
    transactions: RefCell<Vec<transactions::Additions>>,
}

struct LeafDevice {
    leaf: SimLeaf,
    /// The changes in its store, by their numbers.
    changes: BTreeMap<u64, (Key, i64)>,
    backup: Option<(Vec<Vec<u8>>, MemorySegments, u64)>,
    /// Its readings since its store was restored or cloned.
    appended: Vec<usize>,
    /// Its writes of records that may still be refused or lost.
    unconfirmed: Vec<usize>,
}

fn key(name: impl std::fmt::Display) -> Key {
    Key::new(LEAVES, name.to_string().as_bytes()).expect("it is short")
}

/// Returns the grants of the honest leaves, with this right to half of the counters.
fn grants(second_half: Right) -> Vec<Grant> {
    let grants = [
        (Right::Write, "own/{id}/"),
        (Right::Write, "0/"),
        (second_half, "1/"),
        (Right::Read, "config/"),
    ];
    let keys = grants.map(|(right, name)| (right, Prefix::from(&key(name))));
    let all = keys
        .into_iter()
        .chain([(Right::Append, Prefix::whole(READINGS))]);
    Vec::from_iter(all.map(|(right, within)| Grant {
        right,
        within: Some(within),
    }))
}

impl World {
    /// Starts the leaves. They count among the `open` clients for as long as they write.
    pub(super) async fn run_leaves(
        &self,
        seed: u64,
        lasts: Duration,
        open: &OpenClients,
    ) -> Option<LeafRun> {
        let allowance = Some(Allowance {
            changes_per_second: 3,
            bytes_per_day: 1 << 30,
        });
        let own = grants(Right::Write).into_iter().take(1).collect();
        for (id, grants) in [
            (HONEST, grants(Right::Write)),
            (HOSTILE, own),
            (NAMED, named_grants()),
        ] {
            let mut terms = TicketTerms::new(1_000, Duration::MAX);
            terms.grants = grants;
            let (mesh, ticket) = (self.mesh(0)?, TicketId::from_bytes(id));
            let stored = store_ticket(&mesh, ticket, SECRET, terms, allowance, Vec::new());
            stored.await.ok()?;
        }
        let book = Rc::new(LeafBook {
            world: self.clone(),
            seed,
            hubs: LeafHubs::default(),
            effects: RefCell::default(),
            written: Cell::new(0),
            copied: RefCell::default(),
            records: RefCell::default(),
            readings: RefCell::default(),
            transactions: RefCell::default(),
        });
        let (done, devices) = oneshot::channel();
        let run = LeafRun {
            book: Rc::clone(&book),
            devices,
        };
        open.spawn(self, async move {
            let mut devices: Vec<_> = (0..4)
                .map(|number| book.new_device(number, HONEST))
                .collect();
            let until = book.world.now() + lasts;
            let work = join_all(devices.iter_mut().map(|it| book.work(it, until)));
            let (namesakes, ..) = futures::join!(
                book.contend(until),
                work,
                book.administer(until),
                book.vary_quota(until, 0),
                book.attack(until),
                book.write_records_on_members(until)
            );
            drop(done.send((devices, namesakes)));
        });
        Some(run)
    }
}

impl LeafRun {
    pub(super) async fn reckon(self) -> Result<(), Violation> {
        let (book, (mut devices, namesakes)) = (self.book, self.devices.await.unwrap_or_default());
        book.settle(&mut devices).await?;
        Box::pin(book.check_names(namesakes)).await?;
        book.check_records().await?;
        book.check_transactions().await?;
        for round in 0..4 {
            let mut clones = Vec::new();
            for device in &mut devices {
                match device.leaf.rng.random_range(0..6) {
                    0 if round < 2 => clones.push(book.clone_of(device)),
                    1..4 => book.restore(device),
                    _ => {}
                }
            }
            devices.extend(clones);
            let until = book.world.now() + 8 * SECOND;
            let work = join_all(devices.iter_mut().map(|it| book.work(it, until)));
            futures::join!(work, book.vary_quota(until, 1 + round));
        }
        book.settle(&mut devices).await?;
        book.lose_confirmed(&mut devices).await?;
        Box::pin(book.resume_snapshots()).await?;
        Box::pin(book.interrupt_uploads()).await?;
        book.check_effects().await?;
        book.check_records().await?;
        book.check_readings(&devices).await?;
        Box::pin(book.check_deleted_reading(&mut devices)).await?;
        book.check_deletion(&mut devices).await?;
        Box::pin(book.check_copied_cards()).await?;
        if book.seed % 64 < 16 {
            Box::pin(book.check_daily_image()).await?;
        }
        Box::pin(book.check_collection()).await?;
        Box::pin(book.check_visibility()).await?;
        if book.seed / 16 % 4 == 2 {
            Box::pin(book.check_obstacles()).await?;
        }
        Box::pin(book.check_copies_across_split()).await?;
        Box::pin(book.check_erasure(&mut devices)).await
    }
}

impl LeafBook {
    fn new_device(&self, number: u64, ticket: [u8; 16]) -> LeafDevice {
        let log = vec![encode(&Record::Grants(grants(Right::Write)))];
        let mut leaf = SimLeaf::new(log, ticket, random_stream(self.seed, 200 + number));
        leaf.core.replica.become_leaf(leaf.rng.random());
        leaf.save();
        LeafDevice {
            leaf,
            changes: BTreeMap::new(),
            backup: None,
            appended: Vec::new(),
            unconfirmed: Vec::new(),
        }
    }

    fn any_member(&self) -> Option<Mesh> {
        let first = self.written.get() as usize;
        let mut machines =
            (0..self.world.machines()).map(|it| (first + it) % self.world.machines());
        machines
            .find_map(|it| {
                self.world
                    .mesh(it)
                    .filter(|_| !self.world.inner.borrow().machines[it].retired)
            })
            .map(|it| it.without_session())
    }

    async fn work(&self, device: &mut LeafDevice, until: Duration) {
        device.leaf.loss = 0.1;
        while self.world.now() < until {
            let leaf = &mut device.leaf;
            self.world
                .sleep(leaf.rng.random_range(Duration::ZERO..SECOND / 2))
                .await;
            match leaf.rng.random_range(0..27) {
                0 => leaf.crash(),
                1 => {
                    device.backup = Some((
                        self.copy(device),
                        device.leaf.readings.store.clone(),
                        device.changes.keys().max().copied().unwrap_or(0),
                    ))
                }
                2 => drop(leaf.write(
                    &self.world,
                    key(format_args!("own/{}/a", leaf.id())),
                    Op::Put(vec![1]),
                )),
                3 => drop(leaf.write(&self.world, key("0/shared"), Op::Put(vec![2; 2_000]))),
                4 => drop(leaf.write(&self.world, key("0/shared"), Op::Delete)),
                5..11 => drop(self.add(device)),
                11 => drop(self.transact(device)),
                12 | 13 => self.write_records(device),
                14..18 => drop(self.append(device)),
                _ => leaf.sync(&self.world, &self.hubs).await,
            }
            self.note_refusals(device);
        }
    }

    fn next_addition(&self) -> (Key, i64) {
        let count = self.written.replace(self.written.get() + 1);
        (
            key(format_args!("{}/{}", count % 2, count / DIGITS)),
            4_i64.pow(count % DIGITS),
        )
    }

    fn add(&self, device: &mut LeafDevice) -> Option<()> {
        let change = self.next_addition();
        device
            .leaf
            .write(&self.world, change.0.clone(), Op::Add(change.1))?;
        device.changes.insert(
            device.leaf.core.replica.waiting().next_back()?,
            change.clone(),
        );
        self.effects.borrow_mut().insert(change, 1..=1).map(drop)
    }

    fn note_refusals(&self, device: &mut LeafDevice) {
        self.confirm_records(device);
        let replica = &mut device.leaf.core.replica;
        let refused: Vec<_> = replica.refused().cloned().collect();
        for refused in &refused {
            replica.record(Record::Dismissed(refused.number));
            if let Some(change) = device.changes.get(&refused.number) {
                let is_uncertain = refused.is_uncertain || self.copied.borrow().contains(change);
                self.effects
                    .borrow_mut()
                    .insert(change.clone(), 0..=is_uncertain.into());
            }
        }
        if !refused.is_empty() {
            device.leaf.save();
        }
    }

    fn copy(&self, device: &mut LeafDevice) -> Vec<Vec<u8>> {
        device.leaf.save();
        let waiting = device
            .leaf
            .core
            .replica
            .waiting()
            .filter_map(|it| device.changes.get(&it));
        self.copied.borrow_mut().extend(waiting.cloned());
        device.leaf.log.clone()
    }

    fn clone_of(&self, device: &mut LeafDevice) -> LeafDevice {
        let mut leaf = SimLeaf::new(
            self.copy(device),
            HONEST,
            random_stream(device.leaf.rng.random(), 0),
        );
        leaf.readings.store = device.leaf.readings.store.clone();

        leaf.crash();
        LeafDevice {
            leaf,
            changes: device.changes.clone(),
            backup: None,
            appended: Vec::new(),
            unconfirmed: Vec::new(),
        }
    }

    fn restore(&self, device: &mut LeafDevice) {
        let Some((log, segments, last)) = device.backup.clone() else {
            return;
        };
        let later = device.changes.split_off(&(last + 1));
        for lost in device
            .leaf
            .core
            .replica
            .waiting()
            .filter_map(|it| later.get(&it))
        {
            self.effects.borrow_mut().insert(lost.clone(), 0..=1);
        }
        device.unconfirmed.clear();
        self.lose_waiting(device);
        (device.leaf.log, device.leaf.readings.store) = (log, segments);

        device.leaf.crash();
    }

    async fn administer(&self, until: Duration) {
        let (mut rng, ticket) = (
            random_stream(self.seed, 199),
            TicketId::from_bytes(HONEST).to_string(),
        );
        while self.world.now() < until {
            self.world.sleep(2 * SECOND).await;
            let Some(mesh) = self.any_member() else {
                continue;
            };
            let setting = key(format_args!("config/{}", rng.random_range(0..3)));
            match rng.random_range(0..8) {
                0 => drop(
                    mesh.limit_leaves(&ticket, Some(grants(Right::Read)), None, None)
                        .await,
                ),
                1 | 2 => drop(
                    mesh.limit_leaves(&ticket, Some(grants(Right::Write)), None, None)
                        .await,
                ),
                3 => drop(
                    mesh.write(&setting, Op::Delete, Options::level(Level::Quorum))
                        .await,
                ),
                _ => drop(
                    mesh.write(
                        &setting,
                        Op::Put(vec![rng.random()]),
                        Options::level(Level::Quorum),
                    )
                    .await,
                ),
            }
        }
    }

    /// Runs a leaf that ignores its rights, and damages its requests.
    async fn attack(&self, until: Duration) {
        let mut leaf = self.new_device(9, HOSTILE).leaf;
        leaf.garbage = 0.5;
        while self.world.now() < until {
            self.world.sleep(SECOND).await;
            leaf.core
                .replica
                .record(Record::Grants(grants(Right::Write)));
            for name in [format!("own/{}/a", leaf.id()), "0/0".into()] {
                leaf.write(&self.world, key(name), Op::Add(1));
            }
            drop(
                leaf.readings
                    .append(&stream(), b"null", leaf.clocks(&self.world)),
            );
            leaf.sync(&self.world, &self.hubs).await;
        }
    }

    async fn read(&self, key: &Key) -> Option<Object> {
        let found = self
            .any_member()?
            .read(key, CausalContext::new(), Options::level(Level::All))
            .await;
        Some(found.ok()?.object)
    }

    /// Syncs without faults until all leaves show the values of the mesh.
    async fn settle(&self, devices: &mut [LeafDevice]) -> Result<(), Violation> {
        let mut difference = None;
        for round in 0..600 {
            self.lift_quota().await;
            self.world.sleep(SECOND).await;
            for device in &mut *devices {
                device.leaf.loss = 0.0;
                // A write that a member has lost with its disk causes no report.
                if round == 60 {
                    device.leaf.disconnect();
                }
                device.leaf.sync(&self.world, &self.hubs).await;
                self.note_refusals(device);
            }
            difference = self.difference(devices).await;
            if difference.is_none() {
                break;
            }
        }
        difference.map_or(Ok(()), |it| Err(Violation::Client(it)))
    }

    async fn difference(&self, devices: &[LeafDevice]) -> Option<String> {
        let is_behind = |it: &&SimLeaf| {
            it.core.replica.queued().next().is_some()
                || it.readings.waiting() + it.readings.held() > 0
                || !it.core.is_current()
        };
        if let Some(leaf) = devices.iter().map(|it| &it.leaf).find(is_behind) {
            return Some(format!("the leaf {} does not finish its sync", leaf.id()));
        }
        let mut keys: BTreeSet<Key> = self
            .effects
            .borrow()
            .keys()
            .map(|it| it.0.clone())
            .collect();
        keys.extend(["0/shared", "0/deleted", "config/0", "config/1", "config/2"].map(key));
        keys.extend(RECORDS.map(key));
        for LeafDevice { leaf, .. } in devices {
            for key in keys
                .iter()
                .chain([&key(format_args!("own/{}/a", leaf.id()))])
            {
                let own = leaf.core.replica.get(key).cloned().unwrap_or_default();
                let found = self.read(key).await;
                if found.as_ref().is_none_or(|it| !records::agree(it, &own)) {
                    return Some(format!(
                        "the leaf {} has {own:?} under {key}, and the mesh {found:?}",
                        leaf.id()
                    ));
                }
            }
        }
        None
    }

    async fn sum(&self, key: &Key) -> i128 {
        self.read(key)
            .await
            .and_then(|it| Some(it.as_counter()?.value()))
            .unwrap_or(0)
    }

    async fn check_effects(&self) -> Result<(), Violation> {
        let effects = self.effects.borrow().clone();
        for ((key, amount), allowed) in effects {
            let times = self.sum(&key).await / i128::from(amount) % 4;
            if !allowed.contains(&times) {
                let wrong = format!(
                    "a leaf's addition of {amount} to {key} counts {times} times, and not {allowed:?}"
                );
                return Err(Violation::Client(wrong));
            }
        }
        Ok(())
    }

    /// Confirms changes that no member has, as after all members were restored from older copies.
    async fn lose_confirmed(&self, devices: &mut [LeafDevice]) -> Result<(), Violation> {
        for device in &mut *devices {
            self.add(device);
            let replica = &mut device.leaf.core.replica;
            for number in Vec::from_iter(replica.waiting()) {
                replica.record(Record::Saved(number));
            }
            device.leaf.disconnect();
        }
        self.settle(devices).await
    }

    /// Deletes keys during a long absence of all leaves. One then repeats a change and adds to it.
    async fn check_deletion(&self, devices: &mut [LeafDevice]) -> Result<(), Violation> {
        let (counter, Some(first)) = (key("0/deleted"), devices.first_mut()) else {
            return Ok(());
        };
        first.leaf.write(&self.world, counter.clone(), Op::Add(10));
        let log = first.leaf.log.clone();
        self.settle(devices).await?;
        devices.iter_mut().for_each(|it| it.leaf.disconnect());
        for (mesh, deleted) in
            self.any_member()
                .iter()
                .cycle()
                .zip([&counter, &key("0/0"), &key("config/0")])
        {
            drop(
                mesh.change(
                    deleted,
                    |it| it.apply(&Op::Delete),
                    Options::level(Level::All),
                )
                .await,
            );
        }
        self.world.sleep(120 * SECOND).await;
        if let Some(LeafDevice { leaf, .. }) = devices.first_mut() {
            leaf.log = log;
            leaf.crash();
            leaf.write(&self.world, counter.clone(), Op::Add(1));
        }
        self.settle(devices).await?;
        match (self.sum(&counter).await, self.sum(&key("0/0")).await) {
            (..=1, 0) => Ok(()),
            sums => Err(Violation::Client(format!(
                "a leaf has revived deleted counters: {sums:?}"
            ))),
        }
    }
}
