//! Linearizability under faults.
//!
//! The group crashes, splits, freezes, loses frames, and has full disks. One order of all
//! operations must still explain the results of all clients.
//!
//! A run has two phases. In the first one, clients work while faults happen. In the second one,
//! there are no more faults, and the group must serve requests, agree on one state, and contain all
//! acknowledged writes.
//!
//! To run more seeds, set their range:
//! `MESHWORK_STRONG_SEEDS=100..399 cargo test -p meshwork-strong -- --include-ignored linear`.

mod faults;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use meshwork_membership::Time;
use meshwork_sync::{Key, RequestId};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use self::faults::Fault;
use super::net::{Net, ms};
use crate::group::Group;
use crate::linear::{Entry, Op, Saw, check};
use crate::*;

/// The duration of the phase with faults.
const FAULTS: Duration = Duration::from_secs(30);

/// Time after the last fault in which all nodes must recover and agree.
const HEALS_WITHIN: Duration = Duration::from_secs(20);

const KEYS: usize = 4;

/// Maximum number of operations on one key. It leaves room in the checker for the final reads.
const ON_KEY_MAX: usize = 200;

/// The seeds of all tests in this module, unless the environment variable is set.
const SEEDS: RangeInclusive<u64> = 1..=60;

/// The pauses between operations and between faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// There is always a client that waits for a result.
    Busy,
    /// All clients pause for so long that the group falls asleep.
    Lulls,
}

impl Pace {
    /// The duration of the phase with faults.
    const fn lasts(self) -> Duration {
        match self {
            Self::Busy => FAULTS,
            Self::Lulls => Duration::from_secs(300),
        }
    }
}

/// The interval at which clients wake from a lull, and the time for which they then work.
const LULLS_EVERY: u64 = 50_000_000;
const WORK_FOR: u64 = 4_000_000;

/// An operation of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum What {
    OnKey(usize, Op),
    Draw,
}

/// An operation that waits for its result.
#[derive(Debug)]
struct Asked {
    what: What,
    invoked: u64,
    deadline: Time,
    /// The latest revision that any client had seen acknowledged when the operation began.
    acknowledged: Revision,
    /// Whether the node was frozen in the meantime, so that the result may be late.
    excused: bool,
}

/// A client, which performs one operation at a time.
#[derive(Debug)]
struct Client {
    node: usize,
    wakes: Time,
    asked: Option<(RequestId, Asked)>,
}

/// A group, its clients, and the results that they have seen.
struct Run {
    net: Net,
    rng: ChaCha8Rng,
    pace: Pace,
    /// Whether all voters have slept at some time.
    slept: bool,
    voters: Vec<usize>,
    clients: Vec<Client>,
    faults: BTreeMap<(Time, u64), Fault>,
    sides: Option<Vec<Vec<usize>>>,
    /// A counter that orders all calls and results of clients. No two have the same number.
    clock: u64,
    next_value: u64,
    /// The latest revision that was acknowledged to any client.
    acknowledged: Revision,
    /// The last value of each key that any client has seen.
    seen: [Option<u64>; KEYS],
    histories: [Vec<Entry>; KEYS],
    /// For each number that was drawn: the time of the request, and the time and value of the
    /// result.
    draws: Vec<(u64, Option<(u64, u64)>)>,
    /// The leader of each term.
    leaders: BTreeMap<u64, usize>,
}

fn name(of: usize) -> Key {
    Key::parse(&format!("a/{of}")).unwrap()
}

/// The values are long enough for several snapshots in one run.
fn bytes(value: u64) -> Vec<u8> {
    let mut bytes = value.to_be_bytes().to_vec();
    bytes.resize(120, 0);
    bytes
}

fn value(found: Option<&Found>) -> Option<u64> {
    let bytes = found?.value.first_chunk::<8>();
    Some(u64::from_be_bytes(*bytes.unwrap()))
}

