//! Reserved dots, with which a put is sent to the replicas while this node's disk still writes it.
//!
//! The disks of the coordinator and of the replicas then flush at the same time, instead of one
//! after the other. The answer to the client still waits for both. After a crash, however, a
//! replica may have a write that its coordinator has lost. Three rules make this harmless:
//!
//! 1. **A reservation comes first.** It is durable before such a write is sent, and names a range
//!    of dots and the replicas that may receive them. After a crash, the store continues behind
//!    the range, so that no dot is used twice.
//! 2. **The reserved dots that were not durable form a *gap*.** The store does not know which keys
//!    they belong to. Neither the versions of its writes nor its [seen writes](super::seen) cover
//!    them, because a covered dot without a value counts as deleted.
//! 3. **A gap closes once the store has synced with each replica of the reservation.** It then has
//!    every write in the gap that exists. If such a replica never returns, the gap stays. These
//!    syncs begin at once, and each lost write that returns is queued for the other replicas again.
//!
//! Only puts qualify. A later write of another kind may build on this store's previous one, as the
//! sum of a counter does.
//!
//! Source: the leader of a Raft group writes to its disk in parallel with its followers (Ongaro,
//! "Consensus: Bridging Theory and Practice", 2014, section 10.2.1). Where we differ: there are no
//! terms, so the gap separates the writes before a crash from those after it.

use core::ops::RangeInclusive;
use std::collections::BTreeMap;

use meshwork_crdt::ReplicaId;
use meshwork_dht::{Partition, Partitions};
use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};
use serde::{Deserialize, Serialize};

use crate::io::Io;
use crate::partitions::PartitionSet;
use crate::placement::holdings::Holdings;
use crate::records::{self, meta};
use crate::store::{ReadStore, Space, Store};

/// The number of dots that are reserved at a time.
const RESERVED: u64 = 16_384;

/// The number of open gaps from which a store reserves no more dots. Each gap adds a run to the
/// seen writes of every partition.
const GAPS_MAX: usize = 8;

/// The reservation of a store, and the gaps that crashes have left.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    present: Option<Reservation>,
    gaps: Vec<Gap>,
    /// The number of puts that have waited for replicas since the last sweep.
    puts: u32,
    /// Whether the next batch has to update the records.
    is_changed: bool,
}

#[derive(Debug)]
struct Reservation {
    recipients: Recipients,
    /// The batch that makes the recipients durable, once they are recorded.
    begun: Option<u64>,
    /// The last reserved dot.
    until: u64,
    /// The batch that makes `until` durable.
    extended: u64,
    /// The last dot that is reserved while that batch is not durable.
    until_before: u64,
}

/// The replicas that may receive writes early, each with its store and its partitions.
type Recipients = BTreeMap<NodeId, (ReplicaId, Partitions)>;

/// Dots of which peers may have writes that this store has lost.
#[derive(Debug)]
struct Gap {
    first: u64,
    last: u64,
    /// The replicas with which this store has not synced since. `None` if their record was damaged,
    /// so that the gap never closes.
    unsynced: Option<Recipients>,
}

#[derive(Serialize, Deserialize)]
struct ReservationsRecord {
    replica: ReplicaId,
    present: Option<RecipientsRecord>,
    gaps: Vec<(u64, u64, Option<RecipientsRecord>)>,
}

type RecipientsRecord = Vec<(NodeId, ReplicaId, PartitionSet)>;

fn to_record(recipients: &Recipients) -> RecipientsRecord {
    let all = recipients.iter();
    all.map(|(node, (store, set))| (*node, *store, PartitionSet::of(set)))
        .collect()
}

fn from_record(record: RecipientsRecord) -> Recipients {
    let all = record.into_iter();
    all.map(|(node, store, set)| (node, (store, set.first_half())))
        .collect()
}

/// The partitions that are recorded for a peer, if it still has the same store.
fn partitions_of<'a>(recipients: &'a Recipients, peer: NodeId, io: &Io) -> Option<&'a Partitions> {
    let (store, partitions) = recipients.get(&peer)?;
    (io.peers.stores.get(&peer) == Some(store)).then_some(partitions)
}

/// The store of a peer, if the peer can become a recipient.
fn recipient_store(peer: NodeId, io: &Io) -> Option<ReplicaId> {
    let store = io.peers.stores.get(&peer).copied();
    store.filter(|_| io.is_connected(&peer))
}

