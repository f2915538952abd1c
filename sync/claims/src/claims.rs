//! A node's part in claims. It routes messages to its roles, and spreads the latest epoch.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use meshwork_crdt::Dot;
use meshwork_membership::{NodeId, Time};
use meshwork_sync::{
    Deadline, Identity, LinkFlow, Policies, RequestId, Store, StoreFailure, Terms,
};
use rand::Rng;

use crate::acceptor::Acceptor;
use crate::message::{Demand, Exchange, Message, Reply, Request, SlotName, Vote, decode_frame};
use crate::outbox::Outbox;
use crate::proposer::{Claimant, Proposer};
use crate::reconfigure::Reconfiguration;
use crate::{
    ClaimDone, ClaimError, ClaimRequest, ClaimsOutput, Epoch, GroupView, PublishedValue,
    RecordAnswer, RejectClaims, VALUE_BYTES_MAX,
};

/// A node's proposer, its acceptor, and its part in changes of the acceptors.
pub struct Claims {
    store: Arc<dyn Store + Send + Sync>,
    view: GroupView,
    pub(crate) acceptor: Acceptor,
    /// Whether the strong group has forked. Its histories may have different epochs.
    pub(crate) is_suspended: bool,
    /// The acceptor is silent until then, because its store has failed.
    silent_until: Time,
    proposer: Proposer,
    reconfiguration: Reconfiguration,
    /// The requests that wait for the next epoch, with their deadlines.
    opening: Vec<(RequestId, Deadline, Demand)>,
    /// The earliest time to ask the voters for an epoch again.
    ask_at: Time,
    /// The id of the latest delegated claim. Applications count their ids from 1.
    last_delegated: RequestId,
    out: Outbox,
}

const ASK_EVERY: Duration = Duration::from_millis(200);
/// The same while no request waits.
const ASK_IDLE: Duration = Duration::from_secs(5);
const OPENING_MAX: usize = 256;
/// Beyond this number of delegated claims, their senders propose by themselves.
const DELEGATED_MAX: usize = 1_024;
const DELEGATED_TIMEOUT: Duration = Duration::from_secs(4);
const FULL_DISK_PAUSE: Duration = Duration::from_secs(1);
const NEVER: Time = Time(u64::MAX);

impl Claims {
    /// Continues with the records in the store. The seed must differ between runs.
    pub fn open(me: &Identity, store: Arc<dyn Store + Send + Sync>, seed: u64, now: Time) -> Self {
        let acceptor = Acceptor::restore(&*store, u64::from_be_bytes(me.replica.to_bytes()));
        if acceptor.is_none() {
            tracing::error!(
                "the records of claims are damaged, so this node accepts none: run `meshwork store salvage`"
            );
        }
        let mut out = Outbox::new(me.node, seed, now);
        Self {
            store,
            view: GroupView::default(),
            is_suspended: false,
            silent_until: acceptor.as_ref().map_or(NEVER, |_| Time::ZERO),
            acceptor: acceptor
                .unwrap_or_default()
                .with_journal(out.rng.next_u64()),
            proposer: Proposer::default(),
            reconfiguration: Reconfiguration::default(),
            opening: Vec::new(),
            ask_at: now,
            last_delegated: 1 << 62,
            out,
        }
    }

    /// Returns the latest epoch that this node knows.
    #[must_use]
    pub const fn epoch(&self) -> &Epoch {
        self.acceptor.epoch()
    }

    /// Whether this node knows of an unfinished change of the acceptors.
    #[must_use]
    pub const fn is_changing(&self) -> bool {
        self.acceptor.is_changing() || self.reconfiguration.is_changing()
    }

    /// Whether the open request to the strong group is a swap that is still wanted.
    #[must_use]
    pub const fn is_swapping(&self) -> bool {
        self.reconfiguration.is_changing()
    }

    /// Whether the latest known epoch needs the votes in this node's store.
    #[must_use]
    pub fn is_acceptor(&self) -> bool {
        self.epoch().acceptors.contains_key(&self.view.own_id)
    }

