//! Tests of limited members. The other members enforce the limits, even against a limited member
//! that ignores them.

use meshwork_crdt::Op;
use meshwork_sync::{
    Grant, Key, Level, LimitMember, Message, Output, Prefix, ReadError, RejectMessage, Right,
    WriteError,
};

use crate::offline::{config, mesh, read, sum, write};
use crate::sim::{Sim, id, secs, view, write_of};

/// The limited member.
const GUEST: usize = 5;

fn key(text: &str) -> Key {
    Key::parse(text).unwrap()
}

fn limit(sim: &mut Sim, n: usize, grants: Option<&[Grant]>) -> Result<(), LimitMember> {
    let wall_ms = sim.wall_ms(n);
    let mut said = Ok(());
    sim.on(n, |core| {
        said = core.administer().limit_member(wall_ms, id(GUEST), grants)
    });
    said
}

fn notes() -> [Grant; 1] {
    let within = Some(Prefix::parse("notes/").unwrap());
    [Grant {
        right: Right::Write,
        within,
    }]
}

/// A mesh in which a member is limited while it is offline. It continues to write until it learns
/// of its limits.
fn limited_while_away() -> Sim {
    let mut sim = mesh(config());
    write(&mut sim, 0, &key("bank/old"), Op::Add(1), Level::All).unwrap();
    sim.side[GUEST] = 1;
    sim.cut();
    limit(&mut sim, 0, Some(&notes())).unwrap();
    (0..6).for_each(|n| sim.set_view(n, view(0..5)));
    for name in ["bank/new", "notes/new"] {
        write(&mut sim, GUEST, &key(name), Op::Add(1), Level::Local).unwrap();
    }
    sim.side[GUEST] = 0;
    sim.connect_all();
    sim.run_for(secs(10));
    sim
}

fn found(sim: &mut Sim, n: usize, name: &str) -> i128 {
    let found = read(sim, n, &key(name), Level::Quorum);
    found.map_or(0, |found| sum(&found.object))
}

#[test]
fn a_push_of_a_limited_member_is_forwarded_only_within_its_rights() {
    let mut sim = limited_while_away();
    let old = read(&mut sim, 0, &key("bank/old"), Level::All).unwrap();
    for (key, forwarded) in [(key("bank/x"), 0), (key("notes/x"), 2)] {
        let via = (0..5).find(|n| sim.holds(*n, &key)).unwrap();
        let to = (0..6).map(|n| (id(n), [0].into())).collect();
        let (object, before) = (old.object.encode(), sim.sent.pushed_items);
        let items = vec![meshwork_sync::Item { key, object }];
        for message in [
            Message::Forward { id: 1, to },
            Message::Push { id: 1, items },
        ] {
            sim.deliver(via, id(GUEST), &message).unwrap();
        }
        sim.run_for(secs(1) / 5);
        assert_eq!(sim.sent.pushed_items - before, forwarded);
    }
}

#[test]
fn what_a_member_may_not_write_reaches_nobody_until_it_may() {
    let mut sim = limited_while_away();
    assert_eq!(found(&mut sim, 1, "notes/new"), 1);
    assert_eq!(found(&mut sim, 1, "bank/new"), 0);
    let refused = (0..5).map(|n| sim.core(n).policies().refused_of(&id(GUEST)));
    assert!(refused.sum::<u64>() > 0, "and that shows");
    assert!(sim.core(GUEST).lag(&id(0)).entries + sim.core(GUEST).outbox().entries > 0);
    limit(&mut sim, 0, None).unwrap();
    sim.run_for(secs(70));
    assert_eq!(found(&mut sim, 1, "bank/new"), 1, "it was kept");
}

#[test]
fn it_is_told_what_it_may_do_and_can_change_none_of_it() {
    let mut sim = limited_while_away();
    let may = || "write notes/".to_owned();
    let written = write(&mut sim, GUEST, &key("bank/a"), Op::Add(1), Level::Local);
    assert_eq!(written.unwrap_err(), WriteError::NotAllowed { may: may() });
    let shown = read(&mut sim, GUEST, &key("bank/old"), Level::Quorum);
    assert_eq!(shown.unwrap_err(), ReadError::NotAllowed { may: may() });
    let itself = limit(&mut sim, GUEST, None);
    assert_eq!(itself, Err(LimitMember::Itself));
    write(&mut sim, GUEST, &key("notes/a"), Op::Add(1), Level::All).unwrap();
    let shown = read(&mut sim, GUEST, &key("notes/a"), Level::Quorum);
    assert_eq!(sum(&shown.unwrap().object), 1);
}

