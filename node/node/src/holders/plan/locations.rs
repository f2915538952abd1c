//! Keeps the record of a content in agreement with this node's copies, and with the answers of others.

use meshwork_store::content::ContentId;

use super::care::{AfterRecord, CareStep, ContentCare};
use super::{CareResult, HolderOutput, HolderPlan};
use crate::copies::record::LocationChange;
use crate::copies::verdict::{CopyState, LiveAnswers, copies};
use crate::transfer::DeletedContent;
use crate::transfer::loans::FolderForm;
use crate::transfer::record::{CopyKind, CopyLocation};

impl HolderPlan {
    /// Records the own copy first, because a silent member can delay an inquiry for long.
    pub(super) fn record_before_inquiry(&mut self, id: ContentId) {
        if let Some(care) = self.cares.get(&id) {
            let change = self.own_change(id, care, care.own.kind());
            self.record(id, change, AfterRecord::Inquire);
        }
    }

    /// Ends a care, after its findings are in the record.
    pub(super) fn record_and_end(&mut self, id: ContentId, result: CareResult) {
        let Some(care) = self.cares.get(&id) else {
            return;
        };

        let mut change = self.own_change(id, care, care.own.kind());
        let record = &care.need.record;
        if let Some(inquiry) = care.inquiry().filter(|_| self.store.is_some()) {
            change
                .removed
                .extend(record.refuted(&inquiry.answers, &self.map));

            // A member that has just started publishes no id yet.
            let is_void = |it: &&CopyLocation| {
                Some(it.store) != self.store && self.map.owner_of(it.store).is_none()
            };
            if result == CareResult::Settled && self.map.unrecorded().next().is_none() {
                change
                    .removed
                    .extend(record.locations.iter().filter(is_void));
            }
        }
        self.record(id, change, AfterRecord::End(result));
    }

    /// Deletes the stored copy of a content that other copies replace.
    pub(super) fn delete_spare_copy(&mut self, id: ContentId) {
        if let Some(care) = self.cares.get(&id) {
            let left = care.own.folder.has_file().then_some(CopyKind::Folder);
            let change = self.own_change(id, care, left);
            self.record(id, change, AfterRecord::Delete(DeletedContent::Spare));
        }
    }

    /// Deletes the content of an earlier version, although no other member has promised to keep it.
    pub(super) fn delete_last_copy(&mut self, id: ContentId) {
        let Some(care) = self.cares.get(&id) else {
            return;
        };

        let is_me = |it| it == self.me;
        let left = copies(&care.need.record, &LiveAnswers::new(), &self.map, is_me);
        let mut change = self.own_change(id, care, None);
        if left.state == CopyState::Lost && !care.own.folder.has_file() {
            change.ends_history = true;
            change.removed = care.need.record.locations.iter().copied().collect();
        }
        self.record(id, change, AfterRecord::Delete(DeletedContent::Unused));
    }

    /// Returns the change after which the record shows a copy of this kind on this node, or none.
    fn own_change(
        &self,
        id: ContentId,
        care: &ContentCare,
        kind: Option<CopyKind>,
    ) -> LocationChange {
        let Some(store) = self.store else {
            return LocationChange::default();
        };
        let record = &care.need.record;
        let recorded = Vec::from_iter(record.locations.iter().filter(|it| it.store == store));

        // The caches and folders of a thousand readers would only lengthen the record.
        let is_wanted = |kind: &CopyKind| {
            let is_needed = || {
                let is_gone = |it| it == self.me || self.map.is_absent(&it);
                copies(record, &LiveAnswers::new(), &self.map, is_gone).state != CopyState::Safe
            };
            let is_recorded = recorded.iter().any(|it| it.kind == *kind);
            match kind {
                CopyKind::Stored => is_recorded || !self.ledger.is_cached(id) || is_needed(),
                CopyKind::Folder => {
                    let stays = care.own.folder == FolderForm::Whole;
                    record.is_current && (is_recorded || stays && is_needed())
                }
            }
        };

        let wanted = kind
            .filter(is_wanted)
            .map(|kind| CopyLocation { store, kind });
        let outdated = recorded
            .iter()
            .map(|it| **it)
            .filter(|it| Some(*it) != wanted);
        LocationChange {
            added: wanted.filter(|it| !recorded.contains(&it)),
            removed: outdated.collect(),
            ends_history: false,
        }
    }

    fn record(&mut self, id: ContentId, change: LocationChange, next: AfterRecord) {
        if change.is_empty() {
            return self.proceed(id, next);
        }
        if let Some(care) = self.cares.get_mut(&id) {
            care.step = CareStep::Recording(change.clone(), next);
            self.outputs.push_back(HolderOutput::Record { id, change });
        }
    }

    /// Handles the end of a change of the record. `written` is `None` after a failure.
    pub fn handle_recorded(&mut self, id: ContentId, written: Option<()>) {
        let Some(care) = self.cares.get_mut(&id) else {
            return;
        };
        let CareStep::Recording(change, next) = &care.step else {
            return;
        };

        let next = *next;
        if written.is_some() {
            let locations = &mut care.need.record.locations;
            locations.retain(|it| !change.removed.contains(it));
            locations.extend(change.added);
            return self.proceed(id, next);
        }

        match next {
            // A node with a full disk can record nothing, and still has to deliver, or to make room.
            AfterRecord::Inquire | AfterRecord::Delete(DeletedContent::Unused) => {
                self.proceed(id, next)
            }
            AfterRecord::End(result @ CareResult::Unsettled(_)) => self.end(id, result),
            AfterRecord::End(_) | AfterRecord::Delete(DeletedContent::Spare) => {
                self.end(id, CareResult::Postponed);
            }
        }
    }

    fn proceed(&mut self, id: ContentId, next: AfterRecord) {
        match next {
            AfterRecord::Inquire => self.inquire(id),
            AfterRecord::Delete(reason) => self.delete(id, reason),
            AfterRecord::End(result) => self.end(id, result),
        }
    }
}
