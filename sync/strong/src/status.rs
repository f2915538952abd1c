//! The status of the strong group on a node.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::NodeId;
use serde::{Deserialize, Deserializer, Serialize};

use super::group::{Group, Heard};
use super::leader::leader_of;
use super::records::{GroupId, VoterId};
use super::strong::Strong;

/// The strong group as one node sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct StrongStatus {
    /// The id of the group, in hexadecimal. `None` if this node has not heard of a group.
    pub group: Option<String>,
    /// The role of this node: `voter`, `learner` or `none`.
    #[serde(deserialize_with = "known_role")]
    #[cfg_attr(feature = "schemas", schemars(extend("enum" = ["voter", "learner", "none"])))]
    pub role: RoleName,
    /// Why this node no longer takes part in the group.
    pub out: Option<String>,
    /// Why the records of the group on this node are set aside. This happens when its folder looks
    /// like a copy. `POST /v1/strong/resume` uses them again.
    pub aside: Option<String>,
    /// Why this node's records of an old group are superseded, if the group was continued without
    /// them. The node may join the new group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub superseded: Option<String>,
    /// Whether a majority of the voters answers. `None` while this is not known, or if there is no
    /// group.
    pub majority: Option<bool>,
    /// A sentence for operators if no majority answers. It says how many voters answer, and for
    /// which members the group waits. The node adds it, because the group does not know the names
    /// of members.
    pub no_majority: Option<String>,
    /// Whether the voter on this node sleeps. An idle group exchanges no messages until there is a
    /// request, or until a voter may have failed.
    #[serde(default)]
    pub asleep: bool,
    /// The id of the leader, in hexadecimal, as far as this node knows. Only voters and learners
    /// know it.
    pub leader: Option<String>,
    /// The current Raft term. Every election begins a new one.
    pub term: u64,
    /// The index of the last entry that this node has applied.
    pub applied: u64,
    /// The revision of this node's state.
    pub revision: u64,
    /// The size of the log since it was last truncated, in bytes.
    pub log_bytes: usize,
    /// The index of the last entry in the snapshot on disk.
    pub snapshot_index: u64,
    /// The size of the snapshot on disk, in bytes.
    pub snapshot_bytes: u64,
    /// The voters and learners.
    pub members: Vec<GroupMember>,
    /// The strong namespaces.
    pub namespaces: Vec<String>,
}

/// A voter or learner.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct GroupMember {
    /// The id of the node, in hexadecimal.
    pub node: String,
    /// The role of the member: `voter` or `learner`.
    #[serde(deserialize_with = "known_role")]
    #[cfg_attr(feature = "schemas", schemars(extend("enum" = ["voter", "learner"])))]
    pub role: RoleName,
    /// The number of entries that the member lacks. Only the leader knows it.
    pub lag: Option<u64>,
    /// Whether the leader has heard from the member within the last election timeout in which the
    /// group was awake. Only the leader knows it.
    pub heard: Option<bool>,
    /// Whether the member answers, as far as this node can tell.
    #[serde(default)]
    pub answers: bool,
}

/// The name of a role. `serde` cannot read a field whose type is written as a reference.
type RoleName = &'static str;

fn known_role<'de, D: Deserializer<'de>>(from: D) -> Result<RoleName, D::Error> {
    let read = String::deserialize(from)?;
    let mut roles = ["voter", "learner"].into_iter();
    Ok(roles.find(|role| *role == read).unwrap_or("none"))
}

/// The sets of voters whose majorities decide.
#[derive(Clone, Debug)]
pub struct Voters {
    /// The log entry that created this configuration.
    pub index: u64,
    /// The current voters and, while the voters change, the previous ones.
    pub majorities: [BTreeSet<VoterId>; 2],
}

/// A node's knowledge of the group, in a form that is cheap to compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RosterStamp {
    /// The id of the group.
    pub group: GroupId,
    /// The number of earlier groups.
    pub era: u64,
    /// The voter id of this node's store.
    pub own_id: VoterId,
    /// Whether this node leads the group.
    pub leads: bool,
    index: u64,
}

