//! The work of a host: it answers its guests, and tells them when their excerpts have changed.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::{NodeId, Time};
use meshwork_sync::internals::{concerns_member, take_changed_records};

use super::excerpt::{ExcerptRequest, ExcerptScope, ListRule};
use crate::directory::{DirectoryFrame, RejectDirectory};
use crate::node::Node;

/// The guests that follow this node, and the changes that they have not been told about.
#[derive(Debug, Default)]
pub(super) struct HostState {
    guests: BTreeMap<NodeId, FollowingGuest>,
    changed_members: BTreeSet<NodeId>,
    changed_records: BTreeSet<String>,
    tell_at: Option<Time>,
}

#[derive(Debug)]
struct FollowingGuest {
    scope: ExcerptScope,
    asked_at: Time,
    /// Whether its excerpt has changed. The guest is told repeatedly until it asks.
    is_outdated: bool,
}

/// The time for which changes are collected.
const GATHERED_FOR: Duration = Duration::from_millis(200);
const TOLD_EVERY: Duration = Duration::from_secs(5);
/// The least time between two requests of a guest, each of which costs a pass over the list.
const ASKS_APART: Duration = Duration::from_millis(100);
/// Maximum number of hashes of prefixes in a request, and their maximum length.
pub(super) const SITES_MAX: usize = 1_024;
const SITE_BYTES_MAX: usize = 8;

impl HostState {
    pub(super) const fn poll_timeout(&self) -> Option<Time> {
        self.tell_at
    }

    pub(super) fn forget(&mut self, guest: NodeId) {
        self.guests.remove(&guest);
    }

    pub(super) fn note_member(&mut self, now: Time, id: NodeId) {
        if !self.guests.is_empty() {
            self.changed_members.insert(id);
            self.tell_by(now + GATHERED_FOR);
        }
    }

    fn tell_by(&mut self, at: Time) {
        self.tell_at = Some(self.tell_at.map_or(at, |planned| planned.min(at)));
    }
}

impl Node {
    /// Answers the request of a guest, which follows this node from now on.
    pub(crate) fn answer_guest(
        &mut self,
        now: Time,
        guest: NodeId,
        request: ExcerptRequest,
    ) -> Result<(), RejectDirectory> {
        let sites = &request.sites;
        if sites.len() > SITES_MAX || sites.iter().any(|it| it.len() > SITE_BYTES_MAX) {
            return Err(RejectDirectory::Malformed);
        }
        let has_whole_list = self.membership.has_list() && !self.is_limited();
        if !has_whole_list || !self.partial.members.contains(&guest) {
            return Err(RejectDirectory::NotAllowed);
        }
        let known = self.partial.host.guests.get(&guest);
        if known.is_some_and(|it| now < it.asked_at + ASKS_APART) {
            return Err(RejectDirectory::TooSoon);
        }

        let (excerpt, scope) = self.excerpt_for(guest, request);
        self.send_directory_frame(guest, &DirectoryFrame::Excerpt(excerpt));

        let following = FollowingGuest {
            scope,
            asked_at: now,
            is_outdated: false,
        };
        self.partial.host.guests.insert(guest, following);
        Ok(())
    }

    /// Collects the records that have changed.
    pub(crate) fn note_changed_records(&mut self, now: Time) {
        let changed = take_changed_records(self.replication.administer());
        let host = &mut self.partial.host;

        if !changed.is_empty() && !host.guests.is_empty() {
            host.changed_records.extend(changed);
            host.tell_by(now + GATHERED_FOR);
        }
    }

    /// Tells the guests whose excerpts have changed, if this is due.
    pub(super) fn tell_guests(&mut self, now: Time) {
        let host = &mut self.partial.host;
        if host.tell_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let members = core::mem::take(&mut host.changed_members);
        let records = core::mem::take(&mut host.changed_records);

        for guest in self.outdated_guests(&members, &records) {
            let host = &mut self.partial.host;
            host.guests
                .entry(guest)
                .and_modify(|it| it.is_outdated = true);
            host.tell_by(now + TOLD_EVERY);
            self.send_directory_frame(guest, &DirectoryFrame::ExcerptChanged);
        }
    }

    /// Looks only at the changes, because a new excerpt for each guest would cost N² steps.
    fn outdated_guests(
        &self,
        members: &BTreeSet<NodeId>,
        records: &BTreeSet<String>,
    ) -> Vec<NodeId> {
        let rule = ListRule::new(self);
        let policies = self.replication.policies();
        let entries = Vec::from_iter(members.iter().filter_map(|id| self.member(*id)));

        let is_outdated = |(id, guest): &(&NodeId, &FollowingGuest)| {
            let scope = &guest.scope;
            let mut others = entries.iter().filter(|it| it.id != **id);

            guest.is_outdated
                || !scope.members.is_disjoint(members)
                || others.any(|it| rule.selects(it, **id, &scope.sites))
                || !records.is_empty() && concerns_member(policies, records, **id, &scope.records)
        };
        let guests = self.partial.host.guests.iter();
        let present = guests.filter(|(id, _)| self.partial.members.contains(id));
        present.filter(is_outdated).map(|(id, _)| *id).collect()
    }
}
