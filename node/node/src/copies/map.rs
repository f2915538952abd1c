//! Selects the members that should hold a content.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::{Seat, View};
use meshwork_membership::NodeId;
use meshwork_protocol::internals::content_copies;
use meshwork_store::content::ContentId;

/// The members that offer room for contents.
///
/// The method is the same as for keys: weighted rendezvous hashing, spread over zones. The weight of
/// a member is its room for contents. All nodes compute the same order from the same member list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HolderMap {
    view: View,
    /// Members that rank before all others, except for the cold ones.
    servers: BTreeSet<NodeId>,
    /// Members that rank first.
    cold: BTreeSet<NodeId>,
    /// The servers and, if there are any, the cold members.
    safe: BTreeSet<NodeId>,
    /// Members that can take no further contents.
    full: BTreeSet<NodeId>,
    /// Members that have been unreachable for a short time. Most of them return.
    away: BTreeSet<NodeId>,
    /// The zones over which copies are spread, even if they are down. Empty unless there are several.
    zones: BTreeSet<String>,
    /// The members by the ids of their stores, also those without room.
    stores: BTreeMap<u64, NodeId>,
    /// The members that may have copies without a location.
    unrecorded: BTreeSet<NodeId>,
    /// The reachable members that offer no room, such as those that are leaving the mesh.
    unseated: BTreeSet<NodeId>,
    /// The members that have been down for so long that others replace them, with their zones.
    absent: BTreeMap<NodeId, String>,
    /// Whether a member of an earlier release would take a file in a synced folder for a missing copy.
    ignores_folders: bool,
}

/// A member that offers room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HolderSeat {
    pub id: NodeId,
    pub seat: Seat,
    pub is_away: bool,
    /// Whether it can take no further contents.
    pub is_full: bool,
}

/// The difference between two maps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MapChange {
    None,
    /// Members have become reachable, unreachable or full, or have room again.
    States,
    /// Other members should hold some of the contents.
    Seats,
}

/// The number of members that hold a content, unless zones or settings require another number.
pub const COPIES: usize = 2;
/// The number of further members that may hold a content instead. With more, fewer contents move
/// when members join, and more members are asked for a content.
const SPARE: usize = 2;

/// The part that a node has in the placement of contents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum HolderDuty {
    /// It offers no room.
    #[default]
    None,
    Holder,
    /// It is a server in front of cold storage.
    Warm,
}

impl HolderMap {
    pub fn new(seats: impl IntoIterator<Item = HolderSeat>) -> Self {
        let mut map = Self::default();
        for seat in seats {
            if seat.is_away {
                map.away.insert(seat.id);
            }
            if seat.is_full {
                map.full.insert(seat.id);
            }
            map.view.nodes.insert(seat.id, seat.seat);
        }
        map
    }

    pub fn with_servers(self, servers: BTreeSet<NodeId>) -> Self {
        let safe = servers.clone();
        Self {
            servers,
            safe,
            ..self
        }
    }

    /// Sets the cold members. Call this after [`with_servers`](Self::with_servers).
    pub fn with_cold(mut self, cold: BTreeSet<NodeId>) -> Self {
        if !self.safe.is_empty() {
            self.safe.extend(&cold);
        }
        Self { cold, ..self }
    }

    pub fn with_stores(self, stores: BTreeMap<u64, NodeId>, unrecorded: BTreeSet<NodeId>) -> Self {
        Self {
            stores,
            unrecorded,
            ..self
        }
    }

    pub(crate) fn with_absent(self, absent: BTreeMap<NodeId, String>) -> Self {
        Self { absent, ..self }
    }

    pub(crate) fn with_unseated(self, unseated: BTreeSet<NodeId>) -> Self {
        Self { unseated, ..self }
    }

    pub(crate) fn is_unseated(&self, member: &NodeId) -> bool {
        self.unseated.contains(member)
    }

    pub(crate) fn ignoring_folders(self) -> Self {
        Self {
            ignores_folders: true,
            ..self
        }
    }

    pub(crate) const fn counts_folders(&self) -> bool {
        !self.ignores_folders
    }

    pub(crate) fn owner_of(&self, store: u64) -> Option<NodeId> {
        self.stores.get(&store).copied()
    }

    pub(crate) fn unrecorded(&self) -> impl Iterator<Item = NodeId> {
        self.unrecorded.iter().copied()
    }

    pub(crate) fn is_absent(&self, member: &NodeId) -> bool {
        self.absent.contains_key(member)
    }

