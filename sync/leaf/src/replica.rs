//! The data of a leaf: confirmed objects, the queue of local changes, and their join.

use core::mem::take;
use core::ops::RangeInclusive;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use meshwork_crdt::{ApplyOp, Dot, Draft, Hlc, Merges, Object, Op, Requeued, Stamp};
use meshwork_sync::{Grant, Key, Prefix};

use crate::copies::TAG_BIT;
use crate::entry::Entry;
use crate::identity::{LeafId, LeafIdentity, may_write, prefixes_of};
use crate::message::{CHANGE_BYTES_MAX, Refusal};
use crate::origin::WriteOrigin;
use crate::record::{QueuedChange, Record, RefusedChange, StoredOp, weight};
use crate::updates::{update_of, wrap_update};

/// The inputs of a replica that are not stored.
#[derive(Clone, Debug)]
pub struct ReplicaSetup {
    /// Random bytes, which must be drawn anew for each run.
    pub run: [u8; 16],
    pub merges: Merges,
    pub queue_bytes_max: usize,
    /// Returns the id for a secret key.
    pub identify: fn(&[u8; 32]) -> LeafId,
}

#[derive(Clone, Debug)]
pub struct Replica {
    pub(crate) setup: ReplicaSetup,
    pub(crate) identity: LeafIdentity,
    pub(crate) writer: u64,
    pub(crate) doubted: Option<u64>,
    /// The counter of the last dot, of any writer.
    pub(crate) last: u64,
    /// The last counter of a change that has left the queue without a majority.
    pub(crate) given_up: u64,
    /// The last counter that this leaf has drawn for a key that is now deleted.
    pub(crate) deleted_upto: u64,
    grants: Vec<Grant>,
    addresses: Vec<String>,
    pub(crate) position: Option<Vec<u8>>,
    /// The changes up to this counter had left the queue when the leaf reached its last position,
    /// so the leaf knows the deletions that its member had before them.
    pub(crate) compared_upto: u64,
    pub(crate) entries: BTreeMap<Key, Entry>,
    pub(crate) queue: BTreeMap<u64, QueuedChange>,
    pub(crate) refused: BTreeMap<u64, RefusedChange>,
    /// The origins of the refused changes that overwrite values.
    origins: BTreeMap<u64, WriteOrigin>,
    /// The counters of each transaction with queued or refused changes, in their order.
    pub(crate) transactions: VecDeque<RangeInclusive<u64>>,
    /// The weight of the queued and the refused changes.
    pub(crate) bytes: usize,
    /// The changes up to this number may have been sent in this run, and are not folded.
    pub(crate) sent: u64,
    /// Recently deleted keys. Their tombstones protect against a member that is behind.
    tombstones: VecDeque<Key>,
    pub(crate) unsaved: Unsaved,
    pub(crate) changed: BTreeSet<Key>,
}

/// The work for the store. If it is lost, the leaf only repeats a part of its sync.
#[derive(Clone, Debug, Default)]
pub struct Unsaved {
    /// Records to append, all or none.
    pub records: Vec<Record>,
    /// Whether [`Replica::snapshot`] must replace the log instead.
    pub needs_snapshot: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectChange {
    NotAllowed,
    QueueFull,
    TooLarge,
    /// The change has no operation, or sets a deadline.
    Unsupported,
    Apply(ApplyOp),
}

const TOMBSTONES_MAX: usize = 256;

impl Replica {
    /// Replays a log. A new replica has an empty one, and then [becomes a leaf](Self::become_leaf).
    pub fn open(setup: ReplicaSetup, log: impl IntoIterator<Item = Record>) -> Self {
        let mut replica = Self {
            setup,
            identity: LeafIdentity::default(),
            writer: 0,
            doubted: None,
            last: 0,
            given_up: 0,
            deleted_upto: 0,
            grants: Vec::new(),
            addresses: Vec::new(),
            position: None,
            compared_upto: 0,
            entries: BTreeMap::new(),
            queue: BTreeMap::new(),
            refused: BTreeMap::new(),
            origins: BTreeMap::new(),
            transactions: VecDeque::new(),
            bytes: 0,
            sent: 0,
            tombstones: VecDeque::new(),
            unsaved: Unsaved::default(),
            changed: BTreeSet::new(),
        };
        for record in log {
            replica.apply(record);
            replica.changed.clear();
        }
        replica
    }

    pub const fn identity(&self) -> &LeafIdentity {
        &self.identity
    }

    /// The writer of the next change, unless the store turns out to be a copy.
    pub const fn writer(&self) -> u64 {
        self.writer
    }

