//! The sessions that a node keeps alive: the shared one, and those that were opened on the node.

use std::collections::BTreeSet;
use std::time::Duration;

use meshwork_membership::Time;
use meshwork_sync::{Deadline, RequestId};

use super::{Client, ClientOutput, Pending, Purpose, TTL_MAX};
use crate::command::{Command, Outcome, Refusal, Request, SessionId, Transaction};
use crate::message::Ask;
use crate::request::{StrongDone, StrongError};
use crate::sessions::Answer;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Own {
    None,
    Opening,
    Open(SessionId),
}

/// A session that this node keeps alive.
#[derive(Debug)]
pub(super) struct KeptSession {
    ttl: Duration,
    /// When the last request was sent that the leader answered.
    pub(super) heard: Time,
    /// When to send the next keep-alive.
    tell: Time,
    next: u64,
    /// When the last request in the session was made.
    used: Time,
    /// Whether the session may own keys or locks.
    owns: bool,
    pub(super) unanswered: BTreeSet<u64>,
    /// The greatest number of an answered request.
    reached: u64,
    /// Whether the group was since continued from one copy, which may lack some of these requests.
    pub(super) in_doubt: bool,
    /// Whether the session is being closed. It is no longer kept alive, even if the request to
    /// close it is lost.
    closing: bool,
}

/// The time to live of the shared session, which is how long it survives a failure of the node.
pub(super) const OWN_TTL: Duration = Duration::from_secs(60);

/// Maximum number of requests in progress in one session. The group stores at least as many
/// answers.
const IN_SESSION_MAX: usize = 1_000;

impl Client {
    /// Sends the requests that wait for the shared session, and opens this session if necessary.
    pub(super) fn use_own(&mut self, now: Time) {
        match self.own {
            Own::Opening => {}
            Own::None if self.waiting.is_empty() => {}
            Own::None => {
                self.own = Own::Opening;
                let deadline = Deadline::fixed(now + OWN_TTL);
                self.ask(now, Purpose::OpenOwn, open(OWN_TTL), deadline);
            }
            Own::Open(session) => {
                while self.has_room(session)
                    && let Some(next) = self.waiting.pop_front()
                {
                    self.waiting_until.remove(&next.0);
                    self.in_session(now, session, next);
                }
            }
        }
    }

    pub(super) fn has_room(&self, session: SessionId) -> bool {
        let kept = self.sessions.get(&session);
        kept.is_some_and(|kept| kept.unanswered.len() < IN_SESSION_MAX)
    }

    pub(super) fn in_session(
        &mut self,
        now: Time,
        session: SessionId,
        (id, request, deadline): (RequestId, Request, Deadline),
    ) {
        let Some(kept) = self.sessions.get_mut(&session) else {
            let expired = Refusal::SessionExpired { session };
            return self.done(id, Err(expired.into()));
        };
        if kept.unanswered.len() >= IN_SESSION_MAX {
            return self.done(id, Err(StrongError::Busy));
        }
        kept.closing |= request == Request::Close;
        kept.owns |= request.may_own();
        kept.used = now;
        // Copies of a running node share the counter, but not the microsecond. With the number of
        // another copy, a request would get the stored answer of that copy.
        let sequence = kept.next.max(now.0);
        kept.next = sequence + 1;
        kept.unanswered.insert(sequence);
        let answered = kept.unanswered.first().map_or(0, |first| first - 1);
        let command = Command::Request {
            session,
            sequence,
            answered,
            request,
        };
        let purpose = Purpose::InSession(id, session, sequence);
        self.ask(now, purpose, Ask::Command(command), deadline);
    }

    pub(super) fn end_turn(&mut self, session: SessionId, number: u64, sent: Time) {
        self.change(session, |kept| {
            kept.unanswered.remove(&number);
            kept.reached = kept.reached.max(number);
            kept.heard = kept.heard.max(sent);
            kept.tell = kept.tell.max(sent + kept.ttl / 3);
        });
    }

    /// Changes a session, and then updates the time at which it needs attention.
    pub(super) fn change(&mut self, session: SessionId, change: impl FnOnce(&mut KeptSession)) {
        if let Some(kept) = self.sessions.get_mut(&session) {
            change(kept);
            self.attend.set(session, kept.tell.min(kept.ends()));
        }
    }

    pub(super) fn keep(&mut self, session: SessionId, ttl: Duration, sent: Time) {
        let kept = KeptSession {
            ttl,
            heard: sent,
            tell: sent + ttl / 3,
            next: 1,
            used: sent,
            owns: false,
            unanswered: BTreeSet::new(),
            reached: 0,
            in_doubt: false,
            closing: false,
        };
        self.attend.set(session, kept.tell.min(kept.ends()));
        self.sessions.insert(session, kept);
    }

    /// Keeps an abandoned session alive, if the group has accepted its first request from this node.
    pub(super) fn resumed(
        &mut self,
        session: SessionId,
        (ttl, sequence): (Duration, u64),
        sent: Time,
        answer: Answer,
    ) -> Result<StrongDone, StrongError> {
        answer?;
        if self.sessions.contains_key(&session) {
            return Err(StrongError::Busy);
        }

        self.keep(session, ttl, sent);
        self.change(session, |kept| {
            kept.next = sequence.saturating_add(1);
            kept.reached = sequence;
        });
        Ok(StrongDone::Done(Outcome::Opened { session }))
    }