fn request(what: What) -> StrongRequest {
    let (key, op) = match what {
        What::OnKey(key, op) => (name(key), op),
        What::Draw => {
            let sequence = Key::parse("s/x").unwrap();
            return StrongRequest::Do(Request::Draw { sequence, count: 1 });
        }
    };
    let (expect, new) = match op {
        Op::Read => return StrongRequest::Read(Query::Get(vec![key])),
        Op::Write(new) | Op::Swap(new) => (None, Some(new)),
        Op::Delete => (None, None),
        Op::Cas { expect, new } => (Some(expect), Some(new)),
    };
    let condition = |expect: Option<u64>| Condition::Value {
        key: key.clone(),
        value: expect.map(bytes),
    };
    let conditions = expect.map(condition).into_iter().collect();
    let step = match new {
        None => KeyOp::Delete { key },
        Some(new) => KeyOp::Put {
            key,
            value: bytes(new),
            owner: Owner::Nobody,
        },
    };
    StrongRequest::Do(Request::Transact(Transaction {
        conditions,
        then: vec![step],
        otherwise: vec![],
    }))
}

/// Converts the result of an operation on a key for the checker.
fn saw(op: Op, done: &StrongDone) -> Saw {
    match (op, done) {
        (Op::Read, StrongDone::Found(Finding::Got { found, .. })) => {
            Saw::Value(value(found[0].as_ref()))
        }
        (Op::Swap(_), StrongDone::Done(Outcome::Done { found, .. })) => {
            Saw::Value(value(found[0].as_ref()))
        }
        (Op::Write(_) | Op::Delete, StrongDone::Done(Outcome::Done { .. })) => Saw::Written,
        (Op::Cas { .. }, StrongDone::Done(Outcome::Done { branch, .. })) => match branch {
            Branch::Then => Saw::Changed,
            Branch::Otherwise => Saw::Kept,
        },
        other => panic!("no answer to that: {other:?}"),
    }
}

/// Returns whether an operation that failed with this error may have been applied.
fn is_open(error: &StrongError) -> bool {
    match error {
        StrongError::Unknown => true,
        StrongError::Unavailable
        | StrongError::NoMajority { .. }
        | StrongError::Busy
        | StrongError::DiskFull
        | StrongError::Schema(_)
        | StrongError::NoGroup => false,
        // These errors state that an earlier copy of the request may have been applied.
        StrongError::Refused(Refusal::SessionExpired { .. } | Refusal::Forgotten { .. }) => true,
        StrongError::Refused(refusal) => panic!("nothing here is to be refused: {refusal}"),
        StrongError::NotAllowed { may } => panic!("nobody here is limited: {may}"),
    }
}

