//! The record of a member under the law kit. A join passes two records to a new core as claims.
//!
//! Each test covers states that merge by claims alone. The step from a live state to `Down` depends
//! on probes and timeouts, and is no join.

use meshwork_crdt::laws::proptest::{prelude::*, sample::select};
use meshwork_crdt::laws::{By, Effort, Law, Sketch, Write, hunt};
use meshwork_membership::{Claim, Config, Membership, Message, Output, Purpose, State, Time};

use crate::sim::{id, meta};

/// The incarnation, the state, the instance in the metadata, and the seconds since the death.
type Record = (u64, State, u64, u32);

const MEMBER: usize = 1;
const PEER: usize = 2;

fn hear(core: &mut Membership, (incarnation, state, instance, gone_secs): Record) {
    let claims = vec![Claim {
        id: id(MEMBER),
        incarnation,
        state,
        gone_secs,
        accusers: vec![],
        described: 0,
        meta: Some(meta(MEMBER, instance)),
    }];
    let from = if state == State::Left { MEMBER } else { PEER };
    let message = Message {
        purpose: Purpose::Gossip,
        claims,
    };
    core.handle_message(Time::ZERO, id(from), &message.encode())
        .unwrap();
}

fn join(record: &mut Option<Record>, other: &Option<Record>) {
    let mut core = Membership::new(id(0), meta(0, 1), 0, Config::lan(), 0, Time::ZERO).unwrap();
    for claim in record.iter().chain(other) {
        if claim.1 == State::Left {
            // A core ignores the departure of an unknown member.
            hear(&mut core, (0, State::Alive, 0, 0));
        }
        hear(&mut core, *claim);
    }
    core.handle_stop();
    let mut gone_secs = 0;
    while let Some(output) = core.poll_output() {
        if let Output::Remember(stored) = output
            && stored.id == id(MEMBER)
        {
            gone_secs = stored.gone_for.as_secs().try_into().unwrap();
        }
    }
    *record = core.member(id(MEMBER)).map(|it| {
        // Suspicions and departures keep the metadata that the core had before.
        let is_described = matches!(it.state, State::Alive | State::Down);
        (
            it.incarnation,
            it.state,
            if is_described { it.meta.instance } else { 0 },
            gone_secs,
        )
    });
}

/// The greatest claim wins: by incarnation, state, hash of the metadata, and age.
fn model(
    record: &Option<Record>,
    received: &[Write<Record>],
    _: &[Write<Record>],
) -> Result<(), String> {
    let claims = received.iter().map(|it| it.op);
    let expected = claims.max_by_key(|it| (it.0, it.1, meta(MEMBER, it.2).hash(), it.3));
    (*record == expected)
        .then_some(())
        .ok_or_else(|| format!("{record:?} is not {expected:?}"))
}

fn check(ops: fn() -> BoxedStrategy<Record>) {
    let write = |record: &mut _, _: &By, claim: &Record| {
        join(record, &Some(*claim));
        Some(Some(*claim))
    };
    let subject = Sketch::<_, _>::new(ops, write, join).judged(model);
    let laws = [&[Law::Model, Law::Convergence], Law::JOINS, Law::DELTAS].concat();
    let effort = Effort {
        histories: 20,
        ..Effort::default()
    };
    hunt(&subject, &laws, &effort).unwrap_or_else(|broken| panic!("{broken}"));
}

/// Each incarnation of a live member has its own metadata.
fn alive_or(state: State) -> BoxedStrategy<Record> {
    let claims = (1..5).flat_map(|at| [(at, State::Alive, at, 0), (at, state, 0, 0)]);
    select(Vec::from_iter(claims)).boxed()
}

#[test]
fn suspicions_and_refutations_keep_the_laws() {
    check(|| alive_or(State::Suspect));
}

#[test]
fn departures_and_returns_keep_the_laws() {
    check(|| alive_or(State::Left));
}

#[test]
fn records_of_a_dead_member_keep_the_laws() {
    check(|| (1..3_u64, Just(State::Down), 0..3_u64, select(&[0, 10, 20])).boxed());
}
