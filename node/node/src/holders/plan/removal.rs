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

use meshwork_store::content::ContentId;

use super::{CareResult, CareStep, HeldPart, HolderAim, HolderOutput, HolderPlan};
use crate::transfer::{DeletedContent, KeepWish};

/// The next step of a removal.
#[derive(Clone, Copy, Debug)]
enum RemovalStep {
    Delete,
    Ask(HolderOutput),
    End(CareResult),
}

impl HolderPlan {
    /// Takes the next step of a removal, after all members have answered.
    pub(super) fn decide_removal(&mut self, id: ContentId) {
        match self.next_removal_step(id) {
            Some(RemovalStep::Delete) => {
                if let Some(care) = self.cares.get_mut(&id) {
                    care.step = CareStep::Deleting;
                }
                let reason = DeletedContent::Spare;
                self.outputs.push_back(HolderOutput::Delete { id, reason });
            }
            Some(RemovalStep::Ask(question)) => self.outputs.push_back(question),
            Some(RemovalStep::End(result)) => self.end(id, result),
            None => {}
        }
    }

    fn next_removal_step(&mut self, id: ContentId) -> Option<RemovalStep> {
        let care = self.cares.get_mut(&id)?;
        let CareStep::Asking(asking) = &mut care.step else {
            return None;
        };
        let stays = RemovalStep::End(CareResult::Open);
        if care.held == HeldPart::Less {
            let has_whole_copy = asking.others() > 0;
            return Some(if has_whole_copy {
                RemovalStep::Delete
            } else {
                stays
            });
        }

        // A user may have destroyed all laptops since this node has confirmed its copy.
        let places = self.map.safe_places(self.me);
        let is_safe = asking.is_safe(places);
        if asking.is_kept_by_others() && (is_safe || !places.contains(self.me)) {
            return Some(RemovalStep::Delete);
        }
        if care.aim == HolderAim::Free {
            return Some(stays);
        }

        // Members that are away probably have the missing copies, so no other member fetches those.
        let is_presumed = asking.away > 0 && asking.keep.len() + asking.away >= asking.copies;
        if is_presumed && self.ledger.has_room(id.bytes) {
            return Some(stays);
        }
        if self.ledger.promote(id) {
            return Some(RemovalStep::End(CareResult::Safe));
        }

        let for_safety = (!is_safe).then(|| asking.next_safe(places)).flatten();
        if !is_presumed && let Some(member) = asking.next_successor().or(for_safety) {
            return Some(RemovalStep::Ask(asking.ask(member, id, KeepWish::Take)));
        }
        if !asking.taking.is_empty() || asking.is_undecided {
            return Some(RemovalStep::End(CareResult::Short {
                others: asking.others(),
                taking: asking.taking.len(),
                is_undecided: asking.is_undecided,
                is_safe,
            }));
        }

        let may_delete = is_safe && self.may_fall_short;
        Some(if may_delete {
            RemovalStep::Delete
        } else {
            stays
        })
    }
}
