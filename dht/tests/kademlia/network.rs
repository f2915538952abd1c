//! Cores in memory, with a virtual clock and a network that delays each message.

use core::ops::RangeInclusive;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::kademlia::{
    AnyPeer, Config, Kademlia, LookupId, LookupResult, Mode, Output, RecordKey,
};
use meshwork_membership::{NodeId, Time};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// The time of a request with its answer, unless [`Network::delay_us`] is changed.
pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(20);

pub(crate) struct Network {
    pub(crate) now: Time,
    pub(crate) rng: ChaCha8Rng,
    /// The range from which the delay of each message is drawn.
    pub(crate) delay_us: RangeInclusive<u64>,
    /// The nodes that handle nothing. No other node is told of their state.
    pub(crate) asleep: BTreeSet<usize>,
    pub(crate) nodes: Vec<Kademlia>,
    config: Config,
    numbers: BTreeMap<NodeId, usize>,
    /// Ordered by arrival, and then by departure.
    in_transit: BTreeMap<(Time, u64), Transit>,
    sent: u64,
    timers: BTreeSet<(Time, usize)>,
    timer_of: Vec<Option<Time>>,
    running: BTreeMap<(usize, LookupId), Outcome>,
    ended: BTreeMap<(usize, LookupId), Outcome>,
}

struct Transit {
    from: NodeId,
    to: usize,
    message: Vec<u8>,
}

/// The course of one lookup.
#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) result: LookupResult,
    pub(crate) ended_after: Duration,
    /// The time until the lookup reported its first provider.
    pub(crate) found_after: Option<Duration>,
    started: Time,
}

impl Network {
    pub(crate) fn new(config: Config, seed: u64) -> Self {
        Self {
            now: Time::ZERO,
            rng: ChaCha8Rng::seed_from_u64(seed),
            delay_us: 10_000..=10_000,
            asleep: BTreeSet::new(),
            nodes: Vec::new(),
            config,
            numbers: BTreeMap::new(),
            in_transit: BTreeMap::new(),
            sent: 0,
            timers: BTreeSet::new(),
            timer_of: Vec::new(),
            running: BTreeMap::new(),
            ended: BTreeMap::new(),
        }
    }

    /// Creates routers with random ids, and with buckets as a member list would fill them.
    pub(crate) fn filled(routers: usize, config: Config, seed: u64) -> Self {
        let mut network = Self::new(config, seed);
        for _ in 0..routers {
            let id = network.random_id();
            network.add(id, Mode::Router);
        }

        network.fill_buckets();
        network
    }

    /// Creates routers that join one after another, each through one random earlier router.
    pub(crate) fn joined(routers: usize, config: Config, seed: u64) -> Self {
        let mut network = Self::new(config, seed);
        for _ in 0..routers {
            let id = network.random_id();
            network.join(id, Mode::Router);
        }
        network
    }

    pub(crate) fn random_id(&mut self) -> NodeId {
        NodeId::from_bytes(self.rng.random())
    }

    pub(crate) fn random_key(&mut self) -> RecordKey {
        self.random_id().into()
    }

    pub(crate) fn random_running(&mut self) -> usize {
        loop {
            let node = self.rng.random_range(0..self.nodes.len());
            if !self.asleep.contains(&node) {
                return node;
            }
        }
    }

    /// Adds a node without contacts, and returns its number.
    pub(crate) fn add(&mut self, id: NodeId, mode: Mode) -> usize {
        let node = self.nodes.len();
        let core = Kademlia::new(id, mode, self.config.clone(), self.rng.random(), self.now);

        self.nodes.push(core);
        self.numbers.insert(id, node);
        self.timer_of.push(None);
        self.drain(node);
        node
    }

    /// Adds a node that knows one other node, and runs until it has filled its buckets.
    pub(crate) fn join(&mut self, id: NodeId, mode: Mode) -> usize {
        let known = (!self.nodes.is_empty()).then(|| self.random_running());
        let node = self.add(id, mode);

        if let Some(known) = known {
            let known = self.nodes[known].id();
            self.nodes[node].add_contact(self.now, known);
            self.look_up(node, |core, now| core.bootstrap(now).unwrap());
        }
        node
    }

    /// Gives each bucket `k` random nodes of its range, or all of them if it has fewer.
    pub(crate) fn fill_buckets(&mut self) {
        let sorted = Vec::from_iter(self.numbers.keys().copied());

        for core in &mut self.nodes {
            let mut same_prefix = sorted.as_slice();
            let mut bit = 0;

            while same_prefix.len() > 1 {
                let is_set = |id: &NodeId| id.as_bytes()[bit / 8] & (0x80 >> (bit % 8)) != 0;
                let (low, high) =
                    same_prefix.split_at(same_prefix.partition_point(|it| !is_set(it)));
                let (own, bucket) = if is_set(&core.id()) {
                    (high, low)
                } else {
                    (low, high)
                };

                let mut chosen = BTreeSet::new();
                while chosen.len() < bucket.len().min(self.config.k) {
                    chosen.insert(bucket[self.rng.random_range(0..bucket.len())]);
                }
                for id in chosen {
                    core.add_contact(self.now, id);
                }

                same_prefix = own;
                bit += 1;
            }
        }
    }

