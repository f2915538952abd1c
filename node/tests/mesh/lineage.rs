//! Members with a certificate from an issuer that was limited later, and the records of departed
//! members. The cores run on virtual time, because the tests take minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meshwork::protocol::{Clock, Node, NodeConfig, NodeSetup, Output, Standing, roles};
use meshwork::store::{Memory, Records};
use meshwork_crdt::{Merges, ReplicaId};
use meshwork_membership::{Meta, NodeId, Time};
use meshwork_protocol::internals::{ReplaceMeshKey, confirm_mesh_key, enrol_mesh_key, mesh_keys};
use meshwork_sync::{Origin, Terms};

const MESH: NodeId = NodeId::from_bytes([0xee; 32]);
/// The limited member. It need not run.
const ISSUER: NodeId = NodeId::from_bytes([0xaa; 32]);
const WALL_MS: u64 = 1_790_000_000_000;

const FOUNDER: usize = 0;
const SECOND: usize = 1;
const HONEST: usize = 2;
const LATE: usize = 3;
/// The first of the short-lived members.
const WORKERS: usize = 4;

fn id(n: usize) -> NodeId {
    NodeId::from_bytes([u8::try_from(n + 1).unwrap(); 32])
}

#[derive(Default)]
struct Cores {
    config: NodeConfig,
    /// The time by which the wall clocks were advanced.
    skipped_ms: u64,
    nodes: BTreeMap<usize, Node>,
    now: Time,
    /// The side of each node while the mesh is split.
    side: [u32; 4],
    links: BTreeSet<(usize, usize)>,
    /// The peers that each node refuses: removed members, and members with an issuer that may not
    /// admit others.
    refuses: BTreeMap<usize, [BTreeSet<NodeId>; 2]>,
    arriving: BTreeMap<(Time, u64), (usize, usize, Output)>,
    count: u64,
}

impl Cores {
    fn start(&mut self, n: usize) {
        let mut meta = Meta {
            name: format!("n{n}"),
            weight: 1,
            roles: roles::STORAGE,
            replica: [u8::try_from(n + 1).unwrap(); 8],
            ..Meta::default()
        };
        meta.set_field(Meta::RELEASE, "this").unwrap();
        meta.set_field(Meta::PROTOCOL, &Terms::NEWEST.version.to_string())
            .unwrap();
        let setup = NodeSetup {
            id: id(n),
            replica: ReplicaId::from_bytes(meta.replica),
            meta,
            mesh_key: *MESH.as_bytes(),
            origin: match n {
                FOUNDER => Origin::Founder,
                _ => Origin::Joiner,
            },
            founder: id(FOUNDER),
            config: self.config.clone(),
            merges: Merges::default(),
            seeds: self.nodes.keys().map(|n| (id(*n), Vec::new())).collect(),
            random_seed: 7,
        };
        // The store stays empty, because no node is restarted here.
        let store = Records::new(Arc::new(Memory::new(0)));
        let node = Node::open(setup, Arc::new(store), self.now).unwrap();
        self.nodes.insert(n, node);
        self.drain(n);
    }

    fn clock(&self) -> Clock {
        Clock {
            now: self.now,
            wall_ms: WALL_MS + self.skipped_ms + self.now.0 / 1_000,
        }
    }

    /// Returns the certificate chain of a node, as pairs of subject and issuer.
    fn lineage(n: usize) -> Vec<(NodeId, NodeId)> {
        let by_founder = |node| [(node, id(FOUNDER)), (id(FOUNDER), MESH)];
        match n {
            FOUNDER => vec![(id(FOUNDER), MESH)],
            SECOND | WORKERS.. => by_founder(id(n)).to_vec(),
            _ => [&[(id(n), ISSUER)][..], &by_founder(ISSUER)].concat(),
        }
    }

    /// Connects all nodes that can reach each other and refuse none.
    fn connect(&mut self) {
        for a in self.nodes.keys().copied().collect::<Vec<_>>() {
            for b in 0..a {
                let run = self.nodes.contains_key(&a) && self.nodes.contains_key(&b);
                let may = run && self.side[a % 4] == self.side[b % 4];
                if !may || self.refuse(a, b) || !self.links.insert((b, a)) {
                    continue;
                }
                for (n, peer) in [(a, b), (b, a)] {
                    let clock = self.clock();
                    let lineage = Self::lineage(peer);
                    let node = self.nodes.get_mut(&n).unwrap();
                    if node.look_at_lineage(clock, id(peer), lineage.iter()) == Standing::Good {
                        node.handle_connected(clock.now, id(peer), Terms::NEWEST, 0);
                    }
                    self.drain(n);
                }
            }
        }
    }

