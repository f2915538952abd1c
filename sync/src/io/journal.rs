//! The changes on their way to the disk: the open batch, the batches that the store is working on,
//! and the outputs that may only leave after them.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshwork_membership::planted::{Bug, planted};
use meshwork_membership::{NodeId, Time};

use crate::io::gate::Gate;
use crate::output::Output;
use crate::request::StoreFailure;
use crate::store::{Batch, Change, Space};

/// Collects changes in batches, and holds back outputs until the batch on which they depend is
/// durable.
///
/// Small batches go to the store at once, which combines those that arrive during a flush (group
/// commit). If the store falls behind, further changes are collected in the open batch. If a batch
/// fails because the disk is full, its changes are not dropped, since memory already shows them.
/// They are written with the next batch.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    open: Batch,
    open_bytes: usize,
    /// Size of the long records that the open batch deletes or replaces.
    freed: BTreeMap<Space, u64>,
    gate: Gate<Arc<Batch>, Held>,
    failure: Option<StoreFailure>,
    /// Whether the store refused the last batch that it answered.
    was_refused: bool,
    /// Whether the store has stopped answering.
    pub(crate) is_stalled: bool,
}

#[derive(Debug)]
struct Held {
    output: Output,
    answer: Option<Due>,
}

/// How long an answer waits for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Due {
    /// When the client has to have the answer.
    pub(crate) deadline: Time,
    /// The batch without which the answer is untrue. The answer may wait for a later one, but does
    /// not fail if only that one is missing.
    pub(crate) needs: u64,
}

/// Size of the open batch above which writes are refused. Together with the batches that the store
/// is working on, it stays below the limit that a store accepts at once.
const OPEN_BYTES_MAX: usize = 48 << 20;

/// Records that are shorter than this are not counted when they are deleted, because a storage
/// engine counts deletions itself.
const LONG_BYTES: usize = 1 << 10;

impl Journal {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    pub(crate) fn put(&mut self, space: Space, key: Vec<u8>, value: Vec<u8>) -> u64 {
        self.open_bytes += key.len() + value.len();
        self.open.put(space, key, value);
        self.gate.open()
    }

    pub(crate) fn delete(&mut self, space: Space, key: Vec<u8>) -> u64 {
        self.open_bytes += key.len();
        self.open.delete(space, key);
        self.gate.open()
    }

    /// Adds the length of a record that the open batch deletes or replaces.
    pub(crate) fn frees(&mut self, space: Space, bytes: usize) {
        if bytes >= LONG_BYTES {
            *self.freed.entry(space).or_default() += bytes as u64;
        }
    }

    /// Lets `output` leave once all changes so far are durable.
    pub(crate) fn hold(&mut self, output: Output) {
        self.hold_until(self.latest(), output);
    }

    /// The batch that makes all changes so far durable.
    pub(crate) fn latest(&self) -> u64 {
        if self.open.is_empty() {
            self.gate.open() - 1
        } else {
            self.gate.open()
        }
    }

    /// Lets `output` leave once `batch` is durable.
    pub(crate) fn hold_until(&mut self, batch: u64, output: Output) {
        let answer = None;
        self.gate.hold(batch, Held { output, answer });
    }

    /// Does the same as [`Journal::hold_until`] for the answer to a request.
    pub(super) fn hold_answer(&mut self, batch: u64, due: Due, output: Output) {
        let answer = Some(due);
        self.gate.hold(batch, Held { output, answer });
    }

    /// Whether `batch` is durable. Batch 0 stands for the data that existed from the start.
    pub(crate) fn is_durable(&self, batch: u64) -> bool {
        self.gate.is_durable(batch)
    }

    /// Whether so many changes wait for the disk that this node refuses further ones. This is the
    /// backpressure for clients and peers.
    pub(crate) const fn is_full(&self) -> bool {
        self.open_bytes > OPEN_BYTES_MAX
    }

    /// The number of bytes that the store has not taken yet.
    pub(super) const fn pending_bytes(&self) -> usize {
        self.open_bytes + self.gate.under_way_bytes()
    }

    /// The next batch for the store, if there is one and the store is neither busy nor broken.
    pub(crate) fn next_batch(&mut self) -> Option<Output> {
        if self.open.is_empty() || self.failure.is_some() || !self.gate.is_free() {
            return None;
        }
        // Successive batches are about equally long.
        let next = Batch::with_capacity(self.open.changes.len());
        for (space, bytes) in core::mem::take(&mut self.freed) {
            self.open.frees(space, bytes);
        }
        let batch = Arc::new(core::mem::replace(&mut self.open, next));
        let bytes = core::mem::take(&mut self.open_bytes);
        let id = self.gate.hand_over_sized(Arc::clone(&batch), bytes);
        Some(Output::Store { id, batch })
    }

