use meshwork_crdt::{Dot, Hlc, Merges, Op, Stamp};

use super::*;

use crate::output::Output;
use crate::store::memory::MemoryStore;

fn node(n: u8) -> NodeId {
    NodeId::from_bytes([n; 32])
}

fn nodes(of: impl IntoIterator<Item = u8>) -> BTreeSet<NodeId> {
    of.into_iter().map(node).collect()
}

fn item() -> Item {
    item_of("a/a", 1)
}

fn item_of(key: &str, counter: u64) -> Item {
    let stamp = Stamp {
        dot: Dot::new(OWN, counter),
        claim_after: None,
        hlc: Hlc::default(),
    };
    let delta = Object::new().apply(&stamp, &Op::Add(1), &Merges::default());
    Item {
        key: crate::key::Key::parse(key).unwrap(),
        object: delta.unwrap().encode(),
    }
}

const OWN: ReplicaId = ReplicaId::from_bytes([1; 8]);

fn outbox(entries_max: usize) -> Outbox {
    let config = Config {
        outbox_cache_bytes: 1_000,
        outbox_entries_max: entries_max,
        ..Config::default()
    };
    Outbox::new(OWN, &config)
}

const fn limits(item_bytes_max: usize) -> PushLimits<'static> {
    PushLimits {
        bytes_max: 1_000,
        item_bytes_max,
        early: None,
        deferred: None,
        only_urgent: false,
    }
}

fn seqs(outbox: &mut Outbox, peer: u8, journal: &mut Journal) -> Vec<u64> {
    let taken = outbox
        .take(
            node(peer),
            limits(usize::MAX),
            journal,
            &MemoryStore::default(),
        )
        .unwrap();
    taken.items.into_iter().map(|(seq, _)| seq).collect()
}

fn flush(journal: &mut Journal) {
    while let Some(Output::Store { id, .. }) = journal.next_batch() {
        journal.stored(id);
    }
}

#[test]
fn nothing_is_sent_before_it_is_durable_and_nothing_twice_at_once() {
    let (mut outbox, mut journal) = (outbox(100), Journal::new());
    let seq = outbox.push(item(), nodes([2]), &mut journal);
    assert_eq!(seqs(&mut outbox, 2, &mut journal), [0_u64; 0]);
    flush(&mut journal);
    assert_eq!(seqs(&mut outbox, 2, &mut journal), [seq]);
    assert_eq!(seqs(&mut outbox, 2, &mut journal), [0_u64; 0]);
    outbox.again(node(2), [seq]);
    assert_eq!(seqs(&mut outbox, 2, &mut journal), [seq]);
}

#[test]
fn what_a_peer_does_not_take_is_set_aside_and_holds_nothing_up() {
    let (mut outbox, mut journal) = (outbox(100), Journal::new());
    let long = Item {
        object: vec![1; 50],
        ..item()
    };
    let long = outbox.push(long, nodes([2]), &mut journal);
    let short = outbox.push(item(), nodes([2]), &mut journal);
    flush(&mut journal);
    let mut take = |outbox: &mut Outbox| {
        let taken = outbox.take(node(2), limits(40), &mut journal, &MemoryStore::default());
        taken.unwrap()
    };
    let taken = take(&mut outbox);
    assert_eq!((taken.items[0].0, taken.too_long), (short, vec![long]));
    assert_eq!(take(&mut outbox), TakenDeltas::default());
    outbox.again(node(2), [long]);
    assert_eq!(take(&mut outbox).too_long, [long]);
}

#[test]
fn an_entry_leaves_with_its_last_acknowledgement_and_counts_it_once() {
    let (mut outbox, mut journal) = (outbox(100), Journal::new());
    let seq = outbox.push(item(), nodes([2, 3]), &mut journal);
    flush(&mut journal);
    assert!(outbox.acknowledge(node(2), seq, &mut journal));
    assert!(!outbox.acknowledge(node(2), seq, &mut journal));
    assert!(!outbox.acknowledge(node(4), seq, &mut journal));
    assert_eq!((outbox.entries.len(), outbox.lag(&node(2)).entries), (1, 0));
    assert!(outbox.acknowledge(node(3), seq, &mut journal));
    assert_eq!((outbox.entries.len(), outbox.bytes), (0, 0));
    assert!(!outbox.holds(&item().key.position()));
    outbox.again(node(3), [seq]);
    assert_eq!(seqs(&mut outbox, 3, &mut journal), [0_u64; 0]);
}

#[test]
fn an_entry_follows_its_replicas_and_waits_when_there_are_none() {
    let (mut outbox, mut journal) = (outbox(100), Journal::new());
    let seq = outbox.push(item(), nodes([2, 3]), &mut journal);
    flush(&mut journal);
    outbox.retarget(|_| BTreeSet::new(), &mut journal);
    assert_eq!(outbox.peers().len(), 2);
    outbox.acknowledge(node(3), seq, &mut journal);
    outbox.vote(seq);
    outbox.retarget(|_| nodes([3, 4]), &mut journal);
    assert_eq!(outbox.entries[&seq].votes, 0, "node 3 would vote twice");
    assert_eq!(outbox.lag(&node(2)), Lag::default());
    assert_eq!(seqs(&mut outbox, 4, &mut journal), [seq]);
    assert!(outbox.acknowledge(node(4), seq, &mut journal));
    assert!(outbox.acknowledge(node(3), seq, &mut journal));
    assert_eq!(outbox.entries.len(), 0);
}

#[test]
fn the_oldest_deltas_beyond_the_limit_are_folded_but_for_those_a_request_waits_for() {
    let (mut outbox, mut journal) = (outbox(1_600), Journal::new());
    for counter in 1..=10 {
        let item = item_of(&format!("a/{}", counter % 3), counter);
        outbox.push(item, nodes([2, 3]), &mut journal);
    }
    flush(&mut journal);
    let is_first = |seq| seq == 1;
    let folded = outbox.fold(node(2), 4, is_first, &mut journal, &MemoryStore::default());
    assert_eq!(folded, Ok(()));
    let left = Lag {
        entries: 4 + 3,
        bytes: outbox.lag(&node(2)).bytes,
        partitions: 0,
    };
    assert_eq!(outbox.lag(&node(2)), left);
    assert_eq!(seqs(&mut outbox, 2, &mut journal), [1, 8, 9, 10]);
    assert_eq!(outbox.lag(&node(3)).entries, 10, "nothing of another peer");
}

#[test]
fn who_keeps_deltas_for_others_is_owed_nothing_until_it_is_a_replica() {
    let (mut outbox, mut journal) = (outbox(1_600), Journal::new());
    for (placed_on, owed) in [(None, 0), (Some(nodes([2, 3])), 1)] {
        let seq = outbox.push(item(), nodes([2]), &mut journal);
        flush(&mut journal);
        outbox.lend(seq, node(3));
        assert_eq!(outbox.lag(&node(3)).entries, 1);
        if let Some(replicas) = placed_on {
            outbox.retarget(|_| replicas.clone(), &mut journal);
        }
        let folded = outbox.fold_entry(node(3), seq, &mut journal, &MemoryStore::default());
        assert_eq!(folded, Ok(()));
        assert_eq!(outbox.lag(&node(3)).entries, owed);
    }
}
