//! The state of this node that all protocols use, grouped so that one reference passes it on.
//!
//! Methods stand here if they need several of its parts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshwork_crdt::internals::missed_parts;
use meshwork_crdt::{CausalContext, Object, ReplicaId};
use meshwork_dht::{Partition, Partitions, Position};
use meshwork_membership::planted::{Bug, planted};
use meshwork_membership::{NodeId, Time};

use crate::bundle::{bundled_ids, is_bundle};
use crate::config::Config;
use crate::decided::{decided_count, decided_value};
use crate::delivery::Delivery;
use crate::entry_id::EntryId;
use crate::forgery::{is_suspect, rescued};
use crate::history::effects::{covers, has_file, may_miss_renewal};
use crate::history::keeping::History;
use crate::history::late_renewals::LateRenewals;
use crate::history::renewals::{Renewals, deadline_of_parts};
use crate::history::verdict::Supersession;
use crate::identity::Identity;
use crate::io::Io;
use crate::io::tasks::{Applied, Task};
use crate::io::timers::Timer;
use crate::key::Key;
use crate::message::displacement::Displacement;
use crate::message::policy::is_own;
use crate::message::{Item, Message, RejectMessage};
use crate::output::Output;
use crate::placement::holdings::Holdings;
use crate::placement::superseded::{DISPLACED_MAX, Displaced};
use crate::policy::Policies;
use crate::policy::tokens::Right;
use crate::records;
use crate::records::meta;
use crate::request::{Level, StoreFailure};
use crate::rollback::witnesses::Witnesses;
use crate::storage::Storage;
use crate::storage::objects::CachedObject;
use crate::store::{ReadStore, Space, Store};
use crate::version_limits::CONTINUED_SUMS_FROM;
use crate::watch::Watch;

/// The state of this node that all protocols use.
pub(crate) struct LocalNode {
    pub(crate) io: Io,
    pub(crate) storage: Storage,
    pub(crate) policies: Policies,
    pub(crate) holdings: Holdings,
    pub(crate) superseded: Displaced,
    /// The heirs of this node's copies, as they were last recorded.
    heirs: Vec<u8>,
    /// The damaged objects of doubted partitions, each with the count of damages at its discovery.
    damages: BTreeMap<Position, u64>,
    /// The partitions that may have damaged records, also where this node is no replica or the only one.
    pub(crate) damaged: Partitions,
    pub(crate) delivery: Delivery,
    pub(crate) watch: Watch,
    pub(crate) history: History,
    pub(crate) renewals: Renewals,
    pub(crate) late_renewals: LateRenewals,
    /// The keys that had different contents under the same dots.
    pub(crate) differing: BTreeSet<Key>,
    pub(crate) witnesses: Witnesses,
    /// Whether a bundle has changed since the last search for bundles.
    pub(crate) has_new_bundles: bool,
}

/// Factor by which the concurrent writes of several replicas may grow an object beyond the limit
/// that each replica enforces.
pub(crate) const MERGED_FACTOR: usize = 4;

/// The part of the acknowledged writes that a copy of a key or partition has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CopyQuality {
    /// Any write may be missing. Such a copy does not count towards a quorum.
    Incomplete,
    /// The copy counts towards quorums. It may lack the latest writes, because its node is isolated
    /// or had no room for them.
    Isolated,
    /// The copy has every write that a majority of the replicas has, except for writes that are on
    /// their way to it. A write that is missing here exists nowhere.
    Current,
}

impl CopyQuality {
    pub(crate) fn counts(self) -> bool {
        self >= Self::Isolated
    }
}

impl LocalNode {
    /// The quality of this node's copy of a partition.
    pub(crate) fn quality(&self, partition: Partition) -> CopyQuality {
        let is_in_touch = || !self.io.lags() && self.contacts_lacking(partition) == 0;
        match self.holdings.is_whole(partition) {
            false => CopyQuality::Incomplete,
            // Planted bug: a replica that is cut off assumes that its copy has all writes.
            true if planted(Bug::IsolatedIsCurrent) || is_in_touch() => CopyQuality::Current,
            true => CopyQuality::Isolated,
        }
    }

