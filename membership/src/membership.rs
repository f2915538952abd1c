//! The state machine: its state, its commands, and the dispatch of its inputs.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use core::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::claims::Via;
use crate::coordinate::Vivaldi;
use crate::exchange::Joining;
use crate::expiry::Tombstone;
use crate::gossip::GossipQueue;
use crate::message::{Claim, DecodeMessage, INCARNATION_MAX, Message, Purpose};
use crate::meta::InvalidMeta;
use crate::myself::{Described, Rivals};
use crate::planted::{Bug, planted};
use crate::probing::{Probe, Reached};
use crate::questions::{Awaited, Questions};
use crate::ring::Ring;
use crate::sparing::Round;
use crate::table::{Step, Table};
use crate::timing::{SHORTEST, Timing};
use crate::{
    Config, Coordinate, Counters, Event, Member, Meta, NodeId, Output, Spared, State, Time,
};

/// One node's view of the mesh, as a state machine.
///
/// The documentation of the crate explains how to drive it.
#[derive(Debug)]
pub struct Membership {
    pub(crate) me: Member,
    pub(crate) config: Config,
    pub(crate) timing: Timing,
    pub(crate) rng: ChaCha8Rng,
    pub(crate) table: Table,
    pub(crate) expired: BTreeMap<NodeId, Tombstone>,
    /// Dead members that stay although the list of gone members is full.
    pub(crate) pinned: BTreeSet<NodeId>,
    pub(crate) ring: Ring,
    /// The members that this node probes and sends news to, or `None` for all.
    pub(crate) near: Option<BTreeSet<NodeId>>,
    /// The member that was last dialled for a probe on behalf of others, and the time of the dial.
    pub(crate) far_probe: Option<(NodeId, Time)>,
    pub(crate) spared: Spared,
    pub(crate) round: Round,
    pub(crate) gossip: GossipQueue,
    pub(crate) probe: Option<Probe>,
    pub(crate) questions: Questions,
    pub(crate) reached: Reached,
    pub(crate) vivaldi: Vivaldi,
    pub(crate) described: Described,
    pub(crate) sequence: u64,
    pub(crate) dead_cursor: NodeId,
    pub(crate) joining: Joining,
    pub(crate) sponsors: BTreeSet<NodeId>,
    /// See [`Membership::set_limited`].
    pub(crate) limited: BTreeSet<NodeId>,
    /// See [`Membership::set_partial`].
    pub(crate) partial: BTreeSet<NodeId>,
    pub(crate) dismissed: bool,
    /// Until this time after a start, the node catches up with events that it has missed.
    pub(crate) catches_up_until: Time,
    /// Until this time, the node accepts from its issuers which members were removed before it
    /// joined. Parts of their lists may arrive late.
    pub(crate) learns_until: Time,
    pub(crate) rivals: Rivals,
    pub(crate) refute_after: Time,
    pub(crate) accused_at: Option<u64>,
    pub(crate) greeted: Option<Time>,
    pub(crate) returned: Option<Time>,
    pub(crate) digest_wait: Duration,
    pub(crate) clocks: Clocks,
    pub(crate) counters: Counters,
    pub(crate) unsaved: BTreeSet<NodeId>,
    pub(crate) outputs: VecDeque<Output>,
}

/// The time of the next action of each type.
#[derive(Debug)]
pub(crate) struct Clocks {
    /// The time of the latest input.
    pub(crate) now: Time,
    pub(crate) probe: Time,
    pub(crate) repeat: Option<Time>,
    pub(crate) indirect: Option<Time>,
    pub(crate) gossip: Option<Time>,
    pub(crate) push_pull: Time,
    pub(crate) dead_probe: Time,
    pub(crate) save: Option<Time>,
}

