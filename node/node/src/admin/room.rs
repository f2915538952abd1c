//! The report on the room of the members, and on the files that lack copies.

use std::cmp::Reverse;

use futures::future::join_all;
use meshwork_membership::NodeId;
use meshwork_protocol::internals::survey_tiers;
use meshwork_protocol::{MemberStatus, RoomOffer};
use serde::{Deserialize, Serialize};

use crate::copies::census::copy_totals;
use crate::mesh::Mesh;
use crate::transfer::figures::RoomUsage;

/// The space for the contents of files in a mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RoomReport {
    /// The members that can store contents for others: cold members, servers, and then the rest.
    pub members: Vec<MemberSpace>,
    /// The least number of files with fewer copies than they should have.
    pub short_files: u64,
    /// Sentences about missing room, each with the next step.
    pub problems: Vec<String>,
}

/// The space of one member for the contents of files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MemberSpace {
    /// The id of the member.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Whether it is marked as cold storage.
    pub cold: bool,
    /// Whether it is a server.
    pub server: bool,
    /// Whether it is down.
    pub away: bool,
    /// Whether it takes no further required copies.
    pub full: bool,
    /// Its figures. Absent if it was not asked, or has not answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<RoomUsage>,
}

/// Maximum number of members that one report asks, so that it keeps few links of a large mesh open.
const ASKED_MAX: usize = 16;

impl Mesh {
    /// Returns the used and the free room of the members; `None` if the node has stopped.
    ///
    /// This asks up to 16 connected members, and waits about a second for a silent one. A node that is
    /// limited or on battery neither asks nor is asked.
    pub async fn room(&self) -> Option<RoomReport> {
        let status = self.status().await?;
        let surveys = self.call(|node, clock| (node.survey_room(clock.now), survey_tiers(node)));
        let (mut survey, tiers) = surveys.await?;
        let name_of = |id: &NodeId| name_in(&status.members, *id);

        let is_cold = |offer: &RoomOffer| tiers.cold.contains_key(&offer.id);
        let is_server = |offer: &RoomOffer| survey.servers.contains(&offer.id);
        let rank = |it: &RoomOffer| Reverse((is_cold(it), is_server(it), it.id == self.id()));
        survey
            .offers
            .sort_by_cached_key(|it| (rank(it), name_of(&it.id)));

        let asked = survey.offers.iter().take(ASKED_MAX);
        let usages = join_all(asked.map(|it| self.usage_of(it.id, &status.members)));
        let mut usages = usages.await.into_iter();
        let members = survey.offers.iter().map(|offer| MemberSpace {
            id: offer.id.to_string(),
            name: name_of(&offer.id),
            cold: is_cold(offer),
            server: is_server(offer),
            away: offer.down_for.is_some(),
            full: offer.room.is_full,
            usage: usages.next().flatten(),
        });

        let totals = copy_totals(self).await.unwrap_or_default();
        let short_files = totals.short + totals.lost + totals.unknown;
        let mut report = RoomReport::of(members.collect(), short_files.max(status.files.short));
        if !tiers.cold.is_empty() && !tiers.older.is_empty() {
            let older = Vec::from_iter(tiers.older.iter().map(name_of)).join(", ");
            report.problems.push(format!(
                "the mesh uses its cold storage only when all members know it: upgrade {older}"
            ));
        }
        Some(report)
    }

    async fn usage_of(&self, member: NodeId, all: &[MemberStatus]) -> Option<RoomUsage> {
        if member == self.id() {
            return own_usage(self);
        }

        // A question would keep a link awake that saves a battery. A limited member stores no files for
        // others, and reports only on itself.
        let id = member.to_string();
        let mut ends = all.iter().filter(|it| it.me || it.id == id);
        if ends.any(|it| it.battery || it.rests || it.may.is_some()) {
            return None;
        }
        self.running.contents.as_ref()?.ask_for_usage(member).await
    }
}

impl RoomReport {
    /// Sums the members up, for a mesh that has this number of contents with too few copies.
    fn of(members: Vec<MemberSpace>, short_files: u64) -> Self {
        let names = |is_meant: fn(&MemberSpace) -> bool| {
            let meant = members.iter().filter(|it| is_meant(it));
            Vec::from_iter(meant.map(|it| it.name.as_str())).join(", ")
        };
        let full = names(|it| it.full);
        let sleeping = names(|it| it.cold && it.away);

        let files = match short_files {
            1 => "at least 1 file has".to_owned(),
            count => format!("at least {count} files have"),
        };
        let problem = if short_files == 0 {
            None
        } else if !sleeping.is_empty() {
            Some(format!(
                "{files} fewer copies than required until the cold storage is back: wake {sleeping}"
            ))
        } else if !full.is_empty() {
            Some(format!(
                "{files} fewer copies than required, and no room is left on {full}: add a machine with a large disk (`meshwork join --cold`), or raise `room` in settings.toml"
            ))
        } else {
            None
        };

        Self {
            members,
            short_files,
            problems: problem.into_iter().collect(),
        }
    }
}

/// Returns the use of this node's own room.
pub fn own_usage(mesh: &Mesh) -> Option<RoomUsage> {
    Some(mesh.running.contents.as_ref()?.figures().usage())
}

/// Whether a member is marked as cold storage.
pub async fn is_cold(mesh: &Mesh, member: NodeId) -> bool {
    let survey = mesh.call(|node, _| survey_tiers(node)).await;
    survey.is_some_and(|it| it.cold.contains_key(&member))
}

fn name_in(members: &[MemberStatus], id: NodeId) -> String {
    let id = id.to_string();
    let member = members.iter().find(|it| it.id == id);
    member.map_or(id, |it| it.name.clone())
}
