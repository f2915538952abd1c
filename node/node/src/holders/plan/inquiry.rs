//! One round of questions about a content, and the members that are asked for a copy next.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::NodeId;
use meshwork_store::content::ContentId;

use super::HolderOutput;
use super::care::ContentCare;
use crate::copies::map::HolderMap;
use crate::copies::verdict::{LiveAnswers, copies};
use crate::transfer::loans::FolderForm;
use crate::transfer::record::{ContentRecord, CopyKind};
use crate::transfer::{KeepAnswer, KeepWish};

/// The answers of the members that may keep a content.
#[derive(Debug, Default)]
pub(super) struct KeepInquiry {
    pub(super) number: u64,
    /// The number of members that should keep the content.
    copies: usize,
    is_current: bool,
    /// Whether the synced folder of a member can take the place of a stored copy.
    pub(super) counts_lenders: bool,
    /// The reachable members that may have the content, without this node.
    pub(super) members: Vec<NodeId>,
    /// Those of them that may be asked for a copy, best first.
    candidates: Vec<NodeId>,
    /// Whether this node may keep it, too, and the members that rank before this node.
    pub(super) is_ranked: bool,
    better: Vec<NodeId>,
    /// Whether this node is a server or cold, so that no laptop takes its place.
    is_safe_place: bool,
    /// The servers and cold members that should keep it. No other member can do so in their place.
    servers: Vec<NodeId>,
    /// The server that caches it while it is in use, unless that is this node.
    warm_server: Option<NodeId>,
    has_wished_warmth: bool,
    /// The zones that need a copy besides this node's, each with the members that may keep it.
    zones: Vec<(String, Vec<NodeId>)>,
    /// The other members in the zone of this node, if that zone needs a copy.
    own_zone: Option<Vec<NodeId>>,
    /// The cold members that should keep it, and get it when they return. No laptop replaces them.
    sleepers: Vec<NodeId>,
    /// The other members that have a location, and have not answered.
    recorded: BTreeMap<NodeId, CopyKind>,
    /// 1 if the copy on this node counts, and otherwise 0.
    pub(super) own: usize,
    pub(super) open: BTreeSet<NodeId>,
    pub(super) answers: LiveAnswers,
    keep: BTreeSet<NodeId>,
    lend: BTreeSet<NodeId>,
    pub(super) taking: BTreeSet<NodeId>,
    /// The members that were asked to take the content.
    tried: BTreeSet<NodeId>,
    /// Whether a member has asked for more time, and whether one has not answered.
    pub(super) is_postponed: bool,
    pub(super) has_silent: bool,
}

impl KeepInquiry {
    /// Begins an inquiry of the node `me`, in which all answers are open.
    pub(super) fn new(
        number: u64,
        me: NodeId,
        id: ContentId,
        care: &ContentCare,
        map: &HolderMap,
    ) -> Self {
        let record = &care.need.record;
        let required = record.required(map);

        // A user who frees a file relies on a stored copy, which no other user can edit.
        let is_freed = matches!(care.own.folder, FolderForm::Leaving | FolderForm::Freed);
        let counts_lenders = record.counts_folders(map) && !is_freed;
        let is_gone = |it: NodeId| it == me || map.is_absent(&it);
        let mut recorded = copies(record, &LiveAnswers::new(), map, is_gone).holders;
        recorded.retain(|_, kind| counts_lenders || *kind == CopyKind::Stored);

        let ranked = map.ranked(id, required);
        let is_asked = |it: &NodeId| *it != me && map.is_awake(it);
        let mut members = Vec::from_iter(ranked.iter().copied().filter(is_asked));
        let mut candidates = members.clone();
        // The last safe place passes its earlier versions on to laptops before it leaves.
        let is_last = map.safe_members().iter().eq([&me]) && !ranked.contains(&me);
        candidates.retain(|it| record.is_current || is_last || map.takes_deliveries(it));
        let unranked = recorded.keys().filter(|it| !ranked.contains(it));
        members.extend(unranked.copied().filter(is_asked));

        let selected = || ranked.iter().take(required).copied();
        let servers = selected().filter(|it| map.is_open_server(it) && is_asked(it));
        let sleeps = |it: &NodeId| map.is_away(it) && map.is_cold(it) && !recorded.contains_key(it);

        let mut zones = map.by_zone(&ranked, required);
        let own_zone = zones.extract_if(.., |(_, it)| it.contains(&me)).next();
        let own_zone = own_zone.map(|(_, it)| it.into_iter().filter(is_asked).collect());

        Self {
            number,
            copies: required,
            is_current: record.is_current,
            counts_lenders,
            open: members.iter().copied().collect(),
            members,
            candidates,
            is_ranked: ranked.contains(&me),
            better: ranked.iter().copied().take_while(|it| *it != me).collect(),
            is_safe_place: map.safe_members().contains(&me),
            servers: servers.collect(),
            warm_server: map.warm_server(id).filter(is_asked),
            zones,
            own_zone,
            sleepers: selected().filter(sleeps).collect(),
            recorded,
            ..Self::default()
        }
    }

