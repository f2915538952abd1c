//! The share of the keys that the running members hold, with advice for the operator.

use std::collections::BTreeMap;

use meshwork_dht::Partition;
use meshwork_membership::{Member, MemberRole, NodeId, State, Time};
use meshwork_sync::Level;
use serde::{Deserialize, Serialize};

use super::node::Node;

/// The replicas that are running, as one node sees them.
///
/// Keys are spread evenly over 4,096 partitions, so a share of the partitions is that of the keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Availability {
    /// Number of replicas of each key.
    pub replicas: usize,
    /// Number of running replicas of the keys that have the fewest.
    pub running_least: usize,
    /// Number of partitions without a running replica. Their keys cannot be read.
    pub partitions_without_replica: usize,
    /// Number of partitions with too few running replicas for a quorum, or with none.
    pub partitions_without_quorum: usize,
    /// The present members, by their ids.
    pub members: BTreeMap<String, MemberShare>,
    /// The problems that an operator should cure, the worst first.
    pub problems: Vec<ReplicaProblem>,
}

/// The role of a member, and the data that depend on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MemberShare {
    /// `server`, `member` or `ephemeral`.
    #[cfg_attr(feature = "schemas", schemars(with = "String"))]
    pub role: MemberRole,
    /// Number of partitions that would lose every replica if the member were removed.
    pub last_copies: usize,
    /// Number of further partitions of the member that have all other replicas on dead members.
    pub at_risk: usize,
    /// Whether the member was the only server, so that it may have writes that no other member has.
    #[serde(default)]
    pub was_sole_server: bool,
}

/// A problem of the placement, and its cure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ReplicaProblem {
    /// The problem and the next step, in words.
    pub text: String,
    /// The command for this step.
    pub command: String,
}

impl core::fmt::Display for ReplicaProblem {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{}: `{}`", self.text, self.command)
    }
}

impl Availability {
    /// Returns the share of the keys that some partitions hold, in percent, rounded up.
    #[must_use]
    pub const fn percent(partitions: usize) -> usize {
        (partitions * 100).div_ceil(Partition::COUNT)
    }
}

impl Node {
    pub fn availability(&self, now: Time) -> Availability {
        let share = |it: &Member| {
            (
                it.id,
                MemberShare {
                    role: it.meta.role(),
                    was_sole_server: self.last_copies.sole_servers.contains(&it.id),
                    ..MemberShare::default()
                },
            )
        };
        let mut shares: BTreeMap<NodeId, MemberShare> = self.present_members().map(share).collect();
        let mut stranded: BTreeMap<Partition, Vec<NodeId>> = BTreeMap::new();
        for (id, held) in &self.last_copies.holders {
            held.iter()
                .for_each(|at| stranded.entry(at).or_default().push(*id));
        }
        let placement = self.placement();
        let replicas = placement
            .nodes()
            .count()
            .min(self.replication.replication_factor());
        let mut found = Availability {
            replicas,
            running_least: replicas,
            ..Availability::default()
        };
        // Only the partitions of dead members can lack replicas, and most meshes have none.
        let dead = placement
            .nodes()
            .filter(|id| replicas == 1 || !self.is_running(*id));
        let affected = dead.fold(self.last_copies.partitions(), |all, id| {
            &all | placement.held_by(id)
        });
        for partition in affected {
            let holders = stranded
                .remove(&partition)
                .unwrap_or_else(|| self.holders_of(partition));
            let running = holders.iter().filter(|id| self.is_running(**id)).count();
            found.running_least = found.running_least.min(running);
            found.partitions_without_replica += usize::from(running == 0);
            found.partitions_without_quorum +=
                usize::from(running < Level::Quorum.needed(replicas));
            let is_last = |id: &&NodeId| running == 0 || running == 1 && self.is_running(**id);
            for id in holders.iter().filter(is_last) {
                let share = shares.entry(*id).or_default();
                match holders.len() {
                    1 => share.last_copies += 1,
                    _ => share.at_risk += 1,
                }
            }
        }
        let problems = [
            self.unreadable(&found, &shares)
                .or_else(|| self.servers_down()),
            self.overdue(now),
            self.roles_on_hold(),
            self.unguarded(),
            self.unlisted(),
        ];
        found.problems = problems.into_iter().flatten().collect();
        found.members = shares
            .into_iter()
            .map(|(id, it)| (id.to_string(), it))
            .collect();
        found
    }