impl Reservation {
    /// The last dot that no later run of this store draws again.
    fn durable_until(&self, io: &Io) -> u64 {
        match io.journal.is_durable(self.extended) {
            true => self.until,
            false => self.until_before,
        }
    }
}

impl Reservations {
    /// Reads the records of an earlier run, whose dots end at `last`. If that run has left a
    /// reservation, its dots behind `drawn` become a gap.
    pub(super) fn restore(
        store: &dyn Store,
        replica: ReplicaId,
        drawn: Option<u64>,
        last: u64,
    ) -> Result<Self, ReadStore> {
        let record = match store.get(Space::Meta, meta::RESERVED) {
            Ok(None) if drawn.is_none() => return Ok(Self::default()),
            // The store has lost records, and has a new replica id for this reason.
            Ok(None) => return Ok(Self::with(Vec::new())),
            Ok(Some(bytes)) => records::decode::<ReservationsRecord>(&bytes).ok(),
            Err(ReadStore::Damaged { .. }) => None,
            Err(error @ ReadStore::Engine { .. }) => return Err(error),
        };
        let gaps = match record {
            None => vec![(1, last, None)],
            // A restored store has a new replica id, and no peer has a dot of that id.
            Some(record) if record.replica != replica => Vec::new(),
            Some(ReservationsRecord { present, gaps, .. }) => {
                let first = drawn.unwrap_or(0).saturating_add(1);
                let latest = present.map(|recipients| (first, last, Some(recipients)));
                gaps.into_iter().chain(latest).collect()
            }
        };
        let gaps = gaps.into_iter().map(|(first, last, unsynced)| Gap {
            first,
            last,
            unsynced: unsynced.map(from_record),
        });
        Ok(Self::with(gaps.collect()))
    }

    /// Begins a run with these gaps. Its first batch replaces the records of the previous run.
    fn with(gaps: Vec<Gap>) -> Self {
        Self {
            gaps,
            is_changed: true,
            ..Self::default()
        }
    }

    /// Drops the reservation and the gaps, because no peer has a dot of a new replica id.
    pub(super) fn clear(&mut self) {
        *self = Self::with(Vec::new());
    }

    /// The first and the last dot of each gap, in ascending order.
    pub(super) fn gaps(&self) -> impl Iterator<Item = (u64, u64)> {
        // Planted bug: the puts that a crash has undone count as seen, and therefore as deleted.
        let gaps = self.gaps.iter().filter(|_| !planted(Bug::GapCovered));
        gaps.map(|gap| (gap.first, gap.last))
    }

