//! A simulator for many engines on one event queue. Time is virtual, and a seed determines the
//! faults of the network and the disks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use meshwork_crdt::{CausalContext, Limits, Merges, Object, Op, ReplicaId};
use meshwork_dht::{Seat, View};
use meshwork_membership::{NodeId, Time};
use meshwork_sync::{
    Batch, Config, Identity, Key, KeyChange, Level, Message, Origin, Output, Read, RejectMessage,
    Replication, RequestId, StoreFailure, Terms, Write, WriteError, forget_complete,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::disk::Disk;

/// Maximum length of a message on the network.
const FRAME_BYTES_MAX: usize = 24 << 20;
const MESH_KEY: [u8; 32] = [7; 32];
const WALL_MS: u64 = 1_790_000_000_000;

pub(crate) struct Sim {
    pub(crate) seed: u64,
    pub(crate) now: Time,
    pub(crate) rng: ChaCha8Rng,
    pub(crate) nodes: Vec<Node>,
    pub(crate) config: Config,
    /// The share of lost messages on a connection that remains, in thousandths.
    pub(crate) loss: u32,
    pub(crate) latency_us: (u64, u64),
    /// The additional latency of messages to and from a node.
    pub(crate) far: BTreeMap<usize, Duration>,
    pub(crate) line: ThinLine,
    /// The maximum time that a batch takes.
    pub(crate) disk_us_max: u64,
    /// The additional time that each batch takes on a node.
    pub(crate) slow: BTreeMap<usize, Duration>,
    /// The side of each node in a network partition. Only nodes on the same side can connect.
    pub(crate) side: Vec<u32>,
    /// The maximum length of a message to a node with an earlier release.
    pub(crate) takes: BTreeMap<usize, usize>,
    /// Answers and reported changes, for the workload.
    pub(crate) answers: VecDeque<(usize, Output)>,
    pub(crate) sent: Sent,
    /// Whether outputs are added to the trace, which takes longer than the run itself.
    pub(crate) traced: bool,
    pub(crate) trace: blake3::Hasher,
    pub(crate) outputs: u64,
    pub(crate) reads_asked: u64,
    /// Whether engines watch for rollbacks.
    pub(crate) has_witnesses: bool,
    links: BTreeMap<(usize, usize), u64>,
    last_arrival: BTreeMap<(usize, usize), Time>,
    events: BTreeMap<(Time, u64), Event>,
    next_event: u64,
    /// The value that belongs to each dot of a register.
    dots: BTreeMap<meshwork_crdt::Dot, Vec<u8>>,
}

/// A line of 40 kB/s that all links of a node share. Only bulk waits for it.
#[derive(Default)]
pub(crate) struct ThinLine {
    pub(crate) node: Option<usize>,
    pub(crate) bytes: usize,
    free_at: Time,
}

/// Counters of the network traffic.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sent {
    pub(crate) messages: u64,
    pub(crate) bytes: usize,
    pub(crate) reconcile_messages: u64,
    pub(crate) reconcile_bytes: u64,
    /// The number of keys that were reported to mirrors because they had changed.
    pub(crate) surveyed_keys: u64,
    pub(crate) pushed_items: u64,
    /// The number of requests for names.
    pub(crate) lists: u64,
    /// The size of the answers to reads and listings.
    pub(crate) answer_bytes: usize,
    /// The size of the pulls and announcements of mirrors.
    pub(crate) mirror_bytes: usize,
    /// The number of pushes with items from each of the first nodes.
    pub(crate) pushers: [u64; 6],
}

pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) disk: Arc<Disk>,
    pub(crate) core: Option<Replication>,
    pub(crate) view: View,
    /// The number of times that the node was started.
    pub(crate) run: u64,
    pub(crate) full: bool,
    /// Whether the disk has stopped answering.
    pub(crate) hangs: bool,
    /// The time by which the wall clock is ahead.
    pub(crate) clock_ahead: Duration,
    origin: Origin,
    under_way: VecDeque<(u64, Arc<Batch>)>,
}

enum Event {
    Arrive {
        from: usize,
        to: usize,
        link: u64,
        bytes: Vec<u8>,
    },
    DiskDone {
        node: usize,
        run: u64,
    },
}

pub(crate) fn id(n: usize) -> NodeId {
    let mut bytes = [0; 32];
    bytes[0] = u8::try_from(n + 1).unwrap();
    NodeId::from_bytes(bytes)
}