impl Clocks {
    /// Spreads the first actions over their periods. Otherwise, nodes that start together would
    /// stay synchronized.
    fn new(config: &Config, now: Time, rng: &mut ChaCha8Rng) -> Self {
        let mut within = |period: Duration| {
            let micros = u64::try_from(period.as_micros()).unwrap_or(u64::MAX);
            now + Duration::from_micros(rng.random_range(0..=micros))
        };
        Self {
            now,
            probe: within(config.probe_period),
            push_pull: within(config.push_pull_period),
            dead_probe: within(config.dead_probe_period),
            repeat: None,
            indirect: None,
            gossip: None,
            save: None,
        }
    }
}

impl Membership {
    /// Creates a node that does not know any other member yet.
    ///
    /// `incarnation_floor` is one more than the incarnation that was
    /// [`Remembered`](crate::Remembered) for this node's own id, or 0 without such an entry. A
    /// lower incarnation than in an earlier run costs one round trip. `seed` should be different
    /// for each node and each start.
    ///
    /// # Errors
    /// [`InvalidMeta`] if `meta` exceeds a limit of [`Meta`].
    pub fn new(
        id: NodeId,
        meta: Meta,
        incarnation_floor: u64,
        config: Config,
        seed: u64,
        now: Time,
    ) -> Result<Self, InvalidMeta> {
        meta.check()?;
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let incarnation = incarnation_floor.min(INCARNATION_MAX);
        let mut core = Self {
            described: Described {
                hash: meta.hash(),
                since: incarnation,
            },
            me: Member {
                id,
                incarnation,
                state: State::Alive,
                meta,
                since: now,
            },
            timing: Timing::new(&config),
            clocks: Clocks::new(&config, now, &mut rng),
            table: Table::default(),
            expired: BTreeMap::new(),
            pinned: BTreeSet::new(),
            ring: Ring::default(),
            near: None,
            far_probe: None,
            spared: Spared::default(),
            round: Round::default(),
            gossip: GossipQueue::default(),
            probe: None,
            questions: Questions::default(),
            reached: Reached::default(),
            vivaldi: Vivaldi::default(),
            returned: None,
            digest_wait: config.push_pull_period,
            // The number is random, so that a late ack from an earlier run matches no ping. It is
            // small, because each ping contains it.
            sequence: u64::from(rng.random::<u16>()),
            dead_cursor: NodeId::from_bytes(rng.random()),
            joining: Joining::default(),
            sponsors: BTreeSet::new(),
            limited: BTreeSet::new(),
            partial: BTreeSet::new(),
            dismissed: false,
            catches_up_until: Time::ZERO,
            learns_until: Time::ZERO,
            rivals: Rivals::default(),
            refute_after: now,
            accused_at: None,
            greeted: None,
            counters: Counters::default(),
            unsaved: BTreeSet::new(),
            outputs: VecDeque::new(),
            config,
            rng,
        };
        core.announce_me(now);
        Ok(core)
    }

    /// Changes the metadata of this node.
    ///
    /// All members learn about the change by gossip.
    ///
    /// # Errors
    /// [`InvalidMeta`] if `meta` exceeds a limit of [`Meta`]. Nothing has changed in this case.
    pub fn set_meta(&mut self, now: Time, meta: Meta) -> Result<(), InvalidMeta> {
        meta.check()?;
        if self.me.meta != meta {
            self.me.meta = meta;
            self.me.incarnation = self.me.incarnation.saturating_add(1);
            self.described = Described {
                hash: self.me.meta.hash(),
                since: self.me.incarnation,
            };
            self.announce_me(now);
        }
        Ok(())
    }

    /// Leaves the mesh.
    ///
    /// This node informs up to [`Config::leave_direct_max`] members directly, and the others by
    /// gossip.
    ///
    /// The driver should continue for about a second, and then stop. The node can return only with
    /// a new core.
    pub fn leave(&mut self, now: Time) {
        if self.me.state == State::Left {
            return;
        }
        self.me.state = State::Left;
        self.me.since = now;
        self.me.incarnation = self.me.incarnation.saturating_add(1);
        self.probe = None;
        self.clocks.indirect = None;
        self.clocks.repeat = None;
        self.joining.give_up();
        self.announce_me(now);
        let message = Message {
            purpose: Purpose::Gossip,
            claims: vec![self.full_claim_about_me()],
        };
        for to in self.pick(self.config.leave_direct_max, self.me.id) {
            self.send(to, &message);
        }
    }

