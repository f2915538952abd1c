//! The collection of the records of machines that are gone.
//!
//! **Invariant:** deleting a record never gives a machine more rights.
//!
//! * A machine without limits loses nothing but its enrolment.
//! * A machine with the limits of its ticket has a certificate that shows this. Such a certificate
//!   counts only together with a record ([`Policies::lacks_grants`]).
//! * Any other limited machine is removed.
//! * A removed machine moves to the [revocation lists](super::removed_members).

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::Hlc;
use meshwork_membership::NodeId;

use crate::key::Key;
use crate::message::admitted::{LET_IN_MAX, short, write};
use crate::message::policy::{Policy, is_own};
use crate::policy::removed_members::{LIST_RECORD, listed_in};
use crate::policy::rights::{MEMBER_RECORD, node_of, record_of};
use crate::policy::tenure::{HOUR_MS, Tenure};
use crate::policy::tokens::Right;
use crate::policy::{Administration, Policies};

/// The limits for the records of machines that are not in the member list.
#[derive(Clone, Copy, Debug)]
pub struct MemberRetention {
    /// Maximum number of issuers in a certificate chain.
    pub issuers_max: usize,
    /// Maximum number of machines that have not left. Those that ran longest ago go first.
    pub absent_max: usize,
    /// Maximum number of removed machines. At the limit, the older half moves to the revocation
    /// lists.
    pub removed_max: usize,
}

/// The record whose existence says that the mesh collects the grants of departed machines.
pub(super) const COLLECTS_GRANTS: &str = "meshwork.x.grants";

/// Time for the tombstone of an enrolment to reach all nodes. A node that misses it may bring the
/// record back, with the rights that the machine had before.
const TOMBSTONE_HOURS: u64 = 24;

/// Length up to which a node extends a list. The rest is room for concurrent additions.
const LIST_FILLED_MAX: usize = LET_IN_MAX - 200;

impl Policy {
    /// Whether this record of a member contains a tombstone that has had the time to spread.
    fn has_ended(&self, wall_ms: u64) -> bool {
        self.enrolment().is_some_and(|it| {
            it.tenure == Tenure::Ended && it.hour.abs_diff(wall_ms / HOUR_MS) > TOMBSTONE_HOURS
        })
    }

    /// Whether this record restricts a member in a way that its certificate does not show.
    fn overrides_certificate(&self) -> bool {
        let is_set = |field| self.said(field).is_some_and(|said| !said.is_empty());
        let is_restricted = match self.enrolment().and_then(|it| it.ticket_grants) {
            Some(at) => self.said_at(Self::GRANTS) != Some(at),
            None => is_set(Self::GRANTS) || is_set(Self::LET_IN),
        };
        is_restricted || self.said(Self::SHUT_OUT).is_some()
    }
}

impl Policies {
    /// Whether a machine that was admitted with limits must be refused, because its grants may have
    /// been collected.
    #[must_use]
    pub fn lacks_grants(&self, node: &NodeId) -> bool {
        self.namespaces.contains(COLLECTS_GRANTS) && !self.has_had_grants(node)
    }

    /// Whether a member has ever had grants, according to the records of this node.
    pub(crate) fn has_had_grants(&self, node: &NodeId) -> bool {
        let record = self.namespaces.records.get(&record_of(node));
        record.is_some_and(|record| record.said(Policy::GRANTS).is_some())
    }

    /// Whether the mesh collects records on which earlier releases rely to restrict a machine.
    #[must_use]
    pub fn has_collected_rights(&self) -> bool {
        self.namespaces.named(LIST_RECORD).next().is_some()
    }

    /// Whether a key may have a [forged](crate::forgery) version, also from a linked mesh.
    pub(crate) fn may_be_forged(&self, key: &Key) -> bool {
        self.keeps_all_tombstones(key.namespace()) || self.had_limited_writers(key)
    }

    /// Whether a limited member may ever have written a key. Grants that were replaced or collected
    /// are unknown, so they count for all keys.
    pub(crate) fn had_limited_writers(&self, key: &Key) -> bool {
        let may_have_written = |(name, record): (&str, &Policy)| {
            let (granted_at, node) = (
                record.said_at(Policy::GRANTS)?,
                node_of(&[MEMBER_RECORD, name].concat())?,
            );
            let is_of_ticket =
                record.enrolment().and_then(|it| it.ticket_grants) == Some(granted_at);
            Some(
                !is_of_ticket
                    || is_own(key.namespace())
                    || self.rights.allow(&node, Right::Write, key),
            )
        };
        self.has_collected_rights()
            || self
                .namespaces
                .named(MEMBER_RECORD)
                .any(|it| may_have_written(it) == Some(true))
    }

    /// Whether any issuer has lost the right to admit machines.
    #[must_use]
    pub fn has_revoked_issuers(&self) -> bool {
        !self.rights.doors.0.is_empty() || self.has_collected_rights()
    }

