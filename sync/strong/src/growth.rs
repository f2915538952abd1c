//! The choice of the voters.
//!
//! The leader lets the group grow to three or five voters, and replaces voters that are lost. It
//! spreads the voters as evenly over the zones as the reachable members allow. The other members
//! that may vote stay learners, so that the group can be recovered from their copies.
//!
//! The member list only suggests changes. The group commits one change at a time: a new node
//! follows as a learner, and becomes a voter when it has caught up. No voter is removed before its
//! replacement votes, unless the voter asks to leave.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_membership::{NodeId, Time};

use super::change::{Step, VotersChange};
use super::group::{Group, Heard};
use super::records::VoterId;

/// A member that may vote, as the leader sees it.
///
/// Members are identified by the replica id of their store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Able {
    /// The node of the member.
    pub node: NodeId,
    /// Whether the member is available.
    pub condition: MemberCondition,
}

/// The availability of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberCondition {
    /// The member is reachable and can vote.
    Up,
    /// The member has been down since this time.
    Down(Time),
    /// The member should no longer vote, because it leaves the mesh or was configured not to vote.
    Retired,
}

/// Decides about the next change of the voters.
#[derive(Debug, Default)]
pub(crate) struct Growth {
    able: BTreeMap<VoterId, Able>,
    pub(crate) zones: BTreeMap<NodeId, String>,
    /// The voters that bid for the leadership, each with the term of its bid.
    pub(crate) bids: BTreeMap<NodeId, u64>,
    /// The connected members of release 0.2.0, with which a group with learners never sleeps.
    pub(crate) older: BTreeSet<NodeId>,
    /// The earliest time at which this leader accepts another bid.
    next_bid_at: Time,
    /// When this leader checks the voters again.
    look: Time,
}

/// Pause after an accepted bid. The group takes no writes during a transfer, which may fail.
const BID_PAUSE: Duration = Duration::from_secs(30);

/// Time after which a voter that is down is replaced. Most voters return sooner, and each
/// replacement costs a copy of the whole state.
const REPLACE_AFTER: Duration = Duration::from_mins(1);

/// Interval between two checks. A change that was not committed in the meantime is proposed again.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Maximum number of entries that a learner may lack when it becomes a voter.
const CAUGHT_UP: u64 = 64;

/// Maximum number of learners that wait for no vote. The leader sends every entry to each of them.
const SPARES_MAX: usize = 16;

impl Growth {
    pub(crate) fn set_able(&mut self, able: BTreeMap<VoterId, Able>) {
        self.able = able;
    }

    /// Returns the next change, if one is due and none is in progress.
    ///
    /// `cannot_read` contains the nodes with a release that cannot read the state of a recovered
    /// group.
    pub(crate) fn next(&mut self, now: Time, group: &Group) -> Option<VotersChange> {
        self.look = now + LOOK_EVERY;
        self.next_change(now, group)
    }

    fn next_change(&self, now: Time, group: &Group) -> Option<VotersChange> {
        let able = self.voting_as(group);
        let zone = |id: &VoterId| self.zones.get(&able.get(id)?.node);
        let wanted = wanted(&able, now, group, &zone);
        let mut learners = spares(group, &able, &wanted);
        if able.values().any(|it| self.older.contains(&it.node)) {
            learners.retain(|it| group.log().config().learners.contains(it));
        }
        work_out(group, &able, &wanted, learners)
    }

    /// Returns a voter that is much nearer to a majority than this leader, and ready to lead.
    fn bidder(&self, now: Time, group: &Group) -> Option<VoterId> {
        let standing = group.standing();
        if !standing.leads || now < self.next_bid_at {
            return None;
        }
        group.other_voters().find_map(|(id, node)| {
            let bids = self.bids.get(&node?) == Some(&standing.term) && self.stays(node?);
            (bids && has_caught_up(group, id)).then_some(id)
        })
    }

    /// Returns such a voter, to which the caller transfers the leadership.
    pub(crate) fn accept_bid(&mut self, now: Time, group: &Group) -> Option<VoterId> {
        let bidder = self.bidder(now, group)?;
        self.next_bid_at = now + BID_PAUSE;
        Some(bidder)
    }

    /// Returns whether this leader should change the voters or transfer the leadership.
    pub(crate) fn is_due(&self, now: Time, group: &Group) -> bool {
        let change = self.next_change(now, group);
        change.is_some() || self.successor(group).is_some() || self.bidder(now, group).is_some()
    }

