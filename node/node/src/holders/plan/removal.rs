//! The conditions under which a node deletes its copy of a content that files need.
//!
//! | the other members | the node |
//! | --- | --- |
//! | keep all required copies | deletes its copy |
//! | lack a copy, and the node has room | keeps its copy from now on |
//! | lack a copy, and one of them has room | waits until that member has taken the content |
//! | lack a copy, and no reachable member has room | deletes its cached copy if a safe place has the content |
//!
//! The last case lowers no promise, because a cached copy never counts as a required one. In each case,
//! a server or a cold member needs the confirmation of another one.
//!
//! A laptop also deletes a copy that its folder replaces, a copy that its user has freed, and an earlier
//! version, as soon as a safe place has promised the content. An earlier version for which no member has
//! room is dropped.

use meshwork_store::content::ContentId;

use super::care::CareStep;
use super::{CareResult, HolderOutput, HolderPlan};
use crate::transfer::loans::FolderForm;

/// The next step of an eviction.
#[derive(Clone, Debug)]
enum EvictionStep {
    Delete,
    Ask(HolderOutput),
    /// Other members are fetching the content, or may do so soon.
    Wait,
    /// The content has become a required copy.
    Keep,
    /// No member takes the content, which only the history needs.
    Condemn,
    Stay,
}

impl HolderPlan {
    /// Whether the promises of an inquiry replace the stored copy of this node.
    pub(super) fn may_free(&self, id: ContentId) -> bool {
        let Some((care, asking)) = self.cares.get(&id).and_then(|it| Some((it, it.inquiry()?)))
        else {
            return false;
        };

        // A user may have destroyed all laptops since this node has confirmed its copy.
        let is_promised = asking.is_promised(&self.map);
        if self.is_safe_place() {
            return is_promised && asking.is_kept_by_others();
        }

        // Each folder stores the original before it applies the change of another member.
        let is_lent = care.own.folder == FolderForm::Whole && asking.counts_lenders;
        let has_two_folders = is_lent && asking.has_lender() && self.map.safe_members().is_empty();
        let is_unwanted = care.own.folder == FolderForm::Freed || !care.need.record.is_current;
        asking.is_kept_by_others() || has_two_folders || is_promised && (is_lent || is_unwanted)
    }

    /// Takes the next step of an eviction, after all members have answered.
    pub(super) fn decide_eviction(&mut self, id: ContentId) {
        match self.next_eviction_step(id) {
            Some(EvictionStep::Delete) => self.delete_spare_copy(id),
            Some(EvictionStep::Ask(question)) => self.outputs.push_back(question),
            Some(EvictionStep::Keep) => self.record_and_end(id, CareResult::Settled),
            Some(EvictionStep::Condemn) => self.condemn(id),
            Some(EvictionStep::Stay) => self.end(id, CareResult::Open),
            Some(EvictionStep::Wait) => {
                let care = self.cares.get(&id);
                let verdict = care.and_then(|it| Some(self.judge(it, it.inquiry()?)));
                self.end(id, CareResult::Unsettled(verdict.unwrap_or_default()));
            }
            None => {}
        }
    }

    fn next_eviction_step(&mut self, id: ContentId) -> Option<EvictionStep> {
        let may_free = self.may_free(id);
        let care = self.cares.get_mut(&id)?;
        let CareStep::Asking(asking) = &mut care.step else {
            return None;
        };

        // A part is not promised to other members. One whole copy elsewhere is enough.
        let has_whole_copy = care.own.has_content() || asking.answers.values().any(Option::is_some);
        let is_promised = asking.is_promised(&self.map);
        let is_current = care.need.record.is_current;
        if !care.own.is_stored() && has_whole_copy || may_free || !is_current && is_promised {
            return Some(EvictionStep::Delete);
        }
        if !care.own.is_stored() && is_current {
            return Some(EvictionStep::Stay);
        }

        // Members that are away have the missing copies, so no other member fetches those.
        let is_recorded = asking.is_complete_with_sleepers();
        if is_current && is_recorded && self.ledger.has_room(id.bytes) {
            return Some(EvictionStep::Stay);
        }
        let may_keep = care.own.is_stored() && (is_current || self.ledger.has_free_room(id.bytes));
        if may_keep && self.ledger.promote(id) {
            return Some(EvictionStep::Keep);
        }

        let for_safety = (!is_promised)
            .then(|| asking.next_safe(&self.map))
            .flatten();
        if !is_recorded && let Some(member) = asking.next_successor().or(for_safety) {
            return Some(EvictionStep::Ask(
                asking.ask_for_copy(member, id, &self.map),
            ));
        }

        Some(if !asking.taking.is_empty() || asking.is_postponed {
            EvictionStep::Wait
        } else if care.need.may_yield {
            EvictionStep::Condemn
        } else if asking.has_silent {
            EvictionStep::Wait
        } else if is_promised && self.may_fall_short {
            EvictionStep::Delete
        } else {
            EvictionStep::Stay
        })
    }
}