    /// Returns the replicas of a partition, without this node if it waits for the data of dead ones.
    pub(super) fn holders_of(&self, partition: Partition) -> Vec<NodeId> {
        let mut replicas = self.placement().replicas(partition).to_vec();
        let is_alone = replicas
            .iter()
            .all(|id| *id == self.me || !self.is_running(*id));
        if is_alone && replicas.len() > 1 && !self.replication.is_whole(partition) {
            replicas.retain(|id| *id != self.me);
        }
        replicas
    }

    fn unreadable(
        &self,
        found: &Availability,
        shares: &BTreeMap<NodeId, MemberShare>,
    ) -> Option<ReplicaProblem> {
        let holds = |it: &&Member| {
            shares
                .get(&it.id)
                .is_some_and(|it| it.last_copies + it.at_risk > 0)
        };
        let holders = names(
            self.members()
                .filter(|it| it.state == State::Down)
                .filter(holds),
        )?;
        let percent = Availability::percent(found.partitions_without_replica);
        let (step, command) = match self.placement().servers().is_empty() {
            true => (
                "To keep all keys readable, mark a machine that stays on",
                "meshwork members role NODE server",
            ),
            false => ("On each of these machines, run", "meshwork up"),
        };
        let (filling, _) = self.replication.moving();
        let which = if filling > 0 {
            " that is known to be complete"
        } else {
            ""
        };
        Some(ReplicaProblem {
            text: format!(
                "{percent} % of the keys have no running replica{which}: they are on {holders}. {step}"
            ),
            command: command.into(),
        })
    }

    fn servers_down(&self) -> Option<ReplicaProblem> {
        let servers = self.placement().servers();
        let (servers, cause) = match servers.iter().any(|id| self.is_running(*id)) {
            true => (
                &self.last_copies.sole_servers,
                "The server that was the only one is down",
            ),
            false => (servers, "No server is running"),
        };
        let servers = servers.iter().filter_map(|id| self.member(*id));
        let down = names(servers.filter(|it| it.state == State::Down))?;
        Some(ReplicaProblem {
            text: format!(
                "{cause}, so reads may miss writes from a time when other members were off. On {down}, run"
            ),
            command: "meshwork up".into(),
        })
    }

    fn overdue(&self, now: Time) -> Option<ReplicaProblem> {
        let is_kept =
            |it: &&Member| self.membership.is_long_down(now, it.id) && self.must_keep(now, it.id);
        let kept = names(self.members().filter(is_kept))?;
        Some(ReplicaProblem {
            text: format!(
                "{kept}: down for days, and kept as a replica, because no other member may have some writes. For each machine that is lost for good, run"
            ),
            command: "meshwork members remove NODE".into(),
        })
    }

    fn unlisted(&self) -> Option<ReplicaProblem> {
        let waits = !self.membership.has_list() && self.others() > 0;
        let issuer = self
            .issuer()
            .filter(|id| waits && self.member(*id).is_none() && !self.is_removed(*id))?;
        let text = "This node shares no data yet, because it has reached only other new members. Start an older member. If all of them are lost for good, connect the new ones, and remove their issuer";
        Some(ReplicaProblem {
            text: text.into(),
            command: format!("meshwork members remove {issuer}"),
        })
    }

    fn unguarded(&self) -> Option<ReplicaProblem> {
        let earlier = names(self.without_roles())?;
        let text = format!(
            "The release on {earlier} gives all rights to limited or removed machines after their records were collected. Upgrade each of these machines, or remove it"
        );
        let command = "meshwork members remove NODE".into();
        let has_collected = self.replication.policies().has_collected_rights();
        has_collected.then_some(ReplicaProblem { text, command })
    }

    fn roles_on_hold(&self) -> Option<ReplicaProblem> {
        self.present_members()
            .find(|it| it.meta.role() == MemberRole::Server)?;
        let earlier = names(self.without_roles())?;
        Some(ReplicaProblem {
            text: format!(
                "Servers do not get the replicas first, because the release on {earlier} knows no roles. Upgrade each of these machines, or remove it"
            ),
            command: "meshwork members remove NODE".into(),
        })
    }
}

/// Lists the names of some members, or returns `None` if there are none.
pub(super) fn names<'a>(members: impl Iterator<Item = &'a Member>) -> Option<String> {
    let mut names: Vec<&str> = members.map(|member| member.meta.name.as_str()).collect();
    names.sort_unstable();
    let first = names.chunks(NAMED_MAX).next()?.join(", ");
    Some(match names.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    })
}

/// Maximum number of members that a problem names.
const NAMED_MAX: usize = 5;
