//! Decides which members keep a content, and when this node may delete its copy.
//!
//! The plan is a core like those below `node`: it has no sockets, no disk and no clock. Its user
//! passes in each event, and carries out the outputs until there are none.
//!
//! **Copies.** Each content has a [number of members](crate::copies::map) that should keep it. A node that
//! has the content records its own [location](crate::copies), and asks these members whether they keep
//! it. Members that cannot answer count by their locations. If too few have the content, the node asks
//! the next one to fetch it. The work ends with a verdict.
//!
//! **Folders.** The file in a synced folder is a copy of the current version. It replaces the stored
//! copy on its node, except in a safe place.
//!
//! **Tiers.** The required copies go to cold members first. A server in front of them gets a further,
//! cached copy of each content that a user writes or reads.
//!
//! **Freeing space.** A node deletes a content that files need only after [enough](removal) other members have
//! promised to keep theirs. From the moment at which it asks for these promises until it has
//! decided, it gives no promise itself. This suffices, without any clock: of several nodes that
//! delete their copies, the last one to ask was promised copies by members that begin to ask later,
//! and find that it has promised nothing. An answer counts only for the inquiry that it belongs to,
//! because its sender may have deleted the content after an earlier one.
//!
//! **Collection.** A content to which no file refers is condemned: the node promises nothing any
//! more, and reads the references again. A file that was written meanwhile has a reference now, or
//! its writer has found no promise. If there is still none, the content is deleted. The last copy of
//! an earlier version leaves a full node in the same way.

mod answers;
mod care;
mod inquiry;
mod locations;
mod placing;
mod removal;

use std::collections::{BTreeMap, VecDeque};

use meshwork_membership::NodeId;
use meshwork_store::content::ContentId;

pub use self::care::{
    CareResult, CareVerdict, ContentNeed, HeldPart, HolderAim, NeededContent, OwnCopies, OwnDuty,
};
use self::care::{CareStep, ContentCare};
use self::inquiry::KeepInquiry;
use super::ledger::RoomLedger;
use crate::copies::map::{HolderMap, MapChange};
use crate::copies::record::LocationChange;
use crate::transfer::loans::FolderForm;
use crate::transfer::{DeletedContent, KeepAnswer, KeepWish};

/// The state of the contents that a node works on.
#[derive(Debug)]
pub struct HolderPlan {
    me: NodeId,
    /// The id of this node's store. A limited member has none, and records no copies.
    pub store: Option<u64>,
    map: HolderMap,
    cares: BTreeMap<ContentId, ContentCare>,
    pub ledger: RoomLedger,
    /// The contents that were written here and may still lack their warm copy, each with the number
    /// of wishes for it so far.
    written: BTreeMap<ContentId, u8>,
    /// Whether this node may evict a cached copy of a content that has too few required copies. It may
    /// not before its ledger is examined, or while members of an older release count on such copies.
    pub may_fall_short: bool,
    /// Whether this node is about to leave the mesh.
    is_leaving: bool,
    last_inquiry: u64,
    outputs: VecDeque<HolderOutput>,
}

/// An action for the user of the plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HolderOutput {
    /// Read the references and the own disk, and report them by [`HolderPlan::handle_need`].
    ReadReferences { id: ContentId, aim: HolderAim },
    /// Change the record, and report the result by [`HolderPlan::handle_recorded`].
    Record {
        id: ContentId,
        change: LocationChange,
    },
    /// Ask a member, and report the answer by [`HolderPlan::handle_answer`].
    Ask {
        member: NodeId,
        inquiry: u64,
        id: ContentId,
        wish: KeepWish,
    },
    /// Fetch a content if files refer to it, and call [`HolderPlan::handle_taken`].
    Take {
        id: ContentId,
        from: NodeId,
        wish: KeepWish,
    },
    /// Delete a content, and call [`HolderPlan::handle_deleted`].
    Delete {
        id: ContentId,
        reason: DeletedContent,
    },
    /// The work on a content has ended.
    Done { id: ContentId, result: CareResult },
}

/// Maximum number of contents that wait for their warm copies.
const WRITTEN_MAX: usize = 100_000;

