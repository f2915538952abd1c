//! Probes, which check whether members are alive.
//!
//! Source: SWIM, sections 3.1 and 4.3; Lifeguard (Dadgar, Phillips, Currey 2018), section IV-A.
//! Where we differ, and why:
//!
//! * A ping is repeated until the answer arrives, for the first time after a few round trips. A
//!   repetition costs some ten bytes, whereas a false suspicion is sent to the whole mesh twice.
//!   This keeps the traffic low at 20 % message loss.
//! * Two of the members that are asked for indirect pings are not random: the last one that has
//!   reached the target for this node, and one that has answered this node lately. If a node
//!   reaches only a few members, or only a few members reach it, it neither accuses all others nor
//!   is accused by all others.
//! * The contents of a late ack are ignored, because a refutation is also sent separately.
//! * Dead members are probed too, but slowly. After a pause, a node gives its suspects more time.

use core::time::Duration;

use std::collections::{BTreeSet, VecDeque};

use rand::RngExt;

use crate::message::Purpose;
use crate::planted::{Bug, planted};
use crate::questions::{Awaited, Question};
use crate::timing::SHORTEST;
use crate::{Coordinate, Membership, NodeId, State, Time};

/// The probe of the current period.
#[derive(Debug)]
pub(crate) struct Probe {
    target: NodeId,
    /// The incarnation of the target at the start of the probe. If this node hears of a newer one,
    /// the target is alive.
    incarnation: u64,
    /// The numbers of the ping and its repetitions. Each has its own number, so that an answer
    /// measures the round-trip time.
    sequences: Vec<u64>,
    /// The request for indirect pings, if any, and the number of members that received it.
    request: Option<(u64, u32)>,
    /// Time until the next repetition of the ping.
    wait: Duration,
    answered: bool,
}

/// The members that have answered pings of this node lately.
#[derive(Debug, Default)]
pub(crate) struct Reached(VecDeque<NodeId>);

impl Reached {
    fn add(&mut self, id: NodeId) {
        if !self.0.contains(&id) {
            if self.0.len() == REACHED_MAX {
                self.0.pop_front();
            }
            self.0.push_back(id);
        }
    }

    pub(crate) fn keep(&mut self, ids: &BTreeSet<NodeId>) {
        self.0.retain(|id| ids.contains(id));
    }
}

impl Membership {
    /// Ends the probe of this period. If the target has not answered, this starts a suspicion
    /// (SWIM).
    pub(crate) fn finish_probe(&mut self, now: Time) {
        self.clocks.repeat = None;
        self.clocks.indirect = None;
        let probe = self.probe.take();
        if let Some(probe) = probe
            && !probe.answered
        {
            let silent = self.unanswered_by_relays(&probe);
            self.timing.strain(silent);
            self.accuse(now, probe.target, probe.incarnation);
        }
        self.questions.expire(now);
    }

    /// Returns the number of relays that have sent neither an ack nor a nack. If there were no
    /// relays to ask, this node may be at fault too, which counts as one.
    fn unanswered_by_relays(&mut self, probe: &Probe) -> u32 {
        let Some((request, asked)) = probe.request else {
            return 1;
        };
        let nacks = match self
            .questions
            .remove(request)
            .map(|awaited| awaited.purpose)
        {
            Some(Question::Request { nacks }) => nacks.len(),
            Some(Question::Ping | Question::Relay { .. }) | None => 0,
        };
        asked.saturating_sub(u32::try_from(nacks).unwrap_or(u32::MAX))
    }

    pub(crate) fn start_probe(&mut self, now: Time) {
        self.clocks.probe = now + self.timing.probe_period(None);
        if self.me.state == State::Left {
            return;
        }
        self.count_in_round(now);
        let Some(target) = self.next_target() else {
            if self.table.live().is_empty() {
                // The next member that appears brings the probe forward.
                self.clocks.probe = now + self.timing.base_period().saturating_mul(ALONE);
            }
            return self.sleep_after_round();
        };
        let incarnation = self.member(target).map_or(0, |member| member.incarnation);
        let round_trip = self.distance(target);
        self.clocks.probe = now + self.timing.probe_period(round_trip);
        let sequence = self.ping_for_probe(now, target);
        let wait = self.timing.repeat_after(round_trip);
        self.clocks.repeat = Some(now + wait);
        self.clocks.indirect = Some(now + self.timing.probe_timeout(round_trip));
        self.probe = Some(Probe {
            target,
            incarnation,
            sequences: vec![sequence],
            request: None,
            wait,
            answered: false,
        });
    }