impl Strong {
    /// Returns a value that changes with the voters, the namespaces and this node's role.
    pub fn roster_stamp(&self) -> Option<RosterStamp> {
        let roster = self.roster()?;
        let leads = roster.is_formed() && self.group().is_some_and(|group| group.standing().leads);
        Some(RosterStamp {
            group: roster.group,
            era: roster.era,
            own_id: self.voter(),
            leads,
            index: roster.index,
        })
    }

    /// Returns the nodes of the voters. Unlike [`voters`](Self::voters), this works on every member.
    pub fn voter_nodes(&self) -> BTreeMap<VoterId, NodeId> {
        let voters = self.roster().into_iter().flat_map(|roster| {
            roster
                .nodes
                .iter()
                .filter(|(id, _)| roster.voters.contains(id))
        });
        voters.map(|(id, node)| (*id, *node)).collect()
    }

    /// Returns the voters, if this node is a voter or learner.
    pub fn voters(&self) -> Option<Voters> {
        let config = self.group()?.log().config();
        Some(Voters {
            index: config.index,
            majorities: [config.voters.clone(), config.outgoing.clone()],
        })
    }

    /// Returns the status of the group as this node sees it.
    pub fn status(&self) -> StrongStatus {
        let roster = self.roster();
        let group = self.group();
        let id = roster.map(|roster| roster.group);
        let id = id.or_else(|| Some(group?.log().head.group));
        let standing = group.map(Group::standing);
        let leader = group.and_then(leader_of);
        let snapshot = group.map(|group| group.log().snapshot());
        StrongStatus {
            group: id.map(|id| id.to_string()),
            role: group.map_or("none", role),
            out: self.out().map(str::to_owned),
            aside: self.aside().map(str::to_owned),
            superseded: self.superseded().map(str::to_owned),
            majority: self.majority_answers(),
            no_majority: None,
            asleep: self.is_asleep(),
            leader: leader.map(|leader| leader.to_string()),
            term: standing.map_or(0, |standing| standing.term),
            applied: group.map_or(0, Group::applied),
            revision: group.map_or(0, |group| group.state().revision().0),
            log_bytes: group.map_or(0, |group| group.log().bytes()),
            snapshot_index: snapshot.map_or(0, |snapshot| snapshot.index),
            snapshot_bytes: snapshot.map_or(0, |snapshot| snapshot.bytes),
            members: self
                .present_group()
                .map_or_else(|| listed(self), |group| members(self, group)),
            namespaces: roster
                .into_iter()
                .flat_map(|roster| roster.namespaces.iter().cloned())
                .collect(),
        }
    }
}

fn role(group: &Group) -> &'static str {
    let log = group.log();
    role_of(&log.config().voters, log.head.me)
}

fn role_of(voters: &BTreeSet<VoterId>, id: VoterId) -> &'static str {
    if voters.contains(&id) {
        "voter"
    } else {
        "learner"
    }
}

fn members(strong: &Strong, group: &Group) -> Vec<GroupMember> {
    let config = group.log().config();
    let last = group.log().last();
    let leads = group.standing().leads;
    let member = |(id, matched, heard): (u64, u64, Heard)| {
        let node = config.nodes.get(&id)?;
        Some(GroupMember {
            node: node.to_string(),
            role: role_of(&config.voters, id),
            lag: leads.then(|| last.saturating_sub(matched)),
            heard: leads.then_some(heard == Heard::Lately || id == group.log().head.me),
            answers: strong.answers(id, *node),
        })
    };
    group.progress().filter_map(member).collect()
}

/// Returns the voters and learners that a node outside the group knows from the roster.
fn listed(strong: &Strong) -> Vec<GroupMember> {
    let Some(roster) = strong.roster() else {
        return Vec::new();
    };
    let member = |(id, node): (&VoterId, &NodeId)| GroupMember {
        node: node.to_string(),
        role: role_of(&roster.voters, *id),
        lag: None,
        heard: None,
        answers: strong.answers(*id, *node),
    };
    roster.nodes.iter().map(member).collect()
}
