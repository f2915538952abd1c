//! The outbox: the durable queue of deltas that peers have not acknowledged.
//!
//! One record holds a delta and all peers that lack it. It is deleted when the last of them has
//! acknowledged the delta. Earlier acknowledgements are kept only in memory. After a restart the
//! delta is thus sent to all of these peers again, which changes nothing (invariant 4). Writing
//! offline, hinted handoff and retries all use this queue.
//!
//! The number of single deltas is limited for each peer, with a lower limit while the peer is
//! offline. Older deltas are folded into hints ([`Hints`]), which say that the peer lacks writes of
//! a key or of a partition, and contain no data. The backlog is thus bounded by the amount of
//! stored data, not by the length of an absence.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::{CausalContext, Limits, Object, ReplicaId};
use meshwork_dht::{Partition, Partitions, Position};
use meshwork_membership::planted::{Bug, planted};
use meshwork_membership::{NodeId, Time};

use crate::config::Config;
use crate::delivery::hints::Hints;
use crate::io::journal::Journal;
use crate::key::Key;
use crate::message::{Item, SHORT_BYTES_MAX};
use crate::records;
use crate::records::OutboxRecord;
use crate::store::{ReadStore, Space, Store, all_slots};

/// The queue, ordered by sequence numbers. Each peer is sent its oldest entries first.
#[derive(Debug)]
pub(super) struct Outbox {
    entries: BTreeMap<u64, OutboxEntry>,
    queues: BTreeMap<NodeId, Queue>,
    /// The sequence numbers of the entries, ordered by the positions of their keys.
    by_position: BTreeSet<(Position, u64)>,
    /// Short entries for which a request waits.
    pub(super) urgent: BTreeSet<u64>,
    next_seq: u64,
    first_unstored: u64,
    cached_bytes: usize,
    cache_bytes_max: usize,
    bytes: u64,
    /// The hints that have replaced older deltas.
    pub(super) hints: Hints,
}

#[derive(Debug)]
struct OutboxEntry {
    position: Position,
    waiting: Vec<NodeId>,
    /// Peers that received the delta in a hinted handoff, and are not replicas.
    lent: Vec<NodeId>,
    /// The number of replicas that have acknowledged the delta since this node was started.
    votes: usize,
    /// The batch that makes the delta durable.
    batch: u64,
    /// Whether the delta may be sent before it is durable.
    is_early: bool,
    /// When the delta was queued, or `None` if that was in an earlier run.
    queued: Option<Time>,
    bytes: usize,
    item: Option<Item>,
}

/// A delta that at least one peer lacks.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitingDelta<'a> {
    pub(super) position: Position,
    /// The key, if it is in memory.
    pub(super) key: Option<&'a Key>,
    pub(super) waiting: &'a [NodeId],
    /// The number of replicas that are known to have the delta, not counting this node.
    pub(super) votes: usize,
    pub(super) bytes: u64,
}

/// The limits for the next push to a peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct PushLimits<'a> {
    /// The size of all entries together. A longer entry is taken alone.
    pub(super) bytes_max: usize,
    /// Longer entries are set aside.
    pub(super) item_bytes_max: usize,
    /// The partitions in which entries with reserved dots need not be durable.
    pub(super) early: Option<&'a Partitions>,
    /// The first entry that has to wait for a later push.
    pub(super) deferred: Option<u64>,
    pub(super) only_urgent: bool,
}

/// The next deltas for a peer.
#[derive(Debug, Default, PartialEq)]
pub(super) struct TakenDeltas {
    pub(super) items: Vec<(u64, Item)>,
    /// Entries that are too long for the peer's release. They are no longer ready.
    pub(super) too_long: Vec<u64>,
}

/// The entries that wait for one peer.
#[derive(Debug, Default)]
struct Queue {
    /// Entries that are not in transit.
    ready: BTreeSet<u64>,
    bytes: u64,
    entries: u64,
    /// The place up to which the entries were examined for folding.
    folded: u64,
}

/// The size of the backlog for a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// The number of deltas and of hints for keys.
    pub entries: u64,
    /// The encoded size of the deltas in bytes.
    pub bytes: u64,
    /// The number of partitions that have to be synced, because there were too many hints for keys.
    pub partitions: u64,
}