pub(crate) fn replica(n: usize) -> ReplicaId {
    ReplicaId::from_bytes([u8::try_from(n + 1).unwrap(); 8])
}

pub(crate) fn view(nodes: impl IntoIterator<Item = usize>) -> View {
    nodes
        .into_iter()
        .map(|n| (id(n), Seat::new("", 1)))
        .collect()
}

pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A read by a client that has nothing of the key.
pub(crate) fn read_of(key: Key, level: Level, timeout: Duration) -> Read {
    let since = CausalContext::new();
    Read {
        key,
        since,
        level,
        timeout,
    }
}

pub(crate) const fn write_of(key: Key, op: Op, level: Level, timeout: Duration) -> Write {
    Write {
        key,
        op,
        level,
        timeout,
    }
}

pub(crate) fn merges() -> Merges {
    let mut merges = Merges::default();
    merges.register_fn(9, |a: &[u8], b: &[u8]| Ok(a.max(b).to_vec()));
    merges
}

impl Sim {
    /// Creates `count` nodes that know each other and are not connected yet. The first one founded
    /// the mesh.
    pub(crate) fn new(seed: u64, count: usize, config: Config) -> Self {
        let mut sim = Self {
            seed,
            now: Time::ZERO,
            rng: ChaCha8Rng::seed_from_u64(seed),
            nodes: Vec::new(),
            config,
            loss: 0,
            latency_us: (1_000, 20_000),
            far: BTreeMap::new(),
            line: ThinLine::default(),
            disk_us_max: 30_000,
            slow: BTreeMap::new(),
            side: vec![0; count],
            takes: BTreeMap::new(),
            answers: VecDeque::new(),
            sent: Sent::default(),
            traced: false,
            trace: blake3::Hasher::new(),
            outputs: 0,
            reads_asked: 0,
            has_witnesses: false,
            links: BTreeMap::new(),
            last_arrival: BTreeMap::new(),
            events: BTreeMap::new(),
            next_event: 0,
            dots: BTreeMap::new(),
        };
        for n in 0..count {
            sim.nodes.push(Node {
                id: id(n),
                disk: Arc::default(),
                core: None,
                view: view(0..count),
                run: 0,
                full: false,
                hangs: false,
                clock_ahead: Duration::from_millis(150 * n as u64),
                origin: if n == 0 {
                    Origin::Founder
                } else {
                    Origin::Joiner
                },
                under_way: VecDeque::new(),
            });
        }
        sim
    }

    /// Creates `count` nodes, and connects all of them.
    pub(crate) fn connected(seed: u64, count: usize, config: Config) -> Self {
        let mut sim = Self::new(seed, count, config);
        (0..count).for_each(|n| sim.start(n));
        sim.connect_all();
        sim
    }

    pub(crate) fn start(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        assert!(node.core.is_none());
        node.run += 1;
        let identity = Identity {
            node: node.id,
            replica: replica(n),
            mesh_key: MESH_KEY,
            origin: node.origin,
        };
        let config = self.config.clone();
        let core = Replication::open(&identity, config, merges(), node.disk.clone(), self.now);
        let mut core = core.unwrap();
        core.handle_stores(
            (0..node.view.nodes.len())
                .map(|n| (id(n), replica(n)))
                .collect(),
        );
        if self.has_witnesses {
            core.watch_for_rollbacks(self.rng.random());
        }
        node.core = Some(core);
        let view = node.view.clone();
        self.set_view(n, view);
    }

    pub(crate) fn set_view(&mut self, n: usize, view: View) {
        let now = self.now;
        self.nodes[n].view = view.clone();
        self.on(n, |core| core.handle_view(now, view));
    }

    /// Stops a node at once. Any number of its batches in progress may have become durable, in
    /// their order.
    pub(crate) fn crash(&mut self, n: usize) {
        let survive = self.rng.random_range(0..=self.nodes[n].under_way.len());
        let node = &mut self.nodes[n];
        node.core = None;
        for (_, batch) in node.under_way.drain(..).take(survive) {
            node.disk.commit(&batch);
        }
        for peer in 0..self.nodes.len() {
            self.disconnect(n, peer);
        }
    }

    /// Replaces a node by a snapshot with its memory, which still believes in its connections.
    pub(crate) fn resume(&mut self, n: usize, snapshot: Node) {
        self.crash(n);
        let run = self.nodes[n].run + 1;
        self.nodes[n] = Node { run, ..snapshot };
        self.event(Duration::ZERO, Event::DiskDone { node: n, run });
    }