    /// Records that the store has made a batch durable. Batches end in the order in which they were
    /// handed over.
    pub(crate) fn stored(&mut self, id: u64) {
        self.was_refused = false;
        self.gate.stored(id);
    }

    /// Records that the store could not take batch `id`, and therefore none of the later ones.
    /// Their changes return to the front of the open batch.
    pub(crate) fn failed(&mut self, id: u64, failure: StoreFailure) {
        self.was_refused = true;
        let again = self.gate.failed(id);
        let mut changes: Vec<Change> = again
            .into_iter()
            .flat_map(|batch| Arc::unwrap_or_clone(batch).changes)
            .collect();
        // Planted bug: memory still shows the changes that the disk refused, but no later batch
        // writes them.
        if planted(Bug::FullDiskForgets) {
            changes.clear();
        }
        changes.append(&mut self.open.changes);
        self.open.changes = changes;
        self.open_bytes = self.open.bytes();
        if !matches!(self.failure, Some(StoreFailure::Broken { .. })) {
            self.failure = Some(failure);
        }
    }

    /// Records that the store can no longer be trusted. No further batch is written.
    pub(super) fn broke(&mut self, reason: String) {
        self.failure = Some(StoreFailure::Broken { reason });
    }

    /// Tries a full disk again. A broken store stays broken.
    pub(crate) fn retry(&mut self) {
        if self.failure == Some(StoreFailure::Full) {
            self.failure = None;
        }
    }

    /// Drops the messages that wait for the disk before they are sent to `peer`, because its
    /// connection is gone. After a restart, the peer numbers its questions from the beginning
    /// again, and could take the answer to an old question for the answer to a new one.
    pub(crate) fn forget_peer(&mut self, peer: NodeId) {
        // Planted bug: an acknowledgement that waits for the disk reaches a later run of the peer,
        // which applies it to a push of its own.
        if planted(Bug::LateAnswerTaken) {
            return;
        }
        let is_for = |held: &Held| matches!(&held.output, Output::Send { to, .. } if *to == peer);
        self.gate.take_held(is_for);
    }

    /// The number of outputs that wait for the disk.
    pub(crate) fn held_len(&self) -> usize {
        self.gate.held().len()
    }

    pub(crate) const fn failure(&self) -> Option<&StoreFailure> {
        self.failure.as_ref()
    }

    /// The reason why no answer should wait for the disk.
    pub(crate) fn failure_or_stall(&self) -> Option<&StoreFailure> {
        const STALLED: &StoreFailure = &StoreFailure::Stalled;
        self.failure().or(self.is_stalled.then_some(STALLED))
    }

    /// Whether this node may have changes that the disk has not taken, because it is full, hangs or
    /// has failed. This is still true while the disk is tried again.
    pub(crate) const fn is_stuck(&self) -> bool {
        self.was_refused || self.is_stalled || self.failure.is_some()
    }

    /// The next output whose batch is durable.
    pub(super) fn release(&mut self) -> Option<Output> {
        // Planted bug: the client gets the answer to a write that a crash can still undo.
        let is_answer = |held: &Held| matches!(held.output, Output::Written { .. });
        let held =
            if planted(Bug::AnswerBeforeDurable) && self.gate.first_held().is_some_and(is_answer) {
                self.gate.take_first()
            } else {
                self.gate.release()
            };
        held.map(|held| held.output)
    }

    /// Removes the answers that are due by `now`, or all answers for `None`, so that they can be
    /// given without the disk. Returns each with the batch that it needs.
    pub(crate) fn take_answers(&mut self, now: Option<Time>) -> Vec<(u64, Output)> {
        let is_taken = |due: Due| now.is_none_or(|now| due.deadline <= now);
        let taken = self
            .gate
            .take_held(|held| held.answer.is_some_and(is_taken));
        let taken = taken.into_iter();
        taken
            .filter_map(|held| Some((held.answer?.needs, held.output)))
            .collect()
    }

    /// The earliest deadline of the answers that are held back.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        let due = self.gate.held().filter_map(|held| held.answer);
        due.map(|due| due.deadline).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::gate::{SMALL_BATCHES_MAX, SMALL_BYTES_MAX};

    fn answer(id: u64) -> Output {
        Output::Found {
            id,
            result: Err(crate::request::ReadError::Busy),
        }
    }

    fn taken(journal: &mut Journal) -> u64 {
        match journal.next_batch() {
            Some(Output::Store { id, .. }) => id,
            other => panic!("no batch but {other:?}"),
        }
    }

    #[test]
    fn an_output_leaves_only_after_the_batch_it_depends_on() {
        let mut journal = Journal::new();
        let batch = journal.put(Space::Meta, vec![1], vec![]);
        journal.hold(answer(7));
        assert_eq!(journal.release(), None);
        assert_eq!(taken(&mut journal), batch);
        assert_eq!(journal.release(), None);
        journal.stored(batch);
        assert_eq!(journal.release(), Some(answer(7)));
    }

