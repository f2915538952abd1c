//! Sends confirmed writes again that the mesh has lost, for example with a restored data folder.
//!
//! They keep their dots, so a member treats them like any late retry.

use meshwork_crdt::Object;
use meshwork_sync::Key;

use crate::identity::may_write;
use crate::ledger::UNKNOWN_RUN;
use crate::message::{Refusal, SentChange};
use crate::record::{Record, RefusedChange, StoredOp};
use crate::replica::Replica;

impl Replica {
    /// Returns the writes of this leaf that the mesh's copy of a key lacks, each with its writer.
    pub(crate) fn lost_writes(
        &mut self,
        key: &Key,
        found: &Object,
        wall_ms: u64,
    ) -> Vec<(u64, SentChange)> {
        let (id, mut lost) = (self.identity.id, Vec::new());
        let own = self.entries.get(key).map(|it| &it.confirmed);
        let own = own.filter(|it| it.expires_ms().is_none_or(|at| at > wall_ms));
        let Some(own) = own.filter(|_| may_write(self.grants(), id, key)) else {
            return lost;
        };
        // The edits of a record cannot return without its object, which another author wrote.
        let objects = || own.as_register().into_iter().flat_map(|it| it.siblings());
        let lacks_object =
            own.record_edits().is_some() && objects().any(|it| !found.version().contains(it.0));
        let mut orphans = Vec::new();
        for writer in (self.writer != 0)
            .then_some(0)
            .into_iter()
            .chain([self.writer])
        {
            for delta in own.writes_lost_by(found, id.replica(writer)) {
                let changes = delta.version().runs().map(|(_, dots)| SentChange {
                    key: key.clone(),
                    delta: delta.encode().into(),
                    run: UNKNOWN_RUN,
                    first: *dots.start(),
                    last: *dots.end(),
                    wall_ms: 0,
                    is_held: true,
                });
                match lacks_object && delta.has_value() && delta.as_register().is_none() {
                    true => orphans.extend(changes),
                    false => lost.extend(changes.map(|it| (writer, it))),
                }
            }
        }
        if let Some(orphan) = orphans.pop().filter(|_| lost.is_empty()) {
            self.keep_lost(&orphan, Refusal::UnknownWrite);
        }
        lost
    }

    /// Keeps the value of a key for the application, because the mesh refuses its lost writes.
    pub(crate) fn keep_lost(&mut self, lost: &SentChange, reason: Refusal) {
        let operations = self
            .entries
            .get(&lost.key)
            .and_then(|it| it.confirmed.rewrite_merged());
        if let Some(operations) = operations.filter(|_| !self.queue.contains_key(&lost.last)) {
            self.record(Record::Refused(RefusedChange {
                number: lost.last,
                key: lost.key.clone(),
                reason,
                is_uncertain: true,
                violation: None,
                operations: operations.into_iter().map(StoredOp).collect(),
            }));
        }
    }
}
