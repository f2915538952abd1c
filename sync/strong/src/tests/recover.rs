//! Recovery from one copy after a majority of the voters is lost for good.

use meshwork_sync::Space;

use super::group::{create, group, key, open, put, read};
use super::net::{Net, ms};
use crate::records::KEPT;
use crate::*;

fn on<T>(
    net: &mut Net,
    n: usize,
    ask: impl FnOnce(&mut Strong, meshwork_membership::Time) -> T,
) -> T {
    let now = net.clock(n);
    let mut answer = None;
    net.on(n, |strong| answer = Some(ask(strong, now)));
    answer.expect("the node runs")
}

fn copy(net: &mut Net, n: usize) -> Result<StrongCopy, RecoverStrong> {
    on(net, n, |strong, now| strong.copy(now))
}

pub(super) fn recover(net: &mut Net, n: usize) -> Result<(), RecoverStrong> {
    let copy = copy(net, n)?;
    on(net, n, |strong, now| strong.recover(now, copy.id, &[]))
}

/// Acquires a free lock, and returns its token.
fn token(net: &mut Net, n: usize, lock: &str) -> u64 {
    let session = open(net, n, 30_000);
    match net.get(n, StrongRequest::In(session, acquire(lock))) {
        Ok(StrongDone::Done(Outcome::Granted { token })) => token.0,
        other => panic!("{other:?}"),
    }
}

pub(super) fn draw(net: &mut Net, n: usize, sequence: &str) -> u64 {
    let sequence = key(sequence);
    let draw = Request::Draw { sequence, count: 1 };
    match net.get(n, StrongRequest::Do(draw)) {
        Ok(StrongDone::Done(Outcome::Drawn { first })) => first,
        other => panic!("{other:?}"),
    }
}

/// Creates a group of three voters, of which only `left` is still running.
fn two_lost(seed: u64, left: usize) -> Net {
    let mut net = group(seed, 3);
    net.get(1, put("a/a", b"1")).unwrap();
    net.run_for(ms(1_000));
    for n in (0..3).filter(|n| *n != left) {
        net.crash(n);
    }
    net
}

pub(super) fn status(net: &Net, n: usize) -> StrongStatus {
    net.hosts[n].strong.as_ref().unwrap().status()
}

#[test]
fn one_copy_continues_as_a_group_that_grows_again() {
    for left in 0..3 {
        let mut net = group(101, 3);
        net.get(1, put("a/a", b"1")).unwrap();
        let before = (token(&mut net, 1, "l/a"), draw(&mut net, 1, "ids/a"));
        let revision = net.group(left).unwrap().state().revision();
        assert_eq!(copy(&mut net, left), Err(RecoverStrong::Majority));
        net.run_for(ms(1_000));
        for n in (0..3).filter(|n| *n != left) {
            net.crash(n);
        }
        assert!(
            recover(&mut net, left).is_err(),
            "they had no time to answer"
        );
        assert_eq!(read(&mut net, left, "a/a"), Err(StrongError::Unavailable));
        let held = copy(&mut net, left).unwrap();
        assert_eq!(
            held.voters.iter().filter(|(_, answers)| *answers).count(),
            1
        );
        assert!(Backup::decode(&held.backup).is_ok());
        assert_eq!(recover(&mut net, left), Ok(()));
        assert_eq!(read(&mut net, left, "a/a"), Ok(Some(b"1".to_vec())));
        for _ in 0..2 {
            net.add_host();
        }
        let grown = net.run_until(net.now + ms(20_000), |net| net.voters(left).len() == 3);
        assert!(grown, "{:?}", net.voters(left));
        net.run_for(ms(1_000));
        // Any of the three voters may fail.
        net.crash(left);
        assert_eq!(read(&mut net, 3, "a/a"), Ok(Some(b"1".to_vec())));
        assert!(token(&mut net, 4, "l/b") > before.0 + (1 << 39));
        assert!(draw(&mut net, 4, "ids/a") > before.1 + (1 << 39));
        assert!(
            draw(&mut net, 4, "ids/new") > 1 << 39,
            "it may have existed"
        );
        assert!(net.group(3).unwrap().state().revision().0 > revision.0 + (1 << 39));
    }
}

#[test]
fn nothing_given_out_after_the_copy_comes_again() {
    let mut net = group(102, 3);
    let leader = net.leader().unwrap();
    let [left, other] = [(leader + 1) % 3, (leader + 2) % 3];
    net.run_for(ms(1_000));
    net.crash(left);
    net.get(other, create("late")).unwrap();
    let given = (
        token(&mut net, other, "l/a"),
        draw(&mut net, other, "ids/late"),
    );
    for n in [leader, other] {
        net.crash(n);
    }
    net.start(left);
    net.run_for(ms(5_000));
    assert_eq!(recover(&mut net, left), Ok(()));
    net.run_for(ms(1_000));
    assert!(token(&mut net, left, "l/b") > given.0);
    assert!(draw(&mut net, left, "ids/late") > given.1);
    // The group is recovered again, from a copy that is even older.
    net.crash(left);
    net.start(other);
    net.run_for(ms(5_000));
    let second = recover(&mut net, other);
    assert_eq!(second, Ok(()), "{:?}", status(&net, other));
    assert!(token(&mut net, other, "l/c") > given.0 + (1 << 39));
}