    /// Whether this node's copy of a key counts towards quorums although its partition is still in
    /// backfill. This is so if all other replicas count, and only other keys were refused.
    pub(crate) fn counts_beside_refused(&self, position: &Position) -> bool {
        let partition = position.partition();
        let is_synced = |peer: &NodeId| {
            let link = self.io.peers.links.get(peer);
            link.is_some_and(|it| it.refused.is_synced(position) && !it.unseen.contains(partition))
        };
        let replicas = self.holdings.replicas(position);
        replicas.len() > 1
            && replicas.iter().all(|it| *it == self.io.me || is_synced(it))
            && self.holdings.is_replica(partition)
            && !self.holdings.is_doubted(partition)
    }

    pub(crate) fn is_current(&self, partition: Partition) -> bool {
        self.quality(partition) == CopyQuality::Current
    }

    /// The number of further replicas with which this node must be in contact before its copy of a
    /// partition is current.
    pub(crate) fn contacts_lacking(&self, partition: Partition) -> usize {
        let replicas = self.holdings.placement().replicas(partition);
        let hears = replicas.len() <= 1 || self.io.journal.failure().is_none();
        let in_contact = |node: &&NodeId| match **node == self.io.me {
            true => hears,
            false => self.io.is_in_contact(node, partition),
        };
        let in_contact = replicas.iter().filter(in_contact).count();
        let needed = Level::Quorum.needed(replicas.len());
        needed.saturating_sub(in_contact)
    }

    /// Returns as few peers as together hold the given number of copies of each partition, and the
    /// partitions for which each peer is asked.
    pub(crate) fn cover(
        &self,
        open: Vec<(Partition, usize)>,
        tried: &BTreeSet<NodeId>,
    ) -> BTreeMap<NodeId, Partitions> {
        let placement = self.holdings.placement();
        let peers = self.io.peers.links.keys().copied();
        let mut peers: Vec<NodeId> = peers
            .filter(|peer| !tried.contains(peer) && self.io.peers.is_grown(*peer))
            .collect();
        let mut left: Partitions = open.iter().map(|(partition, _)| *partition).collect();
        let mut lacking = vec![0; Partition::COUNT];
        for (partition, lacks) in open {
            if let Some(lacking) = lacking.get_mut(partition.index()) {
                *lacking = lacks;
            }
        }
        let mut asked: BTreeMap<NodeId, Partitions> = BTreeMap::new();
        while !left.is_empty() {
            let held = |peer: &NodeId| placement.held_by(*peer) & &left;
            // Among peers that hold equally many, prefer the nearest that is not on battery.
            let best = peers.iter().copied();
            let best = best.max_by_key(|peer| {
                let distance = core::cmp::Reverse(self.io.peers.flow(peer).round_trip);
                (held(peer).len(), self.io.peers.is_near(peer), distance)
            });
            let Some((best, takes)) = best.map(|best| (best, held(&best))) else {
                break;
            };
            if takes.is_empty() {
                break;
            }
            for partition in &takes {
                match lacking.get_mut(partition.index()) {
                    Some(lacks @ 2..) => *lacks -= 1,
                    Some(_) | None => drop(left.remove(partition)),
                }
            }
            peers.retain(|peer| *peer != best);
            asked.insert(best, takes);
        }
        asked
    }

    /// Whether a connected member with partitions is outside the local network.
    pub(crate) fn has_distant_replica(&self) -> bool {
        let mut distant = self
            .io
            .peers
            .links
            .keys()
            .filter(|it| self.io.peers.is_distant(**it));
        distant.any(|peer| !self.holdings.placement().held_by(*peer).is_empty())
    }

    /// The number of concurrent reads that fills a long line, if replicas withhold long values.
    /// Their short answers fit into the queue of a link.
    pub(crate) fn distant_reads_max(&self) -> Option<usize> {
        let withholds = self.io.peers.common.speaks(crate::terms::Terms::V5);
        (withholds && self.has_distant_replica()).then_some(2_000)
    }

