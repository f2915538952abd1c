//! The runs of a program that may have been resumed from a snapshot of its memory.

use std::collections::BTreeMap;

use crate::identity::derive;
use crate::link::LeafCore;
use crate::message::Refusal;
use crate::readings::DeviceClocks;
use crate::record::Record;
use crate::replica::Replica;

impl LeafCore {
    /// Precedes a write. Begins a run if a connection has begun or ended, or after such a pause,
    /// because members record runs for longer than tags. A run ends only with an empty queue.
    pub fn review_run(&mut self, DeviceClocks { now_ms, wall_ms }: DeviceClocks, pause_ms: u64) {
        if self.replica.queue.is_empty() {
            let last_ms = self.run_reviewed_ms.replace(now_ms);
            if last_ms.is_none_or(|it| it.abs_diff(now_ms) > pause_ms) {
                let run = &mut self.replica.setup.run;
                let clocks = [now_ms, wall_ms].map(u64::to_le_bytes);
                *run = derive("meshwork 2026 next run", &[&*run, clocks.as_flattened()]);
            }
        }
    }
}

impl Replica {
    /// Forks at a change of a run that a copy has continued. The copy may have sent the changes of
    /// this run, so these are refused as uncertain, except for own ones after `offline_upto`.
    ///
    /// After a recorded change, the same applies to all changes that this store may have sent: the
    /// recorded ones, those of earlier runs, and those up to `unanswered`.
    pub(crate) fn leave_run(&mut self, first: u64, offline_upto: u64, unanswered: u64) {
        let (mut head, mut uncertain) = (None, BTreeMap::new());
        for (&number, change) in self.queue.range(first..) {
            let (head, is_own) = (*head.get_or_insert(change), change.run == self.setup.run);
            let may_be_merged =
                head.is_recorded() && (change.is_recorded() || !is_own || number <= unanswered);
            if !may_be_merged && (is_own && number > offline_upto || head.run != change.run) {
                break;
            }
            // Later edits of a document cannot be made again without this one.
            let failed = match change.delta.as_document() {
                _ if change.operations.is_empty() || uncertain.contains_key(&number) => Vec::new(),
                Some(_) => self.dependents(number),
                None => vec![change],
            };
            for change in failed {
                uncertain.insert(change.first, change.refused(Refusal::CopiedStore));
            }
        }
        uncertain.keys().for_each(|it| self.empty(*it));
        self.fork(first, self.identity.id);
        for refused in uncertain.into_values() {
            self.changed.insert(refused.key.clone());
            self.apply(Record::Refused(refused));
        }
    }
}
