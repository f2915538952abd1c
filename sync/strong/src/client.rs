//! The client of the group, which every node has.
//!
//! It finds the leader, keeps sessions alive, repeats requests, and gives up at their deadlines.

mod kept;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use meshwork_membership::{NodeId, Time};
use meshwork_sync::{Deadline, LinkFlow, LinkFlows, RequestId};

use self::kept::{KeptSession, OWN_TTL, Own, open, resume};
use super::command::{Command, Outcome, Refusal, Request, SessionId};
use super::deadlines::Deadlines;
use super::frames::SHORT_BYTES;
use super::leader::PARKED_FOR;
use super::message::{Ask, Reply};
use super::request::{StrongDone, StrongError, StrongRequest};

/// An output of the client.
#[derive(Debug)]
pub(crate) enum ClientOutput {
    /// Send a request to a node, or pass it to the local group if the node is this one.
    Ask(NodeId, u64, Ask),
    /// A request has finished.
    Done(RequestId, Result<StrongDone, StrongError>),
    /// A session of this node has ended, and its locks were released.
    Lost(SessionId),
}

/// The requests and sessions of this node.
#[derive(Debug)]
pub(crate) struct Client {
    me: NodeId,
    retry: Duration,
    next_ask: u64,
    asks: BTreeMap<u64, Pending>,
    /// When each request is repeated.
    again: Deadlines<u64>,
    leader: Option<NodeId>,
    /// The nodes that may lead the group, in the order in which they are tried.
    nodes: VecDeque<NodeId>,
    pub(crate) flows: LinkFlows,
    /// The next number of each repeated request, and the node that may still answer the old one.
    renumbered: BTreeMap<u64, (u64, Option<NodeId>)>,
    /// The session that is shared by all requests that need none of their own.
    own: Own,
    /// The requests that wait for this session.
    waiting: VecDeque<(RequestId, Request, Deadline)>,
    waiting_until: Deadlines<RequestId>,
    sessions: BTreeMap<SessionId, KeptSession>,
    /// When each session needs attention next.
    attend: Deadlines<SessionId>,
    wishes: VecDeque<ClientOutput>,
}

#[derive(Debug)]
struct Pending {
    purpose: Purpose,
    ask: Ask,
    deadline: Deadline,
    sent_to: Option<NodeId>,
    /// When the request was first sent.
    sent: Option<Time>,
    /// When the latest copy was sent.
    repeated: Time,
    /// The number of copies of the request that a leader may have accepted.
    open: u32,
}