    pub(super) const fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// The key of the record with the last drawn dot.
    ///
    /// [`meta::DOTS`] is the dot behind which the next run continues, also if it is a run of an
    /// earlier release. During a reservation, this is its end.
    pub(super) const fn key_of_last_dot(&self) -> &'static [u8] {
        match self.present {
            None => meta::DOTS,
            Some(_) => meta::DRAWN,
        }
    }

    /// Adds all changes to the open batch. Extends the reservation if few dots are left behind
    /// `last`.
    pub(super) fn record(&mut self, replica: ReplicaId, last: u64, io: &mut Io) {
        if let Some(present) = &mut self.present
            && present.until < last + RESERVED / 2
        {
            present.until_before = present.durable_until(io);
            present.until = last + RESERVED;
            present.extended = io.put_meta(meta::DOTS, present.until.to_be_bytes().to_vec());
        }
        if !core::mem::take(&mut self.is_changed) {
            return;
        }
        let gap = |gap: &Gap| (gap.first, gap.last, gap.unsynced.as_ref().map(to_record));
        let record = ReservationsRecord {
            replica,
            present: self.present.as_ref().map(|it| to_record(&it.recipients)),
            gaps: self.gaps.iter().map(gap).collect(),
        };
        if record.present.is_none() {
            io.delete_meta(meta::DRAWN.to_vec());
        }
        let batch = match record.present.is_none() && record.gaps.is_empty() {
            true => io.delete_meta(meta::RESERVED.to_vec()),
            false => io.put_meta(meta::RESERVED, records::encode(&record)),
        };
        if let Some(present) = &mut self.present {
            present.begun = Some(batch);
        }
    }

    /// Whether a new reservation would let a put in this partition reach more replicas early.
    fn lacks_recipient(&self, partition: Partition, io: &Io, holdings: &Holdings) -> bool {
        let is_recipient = |peer: NodeId| {
            let present = self.present.as_ref();
            let partitions = present.and_then(|it| partitions_of(&it.recipients, peer, io));
            partitions.is_some_and(|partitions| partitions.contains(partition))
        };
        let mut replicas = holdings.placement().replicas(partition).iter();
        replicas.any(|peer| !is_recipient(*peer) && recipient_store(*peer, io).is_some())
    }

    /// Counts a put that waits for replicas. Reserves dots for the next puts if there have been
    /// several lately.
    pub(crate) fn note_put(&mut self, partition: Partition, io: &Io, holdings: &Holdings) {
        self.puts = self.puts.saturating_add(1);
        let may_reserve = self.puts > 1 && self.gaps.len() < GAPS_MAX;
        if may_reserve && self.lacks_recipient(partition, io, holdings) {
            let recipients = io.peers.links.keys().filter_map(|peer| {
                let (store, shared) = (recipient_store(*peer, io)?, holdings.shared_with(*peer));
                (!shared.is_empty()).then_some((*peer, (store, shared)))
            });
            self.present = Some(Reservation {
                recipients: recipients.collect(),
                begun: None,
                until: 0,
                extended: 0,
                until_before: 0,
            });
            self.is_changed = true;
        }
    }

    /// Whether a durable reservation contains this dot.
    pub(crate) fn is_reserved(&self, dot: u64, io: &Io) -> bool {
        let present = self.present.as_ref();
        present.is_some_and(|present| dot <= present.durable_until(io))
    }

    /// The partitions in which a peer may receive puts before they are durable.
    pub(crate) fn early_partitions(&self, peer: NodeId, io: &Io) -> Option<&Partitions> {
        let present = self.present.as_ref();
        let is_durable = |it: &&Reservation| it.begun.is_some_and(|it| io.journal.is_durable(it));
        partitions_of(&present.filter(is_durable)?.recipients, peer, io)
    }

    /// Ends the reservation, so that a later crash leaves no gap.
    pub(crate) fn end_reservation(&mut self) {
        self.is_changed |= self.present.take().is_some();
    }

    /// Ends the reservation if no put has needed it since the last call.
    pub(crate) fn end_unused_reservation(&mut self) {
        if core::mem::take(&mut self.puts) == 0 {
            self.end_reservation();
        }
    }

    /// The number of gaps that have not closed yet.
    pub(crate) const fn gaps_len(&self) -> usize {
        self.gaps.len()
    }

    /// The partitions that have to be synced with a peer before the gaps can close.
    pub(crate) fn due_with(&self, peer: NodeId, io: &Io, holdings: &Holdings) -> Partitions {
        let gaps = self.gaps.iter();
        let unsynced = gaps.filter_map(|gap| partitions_of(gap.unsynced.as_ref()?, peer, io));
        let shared = |partitions| partitions & &holdings.shared_with(peer);
        unsynced.fold(Partitions::new(), |due, it| &due | &shared(it))
    }

    /// The dots of each gap that can close.
    pub(super) fn lost(&self) -> impl Iterator<Item = RangeInclusive<u64>> {
        let gaps = self.gaps.iter().filter(|gap| gap.unsynced.is_some());
        gaps.map(|gap| gap.first..=gap.last)
    }

    /// Records that this store has everything that a peer had of some partitions, and closes the
    /// gaps that wait for nothing else.
    pub(crate) fn close_gaps(&mut self, peer: NodeId, synced: &Partitions, io: &Io) {
        self.gaps.retain_mut(|gap| {
            let Some(unsynced) = &mut gap.unsynced else {
                return true;
            };
            if let Some(left) = partitions_of(unsynced, peer, io).map(|it| it - synced) {
                unsynced.entry(peer).and_modify(|(_, it)| *it = left);
            }
            let before = unsynced.len();
            unsynced.retain(|_, (_, partitions)| !partitions.is_empty());
            self.is_changed |= unsynced.len() < before;
            !unsynced.is_empty()
        });
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    reservations,
    crate::records::RECORD_VERSION,
    [ReservationsRecord]
);
