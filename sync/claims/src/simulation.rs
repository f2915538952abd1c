//! Five whole cores decide claims while their voters keep changing. Messages are lost, repeated and
//! delayed, nodes crash, and former leaders continue. Some seeds add recoveries, or a damaged disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meshwork_crdt::ReplicaId;
use meshwork_membership::{NodeId, Time};
use meshwork_sync::internals::MemoryStore;
use meshwork_sync::{Batch, Identity, Key, Origin, Space, Store};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::acceptor::stored_slot;
use crate::message::{Message, SlotName, decode_frame, decode_record};
use crate::planted::{ClaimBug, with};
use crate::{
    ClaimDone, ClaimRequest, Claims, ClaimsOutput, Epoch, GroupView, PublishedValue, RecordAnswer,
};

enum Event {
    Message(u8, Message),
    Flush(Batch),
    Start,
    View,
}

struct Cluster {
    rng: ChaCha8Rng,
    now: Time,
    cores: BTreeMap<u8, Claims>,
    disks: BTreeMap<u64, Arc<MemoryStore>>,
    events: BTreeMap<(Time, u64), (u8, Event)>,
    /// The leader comes first.
    voters: Vec<u8>,
    record: Option<Vec<u8>>,
    winners: BTreeMap<u64, Vec<u8>>,
}

const NODES: u8 = 5;

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

fn key(name: u64) -> Key {
    Key::new("names", &name.reverse_bits().to_be_bytes()).unwrap()
}

impl Cluster {
    fn later(&mut self, at: u8, event: Event) {
        let longest = if self.rng.random_bool(0.1) {
            400_000
        } else {
            20_000
        };
        let due = Time(self.now.0 + self.rng.random_range(0..longest));
        self.events.insert((due, self.rng.random()), (at, event));
    }

    fn start(&mut self, at: u8) {
        let identity = Identity {
            node: node(at),
            replica: ReplicaId::from_bytes(u64::from(at).to_be_bytes()),
            mesh_key: [0; 32],
            origin: Origin::Founder,
        };
        let disk = Arc::clone(self.disks.entry(at.into()).or_default());
        let mut core = Claims::open(&identity, disk, self.rng.random(), self.now);
        for peer in (0..NODES).filter(|it| *it != at) {
            core.handle_connected(node(peer));
        }
        self.cores.insert(at, core);
        self.handle(at, Event::View);
    }

    fn handle(&mut self, at: u8, event: Event) {
        match (self.cores.get_mut(&at), event) {
            (_, Event::Start) => self.start(at),
            (None, _) => {}
            (Some(core), Event::Message(from, message)) => {
                core.handle_message(node(from), message);
            }
            (Some(core), Event::Flush(batch)) => {
                self.disks[&at.into()].commit(&batch);
                core.handle_stored(self.now, Ok(()));
            }
            (Some(core), Event::View) => {
                let view = GroupView {
                    group: [1; 16],
                    era: 0,
                    voters: self
                        .voters
                        .iter()
                        .map(|&it| (it.into(), node(it)))
                        .collect(),
                    own_id: at.into(),
                    leads: self.voters[0] == at,
                    has_record: true,
                };
                core.handle_view(self.now, view);
            }
        }
    }

    fn drain(&mut self, at: u8) -> Result<(), String> {
        while let Some(core) = self.cores.get_mut(&at)
            && let Some(output) = core.poll_output()
        {
            match output {
                ClaimsOutput::Send(to, frame) => {
                    let to = (0..NODES).find(|it| node(*it) == to).unwrap();
                    for message in decode_frame(&frame).unwrap() {
                        for chance in [0.97, 0.05] {
                            if self.rng.random_bool(chance) {
                                self.later(to, Event::Message(at, message.clone()));
                            }
                        }
                    }
                }
                ClaimsOutput::Store(batch) => self.later(at, Event::Flush(batch)),
                ClaimsOutput::Done(name, Ok(ClaimDone::Decided(value))) => {
                    if *self.winners.entry(name).or_insert(value.clone()) != value {
                        return Err(format!("{name} has two winners"));
                    }
                    self.check(name)?;
                }
                ClaimsOutput::SwapRecord { old, new } if old == self.record => {
                    self.record = Some(new);
                    core.handle_record(self.now, RecordAnswer::Found(self.record.clone()));
                    self.winners.keys().try_for_each(|name| self.check(*name))?;
                }
                ClaimsOutput::SwapRecord { .. } | ClaimsOutput::ReadRecord => {
                    core.handle_record(self.now, RecordAnswer::Found(self.record.clone()));
                }
                ClaimsOutput::Done(..) | ClaimsOutput::Publish(..) => {}
            }
        }
        Ok(())
    }

