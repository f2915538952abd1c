//! Members that may vote and have no vote keep a copy of the state.

use super::group::{create, put, read};
use super::net::{Net, ms};
use super::recover::{recover, status};
use crate::*;

/// Creates a sleeping group. The node after the last member takes no part in it.
fn idle(seed: u64, count: usize) -> Net {
    let mut net = Net::new(seed, count + 1).asks_only(count);
    net.start_all();
    net.get(0, create("a")).unwrap();
    net.get(0, put("a/k", b"1")).unwrap();
    net.run_for(ms(40_000));
    net
}

fn learners(net: &Net, n: usize) -> usize {
    status(net, n)
        .members
        .iter()
        .filter(|it| it.role == "learner")
        .count()
}

#[test]
fn every_member_lists_the_learners_and_they_sleep_with_the_group() {
    for (count, expected) in [(2, 1), (4, 1), (7, 2), (23, 16)] {
        let mut net = idle(1, count);
        let before = net.frames;
        net.run_for(ms(600_000));
        assert_eq!(net.frames, before, "{count} members");
        for n in 0..=count {
            assert_eq!(
                (learners(&net, n), status(&net, n).majority),
                (expected, Some(true))
            );
        }
    }
}

#[test]
fn a_learner_that_was_down_catches_up_and_continues_the_group() {
    for count in [2, 4, 6] {
        let (mut net, learner) = (idle(2, count), count - 1);
        net.crash(learner);
        net.get(0, put("a/k", b"2")).unwrap();
        net.run_for(ms(120_000));
        assert!(status(&net, 0).asleep && learners(&net, count) == 1);
        net.start(learner);
        net.run_for(ms(20_000));
        assert_eq!(recover(&mut net, learner), Err(RecoverStrong::Majority));
        (0..learner).for_each(|n| net.crash(n));
        net.run_for(ms(5_000));
        assert_eq!(status(&net, learner).leader, None);
        recover(&mut net, learner).unwrap();
        assert_eq!(read(&mut net, count, "a/k"), Ok(Some(b"2".to_vec())));
    }
}

#[test]
fn a_sole_voter_without_its_disk_names_the_learner_and_then_follows_it() {
    let mut net = idle(3, 2);
    net.crash(0);
    net.lose_disk(0);
    net.start(0);
    net.run_for(ms(5_000));
    assert!(status(&net, 0).out.unwrap().contains("strong recover"));
    recover(&mut net, 1).unwrap();
    net.run_for(ms(5_000));
    assert_eq!(status(&net, 0).role, "learner");
    assert_eq!(read(&mut net, 0, "a/k"), Ok(Some(b"1".to_vec())));
}

#[test]
fn a_learner_that_lacks_only_the_leader_does_not_split_the_group() {
    let mut net = idle(4, 4);
    net.disconnect(3, net.leader().unwrap());
    net.run_for(ms(20_000));
    assert_eq!(recover(&mut net, 3), Err(RecoverStrong::Majority));
}

#[test]
fn a_retired_learner_is_removed() {
    let mut net = idle(5, 2);
    net.hosts[1].condition = MemberCondition::Retired;
    net.tell_members();
    net.run_for(ms(2_000));
    assert!((0..3).all(|n| learners(&net, n) == 0));
}

#[test]
fn a_learner_hears_of_no_term_that_its_sole_voter_can_forget() {
    let mut net = idle(6, 2);
    let term = status(&net, 1).term;
    net.crash(0);
    net.hosts[0].slow = ms(2_000);
    net.start(0);
    net.run_for(ms(1_000));
    assert_eq!(status(&net, 1).term, term);
    net.run_for(ms(5_000));
    assert_eq!(status(&net, 1).term, term + 1);
}
