//! Zones: their backlogs, the cost of their loss, and their removal in a failover.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::Partition;
use meshwork_membership::{Member, MemberRole, NodeId, State, Time};
use meshwork_sync::Level;
use serde::{Deserialize, Serialize};

use super::availability::names;
use super::clock::Clock;
use super::config::roles;
use super::members::ShutOutMember;
use super::node::Node;
use super::room::MemberRoom;

/// The data on this node that a zone has not confirmed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ZoneBacklog {
    /// Number of deltas and hints for the replicas in the zone. A hint may cover many writes.
    pub changes: u64,
    /// Number of file contents without a confirmed copy in the zone.
    pub contents: u64,
    /// Time that the oldest of these has waited, in milliseconds.
    pub age_ms: u64,
    /// Whether some are from before the start of this node, and thus older than `age_ms`.
    pub predates_start: bool,
}

impl ZoneBacklog {
    /// Includes the age of a further part of the backlog.
    pub fn include_age(&mut self, age: Duration) {
        self.age_ms = self
            .age_ms
            .max(age.as_millis().try_into().unwrap_or(u64::MAX));
    }
}

/// The cost of losing some zones, in addition to the members that are down already.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ZoneLoss {
    /// Number of partitions, of 4,096, without a running replica in another zone.
    pub lost_partitions: usize,
    /// Number of partitions without a quorum until the lost members are removed.
    pub partitions_without_quorum: usize,
    /// Whether the zones may hold every copy of a file's content, with the default number of copies.
    pub loses_files: bool,
    /// Whether the strong group is left without a majority.
    pub loses_majority: bool,
    /// The names of the running voters in other zones or, if there are none, of such learners.
    pub voters_left: Vec<String>,
    /// The voter among them with the newest copy. Several voters compare their copies only after
    /// the removal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_voter: Option<String>,
}

/// The dependence of the mesh on a zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ZoneRisk {
    /// The cost of losing this zone.
    pub if_lost: ZoneLoss,
    /// The cost of losing all other zones.
    pub if_alone: ZoneLoss,
}

/// Zones were not removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoveZones {
    #[error("no member is in the zone {zone:?}: the zones are {known:?}")]
    Unknown { zone: String, known: Vec<String> },
    #[error("this node is in the zone {0:?} itself: run this on a member of a zone that remains")]
    Own(String),
    #[error(
        "{0}: still connected. Stop these machines first. If they are replacements, remove the lost members by name"
    )]
    Connected(String),
    #[error("{0}: not yet known to be down, so other members may still reach these machines")]
    NotDown(String),
    #[error(transparent)]
    Member(#[from] ShutOutMember),
}

/// Returns the default number of copies of a file's content in a mesh with this many zones.
#[must_use]
pub fn content_copies(zones: usize) -> usize {
    zones.clamp(2, 3)
}

#[doc(hidden)]
impl Node {
    /// Returns the backlog of keys for each zone with replicas, if there are several such zones.
    pub fn zone_backlogs(&self, now: Time) -> BTreeMap<String, ZoneBacklog> {
        let mut zones = BTreeMap::<_, ZoneBacklog>::new();
        if zones_of(self.replica_members()).len() < 2 {
            return zones;
        }
        let times = self.replication.backlog_times();
        for member in self.replica_members() {
            let backlog = zones.entry(member.meta.zone.clone()).or_default();
            if let Some(queued) = times.get(&member.id) {
                let lag = self.replication.lag(&member.id);
                backlog.changes += lag.entries + lag.partitions;
                backlog.predates_start |= queued.is_none();
                backlog.include_age(now.since(queued.unwrap_or(Time::ZERO)));
            }
        }
        zones
    }

    /// Returns the zones over which the contents of files are spread.
    pub fn content_zones(&self) -> BTreeSet<String> {
        let has_room = |it: &&Member| MemberRoom::of(&it.meta).is_some_and(|room| room.mib > 0);
        let holders = || self.replica_members().filter(has_room);
        let servers = || holders().filter(|it| self.placement().servers().contains(&it.id));
        // Servers get contents first, so two of them hold both copies.
        let mut zones = match servers().count() {
            0 | 1 => zones_of(holders()),
            _ => zones_of(servers()),
        };

        zones.append(&mut self.cold_zones());
        zones
    }

    /// Returns the risks of each zone, if members that can hold replicas are in several zones.
    pub fn zone_risks(&self) -> BTreeMap<String, ZoneRisk> {
        let zones = zones_of(
            self.present_members()
                .filter(|it| self.placement().knows(it.id)),
        );
        let risk = |zone: &String| ZoneRisk {
            if_lost: self.zone_loss(|it| it == zone),
            if_alone: self.zone_loss(|it| it != zone),
        };
        let examined = zones.iter().filter(|_| zones.len() > 1).take(EXAMINED_MAX);
        examined.map(|zone| (zone.clone(), risk(zone))).collect()
    }

