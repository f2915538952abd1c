//! Tombstone collection.
//!
//! A deleted key leaves a tombstone: the version that it had. Without it, an old copy would bring
//! the key back. A tombstone for each key that ever existed would take ever more space. Each store
//! therefore records which writes of a partition it has [seen](crate::storage::seen). A write that
//! it has seen, and that has left nothing in the store, was deleted. With this record, the
//! tombstone is no longer necessary, and a node that returns after any length of time still learns
//! that the key was deleted.
//!
//! Source: Gonçalves, Almeida, Baquero, Fonte, "DottedDB: Anti-Entropy without Merkle Trees,
//! Deletes without Tombstones", SRDS 2017. Where we differ: versions of keys that have a value stay
//! as they are, and only deleted writes are looked up in the record of seen writes.
//!
//! # When a tombstone is collected
//!
//! A replica collects a tombstone once it has synced with every other replica since the deletion
//! arrived, and has seen all writes that the key had. Every replica that counts towards a quorum
//! then knows of the deletion by itself. The collecting replica tells the others which writes it
//! has seen, and they collect the tombstone, too. If each of them decided for itself, a tombstone
//! that one replica has collected and another has not would be exchanged between them repeatedly.
//! Each replica therefore begins with the partitions of which it is the first replica, and examines
//! others only where their first replica did not act. Copies on other nodes have no influence. They
//! learn of the deletion when they are synced, or read together with the copy of a replica.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::internals::replica_ids::is_alias;
use meshwork_crdt::{CausalContext, ReplicaId};
use meshwork_dht::{Partition, Partitions, Position};
use meshwork_membership::planted::{Bug, planted};
use meshwork_membership::{NodeId, Time};

use crate::gc::leaves::SettledWrites;
use crate::gc::seen::{SeenByPeer, pages_of};
use crate::io::tasks::Task;
use crate::io::timers::Timer;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::message::Message;
use crate::message::deletions::{GRAVES_MAX, KnownDeleted, SeenRecord};
use crate::reconcile::ShortId;
use crate::records::meta;
use crate::storage::graves::{buried_at, grave_key};
use crate::storage::index::first_byte;
use crate::storage::seen::ReportedSeen;
use crate::store::{ReadStore, Space, Store, scan_slots};

/// The state of the tombstone collection.
#[derive(Debug, Default)]
pub(crate) struct Tombstones {
    /// The last deadline that was examined since the latest sweep for expired keys began.
    pub(super) expiry_reached: Option<Vec<u8>>,
    /// Partitions with tombstones.
    graves: Partitions,
    round: Round,
    pub(super) settled: SettledWrites,
    pauses: Pauses,
    /// Number of tombstones that were examined since the present scope began.
    looked_at: u32,
    /// The partitions that are being examined.
    scope: Scope,
    /// Partitions of which this node is the first replica, and for which another node has completed
    /// a handoff since they were last examined.
    handed: Partitions,
    /// Time before which no new examination begins. The pause limits the share of time that many
    /// tombstones can take.
    rests_until: Time,
    /// Time before which no tombstone is collected, because of a restore.
    pub(crate) paused_until: Time,
}

