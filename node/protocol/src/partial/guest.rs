//! The work of a guest: it asks a host for its excerpt, and drops the members that it no longer needs.

use core::time::Duration;
use std::collections::BTreeSet;

use meshwork_membership::{Member, NodeId, Time};
use meshwork_sync::Terms;
use meshwork_sync::internals::RecordHashes;

use super::excerpt::{ExcerptRequest, ListExcerpt, ListRule, version_of};
use super::host::SITES_MAX;
use crate::directory::{DirectoryFrame, RejectDirectory};
use crate::node::Node;

/// The state of a node with a partial list.
#[derive(Debug, Default)]
pub(super) struct GuestState {
    /// The administrator that was asked last, and that reports changes once it has answered.
    host: Option<NodeId>,
    /// Whether the last request has no answer yet.
    is_waiting: bool,
    asked_at: Option<Time>,
    ask_at: Option<Time>,
    prune_at: Option<Time>,
    /// The members that were not needed at the last pruning. A lookup may just have found them.
    unneeded: BTreeSet<NodeId>,
}

/// The least time between two requests. It is well above the limit of the hosts.
const ASKS_APART: Duration = Duration::from_millis(300);
/// The time after which the next administrator is asked.
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);
/// The same while the link to the host carries a backlog, or for a long answer.
const ANSWERED_SLOWLY: Duration = Duration::from_secs(15);
const PRUNED_EVERY: Duration = Duration::from_mins(2);

impl GuestState {
    /// Plans the first request, unless this has happened.
    pub(super) fn begin(&mut self, now: Time) {
        if self.prune_at.is_none() {
            self.prune_at = Some(now + PRUNED_EVERY);
            self.ask_soon(now);
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Time> {
        self.ask_at.into_iter().chain(self.prune_at).min()
    }

    pub(super) fn note_link(&mut self, now: Time, peer: NodeId) {
        if self.host.is_none_or(|host| host == peer) {
            self.host = None;
            self.ask_soon(now);
        }
    }

    pub(super) fn ask_soon(&mut self, now: Time) {
        let earliest = self.asked_at.map_or(now, |at| now.max(at + ASKS_APART));
        self.ask_at = Some(self.ask_at.map_or(earliest, |at| at.min(earliest)));
    }
}

impl Node {
    /// Sends the present knowledge of this node to an administrator, if this is due.
    pub(super) fn ask_host(&mut self, now: Time) {
        if self.partial.guest.ask_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        // Without a host, the next connection plans the request.
        self.partial.guest.host = self.next_host();
        let Some(host) = self.partial.guest.host else {
            return;
        };

        let request = ExcerptRequest {
            members: self.members().map(|it| (it.id, version_of(it))).collect(),
            records: RecordHashes::of(self.replication.policies()),
            sites: self.site_codes().take(SITES_MAX).cloned().collect(),
        };
        self.send_directory_frame(host, &DirectoryFrame::AskExcerpt(request));

        let guest = &mut self.partial.guest;
        let is_repeated = core::mem::replace(&mut guest.is_waiting, true);
        let patience = if is_repeated {
            ANSWERED_SLOWLY
        } else {
            ANSWERED_WITHIN
        };
        guest.asked_at = Some(now);
        guest.ask_at = Some(now + patience);
    }

    /// Returns the present host if it answers, or else the next connected administrator.
    fn next_host(&self) -> Option<NodeId> {
        let connected = self.links.connected_since(Terms::V7);
        let able = BTreeSet::from_iter(connected.filter(|id| self.grants_of(*id).is_none()));

        let guest = &self.partial.guest;
        let present = guest.host.filter(|it| able.contains(it));
        if present.is_some() && !guest.is_waiting {
            return present;
        }
        let later = able.iter().find(|id| Some(**id) > guest.host);
        later.or(able.first()).copied()
    }

    /// Handles the answer of an administrator.
    pub(crate) fn handle_excerpt(
        &mut self,
        now: Time,
        from: NodeId,
        excerpt: ListExcerpt,
    ) -> Result<(), RejectDirectory> {
        let is_cut = excerpt.is_cut;
        self.apply_excerpt(now, from, excerpt)?;
        if !is_cut {
            self.membership.complete_partial_list();
        }

        // A late answer shows that this host follows, too, but the last request is still open.
        let guest = &mut self.partial.guest;
        if guest.host == Some(from) {
            guest.is_waiting = false;
            guest.ask_at = None;
        }
        if is_cut {
            guest.ask_soon(now);
        }
        Ok(())
    }

    /// Handles the report of an administrator that the excerpt has changed.
    pub(crate) fn handle_excerpt_changed(&mut self, now: Time, from: NodeId) {
        // An earlier host repeats its report until this node has asked it again.
        if self.has_partial_list() && self.grants_of(from).is_none() {
            let guest = &mut self.partial.guest;
            guest.host = Some(from);
            guest.is_waiting = false;
            guest.ask_soon(now);
        }
    }

    /// Drops the members that only a past lookup or connection has needed, if this is due.
    pub(super) fn prune_list(&mut self, now: Time) {
        let prune_at = &mut self.partial.guest.prune_at;
        if prune_at.is_none_or(|at| at > now) {
            return;
        }
        *prune_at = Some(now + PRUNED_EVERY);

        let contacts = self.bucket_contacts(now);
        let sites = self.site_codes().cloned().collect();
        let rule = ListRule::new(self);
        let is_needed = |member: &Member| {
            rule.selects(member, self.me, &sites)
                || contacts.contains(&member.id)
                || self.links.is_up(member.id)
        };
        let unneeded = self.members().filter(|it| !is_needed(it));
        let unneeded = BTreeSet::from_iter(unneeded.map(|it| it.id));

        let before = core::mem::replace(&mut self.partial.guest.unneeded, unneeded.clone());
        for id in before.intersection(&unneeded) {
            self.drop_from_list(now, *id);
        }
    }
}
