//! The time from which this store has kept each superseded version of the files in a namespace.
//!
//! A file without an earlier state may be new, or its states may be missing. Only this time tells
//! the two cases apart. Thinning leaves no gap, because it keeps the first state of a key and each
//! deletion.

use std::collections::BTreeMap;

use meshwork_dht::Partitions;
use meshwork_membership::Time;

use crate::io::Io;
use crate::placement::holdings::Holdings;
use crate::records::meta;
use crate::store::{ReadStore, Space, Store, all_slots};

/// The ends of the latest gaps in the history of this store.
#[derive(Debug, Default)]
pub(crate) struct HistoryGaps {
    /// The end of the latest gap of each namespace that has had files, in milliseconds since 1970.
    ends_ms: BTreeMap<String, u64>,
    /// The end of the gap of all other namespaces: the start of this run, or the end of a backfill.
    watched_since: Time,
    /// The partitions that were complete ever since.
    complete: Partitions,
}

/// The end of a gap that continues, or that ended at an unknown time.
pub(crate) const OPEN_END: u64 = u64::MAX;

/// Maximum number of namespaces with a record. The history of further ones never counts as complete.
const NAMESPACES_MAX: usize = 4_096;

impl HistoryGaps {
    pub(super) fn restore(
        store: &dyn Store,
        holdings: &Holdings,
        now: Time,
    ) -> Result<Self, ReadStore> {
        let mut ends_ms = BTreeMap::new();
        for slot in all_slots(store, Space::Meta, meta::HISTORY_GAP, NAMESPACES_MAX) {
            let (record, value) = slot?;
            let namespace = record.strip_prefix(meta::HISTORY_GAP).unwrap_or_default();
            let end_ms = value.and_then(|it| it.try_into().ok());
            let end_ms = end_ms.map_or(OPEN_END, u64::from_be_bytes);
            ends_ms.insert(String::from_utf8_lossy(namespace).into_owned(), end_ms);
        }

        Ok(Self {
            ends_ms,
            watched_since: now,
            complete: holdings.complete().clone(),
        })
    }

    /// Returns the end of the latest gap in a namespace.
    pub(super) fn end_ms(&self, namespace: &str, holdings: &Holdings, io: &Io) -> u64 {
        if !holdings.is_filled() {
            return OPEN_END;
        }
        let recorded = self.ends_ms.get(namespace).copied();
        recorded.unwrap_or_else(|| self.unrecorded_end_ms(io))
    }

    fn unrecorded_end_ms(&self, io: &Io) -> u64 {
        let watched_ms = io.now.0.saturating_sub(self.watched_since.0) / 1_000;
        let now_ms = io.at_most_ms();
        let now_ms = now_ms.filter(|_| self.ends_ms.len() < NAMESPACES_MAX);
        now_ms.map_or(OPEN_END, |it| it.saturating_sub(watched_ms))
    }

    /// Begins to record the gaps of a namespace, because it has a file.
    pub(crate) fn note_file(&mut self, namespace: &str, io: &mut Io) {
        if !self.ends_ms.contains_key(namespace) && self.ends_ms.len() < NAMESPACES_MAX {
            let end_ms = self.unrecorded_end_ms(io);
            self.ends_ms.insert(namespace.to_owned(), end_ms);
            record(namespace, end_ms, io);
        }
    }

    /// Notes that the history lacks a state that was superseded at `until_ms`.
    pub(super) fn note_loss(&mut self, namespace: &str, until_ms: u64, io: &mut Io) {
        if let Some(end_ms) = self.ends_ms.get_mut(namespace)
            && *end_ms < until_ms
        {
            *end_ms = until_ms;
            record(namespace, until_ms, io);
        }
    }

    /// Notes that the history does not take the state that is superseded now.
    pub(crate) fn note_omission(&mut self, namespace: &str, io: &mut Io) {
        if self.ends_ms.contains_key(namespace) {
            self.note_loss(namespace, io.at_most_ms().unwrap_or(OPEN_END), io);
        }
    }

    /// Notes the end of a backfill, which brings the present states without their history.
    pub(crate) fn note_holdings(&mut self, holdings: &Holdings, io: &mut Io) {
        self.complete = &self.complete & holdings.complete();
        if self.complete == *holdings.complete() || !holdings.is_filled() {
            return;
        }

        self.complete.clone_from(holdings.complete());
        self.watched_since = io.now;
        let now_ms = io.at_most_ms().unwrap_or(OPEN_END);
        for (namespace, end_ms) in &mut self.ends_ms {
            *end_ms = now_ms;
            record(namespace, now_ms, io);
        }
    }

    /// Lets the gaps end now that have no date, or a date from a clock that was ahead.
    pub(super) fn correct_dates(&mut self, io: &mut Io) {
        let Some(now_ms) = io.at_most_ms() else {
            return;
        };
        for (namespace, end_ms) in self.ends_ms.iter_mut().filter(|it| *it.1 > now_ms) {
            *end_ms = now_ms;
            record(namespace, now_ms, io);
        }
    }
}

fn record(namespace: &str, end_ms: u64, io: &mut Io) {
    let key = [meta::HISTORY_GAP, namespace.as_bytes()].concat();
    io.put_meta(key, end_ms.to_be_bytes().to_vec());
}