/// The partitions with the tombstones to examine, from the first to the last.
#[derive(Debug, Default)]
struct Scope {
    partitions: Partitions,
    kind: ScopeKind,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ScopeKind {
    /// Partitions for which another node has completed a handoff.
    Handed,
    /// Partitions of which this node is the first replica.
    First,
    /// All partitions, because their first replica may be unable to collect anything.
    #[default]
    All,
}

/// Pauses between examinations. A tombstone that cannot be collected yet waits for a member, which
/// may be offline for long. Such tombstones are examined less and less often until something has
/// changed.
#[derive(Debug, Default)]
struct Pauses {
    /// Number of examinations that are still skipped.
    left: u32,
    /// Number of examinations to skip after the next one, if that collects nothing either.
    next: u32,
    /// Whether a tombstone was collected since all were last examined.
    is_any: bool,
}

/// Maximum number of examinations that are skipped in a row.
const PAUSES_MAX: u32 = 7;

/// Pause for each tombstone that was examined. An examination takes about a fifth of this time.
const REST: Duration = Duration::from_micros(200);

impl Pauses {
    /// Records that all tombstones were examined.
    fn note_end(&mut self) {
        if !core::mem::take(&mut self.is_any) {
            self.left = self.next;
            self.next = (2 * self.next + 1).min(PAUSES_MAX);
        }
    }
}

/// Tombstones that are about to be collected, and the peers with which their partitions still have
/// to be synced.
#[derive(Debug, Default)]
struct Round {
    number: u64,
    began: Time,
    graves: BTreeMap<Partition, Vec<Position>>,
    waiting: BTreeMap<NodeId, Partitions>,
    /// Partitions that are being synced for the second time. The first sync tells this node which
    /// writes the others have seen, and the second one passes this on to each of them.
    told: Partitions,
    /// The writes of leaves that were settled before the syncs of this round began.
    settled: CausalContext,
    /// The partitions of which a copy did not count. Their settled writes may be only on former replicas.
    incomplete: Partitions,
    /// The last tombstone that was examined. The next round continues behind it. `None` if this
    /// round has reached the end of its scope.
    last: Option<Position>,
}

/// The periods of anti-entropy for which a round waits for connected peers. A partition with a
/// refused key never completes its sync, and must not stop the collection in other partitions.
const PATIENCE_PERIODS: u32 = 10;

impl Round {
    /// Whether this round may still end. A round needs two syncs with each replica, which can take
    /// several periods on a slow line. A new round would discard them, and never end either.
    fn is_under_way(&self, node: &LocalNode) -> bool {
        let mut awaited = self.waiting.iter().filter(|(_, due)| !due.is_empty());
        let reaches_all = awaited.all(|(peer, _)| node.io.peers.links.contains_key(peer));
        let periods = if reaches_all { PATIENCE_PERIODS } else { 1 };

        let patience = node.io.config.anti_entropy_period.saturating_mul(periods);
        !self.graves.is_empty() && node.io.now < self.began + patience
    }
}

impl Tombstones {
    /// Finds the partitions in which an earlier run has left tombstones.
    pub(crate) fn restore(store: &dyn Store) -> Result<Self, ReadStore> {
        let mut forgetting = Self::default();
        let mut at: Option<Vec<u8>> = None;
        loop {
            let next = scan_slots(store, Space::Meta, meta::GRAVE, at.as_deref(), 1)?;
            let Some(position) = next.first().and_then(|(key, _)| buried_at(key)) else {
                return Ok(forgetting);
            };
            forgetting.graves.insert(position.partition());
            at = Some(grave_key(&position.partition().last()));
        }
    }

    /// The number of the present round. A sync that began earlier proves nothing for this round.
    pub(super) const fn round(&self) -> u64 {
        self.round.number
    }

    /// Gives up the round after a change of placement, because the partitions are now held by other
    /// nodes than those that were to be synced with.
    pub(crate) fn give_up_round(&mut self) {
        let last = self.round.last;
        self.round = Round {
            number: self.round.number + 1,
            last,
            ..Round::default()
        };
    }

    /// Partitions that have to be synced with a peer before their tombstones are collected.
    pub(crate) fn due_with(&self, peer: &NodeId) -> Partitions {
        let waiting = self.round.waiting.get(peer);
        waiting.cloned().unwrap_or_default()
    }
}

impl Tombstones {
    pub(crate) fn handle_stores(
        &mut self,
        stores: BTreeMap<NodeId, ReplicaId>,
        node: &mut LocalNode,
    ) {
        // Most changes keep all stores, which one pass over both sorted lists shows.
        let mut present = stores.iter();
        let mut known = node.io.peers.stores.iter();
        if known.all(|known| present.any(|it| it == known)) {
            node.io.peers.stores = stores;
            return;
        }

        let there: BTreeSet<&ReplicaId> = stores.values().collect();
        let mut is_one_gone = false;
        for store in node
            .io
            .peers
            .stores
            .values()
            .filter(|it| !there.contains(it))
        {
            node.io.peers.carriers.note_left(*store, node.io.now);
            is_one_gone = true;
        }
        node.io.peers.stores = stores;
        if is_one_gone {
            node.io.add_task(Task::SeekLastCopies);
            self.collect_soon();
            for peer in node.io.peers.near_peers() {
                node.io.add_task(Task::SyncSoon(peer));
            }
        }
    }

    /// Records that a peer has everything that this node has of a set of partitions. Its copies of
    /// the `counting` ones count towards quorums.
    pub(crate) fn told_all(
        &mut self,
        peer: NodeId,
        set: &Partitions,
        counting: &Partitions,
        seen: SeenByPeer,
        node: &mut LocalNode,
    ) {
        let pages = pages_of(seen.own, node.io.config.push_bytes_max);
        for records in pages.into_iter().filter(|page| !page.is_empty()) {
            let message = Message::Held { records };
            // A dot that a crash undoes is drawn again, so no peer may count it as seen before it
            // is durable.
            node.io.send_durable(peer, message);
        }
        let round = &mut self.round;
        if round.number == seen.round
            && let Some(waiting) = round.waiting.get_mut(&peer)
        {
            round.incomplete.extend(&(&*waiting & set) - counting);
            waiting.retain(|partition| !set.contains(partition));
            self.collect_synced(node);
        }
    }