    fn epoch(&self) -> Epoch {
        self.record
            .as_deref()
            .and_then(decode_record)
            .unwrap_or_default()
    }

    /// The highest vote of every intact majority of the recorded acceptors must be the winner.
    fn check(&self, name: u64) -> Result<(), String> {
        let (acceptors, slot) = (self.epoch().acceptors, SlotName::of(&key(name)));
        let slots = acceptors
            .keys()
            .map(|id| stored_slot(&*self.disks[id], &slot).unwrap());
        let mut votes: Vec<_> = slots.filter(|it| !it.is_lost).map(|it| it.vote).collect();
        votes.sort();
        let mut highest = votes.into_iter().skip(acceptors.len() / 2);
        let is_kept = highest.all(|vote| vote.is_some_and(|it| it.value == self.winners[&name]));
        is_kept
            .then_some(())
            .ok_or_else(|| format!("the winner of {name} is lost"))
    }

    fn disturb(&mut self, seed: u64) {
        let (at, name) = (self.rng.random_range(0..NODES), self.now.0 / 100_000);
        let request = match self.rng.random_range(0..1_000) {
            0..200 => {
                let value = vec![self.rng.random(); 8];
                ClaimRequest::Claim(key(name), value, PublishedValue::Read(None))
            }
            200..206 => {
                let count = self.rng.random_range(1..=NODES);
                self.voters = (at..at + count).map(|it| it % NODES).collect();
                return (0..NODES).for_each(|at| self.later(at, Event::View));
            }
            206..212 => {
                self.cores.remove(&at);
                self.events
                    .retain(|_, (to, it)| *to != at || matches!(it, Event::Message(..)));
                return self.later(at, Event::Start);
            }
            212 if seed % 8 == 1 => ClaimRequest::Recover,
            212..215 if seed % 8 == 2 => {
                let (disk, mut batch) = (&self.disks[&at.into()], Batch::default());
                for (slot, _) in disk.scan(Space::Meta, b"claim/", None, 1).unwrap() {
                    batch.put(Space::Meta, slot, []);
                }
                return disk.commit(&batch);
            }
            _ => return,
        };
        if let Some(core) = self.cores.get_mut(&at) {
            core.request(self.now, name, request, Duration::from_secs(2));
        }
    }
}

fn simulate(seed: u64) -> Result<(), String> {
    let mut cluster = Cluster {
        rng: ChaCha8Rng::seed_from_u64(seed),
        now: Time::ZERO,
        cores: BTreeMap::new(),
        disks: BTreeMap::new(),
        events: BTreeMap::new(),
        voters: vec![0, 1, 2],
        record: None,
        winners: BTreeMap::new(),
    };
    (0..NODES).for_each(|at| cluster.start(at));
    for tick in 0..20_000 {
        let now = Time(tick * 5_000);
        cluster.now = now;
        cluster
            .cores
            .values_mut()
            .for_each(|it| it.handle_timeout(now));
        if tick < 2_000 {
            cluster.disturb(seed);
        } else if cluster.events.is_empty()
            && cluster.cores.values().all(|it| it.poll_timeout().is_none())
        {
            let acceptors = cluster.epoch().acceptors;
            assert!(
                cluster
                    .voters
                    .iter()
                    .all(|&it| acceptors.contains_key(&it.into()))
            );
            return cluster
                .winners
                .keys()
                .try_for_each(|name| cluster.check(*name));
        }
        while let Some(due) = cluster.events.first_entry().filter(|it| it.key().0 <= now) {
            let (at, event) = due.remove();
            cluster.handle(at, event);
        }
        (0..NODES).try_for_each(|at| cluster.drain(at))?;
    }
    panic!("seed {seed}: the change does not end");
}

#[test]
fn every_winner_survives_changes_of_the_acceptors() {
    let seeds = std::env::var("MESHWORK_CHANGE_SEEDS").map_or(48, |it| it.parse().unwrap());
    for seed in 0..seeds {
        assert_eq!(simulate(seed), Ok(()), "seed {seed}");
    }
}

#[test]
fn each_planted_bug_of_the_live_copy_is_found() {
    for bug in [
        ClaimBug::JournalSkipped,
        ClaimBug::JournalLossIgnored,
        ClaimBug::DeferredDropped,
    ] {
        let is_found = with(bug, || (0..200).any(|seed| simulate(seed).is_err()));
        assert!(is_found, "{bug:?}");
    }
}