    /// The number of reachable replicas of a position, including this node if it is one.
    pub(crate) fn reachable(&self, position: &Position) -> usize {
        self.holdings
            .replicas(position)
            .iter()
            .filter(|node| **node == self.io.me || self.io.is_connected(node))
            .count()
    }

    pub(crate) fn reaches_any(&self, position: &Position) -> bool {
        self.holdings
            .replicas(position)
            .iter()
            .any(|node| self.io.is_connected(node))
    }

    /// Whether no replica of a position can be expected to answer soon.
    pub(crate) fn is_unanswered(&self, position: &Position) -> bool {
        !self
            .holdings
            .replicas(position)
            .iter()
            .any(|it| self.io.answers(it))
    }

    /// The partitions that are placed on this node, or on one of the selected connected peers.
    pub(crate) fn reached_partitions(&self, is_meant: impl Fn(&NodeId) -> bool) -> Partitions {
        let peers = self.io.peers.links.keys().filter(|it| is_meant(it));
        peers.fold(self.holdings.placed().clone(), |all, it| {
            &all | self.holdings.placement().held_by(*it)
        })
    }

    /// Whether all stores whose counter sums were removed by a deletion know of it, or are gone. A
    /// store that does not know of the deletion may still add to its sum.
    pub(crate) fn all_know(
        &self,
        partition: Partition,
        dots: &CausalContext,
        sums: &BTreeSet<ReplicaId>,
    ) -> bool {
        let replicas = self.holdings.placement().replicas(partition);
        let stores = replicas.iter();
        let stores = stores.filter_map(|node| self.io.peers.stores.get(node));
        let stores: BTreeSet<&ReplicaId> = stores.collect();
        let mut sums = sums.iter();
        let has_ended = |id: &ReplicaId| self.is_gone(id) && dots.max_of(*id) < CONTINUED_SUMS_FROM;
        sums.all(|store| stores.contains(store) || has_ended(store))
    }

    /// Whether no member has this store any more, or carries its writes.
    pub(crate) fn is_gone(&self, store: &ReplicaId) -> bool {
        !self.io.peers.stores.is_empty()
            && !self.io.peers.has_store(store)
            && !self.io.peers.carriers.may_carry(store)
    }

    /// Handles a peer's message that other nodes have held some of this node's partitions for a
    /// while.
    pub(crate) fn receive_superseded(
        &mut self,
        from: NodeId,
        displacement: &Displacement,
    ) -> Result<(), RejectMessage> {
        let link = self.io.peers.links.get(&from);
        let times = link.map_or(0, |link| link.was_superseded);
        if times >= DISPLACED_MAX {
            let what = "reports of superseded partitions";
            return Err(RejectMessage::OverLimit { what });
        }
        let (lost, later) = (displacement.lost.first_half(), displacement.later());
        if self.holdings.begin_anew(&lost, &later) {
            if let Some(link) = self.io.peers.links.get_mut(&from) {
                link.was_superseded += 1;
            }
            self.record_complete();
            self.io.add_task(Task::EndSyncs);
            self.io.add_task(Task::SyncWhereDue);
        }
        let message = Message::DisplacementKnown;
        self.io.send_durable(from, message);
        Ok(())
    }

    pub(crate) fn record_complete(&mut self) {
        self.io.add_task(Task::AdoptCopies);
        let complete = [
            &self.holdings.encode_complete(),
            self.storage.names().mark(),
        ]
        .concat();
        self.io.put_meta(meta::COMPLETE, complete);
        let doubted = self.holdings.encode_doubted();
        self.io.put_meta(meta::DOUBTED, doubted);
        let heirs = self.holdings.encode_heirs();
        if heirs != self.heirs {
            self.io.put_meta(meta::HEIRS, heirs.clone());
            self.heirs = heirs;
        }
    }