    /// Returns the number of batches of this size that a store is given while its disk hangs.
    fn given_during_a_flush(journal: &mut Journal, bytes: usize) -> usize {
        let given = (0..=u8::MAX).filter_map(|key| {
            journal.put(Space::Objects, vec![key], vec![0; bytes - 1]);
            journal.next_batch()
        });
        given.count()
    }

    #[test]
    fn changes_reach_the_store_during_a_flush_within_limits() {
        let given = [100, SMALL_BYTES_MAX / 8, SMALL_BYTES_MAX / 2];
        let given = given.map(|bytes| given_during_a_flush(&mut Journal::new(), bytes));
        assert_eq!(given, [SMALL_BATCHES_MAX, 8, 2]);
    }

    #[test]
    fn all_batches_behind_a_failed_one_are_written_again_in_their_order() {
        let mut journal = Journal::new();
        given_during_a_flush(&mut journal, 100);
        journal.stored(3);
        journal.failed(4, StoreFailure::Full);
        journal.retry();
        let Some(Output::Store { id, batch }) = journal.next_batch() else {
            panic!("no batch");
        };
        let keys = batch.changes.iter().map(|change| {
            let (Change::Put { key, .. } | Change::Delete { key, .. }) = change;
            key.clone()
        });
        assert!(keys.eq((3..=u8::MAX).map(|key| vec![key])));
        assert!(journal.is_durable(3) && !journal.is_durable(4));
        journal.stored(id);
        assert!(journal.is_durable(id));
        assert_eq!(journal.pending_bytes(), 0);
    }

    #[test]
    fn what_is_durable_leaves_although_the_disk_is_full() {
        let mut journal = Journal::new();
        let stuck = journal.put(Space::Meta, vec![1], vec![1]);
        journal.hold(answer(1));
        taken(&mut journal);
        journal.failed(stuck, StoreFailure::Full);
        journal.hold_until(0, answer(2));
        assert_eq!(journal.release(), Some(answer(2)));
        assert_eq!(journal.release(), None);
    }

    #[test]
    fn a_broken_store_is_not_made_whole_by_a_full_one() {
        let mut journal = Journal::new();
        let id = journal.put(Space::Meta, vec![1], vec![]);
        taken(&mut journal);
        journal.broke("EIO".into());
        journal.failed(id, StoreFailure::Full);
        journal.retry();
        assert!(matches!(
            journal.failure(),
            Some(StoreFailure::Broken { .. })
        ));
    }

    #[test]
    fn what_failed_is_not_durable_until_it_was_stored_again() {
        let mut journal = Journal::new();
        let first = journal.put(Space::Meta, vec![1], vec![1]);
        taken(&mut journal);
        let second = journal.put(Space::Meta, vec![2], vec![2]);
        taken(&mut journal);
        journal.failed(first, StoreFailure::Full);
        journal.failed(second, StoreFailure::Full);
        assert!(!journal.is_durable(first));
        assert_eq!(
            journal.next_batch(),
            None,
            "nothing is stored while the disk is full"
        );
        journal.retry();
        let again = taken(&mut journal);
        assert!(!journal.is_durable(first) && !journal.is_durable(second));
        journal.stored(again);
        assert!(journal.is_durable(first) && journal.is_durable(second));
    }

    #[test]
    fn what_a_lost_peer_was_to_be_sent_is_not_sent_to_it_later() {
        let send = |to| Output::Send {
            to: NodeId::from_bytes([to; 32]),
            message: crate::message::Message::PushAck {
                id: 1,
                refused: vec![],
            },
        };
        let mut journal = Journal::new();
        let batch = journal.put(Space::Meta, vec![1], vec![]);
        journal.hold(send(1));
        journal.hold(send(2));
        journal.forget_peer(NodeId::from_bytes([1; 32]));
        taken(&mut journal);
        journal.stored(batch);
        assert_eq!(journal.release(), Some(send(2)));
        assert_eq!(journal.release(), None);
    }

    #[test]
    fn a_disk_that_falls_behind_fills_the_journal_until_it_takes_the_batch() {
        let mut journal = Journal::new();
        for n in 0..4 {
            assert!(!journal.is_full());
            journal.put(Space::Objects, vec![n], vec![0; OPEN_BYTES_MAX / 3 - 100]);
        }
        assert!(journal.is_full());
        let first = taken(&mut journal);
        assert!(!journal.is_full());
        journal.failed(first, StoreFailure::Full);
        assert!(journal.is_full(), "what failed waits again");
    }

    #[test]
    fn a_broken_disk_is_not_tried_again() {
        let mut journal = Journal::new();
        let id = journal.put(Space::Meta, vec![1], vec![]);
        taken(&mut journal);
        journal.failed(
            id,
            StoreFailure::Broken {
                reason: "EIO".into(),
            },
        );
        journal.retry();
        assert_eq!(journal.next_batch(), None);
    }
}
