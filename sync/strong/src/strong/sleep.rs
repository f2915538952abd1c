//! An idle group sleeps: its voters exchange no messages until there is a reason.
//!
//! Source: "Hibernate region", an RFC of TiKV (2019). Where we differ: the leader asks the other
//! voters first, the membership protocol stands in for the heartbeats, and a client that has been
//! idle wakes all voters together with its request, so that they replace a lost leader as soon as
//! if they had been awake.
//!
//! # The protocol
//!
//! 1. The leader has had no request for three election timeouts. No session is open, every voter
//!    has confirmed the whole log, and no change of the voters, snapshot or write is in progress.
//!    It then sends [`SleepMessage::Offer`] to the other voters instead of further heartbeats.
//! 2. A voter accepts the offer if it follows this leader in this term, has applied the same last
//!    entry, and has itself had no reason to wake for half of that time. It stops its ticks, so
//!    that it does not ask for an election, and sends [`SleepMessage::Accept`]. Otherwise it sends
//!    [`SleepMessage::Wake`].
//! 3. The group sleeps as soon as all have accepted. If one refuses, or does not answer within half
//!    an election timeout, the leader continues with a heartbeat, which wakes the others, and makes
//!    the next offer three election timeouts later.
//! 4. These are reasons to wake: a request to the group at any node; a connection to a voter that
//!    is lost or made; a voter that the membership protocol suspects; a due change of the voters;
//!    and every Raft message that is not an answer. The leader then sends heartbeats. Any other
//!    node sends [`SleepMessage::Wake`] to all voters. A client outside the group does this with
//!    its first request after a pause.
//! 5. A voter that wakes waits for the leader for a whole election timeout, and a leader waits as
//!    long for a majority, as if no time had passed since the last heartbeat.
//!
//! Leader and followers judge by the same rule whether the membership protocol *vouches* for all
//! voters: each is connected, not suspected, and runs a release that knows these messages. A voter
//! that has been down for a minute, and that no other member can replace, does not keep the others
//! awake. Its return does.
//!
//! Connected learners sleep like voters, but only the leader watches them. A learner cannot ask for
//! votes, so it sends [`SleepMessage::Wake`] while it is awake without a leader.
//!
//! # Why this is safe
//!
//! * **Raft** is safe for any speed of the clocks. A voter whose ticks have stopped is a voter with
//!   a slow clock.
//! * **Reads** never rely on a lease. A leader that wakes answers a read only after a round of
//!   heartbeats that began after the read arrived. If the others have elected another leader while
//!   it slept, they do not answer this round.
//! * **Sessions and locks** have deadlines, which only an awake leader enforces. A group with an
//!   open session does not sleep, and a command that opens one wakes the group.
//! * **No voter sleeps while another one is awake for long.** An awake leader sends heartbeats, and
//!   an awake follower without a leader asks for votes at least every second election timeout. Both
//!   wake every voter that they reach. A lost, late or repeated message can only delay this: a late
//!   offer is refused because of the reason to wake that came before it.
//! * **A lost leader** is replaced as fast as before for every node that makes a request, because
//!   the request starts the election timeout of all voters at once. Without a request, the group
//!   wakes when the connections to the leader end or a member suspects it.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use meshwork_membership::planted::{Bug, planted};
use meshwork_membership::{NodeId, Time};

use super::Strong;
use crate::group::Group;
use crate::leader::Asker;
use crate::message::{Ask, Message, Query, SleepMessage, SleepOffer};
use crate::records::{GroupId, VoterId};

/// What a node knows about the sleep of the group.
#[derive(Debug, Default)]
pub(super) struct Sleep {
    /// When this node last had a reason to wake the group.
    stirred: Option<Time>,
    /// The offer of this leader that some voters have not accepted yet.
    open: Option<OpenOffer>,
    /// The members that the membership protocol suspects or considers down.
    suspects: BTreeSet<NodeId>,
    /// When the voter of this node last woke for a reason of its own or of another node.
    woke: Option<Time>,
    /// Stale reads that wait for the first message of the leader after that, so that their age is
    /// low.
    held: VecDeque<(Asker, Query)>,
}