    /// Handles a message from another member.
    ///
    /// `from` must be the sender that the transport has authenticated, because a member's claims
    /// about itself count for more than claims of others.
    ///
    /// # Errors
    /// [`RejectMessage`] if the message is refused. Nothing has changed in this case. The driver
    /// should count the refusal and continue.
    pub fn handle_message(
        &mut self,
        now: Time,
        from: NodeId,
        bytes: &[u8],
    ) -> Result<(), RejectMessage> {
        let Message {
            purpose,
            mut claims,
        } = Message::decode(bytes)?;
        if from == self.me.id {
            return Err(RejectMessage::FromMyself);
        }
        if self.is_removed(from) {
            self.charge(now, from);
            return Err(RejectMessage::Removed);
        }
        self.admit(now, from, &purpose)?;
        let via = via(&purpose);
        self.clocks.now = now;
        if let Some(record) = self.table.get_mut(from) {
            record.dealings_mut().heard = Some(now);
        }
        if self.has_partial_list() {
            // The sender may run an earlier release, or may not have heard of the partial list.
            claims.retain(|claim| claim.id == from || claim.id == self.me.id);
        }
        let before = self.table.sum();
        let repeats = self.timing.retransmits(self.size());
        for claim in claims {
            self.gossip.heard(&claim, repeats);
            self.handle_claim(now, from, claim, via);
        }
        self.greet(now, from);
        if before != self.table.sum() {
            self.unsettle(now, self.settles_within(via));
        }
        self.handle_purpose(now, from, purpose);
        self.use_waking(now);
        Ok(())
    }

    fn handle_purpose(&mut self, now: Time, from: NodeId, purpose: Purpose) {
        match purpose {
            Purpose::Ping { sequence } => self.answer_ping(from, sequence),
            Purpose::Ack {
                sequence,
                coordinate,
            } => self.handle_ack(now, from, sequence, coordinate),
            Purpose::PingReqAck { sequence } => self.handle_request_ack(from, sequence),
            Purpose::PingReqNack { sequence } => self.handle_nack(from, sequence),
            Purpose::PingReq { sequence, target } => self.relay_ping(now, from, sequence, target),
            Purpose::Digest { sum } => self.compare_digest(now, from, sum),
            Purpose::Sums { sums } => self.handle_sums(now, from, &sums),
            Purpose::Have { buckets, hashes } => self.handle_have(now, from, buckets, &hashes),
            Purpose::Want { hashes } => self.handle_want(now, from, &hashes),
            Purpose::ExchangeAsk { sum, known } => self.answer_exchange(now, from, sum, known),
            Purpose::ExchangeAnswer if self.has_partial_list() => {}
            Purpose::ExchangeAnswer => self.handle_list(from),
            Purpose::ExchangePart | Purpose::Gossip => {}
        }
    }

    /// Refuses unexpected answers and too frequent requests before any claim in the message takes
    /// effect.
    fn admit(&mut self, now: Time, from: NodeId, purpose: &Purpose) -> Result<(), RejectMessage> {
        match purpose {
            Purpose::Ack { sequence, .. } => self.expects(*sequence, from, Awaited::is_ping),
            Purpose::PingReqAck { sequence } | Purpose::PingReqNack { sequence } => {
                self.expects(*sequence, from, Awaited::is_request)
            }
            Purpose::PingReq { target, .. } => self.may_relay(*target),
            // If two members that have just met ask each other, only one of them continues.
            Purpose::Sums { .. } if self.me.id < from && self.has_sent_sums(now, from) => Ok(()),
            Purpose::Sums { .. } | Purpose::ExchangeAsk { .. } => self.admit_comparison(now, from),
            Purpose::Have { .. } => self.awaits(now, from, Step::Have),
            Purpose::Want { .. } => self.awaits(now, from, Step::Want),
            Purpose::Ping { .. }
            | Purpose::Gossip
            | Purpose::Digest { .. }
            | Purpose::ExchangePart
            | Purpose::ExchangeAnswer => Ok(()),
        }
    }

