//! The writes that a store has seen in each partition.
//!
//! The seen writes of a partition form a causal context. The store has merged each of these writes,
//! and still contains everything that is left of them. A write that the store has seen, and of
//! which nothing is left, was therefore deleted. The context may also cover dots that belong to no
//! write.
//!
//! A complete sync adds the writes that the peer had seen when the sync began, because this store
//! has all of them afterwards. A store has seen its own writes if its copy of the partition counts,
//! except for those in a [gap](super::reservation). Otherwise it records the writes that it makes,
//! and reports them to the replicas with the handoff. When the data of a partition is handed off or
//! damaged, the record of its seen writes is deleted, too.

use std::collections::BTreeMap;

use meshwork_crdt::internals::replica_ids;
use meshwork_crdt::{CausalContext, Limits, ReplicaId};
use meshwork_dht::{Partition, Partitions};
use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};
use serde_bytes::ByteBuf;

use crate::identity::Origin;
use crate::io::Io;
use crate::key::Key;
use crate::message::RejectMessage;
use crate::message::deletions::SeenRecord;
use crate::placement::holdings::Holdings;
use crate::records;
use crate::records::meta;
use crate::storage::Storage;
use crate::storage::dots::read_counter;
use crate::storage::leaf_writes;
use crate::storage::names::Names;
use crate::store::{ReadStore, Space, Store, scan_slots};

/// The seen writes of all partitions.
#[derive(Debug, Default)]
pub(super) struct SeenPartitions {
    seen: BTreeMap<Partition, Seen>,
    /// The last dot that this store drew before it began to record seen writes.
    since: u64,
    /// Whether the records of an earlier run are invalid.
    is_anew: bool,
}

/// The writes that a store has seen in a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) context: CausalContext,
    /// Whether tombstones for some of these writes were collected, on this node or on another one.
    /// Old copies then have to be informed of the deletion.
    pub(crate) has_forgotten: bool,
    /// The last dot that this store drew for the partition while its copy did not count.
    last: u64,
}

/// The key of the record with the last dot before the store began to record seen writes.
const SINCE: &[u8] = b"seen-since";

fn record_key(partition: Partition) -> Vec<u8> {
    [meta::SEEN, &partition.number().to_be_bytes()].concat()
}

impl Seen {
    fn new(record: &SeenRecord, context: CausalContext) -> Self {
        Self {
            context,
            has_forgotten: record.has_forgotten,
            last: 0,
        }
    }

    fn stored(record: &SeenRecord) -> Option<Self> {
        let context = CausalContext::decode(&record.context, &Limits::LOCAL).ok()?;
        Some(Self::new(record, context))
    }

    pub(crate) fn record(&self, partition: Partition) -> SeenRecord {
        SeenRecord {
            partition: partition.number(),
            context: ByteBuf::from(self.context.encode()),
            has_forgotten: self.has_forgotten,
        }
    }
}

/// Seen writes that a peer or a backup reports for one partition.
#[derive(Debug, Default)]
pub(crate) struct ReportedSeen {
    pub(crate) members: CausalContext,
    pub(crate) leaves: CausalContext,
    pub(crate) has_forgotten: bool,
}

impl ReportedSeen {
    pub(crate) fn with(mut self, record: &SeenRecord, io: &Io) -> Result<Self, RejectMessage> {
        let writes = io.decode_context(&record.context)?;
        match record.is_of_leaves() {
            true => self.leaves.join(&writes),
            false => self.members.join(&writes),
        }
        self.has_forgotten |= record.has_forgotten;
        Ok(self)
    }
}

/// Returns the writes that an earlier run has seen in a partition, for tools that read a store
/// without an engine.
///
/// Returns `None` if no tombstone in the partition was collected.
///
/// # Errors
/// As [`Store::get`].
pub fn stored_seen(
    store: &dyn Store,
    partition: Partition,
) -> Result<Option<CausalContext>, ReadStore> {
    let records = stored_records(store, partition)?;
    let contexts = records
        .iter()
        .filter_map(|it| Some(Seen::stored(it)?.context));
    Ok(contexts.reduce(|mut all, context| {
        all.join(&context);
        all
    }))
}

/// Returns the durable records of a partition in which tombstones were collected.
pub(crate) fn stored_records(
    store: &dyn Store,
    partition: Partition,
) -> Result<Vec<SeenRecord>, ReadStore> {
    let record = store.get(Space::Meta, &record_key(partition))?;
    let record = record.and_then(|bytes| records::decode::<(SeenRecord, u64)>(&bytes).ok());
    match record.filter(|(record, _)| record.has_forgotten) {
        Some((record, _)) => {
            Ok([vec![record], leaf_writes::stored_records(store, partition)?].concat())
        }
        None => Ok(Vec::new()),
    }
}