    /// Handles a damaged record. This node's copy of the partition does not count until it has been
    /// synced with the other replicas.
    pub(crate) fn found_damaged(&mut self, key: &[u8]) {
        // Planted bug: see `Objects::load`.
        if planted(Bug::DamageTakenForAbsence) {
            return;
        }
        self.io.counts.damaged += 1;
        let Some((position, _)) = records::parse_object_key(key) else {
            return;
        };
        self.damaged.insert(position.partition());
        if !self.holdings.is_doubted(position.partition()) {
            self.damages
                .retain(|it, _| self.holdings.is_doubted(it.partition()));
        }
        // The sync that repairs an object finds its damage again.
        let count = self.io.counts.damaged;
        self.damages.entry(position).or_insert(count);
        // If the partition is not placed on this node, only its intact records can be handed over
        // before it is dropped.
        self.holdings.leave_at_rest(position.partition());
        self.holdings.doubt(position.partition());
        self.storage
            .unsee(position.partition(), &mut self.io, &self.holdings);
        self.record_complete();
    }

    /// The doubted partitions in which a further object was found damaged after this many damages.
    pub(crate) fn damaged_after(&self, count: u64) -> Partitions {
        let later = self.damages.iter().filter(|(_, found)| **found > count);
        later
            .map(|(position, _)| position.partition())
            .filter(|it| self.holdings.is_doubted(*it))
            .collect()
    }

    /// Starts to build the index. The index of a store without objects is complete at once, so that
    /// a listing needs no other node even if it is the first request.
    pub(crate) fn begin_index(&mut self) {
        let first = self.io.store().scan(Space::Objects, &[], None, 1);
        match first.is_ok_and(|records| records.is_empty()) {
            true => self.index_more(),
            false => self.io.set_timer(self.io.now, Timer::Index),
        }
    }

    /// Adds the next page of the store to the index. Damaged objects are counted, and left to
    /// anti-entropy.
    pub(crate) fn index_more(&mut self) {
        let page = match self.storage.next_page(&mut self.io) {
            Ok(page) => page,
            Err(error) => return drop(self.io.store_broke(error)),
        };
        if let Some(page) = page {
            for (key, _) in page.iter().filter(|(_, value)| value.is_none()) {
                self.found_damaged(key);
            }
            self.storage.index_page(&page, &mut self.io);
            self.complete_names();
        }
        match self.storage.index.is_built() {
            true => self.io.add_task(Task::SyncWhereDue),
            false => self.io.set_timer(self.io.now, Timer::Index),
        }
    }

    /// Starts the work that needs all name records, if the last of them have just become durable.
    fn complete_names(&mut self) {
        if !self.storage.complete_names(&self.io) {
            return;
        }
        // If there are any keys, an earlier snapshot of their names was incomplete.
        if self.storage.index.len() > 0 {
            self.watch.begin_all_anew(&mut self.io);
        }
        self.io.add_task(Task::NameMirrored);
        self.record_complete();
    }

    /// Lets the put that was just queued leave before it is durable, if its dots are reserved.
    pub(crate) fn send_early(&mut self, seq: u64, partition: Partition) {
        // Only a replica receives its lost writes back in a sync.
        if !self.holdings.is_replica(partition) {
            return;
        }
        let last = self.storage.last_dot();
        let reservations = self.storage.reservations_mut();
        reservations.note_put(partition, &self.io, &self.holdings);
        if reservations.is_reserved(last, &self.io) {
            self.delivery.send_early(seq);
            self.io.counts.writes_sent_early += 1;
        }
    }

    /// Handles a batch that has become durable.
    pub(crate) fn stored(&mut self, batch: u64) {
        self.io.journal.stored(batch);
        self.delivery.stored(&self.io);
        self.storage.stored(&self.io);
        self.watch.stored(&self.io);
        self.complete_names();
    }

    /// Partitions whose copies on a peer may seem complete to it although they lack acknowledged
    /// writes.
    pub(crate) fn displaced_of(&self, peer: NodeId) -> Partitions {
        self.superseded
            .displaced_of(peer, &self.io, &self.holdings, &self.policies)
    }

