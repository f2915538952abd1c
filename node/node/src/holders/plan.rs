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
//! **Freeing space.** A node deletes a content that files need only after enough other members have
//! promised to keep theirs. From the moment at which it asks for these promises until it has
//! decided, it gives no promise itself. This suffices, without any clock: of several nodes that
//! delete their copies, the last one to ask was promised copies by members that begin to ask later,
//! and find that it has promised nothing. An answer counts only for the inquiry that it belongs to,
//! because its sender may have deleted the content after an earlier one.
//!
//! **Collection.** A content to which no file refers is condemned: the node promises nothing any
//! more, and reads the references again. A file that was written meanwhile has a reference now, or
//! its writer has found no promise. If there is still none, the content is deleted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};
use meshwork_store::content::{ContentId, ListedContent};

use super::backlog::ZoneCopies;
use super::map::{HolderMap, MapChange};
use crate::transfer::{DeletedContent, KeepAnswer, KeepWish};

/// The state of the contents that a node works on.
#[derive(Debug)]
pub struct HolderPlan {
    me: NodeId,
    map: HolderMap,
    cares: BTreeMap<ContentId, ContentCare>,
    /// Contents that other members have asked this node to fetch.
    taking: BTreeSet<ContentId>,
    /// The number of bytes that this node can take.
    room_bytes: u64,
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
    /// Delete the copy of this node if enough other members keep theirs.
    Free,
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

/// The answers of the members that may keep a content.
#[derive(Debug)]
struct KeepInquiry {
    number: u64,
    /// The number of members that should keep the content.
    copies: usize,
    /// The reachable members that may keep the content, best first, without this node.
    members: Vec<NodeId>,
    /// The servers among them that should keep it. No other member can do so in their place.
    servers: Vec<NodeId>,
    /// The zones that need a copy besides this node's, each with the members that may keep it.
    zones: Vec<(String, Vec<NodeId>)>,
    answered: BTreeSet<NodeId>,
    /// The number of further copies that are presumed.
    presumed: usize,
    /// The part of this number that is the copy on this node.
    own: usize,
    open: BTreeSet<NodeId>,
    keep: BTreeSet<NodeId>,
    taking: BTreeSet<NodeId>,
    /// The members that were asked to take the content.
    tried: BTreeSet<NodeId>,
    is_undecided: bool,
}

/// Maximum number of contents that this node fetches for others, or is about to fetch.
const TAKEN_MAX: usize = 1_024;

impl HolderPlan {
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            map: HolderMap::default(),
            cares: BTreeMap::new(),
            taking: BTreeSet::new(),
            room_bytes: 0,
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

    /// Sets the number of bytes that this node can take from now on.
    pub const fn set_room(&mut self, bytes: u64) {
        self.room_bytes = bytes;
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
            ContentNeed::Unused if care.aim == HolderAim::Deliver => {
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
            ContentNeed::Copies(copies) => (copies, true),
            ContentNeed::CopiesAndHere(copies) => (copies, false),
        };
        match (care.aim, care.held) {
            (HolderAim::Free, _) if !may_free => self.end(id, CareResult::Open),
            (HolderAim::Maintain | HolderAim::Spread | HolderAim::Deliver, HeldPart::Less) => {
                self.end(id, CareResult::Safe);
            }
            (_, HeldPart::Whole) => self.inquire(id, copies),
            // A part is not promised to other members. One whole copy elsewhere is enough.
            (HolderAim::Free, HeldPart::Less) => self.inquire(id, 1),
        }
    }

