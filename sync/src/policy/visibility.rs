//! Decides which members and records a member with a partial list may know.
//!
//! Administrators belong to the operator, and are no secret. Limited members that share no key belong
//! to different customers, and so do the settings, tokens and erasures of their keys.

use std::collections::BTreeSet;

use meshwork_crdt::Hlc;
use meshwork_membership::NodeId;

use crate::key::{Prefix, is_own};
use crate::message::policy::Policy;
use crate::policy::Policies;
use crate::policy::erasures::ERASURE_RECORD;
use crate::policy::namespaces::{
    LINK_RECORD, OWNER_RECORD, QUOTA_RECORD, SCHEMA_RECORD, handover_in,
};
use crate::policy::quotas::rule_in;
use crate::policy::tickets::TICKET_RECORD;
use crate::policy::tokens::{Grant, Right, SETTLED, TOKEN_RECORD, TokenRecord, is_token};
use crate::records;

/// The part of a record that a member with a partial list gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Visibility {
    Whole,
    /// The record is empty now. Only a member that has an earlier state needs it.
    IfKnown,
    /// Only the fact that an id has lost its rights, although its certificate says otherwise.
    Revocation,
    Hidden,
}

/// A member with a partial list.
pub(super) struct Viewer<'a> {
    policies: &'a Policies,
    id: NodeId,
    grants: &'a [Grant],
    /// The homes of the owners of its projects, whose erasure includes these projects.
    owners: BTreeSet<String>,
    /// The records of the tickets that it serves as a gateway, and of the tokens behind them.
    ticket_records: BTreeSet<String>,
}

/// Whether a member has a partial list.
#[must_use]
pub fn has_partial_list(policies: &Policies, node: &NodeId) -> bool {
    let grants = policies.grants_of(node);
    grants.is_some_and(|it| it.contains(&Grant::PARTIAL_LIST))
}

/// Returns the members with a partial list.
pub fn partial_members(policies: &Policies) -> impl Iterator<Item = NodeId> {
    let limited = policies.rights.limited.iter();
    limited.filter_map(|(id, grants)| grants.contains(&Grant::PARTIAL_LIST).then_some(*id))
}

/// Whether the `viewer` may learn of another member.
#[must_use]
pub fn may_know(policies: &Policies, viewer: &NodeId, other: &NodeId) -> bool {
    let (Some(own), Some(others)) = (policies.grants_of(viewer), policies.grants_of(other)) else {
        return true;
    };
    viewer == other || !own.contains(&Grant::PARTIAL_LIST) || share_keys(own, others)
}

/// Returns the digest of the erasures that a member has to carry out.
#[must_use]
pub fn erasures_for(policies: &Policies, node: NodeId) -> u64 {
    if !has_partial_list(policies, &node) {
        return policies.erasures().digest();
    }
    let viewer = Viewer::new(policies, node);
    policies.erasures().digest_of(|it| viewer.is_erased_by(it))
}

/// Whether one member may write a key that the other may read.
fn share_keys(one: &[Grant], other: &[Grant]) -> bool {
    let gives = |writer: &[Grant], reader: &[Grant]| {
        let mut written = writer.iter().filter(|it| it.means(Right::Write));
        written.any(|written| match &written.within {
            // All gateways write here, but each only its own register.
            Some(keys) if is_own(&keys.namespace) && keys.name == SETTLED.as_bytes() => false,
            Some(keys) => reader.iter().any(|it| it.touches(keys)),
            None => reader.iter().any(|it| it.means(Right::Read)),
        })
    };
    gives(one, other) || gives(other, one)
}

impl<'a> Viewer<'a> {
    pub(super) fn new(policies: &'a Policies, id: NodeId) -> Self {
        let mut viewer = Self {
            policies,
            id,
            grants: policies.grants_of(&id).unwrap_or_default(),
            owners: BTreeSet::new(),
            ticket_records: BTreeSet::new(),
        };

        let handovers = policies.namespaces.named(OWNER_RECORD);
        let handovers = handovers.filter_map(|(_, record)| handover_in(OWNER_RECORD, record));
        let own = handovers.filter(|(project, _)| viewer.touches(project));
        viewer.owners = own.map(|(_, home)| home).collect();

        let tickets = viewer.grants.iter().filter_map(served_ticket);
        viewer.ticket_records = tickets
            .flat_map(|it| ticket_records(policies, it))
            .collect();
        viewer
    }

    /// Judges the record of a member that is not in the viewer's list.
    pub(super) fn member_visibility(&self, node: &NodeId, record: &Policy) -> Visibility {
        let rights = &self.policies.rights;
        let is_limited = rights.are_limited(node);
        if is_limited && may_know(self.policies, &self.id, node) {
            return Visibility::Whole;
        }

        // A certificate from a ticket with limits counts only together with a record.
        let enrolment = rights.enrolments.get(node);
        let needs_record = enrolment.is_some_and(|it| it.ticket_grants.is_some());
        let is_revoked =
            is_limited || rights.doors.0.contains_key(node) || rights.shut_out.contain(node);

        match (is_revoked, needs_record) {
            (true, true) => Visibility::Hidden,
            (true, false) => Visibility::Revocation,
            (false, true) => Visibility::Whole,
            (false, false) if record.said(Policy::MESH_KEY).is_some() => Visibility::Whole,
            (false, false) => Visibility::Hidden,
        }
    }