    /// Returns whether a voter has been down for so long that the group replaces it, if any other
    /// member can vote.
    pub(crate) fn has_given_up(&self, now: Time, group: &Group, id: VoterId) -> bool {
        let able = self.voting_as(group);
        match able.get(&id).map(|able| able.condition) {
            Some(MemberCondition::Down(since)) => now.since(since) > REPLACE_AFTER,
            Some(MemberCondition::Up | MemberCondition::Retired) => false,
            None => true,
        }
    }

    /// Returns when to call [`Growth::next`] again, if this node is the leader and the group is
    /// awake.
    pub(crate) fn poll_timeout(&self, group: &Group) -> Option<Time> {
        (group.standing().leads && !group.is_asleep()).then_some(self.look)
    }

    /// Returns the members by voter id.
    ///
    /// The voter id is the replica id of the store. A node that has resumed older records is an
    /// exception: it votes with its earlier id, and must not get a second vote.
    fn voting_as(&self, group: &Group) -> BTreeMap<VoterId, Able> {
        let (me, nodes) = (group.log().head.me, &group.log().config().nodes);
        let votes_as = |id: VoterId, node: NodeId| {
            let mut others = nodes.iter().filter(|(_, at)| **at == node);
            let older = others.find(|(other, _)| **other == me || hears(group, **other));
            let older = older.filter(|_| !nodes.contains_key(&id));
            older.map_or(id, |(older, _)| *older)
        };
        let able = self.able.iter();
        able.map(|(id, able)| (votes_as(*id, able.node), *able))
            .collect()
    }

    /// Returns whether a node is a member that may vote, whether or not it is reachable.
    pub(crate) fn stays(&self, node: NodeId) -> bool {
        let stays = |able: &Able| able.node == node && able.condition != MemberCondition::Retired;
        self.able.values().any(stays)
    }

    /// Returns whether a member has the store of this voter.
    pub(crate) fn knows(&self, id: VoterId) -> bool {
        self.able.contains_key(&id)
    }

    /// Returns whether no other member that can vote is reachable.
    pub(crate) fn is_alone(&self, me: NodeId) -> bool {
        let up = |able: &Able| able.node != me && able.condition == MemberCondition::Up;
        !self.able.values().any(up)
    }

    /// Returns the voter that should take over the leadership, if this node leads and should no
    /// longer vote.
    pub(crate) fn successor(&self, group: &Group) -> Option<VoterId> {
        let me = group.log().head.me;
        let able = self.voting_as(group);
        let condition = |id: &VoterId| able.get(id).map(|able| able.condition);
        if !group.standing().leads || condition(&me) != Some(MemberCondition::Retired) {
            return None;
        }

        let is_settled = group.log().config().outgoing.is_empty();
        group.best_successor(|id, _| is_settled && condition(&id) == Some(MemberCondition::Up))
    }
}

fn work_out(
    group: &Group,
    able: &BTreeMap<VoterId, Able>,
    wanted: &BTreeSet<VoterId>,
    mut learners: BTreeSet<VoterId>,
) -> Option<VotersChange> {
    let config = group.log().config();
    if !config.outgoing.is_empty() {
        return None;
    }
    let node = |id: &VoterId| able.get(id).map(|able| able.node);
    let missing: Vec<VoterId> = wanted.difference(&config.voters).copied().collect();

    learners.extend(&missing);
    let new = learners.difference(&config.learners);
    let new = new.filter_map(|id| Some(Step::Learner(*id, node(id)?)));
    let idle = config
        .learners
        .difference(&learners)
        .map(|id| Step::Remove(*id));
    let steps: Vec<Step> = new.chain(idle).collect();
    if !steps.is_empty() {
        return Some(VotersChange { steps });
    }
    if !missing.iter().all(|id| has_caught_up(group, *id)) {
        return None;
    }
    let come = missing
        .iter()
        .filter_map(|id| Some(Step::Voter(*id, *config.nodes.get(id)?)));
    let go = config.voters.difference(wanted).map(|id| Step::Remove(*id));
    let steps: Vec<Step> = come.chain(go).collect();
    (!steps.is_empty()).then_some(VotersChange { steps })
}