    /// Merges a change into this node's copy of a key. The state that it supersedes is kept in the
    /// history, and watchers learn of it.
    ///
    /// `written` is the dot of the change if this store drew it. The error is the failure of the
    /// store, or `None` if a record is damaged.
    pub(crate) fn merge(
        &mut self,
        key: &Key,
        delta: &Object,
        written: Option<u64>,
    ) -> Result<Applied, Option<StoreFailure>> {
        let before = self.stored_entries(key);
        let rescued = written
            .is_none()
            .then(|| self.rescue(key, delta).or_else(|| self.repair(key, delta)))
            .flatten();
        let completed = rescued.map(|mut writes| {
            self.forward_object(key, &writes);
            writes.join(delta);
            writes
        });
        let applied = self.merge_object(key, completed.as_ref().unwrap_or(delta), written)?;
        self.note_stored_entries(key, before, written);
        Ok(applied)
    }

    /// Returns the own writes that a [forged](crate::forgery) delta deletes, under new dots.
    fn rescue(&mut self, key: &Key, delta: &Object) -> Option<Object> {
        let free = Some(self.storage.free_dot()).filter(|it| is_suspect(delta, *it))?;
        (self.policies.may_be_forged(key) && !self.policies.is_erased(key)).then_some(())?;
        let entry = self.storage.entry(&key.position(), &self.io)?;
        let writes = rescued(key, [&entry.object, delta], free)?;
        self.doubt_key(key.clone());
        Some(writes)
    }

    /// Queues writes for the other replicas.
    pub(crate) fn forward_object(&mut self, key: &Key, writes: &Object) {
        for part in writes.split(self.io.config.value_bytes_max) {
            let (key, object) = (key.clone(), part.encode());
            self.forward(Item { key, object });
        }
    }

    /// Keeps the state of a key in the history, and warns that it may have lost a write.
    pub(crate) fn doubt_key(&mut self, key: Key) {
        let is_kept = self.keep_whole(&key);
        self.io.output(Output::DoubtfulKey { key, is_kept });
    }

    /// Returns the ids in a bundle among the objects.
    pub(crate) fn stored_entries(&mut self, key: &Key) -> Vec<EntryId> {
        let entry = is_bundle(key).then(|| self.storage.entry(&key.position(), &self.io));
        entry
            .flatten()
            .map_or_else(Vec::new, |it| bundled_ids(key, &it.object))
    }

    /// Tells watchers of the entries that such a bundle has gained or lost.
    pub(crate) fn note_stored_entries(
        &mut self,
        key: &Key,
        before: Vec<EntryId>,
        written: Option<u64>,
    ) {
        let after = self.stored_entries(key);
        if before != after {
            self.io
                .add_task(Task::Entries(key.clone(), [before, after], written));
        }
    }

    /// The same for two states of any copy.
    pub(crate) fn note_entries(&mut self, key: &Key, states: [&Object; 2]) {
        if is_bundle(key) {
            let ids = states.map(|it| bundled_ids(key, it));
            self.io.add_task(Task::Entries(key.clone(), ids, None));
        }
    }

    /// Merges like [`Self::merge`], but reports no entries of a bundle.
    pub(crate) fn merge_object(
        &mut self,
        key: &Key,
        delta: &Object,
        written: Option<u64>,
    ) -> Result<Applied, Option<StoreFailure>> {
        self.keep_before(key, delta, written);
        if written.is_none() && has_file(delta) {
            self.note_file_arrival(key, delta);
        }
        let was_expired = written.is_none() && delta.has_value() && self.is_expired(key);
        let (io, storage, policies) = (&mut self.io, &mut self.storage, &self.policies);
        let is_claim = written.is_none() && policies.may_claim(&io.me, key);
        let claim = is_claim
            .then(|| Some(decided_value(&storage.entry(&key.position(), io)?.object)?.to_vec()));
        let applied = storage.merge(key, delta, written, io);
        let applied = applied.map_err(|error| io.store_broke(error))?;
        if applied.changed() {
            self.watch.report(key, applied.after, io, storage, policies);
            io.add_task(Task::Merged(key.clone(), applied));
            self.has_new_bundles |= is_bundle(key);
            // The crash has also undone the entry in the outbox, so other replicas may lack the put.
            if written.is_none() && storage.covers_lost_put(delta.version()) {
                self.forward_object(key, delta);
            }
            if let Some(before) = claim {
                self.check_claim(key, before);
            }
            if was_expired && !self.is_expired(key) && self.may_expire(key) {
                self.io.add_task(Task::Expire(key.clone()));
            }
        }
        Ok(applied)
    }