    /// Whether a member offers room, and is reachable.
    pub(crate) fn is_awake(&self, member: &NodeId) -> bool {
        self.view.nodes.contains_key(member) && !self.is_away(member)
    }

    /// Returns the number of zones for contents that have one of these members.
    pub(crate) fn zones_among<'a>(&self, members: impl Iterator<Item = &'a NodeId>) -> usize {
        let zones = members.filter_map(|it| self.zone_of(it));
        BTreeSet::from_iter(zones.filter(|it| self.zones.contains(*it))).len()
    }

    fn zone_of(&self, member: &NodeId) -> Option<&str> {
        let seated = self.view.nodes.get(member).map(|it| &*it.zone);
        seated.or_else(|| Some(self.absent.get(member)?))
    }

    /// The servers and, if there are any, the cold members.
    pub(crate) const fn safe_members(&self) -> &BTreeSet<NodeId> {
        &self.safe
    }

    pub(crate) fn is_cold(&self, member: &NodeId) -> bool {
        self.cold.contains(member)
    }

    pub(crate) fn duty_of(&self, member: &NodeId) -> HolderDuty {
        if !self.view.nodes.contains_key(member) {
            HolderDuty::None
        } else if self.is_warm(member) {
            HolderDuty::Warm
        } else {
            HolderDuty::Holder
        }
    }

    /// Whether a member is a server in front of cold storage.
    pub(crate) fn is_warm(&self, member: &NodeId) -> bool {
        !self.cold.is_empty() && self.servers.contains(member) && !self.is_cold(member)
    }

    /// Returns the reachable server that caches a content while it is in use, if the mesh has tiers.
    pub(crate) fn warm_server(&self, id: ContentId) -> Option<NodeId> {
        if self.cold.is_empty() {
            return None;
        }
        let servers = self.servers.iter().copied();
        let warm = servers.filter(|it| self.is_warm(it) && !self.is_away(it));
        let ranked = self.view.ranked_among(&id.root, &warm.collect());
        ranked.first().copied()
    }

    pub(crate) fn with_zones(self, zones: BTreeSet<String>) -> Self {
        if zones.len() > 1 {
            Self { zones, ..self }
        } else {
            self
        }
    }

    pub(crate) const fn zones(&self) -> &BTreeSet<String> {
        &self.zones
    }

    /// The default number of copies.
    pub(crate) fn copies(&self) -> usize {
        content_copies(self.zones.len())
    }

    pub(crate) fn is_in(&self, member: &NodeId, zone: &str) -> bool {
        self.zone_of(member) == Some(zone)
    }

    /// Returns the zones that should hold a content, each with its members in `ranked`.
    pub(crate) fn by_zone(&self, ranked: &[NodeId], copies: usize) -> Vec<(String, Vec<NodeId>)> {
        let is_selected = |zone: &&String| {
            copies >= self.zones.len() || ranked.iter().take(copies).any(|it| self.is_in(it, zone))
        };
        let with_members = |zone: &String| {
            let members = ranked.iter().filter(|it| self.is_in(it, zone));
            (zone.clone(), members.copied().collect())
        };
        self.zones
            .iter()
            .filter(is_selected)
            .map(with_members)
            .collect()
    }

    /// Whether a member is a safe place. In a mesh without servers, each member is one for the others.
    pub(crate) fn takes_deliveries(&self, member: &NodeId) -> bool {
        !self.relies_on_servers(member)
    }

    /// Whether the mesh has servers, and this member is neither a server nor cold.
    pub(crate) fn relies_on_servers(&self, member: &NodeId) -> bool {
        !self.safe.is_empty() && !self.safe.contains(member)
    }

    /// Whether a member is a server or cold, and can take further contents.
    pub(crate) fn is_open_server(&self, member: &NodeId) -> bool {
        self.ranks_first(member) && !self.full.contains(member)
    }

    fn ranks_first(&self, member: &NodeId) -> bool {
        self.servers.contains(member) || self.is_cold(member)
    }

    /// Returns the members that can store an upload in the place of the node `me`, best first.
    pub(crate) fn relays(&self, me: NodeId) -> Vec<NodeId> {
        // The upload must end in a place that is as safe as the one to which a node would deliver it.
        let is_safe = |it: &NodeId| self.safe.contains(it) || !self.relies_on_servers(&me);
        let is_open = |it: &NodeId| *it != me && self.is_open(it);

        let members = self.view.nodes.iter();
        let mut open = Vec::from_iter(members.filter(|(id, _)| is_open(id) && is_safe(id)));
        open.sort_by_key(|(id, seat)| (self.class_of(id), std::cmp::Reverse(seat.weight)));
        open.into_iter().map(|(id, _)| *id).collect()
    }

    /// Returns the difference to a later map.
    pub(crate) fn compare(&self, later: &Self) -> MapChange {
        let has_same_seats = self.view == later.view
            && self.servers == later.servers
            && self.cold == later.cold
            && self.zones == later.zones;

        // A server or a cold member that returns lacks the contents that were written meanwhile.
        let mut returned = self.away.difference(&later.away);
        let mut voided = self
            .stores
            .iter()
            .filter(|it| !later.stores.contains_key(it.0));
        let has_lost_store = voided.any(|it| self.view.nodes.contains_key(it.1));

        if !has_same_seats
            || has_lost_store
            || self.ignores_folders != later.ignores_folders
            || returned.any(|it| self.ranks_first(it))
        {
            MapChange::Seats
        } else if self.full == later.full && self.away == later.away {
            MapChange::None
        } else {
            MapChange::States
        }
    }

    /// Whether any other member offers room, or may do so soon.
    pub(crate) fn has_others(&self, me: &NodeId) -> bool {
        let offering = self.view.nodes.keys().chain(self.absent.keys());
        offering.chain(&self.unrecorded).any(|member| member != me)
    }

    /// Whether any other member offers room and is reachable.
    pub(crate) fn reaches_others(&self, me: &NodeId) -> bool {
        let mut members = self.view.nodes.keys();
        members.any(|member| member != me && !self.is_away(member))
    }

    /// Whether a safe place for the contents of the node `me` is reachable.
    pub(crate) fn reaches_safe_place(&self, me: &NodeId) -> bool {
        let mut members = self.view.nodes.keys();
        members.any(|it| it != me && !self.is_away(it) && self.takes_deliveries(it))
    }

    pub(crate) fn is_away(&self, member: &NodeId) -> bool {
        self.away.contains(member)
    }

    /// Returns the members that should hold a content, and then those that may hold it instead.
    pub(crate) fn ranked(&self, id: ContentId, copies: usize) -> Vec<NodeId> {
        self.select(&self.shortlist(id, copies), id, copies)
    }

    /// Selects the result of [`ranked`](Self::ranked) from members that are in order.
    fn select(&self, all: &[NodeId], id: ContentId, copies: usize) -> Vec<NodeId> {
        let mut ranked: Vec<NodeId> = all.iter().take(copies).copied().collect();
        let spare = all.iter().take(copies + SPARE);
        // A member that is full or away is replaced within its zone.
        let zones = self.by_zone(all, copies);
        let open = zones
            .iter()
            .filter_map(|(_, members)| members.iter().find(|it| self.is_open(it)));
        let warm = self.warm_server(id);
        let further = open.chain(self.spacious(all, copies)).chain(spare);
        for member in further.chain(&warm) {
            if !ranked.contains(member) {
                ranked.push(*member);
            }
        }
        ranked
    }

    /// Returns the first members for a content, until they include the spare ones, a member with room
    /// for each copy, and an open member of each zone. No later member can be selected.
    fn shortlist(&self, id: ContentId, copies: usize) -> Vec<NodeId> {
        let mut shortlist = Vec::new();
        let mut spacious = 0;
        let mut lacking = Vec::from_iter(&self.zones);

        for member in self.in_order(id) {
            shortlist.push(member);
            spacious += usize::from(!self.full.contains(&member));
            lacking.retain(|zone| !(self.is_in(&member, zone) && self.is_open(&member)));
            if shortlist.len() >= copies + SPARE && spacious >= copies && lacking.is_empty() {
                break;
            }
        }
        shortlist
    }

    /// Returns the members in the order in which they should hold a content. The ordinary members
    /// are ranked only if the caller gets to them.
    fn in_order(&self, id: ContentId) -> impl Iterator<Item = NodeId> {
        let preferred = &self.cold | &self.servers;
        let mut first = self.view.ranked_among(&id.root, &preferred);
        first.sort_by_key(|member| self.class_of(member));

        let all = std::iter::once_with(move || self.view.ranking(&id.root)).flatten();
        let others = all.filter(|member| !self.ranks_first(member));
        first.into_iter().chain(others)
    }

    /// Whether a member is reachable, and can take further contents.
    fn is_open(&self, member: &NodeId) -> bool {
        !self.full.contains(member) && !self.is_away(member)
    }

    /// Sorts cold members before servers, and servers before all others.
    fn class_of(&self, member: &NodeId) -> (bool, bool) {
        (!self.is_cold(member), !self.ranks_first(member))
    }

    /// Returns the first members that can take further contents.
    fn spacious<'a>(&'a self, all: &'a [NodeId], count: usize) -> impl Iterator<Item = &'a NodeId> {
        let spacious = all.iter().filter(|member| !self.full.contains(*member));
        spacious.take(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(members: &[(u8, u16)]) -> HolderMap {
        HolderMap::new(members.iter().map(|(number, weight)| HolderSeat {
            id: NodeId::from_bytes([*number; 32]),
            seat: Seat::new("", *weight),
            is_away: false,
            is_full: false,
        }))
    }

    fn contents() -> impl Iterator<Item = ContentId> {
        (0..1_000_u64).map(|number| ContentId {
            root: *blake3::hash(&number.to_le_bytes()).as_bytes(),
            bytes: 100_000,
        })
    }

    #[test]
    fn members_hold_contents_in_proportion_to_their_room() {
        let map = map(&[(1, 100), (2, 100), (3, 400), (4, 0)]);
        let mut held = [0; 5];
        for id in contents() {
            let ranked = map.ranked(id, 1);
            assert_eq!(ranked.len(), 3);
            held[usize::from(ranked[0].as_bytes()[0])] += 1;
        }
        assert!(held[3] > 550 && held[1] > 100 && held[2] > 100, "{held:?}");
        assert_eq!(held[4], 0);
    }

    #[test]
    fn another_member_replaces_a_full_one() {
        let seats = |full: u8| {
            HolderMap::new((1..=6).map(|number| HolderSeat {
                id: NodeId::from_bytes([number; 32]),
                seat: Seat::new("", 1),
                is_away: false,
                is_full: number <= full,
            }))
        };
        let (before, after) = (seats(0), seats(4));
        assert_eq!(before.compare(&after), MapChange::States);
        let spacious = [5, 6].map(|number| NodeId::from_bytes([number; 32]));
        for id in contents() {
            let ranked = after.ranked(id, COPIES);
            assert_eq!(ranked[..COPIES], before.ranked(id, COPIES)[..COPIES]);
            assert!(spacious.iter().all(|member| ranked.contains(member)));
        }
    }

    #[test]
    fn the_shortlist_selects_the_same_members_as_the_whole_ranking() {
        let id_of = |number: u8| NodeId::from_bytes([number; 32]);

        for id in contents() {
            // The hash of the content also draws the mesh.
            let [zones, servers, cold, copies, full, dice @ ..] = id.root;
            let names = &["", "a", "b", "c"][..=usize::from(zones % 4)];
            let seats = (0..).zip(dice).map(|(number, die)| HolderSeat {
                id: id_of(number),
                seat: Seat::new(names[usize::from(die) % names.len()], u16::from(die % 9)),
                is_away: die % 5 == 0,
                is_full: die < full,
            });
            let map = HolderMap::new(seats)
                .with_servers((0..servers % 7).map(id_of).collect())
                .with_cold((4..4 + cold % 3).map(id_of).collect())
                .with_zones(names.iter().map(ToString::to_string).collect());

            let mut all = map.view.ranked(&id.root);
            let warm = all.iter().find(|it| map.is_warm(it) && !map.is_away(it));
            assert_eq!(map.warm_server(id), warm.copied());

            all.sort_by_key(|member| map.class_of(member));
            assert_eq!(Vec::from_iter(map.in_order(id)), all);

            let copies = usize::from(1 + copies % 4);
            let selected = map.select(&all, id, copies);
            assert_eq!(map.ranked(id, copies), selected);
        }
    }

    #[test]
    fn few_contents_move_when_a_member_joins() {
        let members = [(1, 9), (2, 9), (3, 9), (4, 9), (5, 9), (6, 9)];
        let (before, after) = (map(&members[..5]), map(&members));
        let stays = |id: &ContentId| {
            let holders = before.ranked(*id, COPIES)[..COPIES].to_vec();
            let ranked = after.ranked(*id, COPIES);
            holders.iter().all(|holder| ranked.contains(holder))
        };
        assert_eq!(contents().filter(stays).count(), 1_000);
    }
}
