//! The members that are cold storage for the contents of files.
//!
//! A tier is independent of the role, so it moves no keys, and older releases ignore it.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::{Member, Meta, NodeId};
use meshwork_sync::{MemberTier, Terms};

use super::clock::Clock;
use super::node::Node;
use super::servers::SetRole;

/// The cold members of a mesh, as one node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TierSurvey {
    /// The names of the members that are marked as cold.
    pub cold: BTreeMap<NodeId, String>,
    /// The members that run a release without tiers. The mesh places contents as that release does
    /// until they are upgraded.
    pub older: BTreeSet<NodeId>,
    /// Whether some member runs a release that counts no file in a synced folder as a copy.
    pub ignores_folders: bool,
}

/// The field of a member's metadata, and its value for a cold member.
const TIER: &str = "tier";
const COLD: &str = "cold";

/// Assigns a tier to a member, which takes it on as soon as it hears of this.
///
/// # Errors
/// [`SetRole`]. Nothing has changed then.
pub fn set_tier(
    node: &mut Node,
    clock: Clock,
    id: NodeId,
    tier: MemberTier,
) -> Result<(), SetRole> {
    node.check_assignable(id)?;
    if tier == MemberTier::Cold {
        node.check_storage(id)?;
    }

    node.replication
        .administer()
        .assign_tier(clock.wall_ms, id, tier)?;
    node.after(clock.now);
    Ok(())
}

/// Returns the cold members, and the members that keep the mesh from using them.
#[must_use]
pub fn survey_tiers(node: &Node) -> TierSurvey {
    let mut survey = TierSurvey::default();
    for member in node.present_members().filter(|it| !node.is_removed(it.id)) {
        if node.is_cold(member) {
            survey.cold.insert(member.id, member.meta.name.clone());
        }
        if member.meta.protocol() < Some(Terms::V7) {
            survey.older.insert(member.id);
        }
        survey.ignores_folders |= member.meta.protocol() < Some(Terms::V8);
    }
    survey
}

impl Node {
    /// Returns the zones of the cold members, once all members know tiers.
    pub(super) fn cold_zones(&self) -> BTreeSet<String> {
        let survey = survey_tiers(self);
        if !survey.older.is_empty() {
            return BTreeSet::new();
        }

        let members = self.present_members();
        let cold = members.filter(|it| survey.cold.contains_key(&it.id));
        super::zones::zones_of(cold)
    }

    /// A limited member publishes its metadata itself, so its word must not attract contents.
    fn is_cold(&self, member: &Member) -> bool {
        tier_of(&member.meta) == MemberTier::Cold && self.grants_of(member.id).is_none()
    }
}

/// Returns the tier that a member publishes.
#[must_use]
pub fn tier_of(meta: &Meta) -> MemberTier {
    match meta.field(TIER) {
        Some(COLD) => MemberTier::Cold,
        Some(_) | None => MemberTier::Ordinary,
    }
}

/// Publishes a tier in the metadata of this node.
///
/// # Panics
/// Never: the words contain no separator of fields.
pub fn publish_tier(meta: &mut Meta, tier: MemberTier) {
    let word = if tier == MemberTier::Cold { COLD } else { "" };
    meta.set_field(TIER, word).expect("letters");
}
