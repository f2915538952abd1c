//! The source of dots: one counter for the whole store, so that no dot is used twice (invariant 2).

use core::ops::RangeInclusive;

use meshwork_crdt::{CausalContext, Dot, ReplicaId};
use meshwork_membership::planted::{Bug, planted};

use crate::io::Io;
use crate::records::meta;
use crate::storage::Storage;
use crate::storage::reservation::Reservations;
use crate::store::{ReadStore, Space, Store};

/// Draws dots. The last dot is made durable in the same batch as the write that it identifies. A
/// dot leaves the node only after this batch is durable, or if it is [reserved](super::reservation).
/// No other node has therefore seen a dot that is drawn again after a crash.
#[derive(Debug)]
pub(super) struct Dots {
    replica: ReplicaId,
    pub(super) last: u64,
    recorded: u64,
    reservations: Reservations,
}

impl Dots {
    /// Continues after the last dot that an earlier run has recorded or reserved.
    pub(super) fn restore(store: &dyn Store, replica: ReplicaId) -> Result<Self, ReadStore> {
        let drawn = match read_counter(store, meta::DRAWN) {
            Err(ReadStore::Damaged { .. }) => None,
            drawn => drawn?,
        };
        // A store that has lost records may have either one without the other.
        let last = stored_dots(store)?.max(drawn.unwrap_or(0));
        Ok(Self {
            replica,
            last,
            recorded: last,
            reservations: Reservations::restore(store, replica, drawn, last)?,
        })
    }

    /// Adds a run of this store's dots to a context, except for those in gaps.
    pub(super) fn insert_known(&self, run: RangeInclusive<u64>, context: &mut CausalContext) {
        let (mut from, to) = run.into_inner();
        for (first, last) in self.reservations.gaps() {
            context.insert_run(self.replica, from..=to.min(first.saturating_sub(1)));
            from = from.max(last.saturating_add(1));
        }
        context.insert_run(self.replica, from..=to);
    }
}

impl Storage {
    /// Continues under a new replica id, without the seen writes, which name dots of the old one.
    pub(crate) fn become_writer(&mut self, replica: ReplicaId, io: &mut Io) {
        (self.dots.replica, self.objects.own) = (replica, replica);
        self.dots.reservations.clear();
        self.change_log = None;
        self.seen.forget_all(self.dots.last);
        self.record_since(io);
    }

    /// The first dot that this store has not drawn yet.
    pub(crate) const fn free_dot(&self) -> Dot {
        Dot::new(self.dots.replica, self.dots.last + 1)
    }

    /// The dot behind which none of this store's dots belongs to an object, if `written` is its
    /// last known write of the object. Any dot in a gap may belong to it.
    pub(crate) fn claim_after(&self, written: u64) -> u64 {
        let ends = self.dots.reservations.gaps().map(|(_, last)| last);
        ends.fold(written, u64::max)
    }

    /// Whether a version covers a put that this store has lost in a crash.
    pub(crate) fn covers_lost_put(&self, version: &CausalContext) -> bool {
        let mut lost = self.dots.reservations.lost();
        lost.any(|run| version.overlaps(self.dots.replica, &run))
    }

    pub(crate) const fn reservations(&self) -> &Reservations {
        &self.dots.reservations
    }

    pub(crate) const fn reservations_mut(&mut self) -> &mut Reservations {
        &mut self.dots.reservations
    }

    /// Draws all dots before `free`, and returns the last of them.
    pub(crate) fn draw_until(&mut self, free: Dot) -> Dot {
        self.dots.last = self.dots.last.max(free.counter.saturating_sub(1));
        Dot::new(self.dots.replica, self.dots.last)
    }

    /// The id under which this store draws its dots.
    pub(crate) const fn replica_id(&self) -> ReplicaId {
        self.dots.replica
    }

    /// The dot that stands for no write. No write has the counter 0.
    pub(crate) const fn no_dot(&self) -> Dot {
        Dot::new(self.dots.replica, 0)
    }

    /// The counter of the last dot that was drawn, or 0.
    pub(crate) const fn last_dot(&self) -> u64 {
        self.dots.last
    }

    /// Records the last dot with the open batch, which also contains the writes of the new dots.
    pub(crate) fn record_dots(&mut self, io: &mut Io) {
        let dots = &mut self.dots;
        let is_new = core::mem::replace(&mut dots.recorded, dots.last) != dots.last;
        // Planted bug: after a crash, dots are drawn again that peers have already seen.
        if (is_new && !planted(Bug::DotsNotDurable)) || dots.reservations.is_changed() {
            let key = dots.reservations.key_of_last_dot();
            io.put_meta(key, dots.last.to_be_bytes().to_vec());
            dots.reservations.record(dots.replica, dots.last, io);
        }
    }
}

/// Reads a record that consists of one dot's counter.
pub(super) fn read_counter(store: &dyn Store, key: &[u8]) -> Result<Option<u64>, ReadStore> {
    let recorded = store.get(Space::Meta, key)?;
    let counter = recorded.and_then(|bytes| <[u8; 8]>::try_from(bytes).ok());
    Ok(counter.map(u64::from_be_bytes))
}

/// Returns the last dot that a store has recorded or reserved, or 0 if there is none.
///
/// No peer may have a later dot of this store.
///
/// # Errors
/// As [`Store::get`].
pub fn stored_dots(store: &dyn Store) -> Result<u64, ReadStore> {
    Ok(read_counter(store, meta::DOTS)?.unwrap_or(0))
}

/// Returns the last dot whose write a store has made durable, or 0 if there is none.
///
/// A peer may have a later dot of this store only from a put that was pushed to it.
///
/// # Errors
/// As [`Store::get`].
pub fn stored_writes(store: &dyn Store) -> Result<u64, ReadStore> {
    read_counter(store, meta::DRAWN)?.map_or_else(|| stored_dots(store), Ok)
}
