//! An index of the members by the facts that they publish.
//!
//! Fields are text, and a large mesh has too many members to parse all descriptions after each
//! change. A description is therefore parsed when it changes, and the steps of
//! [`follow`](super::follow) look up the members that concern them. The index knows neither states
//! nor rights, which are cheap to read, and which change without an event.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::{Member, MemberRole, Meta, NodeId};
use meshwork_sync::Terms;

use super::battery::is_on_battery;
use super::links::spoken_version;
use super::members::publishes_release;
use super::node::Node;
use super::sites::MIRRORS_FIELD;
use super::steady::is_steady;
use super::voter_fields::BID;
use super::writer::WRITER_FIELD;

/// A group of members that follows from their descriptions alone. A member may be of several kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MemberKind {
    Server,
    Ephemeral,
    Steady,
    OnBattery,
    ShortOfRoom,
    Mirror,
    /// The member has taken the place of a machine that is down.
    Successor,
    /// The member bids for the leadership of the strong group.
    Bidder,
    /// The member writes under another replica id than that of its store.
    RolledBack,
    /// The member does not speak the newest version of the protocol.
    OlderProtocol,
    WithoutRoles,
    WithoutRelease,
}

/// The other members of each kind. It may still contain members that the list has dropped.
#[derive(Debug, Default)]
pub(super) struct KindIndex(BTreeMap<MemberKind, BTreeSet<NodeId>>);

impl MemberKind {
    const ALL: [Self; 12] = [
        Self::Server,
        Self::Ephemeral,
        Self::Steady,
        Self::OnBattery,
        Self::ShortOfRoom,
        Self::Mirror,
        Self::Successor,
        Self::Bidder,
        Self::RolledBack,
        Self::OlderProtocol,
        Self::WithoutRoles,
        Self::WithoutRelease,
    ];

    fn includes(self, member: &Member) -> bool {
        let meta = &member.meta;
        match self {
            Self::Server => meta.role() == MemberRole::Server,
            Self::Ephemeral => meta.role() == MemberRole::Ephemeral,
            Self::Steady => is_steady(member),
            Self::OnBattery => is_on_battery(member),
            Self::ShortOfRoom => meta.field(Meta::DISK).is_some(),
            Self::Mirror => meta.field(MIRRORS_FIELD).is_some(),
            Self::Successor => meta.field(Meta::INSTEAD_OF).is_some(),
            Self::Bidder => meta.field(BID).is_some(),
            Self::RolledBack => meta.field(WRITER_FIELD).is_some(),
            Self::OlderProtocol => spoken_version(meta) < Terms::NEWEST.version,
            Self::WithoutRoles => !meta.knows_roles(),
            Self::WithoutRelease => !publishes_release(member),
        }
    }
}

impl KindIndex {
    pub(super) fn of<'a>(members: impl Iterator<Item = &'a Member>) -> Self {
        let mut index = Self::default();
        for member in members {
            index.update(member.id, Some(member));
        }
        index
    }

    /// Sorts a member into its kinds, or drops it if the list has no entry for it.
    pub(super) fn update(&mut self, id: NodeId, entry: Option<&Member>) {
        for kind in MemberKind::ALL {
            let ids = self.0.entry(kind).or_default();
            match entry.is_some_and(|member| kind.includes(member)) {
                true => ids.insert(id),
                false => ids.remove(&id),
            };
        }
    }
}

impl Node {
    /// Returns the other members of a kind by id, including those that are down or have left.
    pub(super) fn others_of(&self, kind: MemberKind) -> impl Iterator<Item = &Member> {
        let ids = self.kinds.0.get(&kind).into_iter().flatten();
        ids.filter_map(|id| self.member(*id))
    }

    /// Returns this node if it is of a kind, and then the other members of that kind.
    pub(super) fn members_of(&self, kind: MemberKind) -> impl Iterator<Item = &Member> {
        let me = Some(self.membership.me()).filter(|me| kind.includes(me));
        me.into_iter().chain(self.others_of(kind))
    }

    /// Returns a kind for which the index differs from the whole list, which would be a bug.
    pub(super) fn outdated_kind(&self) -> Option<MemberKind> {
        MemberKind::ALL.into_iter().find(|kind| {
            let listed = self.members().filter(|member| kind.includes(member));
            let indexed = self.others_of(*kind).map(|member| member.id);
            !indexed.eq(listed.map(|member| member.id))
        })
    }
}
