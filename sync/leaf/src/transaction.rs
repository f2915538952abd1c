//! Transactions: changes of several keys that are stored, sent, and accepted or refused together.
//!
//! A transaction begins with a *header*: a change without content, with a key that names the last
//! counter of the transaction. Logs and uploads thus keep their formats.

use core::mem::take;
use core::ops::RangeInclusive;
use std::collections::BTreeSet;

use meshwork_crdt::{Dot, Hlc};
use meshwork_sync::Key;

use crate::message::{CHANGES_MAX, Refusal, SentChange, ToLeaf};
use crate::record::{QueuedChange, Record};
use crate::replica::{RejectChange, Replica};

/// With its header, a transaction fits into one upload.
pub const TRANSACTION_CHANGES_MAX: usize = CHANGES_MAX - 1;
pub const TRANSACTION_BYTES_MAX: usize = 1 << 20;
/// A member that merges transactions sends this after its welcome. Earlier leaves ignore it.
pub const TAKES_TRANSACTIONS: ToLeaf = ToLeaf::Updates(Vec::new());

const HEADERS: &str = "meshwork.transaction";

/// Returns the last counter of a transaction, if this is the key of a header.
pub(crate) fn end_of(key: &Key) -> Option<u64> {
    (key.namespace() == HEADERS).then_some(())?;
    Some(u64::from_be_bytes(key.name().try_into().ok()?))
}

/// Returns the counters of each transaction that an upload has as a whole.
pub fn transactions_in(changes: &[SentChange]) -> Vec<RangeInclusive<u64>> {
    let (mut found, sent) = (Vec::new(), changes.last().map_or(0, |it| it.last));
    let mut after = 0;
    for change in changes {
        let is_whole = |last: &u64| after < change.first && (change.last..=sent).contains(last);
        if let Some(last) = end_of(&change.key).filter(is_whole) {
            found.push(change.first..=last);
            after = last;
        }
    }
    found
}

/// A transaction that is being computed. The replica shows its changes until it [ends](Self::end).
#[derive(Debug)]
pub struct StagedTransaction {
    first: u64,
    /// The writer, the changed keys, and the last dot of each key from before the transaction.
    writer: u64,
    changed: BTreeSet<Key>,
    written: Vec<Option<Dot>>,
    bytes: usize,
}

impl StagedTransaction {
    /// Begins a transaction that will change these keys.
    pub fn begin(replica: &mut Replica, keys: &[Key]) -> Self {
        let staged = Self {
            first: replica.last + 1,
            writer: replica.writer,
            changed: take(&mut replica.changed),
            written: Vec::new(),
            bytes: 0,
        };
        if let Some(mut header) = replica.header(staged.first, u64::MAX) {
            // An upload has one writer, so the writer must not change within a transaction.
            for entry in keys.iter().filter_map(|it| replica.entries.get(it)) {
                replica.choose_dots(&mut header, entry.shown(), entry.written);
            }
            replica.apply(Record::Queued(header));
        }
        staged
    }

    /// Adds the result of [`Replica::prepare`], so that the next change builds on it.
    pub fn add(&mut self, replica: &mut Replica, change: QueuedChange) -> Result<(), RejectChange> {
        self.bytes += change.delta.encode().len() + change.key.name().len();
        if self.written.len() == TRANSACTION_CHANGES_MAX || self.bytes > TRANSACTION_BYTES_MAX {
            return Err(RejectChange::TooLarge);
        }
        let entry = replica.entries.get(&change.key);
        self.written.push(entry.and_then(|it| it.written));
        replica.apply(Record::Queued(change));
        Ok(())
    }

    /// Reverts the replica. To commit, store the result in one append, and then apply it.
    pub fn end(mut self, replica: &mut Replica) -> Vec<Record> {
        let header = replica.header(self.first, replica.last);
        let mut records = Vec::new();
        while let Some((&number, _)) = replica.queue.range(self.first..).next_back()
            && let Some(change) = replica.queue.remove(&number)
        {
            replica.bytes -= change.weight();
            if let Some(entry) = replica.entries.get_mut(&change.key) {
                entry.pending.remove(&number);
                entry.written = self.written.pop().flatten();
                if entry.pending.last() < Some(&self.first) {
                    entry.join_pending(&replica.queue);
                }
                if entry.written.is_none() && entry.shown().is_empty() {
                    replica.entries.remove(&change.key);
                }
                records.push(Record::Queued(change));
            }
        }
        records.extend(header.filter(|_| !records.is_empty()).map(Record::Queued));
        records.reverse();
        replica.transactions.pop_back();
        (replica.writer, replica.last) = (self.writer, self.first - 1);
        replica.changed = self.changed;
        records
    }
}

