//! Superseded states of keys, which are kept for a while so that they can be restored.
//!
//! When a replica merges a deletion or an overwrite, it writes the previous state in the same batch
//! as the change. Short overwritten states go to the [log](super::log). All others, and those of
//! releases up to 0.2.0, have *separate* records. No such state is part of the merged state:
//! versions, anti-entropy and tombstone collection do not depend on it. The setting of its
//! namespace limits its age, and `Config::history_bytes_max` limits the total size.
//!
//! A key keeps the first four overwritten states of a burst and then one a minute, one edited state
//! an hour, and up to eight deletions a minute. Its latest states, and all versions of a file, are
//! [staggered](super::staggered) instead.
//!
//! Before an insertion into a long collection, only an *outline* is kept: the version and the
//! deadline. Later states contain its values, and the next removal keeps the last of these in full.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::{Hlc, Object};
use meshwork_dht::Position;
use meshwork_membership::Time;
use serde::{Deserialize, Serialize};

use crate::history::effects::{has_file, has_parts, removes};
use crate::history::gaps::HistoryGaps;
use crate::history::late_versions::LateVersions;
use crate::history::lately_kept::LatelyKept;
use crate::history::log::StateLog;
use crate::history::lost_deletions;
use crate::history::pending::PendingStates;
use crate::history::segment::LoggedState;
use crate::history::state::{At, PastRecord};
use crate::history::verdict::{
    ComingMerge, OUTLINED_BYTES_MAX, Retention, Supersession, Verdict, may_outline, pace_of,
};
use crate::io::Io;
use crate::io::timers::Timer;
use crate::key::Key;
use crate::placement::holdings::Holdings;
use crate::policy::Policies;
use crate::quota::ledger::Column;
use crate::quota::weight::{Weight, content_bytes, signed};
use crate::records;
use crate::records::meta;
use crate::storage::Storage;
use crate::storage::next_kept::{KeptPace, NextKept, SHORT_BYTES};
use crate::storage::objects::CachedObject;
use crate::store::{ReadStore, Space, Store, scan_slots};

/// The facts in memory about the superseded states of this store.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) log: StateLog,
    pub(crate) gaps: HistoryGaps,
    /// The size of the separate records, as the last walk has counted it, with the changes since.
    bytes: u64,
    /// Whether a walk through all records is in progress. It counts them, and collects those whose
    /// retention has ended.
    walks: bool,
    /// The last record that the walk has examined.
    reached: Option<Vec<u8>>,
    /// The last record that was collected for lack of space. The next scan begins behind it, because
    /// the store would have to skip all deletions before it.
    shrunk: Option<Vec<u8>>,
    /// The size of the records that the walk has counted so far, in bytes.
    counted: u64,
    /// When the next walk begins.
    next_walk: Time,
    /// Whether a timer is set for the next step.
    is_due: bool,
    /// The batch that deletes the records that were collected last. Until it is durable, the store
    /// still returns them.
    batch: u64,
    /// The entries of dropped states that the store may still return, by the batches that delete them.
    dropped: BTreeMap<u64, BTreeSet<Vec<u8>>>,
    lately_kept: LatelyKept,
    pub(super) pending: PendingStates,
    pub(super) late_versions: LateVersions,
}

/// The entry of a superseded state in the order in which states are collected.
#[derive(Debug, Serialize, Deserialize)]
struct AgedRecord {
    key: Key,
    bytes: u32,
}

/// Number of records examined at once, and the pause before the next ones.
pub(crate) const AT_ONCE: usize = 512;

pub(super) const NEXT: Duration = Duration::from_millis(50);

/// Time between two walks through all records.
const WALK_PERIOD: Duration = Duration::from_secs(3_600);

/// The same after a walk that had no room to rewrite the log.
const WALK_RETRY: Duration = Duration::from_secs(60);
/// The limit for the log of short states, whose indexes stay in memory.
const LOG_BYTES_MAX: u64 = 256 << 20;

const MINUTE_MS: u64 = 60_000;