    /// Asks the members that may keep a content whether they do.
    fn inquire(&mut self, id: ContentId, copies: usize) {
        let ranked = self.map.ranked(id, copies);
        let Some(care) = self.cares.get_mut(&id) else {
            return;
        };
        let (away, members): (Vec<NodeId>, Vec<NodeId>) =
            ranked.iter().partition(|member| self.map.is_away(member));
        let selected = ranked.iter().take(copies);
        let away = selected.filter(|member| away.contains(member)).count();
        let own = usize::from(members.contains(&self.me));
        let members: Vec<NodeId> = members.into_iter().filter(|it| *it != self.me).collect();
        let servers = ranked.iter().take(copies).copied();
        let servers = servers.filter(|it| self.map.is_open_server(it) && members.contains(it));
        let mut zones = self.map.by_zone(&ranked, copies);
        zones.retain(|(_, members)| !members.contains(&self.me));
        self.last_inquiry += 1;
        let inquiry = self.last_inquiry;
        care.step = CareStep::Asking(Box::new(KeepInquiry {
            number: inquiry,
            servers: servers.collect(),
            zones,
            answered: BTreeSet::new(),
            copies,
            own,
            presumed: match care.aim {
                HolderAim::Maintain => own + away,
                HolderAim::Spread => own,
                HolderAim::Deliver | HolderAim::Free => 0,
            },
            open: members.iter().copied().collect(),
            keep: BTreeSet::new(),
            taking: BTreeSet::new(),
            tried: BTreeSet::new(),
            is_undecided: false,
            members: members.clone(),
        }));
        let wish = KeepWish::Tell;
        let asked = members.into_iter().map(|member| HolderOutput::Ask {
            member,
            inquiry,
            id,
            wish,
        });
        self.outputs.extend(asked);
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
        asking.is_undecided |= matches!(answer, None | Some(KeepAnswer::Later));
        asking.answered.extend(answer.map(|_| member));
        let has_lacked = asking.tried.contains(&member);
        let members = match answer {
            Some(KeepAnswer::Keeps) => Some(&mut asking.keep),
            Some(KeepAnswer::Takes) => Some(&mut asking.taking),
            Some(KeepAnswer::Later | KeepAnswer::Lacks) => None,
            // A member that does not answer is not asked to take the content.
            None => Some(&mut asking.tried),
        };
        if let Some(members) = members {
            members.insert(member);
        }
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
        let kept = asking.keep.len() + asking.presumed;
        match care.aim {
            HolderAim::Free if kept < asking.copies => self.end(id, CareResult::Open),
            HolderAim::Free => {
                care.step = CareStep::Deleting;
                let reason = DeletedContent::Spare;
                self.outputs.push_back(HolderOutput::Delete { id, reason });
            }
            HolderAim::Maintain | HolderAim::Spread | HolderAim::Deliver => self.place(id, kept),
        }
    }

    /// Asks the next member for a copy, or ends the care. `kept` members have the content.
    fn place(&mut self, id: ContentId, kept: usize) {
        let Some(care) = self.cares.get_mut(&id) else {
            return;
        };
        let CareStep::Asking(asking) = &mut care.step else {
            return;
        };

        let places = self.map.safe_places(self.me);
        let is_lent = care.aim == HolderAim::Deliver;
        let is_safe = asking.keep.iter().any(|it| places.contains(*it))
            || !is_lent && places.contains(self.me);
        if is_lent && is_safe {
            return self.end(id, CareResult::Safe);
        }
        let lacks_server = !is_safe && self.map.relies_on_servers(&self.me);
        // A server that does not answer probably has an old content.
        let is_server_presumed = care.aim == HolderAim::Maintain
            && !asking.answered.iter().any(|it| places.contains(*it));

        if !self.map.zones().is_empty() && !is_lent {
            self.zone_copies.push_back((id, asking.zone_copies()));
        }
        let for_zone = asking.next_for_zone(care.aim);
        let required = asking.next_of(&asking.servers).or(for_zone);
        let awaited = asking.bare_zones().flat_map(|(_, members)| members);
        let is_awaited = awaited
            .chain(&asking.servers)
            .any(|it| asking.taking.contains(it));
        let has_copies = kept >= asking.copies && (!lacks_server || is_server_presumed);
        if has_copies && required.is_none() && !is_awaited {
            let is_presumed =
                lacks_server || asking.keep.is_empty() && asking.presumed > asking.own;
            let result = match is_presumed {
                true => CareResult::Presumed,
                false => CareResult::Safe,
            };
            return self.end(id, result);
        }
        let (others, taking) = (asking.keep.len(), asking.taking.len());
        let next = match kept + taking >= asking.copies {
            true => required,
            false => for_zone.or_else(|| asking.next_of(&asking.members)),
        };
        let Some(member) = next else {
            let short = CareResult::Short {
                others,
                taking,
                is_undecided: asking.is_undecided,
                is_safe,
            };
            return self.end(id, short);
        };
        asking.tried.insert(member);
        asking.open.insert(member);
        let (inquiry, wish) = (asking.number, KeepWish::Take);
        self.outputs.push_back(HolderOutput::Ask {
            member,
            inquiry,
            id,
            wish,
        });
    }