impl Replica {
    fn header(&self, first: u64, last: u64) -> Option<QueuedChange> {
        let key = Key::new(HEADERS, &last.to_be_bytes()).ok()?;
        let change = self.next_change(key, Vec::new(), Hlc::default());
        Some(QueuedChange {
            first,
            last: first,
            ..change
        })
    }

    /// Returns the counters of the transaction of a queued or refused change.
    pub fn transaction_of(&self, number: u64) -> Option<RangeInclusive<u64>> {
        let found = self.transactions.get(self.transactions_before(number))?;
        found.contains(&number).then(|| found.clone())
    }

    /// Returns the numbers of the changes that are accepted or refused together with a change.
    pub(crate) fn unit_of(&self, number: u64) -> RangeInclusive<u64> {
        self.transaction_of(number).unwrap_or(number..=number)
    }

    fn transactions_before(&self, number: u64) -> usize {
        self.transactions.partition_point(|it| *it.end() < number)
    }

    pub(crate) fn note_header(&mut self, change: &QueuedChange) {
        if let Some(last) = end_of(&change.key)
            && self.transaction_of(change.first).is_none()
        {
            let at = self.transactions_before(change.first);
            self.transactions.insert(at, change.first..=last);
        }
    }

    /// Drops the transaction of a change, once none of its changes is queued or refused.
    pub(crate) fn drop_finished(&mut self, number: u64) {
        if let Some(all) = self.transaction_of(number)
            && self.queue.range(all.clone()).next().is_none()
            && self.refused.range(all).next().is_none()
        {
            self.transactions.remove(self.transactions_before(number));
        }
    }

    /// Returns the changes with content that follow a header, and none for any other change.
    pub(crate) fn changes_under(
        &self,
        header: &QueuedChange,
    ) -> impl Iterator<Item = &QueuedChange> {
        let last = end_of(&header.key).unwrap_or(0);
        let later = self.queue.range(header.first..).map(|it| it.1);
        later
            .take_while(move |it| it.last <= last)
            .filter(|it| !it.operations.is_empty())
    }

    /// Returns the records that keep refused transactions together in a snapshot.
    pub(crate) fn refused_headers(&self) -> Vec<Record> {
        let mut records = Vec::new();
        for (first, last) in self.transactions.iter().map(|it| (*it.start(), *it.end())) {
            if !self.queue.contains_key(&first) {
                records.extend(self.header(first, last).map(Record::Queued));
                records.push(Record::Saved(first));
            }
        }
        records
    }

    /// Returns a change and all that fail with it, in their order: the other changes of a
    /// transaction, and the later changes of a key, because their deltas build on it.
    pub(crate) fn dependents(&self, number: u64) -> Vec<&QueuedChange> {
        let mut found = Vec::new();
        // The next pending change of each key that has failed.
        let mut due = BTreeSet::from([number]);
        while let Some(&next) = due.first() {
            let unit = self.unit_of(next);
            due.remove(&next);
            for (at, change) in self.queue.range(unit.clone()) {
                due.remove(at);
                if !change.operations.is_empty() {
                    let entry = self.entries.get(&change.key);
                    due.extend(entry.and_then(|it| it.pending.range(unit.end() + 1..).next()));
                    found.push(change);
                }
            }
        }
        found
    }

    /// Refuses the transactions that a fork could not make again as a whole, and with one writer.
    pub(crate) fn refuse_broken(&mut self) {
        for all in self.transactions.clone() {
            let mut writers = self.queue.range(all.clone()).map(|it| it.1.writer);
            let first = writers.next();
            if writers.any(|it| Some(it) != first)
                || self.refused.range(all.clone()).next().is_some()
            {
                let broken = self.dependents(*all.start()).into_iter();
                for refused in Vec::from_iter(broken.map(|it| it.refused(Refusal::CopiedStore))) {
                    self.apply(Record::Refused(refused));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