#[derive(Debug)]
struct OpenOffer {
    offer: SleepOffer,
    waits_for: BTreeSet<NodeId>,
    until: Time,
}

/// Whether a voter prevents the group from sleeping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attendance {
    /// The membership protocol vouches for the voter.
    Vouched,
    /// The voter has been down for long, and cannot be replaced. Also an unconnected learner.
    Absent,
    /// The voter may have failed a moment ago, or does not know these messages.
    Unsure,
}

/// Number of election timeouts without a request after which the group falls asleep.
const QUIET_FOR: u32 = 3;

/// Maximum number of stale reads that wait for the group to wake. Further ones are answered at
/// once.
const HELD_MAX: usize = 1_024;

impl Strong {
    /// Sets the members that the membership protocol suspects or considers down.
    ///
    /// A sleeping group wakes if one of its voters is among them for the first time.
    pub fn handle_suspects(&mut self, now: Time, suspects: BTreeSet<NodeId>) {
        let new = &suspects - &self.sleep.suspects;
        self.sleep.suspects = suspects;
        if new.iter().any(|node| self.watches(*node)) {
            self.rouse(now);
            self.touched = Some(now);
        }
    }

    /// Wakes the group if one of its voters has connected or disconnected.
    pub(super) fn link_changed(&mut self, now: Time, peer: NodeId) {
        self.sleep.held.retain(|((node, _), _)| *node != peer);
        if self.watches(peer) {
            self.rouse(now);
        }
    }

    /// Returns whether a node is another voter, or a learner that this node leads.
    fn watches(&self, node: NodeId) -> bool {
        let mut others = self.group().into_iter().flat_map(Group::watched);
        others.any(|(_, other)| other == Some(node))
    }

    /// Wakes the group, if it may be asleep.
    pub(super) fn rouse(&mut self, now: Time) {
        let was_quiet = self.is_quiet(now, self.quiet_time() / 2);
        let may_sleep = self.group().map_or(was_quiet, Group::is_asleep);
        self.woken(now);
        if may_sleep && !self.group().is_some_and(|group| group.standing().leads) {
            self.call_voters();
        }
    }

    /// Continues the ticks of the local voter. If it leads, its heartbeat wakes the others.
    fn woken(&mut self, now: Time) {
        self.sleep.stirred = Some(now);
        self.sleep.open = None;
        if self.group().is_some_and(Group::is_asleep) {
            self.sleep.woke = Some(now);
            self.guarded(|group| group.wake(now));
        }
    }

    /// Sends a call to wake to all voters. A leader that fails also calls its learners.
    pub(super) fn call_voters(&mut self) {
        let Some(roster) = &self.roster else {
            return;
        };
        let leads = self.group().is_some_and(|group| group.standing().leads);
        let called = |(id, node)| (leads || roster.voters.contains(id)).then_some(node);
        let voters = roster.nodes.iter().filter_map(called);
        let (of, voters) = (roster.group, voters.copied().collect::<BTreeSet<_>>());
        for node in voters {
            self.send(node, &Message::Sleep(of, SleepMessage::Wake));
        }
    }

    /// Records that the group has work, so that it does not fall asleep for a while.
    pub(super) const fn stir(&mut self, now: Time) {
        self.sleep.stirred = Some(now);
    }

    fn quiet_time(&self) -> Duration {
        self.setup.config.election_timeout * QUIET_FOR
    }

    /// Returns whether this node has had no reason to wake the group for this time.
    fn is_quiet(&self, now: Time, time: Duration) -> bool {
        let stirred = self.sleep.stirred;
        stirred.is_none_or(|stirred| now.since(stirred) >= time)
    }

