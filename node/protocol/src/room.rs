//! The room that members offer for the content of files.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeSet;

use meshwork_crdt::ReplicaId;
use meshwork_membership::{Member, Meta, NodeId, State, Time};

use super::battery::uses_battery;
use super::config::roles;
use super::node::Node;
use super::stall::is_stalled;
use super::writer::has_replica;

/// The room of a member for the content of files, as it publishes it.
///
/// Its text is the room in MiB, followed by `full` if it can take no more, and by the id of its store
/// of contents. Later releases may add further words.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberRoom {
    /// The space for all contents together, in MiB: 0 or a power of two.
    pub mib: u64,
    /// Whether it can take no more contents.
    pub is_full: bool,
    /// Absent for a member of 0.4.0.
    pub store: Option<PublishedStore>,
}

/// The store of contents on a member. The location of a copy counts only while a member publishes its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublishedStore {
    pub id: u64,
    /// Whether the member has recorded the locations of the copies that it had when it drew the id.
    pub is_recorded: bool,
}

/// A member that can look after the content of files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoomOffer {
    pub id: NodeId,
    pub zone: String,
    pub room: MemberRoom,
    /// How long the member has been down.
    pub down_for: Option<Duration>,
}

/// The facts about members that decide where contents are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoomSurvey {
    /// The members with an offer, including this node.
    pub offers: Vec<RoomOffer>,
    /// The members that may hold contents, and have not published their room since their start.
    pub starting: BTreeSet<NodeId>,
    pub servers: BTreeSet<NodeId>,
    pub is_on_battery: bool,
}

/// The member that has the store with some replica id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreOwner {
    Myself,
    Member(NodeId),
    /// No member has this store any more.
    Gone,
    /// This node has only a part of the member list, or has not received it yet.
    Unknown,
}

const FULL: &str = "full";
/// The signs before the id of a store that is recorded, and of one that is not yet.
const RECORDED: char = '#';
const UNRECORDED: char = '?';

impl fmt::Display for MemberRoom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.mib)?;
        if self.is_full {
            write!(f, " {FULL}")?;
        }

        let Some(PublishedStore { id, is_recorded }) = self.store else {
            return Ok(());
        };
        let sign = if is_recorded { RECORDED } else { UNRECORDED };
        write!(f, " {sign}{id:x}")
    }
}

impl MemberRoom {
    /// Returns the room of a member, or `None` if it cannot look after the content of others.
    pub(super) fn of(meta: &Meta) -> Option<Self> {
        let mut words = meta.field(Meta::ROOM)?.split_whitespace();
        let mib = words.next()?.parse().ok()?;
        Some(Self {
            mib,
            is_full: words.clone().any(|word| word == FULL),
            store: words.find_map(PublishedStore::parse),
        })
    }
}

impl PublishedStore {
    fn parse(word: &str) -> Option<Self> {
        let digits = word.strip_prefix([RECORDED, UNRECORDED])?;
        Some(Self {
            id: u64::from_str_radix(digits, 16).ok()?,
            is_recorded: word.starts_with(RECORDED),
        })
    }
}

impl Node {
    /// Publishes the room that this node offers, if it may hold the data of other members.
    pub fn offer_room(&mut self, now: Time, room: MemberRoom) {
        let said = room.to_string();
        let may_offer = !self.is_limited() && self.meta().roles & roles::STORAGE != 0;
        if !may_offer || self.meta().field(Meta::ROOM) == Some(said.as_str()) {
            return;
        }
        let mut meta = self.meta().clone();
        // If the description has no room for this field, the next offer tries again.
        let offered = meta.set_field(Meta::ROOM, &said);
        if offered.is_ok_and(|()| self.set_meta(now, meta).is_ok()) {
            tracing::debug!(%room, "this node offers room for the content of files");
        }
    }

    /// Returns the members that offer room, and the part of this node in it.
    pub fn survey_room(&self, now: Time) -> RoomSurvey {
        let members = self.all_members();
        let members = members.filter(|it| it.state != State::Left && !self.is_removed(it.id));
        let full = Vec::from_iter(members.filter(|member| self.grants_of(member.id).is_none()));
        let is_starting = |it: &&&Member| {
            it.meta.roles & roles::STORAGE != 0 && MemberRoom::of(&it.meta).is_none()
        };
        let offer = |member: &Member| {
            let mut room = MemberRoom::of(&member.meta)?;
            room.is_full |= is_stalled(&member.meta);
            let is_down = member.state == State::Down;
            Some(RoomOffer {
                id: member.id,
                zone: member.meta.zone.clone(),
                room,
                down_for: is_down.then(|| now.since(member.since)),
            })
        };
        RoomSurvey {
            offers: full.iter().copied().filter_map(offer).collect(),
            starting: full.iter().filter(is_starting).map(|it| it.id).collect(),
            servers: self.all_servers(),
            is_on_battery: uses_battery(self.membership.me()),
        }
    }

    /// Returns the member that has the store with this replica id.
    pub fn owner_of(&self, store: ReplicaId) -> StoreOwner {
        let is_it = |member: &&Member| has_replica(member, store);
        if is_it(&self.membership.me()) {
            return StoreOwner::Myself;
        }
        let mut others = self.members().filter(|it| it.state != State::Left);
        match others.find(is_it) {
            Some(member) => StoreOwner::Member(member.id),
            None if self.membership.has_list() && !self.has_partial_list() => StoreOwner::Gone,
            None => StoreOwner::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_is_published_as_text_that_can_grow() {
        let read = |said: &str| {
            let mut meta = Meta::default();
            meta.set_field(Meta::ROOM, said).unwrap();
            MemberRoom::of(&meta)
        };
        let store = |is_recorded| Some(PublishedStore { id: 9, is_recorded });
        let rooms = [
            (0, false, store(true)),
            (65_536, false, None),
            (1_024, true, store(false)),
        ];
        for (mib, is_full, store) in rooms {
            let room = MemberRoom {
                mib,
                is_full,
                store,
            };
            assert_eq!(read(&room.to_string()), Some(room));
        }
        assert_eq!(read("512 later").unwrap().mib, 512);
        assert_eq!(read("much"), None);
        assert_eq!(MemberRoom::of(&Meta::default()), None);
    }
}
