//! Hints: records that an offline replica lacks writes of a key or of a partition.
//!
//! Hints replace deltas in the outbox. The backlog of a peer is thus bounded by the amount of
//! stored data, not by the length of its absence.
//!
//! The *hint of a key* contains dots. When the peer returns, it is sent the present state of these
//! writes from this node's object. For dots that this store draws, the hint covers everything from
//! the first one on, without an end. A key that is written a million times therefore needs only one
//! hint.
//!
//! The *hint of a partition* says that this node and the peer have to sync the partition. If there
//! are too many hints of keys, they are replaced by hints of their partitions, of which there are
//! 4,096. Changes that are made later in such a partition are part of the same sync.
//!
//! A hint is durable in the batch that removes the deltas it replaces. It is deleted only when the
//! peer has all of its writes durably.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::{CausalContext, Limits, ReplicaId};
use meshwork_dht::{Partition, Partitions, Position};
use meshwork_membership::{NodeId, Time};

use crate::io::journal::Journal;
use crate::partitions::PartitionSet;
use crate::records;
use crate::records::HintRecord;
use crate::store::Space;

/// The hints for all peers.
#[derive(Debug)]
pub(super) struct Hints {
    pub(super) own: ReplicaId,
    keys_max: usize,
    peers: BTreeMap<NodeId, Owed>,
    /// The number of the latest hint. It tells which hints were added after a delivery or a sync
    /// began, and are thus not part of it.
    last: u64,
}

/// The hints for one peer.
#[derive(Debug, Default)]
struct Owed {
    keys: BTreeMap<Position, KeyHint>,
    /// Keys whose hints are not in transit.
    ready: BTreeSet<Position>,
    /// The partitions with a hint, each with the number of its latest hint.
    partitions: BTreeMap<Partition, u64>,
    /// When the oldest write was queued, or `None` if that was in an earlier run. Hints are not
    /// delivered in the order of their age, so the time stays until the last of them is gone.
    since: Option<Time>,
}

#[derive(Debug, Default)]
struct KeyHint {
    dots: CausalContext,
    marked: u64,
}

/// The hint of a key, on its way to a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TakenHint {
    pub(super) position: Position,
    /// The writes that the peer lacks.
    pub(super) dots: CausalContext,
    /// The number of the hint when it was taken. Further writes may be added while it is in
    /// transit.
    pub(super) marked: u64,
}

impl Hints {
    /// Creates an empty set of hints. `own` is the replica id of this store, and each peer may have
    /// hints for up to `keys_max` keys.
    pub(super) const fn new(own: ReplicaId, keys_max: usize) -> Self {
        Self {
            own,
            keys_max,
            peers: BTreeMap::new(),
            last: 0,
        }
    }

    /// Restores a hint from a record of an earlier run. Returns whether the record was a hint.
    pub(super) fn restore(&mut self, key: &[u8], value: &[u8]) -> bool {
        let Some((peer, position)) = parse_key(key) else {
            return false;
        };
        let owed = self.peers.entry(peer).or_default();
        let Some(position) = position else {
            let set = records::decode::<PartitionSet>(value);
            let partitions = set.map(|set| set.first_half()).unwrap_or_default();
            let marked = partitions.into_iter().map(|partition| (partition, 0));
            owed.partitions.extend(marked);
            return true;
        };
        let record = records::decode::<HintRecord>(value).ok();
        let dots = record.and_then(|hint| CausalContext::decode(&hint.dots, &Limits::LOCAL).ok());
        if let Some(dots) = dots {
            owed.keys.insert(position, KeyHint { dots, marked: 0 });
            owed.ready.insert(position);
        }
        true
    }

    /// Records when the writes of the next hint for `peer` were queued.
    pub(super) fn date(&mut self, peer: NodeId, queued: Option<Time>) {
        let owed = self.peers.entry(peer).or_default();
        if owed.is_empty() || queued < owed.since {
            owed.since = queued;
        }
    }

    /// The peers with hints, each with the time of its oldest write.
    pub(super) fn oldest(&self) -> impl Iterator<Item = (NodeId, Option<Time>)> {
        let peers = self.peers.iter().filter(|(_, owed)| !owed.is_empty());
        peers.map(|(peer, owed)| (*peer, owed.since))
    }