    /// Returns the cost of losing the selected zones.
    pub fn zone_loss(&self, is_lost: impl Fn(&str) -> bool) -> ZoneLoss {
        let remains = |it: &&Member| self.is_running(it.id) && !is_lost(&it.meta.zone);
        let left = self.present_members().filter(remains);
        let left: BTreeMap<NodeId, &Member> = left.map(|it| (it.id, it)).collect();
        let (mut loss, stranded) = (ZoneLoss::default(), self.last_copies.partitions());
        for partition in Partition::all() {
            let holders = self.holders_of(partition).into_iter();
            let running = holders
                .filter(|id| left.contains_key(id) && !stranded.contains(partition))
                .count();
            let needed = Level::Quorum.needed(self.placement().replicas(partition).len());
            loss.lost_partitions += usize::from(running == 0);
            loss.partitions_without_quorum += usize::from(running < needed);
        }
        let spread = self.content_zones();
        let lost = spread.difference(&zones_of(left.values().copied())).count();
        loss.loses_files = lost > 0 && lost >= content_copies(spread.len()).min(spread.len());

        let group = self.strong.status().members;
        let with_role = |role: &'static str| group.iter().filter(move |it| it.role == role);
        let running = |role| {
            Vec::from_iter(
                with_role(role).filter_map(|it| left.get(&it.node.parse::<NodeId>().ok()?)),
            )
        };
        let (voters, mut remaining) = (with_role("voter").count(), running("voter"));
        loss.loses_majority = voters > 0 && remaining.len() <= voters / 2;
        if remaining.is_empty() {
            remaining = running("learner");
        }
        loss.voters_left = remaining.iter().map(|it| it.meta.name.clone()).collect();
        if remaining.len() == 1 || remaining.iter().all(|it| self.log_end_of(it.id).is_some()) {
            // Of equal copies, all nodes name the first, as `status` does.
            let newest = remaining
                .iter()
                .rev()
                .max_by_key(|it| self.log_end_of(it.id));
            loss.newest_voter = newest.map(|it| it.meta.name.clone());
        }
        loss
    }

    /// Returns the members that the removal of some zones would remove.
    pub fn removable_in(
        &self,
        now: Time,
        zones: &BTreeSet<String>,
    ) -> Result<Vec<NodeId>, RemoveZones> {
        if self.is_limited() {
            return Err(ShutOutMember::NotAllowed.into());
        }
        // Removed members count, so that a removal can be repeated. An empty name is more likely an
        // unset variable than the wish to remove all members without a zone.
        let known = zones_of(self.all_members().filter(|it| !it.meta.zone.is_empty()));
        if let Some(zone) = zones.difference(&known).next().cloned() {
            let known = known.into_iter().collect();
            return Err(RemoveZones::Unknown { zone, known });
        }
        if zones.contains(&self.meta().zone) {
            return Err(RemoveZones::Own(self.meta().zone.clone()));
        }
        let members = || {
            self.present_members()
                .filter(|it| zones.contains(&it.meta.zone))
        };
        if let Some(connected) = names(members().filter(|it| self.links.is_up(it.id))) {
            return Err(RemoveZones::Connected(connected));
        }
        // After the loss of most members, the failure detector doubts this node's own health, and
        // can take minutes. So it only has to suspect one member, if all are silent.
        let has_failure = members().any(|it| it.state != State::Alive);
        let is_lost = |id| has_failure && self.links.is_silent(now, id);
        match names(members().filter(|it| it.state.is_live() && !is_lost(it.id))) {
            Some(live) => Err(RemoveZones::NotDown(live)),
            None => Ok(members().map(|it| it.id).collect()),
        }
    }

    /// Removes all members of some zones for good, if all of them are down.
    pub fn remove_zones(
        &mut self,
        clock: Clock,
        zones: &BTreeSet<String>,
    ) -> Result<(), RemoveZones> {
        for id in self.removable_in(clock.now, zones)? {
            self.shut_out_member(clock, id)?;
        }
        Ok(())
    }

    /// Whether a member could have taken over from this node's zone: it is a server or voter of
    /// another zone, with the right to remove members.
    pub fn is_standby(&self, id: NodeId) -> bool {
        let stays_on =
            |it: &Member| it.meta.role() == MemberRole::Server || it.meta.roles & roles::VOTER != 0;
        let member = self.present_members().find(|it| it.id == id);
        member.is_some_and(|it| it.meta.zone != self.meta().zone && stays_on(it))
            && !self.meta().zone.is_empty()
            && self.grants_of(id).is_none()
    }

    fn replica_members(&self) -> impl Iterator<Item = &Member> {
        self.present_members()
            .filter(|it| !self.placement().held_by(it.id).is_empty())
    }
}

pub(super) fn zones_of<'a>(members: impl Iterator<Item = &'a Member>) -> BTreeSet<String> {
    members.map(|it| it.meta.zone.clone()).collect()
}

/// Maximum number of zones in a diagnosis. Each takes two passes over the partitions.
const EXAMINED_MAX: usize = 16;
