//! The claims in progress on this node: their deadlines, repetitions and backoff.
//!
//! All claims for one key share a proposal, so at most one proposer for each node competes.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::Dot;
use meshwork_membership::{NodeId, Time};
use meshwork_sync::{Deadline, RequestId};
use rand::{Rng, RngExt};

use crate::message::{Ballot, Exchange, Message, Reply, SlotName, Vote};
use crate::outbox::Outbox;
use crate::proposal::{Proposal, ProposalStep};
use crate::{ClaimDone, ClaimError, Epoch, PublishedValue};

#[derive(Debug, Default)]
pub(crate) struct Proposer {
    /// The attempts, by the tags of their ballots, which also identify their replies.
    attempts: BTreeMap<u64, Box<Attempt>>,
    tags: BTreeMap<SlotName, u64>,
    timers: BTreeSet<(Time, u64)>,
    claimants: usize,
}

/// A claim that waits for its answer.
#[derive(Debug)]
pub(crate) struct Claimant {
    pub(crate) id: RequestId,
    pub(crate) value: Vec<u8>,
    pub(crate) published: PublishedValue,
    pub(crate) deadline: Deadline,
    /// Whether acceptors were asked to accept this value.
    pub(crate) is_proposed: bool,
}

#[derive(Debug)]
struct Attempt {
    name: SlotName,
    claimants: Vec<Claimant>,
    proposal: Proposal,
    begun: Time,
    sent: Time,
    /// The acceptor that was asked to propose instead of this node.
    delegate: Option<NodeId>,
    /// The time of the next ballot after a defeat, or else of the next repetition.
    retry_at: Time,
    /// The highest round of a competitor.
    outbid: Option<u64>,
    defeats: u32,
    timer: Time,
}

const CLAIMANTS_MAX: usize = 4_096;
/// The bounds of the pause before an unanswered request is repeated. It doubles each time.
const REPEAT_MIN: Duration = Duration::from_millis(250);
const REPEAT_MAX: Duration = Duration::from_secs(1);
/// A longer value is not repeated into the backlog of a link.
const SHORT_BYTES: usize = 256;

impl Proposer {
    pub(crate) fn claim(
        &mut self,
        name: SlotName,
        claimant: Claimant,
        epoch: &Epoch,
        out: &mut Outbox,
    ) {
        if self.claimants >= CLAIMANTS_MAX {
            return out.finish(claimant.id, Err(ClaimError::Busy));
        }
        if claimant.lacks_published(epoch) {
            return out.finish(claimant.id, Ok(ClaimDone::NeedsPublished));
        }
        let running = self
            .tags
            .get(&name)
            .copied()
            .and_then(|tag| self.remove(tag));
        let is_new = running.is_none();
        let mut attempt = running.unwrap_or_else(|| self.begin(name, 0, epoch, out));
        attempt.claimants.push(claimant);
        if is_new {
            attempt.start(epoch, out);
        }
        self.insert(attempt);
    }

    pub(crate) fn handle_reply(
        &mut self,
        exchange: Exchange,
        reply: Reply,
        epoch: &Epoch,
        out: &mut Outbox,
    ) {
        let attempt = self.attempts.get_mut(&exchange.step);
        let step = attempt.map(|it| {
            let step = it.proposal.handle(epoch, exchange.acceptor, reply);
            match step == ProposalStep::Wait && it.should_offer(exchange.acceptor, epoch, out) {
                true => ProposalStep::Promised,
                false => step,
            }
        });
        let step = step.filter(|step| *step != ProposalStep::Wait);
        let Some((step, mut attempt)) =
            step.and_then(|step| Some((step, self.remove(exchange.step)?)))
        else {
            return;
        };
        match step {
            ProposalStep::Wait => {}
            ProposalStep::Promised => attempt.propose(epoch, out),
            ProposalStep::Taken => attempt.send(epoch, out),
            ProposalStep::Outbid(round) => attempt.back_off(round, epoch, out),
            ProposalStep::Decided(value) => attempt.finish(&Ok(ClaimDone::Decided(value)), out),
            ProposalStep::Damaged => attempt.finish(&Err(ClaimError::Damaged), out),
        }
        self.insert(attempt);
    }

