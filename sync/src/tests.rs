//! A node without a mesh, for the tests of single parts.

use core::ops::RangeInclusive;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};

use meshwork_crdt::{Dot, Hlc, Merges, Object, Op, ReplicaId, Stamp};
use meshwork_dht::Seat;
use meshwork_membership::{NodeId, Time};

use crate::io::tasks::Task;
use crate::local_node::LocalNode;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::message::{Item, Message};
use crate::store::memory::MemoryStore;
use crate::{Batch, Change, Config, Identity, Key, Origin, Output, ReadStore, Record};
use crate::{Space, Store, Terms};

/// The time on all wall clocks, in milliseconds since 1970.
pub(crate) const WALL_MS: u64 = 1_790_000_000_000;

/// A disk in memory, which counts its work.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    pub(crate) records: MemoryStore,
    /// The bytes that were written to each space.
    written: RwLock<BTreeMap<Space, usize>>,
    pub(crate) gets: AtomicUsize,
    scans: AtomicUsize,
    room: RwLock<Option<u64>>,
}

/// The state of one node, with the disk on which its batches become durable.
pub(crate) struct TestNode {
    pub(crate) node: LocalNode,
    pub(crate) disk: Arc<Disk>,
}

pub(crate) fn id(n: u8) -> NodeId {
    NodeId::from_bytes([n; 32])
}

pub(crate) fn key(text: &str) -> Key {
    Key::parse(text).unwrap()
}

/// A change of an object by a replica, as a delta.
pub(crate) fn delta(before: &Object, (replica, counter): (u8, u64), op: &Op) -> Object {
    let stamp = Stamp {
        dot: Dot::new(ReplicaId::from_bytes([replica; 8]), counter),
        claim_after: None,
        hlc: Hlc::new(WALL_MS + counter, 0),
    };
    before.apply(&stamp, op, &Merges::default()).unwrap()
}

/// Two puts under the same dot, as a rolled-back store makes them.
pub(crate) fn twins() -> [Object; 2] {
    ["lost", "new"].map(|it| delta(&Object::new(), (2, 1), &Op::Put(it.into())))
}

/// The concurrent values of a register, in alphabetical order.
pub(crate) fn values_of(object: &Object) -> Vec<String> {
    let siblings = object
        .as_register()
        .into_iter()
        .flat_map(|it| it.siblings());
    let mut values = Vec::from_iter(siblings.map(|it| String::from_utf8_lossy(it.2).into_owned()));
    values.sort();
    values
}

pub(crate) fn item(name: &str, object: &Object) -> Item {
    let object = object.encode();
    let key = key(name);
    Item { key, object }
}

impl TestNode {
    /// Creates a node that has founded a mesh, and knows these members.
    pub(crate) fn new(n: u8, members: RangeInclusive<u8>) -> Self {
        Self::on(Arc::default(), n, members)
    }

    fn on(disk: Arc<Disk>, n: u8, members: RangeInclusive<u8>) -> Self {
        let identity = Identity {
            node: id(n),
            replica: ReplicaId::from_bytes([n; 8]),
            mesh_key: [7; 32],
            origin: Origin::Founder,
        };
        let config = Config {
            replication_factor: 3,
            ..Config::default()
        };
        let node = LocalNode::open(&identity, config, disk.clone(), Time(1_000_000)).unwrap();
        let mut here = Self { node, disk };
        here.node.io.look_at_clock(Time(1_000_000), WALL_MS);
        let view = members.map(|n| (id(n), Seat::new("", 1)));
        here.node.holdings.set_view(view.collect());
        while !here.node.storage.index.is_built() {
            here.node.index_more();
        }
        here.outputs();
        here.tasks();
        here
    }

    /// Stops the node without its open batch, and starts it again.
    pub(crate) fn crashed(self, n: u8, members: RangeInclusive<u8>) -> Self {
        Self::on(self.disk, n, members)
    }

    /// The number of bytes that were written to a space of the disk so far.
    pub(crate) fn written(&self, space: Space) -> usize {
        let written = self.disk.written.read().unwrap();
        written.get(&space).copied().unwrap_or(0)
    }

    /// The number of scans of the disk so far.
    pub(crate) fn scans(&self) -> usize {
        self.disk.scans.load(Ordering::Relaxed)
    }