    pub const fn merges(&self) -> &Merges {
        &self.setup.merges
    }

    pub fn grants(&self) -> &[Grant] {
        &self.grants
    }

    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    pub fn get(&self, key: &Key) -> Option<&Object> {
        self.entries.get(key).map(Entry::shown)
    }

    /// The number of keys, including recently deleted ones.
    pub fn keys_len(&self) -> usize {
        self.entries.len()
    }

    /// The memory of the queued and the refused changes.
    pub const fn queue_bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the keys with a value under a prefix, in their order.
    pub fn keys<'a>(&'a self, prefix: &'a Prefix) -> impl Iterator<Item = &'a Key> {
        self.objects(prefix).map(|(key, _)| key)
    }

    pub fn objects<'a>(
        &'a self,
        prefix: &'a Prefix,
    ) -> impl Iterator<Item = (&'a Key, &'a Object)> {
        let name = if prefix.name.is_empty() {
            &[0]
        } else {
            prefix.name.as_slice()
        };
        let first = Key::new(&prefix.namespace, name).into_iter();
        let entries = first.flat_map(|first| self.entries.range(first..));
        let entries = entries.take_while(|(key, _)| prefix.covers(key));
        entries
            .map(|(key, entry)| (key, entry.shown()))
            .filter(|it| it.1.shows_value())
    }

    /// Returns the numbers of the changes that no member has confirmed.
    pub fn waiting(&self) -> impl DoubleEndedIterator<Item = u64> {
        let waiting = self
            .queue
            .values()
            .filter(|it| !it.is_held && !it.operations.is_empty());
        waiting.map(|it| it.first)
    }

    /// Whether a change up to this number waits, itself or folded into a later one.
    pub fn is_waiting_up_to(&self, number: u64) -> bool {
        self.waiting()
            .filter_map(|it| self.queue.get(&it))
            .any(|it| it.earliest() <= number)
    }

    pub fn queued(&self) -> impl Iterator<Item = &QueuedChange> {
        self.queue.values()
    }

    /// Counts the changes that a member has, but no majority of the replicas.
    pub fn held(&self) -> usize {
        self.queue
            .values()
            .filter(|it| it.is_held && !it.operations.is_empty())
            .count()
    }

    pub fn refused(&self) -> impl ExactSizeIterator<Item = &RefusedChange> {
        self.refused.values()
    }

    pub fn is_refused(&self, number: u64) -> bool {
        self.refused.contains_key(&number)
    }

    pub fn origin_of(&self, refused: u64) -> Option<&WriteOrigin> {
        self.origins.get(&refused)
    }

    /// Returns the reason why the first blocked change waits.
    pub fn obstacle(&self) -> Option<Refusal> {
        // Dots are recorded in their order, so no blocked change follows an unrecorded one.
        let mut recorded = self.queue.values().take_while(|it| it.is_recorded());
        recorded.find_map(|it| it.obstacle.filter(|_| !it.operations.is_empty()))
    }

    /// Returns the keys that may show another value than at the last call.
    pub fn take_changed(&mut self) -> BTreeSet<Key> {
        take(&mut self.changed)
    }

    pub fn take_unsaved(&mut self) -> Unsaved {
        take(&mut self.unsaved)
    }

    /// Computes a change. Store it as [`Record::Queued`], and only then [apply](Self::apply) it.
    pub fn prepare(
        &mut self,
        key: Key,
        operations: Vec<Op>,
        hlc: Hlc,
    ) -> Result<QueuedChange, RejectChange> {
        self.prepare_on(key, operations, hlc, None)
    }

