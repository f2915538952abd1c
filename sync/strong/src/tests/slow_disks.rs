//! Voters with slow and hanging disks, and sessions that move to another node.

use std::time::Duration;

use meshwork_sync::LinkFlow;

use super::group::{group, key, put};
use super::net::{Net, ms};
use crate::*;

fn term(net: &Net) -> u64 {
    net.group(net.leader().unwrap()).unwrap().standing().term
}

/// Returns the time that a put takes.
fn timed_put(net: &mut Net, n: usize) -> Duration {
    let began = net.now;
    let id = net.ask_for(n, put("a/k", b"1"), ms(30_000));
    assert!(net.run_until(began + ms(31_000), |net| net.done.contains_key(&id)));
    let (at, result) = net.done.remove(&id).unwrap();
    result.unwrap();
    at.since(began)
}

fn open(net: &mut Net, n: usize, ttl: Duration) -> SessionId {
    let opened = net.get(n, StrongRequest::Open { ttl });
    let Ok(StrongDone::Done(Outcome::Opened { session })) = opened else {
        panic!("{opened:?}");
    };
    session
}

#[test]
fn a_leader_with_a_hanging_disk_yields_and_no_session_ends() {
    for seed in 0..8 {
        let mut net = group(seed, 3);
        let leader = net.leader().unwrap();
        let sessions = [0, 1, 2].map(|n| open(&mut net, n, ms(10_000)));

        net.hosts[leader].stuck = true;
        assert!(timed_put(&mut net, (leader + 1) % 3) < ms(7_000));
        net.run_for(ms(60_000));
        assert!(timed_put(&mut net, leader) < ms(500));

        let state = net.group(net.leader().unwrap()).unwrap().state();
        assert!(sessions.iter().all(|it| state.session_ttl(*it).is_some()));
        let (_, held, _) = net.group(leader).unwrap().queued();
        assert!(held < 200, "{held}");

        net.hosts[leader].stuck = false;
        net.run_for(ms(3_000));
        let applied = |n: usize| net.group(n).unwrap().applied();
        assert_eq!(applied(leader), applied((leader + 1) % 3));
    }
}

/// Checks that the nearer voter takes over, after `end_leadership` has changed the leader's host.
fn assert_nearer_voter_follows(end_leadership: impl Fn(&mut Net, usize)) {
    for [near_offset, far_offset] in [[1, 2], [2, 1]] {
        let mut net = group(1, 3);
        let leader = net.leader().unwrap();
        let near = (leader + near_offset) % 3;
        let far_id = net.hosts[(leader + far_offset) % 3].id;

        let far_flow = LinkFlow {
            round_trip: ms(700),
            ..LinkFlow::default()
        };
        net.on(leader, |strong| strong.handle_flow(far_id, far_flow));
        end_leadership(&mut net, leader);
        timed_put(&mut net, near);

        assert_eq!(net.leader(), Some(near));
    }
}

#[test]
fn a_leader_with_a_hanging_disk_yields_to_the_nearer_voter() {
    assert_nearer_voter_follows(|net, leader| net.hosts[leader].stuck = true);
}

#[test]
fn a_retired_leader_yields_to_the_nearer_voter() {
    assert_nearer_voter_follows(|net, leader| {
        net.hosts[leader].condition = growth::MemberCondition::Retired;
        net.tell_members();
        net.run_for(ms(1_000));
    });
}

#[test]
fn a_leader_with_a_slow_disk_yields_once() {
    let mut net = group(1, 3);
    let leader = net.leader().unwrap();
    let first_term = term(&net);

    net.hosts[leader].slow = ms(500);
    let times = Vec::from_iter((0..100).map(|_| timed_put(&mut net, (leader + 1) % 3)));
    assert!(times[15..].iter().all(|it| *it < ms(50)), "{times:?}");
    assert_eq!(term(&net), first_term + 1);
}

#[test]
fn slow_disks_keep_their_leader_and_replace_a_lost_one() {
    for seed in 0..8 {
        let mut net = group(seed, 3);
        let first_term = term(&net);

        net.hosts.iter_mut().for_each(|it| it.slow = ms(2_000));
        for _ in 0..10 {
            timed_put(&mut net, 1);
        }
        assert_eq!(term(&net), first_term);

        let leader = net.leader().unwrap();
        net.crash(leader);
        timed_put(&mut net, (leader + 1) % 3);
    }
}

#[test]
fn a_resumed_session_lives_on_and_its_earlier_node_cannot_close_it() {
    let mut net = group(2, 3);
    let session = open(&mut net, 0, ms(5_000));
    let acquire = Request::Acquire {
        lock: key("jobs/a"),
        mode: Mode::Exclusive,
        wait: Wait::No,
        note: Vec::new(),
    };
    net.get(0, StrongRequest::In(session, acquire)).unwrap();
    let resume = |sequence| StrongRequest::Resume {
        session,
        ttl: ms(5_000),
        sequence,
    };
    let is_open = |net: &Net| net.group(0).unwrap().state().lock(&key("jobs/a")).is_some();

    assert_eq!(net.get(0, resume(1 << 50)), Err(StrongError::Busy));
    net.get(1, resume(1 << 50)).unwrap();
    net.get(0, StrongRequest::In(session, Request::Close))
        .unwrap_err();
    net.run_for(ms(20_000));
    assert!(is_open(&net));

    net.get(1, StrongRequest::Abandon(session)).unwrap();
    net.run_for(ms(1_000));
    assert!(is_open(&net));
    net.run_for(ms(6_000));
    assert!(!is_open(&net));
    net.get(2, resume(1 << 51)).unwrap_err();
}