    /// Repeats the ping, and plans the next repetition after one and a half times the current wait.
    pub(crate) fn repeat_ping(&mut self, now: Time) {
        self.clocks.repeat = None;
        let Some(probe) = self.probe.as_mut().filter(|probe| !probe.answered) else {
            return;
        };
        probe.wait = probe.wait.saturating_mul(3) / 2;
        let (target, next) = (probe.target, now + probe.wait);
        if next < self.clocks.probe {
            self.clocks.repeat = Some(next);
        }
        let sequence = self.ping_for_probe(now, target);
        if let Some(probe) = self.probe.as_mut() {
            probe.sequences.push(sequence);
        }
    }

    /// Sends a ping for the current probe. An answer that is too late for the probe still measures
    /// the round-trip time, so that the next probe waits longer.
    fn ping_for_probe(&mut self, now: Time, target: NodeId) -> u64 {
        let until = self.clocks.probe + self.timing.base_timeout().saturating_mul(4);
        self.ping(now, target, Question::Ping, until)
    }

    /// Asks other members for indirect pings because the direct ping was not answered in time, and
    /// repeats the direct ping.
    pub(crate) fn ask_others(&mut self, now: Time) {
        let Some(probe) = self.probe.as_mut().filter(|probe| !probe.answered) else {
            return;
        };
        let target = probe.target;
        let rest = self.clocks.probe.since(now);
        if let Some((sequence, _)) = probe.request {
            return self.ask_again(sequence, target);
        }
        // The rest of the period is long enough for two more pings.
        probe.wait = rest / 5;
        self.repeat_ping(now);
        let asked = self.relays_for(target);
        if asked.is_empty() {
            return;
        }
        self.clocks.indirect = Some(now + rest / 2);
        let count = u32::try_from(asked.len()).unwrap_or(u32::MAX);
        let question = Question::Request { nacks: Vec::new() };
        let until = self.clocks.probe + self.timing.base_timeout();
        let sequence = self.await_answer(now, asked.clone(), question, until);
        if let Some(probe) = self.probe.as_mut() {
            probe.request = Some((sequence, count));
        }
        for to in asked {
            self.tell(to, Purpose::PingReq { sequence, target });
        }
    }

    /// Repeats the request for indirect pings to the members that have not answered, because the
    /// request or the answer may be lost.
    fn ask_again(&mut self, sequence: u64, target: NodeId) {
        let Some(awaited) = self.questions.get_mut(sequence) else {
            return;
        };
        let mut silent = awaited.from.clone();
        if let Question::Request { nacks } = &awaited.purpose {
            silent.retain(|id| !nacks.contains(id));
        }
        for to in silent {
            self.tell(to, Purpose::PingReq { sequence, target });
        }
    }

    /// Returns the relays for a target: the last member that has reached the target for this node,
    /// a member that has answered this node lately, and random ones.
    fn relays_for(&mut self, target: NodeId) -> Vec<NodeId> {
        let count = self.config.indirect_probes;
        let known = self
            .table
            .get(target)
            .and_then(|record| record.dealings()?.relay);
        let reached = self.one_reached();
        let live = self.table.live();
        let mut relays: Vec<NodeId> = Vec::with_capacity(count);
        for id in known.into_iter().chain(reached) {
            if relays.len() < count && id != target && live.contains(&id) && !relays.contains(&id) {
                relays.push(id);
            }
        }
        for id in self.pick(count, target) {
            if relays.len() < count && !relays.contains(&id) {
                relays.push(id);
            }
        }
        relays
    }

    /// Returns a random member that has answered lately.
    pub(crate) fn one_reached(&mut self) -> Option<NodeId> {
        let count = self.reached.0.len();
        let at = self.rng.random_range(0..count.max(1));
        self.reached.0.get(at).copied()
    }

    /// Returns the time between two probes of dead members. If members keep connections to only a
    /// few others, each of them probes less often, because each probe needs a new connection. All
    /// members together then probe as often as a few members alone.
    pub(crate) fn dead_probe_wait(&self) -> Duration {
        let times = match self.keeps_to_few() {
            true => u32::try_from(self.size() / SEEKERS)
                .unwrap_or(u32::MAX)
                .max(1),
            false => 1,
        };
        let period = self.config.dead_probe_period.max(SHORTEST);
        period.saturating_mul(times)
    }