    /// Returns the true `k` nearest running routers, without the node `asker`.
    pub(crate) fn nearest(&self, key: RecordKey, asker: usize) -> Vec<NodeId> {
        let mut nearest: Vec<([u8; 32], NodeId)> = Vec::new();

        for (node, core) in self.nodes.iter().enumerate() {
            if node != asker && core.mode() == Mode::Router && !self.asleep.contains(&node) {
                let entry = (key.distance(&core.id().into()), core.id());
                nearest.insert(nearest.partition_point(|it| *it < entry), entry);
                nearest.truncate(self.config.k);
            }
        }
        nearest.into_iter().map(|(_, id)| id).collect()
    }

    pub(crate) fn number_of(&self, id: NodeId) -> usize {
        self.numbers[&id]
    }

    /// Calls a method of a core, and carries out its outputs.
    pub(crate) fn call<T>(
        &mut self,
        node: usize,
        call: impl FnOnce(&mut Kademlia, Time) -> T,
    ) -> T {
        let result = call(&mut self.nodes[node], self.now);
        self.drain(node);
        result
    }

    /// Announces a key, and runs until the messages have arrived.
    pub(crate) fn announce(&mut self, node: usize, key: RecordKey) {
        self.call(node, |core, now| core.announce(now, key))
            .unwrap();
        self.deliver_all();
    }

    pub(crate) fn find_nodes(&mut self, node: usize, key: RecordKey) -> Outcome {
        self.look_up(node, |core, now| core.find_nodes(now, key).unwrap())
    }

    pub(crate) fn find_providers(&mut self, node: usize, key: RecordKey) -> Outcome {
        self.look_up(node, |core, now| core.find_providers(now, key).unwrap())
    }

    fn look_up(
        &mut self,
        node: usize,
        start: impl FnOnce(&mut Kademlia, Time) -> LookupId,
    ) -> Outcome {
        let lookup = self.start(node, start);
        let outcome = self.finish(node, lookup);

        self.deliver_all();
        outcome
    }

    /// Starts a lookup, which runs beside others until [`Self::finish`].
    pub(crate) fn start(
        &mut self,
        node: usize,
        start: impl FnOnce(&mut Kademlia, Time) -> LookupId,
    ) -> LookupId {
        let lookup = self.call(node, start);
        let outcome = Outcome {
            started: self.now,
            ..Outcome::default()
        };

        self.running.insert((node, lookup), outcome);
        lookup
    }

    pub(crate) fn finish(&mut self, node: usize, lookup: LookupId) -> Outcome {
        assert!(!self.asleep.contains(&node), "the node is asleep");
        let end = self.now + self.config.lookup_timeout;

        loop {
            if let Some(outcome) = self.ended.remove(&(node, lookup)) {
                return outcome;
            }
            assert!(self.step(end), "the lookup outlasts its timeout");
        }
    }

    /// Runs until no message is in transit, and no timer is due.
    pub(crate) fn deliver_all(&mut self) {
        while self.step(self.next_arrival().unwrap_or(self.now)) {}
    }

    pub(crate) fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.step(end) {}
        self.now = end;
    }

    fn next_arrival(&self) -> Option<Time> {
        self.in_transit.keys().next().map(|(at, _)| *at)
    }

    /// Handles the next event, and returns `false` if there is none until `end`.
    fn step(&mut self, end: Time) -> bool {
        let arrival = self.next_arrival().filter(|at| *at <= end);

        if let Some(&(at, node)) = self.timers.first()
            && at <= arrival.unwrap_or(end)
        {
            self.now = self.now.max(at);
            self.timers.pop_first();
            self.timer_of[node] = None;
            if !self.asleep.contains(&node) {
                self.call(node, |core, now| core.handle_timeout(now, &AnyPeer));
            }
            return true;
        }

        let Some(arrival) = arrival else {
            return false;
        };
        self.now = arrival;

        let (_, Transit { from, to, message }) = self.in_transit.pop_first().unwrap();
        if !self.asleep.contains(&to) {
            self.call(to, |core, now| {
                core.handle_message(now, from, &message, &AnyPeer)
            })
            .expect("no answer is later than its timeout");
        }
        true
    }

    fn drain(&mut self, node: usize) {
        let from = self.nodes[node].id();

        while let Some(output) = self.nodes[node].poll_output() {
            match output {
                Output::Send { to, message, .. } => {
                    let delay = Duration::from_micros(self.rng.random_range(self.delay_us.clone()));
                    let to = self.number_of(to);
                    let transit = Transit { from, to, message };

                    self.sent += 1;
                    self.in_transit
                        .insert((self.now + delay, self.sent), transit);
                }
                Output::Found { lookup, .. } => {
                    let outcome = self.running.get_mut(&(node, lookup)).unwrap();
                    let elapsed = self.now.since(outcome.started);
                    outcome.found_after.get_or_insert(elapsed);
                }
                Output::Finished { lookup, result } => {
                    let mut outcome = self.running.remove(&(node, lookup)).unwrap();
                    outcome.result = result;
                    outcome.ended_after = self.now.since(outcome.started);
                    self.ended.insert((node, lookup), outcome);
                }
                _ => unreachable!("the tests have the version of the core"),
            }
        }

        let due = self.nodes[node].poll_timeout();
        let before = core::mem::replace(&mut self.timer_of[node], due);
        if before != due {
            if let Some(before) = before {
                self.timers.remove(&(before, node));
            }
            self.timers.extend(due.map(|at| (at, node)));
        }
    }
}
