//! The roles and tiers of the members, as far as transfers and reports depend on them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

use meshwork_membership::{Meta, NodeId};
use meshwork_protocol::internals::{WRITER_FIELD, tier_of};
use serde::{Deserialize, Serialize};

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
    /// Whether all members count a file in a synced folder as a copy.
    pub(crate) counts_folders: bool,
    /// Whether a safe place with an offer is up.
    pub(crate) reaches_holder: bool,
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

    /// Notes the present metadata of this node. No news about members report a change of its duties,
    /// or its return from a snapshot.
    pub(crate) fn note_own_meta(&self, meta: &Meta) {
        let writer = meta.field(WRITER_FIELD).map(str::to_owned);
        let duties = (meta.role(), tier_of(meta), writer);
        let before = self.0.own_duties.lock().replace(duties.clone());
        if before.is_some_and(|it| it != duties) {
            self.note_member();
        }
    }

    /// Returns all servers, including those that are down. With servers, cold members count as such.
    pub fn servers(&self) -> BTreeSet<NodeId> {
        self.0.members.lock().safe.clone()
    }

    /// Whether a member is a server, or cold storage beside one.
    pub fn is_safe_on(&self, keeper: NodeId) -> bool {
        self.0.members.lock().safe.contains(&keeper)
    }

    /// Whether another member can fetch a new file from a synced folder at once, so that the store needs no
    /// copy of it.
    pub fn may_only_lend(&self) -> bool {
        let members = self.0.members.lock();
        let is_safe_place = members.me.is_none_or(|it| members.safe.contains(&it));
        let is_connected = self
            .connected()
            .any(|it| members.safe.is_empty() || members.safe.contains(&it));

        members.counts_folders
            && members.reaches_holder
            && is_connected
            && !is_safe_place
            && !self.traffic().is_metered()
    }

    /// Lets the synced folders check all their contents, because other members should hold some of them.
    pub(crate) fn note_new_holders(&self) {
        self.0.holder_changes.fetch_add(1, Relaxed);
        self.wake_folders();
    }

    /// Returns a number that changes whenever the holders of contents do.
    pub fn holder_changes(&self) -> u64 {
        self.0.holder_changes.load(Relaxed)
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

    /// Returns the hottest tier that has a content, or `None` in a mesh without cold storage. A content
    /// without a reachable holder is presumed to be cold.
    pub fn tier_at(&self, places: &ContentPlaces) -> Option<ContentTier> {
        let has_cold = !self.0.members.lock().cold.is_empty();
        let tiers = places.holders.iter().filter_map(|it| self.tier_of(*it));
        tiers.min().or(has_cold.then_some(ContentTier::Cold))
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
