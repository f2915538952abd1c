//! Requests in progress, and pings on behalf of other members.
//!
//! A relay that gets no answer reports this in time (Lifeguard's nack), so that the requesting node
//! knows that its own network works.

use core::time::Duration;

use std::collections::{BTreeMap, BTreeSet};

use crate::membership::RejectMessage;
use crate::message::{Message, Purpose};
use crate::{Membership, NodeId, Time};

/// All requests in progress by sequence number, and the times at which relays continue.
#[derive(Debug, Default)]
pub(crate) struct Questions {
    open: BTreeMap<u64, Awaited>,
    wakes: BTreeSet<(Time, u64)>,
}

/// A request in progress.
#[derive(Debug)]
pub(crate) struct Awaited {
    /// The nodes that may answer: the target of a ping, or all members that received a request.
    pub(crate) from: Vec<NodeId>,
    /// When the request was sent. `None` if it was repeated since, because an answer then measures
    /// nothing.
    pub(crate) measures: Option<Time>,
    pub(crate) until: Time,
    pub(crate) purpose: Question,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Question {
    /// A ping of this node.
    Ping,
    /// A request of this node for indirect pings, and the relays that have reported no answer from
    /// the target.
    Request { nacks: Vec<NodeId> },
    /// A ping on behalf of another member.
    Relay {
        origin: NodeId,
        sequence: u64,
        repeated: bool,
    },
}

impl Awaited {
    pub(crate) const fn is_request(&self) -> bool {
        matches!(self.purpose, Question::Request { .. })
    }

    pub(crate) const fn is_ping(&self) -> bool {
        !self.is_request()
    }
}

impl Questions {
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn get_mut(&mut self, sequence: u64) -> Option<&mut Awaited> {
        self.open.get_mut(&sequence)
    }

    pub(crate) fn insert(&mut self, sequence: u64, awaited: Awaited) {
        self.open.insert(sequence, awaited);
    }

    pub(crate) fn remove(&mut self, sequence: u64) -> Option<Awaited> {
        self.open.remove(&sequence)
    }

    pub(crate) fn next_wake(&self) -> Option<Time> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Drops the requests that have timed out.
    pub(crate) fn expire(&mut self, now: Time) {
        self.open.retain(|_, awaited| awaited.until > now);
    }

    fn wake(&mut self, at: Time, sequence: u64) {
        self.wakes.insert((at, sequence));
    }

    fn due(&mut self, now: Time) -> Option<u64> {
        let (at, sequence) = *self.wakes.first().filter(|(at, _)| *at <= now)?;
        self.wakes.remove(&(at, sequence));
        Some(sequence)
    }
}

impl Membership {
    pub(crate) fn relay_ping(&mut self, now: Time, origin: NodeId, sequence: u64, target: NodeId) {
        if !self.permit_probe(target) {
            return self.tell(origin, Purpose::PingReqNack { sequence });
        }
        let question = Question::Relay {
            origin,
            sequence,
            repeated: false,
        };
        let wait = self.timing.nack_after();
        let own = self.ping(now, target, question, now + wait + wait);
        self.questions.wake(now + wait / 3, own);
    }

    /// Continues the pings on behalf of other members that were not answered. The first time, the
    /// ping is repeated; the second time, the requesting member is told.
    pub(crate) fn remind_relays(&mut self, now: Time) {
        while let Some(own) = self.questions.due(now) {
            self.remind_relay(now, own);
        }
    }

    fn remind_relay(&mut self, now: Time, own: u64) {
        let wait = self.timing.nack_after();
        let Some(awaited) = self.questions.get_mut(own) else {
            return;
        };
        let Question::Relay {
            origin,
            sequence,
            repeated,
        } = &mut awaited.purpose
        else {
            return;
        };
        if *repeated {
            let (to, sequence) = (*origin, *sequence);
            self.tell(to, Purpose::PingReqNack { sequence });
        } else {
            *repeated = true;
            awaited.measures = None;
            let targets = awaited.from.clone();
            for target in targets {
                self.tell(target, Purpose::Ping { sequence: own });
            }
            self.questions.wake(now + wait * 2 / 3, own);
        }
    }

    pub(crate) fn expects(
        &mut self,
        sequence: u64,
        from: NodeId,
        kind: fn(&Awaited) -> bool,
    ) -> Result<(), RejectMessage> {
        match self.questions.get_mut(sequence) {
            Some(awaited) if kind(awaited) && awaited.from.contains(&from) => Ok(()),
            Some(_) | None => Err(RejectMessage::UnexpectedAck),
        }
    }

    pub(crate) fn may_relay(&self, target: NodeId) -> Result<(), RejectMessage> {
        let count = self.questions.len();
        if !self.table.live().contains(&target) {
            Err(RejectMessage::UnknownTarget { target })
        } else if count >= self.config.relays_max {
            Err(RejectMessage::Busy { count })
        } else {
            Ok(())
        }
    }

    pub(crate) fn ping(
        &mut self,
        now: Time,
        target: NodeId,
        purpose: Question,
        until: Time,
    ) -> u64 {
        let sequence = self.await_answer(now, vec![target], purpose, until);
        self.tell(target, Purpose::Ping { sequence });
        sequence
    }

    /// Registers a request in progress. The number of requests is limited by this node's own probes
    /// in a few periods, and by [`Config::relays_max`](crate::Config::relays_max).
    pub(crate) fn await_answer(
        &mut self,
        now: Time,
        from: Vec<NodeId>,
        purpose: Question,
        until: Time,
    ) -> u64 {
        self.sequence = self.sequence.wrapping_add(1);
        let awaited = Awaited {
            from,
            measures: Some(now),
            until,
            purpose,
        };
        self.questions.insert(self.sequence, awaited);
        self.sequence
    }

    /// Sends a short message, with as much news as fits.
    pub(crate) fn tell(&mut self, to: NodeId, purpose: Purpose) {
        let claims = self.news_for(to, self.config.piggyback_bytes_max);
        self.send(to, &Message { purpose, claims });
    }

    /// Records the round-trip time to a peer, and updates the coordinate of this node.
    pub(crate) fn measured(&mut self, peer: NodeId, round_trip: Option<Duration>) {
        let Some(record) = self.table.get_mut(peer) else {
            return;
        };
        let Some(round_trip) = round_trip else {
            return;
        };
        let dealings = record.dealings_mut();
        dealings.round_trips.add(round_trip);
        if let (Some(coordinate), Some(typical)) =
            (dealings.coordinate, dealings.round_trips.typical())
        {
            self.vivaldi.moved_by(&mut self.rng, &coordinate, typical);
        }
    }
}