    /// Lets no reachable member count by its location, because it may be leaving the mesh, too. Such a
    /// member offers no room any more.
    pub(super) fn demand_answers(&mut self, map: &HolderMap) {
        let unseated = self.recorded.keys().filter(|it| map.is_unseated(it));
        self.members.extend(unseated);
        self.open.extend(&self.members);
        self.recorded.retain(|it, _| !self.members.contains(it));
    }

    /// Returns a further question to a member, and notes that its answer is open.
    pub(super) fn ask(&mut self, member: NodeId, id: ContentId, wish: KeepWish) -> HolderOutput {
        self.has_wished_warmth |= wish == KeepWish::Written;
        self.tried.insert(member);
        self.open.insert(member);
        HolderOutput::Ask {
            member,
            inquiry: self.number,
            id,
            wish,
        }
    }

    /// Asks a member for a required copy.
    pub(super) fn ask_for_copy(
        &mut self,
        member: NodeId,
        id: ContentId,
        map: &HolderMap,
    ) -> HolderOutput {
        let is_laptop = !map.safe_members().contains(&member) && !map.is_cold(&member);
        let wish = if !self.is_current {
            KeepWish::Spare
        } else if self.counts_lenders && is_laptop {
            KeepWish::Hold
        } else {
            KeepWish::Take
        };
        self.ask(member, id, wish)
    }

    /// Notes the answer of a member, or `None` if it has not answered.
    pub(super) fn note_answer(&mut self, member: NodeId, answer: Option<KeepAnswer>) {
        // The member may have begun to evict its copy since its first answer.
        self.lend.remove(&member);
        self.answers.remove(&member);
        self.is_postponed |= answer == Some(KeepAnswer::Later);
        let Some(answer) = answer else {
            // A member that does not answer is not asked to take the content.
            self.has_silent = true;
            self.tried.insert(member);
            return;
        };
        if answer == KeepAnswer::Later {
            return;
        }

        self.recorded.remove(&member);
        self.answers.insert(member, answer.copy());
        let members = match answer {
            KeepAnswer::Keeps => &mut self.keep,
            KeepAnswer::Lends if self.counts_lenders && !self.servers.contains(&member) => {
                &mut self.lend
            }
            KeepAnswer::Takes => &mut self.taking,
            KeepAnswer::Lends | KeepAnswer::Caches | KeepAnswer::Later | KeepAnswer::Lacks => {
                return;
            }
        };
        members.insert(member);
    }

    /// Whether another member in a safe place has promised the content. A cached copy there is enough,
    /// because a safe place deletes a content only after another one has confirmed it.
    pub(super) fn is_promised(&self, map: &HolderMap) -> bool {
        let mut stored = self
            .answers
            .iter()
            .filter(|it| *it.1 == Some(CopyKind::Stored));
        stored.any(|it| map.takes_deliveries(it.0))
    }

    /// The same, or a safe place that has not answered has a location.
    pub(super) fn has_safe_place(&self, map: &HolderMap) -> bool {
        let mut stored = self.recorded.iter().filter(|it| *it.1 == CopyKind::Stored);
        self.is_promised(map) || stored.any(|it| map.takes_deliveries(it.0))
    }

    pub(super) fn has_heard_safe_place(&self, map: &HolderMap) -> bool {
        self.answers.keys().any(|it| map.takes_deliveries(it))
    }

    pub(super) fn has_lender(&self) -> bool {
        !self.lend.is_empty()
    }

    /// The number of required copies on other members.
    fn counted(&self) -> usize {
        self.keep.len() + self.lend.len() + self.recorded.len()
    }

    /// Whether other members have all required copies, and some of these members cannot confirm them.
    pub(super) fn is_complete_with_sleepers(&self) -> bool {
        !self.recorded.is_empty() && self.counted() >= self.copies
    }

    /// Returns the next member that should take a required copy.
    pub(super) fn next_for_copy(&self) -> Option<NodeId> {
        let for_zone = self.next_for_zone();
        let expected = self.counted() + self.own + self.taking.len() + self.sleepers.len();
        if expected >= self.copies {
            return self.next_of(&self.servers).or(for_zone);
        }
        for_zone.or_else(|| self.next_of(&self.candidates))
    }