    /// Examines all tombstones again, unless a round is in progress. A round that has waited for a
    /// peer for too long is given up.
    pub(crate) fn collect_again(&mut self, node: &mut LocalNode) {
        let buried = node.storage.take_buried();
        if !buried.is_empty() {
            self.graves.extend(buried);
            self.collect_soon();
        }
        if self.handed.is_empty() {
            if node.io.now < self.rests_until {
                return;
            }
            if self.pauses.left > 0 {
                self.pauses.left -= 1;
                return;
            }
        }
        if !self.round.is_under_way(node) {
            self.begin_collection(node);
        }
    }

    /// Ends the pauses, because tombstones that had to stay may be collectable now.
    pub(crate) fn collect_soon(&mut self) {
        self.pauses = Pauses::default();
    }

    /// Selects the next tombstones that may be collected, and syncs their partitions with all
    /// replicas.
    pub(crate) fn begin_collection(&mut self, node: &mut LocalNode) {
        let buried = node.storage.take_buried();
        self.graves.extend(buried);
        let before = &self.round;
        let is_idle = self.graves.is_empty() && before.graves.is_empty();
        // The record of seen writes is only valid once the name records are complete.
        if is_idle || !node.storage.is_named() || node.io.peers.stores.is_empty() {
            return;
        }
        let (number, after) = (before.number + 1, before.last);
        if after.is_none() {
            self.looked_at = 0;
            self.scope = self.next_scope(node);
        }
        let mut round = Round {
            number,
            began: node.io.now,
            settled: self.settled.known.clone(),
            ..Round::default()
        };
        let begun = after.map(|last| last.partition());
        let mut left = GRAVES_MAX;
        for partition in self.scope.partitions.clone() {
            let others = others_in_reach(partition, node);
            let Some(others) =
                others.filter(|_| begun <= Some(partition) && node.holdings.is_whole(partition))
            else {
                continue;
            };
            let after = after.filter(|_| begun == Some(partition));
            let deleted = deleted_in(partition, after, left, node);
            let deleted: Vec<Position> = deleted.into_iter().map(|(at, _)| at).collect();
            let Some(last) = deleted.last().copied() else {
                if after.is_none() {
                    self.graves.remove(partition);
                }
                continue;
            };
            left -= deleted.len();
            let looked_at = u32::try_from(deleted.len()).unwrap_or(u32::MAX);
            self.looked_at = self.looked_at.saturating_add(looked_at);
            round.graves.insert(partition, deleted);
            for peer in others {
                round.waiting.entry(peer).or_default().insert(partition);
            }
            if left == 0 {
                round.last = Some(last);
                break;
            }
        }
        self.round = round;
        self.collect_synced(node);
        node.io.add_task(Task::SyncWhereDue);
    }

    fn next_scope(&mut self, node: &LocalNode) -> Scope {
        let handed = core::mem::take(&mut self.handed);
        let graves = &self.graves;
        let (partitions, kind) = match self.scope.kind {
            _ if !handed.is_empty() => (&handed & graves, ScopeKind::Handed),
            ScopeKind::Handed | ScopeKind::All => {
                let first = graves.iter().filter(|partition| is_first(*partition, node));
                (first.collect(), ScopeKind::First)
            }
            ScopeKind::First => (graves.clone(), ScopeKind::All),
        };
        Scope { partitions, kind }
    }

    /// Records that another node has completed the handoff of a partition. The writes of that node
    /// no longer delay the collection there.
    pub(super) fn note_handed(&mut self, partition: Partition, node: &LocalNode) {
        if is_first(partition, node) {
            self.handed.insert(partition);
        }
        self.collect_soon();
    }