    /// Begins a request. [`ClaimsOutput::Done`] answers it within `timeout`.
    pub fn request(&mut self, now: Time, id: RequestId, request: ClaimRequest, timeout: Duration) {
        self.out.now = now;
        let deadline = Deadline::after(now, timeout);
        match request {
            ClaimRequest::Claim(_, value, _) if value.len() > VALUE_BYTES_MAX => {
                self.out.finish(id, Err(ClaimError::TooLarge(value.len())))
            }
            ClaimRequest::Claim(key, value, published) => {
                let claimant = Claimant {
                    id,
                    value,
                    published,
                    deadline,
                    is_proposed: false,
                };
                self.proposer.claim(
                    SlotName::of(&key),
                    claimant,
                    self.acceptor.epoch(),
                    &mut self.out,
                );
            }
            ClaimRequest::Open if self.epoch().number > 0 => {
                self.out.finish(id, Ok(ClaimDone::Opened))
            }
            ClaimRequest::Open | ClaimRequest::Recover if self.opening.len() >= OPENING_MAX => {
                self.out.finish(id, Err(ClaimError::Busy))
            }
            ClaimRequest::Open => self.opening.push((id, deadline, Demand::Latest)),
            ClaimRequest::Recover => self.opening.push((id, deadline, Demand::Recovery)),
        }
        if self.epoch().number == 0 {
            self.ask();
        }
    }

    /// Handles a change of the strong group.
    pub fn handle_view(&mut self, now: Time, view: GroupView) {
        self.out.now = now;
        self.reconfiguration.handle_view(&view, now);
        if (1..view.first_epoch()).contains(&self.epoch().number) {
            self.adopt(Epoch::default());
        }
        self.view = view;
    }

    /// Like [`Claims::handle_connected`]. All supported protocol versions have the same messages.
    pub fn handle_connected_with(&mut self, peer: NodeId, _terms: Terms) {
        self.handle_connected(peer);
    }

    /// Handles a connection to a member.
    pub fn handle_connected(&mut self, peer: NodeId) {
        self.out.peers.insert(peer, self.out.now);
        self.out.flows.0.insert(peer, LinkFlow::default());
        // A recovery has not closed the epoch of absent acceptors.
        if self.epoch().recovered_at > 0
            || self.epoch().acceptors.values().any(|node| *node == peer)
        {
            self.out.send(peer, Message::Epoch(self.epoch().clone()));
        }
    }

    /// Handles the end of a connection.
    pub fn handle_disconnected(&mut self, peer: NodeId) {
        self.out.peers.remove(&peer);
        self.out.flows.0.remove(&peer);
    }

    /// Handles a new measurement of the link to a member.
    pub fn handle_flow(&mut self, peer: NodeId, flow: LinkFlow) {
        self.out.flows.update(peer, flow);
    }

    /// Handles the outcome of [`ClaimsOutput::Publish`]: its write, or `None` after a failure.
    pub fn handle_published(&mut self, id: RequestId, value: Vec<u8>, write: Option<Dot>) {
        let done = write.map(|dot| ClaimDone::Published(value, dot));
        self.out.finish(id, done.ok_or(ClaimError::Unknown));
    }

    fn propose_for(&mut self, from: NodeId, name: &SlotName, vote: Vote, read: PublishedValue) {
        let Vote { ballot, value } = vote;
        let is_able = self.is_acceptor()
            && ballot.epoch == self.epoch().number
            && self.out.delegated.len() < DELEGATED_MAX;
        let Some(key) = name.key().filter(|_| is_able) else {
            return self.out.send(from, Message::Delegated(ballot.tag, None));
        };
        self.last_delegated += 1;
        let (id, claim) = (
            self.last_delegated,
            ClaimRequest::Claim(key.clone(), value, read),
        );
        self.out.delegated.insert(id, (from, ballot.tag, key));
        self.request(self.out.now, id, claim, DELEGATED_TIMEOUT);
    }

    /// Handles a frame. A limited member may only propose, within its grants and in known epochs.
    ///
    /// # Errors
    /// [`RejectClaims`].
    pub fn handle_frame(
        &mut self,
        now: Time,
        from: NodeId,
        frame: &[u8],
        policies: &Policies,
    ) -> Result<(), RejectClaims> {
        self.out.now = now;
        let is_limited = policies.grants_of(&from).is_some();
        for message in decode_frame(frame)? {
            if let Message::Request(_, request) = &message
                && request
                    .proposal()
                    .is_some_and(|(_, ballot)| ballot.epoch > self.epoch().number)
            {
                self.ask();
            }
            // This node would write the key, so it checks the namespace for every member.
            if let Message::Delegate(name, vote, _) = &message
                && !name
                    .key()
                    .is_some_and(|key| policies.may_claim(&from, &key))
            {
                self.out
                    .send(from, Message::Delegated(vote.ballot.tag, None));
            } else if !is_limited || self.allows_limited(from, &message, policies) {
                self.handle_message(from, message);
            }
        }
        Ok(())
    }

