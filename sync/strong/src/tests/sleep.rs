//! An idle group sleeps, and wakes for every request and for every voter that may have failed.

use super::group::{create, key, put, read};
use super::net::{Net, ms};
use crate::*;

/// Returns whether the voters of these nodes have stopped their ticks.
fn sleep(net: &Net, nodes: &[usize]) -> bool {
    let asleep = |n: &usize| net.group(*n).is_some_and(|group| group.is_asleep());
    nodes.iter().all(asleep)
}

/// Creates a group that sleeps. The node after the last voter takes no part in it.
fn sleeping(seed: u64, count: usize) -> Net {
    let mut net = Net::new(seed, count + 1).asks_only(count);
    net.start_all();
    net.get(0, create("a")).unwrap();
    let grown = net.run_until(net.now + ms(20_000), |net| net.voters(0).len() == count);
    assert!(grown, "{:?}", net.voters(0));
    net.get(count, put("a/k", b"1")).unwrap();
    let all: Vec<usize> = (0..count).collect();
    assert!(net.run_until(net.now + ms(30_000), |net| sleep(net, &all)));
    net.run_for(ms(1_000));
    net
}

fn others(net: &Net, of: usize, count: usize) -> Vec<usize> {
    assert!(net.group(of).is_some());
    (0..count).filter(|n| *n != of).collect()
}

#[test]
fn an_idle_group_exchanges_no_messages_and_answers_at_once() {
    for count in [1, 3, 5] {
        let mut net = sleeping(51, count);
        let (before, term) = (net.frames, net.group(0).unwrap().standing().term);
        net.run_for(ms(3_600_000));
        assert_eq!(net.frames, before, "{count} voters");
        let leader = net.leader().unwrap();
        for asker in [leader, (leader + 1) % count, count] {
            let asked = net.now;
            assert_eq!(read(&mut net, asker, "a/k"), Ok(Some(b"1".to_vec())));
            assert!(net.now.since(asked) < ms(30), "{:?}", net.now.since(asked));
            assert!(net.run_until(net.now + ms(30_000), |net| sleep(net, &[leader])));
            net.run_for(ms(60_000));
        }
        assert_eq!(net.leader(), Some(leader));
        assert_eq!(net.group(0).unwrap().standing().term, term);
    }
}

/// The leader fails without a sign: its connections stay open, and no member suspects it yet.
#[test]
fn a_request_replaces_a_leader_that_has_failed_in_its_sleep() {
    for (seed, count) in [(52, 3), (53, 5), (54, 3), (55, 5)] {
        for from_voter in [true, false] {
            let mut net = sleeping(seed, count);
            let lost = net.leader().unwrap();
            net.hosts[lost].frozen = true;
            let voters = others(&net, lost, count);
            let asker = if from_voter { voters[0] } else { count };
            let asked = net.now;
            let id = net.ask(asker, put("a/k", b"2"));
            let leads = |net: &Net| {
                voters
                    .iter()
                    .any(|n| net.group(*n).unwrap().standing().leads)
            };
            assert!(net.run_until(asked + ms(1_300), leads), "seed {seed}");
            // A node outside the group learns of the new leader only when it asks again.
            let within = if from_voter { ms(1_500) } else { ms(4_500) };
            assert!(net.run_until(asked + within, |net| net.done.contains_key(&id)));
            assert!(net.done.remove(&id).unwrap().1.is_ok(), "seed {seed}");
        }
    }
}

#[test]
fn a_leader_that_is_missed_is_replaced_without_a_request() {
    let mut net = sleeping(56, 3);
    let lost = net.leader().unwrap();
    net.crash(lost);
    let elected = net.run_until(net.now + ms(1_300), |net| net.leader().is_some());
    assert!(elected);
    let mut net = sleeping(57, 3);
    let lost = net.leader().unwrap();
    net.hosts[lost].frozen = true;
    let voters = others(&net, lost, 3);
    let (now, suspects) = (net.now, [net.hosts[lost].id].into());
    net.on(voters[0], |strong| strong.handle_suspects(now, suspects));
    let leads = |net: &Net| {
        voters
            .iter()
            .any(|n| net.group(*n).unwrap().standing().leads)
    };
    assert!(net.run_until(now + ms(1_300), leads));
}

/// The leader is cut off while it sleeps, and cannot know it.
#[test]
fn a_leader_that_was_replaced_in_its_sleep_answers_no_read() {
    for seed in 58..62 {
        let mut net = sleeping(seed, 3);
        let old = net.leader().unwrap();
        let voters = others(&net, old, 3);
        for other in &voters {
            net.muted.extend([(old, *other), (*other, old)]);
        }
        net.get(voters[0], put("a/k", b"2")).unwrap();
        assert!(net.group(old).unwrap().is_asleep());
        let linear = StrongRequest::Read(Query::Get(vec![key("a/k")]));
        let id = net.ask_for(old, linear, ms(900));
        net.run_for(ms(1_000));
        let (_, answer) = net.done.remove(&id).unwrap();
        assert_eq!(answer, Err(StrongError::Unavailable), "seed {seed}");
        net.muted.clear();
        net.run_for(ms(3_000));
        assert_eq!(read(&mut net, old, "a/k"), Ok(Some(b"2".to_vec())));
    }
}