    /// Limits the free space that the disk reports.
    pub(crate) fn leave_room(&self, bytes: u64) {
        *self.disk.room.write().unwrap() = Some(bytes);
    }

    /// Removes a record from the disk. Returns whether there was one.
    pub(crate) fn lose(&self, space: Space, key: &[u8]) -> bool {
        let existed = self.disk.get(space, key).unwrap().is_some();
        let mut batch = Batch::default();
        batch.delete(space, key);
        self.disk.commit(&batch);
        existed
    }

    pub(crate) fn connect(&mut self, peer: u8) {
        let now = self.node.io.now;
        self.node.io.peers.connect(id(peer), Terms::NEWEST, now);
    }

    /// Merges a change, and returns the resulting object.
    pub(crate) fn merge(&mut self, name: &str, by: (u8, u64), op: &Op) -> Object {
        let change = delta(&self.object(name), by, op);
        let origin = match id(by.0) == self.node.io.me {
            true => DeltaOrigin::Write { last_dot: by.1 },
            false => DeltaOrigin::Push(id(by.0)),
        };
        self.node
            .merge(Arrival::new(&key(name), &change, origin))
            .unwrap();
        self.object(name)
    }

    pub(crate) fn object(&mut self, name: &str) -> Object {
        let entry = self
            .node
            .storage
            .entry(&key(name).position(), &self.node.io);
        entry.map_or_else(Object::new, |entry| Object::clone(&entry.object))
    }

    /// Makes all batches durable, and returns the outputs.
    pub(crate) fn outputs(&mut self) -> Vec<Output> {
        let mut outputs = Vec::new();
        loop {
            let node = &mut self.node;
            node.history.log.flush(&mut node.io);
            if let Some(output) = node.io.next_output() {
                outputs.push(output);
            } else if let Some(Output::Store { id, batch }) = node.io.journal.next_batch() {
                self.disk.commit(&batch);
                node.stored(id);
            } else {
                return outputs;
            }
        }
    }

    /// The messages to a peer, after all batches have become durable.
    pub(crate) fn sent_to(&mut self, peer: u8) -> Vec<Message> {
        let mut sent = Vec::new();
        for output in self.outputs() {
            if let Output::Send { to, message } = output
                && to == id(peer)
            {
                sent.push(message);
            }
        }
        sent
    }

    pub(crate) fn tasks(&mut self) -> Vec<Task> {
        core::iter::from_fn(|| self.node.io.next_task()).collect()
    }
}

impl Disk {
    fn commit(&self, batch: &Batch) {
        self.records.commit(batch);
        let mut written = self.written.write().unwrap();
        for change in &batch.changes {
            if let Change::Put { space, key, value } = change {
                *written.entry(*space).or_default() += key.len() + value.len();
            }
        }
    }
}

impl Store for Disk {
    fn bytes_free(&self) -> u64 {
        self.room.read().unwrap().unwrap_or(u64::MAX)
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, ReadStore> {
        self.gets.fetch_add(1, Ordering::Relaxed);
        self.records.get(space, key)
    }

    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
        records_max: usize,
    ) -> Result<Vec<Record>, ReadStore> {
        self.scans.fetch_add(1, Ordering::Relaxed);
        self.records.scan(space, prefix, after, records_max)
    }
}

#[test]
fn a_tombstone_of_a_lost_store_hides_no_write_that_a_laptop_may_bring() {
    let store = |n| ReplicaId::from_bytes([n; 8]);
    for (lost, stays) in [(8, false), (9, true)] {
        let mut here = TestNode::new(1, 1..=1);
        let mut gc = crate::gc::tombstones::Tombstones::default();
        gc.handle_stores([(id(1), store(1))].into(), &mut here.node);
        let LocalNode { policies, io, .. } = &mut here.node;
        crate::Administration { policies, io }.note_lost_stores(&[store(lost)].into());
        here.merge("notes/a", (9, 1), &Op::Put("old".into()));
        here.merge("notes/a", (9, 5), &Op::Delete);
        here.outputs();
        gc.begin_collection(&mut here.node);
        here.outputs();
        assert_eq!(here.object("notes/a").is_deleted(), stays);
    }
}