impl HolderPlan {
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            store: None,
            map: HolderMap::default(),
            cares: BTreeMap::new(),
            ledger: RoomLedger::default(),
            written: BTreeMap::new(),
            may_fall_short: false,
            is_leaving: false,
            last_inquiry: 0,
            outputs: VecDeque::new(),
        }
    }

    /// Replaces the members that offer room, and returns the change.
    pub fn set_map(&mut self, map: HolderMap) -> MapChange {
        let change = self.map.compare(&map);
        if change != MapChange::None {
            self.ledger.duty = map.duty_of(&self.me);
            self.ledger.unblock();
        }
        self.map = map;
        change
    }

    /// Gives no promise any more, because this node is about to leave the mesh.
    pub(crate) const fn leave(&mut self) {
        self.is_leaving = true;
    }

    /// Ends this, because the node stays.
    pub(crate) const fn stay(&mut self) {
        self.is_leaving = false;
    }

    /// Whether any other member can keep contents.
    pub(crate) fn has_others(&self) -> bool {
        self.map.has_others(&self.me)
    }

    pub(crate) fn reaches_others(&self) -> bool {
        self.map.reaches_others(&self.me)
    }

    /// Whether this node is a server, or cold storage beside one.
    pub(crate) fn is_safe_place(&self) -> bool {
        self.map.safe_members().contains(&self.me)
    }

    pub(crate) const fn map(&self) -> &HolderMap {
        &self.map
    }

    /// Notes that a user has written a content on this node, so that a server gets a warm copy.
    pub fn note_written(&mut self, id: ContentId) {
        let needs_copy = self.map.warm_server(id).is_some_and(|it| it != self.me);
        if needs_copy && self.written.len() < WRITTEN_MAX {
            self.written.insert(id, 0);
        }
    }

    /// Returns the members that probably have a content, best first.
    pub(crate) fn likely_holders(&self, id: ContentId) -> Vec<NodeId> {
        let mut ranked = self.map.ranked(id, self.map.copies());
        ranked.retain(|member| *member != self.me);
        ranked
    }

    /// Begins to work on a content of this node, unless this is in progress already.
    pub fn look_after(&mut self, id: ContentId, aim: HolderAim) -> bool {
        if self.cares.contains_key(&id) {
            return false;
        }
        self.cares.insert(id, ContentCare::new(aim));
        self.outputs
            .push_back(HolderOutput::ReadReferences { id, aim });
        true
    }

    /// Handles the references of a content, and the copies of it that this node has.
    pub fn handle_need(&mut self, id: ContentId, need: ContentNeed, own: OwnCopies) {
        let Some(care) = self.cares.get_mut(&id) else {
            return;
        };
        let is_condemned = matches!(care.step, CareStep::Condemned);
        if !is_condemned && !matches!(care.step, CareStep::Reading) {
            return;
        }
        care.own = own;

        match need {
            _ if own.folder == FolderForm::Unknown && own.held == HeldPart::Nothing => {
                self.end(id, CareResult::Postponed);
            }
            // A part is no copy, so no wait depends on it.
            ContentNeed::Unknown if !own.has_content() => self.end(id, CareResult::Postponed),
            ContentNeed::Unknown => self.end(id, CareResult::Open),
            ContentNeed::Unused if own.held != HeldPart::Nothing && is_condemned => {
                self.delete(id, DeletedContent::Unused);
            }
            ContentNeed::Unused if own.held != HeldPart::Nothing => self.condemn(id),
            // The reference may arrive later than the file.
            ContentNeed::Unused if own.has_content() => self.end(id, CareResult::Open),
            ContentNeed::Unused => self.end(id, CareResult::Settled),
            ContentNeed::Needed(need) if need.may_yield && is_condemned => {
                care.need = need;
                self.delete_last_copy(id);
            }
            ContentNeed::Needed(need) => {
                care.need = need;
                self.begin_care(id);
            }
        }
    }

    fn condemn(&mut self, id: ContentId) {
        if let Some(care) = self.cares.get_mut(&id) {
            care.step = CareStep::Condemned;
            let aim = care.aim;
            self.outputs
                .push_back(HolderOutput::ReadReferences { id, aim });
        }
    }

    fn delete(&mut self, id: ContentId, reason: DeletedContent) {
        if let Some(care) = self.cares.get_mut(&id) {
            care.step = CareStep::Deleting;
            self.outputs.push_back(HolderOutput::Delete { id, reason });
        }
    }

    /// Chooses the aim for a content that files need.
    fn begin_care(&mut self, id: ContentId) {
        let has_surplus = self.has_surplus_copy(id);
        let Some(care) = self.cares.get_mut(&id) else {
            return;
        };

        let need = &care.need;
        match need.duty {
            OwnDuty::Mirrored => self.ledger.note_mirrored(id),
            OwnDuty::None => self.ledger.note_not_mirrored(id),
            OwnDuty::Undelivered => {}
        }
        let retired_ms = (!need.record.is_current).then_some(need.retired_ms);
        self.ledger.note_age(id, retired_ms);

        let may_go = need.duty == OwnDuty::None;
        match care.aim {
            HolderAim::Evict if care.own.held == HeldPart::Nothing => {
                return self.end(id, CareResult::Deleted);
            }
            // The own location reaches its quorum within moments.
            HolderAim::Evict
                if need.duty == OwnDuty::Undelivered && self.map.reaches_others(&self.me) =>
            {
                return self.end(id, CareResult::Postponed);
            }
            HolderAim::Evict if !may_go || !self.ledger.is_chosen(id) => {
                return self.end(id, CareResult::Open);
            }
            HolderAim::Evict => return self.inquire(id),
            // The keys need the rest of a full disk more than the history does.
            HolderAim::Repair | HolderAim::Free if need.may_yield && care.own.is_stored() => {
                return self.condemn(id);
            }
            HolderAim::Repair if may_go && has_surplus => care.aim = HolderAim::Free,
            HolderAim::Free if !may_go => care.aim = HolderAim::Repair,
            HolderAim::Repair | HolderAim::Free => {}
        }
        self.record_before_inquiry(id);
    }

    /// Whether this node wants to delete its stored copy, although its space is not needed.
    fn has_surplus_copy(&self, id: ContentId) -> bool {
        let Some(care) = self.cares.get(&id).filter(|it| it.own.is_stored()) else {
            return false;
        };

        let record = &care.need.record;
        let is_lent = care.own.folder == FolderForm::Whole;
        let is_replaced = is_lent && record.counts_folders(&self.map)
            || care.own.folder == FolderForm::Freed
            || !record.is_current && self.map.relies_on_servers(&self.me);
        let is_surplus =
            is_replaced && !self.is_safe_place() || is_lent && self.ledger.is_cached(id);
        is_surplus && care.need.duty != OwnDuty::Mirrored
    }

    /// Asks the members that may keep a content whether they do.
    fn inquire(&mut self, id: ContentId) {
        let Some(care) = self.cares.get_mut(&id) else {
            return;
        };
        if care.aim != HolderAim::Evict && !care.own.has_content() {
            return self.end(id, CareResult::Settled);
        }

        self.last_inquiry += 1;
        let number = self.last_inquiry;
        let mut inquiry = KeepInquiry::new(number, self.me, id, care, &self.map);

        if self.is_leaving {
            inquiry.demand_answers(&self.map);
        }

        // A cached copy counts only if this node can turn it into a kept one.
        let can_keep = !self.ledger.is_cached(id) || self.ledger.has_room(id.bytes);
        let is_kept = care.own.is_stored() && can_keep && inquiry.is_ranked;
        let is_lent = care.own.folder == FolderForm::Whole && inquiry.counts_lenders;
        let stays = care.aim != HolderAim::Evict && care.own.folder != FolderForm::Freed;
        inquiry.own = usize::from((is_kept && stays || is_lent) && !self.is_leaving);

        let asked = inquiry.members.iter().map(|&member| HolderOutput::Ask {
            member,
            inquiry: number,
            id,
            wish: KeepWish::Tell,
        });
        self.outputs.extend(asked);
        care.step = CareStep::Asking(Box::new(inquiry));
        self.conclude(id);
    }

    /// Handles the answer of a member, or `None` if it has not answered.
    pub fn handle_answer(
        &mut self,
        id: ContentId,
        (member, inquiry): (NodeId, u64),
        answer: Option<KeepAnswer>,
    ) {
        let Some(care) = self.cares.get_mut(&id) else {
            return;
        };
        let CareStep::Asking(asking) = &mut care.step else {
            return;
        };
        if asking.number != inquiry || !asking.open.remove(&member) {
            return;
        }

        asking.note_answer(member, answer);
        self.conclude(id);
    }

    /// Decides about a content once all members have answered.
    fn conclude(&mut self, id: ContentId) {
        let Some(care) = self.cares.get(&id) else {
            return;
        };
        if care.inquiry().is_none_or(|it| !it.open.is_empty()) {
            return;
        }

        match care.aim {
            HolderAim::Evict => self.decide_eviction(id),
            HolderAim::Free if self.may_free(id) => self.delete_spare_copy(id),
            HolderAim::Free | HolderAim::Repair => self.place(id),
        }
    }

    /// Returns the next content to look after with the aim [`HolderAim::Evict`].
    pub fn poll_eviction(&mut self) -> Option<ContentId> {
        if self.is_leaving {
            return None;
        }
        self.ledger.poll_eviction()
    }

    /// Notes that a content was deleted, or that this was not possible.
    pub fn handle_deleted(&mut self, id: ContentId, result: CareResult) {
        self.end(id, result);
    }

    /// Returns the next output. After every other call, call this until it returns `None`.
    pub fn poll_output(&mut self) -> Option<HolderOutput> {
        self.outputs.pop_front()
    }

    fn end(&mut self, id: ContentId, result: CareResult) {
        let Some(care) = self.cares.remove(&id) else {
            return;
        };

        match care.aim {
            _ if result == CareResult::Deleted => self.ledger.remove(id),
            HolderAim::Evict => self.ledger.end_eviction(id, result),
            // The eviction of a content waits until its copies have arrived.
            _ if result.is_being_copied() => {}
            HolderAim::Repair | HolderAim::Free => self.ledger.reconsider(id),
        }

        if !result.is_being_copied() && result != CareResult::Open {
            self.written.remove(&id);
        }
        self.outputs.push_back(HolderOutput::Done { id, result });
    }
}

#[cfg(test)]
mod tests;