    /// Offers the other voters to sleep, if this node leads and the group is idle. A voter that the
    /// group has removed sleeps alone.
    pub(super) fn fall_asleep(&mut self, now: Time) {
        if self.is_quiet(now, self.quiet_time() * 2) && self.is_removed() {
            return self.stop_ticks();
        }
        let is_unled = |group: &Group| group.is_learner() && group.standing().leader.is_none();
        if self.present_group().is_some_and(is_unled)
            && self.is_quiet(now, self.setup.config.election_timeout)
        {
            self.woken(now);
            return self.call_voters();
        }
        let Some(group) = self.group().filter(|group| self.may_sleep(now, group)) else {
            return;
        };
        let of = group.log().head.group;
        let offer = SleepOffer {
            term: group.standing().term,
            index: group.applied(),
        };
        let vouched = self.attendance(now, group).into_iter();
        let vouched = vouched.filter(|(_, is)| *is == Attendance::Vouched);
        let nodes = &group.log().config().nodes;
        let waits_for = vouched.filter_map(|(id, _)| nodes.get(&id).copied());
        let waits_for: BTreeSet<NodeId> = waits_for.collect();
        for node in &waits_for {
            self.send(*node, &Message::Sleep(of, SleepMessage::Offer(offer)));
        }
        self.sleep.open = (!waits_for.is_empty()).then(|| OpenOffer {
            offer,
            waits_for,
            until: now + self.patience(),
        });
        self.leader.fall_asleep();
        self.stop_ticks();
    }

    fn stop_ticks(&mut self) {
        if let Some(group) = self.participation.group_mut() {
            group.fall_asleep();
        }
    }

    /// Returns whether the group has removed the voter of this node, according to a later roster.
    /// The voter has no leader then, and would ask for votes for ever.
    fn is_removed(&self) -> bool {
        let (Some(group), Some(roster)) = (self.group(), &self.roster) else {
            return false;
        };
        let head = group.log().head;
        group.standing().leader.is_none()
            && roster.group == head.group
            && roster.index > group.applied()
            && !roster.nodes.contains_key(&head.me)
    }

    fn may_sleep(&self, now: Time, group: &Group) -> bool {
        let is_followed = |(id, attendance)| match attendance {
            Attendance::Vouched => group.is_followed_by(id),
            Attendance::Absent => true,
            Attendance::Unsure => false,
        };
        self.is_quiet(now, self.quiet_time())
            && !group.is_asleep()
            && self.leader.leads(group)
            && self.leader.is_idle()
            && group.is_settled()
            && group.state().sessions().next().is_none()
            && self.attendance(now, group).into_iter().all(is_followed)
            && !self.growth.is_due(now, group)
    }

    /// Returns whether this voter accepts the offer of the leader.
    fn accepts(&self, now: Time, from: NodeId, group: &Group, offer: SleepOffer) -> bool {
        let standing = group.standing();
        let follows = !standing.leads && crate::leader::leader_of(group) == Some(from);
        let agrees = (standing.term, group.applied()) == (offer.term, offer.index);
        let others = self.attendance(now, group);
        follows
            && agrees
            && self.is_quiet(now, self.quiet_time() / 2)
            && group.is_settled()
            && (group.is_learner() || others.iter().all(|(_, is)| *is != Attendance::Unsure))
    }

    /// Returns the attendance of the watched members.
    fn attendance(&self, now: Time, group: &Group) -> Vec<(VoterId, Attendance)> {
        let judge = move |(id, node): (VoterId, Option<NodeId>)| {
            let linked = node.filter(|node| self.connected.contains(node));
            let vouched = |node: NodeId| !self.sleep.suspects.contains(&node);
            let attendance = match linked {
                Some(node) if vouched(node) => Attendance::Vouched,
                None if group.log().config().learners.contains(&id) => Attendance::Absent,
                None if self.growth.has_given_up(now, group, id) => Attendance::Absent,
                Some(_) | None => Attendance::Unsure,
            };
            (id, attendance)
        };
        group.watched().map(judge).collect()
    }

