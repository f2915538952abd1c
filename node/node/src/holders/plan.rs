//! Decides which members keep a content, and when this node may delete its copy.
//!
//! The plan is a core like those below `node`: it has no sockets, no disk and no clock. Its user
//! passes in each event, and carries out the outputs until there are none.
//!
//! **Copies.** Each content has a [number of members](super::map) that should keep it. A node that
//! has the content asks these members whether they do. If too few do, it asks the next one to fetch
//! the content.
//!
//! **Safety.** The work on a content does not end before a [safe place](crate::transfer::safety)
//! keeps it, however many laptops have it. This also holds for a content that is only lent.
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
//! its writer has found no promise. If there is still none, the content is deleted.

mod inquiry;
mod removal;

use std::collections::{BTreeMap, VecDeque};

use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};
use meshwork_store::content::{ContentId, ListedContent};
use meshwork_sync::internals::HouseholdBug;

use self::inquiry::KeepInquiry;
use super::backlog::ZoneCopies;
use super::ledger::{HolderDuty, RoomLedger, Standing};
use super::map::{HolderMap, MapChange};
use crate::transfer::{Admission, DeletedContent, KeepAnswer, KeepWish};

/// The state of the contents that a node works on.
#[derive(Debug)]
pub struct HolderPlan {
    me: NodeId,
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
    /// The results of inquiries, in a mesh with several zones.
    zone_copies: VecDeque<(ContentId, ZoneCopies)>,
}

/// The purpose of the work on a content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HolderAim {
    /// Let enough members keep the content. Members that have been away for a short time probably
    /// have it.
    Maintain,
    /// The same for a new content, which members that are away cannot have.
    Spread,
    /// Let a safe place keep a content that a synced folder lends to this node.
    Deliver,
    /// Let enough members keep a new content that only a synced folder has, because the disk is short.
    SpreadLent,
    /// Delete the copy of this node if enough other members keep theirs.
    Free,
    /// Delete a cached copy because its space is needed. Other members first get the copies that they
    /// lack, as far as they have room.
    Evict,
}

/// An action for the user of the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HolderOutput {
    /// Read the references, and report them by [`HolderPlan::handle_need`].
    ReadReferences { id: ContentId },
    /// Ask a member, and report the answer by [`HolderPlan::handle_answer`].
    Ask {
        member: NodeId,
        inquiry: u64,
        id: ContentId,
        wish: KeepWish,
    },
    /// Fetch a content if files refer to it, and call [`HolderPlan::handle_taken`].
    Take { id: ContentId, from: NodeId },
    /// Delete a content, and call [`HolderPlan::handle_deleted`].
    Delete {
        id: ContentId,
        reason: DeletedContent,
    },
    /// The work on a content has ended.
    Done { id: ContentId, result: CareResult },
}

/// The result of the work on a content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CareResult {
    /// As many members keep the content as should, or it is only a part of one.
    Safe,
    /// The same if the members that are away have it. No other member has confirmed a copy.
    Presumed,
    /// Too few members keep the content.
    Short {
        /// The number of other members that keep it.
        others: usize,
        /// The number of those that are fetching it.
        taking: usize,
        /// Whether a member has not answered, or has asked for more time.
        is_undecided: bool,
        /// Whether a safe place keeps the content nevertheless.
        is_safe: bool,
    },
    /// This node has deleted the content.
    Deleted,
    /// The references could not be read, or too few members have promised to keep the content.
    Open,
    /// The content was not deleted, because it is in use.
    InUse,
}

/// The need for a content, as far as its references tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentNeed {
    /// The references cannot be read at present.
    Unknown,
    /// No file refers to the content.
    Unused,
    /// This number of members should keep the content.
    Copies(usize),
    /// The same, and this node must not delete its copy.
    CopiesAndHere(usize),
    /// The same, because a user has asked for all files of a namespace on this node.
    Mirrored(usize),
}

/// The part of a content that a node has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeldPart {
    Whole,
    /// Some groups or none.
    Less,
}

#[derive(Debug)]
struct ContentCare {
    aim: HolderAim,
    held: HeldPart,
    step: CareStep,
}