impl Run {
    fn new(seed: u64, pace: Pace) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x6c69_6e65_6172);
        let voters = if seed.is_multiple_of(2) { 3 } else { 5 };
        // In some runs, the mesh's founder cannot vote.
        let asks = if rng.random_ratio(1, 4) { 0 } else { voters };
        let mut net = Net::new(seed, voters + 1).asks_only(asks);
        if (seed / 2).is_multiple_of(2) {
            net.config.snapshot_after_bytes = 4_000;
        }
        net.start_all();
        let voters: Vec<usize> = (0..=voters).filter(|n| *n != asks).collect();
        let create = || {
            let namespace = "a".into();
            StrongRequest::Do(Request::Create { namespace })
        };
        let created = (0..10).any(|_| net.get(asks, create()).is_ok());
        assert!(created, "a group that nothing disturbs serves");
        let all = voters.len();
        let grown = net.run_until(net.now + ms(30_000), |net| {
            net.voters(voters[0]).len() == all
        });
        assert!(grown, "a group that nothing disturbs grows");
        let nodes = (0..=all).chain([asks, voters[0]]);
        let client = |node| Client {
            node,
            wakes: net.now,
            asked: None,
        };
        Self {
            clients: nodes.map(client).collect(),
            faults: [((net.now, 0), Fault::Strike)].into(),
            net,
            rng,
            pace,
            slept: false,
            voters,
            sides: None,
            clock: 0,
            next_value: 0,
            acknowledged: Revision(0),
            seen: [None; KEYS],
            histories: Default::default(),
            draws: Vec::new(),
            leaders: BTreeMap::new(),
        }
    }

    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    fn is_well(&self, node: usize) -> bool {
        self.net.hosts[node].strong.is_some() && !self.net.hosts[node].frozen
    }

    /// Runs clients and faults until this time.
    fn run_until(&mut self, until: Time) {
        loop {
            let idle = self.clients.iter().filter(|client| client.asked.is_none());
            let idle = idle.filter(|client| self.is_well(client.node));
            let wakes = idle.map(|client| client.wakes).min();
            let fault = self.faults.first_key_value().map(|((at, _), _)| *at);
            let next = wakes.into_iter().chain(fault).chain([until]).min();
            let next = next.unwrap_or(until).max(self.net.now);
            self.wait_until(next);
            if self.net.now < next {
                continue;
            }
            if next >= until {
                return;
            }
            if fault.is_some_and(|at| at <= next)
                && let Some((_, fault)) = self.faults.pop_first()
            {
                self.happen(fault);
                self.check_states();
            }
            for n in 0..self.clients.len() {
                let client = &self.clients[n];
                if client.asked.is_none() && client.wakes <= next && self.is_well(client.node) {
                    let what = self.choose();
                    let timeout = ms(self.rng.random_range(1_000..=5_000));
                    self.ask(n, what, timeout);
                }
            }
        }
    }

    /// Waits until a client gets a result or the time is reached, and processes the result.
    fn wait_until(&mut self, until: Time) {
        let (leaders, voters, slept) = (&mut self.leaders, &self.voters, &mut self.slept);
        self.net.run_until(until, |net| {
            note_leaders(net, leaders);
            let sleeps = |n: &usize| net.group(*n).is_some_and(Group::is_asleep);
            *slept |= voters.iter().all(sleeps);
            !net.done.is_empty()
        });
        while let Some((id, (at, answer))) = self.net.done.pop_first() {
            self.answered(id, at, answer);
        }
    }

    fn choose(&mut self) -> What {
        let key = self.rng.random_range(0..KEYS);
        if self.histories[key].len() >= ON_KEY_MAX || self.rng.random_ratio(1, 10) {
            return What::Draw;
        }
        self.next_value += 1;
        let new = self.next_value;
        let op = match self.rng.random_range(0..20) {
            0..8 => Op::Read,
            8 => Op::Delete,
            9..11 => Op::Write(new),
            11..14 => Op::Swap(new),
            _ => Op::Cas {
                expect: self.seen[key],
                new,
            },
        };
        What::OnKey(key, op)
    }

    fn ask(&mut self, client: usize, what: What, timeout: Duration) {
        let invoked = self.tick();
        let client = &mut self.clients[client];
        let deadline = self.net.now + timeout;
        let id = self.net.ask_for(client.node, request(what), timeout);
        let asked = Asked {
            what,
            invoked,
            deadline,
            acknowledged: self.acknowledged,
            excused: false,
        };
        client.asked = Some((id, asked));
    }

    fn answered(&mut self, id: RequestId, at: Time, answer: Result<StrongDone, StrongError>) {
        let asker = |client: &&mut Client| client.asked.as_ref().is_some_and(|(of, _)| *of == id);
        let client = self.clients.iter_mut().find(asker);
        let client = client.expect("a request is answered once");
        let (_, asked) = client.asked.take().unwrap();
        let wait = match self.rng.random_ratio(7, 10) {
            true => self.rng.random_range(0..30),
            false => self.rng.random_range(200..1_500),
        };
        let next = at + ms(wait);
        client.wakes = match self.pace {
            Pace::Lulls if next.0 % LULLS_EVERY > WORK_FOR => {
                // The first requests after a lull come one by one.
                let late = self.rng.random_range(0..WORK_FOR);
                Time((next.0 / LULLS_EVERY + 1) * LULLS_EVERY + late)
            }
            Pace::Busy | Pace::Lulls => next,
        };
        let late = at > asked.deadline && !asked.excused;
        assert!(!late, "answered at {at}: {asked:?}");
        match answer {
            Ok(done) => {
                self.check_revision(&asked, &done);
                self.note(&asked, Some(&done));
            }
            Err(error) if is_open(&error) => self.note(&asked, None),
            Err(_) => {}
        }
    }

    /// Checks that a read sees everything that was acknowledged to any client before the read began
    /// (Ongaro, 2014, section 6.4).
    fn check_revision(&mut self, asked: &Asked, done: &StrongDone) {
        if let StrongDone::Found(Finding::Got { revision, .. }) = done {
            let least = asked.acknowledged;
            assert!(*revision >= least, "read at {revision:?}: {asked:?}");
        } else if let StrongDone::Done(Outcome::Done { revision, .. }) = done {
            self.acknowledged = self.acknowledged.max(*revision);
        }
    }

    /// Adds an operation to the history. Without a result, the operation stays open.
    fn note(&mut self, asked: &Asked, done: Option<&StrongDone>) {
        let (at, invoked) = (self.tick(), asked.invoked);
        match asked.what {
            What::Draw => {
                let number = done.map(|done| {
                    let StrongDone::Done(Outcome::Drawn { first }) = done else {
                        panic!("no answer to that: {done:?}");
                    };
                    (at, *first)
                });
                self.draws.push((invoked, number));
            }
            What::OnKey(key, op) => {
                let saw = done.map(|done| saw(op, done));
                match (op, saw) {
                    (Op::Read, Some(Saw::Value(value))) => self.seen[key] = value,
                    (Op::Write(new) | Op::Swap(new), Some(_))
                    | (Op::Cas { new, .. }, Some(Saw::Changed)) => self.seen[key] = Some(new),
                    (Op::Delete, Some(_)) => self.seen[key] = None,
                    _ => {}
                }
                let returned = saw.map(|saw| (at, saw));
                let entry = Entry {
                    invoked,
                    returned,
                    op,
                };
                self.histories[key].push(entry);
            }
        }
    }

    /// Checks state machine safety: nodes that have applied the same entries have the same state
    /// (Ongaro and Ousterhout, 2014, figure 3).
    fn check_states(&self) {
        let mut states = BTreeMap::new();
        for n in &self.voters {
            if let Some(group) = self.net.group(*n) {
                let first = states.entry(group.applied()).or_insert(group.state());
                assert!(*first == group.state(), "{n} at {}", group.applied());
            }
        }
    }

    /// Ends all faults, waits for all results, and checks that all nodes agree.
    fn recover(&mut self) {
        self.faults.clear();
        self.happen(Fault::Heal);
        self.happen(Fault::Unmute);
        self.happen(Fault::Loss(0));
        for n in 0..self.net.hosts.len() {
            self.happen(Fault::Thaw(n));
            self.happen(Fault::Room(n));
            self.happen(Fault::Start(n));
        }
        let begun = self.net.now;
        for client in &mut self.clients {
            client.wakes = begun + HEALS_WITHIN * 10;
        }
        while self.clients.iter().any(|client| client.asked.is_some()) {
            assert!(
                self.net.now.since(begun) < ms(10_000),
                "never answered: {:?}",
                self.clients
            );
            self.wait_until(begun + ms(10_000));
        }
        let voters = self.voters.clone();
        let agreed = self
            .net
            .run_until(begun + HEALS_WITHIN, |net| agree(net, &voters));
        let standing = |n| {
            self.net
                .group(n)
                .map(|group| (group.standing(), group.applied()))
        };
        let standing: Vec<_> = voters.iter().map(|n| standing(*n)).collect();
        let out = self
            .net
            .hosts
            .iter()
            .map(|host| host.strong.as_ref()?.out());
        let out: Vec<_> = out.collect();
        assert!(
            agreed,
            "no faults for {HEALS_WITHIN:?}: {standing:?} {out:?}"
        );
        self.check_states();
    }

    /// Reads every key on every node.
    fn read_all(&mut self) {
        for n in 0..self.net.hosts.len() {
            for key in 0..KEYS {
                let read = self.at_last(n, What::OnKey(key, Op::Read));
                let entries = &self.histories[key];
                let answered = entries.last().is_some_and(|entry| entry.invoked == read);
                assert!(answered, "a read of a/{key} on {n} when all is well");
            }
        }
    }

    /// Performs an operation in a group without faults, and returns when it began.
    fn at_last(&mut self, node: usize, what: What) -> u64 {
        let client = self
            .clients
            .iter()
            .position(|client| client.node == node)
            .unwrap();
        self.ask(client, what, ms(5_000));
        let until = self.net.now + ms(5_001);
        let invoked = self.clock;
        while self.net.now < until && self.clients[client].asked.is_some() {
            self.wait_until(until);
        }
        invoked
    }

    /// Checks that no number was drawn twice, and that only draws without a result have lost
    /// numbers.
    fn check_draws(&mut self) {
        let before = self.draws.clone();
        let last = self.at_last(0, What::Draw);
        let last = self.draws.iter().find(|(invoked, _)| *invoked == last);
        let (_, last) = last.and_then(|(_, number)| *number).expect("all is well");
        let drawn = usize::try_from(last).unwrap() - 1;
        let answered: Vec<(u64, u64, u64)> = before
            .iter()
            .filter_map(|(invoked, got)| got.map(|(at, n)| (*invoked, at, n)))
            .collect();
        let numbers: BTreeSet<u64> = answered.iter().map(|(_, _, number)| *number).collect();
        assert_eq!(
            numbers.len(),
            answered.len(),
            "a number was given out twice"
        );
        assert!(
            (answered.len()..=before.len()).contains(&drawn),
            "{drawn} were drawn: {} were answered, and {} may be lost",
            answered.len(),
            before.len() - answered.len(),
        );
        for (_, at, number) in &answered {
            let later = answered.iter().filter(|(invoked, _, _)| invoked > at);
            let less = later.filter(|(_, _, other)| other < number).count();
            assert_eq!(less, 0, "{number} was answered before less was asked for");
        }
    }

    fn check_keys(&self) {
        for (key, history) in self.histories.iter().enumerate() {
            if let Err(error) = check(history) {
                panic!("a/{key}: {error:?}");
            }
        }
    }
}