    fn is_expired(&self, key: &Key) -> bool {
        let entry = self.storage.cached(&key.position());
        entry.is_some_and(|it| self.io.is_expired(&it.object))
    }

    /// Whether this node may mark an expiry by itself. A single clock may be days ahead.
    pub(crate) fn may_expire(&self, key: &Key) -> bool {
        let (io, replicas) = (&self.io, self.holdings.replicas(&key.position()));
        replicas.contains(&io.me)
            && (replicas.len() == 1 || io.has_compared_clocks())
            && io.takes_writes
            && io.peers.common.speaks(crate::terms::Terms::V6)
            && !(is_own(key.namespace())
                || is_bundle(key)
                || self.policies.has_claims(key.namespace()))
    }

    /// Passes the state before a merge to the history, and handles a renewal that an expiry has missed.
    fn keep_before(&mut self, key: &Key, delta: &Object, written: Option<u64>) {
        let is_unreplicated_file = self.has_unreplicated_file(key);
        let (io, storage, policies) = (&mut self.io, &mut self.storage, &self.policies);
        let (position, namespace) = (key.position(), key.namespace());
        // An entry leaves its bundle before it is deleted, and has a history of its own.
        if is_own(namespace) || policies.is_erased(key) || is_bundle(key) {
            return;
        }
        let is_replica = self.holdings.is_replica(position.partition());
        let is_pending = self.renewals.is_late(&position, io);
        // A linked mesh acknowledges no renewal.
        let is_linked =
            is_replica && delta.is_deleted() && policies.keeps_all_tombstones(namespace);
        let is_hit = |it: &CachedObject| {
            let is_renewed = is_pending || deadline_of_parts(&it.object, io).is_some();
            is_renewed && !io.is_expired(&it.object) && may_miss_renewal(&it.object, delta)
        };
        let (writer, day_ms) = (storage.no_dot().replica, io.day_ms());
        let parts = (written.is_none() && delta.as_expiry().is_some())
            .then(|| {
                missed_parts(
                    &storage.entry(&position, io)?.object,
                    delta,
                    Some(writer),
                    day_ms,
                )
            })
            .flatten();
        let is_late = parts.as_ref().is_some_and(|it| it.is_lost)
            || written.is_none()
                && (is_pending || is_linked)
                && storage.entry(&position, io).is_some_and(is_hit);
        // A copied leaf and a forger name dots in their versions that they have never seen.
        let is_covered = |it: &CachedObject| {
            !it.object.version().is_disjoint(delta.version())
                && (policies.has_leaves(namespace) || policies.may_be_forged(key))
                && covers(&it.object, delta)
        };
        let is_doubtful =
            is_late || written.is_none() && storage.entry(&position, io).is_some_and(is_covered);
        let cause = match is_doubtful {
            true => Supersession::Doubtful,
            false => Supersession::Ordinary,
        };
        // No replica may ever see the undelivered values that a peer deletes.
        let is_last_copy =
            || written.is_none() && self.delivery.holds(&position) && policies.may_be_forged(key);
        let is_kept = (is_replica || is_late || is_unreplicated_file || is_last_copy())
            && !policies.history(namespace).is_zero()
            && self.history.keep_superseded(key, delta, cause, io, storage);
        // Without a mark, a removal is an expiry only after the wait, or if an earlier release made it.
        let may_be_expiry = is_late
            && (self.renewals.is_overdue(&position, io)
                || !io.peers.common.speaks(crate::terms::Terms::V6)
                || policies.keeps_all_tombstones(namespace)
                || parts.is_some());
        let is_reported =
            may_be_expiry && (self.renewals.end(&position, io) || is_linked && is_kept);
        let loss = || Output::LateRenewal {
            key: key.clone(),
            is_kept,
        };
        if let Some(parts) = parts
            && io.takes_writes
            && policies.rights.allow(&io.me, Right::Write, key)
        {
            io.add_task(Task::Renew(key.clone(), parts.into(), loss().into()));
        } else if is_reported {
            self.late_renewals.report(loss(), io);
        }
    }