    /// Answers the question of another member about a content of which this node has this part.
    pub fn answer(
        &mut self,
        from: NodeId,
        (id, held): (ContentId, HeldPart),
        wish: KeepWish,
    ) -> KeepAnswer {
        let may_go = self.is_leaving || self.cares.get(&id).is_some_and(ContentCare::may_go);
        // Planted bug: a node promises to keep a content that it is about to delete.
        let may_go = may_go && !planted(Bug::PromiseWhileFreeing);
        if held == HeldPart::Whole && !may_go {
            return KeepAnswer::Keeps;
        }
        if wish == KeepWish::Tell {
            return KeepAnswer::Lacks;
        }
        if self.taking.contains(&id) {
            return KeepAnswer::Takes;
        }
        if may_go || self.taking.len() >= TAKEN_MAX {
            return KeepAnswer::Later;
        }
        if !self.reserve(id) {
            return KeepAnswer::Lacks;
        }
        self.outputs.push_back(HolderOutput::Take { id, from });
        KeepAnswer::Takes
    }

    /// Reserves room until [`Self::handle_taken`], unless the content is too long or has room already.
    pub fn reserve(&mut self, id: ContentId) -> bool {
        let taken: u64 = self.taking.iter().map(|taken| taken.bytes).sum();
        taken.saturating_add(id.bytes) <= self.room_bytes && self.taking.insert(id)
    }

    /// Notes the end of a fetch for others, and the number of bytes that were stored.
    pub fn handle_taken(&mut self, id: ContentId, stored_bytes: u64) {
        self.taking.remove(&id);
        self.room_bytes = self.room_bytes.saturating_sub(stored_bytes);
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
        if self.cares.remove(&id).is_some() {
            self.outputs.push_back(HolderOutput::Done { id, result });
        }
    }
}

impl ContentCare {
    /// Whether this node may be about to delete the content, so that it promises nothing.
    const fn may_go(&self) -> bool {
        match self.step {
            CareStep::Reading => false,
            CareStep::Asking(_) => matches!(self.aim, HolderAim::Free),
            CareStep::Condemned | CareStep::Deleting => true,
        }
    }
}

impl KeepInquiry {
    /// Returns the zones without a confirmed copy.
    fn bare_zones(&self) -> impl Iterator<Item = &(String, Vec<NodeId>)> {
        let zones = self.zones.iter();
        zones.filter(|(_, members)| !members.iter().any(|it| self.keep.contains(it)))
    }

    /// Whether the member that should keep the copy of a zone has answered.
    fn has_heard(&self, zone: &[NodeId]) -> bool {
        zone.first().is_some_and(|it| self.answered.contains(it))
    }

    /// Returns a member that should take the content, because its zone has no copy.
    fn next_for_zone(&self, aim: HolderAim) -> Option<NodeId> {
        let zones = self.bare_zones().map(|(_, members)| members);
        let lacking = zones.filter(|it| aim == HolderAim::Spread || self.has_heard(it));
        let idle = lacking.filter(|members| !members.iter().any(|it| self.taking.contains(it)));
        let reachable = idle.flatten().filter(|it| self.answered.contains(*it));
        self.next_of(&Vec::from_iter(reachable.copied()))
    }

    fn zone_copies(&self) -> ZoneCopies {
        let mut found = ZoneCopies::default();
        for (zone, members) in self.bare_zones() {
            match self.has_heard(members) {
                true => found.lacking.push(zone.clone()),
                false => found.silent.push(zone.clone()),
            }
        }
        found
    }

    /// Returns the first of some members that can be asked to take the content.
    fn next_of(&self, members: &[NodeId]) -> Option<NodeId> {
        let asked = [&self.keep, &self.taking, &self.tried];
        let is_new = |member: &&NodeId| asked.iter().all(|members| !members.contains(*member));
        members.iter().find(is_new).copied()
    }
}

#[cfg(test)]
mod tests;