    /// Makes a stopped node start from a restored copy.
    pub(crate) fn restore(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        node.origin = Origin::Restored;
        let mut batch = Batch::default();
        forget_complete(&mut batch);
        node.disk.commit(&batch);
    }

    /// Fails all batches that a disk has received and not answered yet.
    pub(crate) fn fail_disk(&mut self, n: usize, fail: impl FnOnce(&mut Replication, u64)) {
        let first = self.nodes[n].under_way.front().map(|(id, _)| *id);
        self.nodes[n].under_way.clear();
        if let Some(first) = first {
            self.on(n, |core| fail(core, first));
        }
    }

    pub(crate) fn is_up(&self, n: usize) -> bool {
        self.nodes[n].core.is_some()
    }

    pub(crate) fn core(&self, n: usize) -> &Replication {
        self.nodes[n].core.as_ref().unwrap()
    }

    pub(crate) fn connect(&mut self, a: usize, b: usize) {
        let pair = (a.min(b), a.max(b));
        let may = a != b && self.side[a] == self.side[b] && self.is_up(a) && self.is_up(b);
        if !may || self.links.contains_key(&pair) {
            return;
        }
        self.next_event += 1;
        self.links.insert(pair, self.next_event);
        let now = self.now;
        for (n, peer) in [(a, b), (b, a)] {
            let takes = self.takes.get(&peer).copied();
            let terms = Terms {
                message_bytes_max: takes.unwrap_or(usize::MAX),
                ..Terms::NEWEST
            };
            self.on(n, |core| {
                core.handle_connected(now, id(peer), terms);
                core.await_testimony(now, id(peer));
            });
        }
    }

    pub(crate) fn connect_all(&mut self) {
        for a in 0..self.nodes.len() {
            for b in 0..a {
                self.connect(a, b);
            }
        }
    }

    pub(crate) fn disconnect(&mut self, a: usize, b: usize) {
        if self.links.remove(&(a.min(b), a.max(b))).is_some() {
            let now = self.now;
            self.on(a, |core| core.handle_disconnected(now, id(b)));
            self.on(b, |core| core.handle_disconnected(now, id(a)));
        }
    }

    /// Cuts the connections between different sides.
    pub(crate) fn cut(&mut self) {
        for (a, b) in self.links.keys().copied().collect::<Vec<_>>() {
            if self.side[a] != self.side[b] {
                self.disconnect(a, b);
            }
        }
    }

    /// The number of times that a node has returned this output since the answers were last taken.
    pub(crate) fn outputs_of(&self, n: usize, output: &Output) -> usize {
        let said = self.answers.iter();
        said.filter(|(node, said)| *node == n && said == output)
            .count()
    }

    pub(crate) fn wall_ms(&self, n: usize) -> u64 {
        let ahead = self.nodes[n].clock_ahead.as_millis();
        WALL_MS + self.now.0 / 1_000 + u64::try_from(ahead).unwrap()
    }

    pub(crate) fn write(&mut self, n: usize, request: RequestId, write: impl Into<KeyChange>) {
        let (now, wall_ms) = (self.now, self.wall_ms(n));
        self.on(n, |core| core.write(now, wall_ms, request, write));
    }

    pub(crate) fn read(&mut self, n: usize, request: RequestId, read: Read) {
        let now = self.now;
        self.reads_asked += 1;
        self.on(n, |core| core.read(now, request, read));
    }

    /// Calls an engine if its node is running, and handles its outputs.
    pub(crate) fn on(&mut self, n: usize, call: impl FnOnce(&mut Replication)) {
        if let Some(core) = self.nodes[n].core.as_mut() {
            call(core);
            self.drain(n);
        }
    }

    /// Lets a node receive a message that its peer has not sent.
    pub(crate) fn deliver(
        &mut self,
        n: usize,
        from: NodeId,
        message: &Message,
    ) -> Result<(), RejectMessage> {
        let (now, wall_ms, bytes) = (self.now, self.wall_ms(n), message.encode());
        let mut answer = Ok(());
        self.on(n, |core| {
            answer = core.handle_message(now, wall_ms, from, &bytes);
        });
        answer
    }