/// Checks election safety: a term has at most one leader (Ongaro and Ousterhout, 2014, figure 3).
fn note_leaders(net: &Net, leaders: &mut BTreeMap<u64, usize>) {
    for n in 0..net.hosts.len() {
        let standing = net.group(n).map(Group::standing);
        if let Some(standing) = standing.filter(|standing| standing.leads) {
            let first = *leaders.entry(standing.term).or_insert(n);
            assert_eq!(first, n, "two lead in term {}", standing.term);
        }
    }
}

/// Returns whether there is a leader and all voters have applied the same entries.
fn agree(net: &Net, voters: &[usize]) -> bool {
    let Some(leader) = net.leader().and_then(|n| net.group(n)) else {
        return false;
    };
    let same = |group: &Group| {
        group.applied() == leader.applied() && group.standing().leader == leader.standing().leader
    };
    let all = voters.iter().all(|n| net.group(*n).is_some_and(same));
    all && leader.applied() == leader.log().last()
}

/// Runs a seed completely.
fn run_at(seed: u64, pace: Pace) -> Run {
    let mut run = Run::new(seed, pace);
    run.run_until(run.net.now + pace.lasts());
    run.recover();
    run.read_all();
    run.check_draws();
    run.check_keys();
    run
}

/// Runs a seed completely, and returns the results of its clients.
fn run(seed: u64) -> String {
    let Run {
        net,
        histories,
        draws,
        ..
    } = run_at(seed, Pace::Busy);
    format!("{} {} {histories:?} {draws:?}", net.now, net.frames)
}