    /// Records that `peer` lacks these writes of a key.
    pub(super) fn owe(
        &mut self,
        peer: NodeId,
        position: Position,
        dots: &CausalContext,
        journal: &mut Journal,
    ) {
        if self.owes_partition(peer, position.partition()) {
            return;
        }
        self.last += 1;
        let owed = self.peers.entry(peer).or_default();
        if owed.keys.len() >= self.keys_max && !owed.keys.contains_key(&position) {
            return self.owe_partition(peer, position.partition(), journal);
        }
        let key = owed.keys.entry(position).or_insert_with(|| {
            owed.ready.insert(position);
            KeyHint::default()
        });
        key.marked = self.last;
        if !key.dots.is_superset(dots) {
            key.dots.join(dots);
            let own = dots.runs().find(|(replica, _)| *replica == self.own);
            if let Some((own, run)) = own {
                key.dots.insert_run(own, *run.start()..=u64::MAX);
            }
            let record = HintRecord {
                dots: key.dots.encode(),
            };
            let value = records::encode(&record);
            journal.put(Space::Outbox, record_key(&peer, Some(&position)), value);
        }
    }

    /// Whether there is a hint to sync a partition with `peer`. If so, the hint is renewed, so that
    /// it also covers every write that the peer lacks by now.
    pub(super) fn owes_partition(&mut self, peer: NodeId, partition: Partition) -> bool {
        let owed = self.peers.get_mut(&peer);
        let marked = owed.and_then(|owed| owed.partitions.get_mut(&partition));
        let Some(marked) = marked else {
            return false;
        };
        self.last += 1;
        *marked = self.last;
        true
    }

    /// Records that a partition has to be synced with `peer`.
    pub(super) fn owe_partition(
        &mut self,
        peer: NodeId,
        partition: Partition,
        journal: &mut Journal,
    ) {
        if self.owes_partition(peer, partition) {
            return;
        }
        self.last += 1;
        let owed = self.peers.entry(peer).or_default();
        let within = partition.first()..=partition.last();
        let keys: Vec<Position> = owed.keys.range(within).map(|(key, _)| *key).collect();
        for position in keys {
            owed.remove(&peer, &position, journal);
        }
        owed.partitions.insert(partition, self.last);
        owed.record_partitions(&peer, journal);
    }

    /// Takes the next hint of a key for `peer`, which is in transit from then on.
    pub(super) fn take(&mut self, peer: NodeId) -> Option<TakenHint> {
        let owed = self.peers.get_mut(&peer)?;
        let position = owed.ready.pop_first()?;
        let key = owed.keys.get(&position)?;
        Some(TakenHint {
            position,
            dots: key.dots.clone(),
            marked: key.marked,
        })
    }

    /// Takes the hint of the same key for another peer, if `sent` covers it. Returns its number.
    pub(super) fn take_covered(&mut self, peer: NodeId, sent: &TakenHint) -> Option<u64> {
        let owed = self.peers.get_mut(&peer)?;
        let key = owed.keys.get(&sent.position)?;
        (sent.dots.is_superset(&key.dots) && owed.ready.remove(&sent.position))
            .then_some(key.marked)
    }

    /// Handles the acknowledgement of a hint by `peer`. If further writes were added meanwhile, the
    /// key waits again.
    pub(super) fn delivered(
        &mut self,
        peer: NodeId,
        position: &Position,
        marked: u64,
        journal: &mut Journal,
    ) {
        let Some(owed) = self.peers.get_mut(&peer) else {
            return;
        };
        match owed.keys.get(position) {
            Some(key) if key.marked == marked => owed.remove(&peer, position, journal),
            Some(_) => drop(owed.ready.insert(*position)),
            None => {}
        }
        self.peers.retain(|_, owed| !owed.is_empty());
    }

    /// Whether further writes were added since this hint was taken.
    pub(super) fn has_more(&self, peer: NodeId, position: &Position, marked: u64) -> bool {
        let owed = self.peers.get(&peer);
        let key = owed.and_then(|owed| owed.keys.get(position));
        key.is_some_and(|key| key.marked != marked)
    }