    /// Whether this record of a member is no longer stored.
    pub(super) fn is_collected(&self, name: &str, record: &Policy, wall_ms: u64) -> bool {
        let Some(node) = node_of(name) else {
            return false;
        };
        let is_guarded =
            record.said(Policy::GRANTS).is_none() || self.namespaces.contains(COLLECTS_GRANTS);
        self.rights.shut_out.is_revoked(&node)
            || (record.has_ended(wall_ms) && !record.overrides_certificate() && is_guarded)
    }

    /// Returns the present machines and the issuers in their chains.
    fn in_chains(&self, issuers_max: usize) -> BTreeSet<NodeId> {
        let mut level: Vec<NodeId> = self.enrolled().filter(|it| self.is_present(it)).collect();
        let mut found: BTreeSet<NodeId> = level.iter().copied().collect();
        for _ in 0..issuers_max {
            let issuers = level.iter().filter_map(|node| self.issuer_of(node));
            level = issuers.filter(|issuer| found.insert(*issuer)).collect();
        }
        found
    }
}

impl Administration<'_> {
    /// Ends the records that the mesh no longer needs. `listed` contains the members that have not
    /// left.
    ///
    /// Call this only on an administrator, and only if all members speak
    /// [`Terms::V4`](crate::Terms::V4): earlier releases would trust a machine without a record.
    pub fn end_member_records(&mut self, listed: &BTreeSet<NodeId>, retention: MemberRetention) {
        let all = self.policies.rights.enrolments.iter();
        let absent = all.filter(|(id, _)| self.policies.is_present(id) && !listed.contains(id));
        let absent = absent.map(|(node, it)| (it.hour, *node)).collect();
        for node in oldest(&absent, retention.absent_max) {
            self.note_departure(node);
        }
        let needed = self.policies.in_chains(retention.issuers_max);
        self.end_enrolments(&needed, listed);
        let removed = self.policies.shut_out_members();
        let removed: BTreeSet<(u64, NodeId)> = removed
            .filter(|node| !needed.contains(node))
            .map(|node| (self.policies.door_closed_ms(&node).unwrap_or(0), node))
            .collect();
        if removed.len() > retention.removed_max {
            self.revoke(oldest(&removed, retention.removed_max / 2));
        }
    }

    /// Adds removed members to the revocation lists. A member whose list is full keeps its record.
    fn revoke(&mut self, nodes: impl Iterator<Item = NodeId>) {
        let mut lists = BTreeMap::new();
        for id @ [first, ..] in nodes.map(|node| short(&node)) {
            let list = lists.entry(format!("{LIST_RECORD}{first}"));
            let list = list.or_insert_with_key(|name| listed_in(&self.policies.policy(name)));
            if list.len() < LIST_FILLED_MAX {
                list.insert(id);
            }
        }
        for (name, list) in lists {
            let record = Policy::saying(Policy::LET_IN, Hlc::default(), write(&list));
            self.policies.say(name, record, self.io);
        }
    }

    fn end_enrolments(&mut self, needed: &BTreeSet<NodeId>, listed: &BTreeSet<NodeId>) {
        let doors = self.policies.rights.doors.0.values();
        let vouched: BTreeSet<_> = doors.flat_map(|door| &door.let_in).copied().collect();
        for (node, enrolment) in self.policies.rights.enrolments.clone() {
            let has_ended = enrolment.tenure == Tenure::Ended;
            if needed.contains(&node) {
                if has_ended {
                    self.set_tenure(node, Tenure::Departed);
                }
                continue;
            }
            let record = self.policies.policy(&record_of(&node));
            let has_grants = record.said(Policy::GRANTS).is_some();
            if has_grants && !self.policies.is_shut_out(&node) {
                let marker = Policy::saying(Policy::GRANTS, Hlc::default(), Vec::new());
                self.policies.say(COLLECTS_GRANTS.into(), marker, self.io);
            }
            if !has_ended {
                self.set_tenure(node, Tenure::Ended);
            }
            // The key of a revoked issuer could sign a certificate without limits for a machine on
            // its list.
            let must_stay_out =
                record.overrides_certificate() || (has_grants && vouched.contains(&short(&node)));
            if must_stay_out && record.has_ended(self.wall_ms()) && !listed.contains(&node) {
                self.shut_out(node);
            }
        }
    }

    /// Deletes the records that have ended from this node, except those of the `listed` members.
    pub fn collect_member_records(&mut self, listed: &BTreeSet<NodeId>) {
        let (policies, wall_ms) = (&self.policies, self.wall_ms());
        let all = policies.namespaces.named("");
        let ended = all.filter(|(name, record)| policies.is_collected(name, record, wall_ms));
        let ended: BTreeSet<NodeId> = ended.filter_map(|(name, _)| node_of(name)).collect();
        for node in ended.difference(listed) {
            self.policies.forget_record(&record_of(node), self.io);
            self.policies.rights.forget(node);
        }
    }
}

/// Returns all machines except the `kept` latest ones.
fn oldest(by_time: &BTreeSet<(u64, NodeId)>, kept: usize) -> impl Iterator<Item = NodeId> {
    by_time.iter().rev().skip(kept).map(|(_, node)| *node)
}