    /// Returns whether one of the two nodes refuses the other.
    fn refuse(&self, a: usize, b: usize) -> bool {
        let refuses = |one: usize, other: usize| {
            let mut refused = self.refuses.get(&one).into_iter().flatten();
            refused.any(|refused| refused.contains(&id(other)))
        };
        refuses(a, b) || refuses(b, a)
    }

    fn disconnect(&mut self, a: usize, b: usize) {
        if self.links.remove(&(a.min(b), a.max(b))) {
            for (n, peer) in [(a, b), (b, a)] {
                let node = self.nodes.get_mut(&n).unwrap();
                node.handle_disconnected(self.now, id(peer));
                self.drain(n);
            }
        }
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other outputs do not matter to the test"
    )]
    fn drain(&mut self, n: usize) {
        while let Some(output) = self.nodes.get_mut(&n).unwrap().poll_output() {
            match output {
                Output::Send { to, .. } => {
                    let to = usize::from(to.as_bytes()[0]) - 1;
                    self.count += 1;
                    let at = (self.now + Duration::from_millis(1), self.count);
                    self.arriving.insert(at, (n, to, output));
                }
                Output::Store { id, .. } => {
                    let node = self.nodes.get_mut(&n).unwrap();
                    node.handle_stored(self.now, id);
                }
                Output::Barred(peers) => self.refuses.entry(n).or_default()[0] = peers,
                Output::Unadmitted(peers) => self.refuses.entry(n).or_default()[1] = peers,
                _ => {}
            }
        }
    }

    fn run_for(&mut self, wait: Duration) {
        let until = self.now + wait;
        while self.now < until {
            let second = (self.now + Duration::from_secs(1)).min(until);
            self.connect();
            self.run_until(second);
            for (a, b) in self.links.clone() {
                if self.side[a % 4] != self.side[b % 4] || self.refuse(a, b) {
                    self.disconnect(a, b);
                }
            }
        }
    }

    fn run_until(&mut self, until: Time) {
        loop {
            let timers = self.nodes.iter();
            let timers = timers.filter_map(|(n, node)| Some((node.poll_timeout()?, *n)));
            let timer = timers.min().map(|(at, n)| (at.max(self.now), n));
            let arrives = self.arriving.first_key_value().map(|((at, _), _)| *at);
            if let Some(at) = arrives.filter(|at| timer.is_none_or(|timer| *at <= timer.0)) {
                if at > until {
                    break;
                }
                self.now = at;
                let (_, (from, to, output)) = self.arriving.pop_first().unwrap();
                self.arrive(from, to, output);
            } else if let Some((at, n)) = timer.filter(|(at, _)| *at <= until) {
                self.now = at;
                let node = self.nodes.get_mut(&n).unwrap();
                node.handle_timeout(at);
                self.drain(n);
            } else {
                break;
            }
        }
        self.now = until;
    }

    fn arrive(&mut self, from: usize, to: usize, output: Output) {
        let clock = self.clock();
        if let Output::Send { class, frame, .. } = output
            && self.links.contains(&(from.min(to), from.max(to)))
            && let Some(node) = self.nodes.get_mut(&to)
        {
            // The node refuses frames of a refused peer, so the result does not matter.
            drop(node.handle_frame(clock, id(from), class, &frame));
            self.drain(to);
        }
    }

    fn on<T>(&mut self, n: usize, call: impl FnOnce(&mut Node, Clock) -> T) -> T {
        let clock = self.clock();
        let result = call(self.nodes.get_mut(&n).unwrap(), clock);
        self.drain(n);
        result
    }

    /// Lets the founder admit a worker, which leaves after a few seconds.
    fn pass_through(&mut self, worker: usize) {
        self.on(FOUNDER, |node, clock| node.enrol_member(clock, id(worker)));
        self.start(worker);
        self.run_for(Duration::from_secs(2));
        self.on(worker, |node, clock| node.leave(clock.now));
        self.run_for(Duration::from_secs(1));
        self.disconnect(FOUNDER, worker);
        self.disconnect(SECOND, worker);
        self.nodes.remove(&worker);
    }

    fn has(&self, n: usize, member: usize) -> bool {
        let status = self.nodes[&n].status(self.now);
        let mut members = status.members.iter();
        members.any(|seen| seen.name == format!("n{member}") && seen.state == "alive")
    }
}

