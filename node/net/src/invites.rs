//! Shares invites between members, so that any of them can accept a ticket.

use meshwork_base::admission::InviteRecord;
use meshwork_membership::NodeId;

use super::dialing::links;
use super::driver::NetDriver;
use super::link::LinkHandle;
use super::wire::{Kind, encode_invites};

impl NetDriver {
    /// Sends new invites: those of this node to all members, and those of other members to a few,
    /// because their issuer sends them as well.
    pub(super) fn on_invites(&self) {
        let (own, passed, trusted, open) = {
            let mut desired = self.shared.desired.lock();
            let own = std::mem::take(&mut desired.fresh_invites);
            let passed = std::mem::take(&mut desired.passed_invites);
            let trusted = std::mem::take(&mut desired.trusted);
            (own, passed, trusted, desired.open_invites())
        };
        let arrived = links(&self.peers).filter(|(peer, _)| trusted.contains(peer));
        arrived.for_each(|(_, link)| tell_invites(link, &open));
        if own.is_empty() && passed.is_empty() {
            return;
        }
        let mut links: Vec<_> = links(&self.peers)
            .filter(|(_, link)| link.peer.may_admit)
            .collect();
        for (_, link) in &links {
            tell_invites(link, &own);
        }
        for record in passed {
            // The selection differs for each invite and for each forwarding member, so that the
            // invite also reaches members without a connection to its issuer.
            let drawn = blake3::hash(&[&self.me.as_bytes()[..], record.id().as_bytes()].concat());
            let drawn = NodeId::from_bytes(*drawn.as_bytes());
            links.sort_by_key(|(peer, _)| peer.distance(&drawn));
            for (_, link) in links.iter().take(PASSED_TO) {
                tell_invites(link, std::slice::from_ref(&record));
            }
        }
    }
}

/// Sends invites to a member, so that it can accept tickets. A member that cannot admit others
/// receives none, because the contents of an invite are sufficient to join.
pub(super) fn tell_invites(link: &LinkHandle, records: &[InviteRecord]) {
    if link.peer.may_admit {
        for records in encode_invites(records) {
            link.pulse.tell(Kind::Invites, records);
        }
    }
}

/// Number of members to which an invite is forwarded. If each member does this, the invite reaches
/// 99 % of them.
const PASSED_TO: usize = 5;