    /// Handles a message about the sleep of the group.
    pub(super) fn hear_of_sleep(
        &mut self,
        now: Time,
        from: NodeId,
        (of, message): (GroupId, SleepMessage),
    ) {
        let Some(group) = self.group().filter(|group| group.log().head.group == of) else {
            return;
        };
        match message {
            SleepMessage::Offer(offer) if self.accepts(now, from, group, offer) => {
                self.stop_ticks();
                self.send(from, &Message::Sleep(of, SleepMessage::Accept(offer)));
            }
            SleepMessage::Offer(_) => {
                self.send(from, &Message::Sleep(of, SleepMessage::Wake));
            }
            SleepMessage::Accept(offer) => {
                if let Some(open) = self.sleep.open.as_mut().filter(|open| open.offer == offer) {
                    open.waits_for.remove(&from);
                }
                self.sleep.open.take_if(|open| open.waits_for.is_empty());
            }
            SleepMessage::Wake => self.woken(now),
        }
    }

    /// Passes a request to the voter or learner on this node, and wakes the group.
    pub(super) fn ask_here(&mut self, now: Time, asker: Asker, ask: Ask) {
        if ask.polls_revision() {
            // A voter that is cut off from the leader would report an old revision for ever.
            if self.group().and_then(crate::leader::leader_of).is_none() {
                return self.leader.refuse(asker);
            }
        // Planted bug: a sleeping leader answers a read from its state.
        } else if !planted(Bug::StrongReadAsleep) || !matches!(ask, Ask::Read(_)) {
            self.rouse(now);
        }
        let is_held = self.is_waking(now) && self.sleep.held.len() < HELD_MAX;
        if is_held && let Ask::Stale(query) = ask {
            self.sleep.held.push_back((asker, query));
            return;
        }
        match self.participation.group() {
            Some(group) => self.leader.ask(now, group, asker, ask),
            None => self.leader.refuse(asker),
        }
    }

    /// Returns whether the voter of this node has woken a moment ago, and does not know yet whether
    /// its state is current.
    fn is_waking(&self, now: Time) -> bool {
        let (Some(group), Some(woke)) = (self.group(), self.sleep.woke) else {
            return false;
        };
        group.current(now) < Some(woke) && now < woke + self.patience()
    }

    /// The time for which voters wait for each other before and after the sleep.
    fn patience(&self) -> Duration {
        let voters = self.group().into_iter().flat_map(Group::watched);
        let trips = voters.filter_map(|(_, node)| Some(self.client.flows.of(&node?).round_trip));
        self.setup.config.election_timeout / 2 + trips.max().unwrap_or_default()
    }

    /// Answers the stale reads that have waited for the leader, as soon as the state is current or
    /// the wait was in vain.
    pub(super) fn answer_held(&mut self, now: Time) {
        if self.is_waking(now) {
            return;
        }
        let group = self.participation.group();
        while let Some((asker, query)) = self.sleep.held.pop_front() {
            match group {
                Some(group) => self.leader.ask(now, group, asker, Ask::Stale(query)),
                None => self.leader.refuse(asker),
            }
        }
    }

    /// Ends an offer that some voters have not accepted in time.
    pub(super) fn end_offer(&mut self, now: Time) {
        let open = self.sleep.open.as_ref();
        if open.is_some_and(|open| open.until <= now) {
            self.woken(now);
        }
    }

    /// Returns when an offer ends, or when stale reads must be answered.
    pub(super) fn look_after_sleep(&self) -> Option<Time> {
        let Sleep {
            open, woke, held, ..
        } = &self.sleep;
        let open = open.as_ref().map(|open| open.until);
        let woke = woke.filter(|_| !held.is_empty());
        let held = woke.map(|woke| woke + self.patience());
        open.into_iter().chain(held).min()
    }

    /// Returns whether the group sleeps, as far as this node knows.
    pub(crate) fn is_asleep(&self) -> bool {
        self.sleep.open.is_none() && self.group().is_some_and(Group::is_asleep)
    }
}