impl Pending {
    /// Returns the silence after which the request is repeated.
    fn patience(&self, retry: Duration) -> Duration {
        match &self.ask {
            Ask::Turn { .. } | Ask::Changes { .. } | Ask::Holder { .. } => PARKED_FOR + retry,
            // The client cannot see the lines between the voters, so it backs off.
            Ask::Command(command) if command.bytes() > SHORT_BYTES => {
                retry * (1 << (self.open.clamp(1, 5) - 1))
            }
            Ask::Command(_)
            | Ask::Read(_)
            | Ask::KeepAlive(_)
            | Ask::Confirm(_)
            | Ask::Stale(_) => retry,
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Purpose {
    Request(RequestId),
    /// The request, its session, and its number in the session.
    InSession(RequestId, SessionId, u64),
    Open(RequestId, Duration),
    /// The request, and the session with its time to live and the number of the request.
    Resume(RequestId, SessionId, Duration, u64),
    OpenOwn,
    CloseOwn,
    KeepAlive,
}

/// Maximum number of requests in progress on this node.
const ASKS_MAX: usize = 16_384;

/// Maximum time that a request waits for this node to hear of a group.
const GROUP_PATIENCE: Duration = Duration::from_secs(3);

/// Time before the next node is tried while the leader is unknown.
const TRY_NEXT: Duration = Duration::from_millis(50);

/// Minimum and maximum time to live of a session.
const TTL_MIN: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_hours(24);

impl Client {
    /// Creates a client. `first_ask` must differ between runs, so that a reply to a request of an
    /// earlier run is not mistaken for a current one.
    pub(crate) fn new(me: NodeId, election_timeout: Duration, first_ask: u64) -> Self {
        Self {
            me,
            retry: election_timeout,
            next_ask: first_ask,
            asks: BTreeMap::new(),
            again: Deadlines::default(),
            leader: None,
            nodes: VecDeque::new(),
            flows: LinkFlows::default(),
            renumbered: BTreeMap::new(),
            own: Own::None,
            waiting: VecDeque::new(),
            waiting_until: Deadlines::default(),
            sessions: BTreeMap::new(),
            attend: Deadlines::default(),
            wishes: VecDeque::new(),
        }
    }

    /// Sets the nodes of the voters and learners.
    pub(crate) fn set_nodes(&mut self, now: Time, nodes: impl IntoIterator<Item = NodeId>) {
        self.nodes = nodes.into_iter().collect();
        self.send_idle(now);
    }

    pub(crate) fn handle_connected(&mut self, now: Time, peer: NodeId) {
        self.flows.0.insert(peer, LinkFlow::default());
        if self.nodes.contains(&peer) {
            self.send_idle(now);
        }
    }

    /// Sends the requests that could not be sent to any node until now.
    fn send_idle(&mut self, now: Time) {
        let idle = self
            .asks
            .iter()
            .filter(|(_, pending)| pending.sent_to.is_none());
        for id in idle.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.send(now, id);
        }
    }

    pub(crate) fn handle_disconnected(&mut self, now: Time, peer: NodeId) {
        self.flows.0.remove(&peer);
        self.leader.take_if(|leader| *leader == peer);
        let lost = self
            .asks
            .iter()
            .filter(|(_, pending)| pending.sent_to == Some(peer));
        for id in lost.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.send(now, id);
        }
    }

    /// Accepts a request. [`ClientOutput::Done`] returns the result with the same `id` before
    /// `deadline`.
    pub(crate) fn request(
        &mut self,
        now: Time,
        id: RequestId,
        request: StrongRequest,
        mut deadline: Deadline,
    ) {
        // This node may hear of a group in a moment.
        if self.nodes.is_empty() {
            deadline.at = deadline.at.min(now + GROUP_PATIENCE);
        }
        if self.asks.len() + self.waiting.len() >= ASKS_MAX {
            return self.done(id, Err(StrongError::Busy));
        }
        let ask = match request {
            StrongRequest::Read(query) => Ask::Read(query),
            StrongRequest::Turn(session, lock) => Ask::Turn { session, lock },
            StrongRequest::Changes(prefix, after) => Ask::Changes { prefix, after },
            StrongRequest::Stale(query) => Ask::Stale(query),
            StrongRequest::Holder(lock, seen) => Ask::Holder { lock, seen },
            // The survey of ordinary keys does not involve the group.
            StrongRequest::Ordinary(_) => {
                return self.done(id, Ok(StrongDone::Ordinary { keys: 0 }));
            }
            StrongRequest::Do(request) => {
                self.waiting.push_back((id, request, deadline));
                self.waiting_until.set(id, deadline.at);
                return self.use_own(now);
            }
            StrongRequest::In(session, request) => {
                return self.in_session(now, session, (id, request, deadline));
            }
            StrongRequest::Open { ttl } => {
                let ttl = ttl.clamp(TTL_MIN, TTL_MAX);
                return self.ask(now, Purpose::Open(id, ttl), open(ttl), deadline);
            }
            StrongRequest::Abandon(session) => {
                self.lose(session);
                return self.done(id, Ok(StrongDone::Done(Outcome::Closed)));
            }
            // The present owner on this node would close the session under the new one.
            StrongRequest::Resume { session, .. } if self.sessions.contains_key(&session) => {
                return self.done(id, Err(StrongError::Busy));
            }
            StrongRequest::Resume {
                session,
                ttl,
                sequence,
            } => {
                let purpose = Purpose::Resume(id, session, ttl.clamp(TTL_MIN, TTL_MAX), sequence);
                return self.ask(now, purpose, resume(session, sequence), deadline);
            }
        };
        self.ask(now, Purpose::Request(id), ask, deadline);
    }

    /// Handles a reply, which comes from the leader or from a node that is not the leader.
    pub(crate) fn handle_reply(&mut self, now: Time, from: NodeId, id: u64, reply: Reply) {
        let Some(id) = self.answered_by(from, id, &reply) else {
            return;
        };
        if matches!(reply, Reply::NotLeader(_) | Reply::Busy)
            && let Some(pending) = self.asks.get_mut(&id)
        {
            pending.open = pending.open.saturating_sub(1);
        }
        match reply {
            Reply::NotLeader(leader) | Reply::Lost(leader) => {
                self.leader = leader.filter(|leader| self.flows.0.contains_key(leader));
                // A node that names itself was elected a moment ago, and can answer soon.
                if self.leader.is_some_and(|leader| leader != from) {
                    self.send(now, id);
                } else {
                    self.ask_later(id, now + TRY_NEXT);
                }
            }
            Reply::Busy => self.ask_later(id, now + TRY_NEXT),
            Reply::Command(_)
            | Reply::Finding(_)
            | Reply::Ended(_)
            | Reply::Turn(_)
            | Reply::Changes(_)
            | Reply::Stale(_) => {
                if !matches!(reply, Reply::Stale(_)) {
                    self.leader = Some(from);
                }
                self.again.remove(&id);
                if let Some(pending) = self.asks.remove(&id) {
                    self.answered(now, pending, reply);
                }
            }
        }
    }

    /// Returns the present number of the request for a reply. A late result counts, but a late
    /// refusal does not.
    fn answered_by(&self, from: NodeId, mut id: u64, reply: &Reply) -> Option<u64> {
        if let Some(pending) = self.asks.get(&id) {
            return (pending.sent_to == Some(from)).then_some(id);
        }
        let is_result = !matches!(reply, Reply::NotLeader(_) | Reply::Lost(_) | Reply::Busy);
        let was_asked = self.renumbered.get(&id)?.1 == Some(from);
        while let Some((next, _)) = self.renumbered.get(&id) {
            id = *next;
        }
        (is_result && was_asked && self.asks.contains_key(&id)).then_some(id)
    }

    pub(crate) fn handle_timeout(&mut self, now: Time) {
        if self.asks.is_empty() {
            self.renumbered.clear();
        }
        while let Some(id) = self.again.pop_due(now) {
            let Some(pending) = self.asks.get_mut(&id) else {
                continue;
            };
            let silent_at = pending.sent_to.map_or(now, |to| {
                let mut flow = self.flows.of(&to);
                pending.deadline.follow(flow);
                // A renewal passes the backlog, and has little time to find another voter.
                if matches!(pending.ask, Ask::KeepAlive(_) | Ask::Confirm(_)) {
                    (flow.sending_at, flow.receiving_at) = (Time::ZERO, Time::ZERO);
                }
                flow.silent_at(pending.repeated, pending.patience(self.retry))
            });
            if now < silent_at.min(pending.deadline.at) {
                self.again.set(id, silent_at.min(pending.deadline.at));
            } else if now < pending.deadline.at {
                // The node that did not answer may have failed.
                self.leader.take_if(|_| pending.sent_to.is_some());
                self.send(now, id);
            } else if let Some(pending) = self.asks.remove(&id) {
                self.give_up(now, pending);
            }
        }
        while let Some(id) = self.waiting_until.pop_due(now) {
            if let Some((.., deadline)) = self.waiting.iter_mut().find(|it| it.0 == id)
                && let Some(asked) = self.asks.values().find_map(|it| it.sent_to)
                && deadline.follow(self.flows.of(&asked)) > now
            {
                self.waiting_until.set(id, deadline.at);
                continue;
            }
            self.waiting.retain(|(waits, _, _)| *waits != id);
            self.done(id, Err(self.unreached()));
        }
        self.keep_alive(now);
    }

    pub(crate) fn poll_timeout(&self) -> Option<Time> {
        let times = [
            self.again.next(),
            self.attend.next(),
            self.waiting_until.next(),
        ];
        times.into_iter().flatten().min()
    }

    pub(crate) fn poll_wish(&mut self) -> Option<ClientOutput> {
        self.wishes.pop_front()
    }

    fn done(&mut self, id: RequestId, result: Result<StrongDone, StrongError>) {
        self.wishes.push_back(ClientOutput::Done(id, result));
    }

    fn ask(&mut self, now: Time, purpose: Purpose, ask: Ask, deadline: Deadline) {
        self.next_ask += 1;
        let pending = Pending {
            purpose,
            ask,
            deadline,
            sent_to: None,
            sent: None,
            repeated: now,
            open: 0,
        };
        self.asks.insert(self.next_ask, pending);
        self.send(now, self.next_ask);
    }

    fn send(&mut self, now: Time, id: u64) {
        let to = self.node_for(id);
        let Some(mut pending) = self.asks.remove(&id) else {
            return;
        };
        self.again.remove(&id);
        // A node that has refused a request also refuses its copies and all requests with lower
        // numbers. A request that goes to another node, or is sent again after a refusal, therefore
        // gets a new number.
        let id = match to.is_some() && pending.sent_to == to {
            true => id,
            false => {
                self.next_ask += 1;
                if pending.open > 0 {
                    self.renumbered.insert(id, (self.next_ask, pending.sent_to));
                }
                if self.renumbered.len() > ASKS_MAX {
                    self.renumbered.pop_first();
                }
                self.next_ask
            }
        };
        (pending.sent_to, pending.repeated) = (to, now);
        let again = (now + pending.patience(self.retry)).min(pending.deadline.at);
        if let Some(to) = to {
            pending.sent.get_or_insert(now);
            pending.open += 1;
            self.wishes
                .push_back(ClientOutput::Ask(to, id, pending.ask.clone()));
        }
        self.asks.insert(id, pending);
        self.again.set(id, again);
    }

    /// Handles a new leader, if this node takes part in the group. Requests to other nodes are
    /// repeated, because they may never be answered.
    pub(crate) fn handle_leader(&mut self, now: Time, leader: NodeId) {
        if !self.flows.0.contains_key(&leader) {
            return;
        }
        self.leader = Some(leader);
        let waits = |pending: &Pending| {
            let elsewhere = pending.sent_to.is_some_and(|to| to != leader);
            elsewhere && !matches!(pending.ask, Ask::Stale(_))
        };
        let asks = self.asks.iter().filter(|(_, pending)| waits(pending));
        for id in asks.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.send(now, id);
        }
    }

