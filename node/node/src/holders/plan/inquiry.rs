//! One round of questions about a content, and the conclusions from the answers.

use std::collections::BTreeSet;

use meshwork_membership::NodeId;
use meshwork_store::content::ContentId;

use super::{HolderAim, HolderOutput};
use crate::holders::backlog::ZoneCopies;
use crate::holders::map::HolderMap;
use crate::transfer::safety::SafePlaces;
use crate::transfer::{KeepAnswer, KeepWish};

/// The answers of the members that may keep a content.
#[derive(Debug, Default)]
pub(super) struct KeepInquiry {
    pub(super) number: u64,
    /// The number of members that should keep the content.
    pub(super) copies: usize,
    /// The reachable members that may keep the content, best first, without this node.
    pub(super) members: Vec<NodeId>,
    /// Whether this node may keep it, too, and the members that rank before this node.
    pub(super) is_ranked: bool,
    better: Vec<NodeId>,
    /// The servers and cold members that should keep it. No other member can do so in their place.
    servers: Vec<NodeId>,
    /// The server that caches it while it is in use, unless that is this node.
    warm_server: Option<NodeId>,
    has_wished_warmth: bool,
    /// The zones that need a copy besides this node's, each with the members that may keep it.
    zones: Vec<(String, Vec<NodeId>)>,
    /// The other members in the zone of this node, if that zone needs a copy.
    own_zone: Option<Vec<NodeId>>,
    /// The number of members that should keep it and are away, and the cold ones among them.
    pub(super) away: usize,
    sleepers: Vec<NodeId>,
    /// The number of copies that are presumed on other members.
    pub(super) presumed: usize,
    /// 1 if the copy on this node counts, and otherwise 0.
    pub(super) own: usize,
    pub(super) open: BTreeSet<NodeId>,
    pub(super) answered: BTreeSet<NodeId>,
    pub(super) keep: BTreeSet<NodeId>,
    cache: BTreeSet<NodeId>,
    pub(super) taking: BTreeSet<NodeId>,
    /// The members that were asked to take the content.
    pub(super) tried: BTreeSet<NodeId>,
    pub(super) is_undecided: bool,
}

