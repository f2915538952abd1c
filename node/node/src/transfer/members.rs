//! The roles and tiers of the members, as far as transfers and reports depend on them.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::{Meta, NodeId};
use meshwork_protocol::internals::tier_of;
use meshwork_store::content::ContentId;
use serde::{Deserialize, Serialize};

use super::safety::SafePlaces;
use super::{ContentPlaces, Contents};

/// The place of a content by its use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ContentTier {
    /// A member that is neither a server nor cold storage, such as the reader's laptop.
    Hot,
    /// A server.
    Warm,
    /// Cold storage.
    Cold,
}

/// The members at the last survey.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownMembers {
    /// `None` before the first survey.
    pub(crate) me: Option<NodeId>,
    pub(crate) servers: BTreeSet<NodeId>,
    /// The servers, and the cold members if there are servers.
    pub(crate) safe: BTreeSet<NodeId>,
    /// The cold members with their names, once the mesh uses them.
    pub(crate) cold: BTreeMap<NodeId, String>,
    pub(crate) away: BTreeSet<NodeId>,
}

impl ContentTier {
    /// Returns `hot`, `warm` or `cold`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Hot => "hot",
            Self::Warm => "warm",
            Self::Cold => "cold",
        }
    }
}

impl Contents {
    pub(crate) fn set_members(&self, members: KnownMembers) {
        *self.0.members.lock() = members;
    }

    /// Notes the present metadata of this node. No news about members report a change of its duties.
    pub(crate) fn note_own_meta(&self, meta: &Meta) {
        let duties = (meta.role(), tier_of(meta));
        let before = self.0.own_duties.lock().replace(duties);
        if before.is_some_and(|it| it != duties) {
            self.note_member();
        }
    }

    /// Returns all servers, including those that are down. With servers, cold members count as such.
    pub fn servers(&self) -> BTreeSet<NodeId> {
        self.0.members.lock().safe.clone()
    }

    /// Whether a content is safe if this member stores it. No place is safe before the node knows
    /// the servers.
    pub fn is_safe_on(&self, keeper: NodeId) -> bool {
        let members = self.0.members.lock();
        let servers = &members.safe;
        let places = members.me.map(|me| SafePlaces { me, servers });
        places.is_some_and(|it| it.contains(keeper))
    }

    /// Whether a content with these places is safe, and no second copy is still on its way.
    pub(crate) async fn is_delivered(&self, id: ContentId, places: &ContentPlaces) -> bool {
        if !places.is_safe {
            return false;
        }
        places.holders.len() > 1 || !self.alone().await.contains(&id) || self.copying().await == 0
    }

    /// Returns the tier of a copy on a member, or `None` in a mesh without cold storage.
    pub fn tier_of(&self, holder: NodeId) -> Option<ContentTier> {
        let members = self.0.members.lock();
        if members.cold.is_empty() {
            None
        } else if members.cold.contains_key(&holder) {
            Some(ContentTier::Cold)
        } else if members.servers.contains(&holder) {
            Some(ContentTier::Warm)
        } else {
            Some(ContentTier::Hot)
        }
    }

    /// Returns the names of the cold members among these that are away.
    pub(super) fn sleepers_among(&self, holders: &[NodeId]) -> Vec<String> {
        let members = self.0.members.lock();
        let connected = self.0.net.connected();

        // A cold member that has been away for long is no holder any more, but still has its contents.
        let is_holder = |id: &NodeId| holders.contains(id) || members.away.contains(id);
        let is_away = |id: &NodeId| Some(*id) != members.me && !connected.contains(id);
        let sleepers = members
            .cold
            .iter()
            .filter(|(id, _)| is_holder(id) && is_away(id));
        sleepers.map(|(_, name)| name.clone()).collect()
    }

    /// Whether a link to one of these holders may come up within seconds.
    pub(super) fn may_wake(&self, holders: &BTreeSet<NodeId>) -> bool {
        let members = self.0.members.lock();
        let connected = self.0.net.connected();

        // A reader learns at once of cold storage that sleeps, because that is an everyday state.
        let is_cold_away = members.cold.keys().any(|it| members.away.contains(it));
        let is_settled = |it: &NodeId| connected.contains(it) || members.away.contains(it);
        let is_hopeless = is_cold_away && holders.iter().all(is_settled);

        !connected.is_empty() && !is_hopeless
    }
}