    /// Runs the mesh in steps until an output is `meant`, and drops the other outputs.
    pub(crate) fn await_output<T>(
        &mut self,
        step: Duration,
        steps_max: usize,
        meant: impl Fn(&Output) -> Option<T>,
    ) -> T {
        for _ in 0..steps_max {
            let answers = std::mem::take(&mut self.answers);
            if let Some(found) = answers.iter().find_map(|(_, output)| meant(output)) {
                return found;
            }
            self.run_for(step);
        }
        panic!("no answer within the time of the request")
    }

    /// Whether a node has refused the write with the id 1 for this reason.
    pub(crate) fn has_refused(&self, n: usize, reason: &WriteError) -> bool {
        let refused = |output: &Output| matches!(output, Output::Written { id: 1, result: Err(error) } if error == reason);
        self.answers
            .iter()
            .any(|(node, output)| *node == n && refused(output))
    }

    /// Makes a node mirror a namespace.
    pub(crate) fn keep(&mut self, n: usize, namespace: &str) {
        let now = self.now;
        self.on(n, |core| core.keep_namespace(now, namespace).unwrap());
    }

    /// Whether a key is placed on a node, as this node knows.
    pub(crate) fn holds(&self, n: usize, key: &Key) -> bool {
        let placement = self.core(n).placement();
        placement.holds(id(n), key.position().partition())
    }

    fn drain(&mut self, n: usize) {
        while let Some(output) = self.nodes[n]
            .core
            .as_mut()
            .and_then(Replication::poll_output)
        {
            self.outputs += 1;
            if self.traced {
                let line = format!("{} {n} {output:?}", self.now.0);
                self.trace.update(line.as_bytes());
            }
            match output {
                Output::Send { to, message } => self.send(n, to, &message),
                Output::Store { id, batch } => self.store(n, id, batch),
                other => self.answers.push_back((n, other)),
            }
        }
    }

    fn store(&mut self, n: usize, batch_id: u64, batch: Arc<Batch>) {
        let wait = self.disk_wait(n);
        let node = &mut self.nodes[n];
        node.under_way.push_back((batch_id, batch));
        let run = node.run;
        if node.under_way.len() == 1 {
            self.event(wait, Event::DiskDone { node: n, run });
        }
    }

    fn disk_wait(&mut self, n: usize) -> Duration {
        let wait = Duration::from_micros(self.rng.random_range(100..self.disk_us_max));
        wait + self.slow.get(&n).copied().unwrap_or_default()
    }

    fn disk_done(&mut self, n: usize) {
        if self.nodes[n].hangs {
            return;
        }
        let Some((batch_id, batch)) = self.nodes[n].under_way.pop_front() else {
            return;
        };
        let now = self.now;
        if self.nodes[n].full {
            // Later batches that were already handed over fail as well.
            let mut failed = vec![batch_id];
            failed.extend(self.nodes[n].under_way.drain(..).map(|(id, _)| id));
            for batch_id in failed {
                self.on(n, |core| {
                    core.handle_store_failed(now, batch_id, StoreFailure::Full);
                });
            }
            return;
        }
        self.nodes[n].disk.commit(&batch);
        if !self.nodes[n].under_way.is_empty() {
            let wait = self.disk_wait(n);
            let run = self.nodes[n].run;
            self.event(wait, Event::DiskDone { node: n, run });
        }
        self.on(n, |core| core.handle_stored(batch_id));
    }

    fn send(&mut self, from: usize, to: NodeId, message: &Message) {
        let bytes = message.encode();
        self.count(from, message, bytes.len());
        self.sent.bytes += bytes.len();
        let to = usize::from(to.as_bytes()[0]) - 1;
        let bytes_max = self.takes.get(&to).copied().unwrap_or(FRAME_BYTES_MAX);
        assert!(bytes.len() <= bytes_max, "a frame of {}", bytes.len());
        let Some(link) = self.links.get(&(from.min(to), from.max(to))).copied() else {
            return;
        };
        match message {
            Message::Push { items, .. } => items.iter().for_each(|it| self.check_dots(&it.object)),
            Message::Got { object, .. } if !object.is_empty() => self.check_dots(object),
            _ => {}
        }
        if self.rng.random_range(0..1_000) < self.loss {
            return;
        }
        let (low, high) = self.latency_us;
        let far = [from, to].into_iter();
        let far = far.filter_map(|node| self.far.get(&node));
        let wait = Duration::from_micros(self.rng.random_range(low..high)) + far.sum::<Duration>();
        // Messages on one connection arrive in order.
        let last = self.last_arrival.entry((from, to)).or_default();
        *last = (*last).max(self.now + wait);
        let mut wait = last.since(self.now);
        if self.line.node.is_some_and(|n| n == from || n == to) {
            wait += self.cross_line(from, to, message, bytes.len());
        }
        self.event(
            wait,
            Event::Arrive {
                from,
                to,
                link,
                bytes,
            },
        );
    }