/// The id of a state with this digest, which is the same on all replicas that have kept it.
pub(super) fn id_of(digest: &[u8; 32]) -> u64 {
    let (id, _) = digest.split_first_chunk().expect("a digest has 32 bytes");
    u64::from_be_bytes(*id)
}

/// The key of the record of a deletion, which is found by the name of the deleted key.
pub(super) fn gone_key(namespace: &str, name: &[u8]) -> Vec<u8> {
    [meta::GONE, namespace.as_bytes(), &[0], name].concat()
}

/// Whether the store contains any separate states, or cannot tell.
fn has_past(store: &dyn Store) -> bool {
    let first = store.scan(Space::Meta, meta::PAST, None, 1);
    first.map_or(true, |found| !found.is_empty())
}

/// The last separate state of a key, with its time. `None` if there is none, or if it cannot be read.
fn last_kept(store: &dyn Store, position: &Position) -> Option<(u64, PastRecord)> {
    let within = [meta::PAST, position.as_bytes()].concat();
    let newest = store.scan(Space::Meta, &within, None, 1).ok()?;
    let (record, value) = newest.first()?;
    Some((At::parse_past(record)?.until_ms, PastRecord::decode(value)?))
}

impl History {
    pub(crate) fn restore(holdings: &Holdings, io: &Io) -> Result<Self, ReadStore> {
        let store = io.store();
        Ok(Self {
            gaps: HistoryGaps::restore(store, holdings, io.now)?,
            log: StateLog::restore(store)?,
            late_versions: LateVersions::restore(store)?,
            ..Self::default()
        })
    }

    const fn exceeds(&self, bytes: u64) -> bool {
        self.bytes + self.log.bytes > bytes || self.log.bytes > LOG_BYTES_MAX
    }

    pub(crate) const fn is_walking(&self) -> bool {
        self.walks
    }

    /// Applies the quotas of a key to the decision whether its state is kept.
    ///
    /// The content of a file stays in any case, and counts only through its kept state. Other states
    /// must fit the quota, and must not displace the history of all other users.
    fn fits_quota(&self, key: &Key, object: &Object, delta: &Object, io: &Io) -> Option<bool> {
        io.ledger.covers(key).then_some(())?;
        let free = io.store().bytes_free();
        if content_bytes(object) > 0 {
            return (removes(object, delta) && io.check_room(0).is_ok()).then_some(true);
        }
        let quarter = io.config.history_bytes_max.min(LOG_BYTES_MAX) / 4;
        let share = if self.exceeds(3 * quarter) {
            signed(quarter)
        } else {
            i64::MAX
        };
        let is_full = |used: Weight, max: i64| used.history > max.min(share);
        io.ledger.any_account(key, free, is_full).then_some(false)
    }

    /// Adds to the accounts of the state with this entry.
    fn note_weight(&self, key: &Key, entry: &[u8], change: Weight, io: &mut Io) {
        io.ledger.add(key, Column::Past, change);
        if self.has_passed(entry) {
            io.ledger.add(key, Column::NextPast, change);
        }
    }

    fn begin_walk(&mut self, io: &mut Io) {
        io.ledger.clear(Column::NextPast);
        self.walks = true;
        (self.reached, self.shrunk) = (None, None);
        (self.counted, self.log.walked) = (0, 0);
        self.next_walk = io.now + WALK_PERIOD;
    }

    /// Whether the walk has passed an entry in the order of collection.
    fn has_passed(&self, record: &[u8]) -> bool {
        self.reached.as_deref().is_some_and(|at| record <= at)
    }
}

/// The key of an entry, and its state unless the entry is damaged.
type AgedSlot = (Vec<u8>, Option<AgedState>);

/// A state with its entry in the order of collection.
pub(super) struct AgedState {
    pub(super) at: At,
    pub(super) deleted: bool,
    pub(super) key: Key,
    pub(super) bytes: u32,
}

/// Whether a state was kept for as long as its namespace says. As long as no clock is known, this
/// is only certain if the namespace keeps no states.
pub(super) fn is_past(until_ms: u64, kept_for: Duration, day_ms: u64) -> bool {
    let kept_ms = u64::try_from(kept_for.as_millis()).unwrap_or(u64::MAX);
    kept_ms == 0 || until_ms.saturating_add(kept_ms) <= day_ms
}