#[derive(Debug)]
enum CareStep {
    /// The references are being read.
    Reading,
    /// There were no references, and they are being read again.
    Condemned,
    Asking(Box<KeepInquiry>),
    Deleting,
}

/// Maximum number of contents that this node fetches for others, or is about to fetch.
const TAKEN_MAX: usize = 1_024;
/// Maximum number of contents that wait for their warm copies, and of the wishes for one of them.
const WRITTEN_MAX: usize = 100_000;
const WARM_WISHES_MAX: u8 = 8;

impl HolderAim {
    /// Whether the content is only in a synced folder.
    pub const fn is_lent(self) -> bool {
        matches!(self, Self::Deliver | Self::SpreadLent)
    }

    /// Whether the content is new, so that no absent member can have it.
    pub const fn is_spread(self) -> bool {
        matches!(self, Self::Spread | Self::SpreadLent)
    }

    pub const fn is_removal(self) -> bool {
        matches!(self, Self::Free | Self::Evict)
    }
}

impl HolderPlan {
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            map: HolderMap::default(),
            cares: BTreeMap::new(),
            ledger: RoomLedger::default(),
            written: BTreeMap::new(),
            may_fall_short: false,
            is_leaving: false,
            last_inquiry: 0,
            outputs: VecDeque::new(),
            zone_copies: VecDeque::new(),
        }
    }

    /// Replaces the members that offer room, and returns the change.
    pub fn set_map(&mut self, map: HolderMap) -> MapChange {
        let change = self.map.compare(&map);
        if change != MapChange::None {
            self.ledger.duty = map.duty_of(&self.me);
            self.ledger.unblock();
            self.map = map;
        }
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
    pub fn look_after(&mut self, content: ListedContent, aim: HolderAim) -> bool {
        let ListedContent { id, is_whole } = content;
        if self.cares.contains_key(&id) {
            return false;
        }
        let care = ContentCare {
            aim,
            held: match is_whole {
                true => HeldPart::Whole,
                false => HeldPart::Less,
            },
            step: CareStep::Reading,
        };
        self.cares.insert(id, care);
        self.outputs.push_back(HolderOutput::ReadReferences { id });
        true
    }

    /// Handles the references of a content.
    pub fn handle_need(&mut self, id: ContentId, need: ContentNeed) {
        let Some(care) = self.cares.get_mut(&id) else {
            return;
        };
        let is_condemned = match care.step {
            CareStep::Reading => false,
            CareStep::Condemned => true,
            CareStep::Asking(_) | CareStep::Deleting => return,
        };
        let (copies, may_free) = match need {
            ContentNeed::Unknown => return self.end(id, CareResult::Open),
            // The reference may arrive later than the file, and the store has nothing to delete.
            ContentNeed::Unused if care.aim.is_lent() => {
                return self.end(id, CareResult::Open);
            }
            ContentNeed::Unused => {
                let reason = DeletedContent::Unused;
                let (step, output) = match is_condemned {
                    false => (CareStep::Condemned, HolderOutput::ReadReferences { id }),
                    true => (CareStep::Deleting, HolderOutput::Delete { id, reason }),
                };
                care.step = step;
                return self.outputs.push_back(output);
            }
            ContentNeed::Copies(copies) => {
                self.ledger.note_not_mirrored(id);
                (copies, true)
            }
            ContentNeed::CopiesAndHere(copies) => (copies, false),
            ContentNeed::Mirrored(copies) => {
                self.ledger.note_mirrored(id);
                (copies, false)
            }
        };

        let is_unwanted = care.aim == HolderAim::Evict && !self.ledger.is_chosen(id);
        match (care.aim.is_removal(), care.held) {
            (true, _) if !may_free || is_unwanted => self.end(id, CareResult::Open),
            (_, HeldPart::Whole) => self.inquire(id, copies),
            // A part is not promised to other members. One whole copy elsewhere is enough.
            (true, HeldPart::Less) => self.inquire(id, 1),
            (false, HeldPart::Less) => self.end(id, CareResult::Safe),
        }
    }

    /// Asks the members that may keep a content whether they do.
    fn inquire(&mut self, id: ContentId, copies: usize) {
        let Some(care) = self.cares.get_mut(&id) else {
            return;
        };

        self.last_inquiry += 1;
        let number = self.last_inquiry;
        let mut inquiry = KeepInquiry::new(number, self.me, id, copies, &self.map);

        // A cached copy counts only if this node can turn it into a kept one.
        let can_keep = !self.ledger.is_cached(id) || self.ledger.has_room(id.bytes);
        let has_copy = can_keep && !care.aim.is_lent() && !care.aim.is_removal();
        inquiry.own = usize::from(has_copy && inquiry.is_ranked);
        if care.aim == HolderAim::Maintain {
            inquiry.presumed = inquiry.away;
        }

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

        let has_lacked = asking.tried.contains(&member);
        asking.note_answer(member, answer);
        if answer.is_none() && !has_lacked && care.aim == HolderAim::Maintain {
            // Soon it answers again, or counts as away.
            asking.presumed += 1;
        }
        self.conclude(id);
    }

    /// Decides about a content once all members have answered.
    fn conclude(&mut self, id: ContentId) {
        let Some(care) = self.cares.get_mut(&id) else {
            return;
        };
        let CareStep::Asking(asking) = &mut care.step else {
            return;
        };
        if !asking.open.is_empty() {
            return;
        }

        if care.aim.is_removal() {
            self.decide_removal(id);
        } else {
            self.place(id);
        }
    }

    /// Asks the next member for a copy, or ends the care.
    fn place(&mut self, id: ContentId) {
        let Some(care) = self.cares.get_mut(&id) else {
            return;
        };
        let CareStep::Asking(asking) = &mut care.step else {
            return;
        };

        let aim = care.aim;
        let places = self.map.safe_places(self.me);
        let is_safe = asking.is_safe(places) || !aim.is_lent() && places.contains(self.me);
        if aim == HolderAim::Deliver && is_safe {
            return self.end(id, CareResult::Safe);
        }
        if !self.map.zones().is_empty() && !aim.is_lent() {
            self.zone_copies.push_back((id, asking.zone_copies()));
        }

        // A server that does not answer probably has an old content.
        let lacks_server = !is_safe && self.map.relies_on_servers(&self.me);
        let is_server_presumed =
            aim == HolderAim::Maintain && !asking.answered.iter().any(|it| places.contains(*it));
        let needs_server = lacks_server && !is_server_presumed;

        let for_safety = needs_server.then(|| asking.next_safe(places)).flatten();
        if let Some(member) = asking.next_for_copy(aim).or(for_safety) {
            return self
                .outputs
                .push_back(asking.ask(member, id, KeepWish::Take));
        }
        if let Some(server) = asking.next_for_warmth()
            && let Some(wishes) = self.written.get_mut(&id)
            && *wishes < WARM_WISHES_MAX
        {
            *wishes += 1;
            return self
                .outputs
                .push_back(asking.ask(server, id, KeepWish::Written));
        }

        let result = if needs_server || !asking.has_copies(aim) {
            CareResult::Short {
                others: asking.others(),
                taking: asking.taking.len(),
                is_undecided: asking.is_undecided,
                is_safe,
            }
        } else if lacks_server || asking.keep.is_empty() && asking.presumed > 0 {
            CareResult::Presumed
        } else {
            CareResult::Safe
        };

        // A node that is about to leave has no seat any more, and must not shed its contents for that.
        if !aim.is_lent() && !self.is_leaving {
            if self.ledger.duty == HolderDuty::None || asking.is_own_copy_spare() {
                self.ledger.demote(id);
            } else if asking.is_own_copy_needed() {
                self.ledger.promote(id);
            }
        }
        self.end(id, result);
    }

    /// Answers the question of another member about a content of which this node has this part.
    pub fn answer(
        &mut self,
        from: NodeId,
        (id, held): (ContentId, HeldPart),
        wish: KeepWish,
    ) -> KeepAnswer {
        match wish {
            KeepWish::Read => self.ledger.note_read(id),
            KeepWish::Written => self.ledger.note_write(id),
            KeepWish::Tell | KeepWish::Take => {}
        }

        let may_go = self.is_leaving || self.cares.get(&id).is_some_and(ContentCare::may_go);
        // Planted bugs: a node promises to keep a content that it is about to delete.
        let is_ignored = planted(Bug::PromiseWhileFreeing) || HouseholdBug::BothEvict.is_planted();
        let may_go = may_go && !is_ignored;
        if held == HeldPart::Whole && !may_go {
            let is_kept = match wish {
                KeepWish::Take => self.ledger.promote(id),
                KeepWish::Tell | KeepWish::Read | KeepWish::Written => !self.ledger.is_cached(id),
            };
            return match is_kept {
                true => KeepAnswer::Keeps,
                false => KeepAnswer::Caches,
            };
        }

        let standing = match wish {
            KeepWish::Take => Standing::Kept,
            KeepWish::Read | KeepWish::Written if self.ledger.duty == HolderDuty::Warm => {
                Standing::Cached
            }
            KeepWish::Tell | KeepWish::Read | KeepWish::Written => return KeepAnswer::Lacks,
        };
        if self.ledger.is_taking(id) {
            return KeepAnswer::Takes;
        }
        if may_go || self.ledger.taking() >= TAKEN_MAX {
            return KeepAnswer::Later;
        }

        match self.ledger.reserve(id, standing) {
            Admission::Now => {
                self.outputs.push_back(HolderOutput::Take { id, from });
                KeepAnswer::Takes
            }
            Admission::Soon => KeepAnswer::Later,
            Admission::Never => KeepAnswer::Lacks,
        }
    }

    /// Reserves room until [`Self::handle_taken`], unless the content is too long or has room already.
    pub fn reserve(&mut self, id: ContentId) -> bool {
        self.ledger.reserve(id, Standing::Kept) == Admission::Now
    }

    /// Notes the end of a fetch for others, and the number of bytes that were stored.
    pub fn handle_taken(&mut self, id: ContentId, stored_bytes: u64) {
        self.ledger.end_taking(id, stored_bytes);
    }

    /// Returns the next content to look after with the aim [`HolderAim::Evict`].
    pub fn poll_eviction(&mut self) -> Option<ListedContent> {
        match self.is_leaving {
            true => None,
            false => self.ledger.poll_eviction(),
        }
    }

    /// Notes that a content was deleted, or that this was not possible.
    pub fn handle_deleted(&mut self, id: ContentId, result: CareResult) {
        self.end(id, result);
    }

    /// Returns the next output. After every other call, call this until it returns `None`.
    pub fn poll_output(&mut self) -> Option<HolderOutput> {
        self.outputs.pop_front()
    }

    /// Returns the next finding about the zones that lack a content.
    pub(super) fn poll_zone_copies(&mut self) -> Option<(ContentId, ZoneCopies)> {
        self.zone_copies.pop_front()
    }

    fn end(&mut self, id: ContentId, result: CareResult) {
        let Some(care) = self.cares.remove(&id) else {
            return;
        };

        let is_being_copied = matches!(result, CareResult::Short { taking: 1.., .. });
        match care.aim {
            aim if result == CareResult::Deleted && !aim.is_lent() => self.ledger.remove(id),
            HolderAim::Evict => self.ledger.end_eviction(id, result),
            // The eviction of a content waits until its copies have arrived.
            _ if is_being_copied => {}
            HolderAim::Maintain
            | HolderAim::Spread
            | HolderAim::Deliver
            | HolderAim::SpreadLent
            | HolderAim::Free => self.ledger.reconsider(id),
        }

        if !is_being_copied && result != CareResult::Open {
            self.written.remove(&id);
        }
        self.outputs.push_back(HolderOutput::Done { id, result });
    }
}

impl ContentCare {
    /// Whether this node may be about to delete the content, so that it promises nothing.
    const fn may_go(&self) -> bool {
        match self.step {
            CareStep::Reading => false,
            CareStep::Asking(_) => self.aim.is_removal(),
            CareStep::Condemned | CareStep::Deleting => true,
        }
    }
}

#[cfg(test)]
mod tests;