    /// Returns the wait for the thin line. Only the receiver learns of the backlog, so that the
    /// sender depends on its probes.
    fn cross_line(&mut self, from: usize, to: usize, message: &Message, bytes: usize) -> Duration {
        let (mut flow, mut at) = (self.core(to).flow(id(from)), self.now);
        flow.round_trip = Duration::from_millis(200);
        self.line.bytes += bytes;
        if self.core(from).is_bulk(id(to), message, bytes) {
            at = at.max(self.line.free_at) + Duration::from_micros(25 * bytes as u64);
            (self.line.free_at, flow.receiving_at) = (at, at);
        }
        let core = self.nodes[to].core.as_mut().unwrap();
        core.handle_flow(id(from), flow);
        at.since(self.now)
    }

    fn count(&mut self, from: usize, message: &Message, bytes: usize) {
        self.sent.messages += 1;
        if matches!(message, Message::Got { .. } | Message::Names(_)) {
            self.sent.answer_bytes += bytes;
        }
        match message {
            Message::Push { items, .. } => {
                self.sent.pushed_items += items.len() as u64;
                if let Some(pushed) = self.sent.pushers.get_mut(from) {
                    *pushed += u64::from(!items.is_empty());
                }
            }
            Message::List(_) => self.sent.lists += 1,
            Message::Mirror(_) => self.sent.mirror_bytes += bytes,
            Message::Surveyed(answer) => {
                let keys = answer.found.iter().map(|found| found.keys.len() as u64);
                self.sent.surveyed_keys += keys.sum::<u64>();
            }
            Message::Reconcile { .. } => {
                self.sent.reconcile_messages += 1;
                self.sent.reconcile_bytes += bytes as u64;
            }
            _ => {}
        }
    }

    /// Checks invariant 2: no dot belongs to two values.
    fn check_dots(&mut self, bytes: &[u8]) {
        let object = Object::decode(bytes, &Limits::LOCAL).unwrap();
        for (dot, _, value) in object.as_register().into_iter().flat_map(|r| r.siblings()) {
            let before = self.dots.entry(dot).or_insert_with(|| value.clone());
            assert_eq!(before, value, "seed {}: {dot:?} is used twice", self.seed);
        }
    }

    fn event(&mut self, wait: Duration, event: Event) {
        self.next_event += 1;
        self.events
            .insert((self.now + wait, self.next_event), event);
    }

    /// Runs the mesh for some time.
    pub(crate) fn run_for(&mut self, wait: Duration) {
        self.run_until(self.now + wait);
    }

    pub(crate) fn run_until(&mut self, until: Time) {
        while self.step(until) {}
        self.now = until;
    }

    fn step(&mut self, until: Time) -> bool {
        let timers = self.nodes.iter().enumerate().filter_map(|(n, node)| {
            let at = node.core.as_ref()?.poll_timeout()?;
            Some((at.max(self.now), n))
        });
        let timer = timers.min();
        let event = self.events.first_key_value().map(|((at, _), _)| *at);
        if let Some((at, n)) = timer
            && at <= until
            && event.is_none_or(|event| at < event)
        {
            self.now = at;
            self.on(n, |core| core.handle_timeout(at));
            return true;
        }
        if event.is_none_or(|at| at > until) {
            return false;
        }
        let Some(((at, _), event)) = self.events.pop_first() else {
            return false;
        };
        self.now = at;
        match event {
            Event::Arrive {
                from,
                to,
                link,
                bytes,
            } => self.arrive(from, to, link, &bytes),
            Event::DiskDone { node, run } if self.nodes[node].run == run && self.is_up(node) => {
                self.disk_done(node);
            }
            Event::DiskDone { .. } => {}
        }
        true
    }

    fn arrive(&mut self, from: usize, to: usize, link: u64, bytes: &[u8]) {
        if self.links.get(&(from.min(to), from.max(to))) != Some(&link) {
            return;
        }
        let (now, wall_ms, seed) = (self.now, self.wall_ms(to), self.seed);
        self.on(to, |core| {
            let taken = core.handle_message(now, wall_ms, id(from), bytes);
            assert_eq!(taken, Ok(()), "seed {seed}: an honest peer is refused");
        });
    }
}