    /// Collects the selected tombstones of the partitions that were synced with all replicas.
    fn collect_synced(&mut self, node: &mut LocalNode) {
        let round = &mut self.round;
        let is_waited_for =
            |partition: &Partition| round.waiting.values().any(|of| of.contains(*partition));
        let settled = round.graves.keys().copied();
        let settled: Vec<Partition> = settled.filter(|at| !is_waited_for(at)).collect();
        let was_any = !settled.is_empty();
        let (told, settled): (Vec<_>, Vec<_>) = settled
            .into_iter()
            .partition(|partition| self.tell_seen(*partition, node));
        if !told.is_empty() {
            node.io.add_task(Task::SyncWhereDue);
        }
        let of_leaves = core::mem::take(&mut self.round.settled);
        for partition in settled {
            let graves = self.round.graves.remove(&partition);
            let graves = graves.unwrap_or_default();
            let has_all =
                node.holdings.is_whole(partition) && !self.round.incomplete.contains(partition);
            let of_leaves = if has_all {
                &of_leaves
            } else {
                &CausalContext::new()
            };
            let collected = self.forget(partition, &graves, of_leaves, node);
            tell_known_deleted(partition, collected, node);
        }
        self.round.settled = of_leaves;
        let round = &self.round;
        if was_any && round.graves.is_empty() {
            match round.last {
                Some(_) => node.io.set_timer(node.io.now, Timer::Collect),
                None if self.scope.kind == ScopeKind::Handed => {}
                None => {
                    let rest = REST.saturating_mul(self.looked_at);
                    self.rests_until = node.io.now + rest;
                    self.pauses.note_end();
                }
            }
        }
        self.fetch_settled(node);
    }

    /// Requests a second sync of a partition if it has several other replicas, to tell each of them
    /// which writes the others have seen. Returns whether this was necessary.
    fn tell_seen(&mut self, partition: Partition, node: &LocalNode) -> bool {
        let others = node.holdings.others(partition);
        let round = &mut self.round;
        if others.len() < 2 || round.told.contains(partition) {
            return false;
        }
        round.told.insert(partition);
        for peer in others {
            round.waiting.entry(peer).or_default().insert(partition);
        }
        true
    }

    /// Handles the report of another replica that all replicas know of these deletions. This node
    /// believes it if the sender has asked the same replicas that this node would have asked.
    pub(crate) fn receive_known_deleted(
        &mut self,
        from: NodeId,
        known: &KnownDeleted,
        node: &mut LocalNode,
    ) {
        let Some(partition) = Partition::new(known.partition) else {
            return;
        };
        let others = others_in_reach(partition, node).unwrap_or_default();
        let replicas: BTreeSet<NodeId> = others.iter().copied().chain([node.io.me]).collect();
        let is_same = others.contains(&from) && replicas == known.replicas;
        let can = node.holdings.is_whole(partition) && node.storage.is_named();
        if !is_same || !can || node.io.peers.stores.is_empty() {
            return;
        }
        let graves = deleted_in(partition, None, usize::MAX, node).into_iter();
        let known = graves.filter(|(_, version)| known.versions.contains(version));
        let graves: Vec<Position> = known.map(|(position, _)| position).collect();
        self.forget(partition, &graves, &CausalContext::new(), node);
    }

