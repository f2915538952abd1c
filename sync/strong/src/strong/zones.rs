//! The strong group across zones: the place of its leader, and the copy that outlasts a site.

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork_membership::NodeId;

use super::Strong;
use crate::leader::leader_of;

#[doc(hidden)]
impl Strong {
    /// Sets the zones of the members and their [bids](Self::bid), before [`Self::handle_members`].
    pub fn set_zones(&mut self, zones: BTreeMap<NodeId, String>, bids: BTreeMap<NodeId, u64>) {
        (self.growth.zones, self.growth.bids) = (zones, bids);
    }

    /// Returns the present term if this voter should take over from a leader in a distant zone.
    ///
    /// That is so if a majority is much nearer to this voter than the leader is. Each majority of
    /// the leader includes a voter of that majority, so it is distant, and the leadership does not
    /// move back.
    pub fn bid(&self, distance: impl Fn(NodeId) -> Option<Duration>) -> Option<u64> {
        let (group, zones) = (self.group()?, &self.growth.zones);
        let voters = &group.log().config().voters;
        let leader = leader_of(group).filter(|it| zones.get(it) != zones.get(&self.setup.me))?;
        let near = distance(leader)?.checked_sub(SAME_SITE)? / NEARER;
        let others = group.other_voters().filter_map(|(_, node)| node);
        let others = others.filter(|it| self.connected.contains(it));
        let nearby = others.filter_map(distance).filter(|it| *it < near).count();
        (voters.contains(&self.voter()) && nearby >= voters.len() / 2)
            .then_some(group.standing().term)
    }

    /// Returns the term and index of the last log entry, if too many voters were removed for a
    /// majority. The voter with the greatest pair has the newest copy.
    pub fn stranded_at(&self) -> Option<(u64, u64)> {
        let log = self.group()?.log();
        self.dead_group.filter(|dead| *dead == log.head.group)?;
        Some((raft::Storage::term(log, log.last()).ok()?, log.last()))
    }
}

/// Round trips up to this length are not worth an election.
const SAME_SITE: Duration = Duration::from_millis(20);
/// The factor by which a majority must be nearer than the leader. Jitter must not move the leader.
const NEARER: u32 = 4;