impl History {
    /// Keeps the state of a key that `delta` is about to supersede on this node, with the open
    /// batch. Returns whether the state is kept.
    pub(crate) fn keep_superseded(
        &mut self,
        key: &Key,
        delta: &Object,
        cause: Supersession,
        io: &mut Io,
        storage: &mut Storage,
    ) -> bool {
        let position = key.position();
        let entry = storage.entry(&position, io);
        let Some(entry) = entry.filter(|it| it.object.has_value()) else {
            return false;
        };

        let bytes = entry.encoded_bytes();
        let merge = ComingMerge {
            object: &entry.object,
            bytes,
            delta,
            cause,
            minute: io.minute(),
            day_ms: io.day_ms(),
            is_expired: io.is_expired(&entry.object),
            bytes_max: io.config.history_bytes_max.min(LOG_BYTES_MAX) / 4,
            has_room: io.check_room(2 * bytes).is_ok(),
            by_quota: self.fits_quota(key, &entry.object, delta, io),
        };
        let verdict = merge.judge(self.next_kept(entry, merge.minute, io));

        if has_file(&entry.object) {
            self.gaps.note_file(key.namespace(), io);
            let is_omitted = verdict.retention == Retention::None && !merge.is_expired;
            if is_omitted && removes(&entry.object, delta) {
                self.gaps.note_omission(key.namespace(), io);
            }
        }

        if verdict.deleted && verdict.retention == Retention::None {
            lost_deletions::note(key.namespace(), merge.day_ms, io);
        }

        let next = self.carry_out(key, entry, verdict, io);
        if next != entry.next_kept {
            storage.note_kept(&position, next);
        }
        verdict.retention != Retention::None
    }

    /// Keeps a state as its verdict says, and returns the new pace of its key.
    ///
    /// `key` equals the key of the entry, but is in the processor's cache already.
    fn carry_out(
        &mut self,
        key: &Key,
        entry: &CachedObject,
        verdict: Verdict,
        io: &mut Io,
    ) -> NextKept {
        let (object, mut next) = (&entry.object, verdict.next);
        if verdict.retention == Retention::None {
            return next;
        }

        let mut at = At {
            position: key.position(),
            until_ms: superseded_ms(object, io.day_ms()),
            id: id_of(&entry.mark.digest),
        };
        let mut past = PastRecord::of(object);
        past.deleted = verdict.deleted;
        if let Retention::Staggered(stagger) = verdict.retention {
            self.keep_staggered(key, (at, past), stagger, &mut next, io);
            return next;
        }

        self.lately_kept.insert(&at.position, io.minute());
        at.until_ms = self.date_state(&at, &mut next, io);

        // A load examines only the last kept state, which a wrong clock may have dated ahead.
        let is_last = || last_kept(io.store(), &at.position).is_none_or(|it| it.0 < at.until_ms);
        if verdict.retention == Retention::Outline && past.object.len() > SHORT_BYTES && is_last() {
            past.object = Vec::new();
            past.outline = object.with_values_of(&Object::new()).encode();
        }

        if has_parts(object) {
            past.note_in(&mut next);
        } else {
            next.is_outlined = false;
            next.note_kept_deadline(None);
        }
        self.record_past(key, at, past, io);
        next
    }

