//! Limits the messages to members with which this node keeps no connection.
//!
//! Each such message costs a dial. All members hear the same gossip, so if each of them contacted
//! the subject of a claim, the failure of many members would cost N² dials. The neighbours of a
//! member therefore pass claims on to it, and other nodes probe it only at a low rate.

use core::time::Duration;

use crate::{Membership, NodeId, Time};

/// Time after a message for which the connection to its sender is presumed to be open.
const OPEN_FOR: Duration = Duration::from_secs(10);

/// Minimum time between two dials for the probes and suspicions of other members.
const DIALS_APART: Duration = Duration::from_secs(30);

impl Membership {
    /// Handles a member that the transport has failed to reach for several seconds, although it
    /// reaches others.
    ///
    /// This counts as a failed probe. If many members of a large mesh fail at once, their few
    /// neighbours would need minutes to probe all of them.
    pub fn handle_unanswered(&mut self, now: Time, peer: NodeId) {
        self.clocks.now = now;
        if let Some(member) = self.member(peer) {
            self.accuse(now, peer, member.incarnation);
        }
    }

    /// Whether a message to a member needs no additional connection.
    pub(crate) fn is_linked(&self, id: NodeId) -> bool {
        let heard = self.table.get(id).and_then(|it| it.dealings()?.heard);
        self.near.as_ref().is_none_or(|near| near.contains(&id))
            || heard.is_some_and(|at| at + OPEN_FOR > self.clocks.now)
    }

    /// Whether this node may probe a member on behalf of others. If the probe needs a dial, it
    /// counts towards the rate limit.
    pub(crate) fn permit_probe(&mut self, id: NodeId) -> bool {
        if self.is_linked(id) {
            return true;
        }
        let now = self.clocks.now;
        self.far_probe.take_if(|(_, at)| *at + DIALS_APART <= now);
        self.far_probe.get_or_insert((id, now)).0 == id
    }

    /// Passes a claim of a peer on to its subject, unless this would need a dial.
    pub(crate) fn charge_if_linked(&mut self, now: Time, id: NodeId) {
        if self.is_linked(id) {
            self.charge(now, id);
        }
    }
}
