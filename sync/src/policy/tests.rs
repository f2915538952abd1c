//! The table of records under the law kit, and on its way to a peer.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::Hlc;
use meshwork_crdt::laws::proptest::{prelude::*, sample::select};
use meshwork_crdt::laws::{By, Effort, Law, Sketch, Write, hunt};
use meshwork_membership::NodeId;

use crate::message::Message;
use crate::message::admitted::{LET_IN_MAX, read, write};
use crate::message::policy::Policy;
use crate::policy::Administration;
use crate::policy::rights::record_of;
use crate::tests::{TestNode, WALL_MS, id};
use crate::{Grant, Key, Prefix, Right};

type Table = BTreeMap<u8, Policy>;
/// A record, one of its fields, and the change of this field.
type Setting = (u8, u16, Edit);

/// Only a later release knows the last field.
const FIELDS: [u16; 2] = [Policy::LET_IN, 31];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Edit {
    Clear,
    /// Sets a list with one member.
    Set(u8),
    /// Writes such a list with the time of the present list.
    Vouch(u8),
}

fn join(table: &mut Table, other: &Table) {
    for (name, record) in other {
        let known = table.entry(*name).or_default();
        let before = known.clone();
        let is_news = known.merge(record.clone());
        assert_eq!(
            is_news,
            *known != before,
            "exactly the changes are stored and forwarded"
        );
    }
}

/// A coarse clock makes ties frequent.
fn clock(by: &By) -> Hlc {
    Hlc::new(by.wall_ms / 8, 0)
}

fn set(table: &mut Table, by: &By, &(name, field, edit): &Setting) -> Option<Table> {
    let known = table.get(&name).cloned().unwrap_or_default();
    let list = |member| write(&[[member; 12]].into());
    let record = match edit {
        Edit::Clear => known.with(field, clock(by), Vec::new()),
        Edit::Set(member) => known.with(field, clock(by), list(member)),
        Edit::Vouch(member) => Policy::saying(field, known.said_at(field)?, list(member)),
    };
    let delta = [(name, record)].into();
    join(table, &delta);
    Some(delta)
}

/// A write is later than the writes that it saw, on any clock, and the latest writes count. Lists of
/// admitted members unite. In other fields the greatest value wins.
fn model(table: &Table, received: &[Write<Setting>], all: &[Write<Setting>]) -> Result<(), String> {
    for (name, field) in (0..2).flat_map(|name| FIELDS.map(|field| (name, field))) {
        let mut timed: Vec<(u64, &Write<Setting>)> = Vec::new();
        for write in all.iter().filter(|it| (it.op.0, it.op.1) == (name, field)) {
            let seen = timed
                .iter()
                .filter(|it| write.saw(it.1))
                .map(|it| it.0)
                .max();
            let at = match write.op.2 {
                Edit::Vouch(_) => seen.unwrap(),
                Edit::Clear | Edit::Set(_) => {
                    seen.map_or(0, |at| at + 1).max(clock(&write.by).to_bits())
                }
            };
            timed.push((at, write));
        }
        timed.retain(|(_, write)| received.iter().any(|it| it.by == write.by));
        let latest = timed.iter().map(|it| it.0).max();
        timed.retain(|it| Some(it.0) == latest);
        let mut expected = BTreeSet::from_iter(timed.iter().filter_map(|it| match it.1.op.2 {
            Edit::Clear => None,
            Edit::Set(member) | Edit::Vouch(member) => Some([member; 12]),
        }));
        if field != Policy::LET_IN {
            expected = expected.pop_last().into_iter().collect();
        }
        let found = table
            .get(&name)
            .and_then(|it| read(it.said(field)?))
            .unwrap_or_default();
        if found != expected {
            return Err(format!(
                "field {field} of {name} is {found:?}, not {expected:?}"
            ));
        }
    }
    Ok(())
}

#[test]
fn the_table_keeps_the_laws() {
    let ops = || {
        let edit = prop_oneof![
            Just(Edit::Clear),
            (0..3_u8).prop_map(Edit::Set),
            (0..3_u8).prop_map(Edit::Vouch)
        ];
        (0..2_u8, select(&FIELDS), edit).boxed()
    };
    let subject = Sketch::<_, _>::new(ops, set, join).judged(model);
    let effort = Effort {
        histories: 60,
        ..Effort::default()
    };
    hunt(&subject, Law::ALL, &effort).unwrap_or_else(|broken| panic!("{broken}"));
}

#[test]
fn a_record_that_merging_has_grown_past_the_limit_reaches_peers() {
    let [mut here, mut peer] = [1, 2].map(|n| TestNode::new(n, 1..=3));
    here.connect(2);
    let admitted =
        (0..LET_IN_MAX).map(|n| NodeId::from_bytes(blake3::hash(&n.to_be_bytes()).into()));
    let grants = ["a", "b"].map(|namespace| Grant {
        right: Right::Read,
        within: Some(Prefix {
            namespace: namespace.into(),
            name: vec![b'x'; Key::NAME_BYTES_MAX],
        }),
    });
    let (policies, io) = (&mut here.node.policies, &mut here.node.io);
    let mut administration = Administration { policies, io };
    administration.close_door(WALL_MS, id(3), &admitted.collect());
    administration
        .limit_member(WALL_MS, id(3), Some(&grants))
        .unwrap();
    let (policies, io) = (&mut here.node.policies, &mut here.node.io);
    policies.receive_policies_digest(id(2), [0; 32], WALL_MS, io);
    for message in here.sent_to(2) {
        if let Message::Namespaces { records } = Message::decode(&message.encode()).unwrap() {
            peer.node
                .policies
                .receive_policies(id(1), records, &mut peer.node.io);
        }
    }
    let [sent, received] = [here, peer].map(|it| it.node.policies.policy(&record_of(&id(3))));
    assert_eq!(sent, received);
}