    /// Handles the answer of a delegate. It counts even if this node has begun to propose.
    pub(crate) fn handle_delegated(
        &mut self,
        (from, tag): (NodeId, u64),
        done: Option<(Vec<u8>, Dot)>,
        epoch: &Epoch,
        out: &mut Outbox,
    ) {
        if let Some(mut attempt) = self.remove(tag) {
            match done {
                _ if attempt.delegate != Some(from) => {}
                Some((value, dot)) => attempt.finish(&Ok(ClaimDone::Published(value, dot)), out),
                None => attempt.send(epoch, out),
            }
            self.insert(attempt);
        }
    }

    /// Begins all attempts again in a new epoch.
    pub(crate) fn handle_epoch(&mut self, epoch: &Epoch, out: &mut Outbox) {
        for attempt in std::mem::take(self).attempts.into_values() {
            for claimant in attempt.claimants {
                match claimant.is_proposed && claimant.lacks_published(epoch) {
                    true => out.finish(claimant.id, Err(ClaimError::Unknown)),
                    false => self.claim(attempt.name.clone(), claimant, epoch, out),
                }
            }
        }
    }

    /// Returns whether a request had no majority in time, so that the epoch may be outdated.
    pub(crate) fn handle_timeout(&mut self, epoch: &Epoch, out: &mut Outbox) -> bool {
        let (now, mut is_stalled) = (out.now, false);
        while let Some(&(_, tag)) = self.timers.first().filter(|(at, _)| *at <= now)
            && let Some(mut attempt) = self.remove(tag)
        {
            is_stalled |= attempt.outbid.is_none();
            let flow = out.majority_flow(&epoch.acceptors);
            for late in attempt
                .claimants
                .extract_if(.., |it| it.deadline.follow(flow) <= now)
            {
                out.finish(
                    late.id,
                    Err(if late.is_proposed {
                        ClaimError::Unknown
                    } else {
                        ClaimError::Unavailable
                    }),
                );
            }
            match attempt.outbid {
                _ if attempt.retry_at > now || attempt.claimants.is_empty() => {}
                None => attempt.repeat(epoch, out),
                Some(round) => {
                    let mut next = self.begin(attempt.name, round.saturating_add(1), epoch, out);
                    (next.claimants, next.defeats) = (attempt.claimants, attempt.defeats + 1);
                    attempt = next;
                    attempt.send(epoch, out);
                }
            }
            self.insert(attempt);
        }
        is_stalled
    }

    pub(crate) fn poll_timeout(&self) -> Option<Time> {
        self.timers.first().map(|(at, _)| *at)
    }

    fn begin(
        &mut self,
        name: SlotName,
        round: u64,
        epoch: &Epoch,
        out: &mut Outbox,
    ) -> Box<Attempt> {
        let (tag, now) = (out.rng.next_u64(), out.now);
        self.tags.insert(name.clone(), tag);
        let proposal = Proposal::new(Ballot {
            epoch: epoch.number,
            round,
            tag,
        });
        Box::new(Attempt {
            name,
            claimants: Vec::new(),
            proposal,
            begun: now,
            sent: now,
            delegate: None,
            retry_at: now,
            outbid: None,
            defeats: 0,
            timer: now,
        })
    }

    /// Takes out an attempt for a change, after which [`insert`](Self::insert) must follow.
    fn remove(&mut self, tag: u64) -> Option<Box<Attempt>> {
        let attempt = self.attempts.remove(&tag)?;
        self.timers.remove(&(attempt.timer, tag));
        self.claimants -= attempt.claimants.len();
        Some(attempt)
    }

    /// Keeps an attempt, unless no claim waits for it.
    fn insert(&mut self, mut attempt: Box<Attempt>) {
        let Some(deadline) = attempt.claimants.iter().map(|it| it.deadline.at).min() else {
            self.tags.remove(&attempt.name);
            return;
        };
        let tag = attempt.proposal.ballot.tag;
        attempt.timer = deadline.min(attempt.retry_at);
        self.timers.insert((attempt.timer, tag));
        self.claimants += attempt.claimants.len();
        self.attempts.insert(tag, attempt);
    }
}