#[test]
fn a_recovery_that_the_power_ended_has_happened_or_can_be_repeated() {
    let mut both = [false; 2];
    for after in 0..12 {
        let mut net = two_lost(103, 0);
        net.run_for(ms(5_000));
        recover(&mut net, 0).unwrap();
        net.run_for(ms(after));
        net.crash(0);
        net.start(0);
        net.run_for(ms(5_000));
        let again = recover(&mut net, 0);
        assert!(
            matches!(again, Ok(()) | Err(RecoverStrong::Majority)),
            "{again:?}"
        );
        both[usize::from(again.is_ok())] = true;
        assert_eq!(
            read(&mut net, 0, "a/a"),
            Ok(Some(b"1".to_vec())),
            "after {after} ms"
        );
        assert_eq!(status(&net, 0).superseded, None);
    }
    assert_eq!(both, [true; 2]);
}

#[test]
fn a_disk_that_refuses_the_new_group_keeps_the_old_one() {
    let mut net = two_lost(104, 0);
    net.run_for(ms(5_000));
    let old = net.group(0).unwrap().log().head.group;
    net.hosts[0].full = true;
    recover(&mut net, 0).unwrap();
    net.run_for(ms(100));
    net.hosts[0].full = false;
    net.run_for(ms(10_000));
    assert_eq!(net.group(0).unwrap().log().head.group, old);
    assert_eq!(recover(&mut net, 0), Ok(()));
    assert_eq!(read(&mut net, 0, "a/a"), Ok(Some(b"1".to_vec())));
}

#[test]
fn voters_of_the_old_group_that_return_together_join_the_new_one() {
    let mut net = two_lost(105, 0);
    net.run_for(ms(5_000));
    recover(&mut net, 0).unwrap();
    net.get(0, put("a/a", b"2")).unwrap();
    // The two voters form a majority of the old group, and cannot reach the new one yet.
    net.start(1);
    net.disconnect(0, 1);
    net.start(2);
    net.disconnect(0, 2);
    net.run_for(ms(5_000));
    assert_eq!(read(&mut net, 1, "a/a"), Ok(Some(b"1".to_vec())));
    net.get(1, put("a/lost", b"3")).unwrap();
    net.heal();
    let joined = net.run_until(net.now + ms(30_000), |net| net.voters(0).len() == 3);
    assert!(joined, "{:?}", status(&net, 1));
    for n in 0..3 {
        assert_eq!(read(&mut net, n, "a/a"), Ok(Some(b"2".to_vec())));
        assert_eq!(read(&mut net, n, "a/lost"), Ok(None));
    }
    net.run_for(ms(1_000));
    for n in [1, 2] {
        let store = &*net.hosts[n].engine;
        let kept = meshwork_sync::Store::scan(store, Space::Strong, KEPT, None, 100).unwrap();
        assert!(!kept.is_empty(), "what node {n} held is still there");
    }
}

#[test]
fn clients_follow_the_new_group() {
    let mut net = Net::new(106, 4).asks_only(3);
    net.start_all();
    net.get(0, create("a")).unwrap();
    assert!(net.run_until(net.now + ms(20_000), |net| net.voters(0).len() == 3));
    net.get(3, put("a/a", b"1")).unwrap();
    net.run_for(ms(1_000));
    net.crash(1);
    net.crash(2);
    net.run_for(ms(5_000));
    assert_eq!(status(&net, 3).majority, Some(false));
    recover(&mut net, 0).unwrap();
    assert_eq!(read(&mut net, 3, "a/a"), Ok(Some(b"1".to_vec())));
    assert_eq!(status(&net, 3).majority, Some(true));
}

#[test]
fn all_members_say_which_voters_answer() {
    let mut net = two_lost(107, 1);
    net.run_for(ms(5_000));
    let seen = status(&net, 1);
    assert_eq!(seen.majority, Some(false));
    let answering = seen.members.iter().filter(|member| member.answers);
    assert_eq!(answering.count(), 1);
    net.start(0);
    net.run_for(ms(5_000));
    assert_eq!(status(&net, 1).majority, Some(true));
    assert_eq!(copy(&mut net, 1), Err(RecoverStrong::Majority));
}

fn acquire(lock: &str) -> Request {
    Request::Acquire {
        lock: key(lock),
        mode: Mode::Exclusive,
        wait: Wait::No,
        note: vec![],
    }
}

#[test]
fn a_session_lives_on_where_the_copy_has_all_that_it_did() {
    let mut net = Net::new(108, 4).asks_only(3);
    net.start_all();
    assert!(net.run_until(net.now + ms(20_000), |net| net.voters(0).len() == 3));
    let [whole, behind] = [open(&mut net, 3, 600_000), open(&mut net, 3, 600_000)];
    let held = net.get(3, StrongRequest::In(whole, acquire("l/whole")));
    assert!(held.is_ok());
    net.run_for(ms(1_000));
    net.crash(0);
    // The copy on node 0 does not contain this lock, and would grant it to another session.
    net.get(3, StrongRequest::In(behind, acquire("l/late")))
        .unwrap();
    net.crash(1);
    net.crash(2);
    net.start(0);
    net.run_for(ms(5_000));
    recover(&mut net, 0).unwrap();
    net.run_for(ms(1_000));
    assert_eq!(net.hosts[3].lost, [behind]);
    assert_eq!(
        net.get(3, StrongRequest::In(whole, acquire("l/whole"))),
        held
    );
    assert!(token(&mut net, 0, "l/late") > 1 << 39);
}