#[test]
fn who_came_while_half_of_the_mesh_had_not_heard_of_the_limit_goes_and_who_came_before_stays() {
    let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
    let mut cores = Cores::default();
    cores.start(FOUNDER);
    cores.start(SECOND);
    cores.run_for(minutes(1));
    // From here on, the founder does not see which nodes are admitted.
    cores.side = [0, 1, 1, 1];
    cores.run_for(minutes(1));
    cores.start(HONEST);
    cores.run_for(minutes(5));
    let clock = cores.clock();
    let founder = cores.nodes.get_mut(&FOUNDER).unwrap();
    founder.limit_member(clock, ISSUER, Some(&[])).unwrap();
    assert!(!founder.lets_in(ISSUER) && cores.nodes[&SECOND].lets_in(ISSUER));
    cores.run_for(minutes(5));
    cores.start(LATE);
    cores.run_for(minutes(5));
    assert!(cores.has(SECOND, HONEST) && cores.has(SECOND, LATE));

    cores.side = [0; 4];
    cores.run_for(minutes(10));
    for n in [FOUNDER, SECOND] {
        assert!(!cores.nodes[&n].lets_in(ISSUER));
        assert!(cores.has(n, HONEST), "n{n} lacks the earlier node");
        assert!(!cores.has(n, LATE), "n{n} has the later node");
        assert!(cores.nodes[&n].is_removed(id(LATE)), "it has no place");
    }
}

#[test]
fn departed_workers_leave_no_records_and_a_removal_outlasts_the_member_list() {
    let mut cores = Cores::default();
    cores.config.membership.forget_after = Duration::from_secs(30);
    cores.config.membership.dead_remembered_max = 1;
    cores.start(FOUNDER);
    cores.start(SECOND);
    let (removed, limited) = (id(WORKERS), id(WORKERS + 1));
    cores.pass_through(WORKERS);
    cores.on(FOUNDER, |node, clock| {
        node.remove_member(clock, removed).unwrap();
        node.limit_member(clock, limited, Some(&[])).unwrap();
    });
    for worker in WORKERS + 1..WORKERS + 6 {
        cores.pass_through(worker);
    }
    for _ in 0..2 {
        cores.run_for(Duration::from_secs(150));
        cores.skipped_ms += 2 * 24 * 3_600_000;
    }
    for n in [FOUNDER, SECOND] {
        cores.on(n, |node, clock| {
            assert_eq!(node.take_anchors().unwrap().len(), 2);
            assert_eq!(node.replication().policies().member_records(), 3);
            assert!(node.member(removed).is_none() && node.is_removed(removed));
            assert_eq!(node.look_at_grants(clock.now, limited), Standing::Void);
        });
    }
}

#[test]
fn mesh_keys_from_both_halves_of_a_split_last_for_years_until_the_next_replacement() {
    let keys = [id(100), id(101), id(102)];
    let replace = |cores: &mut Cores, n: usize, key: NodeId| {
        cores.on(n, |node, clock| {
            for taken in [MESH, id(FOUNDER), id(SECOND)] {
                let refused = enrol_mesh_key(node, clock, taken);
                assert_eq!(refused, Err(ReplaceMeshKey::Taken));
            }
            enrol_mesh_key(node, clock, key).unwrap();
            confirm_mesh_key(node, clock, key).unwrap();
        });
    };
    let stay_valid = |cores: &mut Cores, expected: &[NodeId]| {
        for _ in 0..3 {
            cores.run_for(Duration::from_secs(150));
            cores.skipped_ms += 400 * 24 * 3_600_000;
        }
        for node in cores.nodes.values() {
            let valid: Vec<NodeId> = mesh_keys(node).iter().map(|it| it.id).collect();
            assert_eq!(valid, expected);
            assert!(!node.saved_members().is_key_revoked);
        }
        assert!(cores.has(FOUNDER, SECOND) && cores.has(SECOND, FOUNDER));
    };
    let mut cores = Cores::default();
    cores.start(FOUNDER);
    cores.start(SECOND);
    stay_valid(&mut cores, &[MESH]);
    cores.side = [0, 1, 1, 1];
    cores.run_for(Duration::from_secs(2));
    replace(&mut cores, FOUNDER, keys[0]);
    replace(&mut cores, SECOND, keys[1]);
    cores.side = [0; 4];
    stay_valid(&mut cores, &keys[..2]);
    replace(&mut cores, SECOND, keys[2]);
    cores.on(SECOND, |node, clock| {
        let again = confirm_mesh_key(node, clock, keys[0]);
        assert_eq!(again, Err(ReplaceMeshKey::Unknown));
        // An earlier release does this when it lifts the limits of the founder.
        let mut records = node.replication_mut().administer();
        records.open_door(clock.wall_ms, MESH);
    });
    stay_valid(&mut cores, &keys[2..]);
    assert!(cores.nodes[&FOUNDER].is_removed(keys[0]));
}