impl SeenPartitions {
    /// Restores the records of an earlier run.
    ///
    /// Release 0.1.0 knows neither these records nor those of names. After a run of it, or before
    /// the name records are complete for the first time, no write counts as seen. The same holds
    /// for a store that was restored or has lost records, because seen writes may be among them.
    pub(super) fn restore(
        store: &dyn Store,
        names: &Names,
        origin: Origin,
        last_dot: u64,
    ) -> Result<Self, ReadStore> {
        let is_valid = *names == Names::Whole && origin != Origin::Restored;
        let since = read_counter(store, SINCE)?;
        let records = scan_slots(store, Space::Meta, meta::SEEN, None, Partition::COUNT)?;
        let records = records.into_iter().filter_map(|(_, value)| value);
        let seen = records.filter_map(|record| {
            let (record, last) = records::decode::<(SeenRecord, u64)>(&record).ok()?;
            let partition = Partition::new(record.partition)?;
            let mut seen = Seen::default();
            if is_valid {
                seen = Seen::stored(&record)?;
            }
            seen.last = if is_valid { last } else { last_dot };
            Some((partition, seen))
        });
        Ok(Self {
            seen: seen.collect(),
            since: since.filter(|_| is_valid).unwrap_or(last_dot),
            is_anew: !is_valid,
        })
    }

    /// Lets no write up to the present one count as seen.
    pub(super) fn forget_all(&mut self, last: u64) {
        self.seen.values_mut().for_each(|it| {
            *it = Seen {
                last,
                ..Seen::default()
            }
        });
        (self.since, self.is_anew) = (last, true);
    }

    /// Copies the seen writes, so that they lie together in memory.
    pub(super) fn pack(&mut self) {
        let seen = self.seen.iter();
        self.seen = seen.map(|(at, seen)| (*at, seen.clone())).collect();
    }

    /// The seen writes of a partition, if tombstones were collected in it. They show which writes
    /// of an old copy were deleted.
    pub(super) fn forgotten_in(&self, partition: Partition) -> Option<&CausalContext> {
        let seen = self.seen.get(&partition);
        Some(&seen.filter(|seen| seen.has_forgotten)?.context)
    }
}

impl Storage {
    pub(crate) fn record_since(&mut self, io: &mut Io) {
        let since = self.seen.since.to_be_bytes().to_vec();
        io.put_meta(SINCE, since);
        if self.seen.is_anew {
            for partition in self.seen.seen.keys().copied().collect::<Vec<_>>() {
                self.record_seen(partition, io);
            }
        }
    }

    pub(crate) fn record_seen(&self, partition: Partition, io: &mut Io) {
        if let Some(seen) = self.seen.seen.get(&partition) {
            let record = records::encode(&(seen.record(partition), seen.last));
            io.put_meta(record_key(partition), record);
        }
    }

    /// Adds writes that this store has seen. Returns whether tombstones in the partition were
    /// collected. Other nodes then rely on the record of seen writes, so it has to be stored.
    pub(crate) fn join_seen(
        &mut self,
        partition: Partition,
        seen: &ReportedSeen,
        io: &mut Io,
    ) -> bool {
        let own = self.seen.seen.entry(partition).or_default();
        // A restored store and an earlier release leave invalid records of leaves behind.
        if seen.has_forgotten && !core::mem::replace(&mut own.has_forgotten, true) {
            self.leaf_writes.clear(partition, io);
        }
        own.context.join(&seen.members);
        self.leaf_writes.join(partition, &seen.leaves, io);
        own.has_forgotten
    }

    /// Records a write of this store in a partition of which its copy does not count.
    pub(crate) fn note_own(
        &mut self,
        partition: Partition,
        counter: u64,
        io: &mut Io,
        holdings: &mut Holdings,
    ) {
        if holdings.is_whole(partition) {
            return;
        }
        let since = self.seen.since;
        let seen = self.seen.seen.entry(partition).or_default();
        let before = seen.last.max(since);
        self.dots
            .insert_known(before + 1..=counter, &mut seen.context);
        seen.last = counter;
        self.record_seen(partition, io);
        holdings.leave_anew(partition);
    }

    /// The partitions in handoff in which this store has written since the sync began. The peer was
    /// not informed that it has these writes.
    pub(crate) fn written_since(
        &self,
        set: &Partitions,
        last_dot: u64,
        holdings: &Holdings,
    ) -> Partitions {
        let last = |partition| self.seen.seen.get(&partition).map_or(0, |seen| seen.last);
        let is_written = |at: &Partition| holdings.is_leaving(*at) && last(*at) > last_dot;
        set.iter().filter(is_written).collect()
    }