impl Claimant {
    fn lacks_published(&self, epoch: &Epoch) -> bool {
        epoch.recovered_at > 0 && self.published == PublishedValue::Unread
    }
}

impl Attempt {
    /// Delegates the claim if this node is far from the acceptors, and otherwise proposes it.
    fn start(&mut self, epoch: &Epoch, out: &mut Outbox) {
        if !epoch.acceptors.values().any(|node| *node == out.me) {
            self.delegate = out.distant_acceptor(&epoch.acceptors);
        }
        let Some((to, first)) = self.delegate.zip(self.claimants.first_mut()) else {
            return self.send(epoch, out);
        };
        first.is_proposed = true;
        let (ballot, value) = (self.proposal.ballot, first.value.clone());
        let (name, published) = (self.name.clone(), first.published.clone());
        out.send(
            to,
            Message::Delegate(name, Vote { ballot, value }, published),
        );
        self.retry_at = out.flows.of(&to).silent_at(out.now, REPEAT_MAX);
    }

    /// An offer saves a round trip after this node's own promise, but costs a flush. It fails if the
    /// key has a vote, so only the first ballot makes one.
    fn should_offer(&self, promiser: u64, epoch: &Epoch, out: &Outbox) -> bool {
        epoch.acceptors.get(&promiser) == Some(&out.me)
            && self.defeats == 0
            && self.proposal.can_offer(epoch)
            && out.distant_acceptor(&epoch.acceptors).is_some()
    }

    fn repeat(&mut self, epoch: &Epoch, out: &mut Outbox) {
        let is_long = self.claimants.iter().any(|it| it.value.len() > SHORT_BYTES);
        let is_held = |node: &NodeId| is_long && out.holds_up(node, self.sent);
        if !epoch.acceptors.values().any(is_held) {
            return self.send(epoch, out);
        }
        self.retry_at = out.now + REPEAT_MAX;
        if !self.delegate.iter().any(is_held) {
            let mut free = epoch.acceptors.clone();
            // After a delegation, no acceptor has a request of this node yet.
            free.retain(|_, node| self.delegate.is_some() || !is_held(node));
            out.request(
                &free,
                self.proposal.ballot.tag,
                &self.proposal.request(self.name.clone()),
            );
        }
    }

    fn send(&mut self, epoch: &Epoch, out: &mut Outbox) {
        out.request(
            &epoch.acceptors,
            self.proposal.ballot.tag,
            &self.proposal.request(self.name.clone()),
        );
        let pause = out.now.since(self.begun).clamp(REPEAT_MIN, REPEAT_MAX);
        self.sent = out.now;
        self.retry_at = out
            .majority_flow(&epoch.acceptors)
            .silent_at(out.now, pause);
    }

    fn propose(&mut self, epoch: &Epoch, out: &mut Outbox) {
        let first = self
            .claimants
            .first()
            .expect("an attempt ends with its last claim");
        let published = first.published.value();
        let value = self.proposal.choose(epoch, &first.value, published);
        for claimant in &mut self.claimants {
            claimant.is_proposed |= claimant.value == value;
        }
        self.outbid = None;
        self.send(epoch, out);
    }

    /// Waits for a random multiple of the time that this ballot took, which suits any network.
    fn back_off(&mut self, round: u64, epoch: &Epoch, out: &mut Outbox) {
        if self.outbid.is_none() {
            let trip = out.majority_flow(&epoch.acceptors).round_trip;
            let took = out
                .now
                .since(self.begun)
                .clamp(Duration::from_millis(1), REPEAT_MIN + trip);
            let longest = (took * (4 << self.defeats.min(8))).min(2 * REPEAT_MAX + 4 * trip);
            self.retry_at = out.now + out.rng.random_range(took..=longest);
        }
        self.outbid = self.outbid.max(Some(round));
    }

    fn finish(&mut self, result: &Result<ClaimDone, ClaimError>, out: &mut Outbox) {
        self.claimants
            .drain(..)
            .for_each(|claimant| out.finish(claimant.id, result.clone()));
    }
}