impl KeepInquiry {
    /// Begins an inquiry of the node `me`, in which all answers are open.
    pub(super) fn new(
        number: u64,
        me: NodeId,
        id: ContentId,
        copies: usize,
        map: &HolderMap,
    ) -> Self {
        let ranked = map.ranked(id, copies);
        let is_asked = |it: &NodeId| *it != me && !map.is_away(it);
        let members = Vec::from_iter(ranked.iter().copied().filter(is_asked));

        let selected = || ranked.iter().take(copies).copied();
        let away = || selected().filter(|it| map.is_away(it));
        let servers = selected().filter(|it| map.is_open_server(it) && is_asked(it));

        let mut zones = map.by_zone(&ranked, copies);
        let own_zone = zones.extract_if(.., |(_, it)| it.contains(&me)).next();
        let own_zone = own_zone.map(|(_, it)| it.into_iter().filter(is_asked).collect());

        Self {
            number,
            copies,
            open: members.iter().copied().collect(),
            members,
            is_ranked: ranked.contains(&me),
            better: ranked.iter().copied().take_while(|it| *it != me).collect(),
            servers: servers.collect(),
            warm_server: map.warm_server(id).filter(is_asked),
            zones,
            own_zone,
            away: away().count(),
            sleepers: away().filter(|it| map.is_cold(it)).collect(),
            ..Self::default()
        }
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

    /// Notes the answer of a member, or `None` if it has not answered.
    pub(super) fn note_answer(&mut self, member: NodeId, answer: Option<KeepAnswer>) {
        self.is_undecided |= matches!(answer, None | Some(KeepAnswer::Later));
        self.answered.extend(answer.map(|_| member));

        // The member may have begun to evict its copy since its first answer.
        self.cache.remove(&member);
        let members = match answer {
            Some(KeepAnswer::Keeps) => &mut self.keep,
            Some(KeepAnswer::Caches) => &mut self.cache,
            Some(KeepAnswer::Takes) => &mut self.taking,
            Some(KeepAnswer::Later | KeepAnswer::Lacks) => return,
            // A member that does not answer is not asked to take the content.
            None => &mut self.tried,
        };
        members.insert(member);
    }

    /// The number of other members that have the whole content.
    pub(super) fn others(&self) -> usize {
        self.keep.len() + self.cache.len()
    }

    /// Whether another member in a safe place has the content. A cached copy there is enough, because
    /// a safe place deletes a content only after another one has confirmed it.
    pub(super) fn is_safe(&self, places: SafePlaces<'_>) -> bool {
        let mut holders = self.keep.iter().chain(&self.cache);
        holders.any(|it| places.contains(*it))
    }

    /// Whether the content has its required copies, and no member that should have one is fetching it.
    pub(super) fn has_copies(&self, aim: HolderAim) -> bool {
        let in_bare_zones = self.bare_zones().flat_map(|(_, members)| members);
        let mut awaited = in_bare_zones.chain(&self.servers).chain(&self.warm_server);
        let is_awaited = awaited.any(|it| self.taking.contains(it));

        self.counted() >= self.copies && !is_awaited && self.waiting_for_cold(aim) == 0
    }

    fn counted(&self) -> usize {
        self.keep.len() + self.presumed + self.own
    }

    /// The number of copies that sleeping cold members get when they return. No laptop replaces them.
    const fn waiting_for_cold(&self, aim: HolderAim) -> usize {
        if aim.is_spread() {
            self.sleepers.len()
        } else {
            0
        }
    }

    /// Returns the next member that should take a required copy.
    pub(super) fn next_for_copy(&self, aim: HolderAim) -> Option<NodeId> {
        let for_zone = self.next_for_zone(aim);
        let expected = self.counted() + self.taking.len() + self.waiting_for_cold(aim);
        match expected >= self.copies {
            true => self.next_of(&self.servers).or(for_zone),
            false => for_zone.or_else(|| self.next_of(&self.members)),
        }
    }

    /// Returns a safe place that should take the content, unless one is fetching it.
    pub(super) fn next_safe(&self, places: SafePlaces<'_>) -> Option<NodeId> {
        if self.taking.iter().any(|it| places.contains(*it)) {
            return None;
        }
        let safe = self.members.iter().filter(|it| places.contains(**it));
        self.next_of(&Vec::from_iter(safe.copied()))
    }

    /// Returns the warm server if it has answered that it lacks the content.
    pub(super) fn next_for_warmth(&self) -> Option<NodeId> {
        let lacks = |it: &NodeId| {
            let having = [&self.keep, &self.cache, &self.taking];
            self.answered.contains(it) && having.iter().all(|members| !members.contains(it))
        };
        self.warm_server
            .filter(|it| lacks(it) && !self.has_wished_warmth)
    }

    /// Returns the next member that should take the place of this node's copy.
    pub(super) fn next_successor(&self) -> Option<NodeId> {
        let zone = self.own_zone.as_deref().unwrap_or_default();
        let has_successor = |it: &NodeId| self.keep.contains(it) || self.taking.contains(it);
        if !zone.iter().any(has_successor)
            && let Some(member) = self.next_of(zone)
        {
            return Some(member);
        }

        let is_short = self.keep.len() + self.taking.len() < self.copies;
        is_short.then(|| self.next_of(&self.members)).flatten()
    }

    /// Whether other members keep all required copies, including that of this node's zone.
    pub(super) fn is_kept_by_others(&self) -> bool {
        self.are_enough(&self.members, 0)
    }

    /// Whether better members keep all required copies. Worse ones do not count, or two members would
    /// each give up their promise for that of the other.
    pub(super) fn is_own_copy_spare(&self) -> bool {
        self.are_enough(&self.better, 0)
    }

    /// Whether this node has to keep the content, also when the expected copies are there.
    pub(super) fn is_own_copy_needed(&self) -> bool {
        self.is_ranked && !self.are_enough(&self.better, self.presumed + self.taking.len())
    }

    /// Whether those of some members that keep the content can replace this node, with `further` copies.
    fn are_enough(&self, members: &[NodeId], further: usize) -> bool {
        let keepers = Vec::from_iter(members.iter().filter(|it| self.keep.contains(*it)));
        let has_keeper = |zone: &Vec<NodeId>| keepers.iter().any(|it| zone.contains(it));

        keepers.len() + further >= self.copies && self.own_zone.as_ref().is_none_or(has_keeper)
    }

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
        let waits = |zone: &&Vec<NodeId>| zone.iter().any(|it| self.sleepers.contains(it));
        let lacking = zones.filter(|it| aim.is_spread() && !waits(it) || self.has_heard(it));
        let idle = lacking.filter(|members| !members.iter().any(|it| self.taking.contains(it)));
        let reachable = idle.flatten().filter(|it| self.answered.contains(*it));
        self.next_of(&Vec::from_iter(reachable.copied()))
    }

    pub(super) fn zone_copies(&self) -> ZoneCopies {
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