    /// Returns the pace of an object. After a load, the last kept state determines it.
    fn next_kept(&mut self, entry: &CachedObject, minute: u32, io: &Io) -> NextKept {
        let mut next = entry.next_kept;
        if next.is_known {
            return next;
        }
        let (position, bytes, day_ms) = (entry.key.position(), entry.encoded_bytes(), io.day_ms());
        let pace = pace_of(&entry.object, bytes);
        let has_states = || !self.log.is_empty() || has_past(io.store());
        let asks = may_outline(&entry.object, bytes)
            || self
                .lately_kept
                .may_contain(&position, minute, pace, has_states);
        // The pace of a short register depends only on the last minute.
        if asks && pace == KeptPace::SHORT {
            let kept = self
                .log
                .kept_since(&entry.key, day_ms.saturating_sub(MINUTE_MS), io);
            next.resume_burst(minute, kept);
            return next;
        }
        let read = || {
            let logged = self.log.last(&entry.key, io);
            let both = [
                logged.map(|(at, past)| (at.until_ms, past)),
                last_kept(io.store(), &position),
            ];
            // Only a long state ends an outline, even if a wrong clock has dated a short state later.
            both.into_iter().flatten().max_by_key(|it| {
                (
                    may_outline(&entry.object, bytes) && !it.1.outline.is_empty(),
                    it.0,
                )
            })
        };
        let last = asks.then(read).flatten();
        let ago = last
            .as_ref()
            .map(|it| day_ms.saturating_sub(it.0) / MINUTE_MS);
        next.resume(minute, pace, ago);
        if let Some((_, past)) = last.filter(|_| has_parts(&entry.object)) {
            past.note_in(&mut next);
        }
        next
    }

    pub(super) fn record_past(&mut self, key: &Key, at: At, past: PastRecord, io: &mut Io) {
        let Some(state) = LoggedState::new(key, at, &past) else {
            return self.record_separately(key, at, past, io);
        };
        self.log.append(key, &state, io);
        self.shrink_if_full(io);
    }

    fn shrink_if_full(&mut self, io: &mut Io) {
        if self.exceeds(io.config.history_bytes_max) {
            self.collect_history_soon(io);
        }
    }

    pub(super) fn record_separately(
        &mut self,
        key: &Key,
        at: At,
        mut past: PastRecord,
        io: &mut Io,
    ) {
        let (deleted, bytes, journal) = (past.deleted, past.weigh(key), &mut io.journal);
        if past.object.len() > SHORT_BYTES {
            let object = core::mem::take(&mut past.object);
            journal.put(Space::Meta, at.object_key(), object);
        }
        let mut record = records::encode(&past);
        record.append(&mut past.outline);
        let aged = AgedRecord {
            key: key.clone(),
            bytes,
        };
        journal.put(Space::Meta, at.past_key(), record);
        let aged_key = at.aged_key(deleted.into());
        let is_passed = self.has_passed(&aged_key);
        self.shrunk.take_if(|shrunk| aged_key <= *shrunk);
        let content = Some(past.content_bytes).filter(|it| *it > 0);
        let entry = content.map_or_else(
            || records::encode(&aged),
            |it| records::encode(&(&aged, it)),
        );
        journal.put(Space::Meta, aged_key.clone(), entry);
        if deleted {
            let gone = gone_key(key.namespace(), key.name());
            journal.put(Space::Meta, gone, at.until_ms.to_be_bytes().to_vec());
        }
        self.note_weight(
            key,
            &aged_key,
            Weight::of_past(bytes, past.content_bytes),
            io,
        );
        self.bytes += u64::from(bytes);
        if is_passed {
            self.counted += u64::from(bytes);
        }
        self.shrink_if_full(io);
    }

    /// Examines all states again, because the setting of a namespace has changed.
    pub(crate) fn review_history(&mut self, io: &mut Io) {
        self.begin_walk(io);
        self.collect_history_soon(io);
    }

    pub(super) fn collect_history_soon(&mut self, io: &mut Io) {
        if !core::mem::replace(&mut self.is_due, true) {
            io.set_timer_in(NEXT, Timer::History);
        }
    }

    /// Collects superseded states whose retention has ended, and the oldest ones if all of them
    /// take too much space. Each call handles some of them.
    pub(crate) fn collect_history(&mut self, io: &mut Io, policies: &Policies) {
        self.is_due = false;
        if io.journal.failure().is_some() || io.journal.is_full() {
            return;
        }
        self.gaps.correct_dates(io);
        self.keep_late_versions(io, policies);
        if !self.walks && self.next_walk <= io.now {
            self.begin_walk(io);
        }
        if io.journal.is_durable(self.batch) {
            let collected = self
                .walk_history(io, policies)
                .and_then(|()| self.shrink_history(io));
            if let Err(error) = collected {
                return drop(io.store_broke(error));
            }
        }
        if self.exceeds(io.config.history_bytes_max) || self.walks || !self.late_versions.is_empty()
        {
            self.collect_history_soon(io);
        }
    }