    fn ask_later(&mut self, id: u64, at: Time) {
        if let Some(pending) = self.asks.get_mut(&id) {
            pending.sent_to = None;
            self.again.set(id, at.min(pending.deadline.at));
        }
    }

    /// Returns the node to which a request goes next. A stale read goes to this node first if it
    /// takes part in the group.
    fn node_for(&mut self, id: u64) -> Option<NodeId> {
        let begins =
            |pending: &Pending| matches!(pending.ask, Ask::Stale(_)) && pending.sent.is_none();
        let here = self.asks.get(&id).is_some_and(begins) && self.nodes.contains(&self.me);
        if here {
            return Some(self.me);
        }
        self.next_node()
    }

    /// Returns the leader, or the next node that may know it.
    fn next_node(&mut self) -> Option<NodeId> {
        let reachable = |node: &NodeId| self.flows.0.contains_key(node);
        if let Some(leader) = self.leader.filter(reachable) {
            return Some(leader);
        }
        let place = self.nodes.iter().position(reachable)?;
        self.nodes.rotate_left(place + 1);
        self.nodes.back().copied()
    }

    fn answered(&mut self, now: Time, pending: Pending, reply: Reply) {
        let sent = pending.sent.unwrap_or(now);
        match (pending.purpose, reply) {
            (Purpose::Request(id), Reply::Finding(finding)) => {
                self.done(id, Ok(StrongDone::Found(finding)));
            }
            (Purpose::Request(id), Reply::Command(Err(refusal))) => {
                self.done(id, Err(refusal.into()));
            }
            (Purpose::Request(id), Reply::Turn(turn)) => self.done(id, Ok(StrongDone::Turn(turn))),
            (Purpose::Request(id), Reply::Changes(changes)) => {
                self.done(id, Ok(StrongDone::Changes(changes)));
            }
            (Purpose::Request(id), Reply::Stale(stale)) => {
                self.done(id, Ok(StrongDone::Stale(stale)));
            }
            (Purpose::InSession(id, session, number), Reply::Command(mut answer)) => {
                // Only another copy of this node can have confirmed an open request.
                if matches!(answer, Err(Refusal::Forgotten { .. })) {
                    answer = Err(Refusal::SessionExpired { session });
                }
                self.end_turn(session, number, sent);
                let expired = matches!(answer, Err(Refusal::SessionExpired { .. }));
                if expired && self.own == Own::Open(session) {
                    self.lose(session);
                    self.begin_again(id, pending);
                } else {
                    if expired {
                        self.lose(session);
                    } else if answer == Ok(Outcome::Closed) {
                        self.sessions.remove(&session);
                        self.attend.remove(&session);
                    }
                    self.done(id, answer.map(StrongDone::Done).map_err(StrongError::from));
                }
                self.use_own(now);
            }
            (Purpose::Open(id, ttl), Reply::Command(answer)) => {
                if let Ok(Outcome::Opened { session }) = &answer {
                    self.keep(*session, ttl, sent);
                }
                self.done(id, answer.map(StrongDone::Done).map_err(StrongError::from));
            }
            (Purpose::Resume(id, session, ttl, sequence), Reply::Command(answer)) => {
                let resumed = self.resumed(session, (ttl, sequence), sent, answer);
                self.done(id, resumed);
            }
            (Purpose::OpenOwn, Reply::Command(Ok(Outcome::Opened { session }))) => {
                self.keep(session, OWN_TTL, sent);
                self.own = Own::Open(session);
                self.use_own(now);
            }
            (Purpose::OpenOwn, Reply::Command(answer)) => {
                self.own = Own::None;
                self.waiting_until = Deadlines::default();
                for (id, _, _) in core::mem::take(&mut self.waiting) {
                    let refused = answer
                        .clone()
                        .err()
                        .map_or(StrongError::Busy, StrongError::from);
                    self.done(id, Err(refused));
                }
            }
            // The session has ended in any case.
            (Purpose::CloseOwn, Reply::Command(_)) => {}
            (Purpose::KeepAlive, Reply::Ended(ended)) => {
                self.kept_alive(sent, pending.ask, &ended);
            }
            // The reply does not match the request, so its sender does not behave like a leader.
            (purpose, _) => self.fail(now, purpose, StrongError::Unknown),
        }
    }