    /// Like [`prepare`](Self::prepare). A retry passes the state that its author has `seen`.
    pub fn prepare_on(
        &mut self,
        key: Key,
        operations: Vec<Op>,
        hlc: Hlc,
        seen: Option<&Object>,
    ) -> Result<QueuedChange, RejectChange> {
        if !may_write(&self.grants, self.identity.id, &key) {
            return Err(RejectChange::NotAllowed);
        }
        let operations = update_of(&operations).map_or(operations, |it| vec![wrap_update(&it)]);
        if operations.iter().map(Op::bytes).sum::<usize>() > CHANGE_BYTES_MAX {
            return Err(RejectChange::TooLarge);
        }
        let mut change = self.next_change(key, operations, hlc);
        let new = Entry::default();
        let entry = self.entries.get(&change.key).unwrap_or(&new);
        self.choose_dots(&mut change, entry.shown(), entry.written);
        let base = seen.unwrap_or_else(|| entry.shown());
        match seen.is_none().then(|| self.fold(&change, entry)).flatten() {
            Some(folded) => change = folded,
            None => self
                .complete(&mut change, base, &Requeued::default())
                .map_err(RejectChange::Apply)?,
        }
        if seen.is_some() {
            // A later write would fold the retry as if it had seen the newer values.
            self.mark_sent(change.last);
        }
        if change.delta.is_empty() || change.delta.as_expiry().is_some() {
            return Err(RejectChange::Unsupported);
        }
        if !change.fits() {
            return Err(RejectChange::TooLarge);
        }
        let freed = self.folded_by(&change).map(QueuedChange::weight).sum();
        let room = self
            .setup
            .queue_bytes_max
            .saturating_add(freed)
            .checked_sub(change.weight());
        while self.bytes > room.ok_or(RejectChange::QueueFull)? {
            let held = self.queue.values().next().filter(|it| it.is_held);
            let &QueuedChange { first, last, .. } = held.ok_or(RejectChange::QueueFull)?;
            // The rest of a transaction must not be sent again alone.
            let last = self.transaction_of(first).map_or(last, |it| *it.end());
            while let Some((&next, _)) = self.queue.range(..=last).next().filter(|it| it.1.is_held)
            {
                self.record(Record::Saved(next));
            }
            self.record(Record::Held(last));
        }
        Ok(change)
    }

    pub(crate) fn next_change(&self, key: Key, operations: Vec<Op>, hlc: Hlc) -> QueuedChange {
        QueuedChange {
            key,
            first: self.last + 1,
            last: self.last + operations.len() as u64,
            operations: operations.into_iter().map(StoredOp).collect(),
            delta: Object::new(),
            writer: self.writer,
            run: self.setup.run,
            claim_after: None,
            hlc,
            is_held: false,
            folded_from: None,
            tags: None,
            obstacle: None,
        }
    }

    /// Lets a change of another key be prepared before this one is applied, so that both are stored
    /// together. The result reverts this.
    pub const fn reserve(&mut self, change: &QueuedChange) -> Record {
        let (writer, last) = (self.writer, self.last);
        (self.writer, self.last) = (change.writer, change.last);
        Record::Writer { writer, last }
    }

    /// Continues after the last dot in the key, unless the key shows that another copy of this
    /// store has done so.
    pub(crate) fn choose_dots(
        &self,
        change: &mut QueuedChange,
        seen: &Object,
        written: Option<Dot>,
    ) {
        loop {
            let replica = self.identity.id.replica(change.writer);
            change.claim_after = written
                .filter(|it| it.replica == replica)
                .map(|it| it.counter);
            if seen.version().max_of(replica) <= change.claim_after.unwrap_or(change.first - 1) {
                return;
            }
            change.writer = change.next_writer();
        }
    }

    /// Computes the delta of a new change. An update also gets its last dot, and its record.
    pub(crate) fn complete(
        &self,
        change: &mut QueuedChange,
        seen: &Object,
        requeued: &Requeued,
    ) -> Result<(), ApplyOp> {
        let Some(update) = change.update() else {
            change.delta = self.delta_of(change, seen)?;
            return Ok(());
        };
        let stamp = self.stamp_of(change);
        change.delta = seen.apply_update(&stamp, &update, requeued)?;
        change.last = change.delta.version().max_of(stamp.dot.replica);
        let record = change.delta.as_register().and_then(|it| it.latest());
        change
            .operations
            .extend(record.map(|it| StoredOp(Op::Put(it.clone()))));
        Ok(())
    }

    pub(crate) fn stamp_of(&self, change: &QueuedChange) -> Stamp {
        Stamp {
            dot: Dot::new(self.identity.id.replica(change.writer), change.first),
            claim_after: change.claim_after,
            hlc: change.hlc,
        }
    }

    /// Computes the delta of a change that is no update.
    pub(crate) fn delta_of(&self, change: &QueuedChange, seen: &Object) -> Result<Object, ApplyOp> {
        let mut stamp = self.stamp_of(change);
        // The `put` that is left of an update has more dots than it needs.
        stamp.claim_after.get_or_insert(change.first - 1);
        stamp.dot.counter = change.last + 1 - change.operations.len() as u64;
        let mut draft = Draft::new(seen, stamp, &self.setup.merges);
        for StoredOp(operation) in &change.operations {
            crate::merged::apply(&mut draft, operation)?;
        }
        Ok(draft.into_delta())
    }