/// Maximum number of deltas that are folded at a time, so that a long queue does not block other
/// work.
const FOLDED_AT_ONCE: usize = 64;

/// The queue of an offline peer may have only this fraction, one in `AWAY_PART`, of the deltas of a
/// connected one. Its hints for keys have the same limit.
pub(super) const AWAY_PART: usize = 16;

/// The factor by which the deltas for one peer may exceed the memory for all deltas. They are also
/// on disk.
const BYTES_FACTOR: usize = 16;

impl Outbox {
    /// Creates an empty queue. `own` is the replica id of this store.
    pub(super) fn new(own: ReplicaId, config: &Config) -> Self {
        Self {
            entries: BTreeMap::new(),
            queues: BTreeMap::new(),
            by_position: BTreeSet::new(),
            urgent: BTreeSet::new(),
            next_seq: 1,
            first_unstored: 1,
            cached_bytes: 0,
            cache_bytes_max: config.outbox_cache_bytes,
            bytes: 0,
            hints: Hints::new(own, config.outbox_entries_max / AWAY_PART),
        }
    }

    /// Reads the queue of an earlier run. Returns the number of damaged entries, which are skipped.
    /// The object contains their writes, too, so that anti-entropy brings these to the replicas.
    pub(super) fn restore(&mut self, store: &dyn Store) -> Result<u64, ReadStore> {
        let mut damaged = 0;
        for slot in all_slots(store, Space::Outbox, &[], 1_000) {
            let (key, value) = slot?;
            let is_hint = |value: &Vec<u8>| self.hints.restore(&key, value);
            if value.as_ref().is_some_and(is_hint) {
                continue;
            }
            let seq = <[u8; 8]>::try_from(key.as_slice()).map(u64::from_be_bytes);
            let record = value.and_then(|value| records::decode::<OutboxRecord>(&value).ok());
            match (seq, record) {
                (Ok(seq), Some(record)) => {
                    self.next_seq = self.next_seq.max(seq.saturating_add(1));
                    self.insert(seq, record, 0);
                }
                _ => damaged += 1,
            }
        }
        Ok(damaged)
    }

    /// Queues a delta for the peers in `waiting`. It becomes durable with the journal's open batch.
    /// Returns its sequence number.
    pub(super) fn push(
        &mut self,
        item: Item,
        waiting: BTreeSet<NodeId>,
        journal: &mut Journal,
    ) -> u64 {
        let seq = self.next_seq;
        self.next_seq += 1;
        let record = OutboxRecord {
            key: item.key,
            delta: item.object,
            waiting: waiting.into_iter().collect(),
        };
        let batch = journal.put(
            Space::Outbox,
            seq.to_be_bytes().to_vec(),
            records::encode(&record),
        );
        self.insert(seq, record, batch);
        seq
    }

    fn insert(&mut self, seq: u64, record: OutboxRecord, batch: u64) {
        let (key, object, mut waiting) = (record.key, record.delta, record.waiting);
        waiting.sort_unstable();
        waiting.dedup();
        let item = Item { key, object };
        let position = item.key.position();
        let bytes = item.bytes();
        for peer in &waiting {
            self.queues.entry(*peer).or_default().add(seq, bytes);
        }
        self.by_position.insert((position, seq));
        self.bytes += bytes as u64;
        // A delta that is not durable yet can only be sent from memory.
        let cached = batch != 0 || self.cached_bytes + bytes <= self.cache_bytes_max;
        self.cached_bytes += if cached { bytes } else { 0 };
        let item = cached.then_some(item);
        self.entries.insert(
            seq,
            OutboxEntry {
                position,
                waiting,
                lent: Vec::new(),
                votes: 0,
                batch,
                is_early: false,
                queued: None,
                bytes,
                item,
            },
        );
    }

    /// Handles a batch that has become durable. If memory is short, its deltas are dropped from
    /// memory, because older ones are sent first.
    pub(super) fn stored(&mut self, journal: &Journal) {
        for (seq, entry) in self.entries.range_mut(self.first_unstored..) {
            if !journal.is_durable(entry.batch) {
                break;
            }
            self.first_unstored = seq + 1;
            if self.cached_bytes > self.cache_bytes_max && entry.item.take().is_some() {
                self.cached_bytes -= entry.bytes;
            }
        }
    }

