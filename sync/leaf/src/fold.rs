//! Folds the unsent writes of a key into its next write, so that autosave fills no queue.
//!
//! The delta of the new change is the join with the deltas that it overwrites, and has only their
//! dead dots. It thus also merges if a copy of the store has sent those deltas. A folded change
//! stays in the queue without content, because its dots have to be [recorded](crate::ledger).

use core::mem::replace;
use std::collections::BTreeSet;

use meshwork_crdt::{Dot, DotStore, Op, Requeued};
use meshwork_sync::EntryId;

use crate::entry::Entry;
use crate::ledger::UPLOAD_RUNS_MAX;
use crate::record::{QueuedChange, StoredOp};
use crate::replica::Replica;
use crate::updates::wrap_update;

/// Each write handles all paths of the change that it folds, so a new change begins beyond these.
const PATHS_MAX: usize = 128;

impl Replica {
    /// Returns a change that also stands for the latest changes of its key, if it overwrites any.
    pub(crate) fn fold(&self, change: &QueuedChange, entry: &Entry) -> Option<QueuedChange> {
        // A transaction is refused as a whole, which must neither spare nor cost another write.
        let is_single = |number: &u64| self.transaction_of(*number).is_none();
        is_single(&change.first).then_some(())?;
        let (mut folded, mut requeued, mut earlier) =
            (change.clone(), Requeued::default(), Vec::new());
        // The folded change has to be made again on one base.
        let after = entry.rebased_upto().max(self.sent);
        let mut claim_after = change.claim_after;
        for number in entry
            .pending
            .range(after + 1..)
            .rev()
            .take_while(|it| is_single(it))
        {
            let before = self.queue.get(number)?;
            let is_adjacent = before.writer == change.writer && claim_after == Some(before.last);
            let is_unsent =
                || !before.is_recorded() && (before.run == change.run || self.is_far_back(before));
            let Some(operation) = united(before, &folded).filter(|_| is_adjacent && is_unsent())
            else {
                break;
            };
            folded.operations = vec![StoredOp(operation)];
            claim_after = before.claim_after.or(Some(before.first - 1));
            requeued.folded.join(before.delta.version());
            earlier.push(&before.delta);
        }
        // An entry of a log is written once, so the member has to see a second write.
        (!earlier.is_empty() && EntryId::of_key(&change.key).is_none()).then_some(())?;
        // Only the new paths are written now. The earlier ones keep their writes.
        let all = replace(&mut folded.operations, change.operations.clone());
        self.complete(&mut folded, entry.shown(), &requeued).ok()?;
        *folded.operations.first_mut()? = all.into_iter().next()?;
        earlier.iter().for_each(|it| folded.delta.join(it));
        folded.claim_after = claim_after;
        let mut is_overwritten = true;
        for value in folded.delta.values() {
            value.visit(&mut |dot| is_overwritten &= dot.counter >= folded.first);
        }
        (is_overwritten && folded.fits()).then_some(folded)
    }

    /// Returns the pending changes that a new change stands for.
    pub fn folded_by<'a>(
        &'a self,
        change: &'a QueuedChange,
    ) -> impl Iterator<Item = &'a QueuedChange> {
        let pending = self
            .entries
            .get(&change.key)
            .into_iter()
            .flat_map(|it| it.pending.iter().rev());
        pending
            .filter_map(|it| self.queue.get(it))
            .take_while(|it| {
                change
                    .delta
                    .version()
                    .contains(Dot::new(self.identity.id.replica(it.writer), it.last))
            })
    }

    /// Empties the changes that a new change stands for, and unites neighbours without content.
    pub(crate) fn empty_folded(&mut self, change: &mut QueuedChange) {
        for (number, earliest) in
            Vec::from_iter(self.folded_by(change).map(|it| (it.first, it.earliest())))
        {
            change.folded_from = Some(earliest);
            self.entries
                .get_mut(&change.key)
                .map(|it| it.pending.remove(&number));
            self.empty(number);
            let next = self.queue.range(number + 1..).next().map(|it| *it.0);
            for later in next.into_iter().chain([number]) {
                self.unite_with_previous(later);
            }
        }
    }

    /// Dots never change their run, because another tab or a copy of the store may use them, too.
    fn unite_with_previous(&mut self, number: u64) -> Option<()> {
        let is_spare = |it: &&QueuedChange| {
            it.operations.is_empty()
                && !it.is_recorded()
                && it.first > self.sent
                && self.transaction_of(it.first).is_none()
        };
        let mut spare = self
            .queue
            .range(..=number)
            .rev()
            .map(|it| it.1)
            .take_while(is_spare);
        let (later, previous) = (spare.next()?, spare.next()?);
        let follows =
            (previous.writer, previous.run, previous.last + 1) == (later.writer, later.run, number);
        let first = follows.then_some(previous.first)?;
        let later = self.queue.remove(&number)?;
        self.bytes -= later.weight();
        let united = self.queue.get_mut(&first)?;
        united.last = later.last;
        united.tags = united
            .tags
            .zip(later.tags)
            .map(|(own, later)| [own[0], later[1]]);
        Some(())
    }

    /// Keeps the changes up to a number from being folded, because they may have been sent.
    pub fn mark_sent(&mut self, number: u64) {
        self.sent = self.sent.max(number);
    }

    /// Whether a change waits behind more runs than an upload has, and so is likely unsent.
    fn is_far_back(&self, change: &QueuedChange) -> bool {
        let mut runs = BTreeSet::new();
        let mut before = self
            .queue
            .range(..=change.first)
            .filter(|it| !it.1.is_recorded());
        before.any(|it| runs.insert(it.1.run) && runs.len() > UPLOAD_RUNS_MAX)
    }
}

/// Returns one operation for two changes. Additions have none: a copied store would repeat them.
fn united(earlier: &QueuedChange, later: &QueuedChange) -> Option<Op> {
    let [StoredOp(operation)] = &*later.operations else {
        return None;
    };
    // A copy of the store may have sent the paths of an earlier run, and a fork would repeat them.
    let paths_max = if earlier.run == later.run {
        PATHS_MAX
    } else {
        0
    };
    let replaces = match (earlier.update(), later.update()) {
        (Some(earlier), Some(later)) => {
            let both = earlier.then(&later);
            return (both.edits.len() <= paths_max.max(later.edits.len()) && both.check().is_ok())
                .then(|| wrap_update(&both));
        }
        (Some(_), None) => matches!(operation, Op::Put(_)),
        (None, _) => matches!(&*earlier.operations, [it] if overwrites(operation, &it.0)),
    };
    replaces.then(|| operation.clone())
}

fn overwrites(later: &Op, earlier: &Op) -> bool {
    match (later, earlier) {
        (
            Op::Field { name, op, .. },
            Op::Field {
                name: before,
                op: inner,
                ..
            },
        ) => name == before && overwrites(op, inner),
        (Op::Put(_), Op::Put(_)) | (Op::Enable | Op::Disable, Op::Enable | Op::Disable) => true,
        _ => false,
    }
}

#[cfg(test)]
pub(crate) mod tests;
