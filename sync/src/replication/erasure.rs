//! Removes the data under [erased paths](crate::policy::erasures) from this node.
//!
//! A value is deleted by an ordinary write with a dot of its own, so equal versions still mean equal
//! states, and earlier releases merge the deletion. An arriving value is deleted in the batch that
//! merges it. A walk through the store finds all others, after each erasure and after each start.

use core::time::Duration;
use std::collections::BTreeSet;

use meshwork_crdt::Op;

use crate::io::timers::Timer;
use crate::key::Key;
use crate::policy::tokens::Right;
use crate::records::{self, meta};
use crate::replication::Replication;
use crate::store::{ReadStore, Space, scan_slots};

/// The progress of this node.
#[derive(Debug, Default)]
pub(super) struct ErasureProgress {
    /// The digest of the erasures that are durably carried out.
    done: u64,
    walk: Option<ErasureWalk>,
}

#[derive(Debug, Default)]
struct ErasureWalk {
    /// The digest of the erasures at the beginning, or 0 after a failure.
    digest: u64,
    /// The next segment of the history's log, which precedes the places.
    segment: u64,
    /// An index into [`PLACES`], and the last examined record there.
    place: usize,
    reached: Option<Vec<u8>>,
    /// The batch that must be durable before the next step reads the store.
    batch: u64,
}

/// The records that contain values, or lead to them. Each begins with its key. Copies follow
/// objects, because an object may become a cached copy during the walk.
const PLACES: [(Space, &[u8]); 4] = [
    (Space::Objects, b""),
    (Space::Meta, meta::COPIED),
    (Space::Outbox, b""),
    (Space::Meta, meta::AGED),
];

/// Number of records in a step, the pause between steps, and the pause after a failure.
const AT_ONCE: usize = 256;
const PAUSE: Duration = Duration::from_millis(2);
const RETRY: Duration = Duration::from_secs(10);

impl Replication {
    /// The digest of the erasures that this node has carried out.
    #[doc(hidden)]
    pub const fn erasures_done(&self) -> u64 {
        self.erasure.done
    }

    /// Begins a walk if one is needed. A walk in progress ends first, so that it cannot starve.
    pub(super) fn begin_erasure(&mut self) {
        self.begin_erasure_in(PAUSE);
    }

    fn begin_erasure_in(&mut self, pause: Duration) {
        let (digest, io) = (self.node.policies.erasures().digest(), &mut self.node.io);
        if self.erasure.walk.is_none() && self.erasure.done != digest {
            let batch = io.journal.latest();
            self.erasure.walk = Some(ErasureWalk {
                digest,
                batch,
                ..ErasureWalk::default()
            });
            io.set_timer_in(pause, Timer::Erase);
        }
    }

    pub(super) fn continue_erasure(&mut self) {
        let Some(mut walk) = self.erasure.walk.take() else {
            return;
        };
        let journal = &self.node.io.journal;
        if journal.failure().is_some() {
            return self.begin_erasure_in(RETRY);
        }
        if journal.is_durable(walk.batch) && !journal.is_full() {
            let Some(place) = PLACES.get(walk.place) else {
                self.erasure.done = walk.digest;
                return self.begin_erasure_in(if walk.digest == 0 { RETRY } else { PAUSE });
            };
            if let Err(error) = self.erase_page(*place, &mut walk) {
                self.node.io.store_broke(error);
                return self.begin_erasure_in(RETRY);
            }
        }
        self.erasure.walk = Some(walk);
        self.node.io.set_timer_in(PAUSE, Timer::Erase);
    }