    /// Whether a mirror has a version of a file that may never reach the replicas, because they do
    /// not answer.
    fn has_unreplicated_file(&mut self, key: &Key) -> bool {
        let position = key.position();
        !self.holdings.is_replica(position.partition())
            && self.is_unanswered(&position)
            && (self.storage.entry(&position, &self.io)).is_some_and(|it| has_file(&it.object))
    }

    /// Lets the history of a replica examine a version of a file that a peer has sent.
    fn note_file_arrival(&mut self, key: &Key, delta: &Object) {
        let (io, position) = (&mut self.io, key.position());
        if self.holdings.is_replica(position.partition())
            && let Some(entry) = self.storage.entry(&position, io)
        {
            self.history.note_arrival(key, delta, &entry.object, io);
        }
    }

    /// Keeps the present state of a key in the history. Returns whether the history has taken it.
    pub(crate) fn keep_whole(&mut self, key: &Key) -> bool {
        let (io, storage, policies) = (&mut self.io, &mut self.storage, &self.policies);
        policies.keeps_history(key)
            && self
                .history
                .keep_superseded(key, &Object::new(), Supersession::Repair, io, storage)
    }

    /// Checks a claim after a peer's change. `before` is its earlier decided value.
    fn check_claim(&mut self, key: &Key, before: Option<Vec<u8>>) {
        let position = key.position();
        let Some(entry) = self.storage.entry(&position, &self.io) else {
            return;
        };
        let is_sound = match decided_count(&entry.object) {
            None => false,
            Some(0) => before.is_none(),
            Some(1) => true,
            // If each replica merged the duplicates, their writes would be duplicates again.
            Some(_) => self.holdings.replicas(&position).first() != Some(&self.io.me),
        };
        if !is_sound {
            self.io.add_task(Task::RestoreClaim(key.clone(), before));
        }
    }

    /// Queues a change that a peer has sent for the other replicas of its key.
    pub(crate) fn forward(&mut self, item: Item) {
        let others = self.holdings.others(item.key.position().partition());
        if !others.is_empty() {
            self.delivery.queue(item, others, &mut self.io);
        }
    }
}

impl LocalNode {
    /// Continues with the contents of the store.
    pub(crate) fn open(
        identity: &Identity,
        config: Config,
        store: Arc<dyn Store + Send + Sync>,
        now: Time,
    ) -> Result<Self, ReadStore> {
        let mut io = Io::new(identity, config, store, now);
        let storage = Storage::open(identity, &io)?;
        Ok(Self {
            policies: Policies::restore(io.store())?,
            holdings: Holdings::restore(identity, io.config.replication_factor, io.store())?,
            superseded: Displaced::restore(io.store())?,
            heirs: Vec::new(),
            has_new_bundles: false,
            damages: BTreeMap::new(),
            damaged: Partitions::new(),
            delivery: Delivery::open(identity, &mut io)?,
            watch: Watch::open(identity, &storage, &io)?,
            history: History::restore(io.store())?,
            renewals: Renewals::restore(io.store())?,
            late_renewals: LateRenewals::restore(io.store()),
            differing: BTreeSet::new(),
            witnesses: Witnesses::restore(io.store())?,
            storage,
            io,
        })
    }
}