    /// Records the own writes in partitions that have moved from this node to others. Its copies
    /// contain everything that this store has written until now.
    pub(crate) fn note_left(
        &mut self,
        were_complete: &Partitions,
        io: &mut Io,
        holdings: &Holdings,
    ) {
        let last = self.last_dot();
        for partition in were_complete {
            if !holdings.is_whole(partition) && last > 0 {
                let seen = self.seen.seen.entry(partition).or_default();
                self.dots.insert_known(1..=last, &mut seen.context);
                seen.last = last;
                self.record_seen(partition, io);
            }
        }
    }

    /// Deletes the seen writes of a partition after its data was removed or damaged.
    pub(crate) fn unsee(&mut self, partition: Partition, io: &mut Io, holdings: &Holdings) {
        // Planted bug: a node that becomes a replica again assumes that it still has its earlier
        // data.
        if planted(Bug::SeenOutlivesData) {
            return;
        }
        for link in io.peers.links.values_mut() {
            link.unseen.insert(partition);
        }
        let last = self.last_dot();
        if let Some(seen) = self.seen.seen.get_mut(&partition) {
            if seen.has_forgotten {
                self.leaf_writes.clear(partition, io);
            }
            *seen = Seen {
                last: seen.last,
                ..Seen::default()
            };
        }
        let is_damaged = holdings.is_replica(partition);
        if is_damaged {
            // It is unknown which of this store's own writes are lost.
            self.seen.seen.entry(partition).or_default().last = last;
        }
        self.record_seen(partition, io);
    }

    /// Returns all writes that this store has seen in a partition.
    pub(crate) fn seen_in(&self, partition: Partition, holdings: &Holdings) -> Seen {
        let seen = self.seen.seen.get(&partition);
        let mut seen = seen.cloned().unwrap_or_default();
        if holdings.is_whole(partition) {
            let own = 1..=self.last_dot();
            self.dots.insert_known(own, &mut seen.context);
        }
        seen
    }

    pub(crate) fn weigh(&mut self, key: &Key, io: &Io) -> usize {
        let loaded = self.load(&key.position(), io);
        let entry = loaded.ok().flatten();
        entry.map_or(0, crate::storage::objects::CachedObject::encoded_bytes)
    }

    pub(crate) fn forgotten(&self, partition: Partition) -> Option<&CausalContext> {
        self.seen.forgotten_in(partition)
    }

    /// Returns the seen ones among these writes of members and leaves, if tombstones in their
    /// partition were collected.
    pub(crate) fn forgotten_among(
        &self,
        partition: Partition,
        dots: &CausalContext,
        io: &Io,
    ) -> CausalContext {
        let Some(seen) = self.forgotten(partition) else {
            return CausalContext::new();
        };
        let mut found = dots.common(seen);
        let is_leaf =
            |id: &ReplicaId| found.max_of(*id) < dots.max_of(*id) && !io.peers.has_store(id);
        for writer in Vec::from_iter(dots.replicas().filter(is_leaf)) {
            found.join(&self.leaf_writes.of(partition, writer, io).common(dots));
        }
        with_removals(found).common(dots)
    }

    /// Returns the seen writes of leaves in a partition, unless they exceed a size.
    pub(crate) fn few_leaf_writes(
        &self,
        partition: Partition,
        bytes_max: usize,
        io: &Io,
    ) -> Option<CausalContext> {
        self.leaf_writes.joined(partition, bytes_max, io)
    }

    /// Returns the seen writes of leaves in a partition, for a peer that takes over its data.
    pub(crate) fn leaf_records(
        &self,
        partition: Partition,
        peer: NodeId,
        io: &mut Io,
    ) -> Vec<SeenRecord> {
        match self.forgotten(partition).is_some() && io.is_connected(&peer) {
            true => self.leaf_writes.records(partition, io),
            false => Vec::new(),
        }
    }
}

/// Adds a dot for the removal of each write: the same counter under a derived replica id.
///
/// States with equal versions must be equal, so the deletion of an old copy needs dots of its own.
/// In most namespaces, it brings all seen writes of the partition, which include the original
/// deletion. With leaves, this would add thousands of ids to a key.
pub(crate) fn with_removals(mut writes: CausalContext) -> CausalContext {
    for (writer, run) in writes.clone().runs() {
        writes.insert_run(replica_ids::of_removals(writer), run);
    }
    writes
}