    /// Examines the next states: counts them, and collects those that were kept for long enough.
    fn walk_history(&mut self, io: &mut Io, policies: &Policies) -> Result<(), ReadStore> {
        if !self.walks {
            return Ok(());
        }
        let (day_ms, mut cursor) = (io.day_ms(), self.log.walked);
        let has_ended =
            |key: &Key, until_ms| is_past(until_ms, policies.history(key.namespace()), day_ms);
        let removal = self
            .log
            .sweep(&mut cursor, &has_ended, Some(Column::NextPast), io)?;
        self.log.walked = cursor;
        if removal.is_partial {
            self.next_walk = io.now + WALK_RETRY;
        }
        if cursor < u64::MAX {
            return Ok(());
        }
        let page = aged(self.reached.as_deref(), io)?;
        let is_last = page.is_empty();
        for (record, aged) in page {
            if let Some(aged) = aged.filter(|it| !self.is_dropped(&it.at, it.deleted.into())) {
                match has_ended(&aged.key, aged.at.until_ms) {
                    true => self.drop_past(&aged, io),
                    false => {
                        self.counted += u64::from(aged.bytes);
                        let weight = stored_weight(&aged.key, &record, io).unwrap_or_default();
                        io.ledger.add(&aged.key, Column::NextPast, weight);
                    }
                }
            }
            self.reached = Some(record);
        }
        if is_last {
            self.bytes = core::mem::take(&mut self.counted);
            self.reached = None;
            self.walks = false;
            io.ledger.replace(Column::Past, Column::NextPast);
            self.log.walked = 0;
        }
        Ok(())
    }

    /// Collects the oldest states as long as all of them take too much space.
    fn shrink_history(&mut self, io: &mut Io) -> Result<(), ReadStore> {
        let bytes_max = io.config.history_bytes_max;
        // The store still returns the states that were collected just now.
        if !self.exceeds(bytes_max) || !io.journal.is_durable(self.batch) {
            return Ok(());
        }
        if self.log.bytes > LOG_BYTES_MAX {
            return self.log.shrink(LOG_BYTES_MAX, u64::MAX, io).map(drop);
        }

        let page = aged(self.shrunk.as_deref(), io)?;
        if page.is_empty() {
            // A record that was not durable yet may lie before the cursor.
            self.shrunk.take_if(|_| self.bytes > 0);
            self.log
                .shrink(bytes_max.saturating_sub(self.bytes), u64::MAX, io)?;
        }
        for (record, aged) in page {
            // Older segments leave before an overwritten state, and all before a deleted state.
            let rank = |it: &AgedState| if it.deleted { u64::MAX } else { it.at.until_ms };
            let (room, until_ms) = (
                bytes_max.saturating_sub(self.bytes),
                aged.as_ref().map_or(0, rank),
            );
            if !self.log.shrink(room, until_ms, io)? || !self.exceeds(bytes_max) {
                break;
            }
            if let Some(aged) = aged {
                self.drop_past(&aged, io);
                if aged.deleted {
                    lost_deletions::note(aged.key.namespace(), aged.at.until_ms, io);
                }
            }
            self.shrunk = Some(record);
        }
        Ok(())
    }

    /// Drops a state. The next step of the collection waits until this is durable.
    pub(super) fn drop_past(&mut self, aged: &AgedState, io: &mut Io) {
        self.drop_records(aged, io);
        let (namespace, until_ms) = (aged.key.namespace(), aged.at.until_ms);
        self.gaps.note_loss(namespace, until_ms, io);
        self.batch = io.journal.latest();
    }

    /// Whether the state of this class is dropped, although the store may still return it.
    pub(super) fn is_dropped(&self, at: &At, class: u8) -> bool {
        let mut batches = self.dropped.values();
        batches.any(|entries| entries.contains(&at.aged_key(class)))
    }