    /// Applies a record, and leaves it for [`take_unsaved`](Self::take_unsaved).
    pub fn record(&mut self, record: Record) {
        self.unsaved.records.push(record.clone());
        self.apply(record);
    }

    /// Applies a record that is stored already.
    pub fn apply(&mut self, record: Record) {
        match record {
            Record::Identity(identity) => self.identity = identity,
            Record::Writer { writer, last } => (self.writer, self.last) = (writer, last),
            Record::Doubted(writer) => self.doubted = Some(writer),
            Record::Position(position) => {
                self.position = Some(position);
                self.compared_upto = self.queue.keys().next().map_or(self.last, |it| it - 1);
            }
            Record::Grants(grants) => self.set_grants(grants),
            Record::Addresses(addresses) => self.addresses = addresses,
            Record::Entry {
                key,
                confirmed,
                written,
                bases,
            } => {
                let entry = self.entries.entry(key.clone()).or_default();
                (entry.confirmed, entry.written, entry.bases) = (confirmed, written, bases);
                entry.join_pending(&self.queue);
                if !entry.confirmed.has_value() {
                    self.note_tombstone(key);
                }
            }
            Record::Joined(key, delta) => {
                let entry = self.entries.entry(key.clone()).or_default();
                entry.join(delta, &self.queue);
                self.changed.insert(key.clone());
                if !entry.confirmed.has_value() {
                    self.note_tombstone(key);
                }
            }
            Record::Replaced(key, object) => {
                let entry = self.entries.entry(key.clone()).or_default();
                entry.replace(object, &self.queue);
                self.changed.insert(key.clone());
                self.note_tombstone(key);
            }
            Record::Queued(change) => self.enqueue(change),
            Record::Held(number) => match self.queue.get_mut(&number) {
                Some(change) => {
                    (change.is_held, change.obstacle) = (true, None);
                    let key = change.key.clone();
                    self.unpin(&key);
                }
                None => self.given_up = self.given_up.max(number),
            },
            Record::Blocked(number, reason) => self.block(number, reason),
            Record::Origin(number, origin) => drop(self.origins.insert(number, origin)),
            Record::Saved(number) => self.confirm(number),
            Record::Refused(refused) => self.roll_back(refused),
            Record::Dismissed(tag @ TAG_BIT..) => drop(self.apply_tag(tag)),
            Record::Dismissed(number) => {
                self.origins.remove(&number);
                let refused = self.refused.remove(&number);
                self.bytes -= refused.map_or(0, |it| weight(&it.key, &it.operations));
                self.drop_finished(number);
            }
        }
    }

    fn set_grants(&mut self, grants: Vec<Grant>) {
        let prefixes = prefixes_of(&grants, self.identity.id);
        (self.grants, self.position) = (grants, None);
        self.entries.retain(|key, entry| {
            let is_granted = prefixes.iter().any(|it| it.covers(key));
            if !is_granted {
                entry.replace(Object::new(), &self.queue);
                self.changed.insert(key.clone());
            }
            is_granted || !entry.pending.is_empty()
        });
    }

    fn enqueue(&mut self, mut change: QueuedChange) {
        self.note_header(&change);
        if !change.operations.is_empty() {
            self.empty_folded(&mut change);
            let entry = self.entries.entry(change.key.clone()).or_default();
            entry.joined_mut().join_own(&change.delta);
            entry.pending.insert(change.first);
            entry.written = Some(Dot::new(
                self.identity.id.replica(change.writer),
                change.last,
            ));
            self.changed.insert(change.key.clone());
        }
        (self.writer, self.last) = (change.writer, self.last.max(change.last));
        self.bytes += change.weight();
        self.queue.insert(change.first, change);
    }

    fn confirm(&mut self, number: u64) {
        let Some(change) = self.queue.remove(&number) else {
            return;
        };
        self.bytes -= change.weight();
        self.drop_finished(number);
        let Some(entry) = self.entries.get_mut(&change.key) else {
            return;
        };
        entry.pending.remove(&number);
        // The member's copy counts. It may be an earlier attempt, with another timestamp.
        let is_known = entry
            .confirmed
            .version()
            .is_superset(change.delta.version());
        if !is_known {
            entry.confirmed.join_own(&change.delta);
        }
        let is_unpinned = entry.unpin(&self.queue);
        let next = entry.pending.first().copied();
        entry
            .bases
            .retain(|(upto, _)| next.is_some_and(|next| next <= *upto));
        entry
            .bases
            .iter_mut()
            .for_each(|(_, base)| base.join(&change.delta));
        let shown = entry.joined.take_if(|_| next.is_none());
        if is_unpinned
            || is_known && shown.is_some_and(|it| it.hlc_max() != entry.confirmed.hlc_max())
        {
            self.changed.insert(change.key.clone());
        }
        self.note_tombstone(change.key);
    }