    /// Returns how soon to compare digests after a change. Gossip needs some time to spread it.
    /// Claims from an exchange of lists may be missing on other members too, and no member spreads
    /// them.
    fn settles_within(&self, via: Via) -> Duration {
        match via {
            Via::Gossip => self.config.gossip_period.saturating_mul(10),
            Via::Exchange => self.config.gossip_period,
        }
    }

    /// Handles a hint from the transport that a peer is unreachable.
    ///
    /// This node then probes the peer soon, but does not suspect it because of the hint.
    pub fn handle_unreachable(&mut self, _now: Time, peer: NodeId) {
        if self.table.live().contains(&peer) {
            self.ring.hurry(peer);
        }
    }

    /// Handles a hint from the transport that a peer is reachable.
    ///
    /// If this node considers the peer to be down, it tells the peer, which then refutes. Without
    /// the hint, the peer would have to wait for its next probe: see [`Config::dead_probe_period`].
    pub fn handle_reachable(&mut self, now: Time, peer: NodeId) {
        if self.table.down().contains(&peer) && !planted(Bug::DeadNotProbed) {
            self.charge(now, peer);
        }
    }

    /// Limits probes and news to these members, or lifts the limit with `None`.
    ///
    /// Each member then needs only a few connections. If the connections of all members form one
    /// connected graph, every member is still probed and receives all news.
    pub fn keep_to(&mut self, near: Option<BTreeSet<NodeId>>) {
        if let Some(near) = &near {
            self.reached.keep(near);
        }
        self.near = near;
        self.tell_circle();
    }

    /// Resumes gossip that was waiting for a member to which this node can send it.
    pub(crate) fn tell_circle(&mut self) {
        if !self.gossip.is_empty() && !self.circle().is_empty() {
            self.clocks.gossip.get_or_insert(self.clocks.now);
        }
    }

