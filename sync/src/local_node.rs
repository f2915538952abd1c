//! The state of this node that all protocols use, grouped so that one reference passes it on.
//!
//! Methods stand here if they need several of its parts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshwork_crdt::{CausalContext, Object, ReplicaId};
use meshwork_dht::{Partition, Partitions, Position};
use meshwork_membership::planted::{Bug, planted};
use meshwork_membership::{NodeId, Time};

use crate::config::Config;
use crate::delivery::Delivery;
use crate::history::keeping::History;
use crate::history::late_renewals::LateRenewals;
use crate::history::renewals::Renewals;
use crate::identity::Identity;
use crate::io::Io;
use crate::io::tasks::Task;
use crate::io::timers::Timer;
use crate::key::Key;
use crate::message::displacement::Displacement;
use crate::message::{Item, Message, RejectMessage};
use crate::placement::holdings::Holdings;
use crate::placement::superseded::{DISPLACED_MAX, Displaced};
use crate::policy::Policies;
use crate::records;
use crate::records::meta;
use crate::request::Level;
use crate::rollback::witnesses::Witnesses;
use crate::storage::Storage;
use crate::store::{ReadStore, Space, Store};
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
        let mut peers: Vec<NodeId> = peers.filter(|peer| !tried.contains(peer)).collect();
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
            // Among peers that hold equally many, prefer the nearest that answers and is not on battery.
            let best = peers.iter().copied();
            let best = best.max_by_key(|peer| {
                let distance = core::cmp::Reverse(self.io.peers.flow(peer).round_trip);
                let answers = self.answers_promptly(peer);
                (
                    held(peer).len(),
                    answers,
                    self.io.peers.is_near(peer),
                    distance,
                )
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

    /// The number of concurrent reads that fills a long line. Replicas withhold long values, so
    /// their short answers fit into the queue of a link.
    pub(crate) fn distant_reads_max(&self) -> Option<usize> {
        self.has_distant_replica().then_some(2_000)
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

    /// Whether all stores whose counter sums were removed by a deletion know of it, or are gone.
    pub(crate) fn no_sum_can_return(
        &self,
        partition: Partition,
        dots: &CausalContext,
        sums: &BTreeSet<ReplicaId>,
    ) -> bool {
        let replicas = self.holdings.placement().replicas(partition);
        self.io.peers.no_sum_can_return(replicas, dots, sums)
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
        let gaps = &mut self.history.gaps;
        gaps.note_holdings(&self.holdings, &mut self.io);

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

    /// Does the same as [`Self::queue_for_replicas`] for writes of any size.
    pub(crate) fn queue_object_for_replicas(&mut self, key: &Key, writes: &Object) {
        for part in writes.split(self.io.config.value_bytes_max) {
            let (key, object) = (key.clone(), part.encode());
            self.queue_for_replicas(Item { key, object });
        }
    }

    /// Puts a change into the outbox for the other replicas of its key.
    pub(crate) fn queue_for_replicas(&mut self, item: Item) {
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
        let holdings = Holdings::restore(identity, io.config.replication_factor, io.store())?;
        Ok(Self {
            policies: Policies::restore(io.store())?,
            superseded: Displaced::restore(io.store())?,
            heirs: Vec::new(),
            has_new_bundles: false,
            damages: BTreeMap::new(),
            damaged: Partitions::new(),
            delivery: Delivery::open(identity, &mut io)?,
            watch: Watch::open(identity, &storage, &io)?,
            history: History::restore(&holdings, &io)?,
            renewals: Renewals::restore(io.store())?,
            late_renewals: LateRenewals::restore(io.store()),
            differing: BTreeSet::new(),
            witnesses: Witnesses::restore(io.store())?,
            holdings,
            storage,
            io,
        })
    }
}