    /// Repeats a request in a new session, because the shared session had expired. If an earlier
    /// copy may have been applied, the request fails with an unknown outcome instead.
    fn begin_again(&mut self, id: RequestId, pending: Pending) {
        let Ask::Command(Command::Request { request, .. }) = pending.ask else {
            return;
        };
        if pending.open > 1 {
            return self.done(id, Err(StrongError::Unknown));
        }
        self.waiting_until.set(id, pending.deadline.at);
        self.waiting.push_back((id, request, pending.deadline));
    }

    fn give_up(&mut self, now: Time, pending: Pending) {
        let unknown = matches!(pending.ask, Ask::Command(_)) && pending.open > 0;
        let error = if unknown {
            StrongError::Unknown
        } else {
            self.unreached()
        };
        self.fail(now, pending.purpose, error);
    }

    fn unreached(&self) -> StrongError {
        if self.nodes.is_empty() {
            StrongError::NoGroup
        } else {
            StrongError::Unavailable
        }
    }

    fn fail(&mut self, now: Time, purpose: Purpose, error: StrongError) {
        match purpose {
            Purpose::Request(id) | Purpose::Open(id, _) | Purpose::Resume(id, ..) => {
                self.done(id, Err(error));
            }
            Purpose::InSession(id, session, number) => {
                if let Some(kept) = self.sessions.get_mut(&session) {
                    kept.unanswered.remove(&number);
                }
                self.done(id, Err(error));
            }
            Purpose::OpenOwn => {
                self.own = Own::None;
                if !self.waiting.is_empty() {
                    self.use_own(now);
                }
            }
            Purpose::KeepAlive | Purpose::CloseOwn => {}
        }
    }
}

#[cfg(test)]
mod tests;
