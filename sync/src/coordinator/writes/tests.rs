//! Writes at a single node.

use meshwork_crdt::{Hlc, Merges, Op, ReplicaId, Stamp};

use super::*;
use crate::output::Output;
use crate::request::Written;
use crate::request::lifetime::Lifetime;
use crate::store::Space;
use crate::tests::{TestNode, WALL_MS, id, key};

fn put(level: Level) -> KeyChange {
    KeyChange {
        key: key("notes/a"),
        work: Op::Put("new".into()).into(),
        expires: Expires::Never,
        level,
        timeout: Duration::from_secs(5),
    }
}

fn written(here: &mut TestNode) -> Vec<Result<Written, WriteError>> {
    let outputs = here.outputs().into_iter();
    let results = outputs.filter_map(|output| {
        let Output::Written { result, .. } = output else {
            return None;
        };
        Some(result)
    });
    results.collect()
}

#[test]
fn a_refused_write_never_takes_effect() {
    let mut here = TestNode::new(1, 1..=5);
    let mut cache = Cache::open(&here.node).unwrap();
    let mut coordinator = Coordinator::new(Merges::default(), here.node.io.now);
    let change = put(Level::Quorum);
    coordinator.change(1, change, &mut here.node, &mut cache);
    assert_eq!(written(&mut here), []);
    here.node.io.now = here.node.io.now + Duration::from_secs(5);
    coordinator.try_waiting(&mut here.node, &mut cache);
    let results = written(&mut here);
    assert!(matches!(results[..], [Err(WriteError::Unavailable { .. })]));
    assert!(here.object("notes/a").is_empty());
}

#[test]
fn an_element_is_named_by_the_dot_of_its_write_also_if_the_key_expires() {
    let mut here = TestNode::new(1, 1..=1);
    let mut cache = Cache::open(&here.node).unwrap();
    let mut coordinator = Coordinator::new(Merges::default(), here.node.io.now);
    let mut after = None;
    for value in ["a", "b", "c"] {
        let value = value.into();
        let change = KeyChange {
            work: Op::InsertAfter { after, value }.into(),
            expires: Expires::After(Lifetime::new(Duration::from_secs(60)).unwrap()),
            ..put(Level::Local)
        };
        coordinator.change(1, change, &mut here.node, &mut cache);
        let results = written(&mut here);
        let [Ok(done)] = &results[..] else {
            panic!("{results:?}");
        };
        after = Some(done.dot);
    }
    let object = here.object("notes/a");
    let list = object.as_sequence().unwrap();
    assert_eq!(list.last(), after.map(|dot| (dot, b"c".as_slice())));
    assert!(object.expires_ms().is_some());
}

#[test]
fn a_replica_counts_once_however_often_it_acknowledges_a_write() {
    let mut here = TestNode::new(1, 1..=3);
    here.connect(2);
    here.connect(3);
    let mut cache = Cache::open(&here.node).unwrap();
    let mut coordinator = Coordinator::new(Merges::default(), here.node.io.now);
    coordinator.change(1, put(Level::All), &mut here.node, &mut cache);
    assert_eq!(written(&mut here), []);
    let seq = *coordinator.waiting_for.keys().next().unwrap();
    for _ in 0..3 {
        coordinator.write_acknowledged(id(2), seq, &mut here.node);
    }
    assert_eq!(written(&mut here), []);
    coordinator.write_acknowledged(id(3), seq, &mut here.node);
    let results = written(&mut here);
    assert!(matches!(&results[..], [Ok(done)] if done.acknowledged == 3));
}

#[test]
fn a_set_that_merges_have_grown_beyond_the_limit_can_shrink_but_not_grow() {
    let mut here = TestNode::new(1, 1..=1);
    here.node.io.config.object_bytes_max = 1_000;
    for writer in 2..7 {
        here.merge("notes/a", (writer, 1), &Op::Insert(vec![writer; 400]));
    }

    let mut cache = Cache::open(&here.node).unwrap();
    let mut coordinator = Coordinator::new(Merges::default(), here.node.io.now);
    let mut run = |op: Op| {
        let change = KeyChange {
            work: op.into(),
            ..put(Level::Local)
        };
        coordinator.change(1, change, &mut here.node, &mut cache);
        written(&mut here).remove(0)
    };

    run(Op::Remove(vec![2; 400])).unwrap();
    let grown = run(Op::Insert(vec![2]));
    assert!(matches!(grown, Err(WriteError::ObjectTooLarge { .. })));
}

/// Returns the bytes that 400 writes of a key store in its object and in the outbox, after so
/// many replicas have written it in turn.
fn stored(replicas: u64, op: &Op) -> [usize; 2] {
    let mut here = TestNode::new(1, 1..=3);
    for (counter, replica) in (1..).zip(0..replicas) {
        let stamp = Stamp {
            dot: Dot::new(ReplicaId::from_bytes(replica.to_be_bytes()), counter),
            claim_after: None,
            hlc: Hlc::new(WALL_MS, 0),
        };
        let before = here.object("notes/a");
        let delta = before.apply(&stamp, op, &Merges::default()).unwrap();
        here.node
            .merge(Arrival::new(
                &key("notes/a"),
                &delta,
                DeltaOrigin::Push(id(2)),
            ))
            .unwrap();
    }
    here.outputs();
    let spaces = [Space::Objects, Space::Outbox];
    let before = spaces.map(|space| here.written(space));
    let mut cache = Cache::open(&here.node).unwrap();
    let mut coordinator = Coordinator::new(Merges::default(), here.node.io.now);
    for id in 0..400 {
        let change = KeyChange {
            work: op.clone().into(),
            ..put(Level::Local)
        };
        coordinator.change(id, change, &mut here.node, &mut cache);
        assert!(matches!(written(&mut here)[..], [Ok(_)]));
    }
    let after = spaces.map(|space| here.written(space));
    [0, 1].map(|space| after[space] - before[space])
}

#[test]
fn a_write_sends_and_stores_no_more_after_a_thousand_writers() {
    let set = Op::Insert(b"element".to_vec());
    for op in [
        Op::Add(1),
        Op::Put(b"value".to_vec()),
        Op::Switch(true),
        set,
    ] {
        let ([few, few_sent], [many, many_sent]) = (stored(10, &op), stored(1_000, &op));
        assert!(many < 2 * few, "{op:?} stores {few} and {many} bytes");
        assert!(
            many_sent < few_sent + 400 * 24,
            "{op:?} sends {few_sent} and {many_sent}"
        );
    }
}