    /// Returns a hint that did not reach `peer` to the waiting ones.
    pub(super) fn again(&mut self, peer: NodeId, position: Position) {
        if let Some(owed) = self.peers.get_mut(&peer)
            && owed.keys.contains_key(&position)
        {
            owed.ready.insert(position);
        }
    }

    /// The partitions that have to be synced with `peer`.
    pub(super) fn partitions(&self, peer: NodeId) -> impl Iterator<Item = Partition> + '_ {
        let owed = self.peers.get(&peer).into_iter();
        owed.flat_map(|owed| owed.partitions.keys().copied())
    }

    /// The number of the latest hint, for [`Hints::compared`].
    pub(super) const fn last(&self) -> u64 {
        self.last
    }

    /// Handles a complete sync with `peer` that began after the hint `last`. Returns whether the
    /// partition needs no further sync.
    pub(super) fn compared(
        &mut self,
        peer: NodeId,
        partition: Partition,
        last: u64,
        journal: &mut Journal,
    ) -> bool {
        let Some(owed) = self.peers.get_mut(&peer) else {
            return true;
        };
        match owed.partitions.get(&partition) {
            None => return true,
            Some(marked) if *marked > last => return false,
            Some(_) => {}
        }
        owed.partitions.remove(&partition);
        owed.record_partitions(&peer, journal);
        self.peers.retain(|_, owed| !owed.is_empty());
        true
    }

    /// Moves hints to the present replicas of their partitions. If a partition has no other
    /// replicas at the moment, its hints wait for the previous ones.
    pub(super) fn retarget(
        &mut self,
        replicas: impl Fn(Partition) -> BTreeSet<NodeId>,
        journal: &mut Journal,
    ) {
        for peer in self.peers.keys().copied().collect::<Vec<_>>() {
            let Some(owed) = self.peers.get_mut(&peer) else {
                continue;
            };
            let keys = owed.keys.keys().map(|position| position.partition());
            let marked: Partitions = keys.chain(owed.partitions.keys().copied()).collect();
            let moved = marked.into_iter().filter_map(|partition| {
                let now = replicas(partition);
                (!now.is_empty() && !now.contains(&peer)).then_some((partition, now))
            });
            for (partition, now) in moved.collect::<Vec<_>>() {
                self.pass_on(peer, partition, &now, journal);
            }
        }
        self.peers.retain(|_, owed| !owed.is_empty());
    }

    fn pass_on(
        &mut self,
        peer: NodeId,
        partition: Partition,
        to: &BTreeSet<NodeId>,
        journal: &mut Journal,
    ) {
        let Some(owed) = self.peers.get_mut(&peer) else {
            return;
        };
        let compare = owed.partitions.remove(&partition).is_some();
        if compare {
            owed.record_partitions(&peer, journal);
        }
        let within = partition.first()..=partition.last();
        let keys = owed.keys.range(within);
        let keys: Vec<(Position, CausalContext)> =
            keys.map(|(at, key)| (*at, key.dots.clone())).collect();
        for (position, _) in &keys {
            owed.remove(&peer, position, journal);
        }
        let since = owed.since;
        for heir in to {
            self.date(*heir, since);
            if compare {
                self.owe_partition(*heir, partition, journal);
            }
            for (position, dots) in &keys {
                self.owe(*heir, *position, dots, journal);
            }
        }
    }

    /// Whether any peer lacks writes of a key.
    pub(super) fn holds(&self, position: &Position) -> bool {
        self.peers_at(*position).next().is_some()
    }

    /// The peers that have a hint for a key, or for its partition.
    pub(super) fn peers_at(&self, position: Position) -> impl Iterator<Item = NodeId> {
        let partition = position.partition();
        let peers = self.peers.iter().filter(move |(_, owed)| {
            owed.keys.contains_key(&position) || owed.partitions.contains_key(&partition)
        });
        peers.map(|(peer, _)| *peer)
    }

    /// The numbers of keys and of partitions with a hint for `peer`.
    pub(super) fn len_of(&self, peer: &NodeId) -> (u64, u64) {
        let owed = self.peers.get(peer);
        owed.map_or((0, 0), |owed| {
            (owed.keys.len() as u64, owed.partitions.len() as u64)
        })
    }

    /// All keys with a hint, each with the peer that lacks writes of it.
    pub(super) fn all_keys(&self) -> impl Iterator<Item = (NodeId, Position)> + '_ {
        let peers = self.peers.iter();
        peers.flat_map(|(peer, owed)| owed.keys.keys().map(|position| (*peer, *position)))
    }

    /// The keys of which `peer` lacks writes.
    pub(super) fn positions_for(&self, peer: &NodeId) -> impl Iterator<Item = Position> + '_ {
        let owed = self.peers.get(peer).into_iter();
        owed.flat_map(|owed| owed.keys.keys().copied())
    }

    /// All partitions with a hint, each with the peer with which it has to be synced.
    pub(super) fn all_partitions(&self) -> impl Iterator<Item = (NodeId, Partition)> + '_ {
        let peers = self.peers.iter();
        peers.flat_map(|(peer, owed)| owed.partitions.keys().map(|partition| (*peer, *partition)))
    }

    /// All peers for which there are hints.
    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.keys().copied()
    }
}