    fn allows_limited(&self, from: NodeId, message: &Message, policies: &Policies) -> bool {
        match message {
            Message::Request(_, request) => request.proposal().is_some_and(|(name, ballot)| {
                ballot.epoch <= self.epoch().number
                    && name
                        .key()
                        .is_some_and(|key| policies.may_claim(&from, &key))
            }),
            Message::Reply(..) | Message::Delegate(..) => true,
            Message::Ask(epoch, demand) => {
                *demand == Demand::Latest || *epoch < self.epoch().number
            }
            Message::Epoch(_) | Message::Delegated(..) => false,
        }
    }

    /// Handles the outcome of [`ClaimsOutput::Store`].
    pub fn handle_stored(&mut self, now: Time, outcome: Result<(), &StoreFailure>) {
        self.out.now = now;
        let Err(failure) = outcome else {
            return self.acceptor.handle_stored(&*self.store);
        };
        self.acceptor.handle_store_failed();
        self.silent_until = if *failure == StoreFailure::Full {
            now + FULL_DISK_PAUSE
        } else {
            NEVER
        };
    }

    /// Handles an answer of the strong group.
    pub fn handle_record(&mut self, now: Time, answer: RecordAnswer) {
        self.out.now = now;
        if let Some(epoch) = self
            .reconfiguration
            .handle_record(answer, &self.view, &mut self.out)
        {
            let concerned = self
                .epoch()
                .acceptors
                .values()
                .chain(self.view.voters.values());
            let others = self
                .out
                .peers
                .keys()
                .filter(|_| epoch.recovered_at > self.epoch().recovered_at);
            for node in BTreeSet::from_iter(concerned.chain(others).copied()) {
                self.out.send(node, Message::Epoch(epoch.clone()));
            }
        }
    }

    /// Performs all actions that are due. An extra call has no effect.
    pub fn handle_timeout(&mut self, now: Time) {
        self.out.now = now;
        let flow = self.out.majority_flow(&self.view.voters);
        for (id, ..) in self
            .opening
            .extract_if(.., |(_, deadline, _)| deadline.follow(flow) <= now)
        {
            self.out.finish(
                id,
                Err(if self.view.voters.is_empty() {
                    ClaimError::NoVoter
                } else {
                    ClaimError::Unavailable
                }),
            );
        }
        if self
            .proposer
            .handle_timeout(self.acceptor.epoch(), &mut self.out)
            || self.asks_at().is_some_and(|at| at <= now)
        {
            self.ask();
        }
        self.reconfiguration.handle_timeout(&mut self.out);
    }

    /// Returns the time for the next call of [`handle_timeout`](Self::handle_timeout).
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Time> {
        let times = [
            self.proposer.poll_timeout(),
            self.reconfiguration.poll_timeout(),
            self.asks_at(),
        ];
        times
            .into_iter()
            .flatten()
            .chain(self.opening.iter().map(|(_, deadline, _)| deadline.at))
            .min()
    }

    /// Returns the next output. All inputs since the last call share their frames and their batch.
    pub fn poll_output(&mut self) -> Option<ClaimsOutput> {
        while self.out.outputs.is_empty() {
            while let Some(message) = self.out.own.pop_front() {
                self.handle_message(self.out.me, message);
            }
            if !self.send_replies() {
                self.flush();
                if !self.send_replies() {
                    self.out.close_frames();
                    break;
                }
            }
        }
        self.out.outputs.pop_front()
    }

    /// Returns whether the acceptor had a reply.
    fn send_replies(&mut self) -> bool {
        let replies = self.acceptor.take_replies();
        let has_any = !replies.is_empty();
        for ((to, exchange), reply) in replies {
            if reply == Reply::Closed {
                self.out.send(to, Message::Epoch(self.epoch().clone()));
                self.ask();
            }
            self.out.send(to, Message::Reply(exchange, reply));
        }
        has_any
    }

    fn flush(&mut self) {
        if self.out.now >= self.silent_until
            && let Some(batch) = self.acceptor.poll_batch(&*self.store)
        {
            match self.store.bytes_free() >= batch.bytes() as u64 {
                true => self.out.outputs.push_back(ClaimsOutput::Store(batch)),
                false => self.handle_stored(self.out.now, Err(&StoreFailure::Full)),
            }
        }
    }