    /// Returns a safe place that should take the content, unless one is fetching it.
    pub(super) fn next_safe(&self, map: &HolderMap) -> Option<NodeId> {
        if self.taking.iter().any(|it| map.takes_deliveries(it)) {
            return None;
        }
        let safe = self.candidates.iter().filter(|it| map.takes_deliveries(it));
        self.next_of(&Vec::from_iter(safe.copied()))
    }

    /// Returns a member that keeps the content without a location. A wish for the copy lets it add one.
    pub(super) fn next_unlocated(&self, record: &ContentRecord, map: &HolderMap) -> Option<NodeId> {
        let lacks_location = |member: &&NodeId| {
            let mut unrecorded = map.unrecorded();
            let is_located = record
                .holders(map)
                .any(|it| it == (**member, CopyKind::Stored));
            !is_located && !self.tried.contains(*member) && !unrecorded.any(|it| it == **member)
        };
        self.keep.iter().find(lacks_location).copied()
    }

    /// Returns the warm server if it has answered that it lacks the content.
    pub(super) fn next_for_warmth(&self) -> Option<NodeId> {
        let lacks = |it: &NodeId| self.answers.get(it) == Some(&None) && !self.taking.contains(it);
        self.warm_server
            .filter(|it| lacks(it) && !self.has_wished_warmth)
    }

    /// Returns the next member that should take the place of this node's copy.
    pub(super) fn next_successor(&self) -> Option<NodeId> {
        let zone = self.own_zone.as_deref().unwrap_or_default();
        let has_successor = |it: &NodeId| self.has_copy(it) || self.taking.contains(it);
        if !zone.iter().any(has_successor)
            && let Some(member) = self.next_of(zone)
        {
            return Some(member);
        }

        let is_short = self.counted() + self.taking.len() < self.copies;
        is_short.then(|| self.next_of(&self.candidates)).flatten()
    }

    /// Whether other members have confirmed all required copies, including that of this node's zone.
    pub(super) fn is_kept_by_others(&self) -> bool {
        !self.keep.is_empty() && self.are_enough(&self.members, self.lend.len())
    }

    /// Whether better members keep all required copies. Worse ones do not count, or two members would
    /// each give up their promise for that of the other.
    pub(super) fn is_own_copy_spare(&self) -> bool {
        self.are_enough(&self.better, 0)
    }

    /// Whether this node has to keep the content, also when the expected copies are there.
    pub(super) fn is_own_copy_needed(&self) -> bool {
        let others = self.recorded.keys().chain(&self.lend);
        let others = others.filter(|it| !self.is_safe_place || self.better.contains(it));
        self.is_ranked && !self.are_enough(&self.better, others.count() + self.taking.len())
    }

    /// Whether those of some members that keep the content can replace this node, with `further` copies.
    fn are_enough(&self, members: &[NodeId], further: usize) -> bool {
        let keepers = Vec::from_iter(members.iter().filter(|it| self.keep.contains(*it)));
        let has_keeper = |zone: &Vec<NodeId>| keepers.iter().any(|it| zone.contains(it));

        keepers.len() + further >= self.copies && self.own_zone.as_ref().is_none_or(has_keeper)
    }

    fn has_copy(&self, member: &NodeId) -> bool {
        self.keep.contains(member)
            || self.lend.contains(member)
            || self.recorded.contains_key(member)
    }

    /// Whether a zone besides that of this node should have a copy.
    pub(super) fn wants_zone(&self, zone: &str) -> bool {
        self.zones.iter().any(|it| it.0 == zone)
    }

    /// Returns a member that should take the content, because its zone has no copy.
    fn next_for_zone(&self) -> Option<NodeId> {
        let is_served = |it: &NodeId| {
            self.has_copy(it) || self.taking.contains(it) || self.sleepers.contains(it)
        };
        let zones = self.zones.iter().map(|(_, members)| members);
        let bare = zones.filter(|members| !members.iter().any(is_served));
        self.next_of(&Vec::from_iter(bare.flatten().copied()))
    }

    /// Returns the first of some members that can be asked to take the content.
    fn next_of(&self, members: &[NodeId]) -> Option<NodeId> {
        let is_new = |it: &&NodeId| {
            let is_busy = self.has_copy(it) || self.taking.contains(it) || self.tried.contains(it);
            !is_busy && self.candidates.contains(it)
        };
        members.iter().find(is_new).copied()
    }
}