    /// Takes the next durable entries for `peer`, which are in transit from then on.
    pub(super) fn take(
        &mut self,
        peer: NodeId,
        limits: PushLimits<'_>,
        journal: &mut Journal,
        store: &dyn Store,
    ) -> Result<TakenDeltas, ReadStore> {
        let mut taken = TakenDeltas::default();
        let mut bytes = 0;
        while let Some(queue) = self.queues.get_mut(&peer) {
            let is_due = |seq: &u64| limits.deferred.is_none_or(|deferred| *seq < deferred);
            let next = match limits.only_urgent {
                true => self.urgent.intersection(&queue.ready).next(),
                false => queue.ready.first(),
            };
            let Some(seq) = next.copied().filter(is_due) else {
                break;
            };
            let entry = self
                .entries
                .get(&seq)
                .expect("a queue names only entries that exist");
            let partition = entry.position.partition();
            let is_early = entry.is_early && limits.early.is_some_and(|it| it.contains(partition));
            // Planted bug: a peer learns of a dot that is lost here in a crash. It then ignores the
            // write that receives the same dot later.
            let leaves =
                is_early || journal.is_durable(entry.batch) || planted(Bug::SendBeforeDurable);
            let too_long = entry.bytes > limits.item_bytes_max;
            let fits = taken.items.is_empty() || bytes + entry.bytes <= limits.bytes_max;
            if !leaves || !(fits || too_long) {
                break;
            }
            queue.ready.remove(&seq);
            if too_long {
                taken.too_long.push(seq);
                continue;
            }
            let item = match &entry.item {
                Some(item) => Some(item.clone()),
                None => read_item(store, seq)?,
            };
            match item {
                Some(item) => {
                    bytes += entry.bytes;
                    taken.items.push((seq, item));
                }
                None => {
                    self.fold_entry(peer, seq, journal, store)?;
                }
            }
        }
        Ok(taken)
    }

    /// Takes an entry that a forwarder brings to the replica `peer`, if it is durable and ready.
    pub(super) fn take_forwarded(&mut self, peer: NodeId, seq: u64, journal: &Journal) -> bool {
        let (entry, queue) = (self.entries.get(&seq), self.queues.get_mut(&peer));
        entry.is_some_and(|it| journal.is_durable(it.batch) && !it.lent.contains(&peer))
            && queue.is_some_and(|queue| queue.ready.remove(&seq))
    }

    /// Lets an entry overtake the others if it is short.
    pub(super) fn hurry(&mut self, seq: u64) {
        if self
            .entries
            .get(&seq)
            .is_some_and(|it| it.bytes <= SHORT_BYTES_MAX)
        {
            self.urgent.insert(seq);
        }
    }

    /// Folds the oldest deltas for `peer`, a limited number at a time, while there are more than
    /// allowed. Deltas for which a request waits, according to `awaited`, are not folded.
    pub(super) fn fold(
        &mut self,
        peer: NodeId,
        entries_max: usize,
        awaited: impl Fn(u64) -> bool,
        journal: &mut Journal,
        store: &dyn Store,
    ) -> Result<(), ReadStore> {
        let bytes_max = BYTES_FACTOR as u64 * self.cache_bytes_max as u64;
        for _ in 0..FOLDED_AT_ONCE {
            let queue = self.queues.get_mut(&peer);
            let Some(queue) =
                queue.filter(|q| q.entries > entries_max as u64 || q.bytes > bytes_max)
            else {
                return Ok(());
            };
            let Some(seq) = queue.ready.range(queue.folded..).next().copied() else {
                queue.folded = 0;
                return Ok(());
            };
            queue.folded = seq + 1;
            if !awaited(seq) {
                self.fold_entry(peer, seq, journal, store)?;
            }
        }
        Ok(())
    }

    /// Folds the deltas of a key that contain values, for all peers.
    pub(super) fn fold_values(
        &mut self,
        position: Position,
        journal: &mut Journal,
        store: &dyn Store,
    ) -> Result<(), ReadStore> {
        let is_deletion = |item: &Item| {
            Object::decode(&item.object, &Limits::LOCAL).is_ok_and(|it| !it.has_value())
        };
        for seq in Vec::from_iter(self.seqs_at(position)) {
            let entry = self
                .entries
                .get(&seq)
                .filter(|it| !it.item.as_ref().is_some_and(is_deletion));
            for peer in entry.map(|it| it.waiting.clone()).unwrap_or_default() {
                self.fold_entry(peer, seq, journal, store)?;
            }
        }
        Ok(())
    }