    /// Judges any record that belongs to no member.
    pub(super) fn visibility(&self, name: &str, record: &Policy) -> Visibility {
        let is_shown = if self.ticket_records.contains(name) {
            Some(true)
        } else if name.starts_with(TICKET_RECORD) || name.starts_with(LINK_RECORD) {
            Some(false)
        } else if is_token(name) {
            record.token().map(|it| self.serves(&it))
        } else if name.starts_with(ERASURE_RECORD) {
            Some(erased_path(record).is_some_and(|it| self.is_erased_by(it)))
        } else if name.starts_with(OWNER_RECORD) {
            handover_in(name, record).map(|(project, _)| self.touches(&project))
        } else if name.starts_with(QUOTA_RECORD) {
            rule_in(record).map(|it| self.touches(fixed_part(&it.pattern, '{')))
        } else if name.starts_with(SCHEMA_RECORD) {
            let pattern = record.said(Policy::SCHEMA).and_then(first_text);
            pattern.map(|it| self.touches(fixed_part(it, '*')))
        } else {
            Some(is_own(name) || self.touches(&format!("{name}/")))
        };

        match is_shown {
            Some(true) => Visibility::Whole,
            Some(false) => Visibility::Hidden,
            None => Visibility::IfKnown,
        }
    }

    /// Whether a token names only keys that concern the viewer, or belongs to the operator.
    fn serves(&self, token: &TokenRecord) -> bool {
        let mut prefixes = token.grants.iter().flat_map(|it| &it.within);
        prefixes.all(|keys| self.grants.iter().any(|it| it.touches(keys)))
    }

    pub(super) fn is_erased_by(&self, path: &str) -> bool {
        self.touches(path) || self.owners.contains(path)
    }

    /// Whether the viewer may read any key that begins with this text.
    fn touches(&self, begin: &str) -> bool {
        let (namespace, name) = begin.split_once('/').unwrap_or((begin, ""));
        let keys = Prefix {
            namespace: namespace.to_owned(),
            name: name.into(),
        };
        self.grants.iter().any(|it| it.touches(&keys))
    }
}

/// Returns a record that takes all rights from a member, and says nothing else about it.
pub(super) fn revocation_of(record: &Policy) -> Policy {
    let is_kept = |field| [Policy::LET_IN, Policy::SHUT_OUT].contains(&field);
    let mut revocation = record.clone().filtered(is_kept);

    // With the earliest time, these grants give way to the true ones.
    let no_grants = records::encode(&Vec::<Grant>::new());
    revocation.merge(Policy::saying(Policy::GRANTS, Hlc::default(), no_grants));
    revocation
}

/// Returns the id of the ticket whose leaves a gateway serves with this grant.
fn served_ticket(grant: &Grant) -> Option<&str> {
    let area = grant.within.as_ref().filter(|it| is_own(&it.namespace))?;
    let area = str::from_utf8(&area.name).ok()?;
    area.strip_prefix("site/")?.strip_suffix('/')
}

/// Returns the names of the records that decide whether a ticket is valid. It ends with the token
/// that has created it, which a note names.
fn ticket_records(policies: &Policies, ticket: &str) -> impl Iterator<Item = String> + use<> {
    let note = format!("{TICKET_RECORD}by-{ticket}");
    let terms = policies.namespaces.records.get(&note);
    let token = terms.and_then(|it| first_text(it.said(Policy::TICKET)?));
    let token = token.map(|id| format!("{TOKEN_RECORD}{id}"));

    [format!("{TICKET_RECORD}{ticket}"), note]
        .into_iter()
        .chain(token)
}

fn erased_path(record: &Policy) -> Option<&str> {
    let (_state, path) = record.said(Policy::ERASURE)?.split_first()?;
    str::from_utf8(path).ok()
}

/// Returns the text with which the definition of a schema or the note of a ticket begins.
fn first_text(encoded: &[u8]) -> Option<&str> {
    let (text, _rest) = postcard::take_from_bytes(encoded).ok()?;
    Some(text)
}

fn fixed_part(pattern: &str, placeholder: char) -> &str {
    pattern.split(placeholder).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grants(words: &str) -> Vec<Grant> {
        let grant = |word: &str| {
            let (right, keys) = word.split_once(':').unwrap();
            Grant {
                right: if right == "w" {
                    Right::Write
                } else {
                    Right::Read
                },
                within: keys.parse().ok(),
            }
        };
        let partial = [Grant::PARTIAL_LIST];
        words.split(' ').map(grant).chain(partial).collect()
    }

    #[test]
    fn members_share_keys_only_if_one_writes_what_the_other_reads() {
        for (one, other, share) in [
            ("w:shops/1/", "w:shops/1/", true),
            ("w:shops/1/till/", "r:shops/1/", true),
            ("w:shops/1/", "r:*", true),
            ("w:*", "r:firmware/", true),
            ("w:shops/1/", "w:shops/2/", false),
            ("w:shops/1/ r:firmware/", "w:shops/2/ r:firmware/", false),
            (
                "w:meshwork.fleet/settled/",
                "w:meshwork.fleet/settled/",
                false,
            ),
        ] {
            assert_eq!(
                share_keys(&grants(one), &grants(other)),
                share,
                "{one} {other}"
            );
            assert_eq!(
                share_keys(&grants(other), &grants(one)),
                share,
                "{other} {one}"
            );
        }
    }
}