    /// Handles the replacement of the group. The client asks the new group at once which of the
    /// sessions, and which of their requests, it knows.
    pub(crate) fn doubt_sessions(&mut self, now: Time) {
        for session in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.change(session, |kept| {
                kept.in_doubt = true;
                kept.tell = now;
            });
        }
    }

    /// Gives up all sessions.
    pub(crate) fn lose_sessions(&mut self) {
        while let Some(session) = self.sessions.keys().next().copied() {
            self.lose(session);
        }
    }

    /// Sends keep-alives for the sessions that need one, and drops those that the leader may have
    /// ended.
    pub(super) fn keep_alive(&mut self, now: Time) {
        let mut due = Vec::new();
        let mut shortest = TTL_MAX;
        while let Some(session) = self.attend.pop_due(now) {
            let Some(kept) = self.sessions.get(&session) else {
                continue;
            };
            let (ttl, ends) = (kept.ttl, kept.ends());
            let is_unused = self.own == Own::Open(session) && kept.is_unused(now);
            if ends <= now {
                self.lose(session);
            } else if is_unused {
                self.close_own(now, session);
            } else if kept.closing {
                self.change(session, |kept| kept.tell = ends);
            } else {
                self.change(session, |kept| kept.tell = now + ttl / 3);
                shortest = shortest.min(ttl);
                due.push(session);
            }
        }
        if !due.is_empty() {
            // A late answer counts, because a session lives from the time of the request.
            let deadline = Deadline::fixed(now + shortest * 2 / 3);
            let of = |session: &SessionId| self.sessions.get(session);
            let ask = match due.iter().filter_map(of).any(|kept| kept.in_doubt) {
                true => {
                    let reached = |id| (id, of(&id).map_or(0, |kept| kept.reached));
                    Ask::Confirm(due.into_iter().map(reached).collect())
                }
                false => Ask::KeepAlive(due),
            };
            self.ask(now, Purpose::KeepAlive, ask, deadline);
        }
    }

    /// Closes the shared session, so that an idle group can sleep. The next request opens another.
    fn close_own(&mut self, now: Time, session: SessionId) {
        self.own = Own::None;
        if let Some(kept) = self.sessions.remove(&session) {
            let close = Command::Request {
                session,
                sequence: kept.next,
                answered: kept.next - 1,
                request: Request::Close,
            };
            self.ask(
                now,
                Purpose::CloseOwn,
                Ask::Command(close),
                Deadline::fixed(now + kept.ttl),
            );
        }
    }

    /// Handles the reply to a keep-alive, which lists the sessions that have ended. The others are
    /// alive.
    pub(super) fn kept_alive(&mut self, sent: Time, asked: Ask, ended: &[SessionId]) {
        let is_confirmed = matches!(asked, Ask::Confirm(_));
        let Ask::KeepAlive(sessions) = asked.without_progress() else {
            return;
        };
        for session in sessions {
            if ended.contains(&session) {
                self.lose(session);
            } else {
                self.change(session, |kept| {
                    kept.heard = kept.heard.max(sent);
                    kept.in_doubt &= !is_confirmed;
                });
            }
        }
    }

    /// Drops a session that has ended. The outcome of its unanswered requests is unknown.
    pub(super) fn lose(&mut self, session: SessionId) {
        if self.sessions.remove(&session).is_none() {
            return;
        }
        self.attend.remove(&session);
        if self.own == Own::Open(session) {
            self.own = Own::None;
        }
        self.wishes.push_back(ClientOutput::Lost(session));
        let of_it = |pending: &Pending| matches!(pending.purpose, Purpose::InSession(_, of, _) if of == session);
        let lost = self.asks.extract_if(.., |_, pending| of_it(pending));
        for (ask, pending) in lost.collect::<Vec<_>>() {
            self.again.remove(&ask);
            if let Purpose::InSession(id, _, _) = pending.purpose {
                self.done(id, Err(StrongError::Unknown));
            }
        }
    }
}

impl KeptSession {
    /// Returns whether the shared session can be closed: it owns nothing, and there was no request
    /// for a while.
    fn is_unused(&self, now: Time) -> bool {
        let is_needed = self.owns || self.in_doubt || !self.unanswered.is_empty();
        !is_needed && now.since(self.used) >= self.ttl / 3
    }

    /// Returns until when the session is certainly alive. The leader counts the time from the
    /// moment at which it received the last request. This was not before the request was sent, but
    /// the clock of the leader may be faster.
    fn ends(&self) -> Time {
        self.heard + (self.ttl - self.ttl / DRIFT)
    }
}

/// The client drops a session when this fraction of its time to live is left, because the clocks of
/// client and leader may drift apart by one part in twenty. Clocks of real machines drift by less
/// than one in a thousand. A greater margin would tolerate more wrong clocks, but lose more
/// sessions without need.
const DRIFT: u32 = 20;

pub(super) fn open(ttl: Duration) -> Ask {
    let ttl_ms = u32::try_from(ttl.as_millis()).unwrap_or(u32::MAX);
    Ask::Command(Command::Open { ttl_ms })
}

/// Returns an empty request that renews a session, and confirms all its earlier numbers.
pub(super) fn resume(session: SessionId, sequence: u64) -> Ask {
    Ask::Command(Command::Request {
        session,
        sequence,
        answered: sequence.saturating_sub(1),
        request: Request::Transact(Transaction::default()),
    })
}
