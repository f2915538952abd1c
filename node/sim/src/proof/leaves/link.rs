//! A simulated leaf: its log, its crashes, and its connection to the real session of a member.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use meshwork_crdt::{Merges, Op};
use meshwork_leaf_core::internals::{CopyGuard, tagged};
use meshwork_leaf_core::{
    DeviceClocks, Greeting, Hello, LeafCore, LeafId, MemorySegments, QueuedChange, Readings,
    Record, Replica, ReplicaSetup, ToDevice, WhenFull, decode, encode,
};
use meshwork_node::internals::fleet::{LeafHub, LeafSession};
use meshwork_sync::Key;
use rand::RngExt;
use rand::seq::{IndexedMutRandom, IndexedRandom};
use rand_chacha::ChaCha8Rng;

use super::visibility::shown_transactions;
use crate::world::World;

pub(super) const SECRET: [u8; 32] = [7; 32];

/// The hub of each machine, with the run of its node.
pub(super) type LeafHubs = RefCell<BTreeMap<usize, (Option<u64>, Arc<LeafHub>)>>;

pub(super) struct SimLeaf {
    pub(super) core: LeafCore,
    /// The encoded records on its disk.
    pub(super) log: Vec<Vec<u8>>,
    pub(super) rng: ChaCha8Rng,
    pub(super) ticket: [u8; 16],
    /// The chance that a message breaks the connection, and that a request is damaged.
    pub(super) loss: f64,
    pub(super) garbage: f64,
    pub(super) session: Option<LeafSession>,
    pub(super) readings: Readings<MemorySegments>,
    pub(super) name: String,
    guard: CopyGuard,
    /// The machine of its last session, and the one to choose instead of a random one.
    pub(super) member: usize,
    pub(super) preferred: Option<usize>,
    /// The error of its clock in this run.
    ahead_ms: u64,
    /// Whether a member has told it a wrong time, after which its readings may be out of order.
    pub(super) was_misled: bool,
    /// If set, the result of [`shown_transactions`] after each message, up to its first failure.
    pub(super) shown: Option<Result<usize, String>>,
}

/// The budget is small, so that segments are begun and removed.
fn open_readings(mut segments: MemorySegments, rng: &mut ChaCha8Rng) -> Readings<MemorySegments> {
    segments.cut_power();
    Readings::open(segments, rng.random(), (8 << 10, WhenFull::Refuse)).expect("they are in memory")
}

fn open(log: &[Vec<u8>], rng: &mut ChaCha8Rng) -> LeafCore {
    let setup = ReplicaSetup {
        run: rng.random(),
        merges: Merges::default(),
        queue_bytes_max: usize::MAX,
        identify: LeafId::of,
    };
    LeafCore::new(Replica::open(
        setup,
        log.iter().map(|it| decode(it).expect("the leaf wrote it")),
    ))
}

impl SimLeaf {
    pub(super) fn new(log: Vec<Vec<u8>>, ticket: [u8; 16], mut rng: ChaCha8Rng) -> Self {
        Self {
            core: open(&log, &mut rng),
            readings: open_readings(MemorySegments::default(), &mut rng),
            name: String::new(),
            guard: CopyGuard::default(),
            member: 0,
            preferred: None,
            ahead_ms: 0,
            was_misled: false,
            shown: None,
            log,
            rng,
            ticket,
            loss: 0.1,
            garbage: 0.0,
            session: None,
        }
    }

    pub(super) fn id(&self) -> LeafId {
        self.core.replica.identity().id
    }

    /// Starts again from the log, without the records that were not stored yet.
    pub(super) fn crash(&mut self) {
        (self.core, self.session) = (open(&self.log, &mut self.rng), None);
        self.readings = open_readings(std::mem::take(&mut self.readings.store), &mut self.rng);
        self.guard = CopyGuard::default();
        let errors = [
            0,
            0,
            7_200_000,
            1 << 39,
            7_200_000_u64.wrapping_neg(),
            (1_u64 << 39).wrapping_neg(),
        ];
        self.ahead_ms = *errors.choose(&mut self.rng).unwrap_or(&0);
    }

    /// Continues from the memory of a running leaf, without its connection.
    pub(super) fn resume(&mut self, running: &Self) {
        (self.core, self.readings) = (running.core.clone(), running.readings.clone());
        (self.guard, self.was_misled) = (running.guard.clone(), running.was_misled);
        self.disconnect();
    }

    pub(super) fn clocks(&self, world: &World) -> DeviceClocks {
        DeviceClocks {
            now_ms: world.true_ms(),
            wall_ms: world.true_ms().wrapping_add(self.ahead_ms),
        }
    }

    pub(super) fn disconnect(&mut self) {
        self.session = None;
        self.core.handle_disconnected();
        self.readings.handle_disconnected();
        self.guard.handle_disconnected();
    }

    pub(super) fn save(&mut self) {
        let unsaved = self.core.replica.take_unsaved();
        match unsaved.needs_snapshot || self.rng.random_bool(0.05) {
            true => self.log = self.core.replica.snapshot().map(|it| encode(&it)).collect(),
            false => self.log.extend(unsaved.records.iter().map(encode)),
        }
    }