    /// Drops the deltas of a key. The caller adds hints instead.
    pub(super) fn drop_key(&mut self, position: Position, journal: &mut Journal) {
        for seq in Vec::from_iter(self.seqs_at(position)) {
            for peer in self
                .waiting(seq)
                .map(|it| it.1.to_vec())
                .unwrap_or_default()
            {
                self.acknowledge(peer, seq, journal);
            }
        }
    }

    /// Replaces an entry by a hint for `peer`. A node that was to hold the delta in a hinted
    /// handoff gets no hint.
    fn fold_entry(
        &mut self,
        peer: NodeId,
        seq: u64,
        journal: &mut Journal,
        store: &dyn Store,
    ) -> Result<(), ReadStore> {
        let Some(entry) = self.entries.get(&seq) else {
            return Ok(());
        };
        let (position, partition) = (entry.position, entry.position.partition());
        let is_owed = !entry.lent.contains(&peer);
        if is_owed && !self.hints.owes_partition(peer, partition) {
            let dots = match &entry.item {
                Some(item) => dots_of(item),
                None => read_item(store, seq)?.as_ref().and_then(dots_of),
            };
            self.hints.date(peer, entry.queued);
            match dots {
                Some(dots) => self.hints.owe(peer, position, &dots, journal),
                // The delta is damaged, but the object contains its writes.
                None => self.hints.owe_partition(peer, partition, journal),
            }
        }
        self.acknowledge(peer, seq, journal);
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The numbers of all entries, oldest first.
    pub(super) fn seqs(&self) -> Vec<u64> {
        self.entries.keys().copied().collect()
    }

    /// The entries that wait for `peer` and are not in transit.
    pub(super) fn seqs_for(&self, peer: NodeId) -> Vec<u64> {
        let queue = self.queues.get(&peer);
        queue.map_or_else(Vec::new, |queue| queue.ready.iter().copied().collect())
    }

    /// The peers for which an entry waits, and the partition of its key.
    pub(super) fn waiting(&self, seq: u64) -> Option<(Partition, &[NodeId])> {
        let entry = self.entries.get(&seq)?;
        Some((entry.position.partition(), &entry.waiting))
    }

    /// Queues an entry for a node that is to hold it in a hinted handoff. This happens only once
    /// for each node.
    pub(super) fn lend(&mut self, seq: u64, peer: NodeId) {
        if let Some(entry) = self.entries.get_mut(&seq)
            && !entry.waiting.contains(&peer)
            && !entry.lent.contains(&peer)
        {
            entry.waiting.push(peer);
            entry.lent.push(peer);
            let queue = self.queues.entry(peer).or_default();
            queue.add(seq, entry.bytes);
        }
    }

    /// Ends the hinted handoff of an entry to a node that has left before it received the entry.
    pub(super) fn call_back(&mut self, seq: u64, peer: NodeId, journal: &mut Journal) {
        if let Some(entry) = self.entries.get_mut(&seq) {
            entry.lent.retain(|lent| *lent != peer);
        }
        self.acknowledge(peer, seq, journal);
    }

    /// Counts the acknowledgement of an entry by a replica.
    pub(super) fn vote(&mut self, seq: u64) {
        if let Some(entry) = self.entries.get_mut(&seq) {
            entry.votes += 1;
        }
    }

    /// All deltas that wait for peers.
    pub(super) fn waiting_all(&self) -> impl Iterator<Item = WaitingDelta<'_>> {
        self.entries.values().map(OutboxEntry::as_waiting)
    }