/// Returns the members that should keep a copy without a vote. A learner that is down stays, unless
/// a running member needs its place.
fn spares(
    group: &Group,
    able: &BTreeMap<VoterId, Able>,
    wanted: &BTreeSet<VoterId>,
) -> BTreeSet<VoterId> {
    let config = group.log().config();
    let rank = |id: &VoterId| {
        let is_new = !config.learners.contains(id);
        let is_down = match able.get(id).map(|it| it.condition) {
            Some(MemberCondition::Up) => false,
            Some(MemberCondition::Down(_)) if !is_new => true,
            // A leader that has just started may not know the members yet.
            None if !group.knows_by().is_zero() => true,
            Some(MemberCondition::Down(_) | MemberCondition::Retired) | None => return None,
        };
        Some((is_down, is_new, *id))
    };
    let all = able.keys().chain(&config.learners);
    let others = all.filter(|id| !wanted.contains(id) && !config.voters.contains(id));
    let ranked: BTreeSet<_> = others.filter_map(rank).collect();
    ranked.iter().take(SPARES_MAX).map(|(.., id)| *id).collect()
}

/// Returns the members that should vote: the present voters that are available, and replacements
/// for the others.
fn wanted<Z: Eq>(
    able: &BTreeMap<VoterId, Able>,
    now: Time,
    group: &Group,
    zone: &impl Fn(&VoterId) -> Z,
) -> BTreeSet<VoterId> {
    let me = group.log().head.me;
    let voters = &group.log().config().voters;
    let condition = |id: &VoterId| able.get(id).map(|able| able.condition);
    let is_up = |id: &VoterId| condition(id) == Some(MemberCondition::Up);
    let spare = able
        .keys()
        .copied()
        .filter(|id| is_up(id) && !voters.contains(id));
    let in_zone_of = |id: &VoterId, among: &BTreeSet<VoterId>| {
        among.iter().filter(|other| zone(other) == zone(id)).count()
    };
    let next_spare = |wanted: &BTreeSet<VoterId>| {
        let unused = spare.clone().filter(|id| !wanted.contains(id));
        unused.min_by_key(|id| in_zone_of(id, wanted))
    };
    let mut wanted = voters.clone();
    let lost = |id: &&VoterId| match condition(id) {
        Some(MemberCondition::Down(since)) => {
            now.since(since) > REPLACE_AFTER && !hears(group, **id)
        }
        // The node has another store, or is no longer a member.
        None => !hears(group, **id),
        Some(MemberCondition::Up | MemberCondition::Retired) => false,
    };
    // At most a minority of the voters can count as lost. If more seem to be lost, this leader
    // itself is cut off.
    let lost = voters
        .iter()
        .filter(lost)
        .take(voters.len().saturating_sub(1) / 2);
    for id in lost {
        wanted.remove(id);
        wanted.insert(next_spare(&wanted).unwrap_or(*id));
    }
    let retired = voters
        .iter()
        .filter(|id| condition(id) == Some(MemberCondition::Retired));
    for id in retired {
        wanted.remove(id);
        wanted.extend(next_spare(&wanted));
        // A leader transfers the leadership before it stops voting.
        if *id == me || wanted.is_empty() {
            wanted.insert(*id);
        }
    }
    let all = wanted.len() + spare.clone().filter(|id| !wanted.contains(id)).count();
    let target = [5, 3, 1].into_iter().find(|size| *size <= all).unwrap_or(1);
    for _ in wanted.len()..target {
        wanted.extend(next_spare(&wanted));
    }
    // A vote moves only while no other change is due, which a slow learner would hold up.
    let followers = voters.iter().filter(|id| **id != me);
    if wanted == *voters
        && let Some(to) = next_spare(voters)
        && let Some(from) = followers.max_by_key(|id| (in_zone_of(id, voters), !is_up(id)))
        && in_zone_of(from, voters) > in_zone_of(&to, voters) + 1
    {
        wanted.remove(from);
        wanted.insert(to);
    }
    wanted
}

fn hears(group: &Group, id: VoterId) -> bool {
    group
        .progress()
        .any(|(other, _, heard)| other == id && heard == Heard::Lately)
}

fn has_caught_up(group: &Group, id: VoterId) -> bool {
    let last = group.log().last();
    let mut all = group.progress();
    all.any(|(other, matched, heard)| {
        other == id && heard == Heard::Lately && matched > 0 && matched + CAUGHT_UP >= last
    })
}