    /// Returns the live members that this node probes and sends news to.
    pub(crate) fn circle(&self) -> Cow<'_, BTreeSet<NodeId>> {
        circle(self.near.as_ref(), &self.spared, &self.table)
    }

    pub(crate) const fn keeps_to_few(&self) -> bool {
        self.near.is_some()
    }

    /// Returns the next member to probe.
    pub(crate) fn next_target(&mut self) -> Option<NodeId> {
        let circle = circle(self.near.as_ref(), &self.spared, &self.table);
        self.ring.next(self.table.live(), &circle, &mut self.rng)
    }

    /// Performs all actions that are due.
    ///
    /// It is safe to call this too often.
    pub fn handle_timeout(&mut self, now: Time) {
        self.clocks.now = now;
        self.forgive_after_pause(now);
        if self.clocks.repeat.is_some_and(|at| at <= now) {
            self.repeat_ping(now);
        }
        if self.clocks.indirect.is_some_and(|at| at <= now) {
            self.clocks.indirect = None;
            self.ask_others(now);
        }
        self.remind_relays(now);
        if self.clocks.probe <= now {
            self.finish_probe(now);
            self.start_probe(now);
        }
        let before = self.table.sum();
        while let Some(id) = self.table.due(now) {
            self.handle_deadline(now, id);
        }
        if before != self.table.sum() {
            self.unsettle(now, self.settles_within(Via::Gossip));
        }
        if self.clocks.dead_probe <= now {
            self.clocks.dead_probe = self.at_leisure(now + self.dead_probe_wait());
            self.probe_dead(now);
        }
        if self.clocks.push_pull <= now {
            self.offer_digest(now);
        }
        self.retry_joins(now);
        if self.clocks.gossip.is_some_and(|at| at <= now) {
            self.spread(now);
        }
        if self.clocks.save.is_some_and(|at| at <= now) {
            self.clocks.save = None;
            self.save();
        }
    }

    /// Returns when to call [`Membership::handle_timeout`] next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Time> {
        let clocks = &self.clocks;
        [
            Some(clocks.probe),
            Some(clocks.push_pull),
            Some(clocks.dead_probe),
            clocks.repeat,
            clocks.indirect,
            self.questions.next_wake(),
            clocks.gossip,
            clocks.save,
            self.table.next_deadline(),
            self.joining.next(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns the next output.
    ///
    /// Outputs must be carried out in order.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns this node as the other members should see it.
    #[must_use]
    pub const fn me(&self) -> &Member {
        &self.me
    }

    /// Returns all other members in the order of their ids.
    ///
    /// This includes members that are `Down`, and those that `Left` and are still remembered.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.table.records().map(|record| &record.member)
    }

    /// Returns another member, or `None` if it is unknown.
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.table.get(id).map(|record| &record.member)
    }

    /// Returns the network coordinate of this node, for estimates of round-trip times.
    #[must_use]
    pub fn coordinate(&self) -> Coordinate {
        self.vivaldi.coordinate()
    }

    /// Returns the approximate round-trip time to another member.
    ///
    /// This is the median of the last three measurements, or otherwise an estimate from network
    /// coordinates. `None` if neither is known yet.
    #[must_use]
    pub fn distance(&self, to: NodeId) -> Option<Duration> {
        let dealings = self.table.get(to)?.dealings()?;
        let estimate = || Some(self.coordinate().distance(&dealings.coordinate?));
        dealings.round_trips.typical().or_else(estimate)
    }

    /// Returns the local health multiplier of this node, less one.
    ///
    /// It is 0 as long as the node's own probes succeed, and at most [`Config::strain_max`].
    #[must_use]
    pub const fn strain(&self) -> u32 {
        self.timing.strained()
    }

    /// Returns the counters of refused claims and other rare events.
    #[must_use]
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    /// Returns the number of live members, including this one.
    pub(crate) fn size(&self) -> usize {
        self.table.live().len() + 1
    }

    pub(crate) fn send(&mut self, to: NodeId, message: &Message) {
        let encoded = match self.gossips_with(to) {
            true => Some(message.encode()),
            false => self.confine(to, message).map(|it| it.encode()),
        };
        self.outputs
            .extend(encoded.map(|message| Output::Send { to, message }));
    }

    pub(crate) fn emit(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
    }

    /// Spreads a claim by gossip.
    pub(crate) fn tell_all(&mut self, now: Time, claim: Claim) {
        if self.has_partial_list() && claim.id != self.me.id {
            return;
        }
        self.gossip.push(claim);
        self.clocks.gossip.get_or_insert(now);
    }

    /// Returns random live members to which this node may send news.
    pub(crate) fn pick(&mut self, count: usize, but: NodeId) -> Vec<NodeId> {
        let mut circle = circle(self.near.as_ref(), &self.spared, &self.table);
        if !self.partial.is_empty() && !self.has_partial_list() {
            circle.to_mut().retain(|id| !self.partial.contains(id));
            return Ring::pick_among(count, but, &circle, &mut self.rng);
        }
        self.ring.pick(count, but, &circle, &mut self.rng)
    }

    /// Returns the news for a message to a member. A claim against this member comes first.
    pub(crate) fn news_for(&mut self, to: NodeId, bytes_max: usize) -> Vec<Claim> {
        let times = self.timing.retransmits(self.size());
        let mut claims: Vec<_> = self.charge_against(to).into_iter().collect();
        if !self.gossips_with(to) && !self.has_partial_list() {
            // News that cannot be sent must not count as sent.
            return claims;
        }
        let used: usize = claims.iter().map(Claim::bytes).sum();
        claims.extend(self.gossip.take(bytes_max.saturating_sub(used), times));
        claims
    }

    /// Returns the receivers of the next round of gossip, which are random members. If this node
    /// doubts its own health, one of them has answered it lately. Otherwise, its accusations might
    /// not reach any member that can pass them on to the accused.
    fn listeners(&mut self) -> Vec<NodeId> {
        let mut to = self.pick(self.config.gossip_fanout, self.me.id);
        if self.timing.strained() > 0
            && let Some(reached) = self.one_reached()
            && self.table.live().contains(&reached)
            && !to.contains(&reached)
        {
            to.pop();
            to.push(reached);
        }
        to
    }

    /// Sends one round of gossip.
    fn spread(&mut self, now: Time) {
        self.refute_again(now);
        self.clocks.gossip = None;
        let listeners = self.listeners();
        let has_listeners = !listeners.is_empty() || self.partial.is_empty();
        for to in listeners {
            let claims = self.news_for(to, self.config.gossip_bytes_max);
            if !claims.is_empty() {
                let purpose = Purpose::Gossip;
                self.send(to, &Message { purpose, claims });
            }
        }
        // If there is no receiver, the next member that appears resumes the gossip.
        if has_listeners && !self.gossip.is_empty() && !self.circle().is_empty() {
            self.clocks.gossip = Some(now + self.config.gossip_period.max(SHORTEST));
        }
    }
}