    /// The deltas of one key that wait for peers.
    pub(super) fn waiting_at(&self, position: Position) -> impl Iterator<Item = WaitingDelta<'_>> {
        let entries = self.seqs_at(position);
        let entries = entries.filter_map(|seq| self.entries.get(&seq));
        entries.map(OutboxEntry::as_waiting)
    }

    /// The entries of one key or of all keys, the latest first.
    pub(super) fn latest(&self, position: Option<Position>) -> impl Iterator<Item = u64> {
        let all = position.is_none().then(|| self.entries.keys().copied());
        let of_key = position.into_iter().flat_map(|it| self.seqs_at(it));
        all.into_iter().flatten().chain(of_key).rev()
    }

    /// The delta of an entry.
    pub(super) fn delta(&self, seq: u64) -> Option<WaitingDelta<'_>> {
        self.entries.get(&seq).map(OutboxEntry::as_waiting)
    }

    fn seqs_at(&self, position: Position) -> impl DoubleEndedIterator<Item = u64> {
        let of_key = self.by_position.range((position, 0)..=(position, u64::MAX));
        of_key.map(|(_, seq)| *seq)
    }

    /// The position of an entry's key.
    pub(super) fn position_of(&self, seq: u64) -> Option<Position> {
        self.entries.get(&seq).map(|entry| entry.position)
    }

    /// Handles the acknowledgement of an entry by `peer`. Returns whether the entry was still
    /// waiting for this peer.
    pub(super) fn acknowledge(&mut self, peer: NodeId, seq: u64, journal: &mut Journal) -> bool {
        let Some(entry) = self.entries.get_mut(&seq) else {
            return false;
        };
        let Some(at) = entry.waiting.iter().position(|waiting| *waiting == peer) else {
            return false;
        };
        entry.waiting.remove(at);
        if let Some(queue) = self.queues.get_mut(&peer) {
            queue.remove(seq, entry.bytes);
        }
        if entry.waiting.is_empty() {
            self.remove(seq, journal);
        }
        true
    }

    /// Queues entries again that were sent to `peer` and not acknowledged.
    pub(super) fn again(&mut self, peer: NodeId, seqs: impl IntoIterator<Item = u64>) {
        let Some(queue) = self.queues.get_mut(&peer) else {
            return;
        };
        for seq in seqs {
            if self
                .entries
                .get(&seq)
                .is_some_and(|entry| entry.waiting.contains(&peer))
            {
                queue.ready.insert(seq);
            }
        }
    }

    /// Moves entries to the present replicas of their partitions. `replicas` returns these, without
    /// this node.
    pub(super) fn retarget(
        &mut self,
        replicas: impl Fn(Partition) -> BTreeSet<NodeId>,
        journal: &mut Journal,
    ) {
        self.hints.retarget(&replicas, journal);
        let seqs: Vec<u64> = self.entries.keys().copied().collect();
        for seq in seqs {
            let Some(entry) = self.entries.get_mut(&seq) else {
                continue;
            };
            let now = replicas(entry.position.partition());
            // A node that held the delta in a hinted handoff, and has become a replica, needs the
            // delta as a replica.
            entry.lent.retain(|peer| !now.contains(peer));
            let waiting = entry.waiting.iter().copied();
            let gone: Vec<NodeId> = waiting.filter(|peer| !now.contains(peer)).collect();
            // If there is no other replica at the moment, the entry waits for the previous ones.
            if gone.is_empty() || now.is_empty() {
                continue;
            }
            entry.waiting.retain(|peer| now.contains(peer));
            for peer in gone {
                if let Some(queue) = self.queues.get_mut(&peer) {
                    queue.remove(seq, entry.bytes);
                }
            }
            // It is not known which replica took over from the peer that never received the delta,
            // so all of them receive it, and vote again.
            entry.votes = 0;
            for peer in now {
                if !entry.waiting.contains(&peer) {
                    entry.waiting.push(peer);
                    self.queues.entry(peer).or_default().add(seq, entry.bytes);
                }
            }
        }
        self.queues.retain(|_, queue| queue.entries > 0);
    }

    fn remove(&mut self, seq: u64, journal: &mut Journal) {
        let Some(entry) = self.entries.remove(&seq) else {
            return;
        };
        journal.delete(Space::Outbox, seq.to_be_bytes().to_vec());
        journal.frees(Space::Outbox, entry.bytes);
        self.bytes -= entry.bytes as u64;
        if entry.item.is_some() {
            self.cached_bytes -= entry.bytes;
        }
        self.urgent.remove(&seq);
        self.by_position.remove(&(entry.position, seq));
    }

    /// Lets an entry with reserved dots leave before it is durable.
    pub(super) fn send_early(&mut self, seq: u64) {
        if let Some(entry) = self.entries.get_mut(&seq) {
            entry.is_early = true;
        }
    }

    /// Records when an entry was queued.
    pub(super) fn date(&mut self, seq: u64, now: Time) {
        self.entries
            .entry(seq)
            .and_modify(|it| it.queued = Some(now));
    }

    /// The replicas that lack changes, each with the time of the oldest change.
    pub(super) fn oldest(&self) -> BTreeMap<NodeId, Option<Time>> {
        let mut oldest: BTreeMap<_, _> = self.hints.oldest().collect();
        for entry in self.entries.values() {
            for peer in entry.waiting.iter().filter(|it| !entry.lent.contains(it)) {
                let since = oldest.entry(*peer).or_insert(entry.queued);
                *since = entry.queued.min(*since);
            }
        }
        oldest
    }

    /// The size of the whole backlog. A delta counts once, even if several peers lack it.
    pub(super) fn total(&self) -> Lag {
        let marked = self.hints.peers().map(|peer| self.hints.len_of(&peer));
        marked.fold(
            Lag {
                entries: self.entries.len() as u64,
                bytes: self.bytes,
                partitions: 0,
            },
            |lag, (keys, partitions)| Lag {
                entries: lag.entries + keys,
                partitions: lag.partitions + partitions,
                ..lag
            },
        )
    }

    /// Whether any peer still lacks changes of the key at `position`.
    pub(super) fn holds(&self, position: &Position) -> bool {
        self.seqs_at(*position).next().is_some() || self.hints.holds(position)
    }

    /// The keys of which `peer` still has to acknowledge changes. It does not include those that
    /// are covered by the hint of a partition.
    pub(super) fn positions_for(&self, peer: &NodeId) -> BTreeSet<Position> {
        let entries = self.entries.values();
        let queued = entries.filter(|entry| entry.waiting.contains(peer));
        let queued = queued.map(|entry| entry.position);
        queued.chain(self.hints.positions_for(peer)).collect()
    }

    pub(super) fn lag(&self, peer: &NodeId) -> Lag {
        let queue = self.queues.get(peer);
        let (entries, bytes) = queue.map_or((0, 0), |queue| (queue.entries, queue.bytes));
        let (keys, partitions) = self.hints.len_of(peer);
        Lag {
            entries: entries + keys,
            bytes,
            partitions,
        }
    }

    /// All peers that lack changes.
    pub(super) fn peers(&self) -> BTreeSet<NodeId> {
        let queues = self.queues.iter().filter(|(_, queue)| queue.entries > 0);
        let queued = queues.map(|(peer, _)| *peer);
        queued.chain(self.hints.peers()).collect()
    }
}