    pub(crate) fn handle_message(&mut self, from: NodeId, message: Message) {
        let known = self.epoch().number;
        match message {
            Message::Request(exchange, request) if self.serves(exchange, &request) => self
                .acceptor
                .handle(&*self.store, (from, exchange), request),
            Message::Reply(_, Reply::Damaged) => {
                self.reconfiguration.handle_damage(from, &mut self.out)
            }
            Message::Reply(exchange, reply) if self.reconfiguration.expects(exchange) => self
                .reconfiguration
                .handle_reply(from, exchange, reply, &mut self.out),
            Message::Reply(exchange, reply)
                if self.epoch().acceptors.get(&exchange.acceptor) == Some(&from) =>
            {
                self.proposer
                    .handle_reply(exchange, reply, self.acceptor.epoch(), &mut self.out)
            }
            Message::Delegate(name, vote, read) => self.propose_for(from, &name, vote, read),
            Message::Delegated(tag, done) => self.proposer.handle_delegated(
                (from, tag),
                done,
                self.acceptor.epoch(),
                &mut self.out,
            ),
            Message::Ask(epoch, _) if epoch < known => {
                self.out.send(from, Message::Epoch(self.epoch().clone()))
            }
            Message::Ask(epoch, demand)
                if self.view.leads && (known == 0 || epoch > known || demand > Demand::Latest) =>
            {
                self.reconfiguration.handle_demand(
                    known,
                    if epoch == known {
                        demand
                    } else {
                        Demand::Latest
                    },
                    self.out.now,
                )
            }
            Message::Epoch(epoch)
                if epoch.number > known && epoch.number >= self.view.first_epoch() =>
            {
                let is_recovered = epoch.recovered_at == epoch.number;
                for (id, ..) in self
                    .opening
                    .extract_if(.., |(.., demand)| is_recovered || *demand == Demand::Latest)
                {
                    self.out.finish(id, Ok(ClaimDone::Opened));
                }
                self.adopt(epoch);
            }
            Message::Request(..) | Message::Reply(..) | Message::Ask(..) | Message::Epoch(_) => {}
        }
    }

    /// A store with a new id lacks the promises of the old one. A recovery ends all earlier epochs.
    fn serves(&self, exchange: Exchange, request: &Request) -> bool {
        let is_own = exchange.acceptor == self.view.own_id;
        let is_meant = match request {
            Request::Read {
                is_recovery: true, ..
            }
            | Request::Scan {
                is_recovery: true, ..
            } => true,
            Request::Write { .. } | Request::Copy(..) => is_own,
            Request::Prepare(..)
            | Request::Accept(..)
            | Request::Offer(..)
            | Request::Scan { .. }
            | Request::Read { .. } => is_own && self.own_demand() != Demand::Recovery,
        };
        let is_fenced = request.proposal().is_some_and(|(_, ballot)| {
            ballot.epoch < self.view.first_epoch().max(self.epoch().recovered_at)
        });
        is_meant && !is_fenced && !self.is_suspended && self.out.now >= self.silent_until
    }

    fn adopt(&mut self, epoch: Epoch) {
        self.proposer.handle_epoch(&epoch, &mut self.out);
        self.acceptor.set_epoch(epoch);
    }

    pub(crate) fn awaits_votes(&self) -> bool {
        self.acceptor.is_rolled_back() && self.is_acceptor()
    }

    /// An acceptor that waits for a change keeps asking, because it may have missed the new epoch.
    fn asks_at(&self) -> Option<Time> {
        if !self.opening.is_empty() || self.own_demand() == Demand::Recovery || self.awaits_votes()
        {
            return Some(self.ask_at);
        }
        let waits = self.is_acceptor()
            && (self.acceptor.is_changing() || self.epoch().acceptors != self.view.voters);
        waits.then(|| self.ask_at + ASK_IDLE)
    }

    fn own_demand(&self) -> Demand {
        match self.is_acceptor() {
            true if self.acceptor.needs_recovery(self.view.own_id) => Demand::Recovery,
            // The only acceptor has no other votes to wait for.
            true if self.acceptor.is_rolled_back() && self.epoch().acceptors.len() == 1 => {
                Demand::Recovery
            }
            true if self.acceptor.is_changing() || self.acceptor.is_rolled_back() => {
                Demand::Renewal
            }
            _ => Demand::Latest,
        }
    }

    fn ask(&mut self) {
        if self.out.now < self.ask_at {
            return;
        }
        self.ask_at =
            self.out.now + ASK_EVERY + self.out.majority_flow(&self.view.voters).round_trip;
        let demand = self
            .opening
            .iter()
            .fold(self.own_demand(), |most, (.., demand)| most.max(*demand));
        for voter in self.view.voters.values() {
            self.out
                .send(*voter, Message::Ask(self.acceptor.epoch().number, demand));
        }
    }
}

impl fmt::Debug for Claims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Claims")
            .field("epoch", self.epoch())
            .finish_non_exhaustive()
    }
}