    fn erase_page(
        &mut self,
        (space, within): (Space, &[u8]),
        walk: &mut ErasureWalk,
    ) -> Result<(), ReadStore> {
        if walk.segment < u64::MAX {
            let node = &mut self.node;
            let is_erased = |key: &Key, _| node.policies.is_erased(key);
            node.history
                .drop_waiting(|key| is_erased(key, 0), &mut node.io);
            let log = &mut node.history.log;
            if log
                .sweep(&mut walk.segment, &is_erased, None, &mut node.io)?
                .is_partial
            {
                walk.digest = 0;
            }
            walk.batch = node.io.journal.latest();
            return Ok(());
        }
        let page = scan_slots(
            self.node.io.store(),
            space,
            within,
            walk.reached.as_deref(),
            AT_ONCE,
        )?;
        walk.reached = page.last().map(|(record, _)| record.clone());
        walk.place += usize::from(page.is_empty());
        // Hints and appended deltas have no key. Misreading one is harmless, because of the filter.
        let (mut keys, mut suspects) = (BTreeSet::new(), Vec::new());
        for (record, value) in &page {
            let key = value
                .as_ref()
                .and_then(|it| records::decode::<Key>(it).ok());
            if key
                .as_ref()
                .is_none_or(|it| self.node.policies.is_erased(it))
            {
                keys.extend(key);
                suspects.push(record);
            }
        }
        for key in &keys {
            self.node.history.purge_separate(key, &mut self.node.io)?;
            if !self.erase(key) {
                walk.digest = 0;
            }
        }
        if within == meta::COPIED {
            for record in suspects {
                self.cache.drop_orphan(record, &mut self.node.io.journal);
            }
        }
        if walk.place == PLACES.len() {
            self.erase_reports();
        }
        if page.is_empty() || !keys.is_empty() {
            walk.batch = self.node.io.journal.latest();
        }
        Ok(())
    }

    /// Removes the names of erased keys from the reports for the operator.
    fn erase_reports(&mut self) {
        let (io, policies) = (&mut self.node.io, &self.node.policies);
        let is_erased = |key: &Key| policies.is_erased(key);
        self.node.late_renewals.erase(is_erased, io);
        self.node.differing.retain(|it| !is_erased(it));
        if let Some(rollback) = &mut self.rollback {
            let named = &mut rollback.report.named;
            if named.extract_if(.., |it| is_erased(it)).count() > 0 {
                rollback.record(io);
            }
        } else if matches!(io.store().get(Space::Meta, meta::ROLLBACK), Ok(Some(_))) {
            // The record is void, because the store has drawn a new id.
            io.delete_meta(meta::ROLLBACK.to_vec());
        }
    }

    /// Erases a key again if a change of it was merged.
    pub(super) fn erase_merged(&mut self, key: &Key) {
        if self.node.policies.is_erased(key) && !self.erase(key) {
            self.erasure.done = 0;
            self.erasure
                .walk
                .iter_mut()
                .for_each(|walk| walk.digest = 0);
            self.begin_erasure_in(RETRY);
        }
    }

    /// Removes the values of a key from the objects, the cache and the outbox. Returns whether it
    /// succeeded.
    fn erase(&mut self, key: &Key) -> bool {
        let (node, cache, position) = (&mut self.node, &mut self.cache, key.position());
        cache.erase_copy(key, node);
        let is_deleted = match node.storage.load(&position, &node.io) {
            Ok(entry) if entry.is_none_or(|it| !it.object.has_value()) => true,
            Ok(_) if node.policies.rights.allow(&node.io.me, Right::Write, key) => self
                .coordinator
                .write_unasked(key.clone(), Op::Delete.into(), node, cache),
            // Replicas would refuse the deletion of a limited member, which holds only a copy.
            Ok(_) => {
                node.watch.note_change(key, &mut node.io);
                let entries = node.stored_entries(key);
                let removed = node.storage.remove(&position, &mut node.io);
                node.note_stored_entries(key, entries, None);
                removed.is_ok()
            }
            Err(_) => false,
        };
        node.storage.rewrite(&position, &mut node.io);
        node.delivery.fold_values(position, &mut node.io).is_ok() && is_deleted
    }
}
