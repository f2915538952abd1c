//! This node's renewals of counters and collections, until other replicas are known to have them.
//!
//! A replica that lacks a renewal at the earlier deadline may delete the older parts of the value.
//! The writer may have the only whole copy then, so it keeps this state in its history, even if it
//! is no replica.
//!
//! **Invariant:** a copy with a late renewal is not handed off before it was compared with all
//! replicas. One is not enough, because it may never have seen the earlier deadline. From then on,
//! the history of the replicas protects the older parts.

use std::collections::BTreeMap;

use meshwork_crdt::Object;
use meshwork_crdt::internals::RENEWAL_WAIT_MS;
use meshwork_dht::Position;

use crate::history::effects::has_parts;
use crate::io::Io;
use crate::placement::holdings::Holdings;
use crate::records::{self, meta};
use crate::storage::next_kept::outdated_from_ms;
use crate::store::{ReadStore, Space, Store, readable_records};

/// The keys with pending renewals. Each has a record with its earliest due times.
#[derive(Debug)]
pub(crate) struct Renewals(BTreeMap<Position, PendingRenewals>);

#[derive(Debug, Default)]
struct PendingRenewals {
    /// The renewals that no other replica has acknowledged in time. They decide about the warning.
    unacknowledged: RenewalQueue,
    /// The renewals that some replica lacks. They decide about the history.
    undelivered: RenewalQueue,
}

/// The oldest renewal, and all later ones together. A busy key thus advances in constant space.
#[derive(Clone, Copy, Debug, Default)]
struct RenewalQueue([Option<Renewal>; 2]);

#[derive(Clone, Copy, Debug)]
struct Renewal {
    /// The time from which the renewal is late, in milliseconds since 1970.
    due_ms: u64,
    /// Its number in the outbox.
    seq: u64,
}

impl RenewalQueue {
    fn push(&mut self, mut renewal: Renewal) {
        let [first, later] = &mut self.0;
        let place = if first.is_none() { first } else { later };
        renewal.due_ms = renewal.due_ms.min(place.map_or(u64::MAX, |it| it.due_ms));
        *place = Some(renewal);
    }

    fn acknowledge(&mut self, seq: u64, io: &Io) {
        while self.0[0].is_some_and(|it| it.seq <= seq) && !self.is_late(io) {
            self.0 = [self.0[1], None];
        }
    }

    fn due_ms(&self) -> Option<u64> {
        self.0.iter().flatten().map(|it| it.due_ms).min()
    }

    fn is_late(&self, io: &Io) -> bool {
        // A device without a battery starts with an old time.
        let has_passed =
            |due_ms| io.awaits_clock() || io.at_most_ms().is_none_or(|it| it >= due_ms);
        self.due_ms().is_some_and(has_passed)
    }
}

/// The earliest deadline of a live counter or collection.
pub(crate) fn deadline_of_parts(object: &Object, io: &Io) -> Option<u64> {
    let deadlines = object
        .as_expiry()
        .filter(|_| has_parts(object) && !io.is_expired(object));
    deadlines?.earliest_ms()
}

fn record_key(position: &Position) -> Vec<u8> {
    [meta::RENEWED, position.as_bytes()].concat()
}

impl Renewals {
    /// Reads the pending renewals of an earlier run.
    pub(crate) fn restore(store: &dyn Store) -> Result<Self, ReadStore> {
        let parse = |(key, value): (Vec<u8>, Vec<u8>)| {
            let position = Position::from_bytes(key.strip_prefix(meta::RENEWED)?.try_into().ok()?);
            let times: [Option<u64>; 2] = records::decode(&value).ok()?;
            let queue = |due_ms: Option<u64>| {
                RenewalQueue([
                    due_ms.map(|due_ms| Renewal {
                        due_ms,
                        seq: u64::MAX,
                    }),
                    None,
                ])
            };
            let [unacknowledged, undelivered] = times.map(queue);
            Some((
                position,
                PendingRenewals {
                    unacknowledged,
                    undelivered,
                },
            ))
        };
        let records = readable_records(store, Space::Meta, meta::RENEWED)?;
        Ok(Self(records.into_iter().filter_map(parse).collect()))
    }

    /// Records a renewal with the open batch. It moves a deadline from `old_ms` to `new_ms`.
    pub(crate) fn begin(
        &mut self,
        position: Position,
        seq: u64,
        old_ms: u64,
        new_ms: Option<u64>,
        io: &mut Io,
    ) {
        let times = |it: &PendingRenewals| [it.unacknowledged.due_ms(), it.undelivered.due_ms()];
        let pending = self.0.entry(position).or_default();
        let recorded = times(pending);
        let drift_ms = u64::try_from(io.config.drift_max.as_millis()).unwrap_or(u64::MAX);
        let due_ms = old_ms - drift_ms.min(old_ms.saturating_sub(io.day_ms()) / 2);
        if old_ms > io.day_ms() {
            pending.unacknowledged.push(Renewal { due_ms, seq });
        }
        // An expiry by a still earlier deadline may arrive at any time. A replica without this
        // renewal then keeps the older parts only until `old_ms`.
        let due_ms = due_ms.min(outdated_from_ms(old_ms, new_ms));
        pending.undelivered.push(Renewal { due_ms, seq });
        if times(pending) != recorded {
            io.put_meta(record_key(&position), records::encode(&times(pending)));
        }
    }

    /// Handles a replica's acknowledgement of a delta. `is_delivered` tells whether all have it.
    pub(crate) fn acknowledge(
        &mut self,
        position: &Position,
        seq: u64,
        is_delivered: impl FnOnce() -> bool,
        io: &mut Io,
        holdings: &Holdings,
    ) {
        let Some(pending) = self.0.get_mut(position) else {
            return;
        };
        pending.unacknowledged.acknowledge(seq, io);
        if holdings.is_replica(position.partition()) {
            // The history of a replica needs no pending renewal.
            pending.undelivered = pending.unacknowledged;
        } else if is_delivered() {
            pending.undelivered.acknowledge(seq, io);
        }
        if pending.undelivered.due_ms().is_none() {
            self.end(position, io);
        }
    }

    /// Whether the older parts of a key depend on the history of this node.
    pub(crate) fn is_late(&self, position: &Position, io: &Io) -> bool {
        self.0
            .get(position)
            .is_some_and(|it| it.undelivered.is_late(io))
    }

    /// Whether the replicas may have stopped waiting for a renewal.
    pub(crate) fn is_overdue(&self, position: &Position, io: &Io) -> bool {
        let due_ms = self
            .0
            .get(position)
            .and_then(|it| it.unacknowledged.due_ms());
        due_ms.is_some_and(|it| {
            io.at_most_ms()
                .is_none_or(|now_ms| now_ms.saturating_sub(it) >= RENEWAL_WAIT_MS)
        })
    }

    /// Ends the pending renewals of a key. Returns whether one has reached no other replica in time.
    pub(crate) fn end(&mut self, position: &Position, io: &mut Io) -> bool {
        let Some(pending) = self.0.remove(position) else {
            return false;
        };
        io.delete_meta(record_key(position));
        pending.unacknowledged.is_late(io)
    }

    /// The keys with pending renewals.
    pub(crate) fn positions(&self) -> impl Iterator<Item = Position> {
        self.0.keys().copied()
    }
}