    /// Whether the state of a key with an account keeps the contents of long files.
    pub(super) fn has_contents(aged: &AgedState, io: &Io) -> bool {
        let weight = stored_weight(&aged.key, &aged.at.aged_key(aged.deleted.into()), io);
        weight.is_some_and(|it| it.remains > 0)
    }

    pub(super) fn drop_records(&mut self, aged: &AgedState, io: &mut Io) {
        let AgedState { at, deleted, .. } = *aged;
        self.dropped.retain(|it, _| !io.journal.is_durable(*it));
        if self.is_dropped(&at, deleted.into()) {
            return;
        }

        let entry = at.aged_key(deleted.into());
        if let Some(weight) = stored_weight(&aged.key, &entry, io) {
            self.note_weight(&aged.key, &entry, Weight::default() - weight, io);
        }
        let journal = &mut io.journal;
        journal.delete(Space::Meta, at.past_key());
        journal.frees(Space::Meta, aged.bytes as usize);
        if usize::try_from(aged.bytes).is_ok_and(|bytes| bytes > SHORT_BYTES) {
            journal.delete(Space::Meta, at.object_key());
        }
        let batch = journal.delete(Space::Meta, entry.clone());
        self.dropped.entry(batch).or_default().insert(entry);
        let bytes = u64::from(aged.bytes);
        if self.has_passed(&at.aged_key(deleted.into())) {
            self.counted = self.counted.saturating_sub(bytes);
        }
        self.bytes = self.bytes.saturating_sub(bytes);
        if !deleted {
            return;
        }
        // The record of a later deletion of the key stays.
        let gone = gone_key(aged.key.namespace(), aged.key.name());
        let said = io.store().get(Space::Meta, &gone).ok().flatten();
        if said.as_deref() == Some(&at.until_ms.to_be_bytes()) {
            io.delete_meta(gone);
        }
    }
}

/// Reads the weight of a state from its entry, if its key may belong to an account.
fn stored_weight(key: &Key, entry: &[u8], io: &Io) -> Option<Weight> {
    io.ledger.covers(key).then_some(())?;
    let value = io.store().get(Space::Meta, entry).ok()??;
    let (AgedRecord { bytes, .. }, behind) = records::decode_first(&value).ok()?;
    Some(Weight::of_past(
        bytes,
        postcard::from_bytes(behind).unwrap_or(0),
    ))
}

/// The next states in the order of collection, each with the key of its entry. A damaged entry
/// has no state.
fn aged(after: Option<&[u8]>, io: &Io) -> Result<Vec<AgedSlot>, ReadStore> {
    let page = scan_slots(io.store(), Space::Meta, meta::AGED, after, AT_ONCE)?;
    let read = |record: &[u8], value: Option<Vec<u8>>| {
        let (at, deleted) = At::parse_aged(record)?;
        let AgedRecord { key, bytes } = records::decode(&value?).ok()?;
        Some(AgedState {
            at,
            deleted,
            key,
            bytes,
        })
    };
    let page = page.into_iter();
    Ok(page
        .map(|(record, value)| {
            let aged = read(&record, value);
            (record, aged)
        })
        .collect())
}

/// The time at which a state is superseded. While no clock is known, this is that of its last write.
fn superseded_ms(state: &Object, day_ms: u64) -> u64 {
    match day_ms {
        0 => state.hlc_max().map_or(0, Hlc::wall_ms),
        day_ms => day_ms,
    }
}

/// The size of the state that a removal may have to keep for its outlines, even on a full disk.
pub(crate) fn outlined_bytes(entry: &CachedObject) -> usize {
    let (bytes, next) = (entry.encoded_bytes(), entry.next_kept);
    let is_kept = may_outline(&entry.object, bytes) && (next.is_outlined || !next.is_known);
    if is_kept && bytes as u64 <= OUTLINED_BYTES_MAX {
        bytes
    } else {
        0
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    history_records,
    crate::records::RECORD_VERSION,
    [AgedRecord, PastRecord]
);