    /// Drops the content of a change. It stays in the queue, so that its dots are recorded.
    pub(crate) fn empty(&mut self, number: u64) {
        if let Some(change) = self.queue.get_mut(&number) {
            self.bytes -= change.weight();
            (change.operations, change.delta) = (Vec::new(), Object::new());
            self.bytes += change.weight();
        }
    }

    fn block(&mut self, number: u64, reason: Refusal) {
        if let Some(change) = self.queue.get_mut(&number) {
            // A full queue drops held changes, but this member has no room for it.
            (change.is_held, change.obstacle) = (false, Some(reason));
            let key = change.key.clone();
            self.unpin(&key);
        }
    }

    fn roll_back(&mut self, refused: RefusedChange) {
        if let Some(change) = self.queue.get(&refused.number)
            && let Some(entry) = self.entries.get(&refused.key)
        {
            let operations = change.operations.iter().map(|it| &it.0);
            let seen = || entry.seen_by(refused.number, &self.queue);
            let origin = WriteOrigin::of(operations, seen, change.hlc);
            self.origins.extend(origin.map(|it| (refused.number, it)));
        }

        self.empty(refused.number);
        // The later changes of the key are refused together with this one.
        if let Some(entry) = self.entries.get_mut(&refused.key)
            && entry.pending.contains(&refused.number)
        {
            entry.pending.retain(|it| *it < refused.number);
            entry.join_pending(&self.queue);
            self.changed.insert(refused.key.clone());
        }
        self.unpin(&refused.key);
        self.bytes += weight(&refused.key, &refused.operations);
        self.refused.insert(refused.number, refused);
    }

    fn unpin(&mut self, key: &Key) {
        if self
            .entries
            .get_mut(key)
            .is_some_and(|it| it.unpin(&self.queue))
        {
            self.changed.insert(key.clone());
        }
    }

    fn note_tombstone(&mut self, key: Key) {
        let is_tombstone = |it: &Entry| !it.confirmed.has_value() && it.pending.is_empty();
        if let Some(entry) = self.entries.get(&key).filter(|it| is_tombstone(it)) {
            self.deleted_upto = self
                .deleted_upto
                .max(entry.written.map_or(0, |it| it.counter));
            if !self.tombstones.contains(&key) {
                self.tombstones.push_back(key);
            }
        }
        if self.tombstones.len() > TOMBSTONES_MAX
            && let Some(oldest) = self.tombstones.pop_front()
            && self.entries.get(&oldest).is_some_and(is_tombstone)
        {
            self.entries.remove(&oldest);
        }
    }

    /// Takes all changes out of the queue, so that they can be made again.
    pub(crate) fn take_queue(&mut self) -> BTreeMap<u64, QueuedChange> {
        for change in self.queue.values() {
            self.bytes -= change.weight();
            if let Some(entry) = self.entries.get_mut(&change.key) {
                (entry.pending, entry.joined) = (BTreeSet::new(), None);
            }
        }
        self.unsaved.needs_snapshot = true;
        take(&mut self.queue)
    }

    /// Returns the shortest log with the present state.
    pub fn snapshot(&self) -> impl Iterator<Item = Record> {
        let head = [
            Record::Identity(self.identity),
            Record::Grants(self.grants.clone()),
            Record::Addresses(self.addresses.clone()),
            // The replay of the position reads this counter. The true one follows the queue.
            Record::Writer {
                writer: self.writer,
                last: self.compared_upto,
            },
        ];
        let entries = self.entries.iter().map(|(key, entry)| Record::Entry {
            key: key.clone(),
            confirmed: entry.confirmed.clone(),
            written: entry.written,
            bases: entry.bases.clone(),
        });
        let origins = self.origins.iter();
        let origins = origins.map(|(number, it)| Record::Origin(*number, it.clone()));
        head.into_iter()
            .chain(self.doubted.map(Record::Doubted))
            .chain((self.given_up > 0).then_some(Record::Held(self.given_up)))
            .chain(self.position.clone().map(Record::Position))
            .chain(self.refused.values().cloned().map(Record::Refused))
            .chain(origins)
            .chain(self.queue.values().flat_map(QueuedChange::records))
            .chain(self.refused_headers())
            .chain([Record::Writer {
                writer: self.writer,
                last: self.last,
            }])
            .chain(entries)
    }
}