impl OutboxEntry {
    fn as_waiting(&self) -> WaitingDelta<'_> {
        WaitingDelta {
            position: self.position,
            key: self.item.as_ref().map(|item| &item.key),
            waiting: &self.waiting,
            votes: self.votes,
            bytes: self.bytes as u64,
        }
    }
}

impl Queue {
    fn add(&mut self, seq: u64, bytes: usize) {
        self.ready.insert(seq);
        self.entries += 1;
        self.bytes += bytes as u64;
    }

    fn remove(&mut self, seq: u64, bytes: usize) {
        self.ready.remove(&seq);
        self.entries -= 1;
        self.bytes -= bytes as u64;
    }
}

/// The dots of a delta, or `None` if it is damaged.
fn dots_of(item: &Item) -> Option<CausalContext> {
    let delta = Object::decode(&item.object, &Limits::LOCAL).ok()?;
    Some(delta.version().clone())
}

/// Reads an entry that is no longer in memory. A damaged one is given up, because anti-entropy
/// delivers its writes.
fn read_item(store: &dyn Store, seq: u64) -> Result<Option<Item>, ReadStore> {
    match store.get(Space::Outbox, &seq.to_be_bytes()) {
        Ok(bytes) => Ok(bytes
            .and_then(|bytes| records::decode::<OutboxRecord>(&bytes).ok())
            .map(|record| Item {
                key: record.key,
                object: record.delta,
            })),
        Err(ReadStore::Damaged { .. }) => Ok(None),
        Err(error @ ReadStore::Engine { .. }) => Err(error),
    }
}

#[cfg(test)]
mod tests;