#[test]
fn a_stale_read_in_a_sleeping_group_is_as_young_as_in_one_that_is_awake() {
    let mut net = sleeping(62, 3);
    for n in 0..4 {
        net.run_for(ms(600_000));
        assert!(sleep(&net, &[0, 1, 2]));
        let get = || StrongRequest::Stale(Query::Get(vec![key("a/k")]));
        for _ in 0..2 {
            let done = net.get(n, get());
            let Ok(StrongDone::Stale(Stale { age_ms, .. })) = done else {
                panic!("{done:?}");
            };
            assert!(age_ms.unwrap() < 300, "{age_ms:?} at {n}");
        }
    }
    // Without a leader, the age is that of the last message before the sleep.
    net.run_for(ms(600_000));
    let lost = net.leader().unwrap();
    net.hosts[lost].frozen = true;
    let asked = net.now;
    let done = net.get((lost + 1) % 3, StrongRequest::Stale(Query::Get(vec![])));
    let Ok(StrongDone::Stale(Stale { age_ms, .. })) = done else {
        panic!("{done:?}");
    };
    assert!(age_ms.unwrap() > 590_000 && net.now.since(asked) <= ms(500));
}

#[test]
fn a_session_keeps_the_group_awake() {
    let mut net = sleeping(63, 3);
    let open = net.get(3, StrongRequest::Open { ttl: ms(5_000) });
    let Ok(StrongDone::Done(Outcome::Opened { session })) = open else {
        panic!("{open:?}");
    };
    let slept = net.run_until(net.now + ms(60_000), |net| (0..3).any(|n| sleep(net, &[n])));
    assert!(!slept && net.hosts[3].lost.is_empty());
    // The leader ends the session of a client that has failed, and the group then sleeps.
    net.crash(3);
    assert!(net.run_until(net.now + ms(20_000), |net| sleep(net, &[0, 1, 2])));
    let state = net.group(0).unwrap().state();
    assert_eq!(state.session_ttl(session), None);
}

#[test]
fn a_voter_that_returns_wakes_the_group_and_catches_up() {
    let mut net = sleeping(65, 3);
    let leader = net.leader().unwrap();
    let away = (leader + 1) % 3;
    let rest = others(&net, away, 3);
    net.crash(away);
    net.run_for(ms(30_000));
    assert!(!sleep(&net, &rest), "it may return or be replaced");
    assert!(net.run_until(net.now + ms(60_000), |net| sleep(net, &rest)));
    net.get(leader, put("a/k", b"2")).unwrap();
    assert!(net.run_until(net.now + ms(60_000), |net| sleep(net, &rest)));
    net.start(away);
    assert!(net.run_until(net.now + ms(10_000), |net| sleep(net, &[0, 1, 2])));
    assert_eq!(net.leader(), Some(leader));
    let applied = |n: usize| net.group(n).unwrap().applied();
    assert_eq!(applied(away), applied(leader));
}

/// The replaced voter cannot know this from its log, and would ask for votes for ever.
#[test]
fn a_voter_that_was_replaced_while_it_was_away_sleeps_too() {
    let mut net = sleeping(67, 3);
    net.add_host();
    let leader = net.leader().unwrap();
    let away = (leader + 1) % 3;
    net.crash(away);
    let new = net.voter(4);
    let replaced = net.run_until(net.now + ms(120_000), |net| {
        net.voters(leader).contains(&new) && net.voters(leader).len() == 3
    });
    assert!(replaced);
    net.start(away);
    assert!(net.run_until(net.now + ms(60_000), |net| sleep(net, &[0, 1, 2, 4])));
    net.run_for(ms(10_000));
    let before = net.frames;
    net.run_for(ms(600_000));
    assert_eq!(net.frames, before);
}

/// If a replacement joins while the group sleeps, the leader adds it.
#[test]
fn a_new_member_wakes_the_group() {
    let mut net = sleeping(66, 1);
    net.add_host();
    net.run_for(ms(10_000));
    assert!(sleep(&net, &[0]), "two cannot vote");
    net.add_host();
    let grown = net.run_until(net.now + ms(20_000), |net| net.voters(0).len() == 3);
    assert!(grown);
    let slept = net.run_until(net.now + ms(60_000), |net| sleep(net, &[0, 2, 3]));
    assert!(slept);
}

/// Lost messages and failures at any moment of the agreement only delay the sleep, and every
/// request is answered.
#[test]
#[ignore = "long"]
fn no_lost_message_leaves_the_group_half_asleep() {
    for seed in 70..90 {
        let mut net = sleeping(seed, if seed % 2 == 0 { 3 } else { 5 });
        let voters = net.hosts.len() - 1;
        net.loss = 300;
        for n in 0..10_u8 {
            net.run_for(ms(500 * u64::from(n) + seed));
            net.ask(usize::from(n) % (voters + 1), put("a/k", &[n]));
        }
        let leader = net.leader().filter(|_| seed % 4 < 2);
        if let Some(leader) = leader {
            net.crash(leader);
            net.run_for(ms(2_000));
            net.start(leader);
        }
        net.run_for(ms(10_000));
        net.loss = 0;
        for n in 0..=voters {
            net.run_for(ms(2_700 + 100 * seed));
            net.get(n, put("a/k", b"9")).unwrap();
        }
        let all: Vec<usize> = (0..voters).collect();
        let slept = net.run_until(net.now + ms(60_000), |net| sleep(net, &all));
        assert!(slept, "seed {seed}");
        let before = net.frames;
        net.run_for(ms(600_000));
        assert_eq!(net.frames, before, "seed {seed}");
    }
}