/// A message was refused.
///
/// This is an error of the peer or a race. Nothing has changed, and the driver should count the
/// refusal and continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RejectMessage {
    /// The message cannot be decoded. The peer is faulty, malicious, or newer than this node.
    #[error(transparent)]
    Decode(#[from] DecodeMessage),
    /// The sender has the id of this node. This is an error of the transport, or another process
    /// uses the same key.
    #[error("a message from this node's own id")]
    FromMyself,
    /// The sender was removed from the mesh for good. This node tells it so from time to time. The
    /// driver should no longer admit it.
    #[error("the sender was removed from the mesh")]
    Removed,
    /// The answer matches no request of this node to this peer. It is late, repeated or forged.
    #[error("an answer to no open question")]
    UnexpectedAck,
    /// The peer requests a ping to a node that is not a live member. This node refuses, so that no
    /// peer can make it send messages to strangers.
    #[error("a ping request for {target:.8}, who is no live member")]
    UnknownTarget {
        /// The node that the peer wanted to be pinged.
        target: NodeId,
    },
    /// Too many pings for other members are in progress. The peer may repeat the request.
    #[error("{count} open questions")]
    Busy {
        /// The number of pings in progress.
        count: usize,
    },
    /// This node has exchanged lists with the peer less than half a probe period ago. The peer may
    /// repeat the request later.
    #[error("lists were exchanged a moment ago")]
    TooSoon,
}

/// Returns the live members that a node probes and sends news to.
fn circle<'a>(
    near: Option<&BTreeSet<NodeId>>,
    spared: &Spared,
    table: &'a Table,
) -> Cow<'a, BTreeSet<NodeId>> {
    let circle = match near {
        Some(near) => Cow::Owned(near & table.live()),
        None => Cow::Borrowed(table.live()),
    };
    match spared {
        Spared::Members(spared) if !spared.is_empty() => Cow::Owned(&*circle - spared),
        Spared::Members(_) | Spared::Everybody => circle,
    }
}

const fn via(purpose: &Purpose) -> Via {
    match purpose {
        Purpose::ExchangePart
        | Purpose::ExchangeAsk { .. }
        | Purpose::ExchangeAnswer
        | Purpose::Sums { .. }
        | Purpose::Have { .. }
        | Purpose::Want { .. } => Via::Exchange,
        Purpose::Ping { .. }
        | Purpose::Ack { .. }
        | Purpose::PingReq { .. }
        | Purpose::PingReqAck { .. }
        | Purpose::PingReqNack { .. }
        | Purpose::Digest { .. }
        | Purpose::Gossip => Via::Gossip,
    }
}