impl Owed {
    fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.partitions.is_empty()
    }

    fn remove(&mut self, peer: &NodeId, position: &Position, journal: &mut Journal) {
        self.ready.remove(position);
        if self.keys.remove(position).is_some() {
            journal.delete(Space::Outbox, record_key(peer, Some(position)));
        }
    }

    fn record_partitions(&self, peer: &NodeId, journal: &mut Journal) {
        let key = record_key(peer, None);
        if self.partitions.is_empty() {
            journal.delete(Space::Outbox, key);
        } else {
            let partitions: Partitions = self.partitions.keys().copied().collect();
            let value = records::encode(&PartitionSet::of(&partitions));
            journal.put(Space::Outbox, key, value);
        }
    }
}

/// The key of a hint's record: the peer, followed by the position if it is the hint of a key.
/// Records of deltas have shorter keys.
pub(crate) fn record_key(peer: &NodeId, position: Option<&Position>) -> Vec<u8> {
    let position = position.map_or(&[][..], |position| position.as_bytes());
    [peer.as_bytes(), position].concat()
}

fn parse_key(key: &[u8]) -> Option<(NodeId, Option<Position>)> {
    let (peer, rest) = key.split_first_chunk::<32>()?;
    let position = match rest {
        [] => None,
        rest => Some(Position::from_bytes(rest.try_into().ok()?)),
    };
    Some((NodeId::from_bytes(*peer), position))
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::Dot;

    use super::*;

    const OWN: ReplicaId = ReplicaId::from_bytes([1; 8]);

    fn node(n: u8) -> NodeId {
        NodeId::from_bytes([n; 32])
    }

    /// The `n`th key of a partition.
    fn position(partition: u16, n: u8) -> Position {
        let mut bytes = *Partition::new(partition).unwrap().first().as_bytes();
        bytes[31] = n;
        Position::from_bytes(bytes)
    }

    fn dots(replica: ReplicaId, counters: impl IntoIterator<Item = u64>) -> CausalContext {
        CausalContext::from_dots(
            counters
                .into_iter()
                .map(|counter| Dot::new(replica, counter)),
        )
    }

    /// The number of changes in the journal's next batch.
    fn written(journal: &mut Journal) -> usize {
        match journal.next_batch() {
            Some(crate::output::Output::Store { id, batch }) => {
                journal.stored(id);
                batch.changes.len()
            }
            _ => 0,
        }
    }

    #[test]
    fn a_key_that_this_store_writes_again_and_again_is_marked_once() {
        let (mut hints, mut journal) = (Hints::new(OWN, 10), Journal::new());
        hints.owe(node(2), position(0, 1), &dots(OWN, [7]), &mut journal);
        assert_eq!(written(&mut journal), 1);
        for counter in 8..1_000 {
            hints.owe(node(2), position(0, 1), &dots(OWN, [counter]), &mut journal);
        }
        assert_eq!(written(&mut journal), 0);
        let other = ReplicaId::from_bytes([2; 8]);
        hints.owe(node(2), position(0, 1), &dots(other, [3]), &mut journal);
        assert_eq!(written(&mut journal), 1);
        let hint = hints.take(node(2)).unwrap();
        assert!(hint.dots.contains(Dot::new(OWN, 5_000)) && !hint.dots.contains(Dot::new(OWN, 6)));
        assert!(hint.dots.contains(Dot::new(other, 3)) && !hint.dots.contains(Dot::new(other, 4)));
    }

    #[test]
    fn what_is_marked_while_a_key_is_under_way_is_sent_too() {
        let (mut hints, mut journal) = (Hints::new(OWN, 10), Journal::new());
        hints.owe(node(2), position(0, 1), &dots(OWN, [7]), &mut journal);
        let first = hints.take(node(2)).unwrap();
        assert_eq!(hints.take(node(2)), None);
        hints.owe(node(2), position(0, 1), &dots(OWN, [8]), &mut journal);
        hints.delivered(node(2), &first.position, first.marked, &mut journal);
        let second = hints.take(node(2)).unwrap();
        hints.again(node(2), second.position);
        let second = hints.take(node(2)).unwrap();
        hints.delivered(node(2), &second.position, second.marked, &mut journal);
        assert_eq!((hints.len_of(&node(2)), hints.peers().count()), ((0, 0), 0));
    }

    #[test]
    fn too_many_keys_become_their_partitions_and_all_is_there_after_a_restart() {
        let (mut hints, mut journal) = (Hints::new(OWN, 4), Journal::new());
        for n in 0..200 {
            let at = position(u16::from(n % 8), n);
            hints.owe(node(2), at, &dots(OWN, [u64::from(n) + 1]), &mut journal);
        }
        let (keys, partitions) = hints.len_of(&node(2));
        assert!(keys <= 4 && partitions >= 4, "{keys} and {partitions}");
        assert!((0..200).all(|n| hints.holds(&position(u16::from(n % 8), n))));
        let mut again = Hints::new(OWN, 4);
        let Some(crate::output::Output::Store { batch, .. }) = journal.next_batch() else {
            panic!("nothing is durable");
        };
        let mut records = BTreeMap::new();
        for change in batch.changes.iter().cloned() {
            match change {
                crate::store::Change::Put { key, value, .. } => records.insert(key, value),
                crate::store::Change::Delete { key, .. } => records.remove(&key),
            };
        }
        assert!(records.iter().all(|(key, value)| again.restore(key, value)));
        assert_eq!(again.len_of(&node(2)), (keys, partitions));
    }

    #[test]
    fn a_comparison_settles_only_what_was_marked_before_it() {
        let (mut hints, mut journal) = (Hints::new(OWN, 0), Journal::new());
        let partition = Partition::new(3).unwrap();
        hints.owe(node(2), position(3, 1), &dots(OWN, [1]), &mut journal);
        assert_eq!(hints.partitions(node(2)).collect::<Vec<_>>(), [partition]);
        let begun = hints.last();
        hints.owe(node(2), position(3, 2), &dots(OWN, [2]), &mut journal);
        assert!(!hints.compared(node(2), partition, begun, &mut journal));
        let begun = hints.last();
        assert!(hints.compared(node(2), partition, begun, &mut journal));
        assert!(!hints.holds(&position(3, 1)));
    }

    #[test]
    fn marks_follow_their_partition_and_wait_when_there_is_nobody() {
        let (mut hints, mut journal) = (Hints::new(OWN, 1), Journal::new());
        hints.owe(node(2), position(0, 1), &dots(OWN, [1]), &mut journal);
        hints.owe(node(2), position(1, 1), &dots(OWN, [2]), &mut journal);
        hints.retarget(|_| BTreeSet::new(), &mut journal);
        assert_eq!(hints.len_of(&node(2)), (1, 1));
        hints.retarget(|_| [node(3), node(4)].into(), &mut journal);
        assert_eq!(hints.len_of(&node(2)), (0, 0));
        assert_eq!(hints.len_of(&node(3)), (1, 1));
        assert_eq!(hints.len_of(&node(4)), (1, 1));
    }
}