    /// Probes the next dead member. If it answers, it is told that it counts as down, and refutes.
    pub(crate) fn probe_dead(&mut self, now: Time) {
        // Planted bug: without probes of the dead, the halves of a split mesh consider each other
        // to be dead for good.
        if self.me.state == State::Left || planted(Bug::DeadNotProbed) {
            return;
        }
        let after = (
            core::ops::Bound::Excluded(self.dead_cursor),
            core::ops::Bound::Unbounded,
        );
        let down = self.table.down();
        let Some(target) = down.range(after).next().or_else(|| down.first()).copied() else {
            return;
        };
        self.dead_cursor = target;
        // A node on battery leaves this to the others, if there are any.
        if !self.spared.is_everybody() || self.circle().is_empty() {
            let until = now + self.timing.base_period();
            self.ping(now, target, Question::Ping, until);
        }
        self.offer_dead(target);
    }

    pub(crate) fn answer_ping(&mut self, from: NodeId, sequence: u64) {
        // It is enough to send the coordinate with every second ack.
        let coordinate = sequence
            .is_multiple_of(2)
            .then(|| self.vivaldi.coordinate());
        self.tell(
            from,
            Purpose::Ack {
                sequence,
                coordinate,
            },
        );
    }

    /// Handles an answer that [`Membership::expects`] has admitted.
    pub(crate) fn handle_ack(
        &mut self,
        now: Time,
        from: NodeId,
        sequence: u64,
        coordinate: Option<Coordinate>,
    ) {
        let Some(Awaited {
            measures, purpose, ..
        }) = self.questions.remove(sequence)
        else {
            return;
        };
        if let Some(record) = self.table.get_mut(from) {
            let known = &mut record.dealings_mut().coordinate;
            *known = coordinate.or(*known);
        }
        self.measured(from, measures.map(|asked| now.since(asked)));
        match purpose {
            Question::Ping => {
                if !self.spared.speaks_first(&from) && !self.partial.contains(&from) {
                    self.reached.add(from);
                }
                if let Some(record) = self.table.get_mut(from) {
                    let dealings = record.dealings_mut();
                    dealings.answered = Some(now);
                    dealings.relay = None;
                }
                self.answered(|probe| probe.sequences.contains(&sequence));
            }
            Question::Relay {
                origin, sequence, ..
            } => self.tell(origin, Purpose::PingReqAck { sequence }),
            // `expects` refuses this case.
            Question::Request { .. } => {}
        }
    }

    /// Handles the report of a relay that the target has answered.
    pub(crate) fn handle_request_ack(&mut self, from: NodeId, sequence: u64) {
        self.questions.remove(sequence);
        let asked = |probe: &Probe| {
            probe
                .request
                .is_some_and(|(request, _)| request == sequence)
        };
        if let Some(target) = self.answered(asked)
            && let Some(record) = self.table.get_mut(target)
        {
            record.dealings_mut().relay = Some(from);
        }
    }

    /// Handles the report of a relay that the target has not answered. The relay itself is
    /// therefore reachable.
    pub(crate) fn handle_nack(&mut self, from: NodeId, sequence: u64) {
        if let Some(awaited) = self.questions.get_mut(sequence)
            && let Question::Request { nacks } = &mut awaited.purpose
            && !nacks.contains(&from)
        {
            nacks.push(from);
        }
    }

    /// Handles the progress of a long transfer with a member. It answers a probe of this member,
    /// because the ack may wait in the same line.
    #[doc(hidden)]
    pub fn handle_transfer(&mut self, peer: NodeId) {
        self.answered(|probe| probe.target == peer);
    }

    /// Marks the current probe as answered if `this` matches it, and returns its target.
    fn answered(&mut self, this: impl Fn(&Probe) -> bool) -> Option<NodeId> {
        let probe = self.probe.as_mut().filter(|probe| this(probe))?;
        if !probe.answered {
            probe.answered = true;
            self.clocks.indirect = None;
            self.clocks.repeat = None;
            self.timing.relax();
            let target = probe.target;
            self.sleep_after_round();
            return Some(target);
        }
        Some(probe.target)
    }
}

/// Number of periods after which a node that knows no live member looks for one to probe.
const ALONE: u32 = 60;
const REACHED_MAX: usize = 8;
/// Number of members that would together probe the dead at the full rate.
const SEEKERS: usize = 16;
