//! Lets further members fetch a content until it has its copies, and judges the result.

use meshwork_store::content::ContentId;

use super::care::{CareStep, ContentCare};
use super::inquiry::KeepInquiry;
use super::{CareResult, CareVerdict, HolderPlan, OwnDuty};
use crate::copies::map::HolderDuty;
use crate::copies::verdict::{CopyState, copies};
use crate::transfer::KeepWish;

/// Maximum number of wishes for the warm copy of one content.
const WARM_WISHES_MAX: u8 = 8;

impl HolderPlan {
    /// Asks the next member for a copy, or ends the care.
    pub(super) fn place(&mut self, id: ContentId) {
        let Some(care) = self.cares.get_mut(&id) else {
            return;
        };
        let CareStep::Asking(asking) = &mut care.step else {
            return;
        };

        let for_safety = self.map.relies_on_servers(&self.me) && !asking.has_safe_place(&self.map);
        let for_safety = for_safety.then(|| asking.next_safe(&self.map)).flatten();
        let unlocated = || asking.next_unlocated(&care.need.record, &self.map);
        if let Some(member) = asking.next_for_copy().or(for_safety).or_else(unlocated) {
            let question = asking.ask_for_copy(member, id, &self.map);
            return self.outputs.push_back(question);
        }
        if let Some(server) = asking.next_for_warmth()
            && let Some(wishes) = self.written.get_mut(&id)
            && *wishes < WARM_WISHES_MAX
        {
            *wishes += 1;
            let question = asking.ask(server, id, KeepWish::Written);
            return self.outputs.push_back(question);
        }

        // A node that is about to leave has no seat any more, and must not shed its contents for that.
        // An earlier version keeps its room until a current one needs it.
        if care.own.is_stored() && !self.is_leaving && care.need.record.is_current {
            if self.ledger.duty == HolderDuty::None || asking.is_own_copy_spare() {
                self.ledger.demote(id);
            } else if asking.is_own_copy_needed() {
                self.ledger.promote(id);
            }
        }

        let result = self.result_of(id);
        self.record_and_end(id, result);
    }

    fn result_of(&self, id: ContentId) -> CareResult {
        let Some((care, inquiry)) = self.cares.get(&id).and_then(|it| Some((it, it.inquiry()?)))
        else {
            return CareResult::Open;
        };

        let verdict = self.judge(care, inquiry);
        let awaits_surplus = care.need.duty == OwnDuty::Undelivered && self.has_surplus_copy(id);
        let is_busy = verdict.taking > 0 || inquiry.is_postponed || awaits_surplus;
        if verdict.state == CopyState::Safe && !is_busy {
            return CareResult::Settled;
        }
        CareResult::Unsettled(verdict)
    }

    /// Judges a content by its record, the answers of an inquiry, and the copy of this node.
    pub(super) fn judge(&self, care: &ContentCare, inquiry: &KeepInquiry) -> CareVerdict {
        let record = &care.need.record;
        let mut answers = inquiry.answers.clone();
        answers.insert(self.me, care.own.kind().filter(|_| !self.is_leaving));
        for asked in inquiry.members.iter().filter(|_| self.is_leaving) {
            answers.entry(*asked).or_default();
        }

        // Others replace an absent member, but its copy is not lost.
        let present = copies(record, &answers, &self.map, |it| self.map.is_absent(&it));
        let all = copies(record, &answers, &self.map, |_| false);

        // The history yields to the present, so no wait depends on room for an earlier version.
        let is_decided = !inquiry.is_postponed && !inquiry.has_silent;
        let is_refused =
            !record.is_current && is_decided && inquiry.has_heard_safe_place(&self.map);

        let lacks = |zone: &String| {
            let mut holders = all.holders.keys();
            inquiry.wants_zone(zone) && !holders.any(|it| self.map.is_in(it, zone))
        };
        let zones = self.map.zones().iter().zip(0..u64::BITS);
        CareVerdict {
            state: present.state,
            others: all.holders.keys().filter(|it| **it != self.me).count(),
            taking: inquiry.taking.len(),
            is_decided,
            is_delivered: all.is_delivered(self.me, &self.map) || is_refused,
            served_zones: zones.filter(|it| !lacks(it.0)).map(|it| 1 << it.1).sum(),
        }
    }
}