    /// Collects those of these tombstones whose writes were all seen. Returns the short ids of the
    /// versions that were collected, and the `settled` writes of leaves that are recorded as seen.
    fn forget(
        &mut self,
        partition: Partition,
        graves: &[Position],
        settled: &CausalContext,
        node: &mut LocalNode,
    ) -> (BTreeSet<u64>, CausalContext) {
        let seen = node.storage.seen_in(partition, &node.holdings).context;
        let (mut forgotten, mut versions) = (ReportedSeen::default(), BTreeSet::new());
        if node.io.now < self.paused_until {
            return (versions, forgotten.leaves);
        }
        for position in graves {
            let loaded = node.storage.load(position, &node.io);
            let Ok(Some(entry)) = loaded else { continue };
            let (key, object) = (entry.key.clone(), entry.object.clone());
            let has_leaves = node.policies.has_leaves(entry.key.namespace());
            let is_recalled = node.policies.keeps_tombstone(&entry.key);
            if !object.is_deleted() || is_recalled || node.delivery.holds(position) {
                continue;
            }
            let dots = if has_leaves {
                self.settled.cover(partition, &object, &seen, settled, node)
            } else {
                let (dots, sums) = object.remains();
                // All members must be able to decode the seen writes afterwards.
                let fits = seen.is_superset(&dots)
                    || node
                        .io
                        .version_limits()
                        .admit([&seen, &forgotten.members, &dots]);
                (fits && may_forget((partition, &key), &seen, &dots, &sums, node)).then_some(dots)
            };
            let Some(dots) = dots else { continue };
            let removed = node.storage.remove(position, &mut node.io);
            match removed {
                Ok(digest) => {
                    let version = digest.map(|digest| node.storage.index.id(position, &digest));
                    versions.extend(version.map(ShortId::as_u64));
                }
                Err(error) => {
                    drop(node.io.store_broke(error));
                    break;
                }
            }
            match has_leaves {
                true => forgotten.leaves.join(&dots),
                false => forgotten.members.join(&dots),
            }
        }
        // This record goes into the batch that deletes the tombstones.
        self.pauses.is_any |= !versions.is_empty();
        if !versions.is_empty() && !planted(Bug::SeenNotDurable) {
            forgotten.members.join(&seen);
            forgotten.has_forgotten = true;
            node.storage.join_seen(partition, &forgotten, &mut node.io);
            node.storage.record_seen(partition, &mut node.io);
        }
        (versions, forgotten.leaves)
    }
}

/// Whether this node is the first replica of a partition, which has its tombstones collected.
fn is_first(partition: Partition, node: &LocalNode) -> bool {
    let replicas = node.holdings.placement().replicas(partition);
    replicas.first() == Some(&node.io.me)
}

/// The other replicas of a partition, if all of them are connected and can report the writes
/// that they have seen.
fn others_in_reach(partition: Partition, node: &LocalNode) -> Option<BTreeSet<NodeId>> {
    let others = node.holdings.others(partition);
    let tells =
        |peer: &NodeId| node.io.is_connected(peer) && !node.displaced_of(*peer).contains(partition);
    others.iter().all(tells).then_some(others)
}

/// The tombstones of a partition behind `after`, with the short ids of their versions.
fn deleted_in(
    partition: Partition,
    after: Option<Position>,
    count_max: usize,
    node: &mut LocalNode,
) -> Vec<(Position, u64)> {
    let mut found = Vec::new();
    let before = partition.number().checked_sub(1).and_then(Partition::new);
    let after = after.or(before.map(Partition::last));
    let mut at = after.map(|after| grave_key(&after));
    let page_len = node.storage.page_len(partition);
    let graves = [meta::GRAVE, &first_byte(partition)].concat();
    loop {
        let page = scan_slots(
            node.io.store(),
            Space::Meta,
            &graves,
            at.as_deref(),
            page_len,
        );
        let Ok(page) = page else { return found };
        let Some((last, _)) = page.last() else {
            return found;
        };
        at = Some(last.clone());
        for position in page.iter().filter_map(|(key, _)| buried_at(key)) {
            if position.partition() != partition || found.len() >= count_max {
                return found;
            }
            match node.storage.load(&position, &node.io) {
                Ok(Some(entry)) if entry.object.is_deleted() => {
                    let digest = entry.mark.digest;
                    let version = node.storage.index.id(&position, &digest);
                    found.push((position, version.as_u64()));
                }
                Ok(_) => {}
                Err(error) => drop(node.io.store_broke(error)),
            }
        }
    }
}

fn tell_known_deleted(
    partition: Partition,
    (versions, leaves): (BTreeSet<u64>, CausalContext),
    node: &mut LocalNode,
) {
    let others = node.holdings.others(partition);
    if versions.is_empty() || others.is_empty() {
        return;
    }
    let known = KnownDeleted {
        partition: partition.number(),
        replicas: others.iter().copied().chain([node.io.me]).collect(),
        versions,
    };
    for to in others {
        if !leaves.is_empty() {
            let records = vec![SeenRecord::of_leaves(partition, leaves.encode())];
            node.io.send_durable(to, Message::Held { records });
        }
        let message = Message::AllKnowDeleted(known.clone());
        // A crash must not undo the facts that this message is based on.
        node.io.send_durable(to, message);
    }
}

/// Whether a tombstone may be collected, because all writes of the key that can still arrive
/// from another node were seen.
fn may_forget(
    (partition, key): (Partition, &Key),
    seen: &CausalContext,
    dots: &CausalContext,
    sums: &BTreeSet<ReplicaId>,
    node: &LocalNode,
) -> bool {
    let mut unseen = dots.clone();
    unseen.subtract(seen);
    let mut left = unseen.replicas();
    // The unseen dots will count as deleted in all namespaces of the partition. A limited member
    // can put a leaf, a linked store or an alias into a tombstone, but not into the seen writes.
    let may_be_forged = |store| {
        (is_alias(store) || node.policies.has_any_outside_writers())
            && node.policies.had_limited_writers(key)
    };
    let was_member = |store| seen.max_of(store) > 0 || !may_be_forged(store);
    let has_ended = |store| {
        node.io.peers.is_gone(&store) && !node.policies.is_lost(&store) && was_member(store)
    };
    node.no_sum_can_return(partition, dots, sums) && left.all(has_ended)
}