#[test]
fn a_watch_that_stays_allowed_goes_on_when_its_node_is_limited() {
    let mut sim = mesh(config());
    (0..6).for_each(|n| sim.set_view(n, view(0..5)));
    for watched in ["notes/", "bank/"] {
        sim.on(GUEST, |core| core.watch(Prefix::parse(watched).unwrap()));
    }
    sim.run_for(secs(30));
    limit(&mut sim, 0, Some(&notes())).unwrap();
    for n in 0..10 {
        sim.answers.clear();
        for name in ["notes", "bank"] {
            sim.write(
                0,
                1,
                write_of(
                    key(&format!("{name}/{n}")),
                    Op::Add(1),
                    Level::Local,
                    secs(2),
                ),
            );
        }
        sim.run_for(secs(1));
        let changed = sim.answers.iter().filter_map(|(n, output)| match output {
            Output::Changed { key, .. } if *n == GUEST => Some(key.to_string()),
            _ => None,
        });
        assert_eq!(changed.collect::<Vec<_>>(), [format!("notes/{n}")]);
    }
}

#[test]
fn who_may_only_read_gives_no_replica_what_it_lacks() {
    let mut sim = mesh(config());
    let reads = Grant {
        right: Right::Read,
        within: None,
    };
    limit(&mut sim, 0, Some(&[reads])).unwrap();
    (0..6).for_each(|n| sim.set_view(n, view(0..5)));
    sim.run_for(secs(10));
    let key = key("notes/a");
    let replicas = sim.core(0).placement();
    let replicas = replicas.replicas(key.position().partition());
    let replicas: Vec<usize> = (0..5).filter(|n| replicas.contains(&id(*n))).collect();
    (0..5).for_each(|n| sim.disconnect(replicas[0], n));
    write(&mut sim, replicas[1], &key, Op::Add(1), Level::Local).unwrap();
    let shown = read(&mut sim, GUEST, &key, Level::All).unwrap();
    assert_eq!(sum(&shown.object), 1);
    sim.run_for(secs(1));
    let refused = (0..5).map(|n| sim.core(n).policies().refused_of(&id(GUEST)));
    assert_eq!(refused.sum::<u64>(), 0);
}

#[test]
fn a_program_that_asks_all_the_same_gets_no_answer() {
    let mut sim = limited_while_away();
    let wall_ms = sim.wall_ms(0);
    let now = sim.now;
    let mut asks = |message: Message| {
        let mut answer = Ok(());
        sim.on(0, |core| {
            answer = core.handle_message(now, wall_ms, id(GUEST), &message.encode());
        });
        answer
    };
    let get = |name: &str| Message::Get {
        id: 1 << 40,
        key: key(name),
        have: meshwork_crdt::CausalContext::new().encode(),
    };
    assert_eq!(asks(get("bank/old")), Err(RejectMessage::NotAllowed));
    assert_eq!(asks(get("notes/new")), Ok(()));
    // A record from a limited member cannot assign a namespace to the strong group.
    let name = sim.core(1).policies().policy("notes");
    assert_eq!(name, meshwork_sync::Policy::default());
    let itself = Message::Namespaces {
        records: vec![("bank".into(), meshwork_sync::Policy::strong())],
    };
    let mut says = Ok(());
    sim.on(0, |core| {
        says = core.handle_message(now, wall_ms, id(GUEST), &itself.encode());
    });
    assert_eq!(says, Ok(()));
    assert!(!sim.core(0).policies().policy("bank").is_strong());
}

#[test]
fn members_take_no_setting_from_a_member_that_ignores_its_limits() {
    let mut sim = mesh(config());
    sim.side[GUEST] = 1;
    sim.cut();
    limit(&mut sim, 0, Some(&notes())).unwrap();
    (0..6).for_each(|n| sim.set_view(n, view(0..5)));
    sim.run_for(secs(10));
    let (wall_ms, lifetime) = (sim.wall_ms(GUEST), 2_000_u64.try_into().ok());
    sim.on(GUEST, |core| {
        let mut records = core.administer();
        records.set_lifetime(wall_ms, "notes", lifetime).unwrap();
        records.set_view(wall_ms, "notes", Some(b"{}")).unwrap();
        records.admit_leaves("notes");
        records.recall_deleted("notes");
        records.recall_documents("bank");
    });
    sim.side[GUEST] = 0;
    sim.connect_all();
    sim.run_for(secs(70));
    for n in 0..5 {
        let policies = sim.core(n).policies();
        let notes = policies.policy("notes");
        assert_eq!((notes.lifetime(), notes.view()), (None, None));
        assert!(!policies.has_leaves("notes") && !policies.keeps_all_tombstones("notes"));
        assert!(
            notes.recalls_deleted(),
            "its documents keep their tombstones"
        );
        assert!(!policies.policy("bank").recalls_deleted());
    }
}