/// Returns the seeds of one test: those with this remainder.
fn seeds(rest: u64) -> impl Iterator<Item = u64> {
    let range = std::env::var("MESHWORK_STRONG_SEEDS").ok().map(|text| {
        let (first, last) = text.split_once("..").expect("first..last");
        first.parse().unwrap()..=last.parse().unwrap()
    });
    range.unwrap_or(SEEDS).filter(move |seed| seed % 2 == rest)
}

fn run_all(rest: u64) {
    for seed in seeds(rest) {
        let ran = catch_unwind(AssertUnwindSafe(|| run(seed)));
        assert!(
            ran.is_ok(),
            "seed {seed} fails, see above; again: MESHWORK_STRONG_SEEDS={seed}..{seed} \
             cargo test -p meshwork-strong -- --include-ignored tests::linear::"
        );
    }
}

#[test]
fn what_the_clients_of_three_voters_see_is_linearizable() {
    run_all(0);
}

#[test]
#[ignore = "long"]
fn what_the_clients_of_five_voters_see_is_linearizable() {
    run_all(1);
}

/// The group falls asleep between the faults, and faults happen while it sleeps.
#[test]
#[ignore = "long"]
fn what_the_clients_of_a_sleeping_group_see_is_linearizable() {
    let seeds = seeds(0).chain(seeds(1)).filter(|seed| seed % 3 == 0);
    let slept = seeds.map(|seed| {
        println!("seed {seed}");
        run_at(seed, Pace::Lulls).slept
    });
    let slept: Vec<bool> = slept.collect();
    let count = slept.iter().filter(|slept| **slept).count();
    assert!(2 * count > slept.len(), "{count} of {} slept", slept.len());
}

#[test]
fn the_same_seed_gives_the_same_history() {
    assert_eq!(run(1), run(1));
    assert_ne!(run(2), run(4));
}