    /// Makes a durable change by a clock that shows any time.
    pub(super) fn write(&mut self, world: &World, key: Key, operation: Op) -> Option<()> {
        let change = self.prepare(world, key, operation)?;
        self.append(vec![Record::Queued(change)]);
        Some(())
    }

    pub(super) fn append(&mut self, changes: Vec<Record>) {
        for record in tagged(changes, self.rng.random()) {
            self.core.replica.record(record);
        }
        self.save();
    }

    pub(super) fn prepare(
        &mut self,
        world: &World,
        key: Key,
        operation: Op,
    ) -> Option<QueuedChange> {
        let hlc = self.core.timestamp(
            &key,
            world.true_ms(),
            self.rng.random_range(0..2 * world.true_ms()),
        );
        self.core.replica.prepare(key, vec![operation], hlc).ok()
    }

    /// Exchanges the next messages with a member.
    pub(super) async fn sync(&mut self, world: &World, hubs: &LeafHubs) {
        let late = world.sleep(Duration::from_secs(15));
        let exchanged = tokio::select! {
            biased;
            exchanged = Box::pin(self.exchange(world, hubs)) => exchanged,
            () = late => None,
        };
        if exchanged.is_none() {
            self.disconnect();
        }
    }

    async fn exchange(&mut self, world: &World, hubs: &LeafHubs) -> Option<()> {
        if self.session.is_none() {
            let any = self.rng.random_range(0..world.machines());
            self.member = self.preferred.unwrap_or(any);
            let hub = hub_of(world, self.member, hubs)?;
            let hello = Hello {
                ticket: self.ticket,
                secret: SECRET,
                release: String::new(),
                name: self.name.clone(),
                waiting: 0,
            };
            self.session = LeafSession::open(&hub, self.id(), hello, Some(Greeting::default()))
                .await
                .ok();
        }
        for _ in 0..4 {
            self.receive(world)?;
            if let Some(check_in) = self.guard.poll_check_in(&self.core, &self.readings) {
                self.append(vec![check_in]);
            }
            self.send_readings(world).await?;
            let session = self.session.as_mut()?;
            if let Some(request) = self.core.poll_message(world.true_ms()).ok()? {
                let bytes = damaged(encode(&request), self.garbage, &mut self.rng);
                session.handle_message(decode(&bytes)?).await.ok()?;
            } else if session.news().now_or_never().is_some() {
                session.handle_news().await.ok()?;
            }
        }
        Some(())
    }

    fn receive(&mut self, world: &World) -> Option<()> {
        let clocks = self.clocks(world);
        let session = self.session.as_mut()?;
        while let Some(notice) = session.poll_notice() {
            (!self.rng.random_bool(self.loss)).then_some(())?;
            self.guard.handle_notice(&mut self.readings, notice);
        }
        while let Some(message) = session.poll_device_message() {
            (!self.rng.random_bool(self.loss)).then_some(())?;
            match message {
                ToDevice::Terms(terms) => {
                    self.was_misled |= terms.day_ms.abs_diff(clocks.now_ms) > 600_000;
                    self.readings.handle_terms(clocks, terms.day_ms);
                    self.guard.handle_terms(&terms);
                }
                ToDevice::Stored(it) => {
                    self.readings.handle_outcome(clocks.now_ms, it).ok()?;
                }
                ToDevice::Piece(_) => return None,
            }
        }
        while let Some(message) = session.poll_message() {
            let message = decode(&encode(&message)).expect("the member wrote it");
            (!self.rng.random_bool(self.loss)).then_some(())?;
            self.guard
                .handle_message(&mut self.core, &mut self.readings, clocks.now_ms, message)
                .ok()?;
            if let Some(shown @ Ok(_)) = &mut self.shown {
                *shown = shown_transactions(&self.core.replica);
            }
        }
        Some(())
    }

    async fn send_readings(&mut self, world: &World) -> Option<()> {
        let session = self.session.as_mut()?;
        let next = self
            .guard
            .poll_batch(&self.core, &mut self.readings, world.true_ms());
        if let Some(batch) = next {
            let bytes = damaged(encode(&batch), self.garbage, &mut self.rng);
            session.handle_readings(decode(&bytes)?).await.ok()?;
        }
        Some(())
    }
}

/// Flips bits, each further one with this chance.
fn damaged(mut bytes: Vec<u8>, chance: f64, rng: &mut ChaCha8Rng) -> Vec<u8> {
    while rng.random_bool(chance)
        && let Some(byte) = bytes.choose_mut(rng)
    {
        *byte ^= 1 << rng.random_range(0..8);
    }
    bytes
}

fn hub_of(world: &World, machine: usize, hubs: &LeafHubs) -> Option<Arc<LeafHub>> {
    let (mesh, run) = (
        world.mesh(machine)?,
        world.inner.borrow().machines[machine].running(),
    );
    let mut hubs = hubs.borrow_mut();
    if hubs.get(&machine).is_none_or(|it| it.0 != run) {
        let (hub, feeds) = LeafHub::new(&mesh);
        world.spawn(feeds);
        hubs.insert(machine, (run, hub));
    }
    hubs.get(&machine).map(|it| Arc::clone(&it.1))
}
