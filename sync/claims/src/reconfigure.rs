//! Keeps the acceptors equal to the voters.
//!
//! The leader of the strong group reads the record, [carries the votes](crate::carry), and swaps the
//! record. Two leaders can do this at once: only one swap succeeds, and copied votes do no harm.

use core::time::Duration;

use meshwork_membership::{NodeId, Time};
use rand::Rng;

use crate::carry::{CarryOver, CarryStep};
use crate::message::{Demand, Exchange, Reply, decode_record, encode_record};
use crate::outbox::Outbox;
use crate::{ClaimsOutput, Epoch, GroupView};

/// The answer to [`ClaimsOutput::ReadRecord`] or [`ClaimsOutput::SwapRecord`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordAnswer {
    /// The record after the request.
    Found(Option<Vec<u8>>),
    /// The strong group has not answered.
    Failed,
}

#[derive(Debug, Default)]
pub(crate) struct Reconfiguration {
    /// The latest epoch after which a member has demanded another.
    demand: Option<(u64, Demand)>,
    /// Whether a request to the strong group is open.
    is_asking: bool,
    /// The time of the next read, or of the next repetition within a change.
    due: Option<Time>,
    change: Option<EpochChange>,
}

#[derive(Debug)]
struct EpochChange {
    old: Option<Vec<u8>>,
    carry: CarryOver,
    step: u64,
    sent: Time,
    repetitions: u32,
    is_carried: bool,
}

const RETRY: Duration = Duration::from_millis(100);
const REPEAT: Duration = Duration::from_secs(1);
/// The repetitions of a read after which a change continues without the slowest acceptors.
const PATIENCE: u32 = 5;

impl Reconfiguration {
    pub(crate) const fn is_changing(&self) -> bool {
        self.change.is_some()
    }

    pub(crate) fn handle_view(&mut self, view: &GroupView, now: Time) {
        let fits =
            |next: &Epoch| view.leads && next.acceptors == view.voters && next.group == view.group;
        self.change.take_if(|change| !fits(&change.carry.next));
        self.demand.take_if(|_| !view.leads);
        if self.change.is_none() {
            self.due = (view.leads && (view.has_record || self.demand.is_some())).then_some(now);
        }
    }

    pub(crate) fn handle_demand(&mut self, epoch: u64, demand: Demand, now: Time) {
        self.demand = self.demand.max(Some((epoch, demand)));
        self.change
            .take_if(|change| demand == Demand::Recovery && !change.carry.is_recovery);
        self.due.get_or_insert(now);
    }

    pub(crate) fn poll_timeout(&self) -> Option<Time> {
        self.due.filter(|_| !self.is_asking)
    }

    pub(crate) fn handle_timeout(&mut self, out: &mut Outbox) {
        if self.poll_timeout().is_none_or(|at| at > out.now) {
            return;
        }
        let step = match &mut self.change {
            None => return self.ask(ClaimsOutput::ReadRecord, out),
            Some(change) if change.is_carried => CarryStep::Done,
            Some(change)
                if change
                    .carry
                    .awaited()
                    .values()
                    .any(|it| out.holds_up(it, change.sent)) =>
            {
                CarryStep::Wait
            }
            Some(change) => {
                change.repetitions += 1;
                if change.repetitions == 12 * PATIENCE {
                    tracing::warn!(
                        "the change of the acceptors of claims is stuck: see `meshwork strong status`"
                    );
                }
                if change.repetitions > PATIENCE {
                    change.carry.stop_waiting()
                } else {
                    CarryStep::Wait
                }
            }
        };
        self.advance(step, out);
    }

    pub(crate) fn handle_reply(
        &mut self,
        from: NodeId,
        exchange: Exchange,
        reply: Reply,
        out: &mut Outbox,
    ) {
        if let Some(change) = &mut self.change
            && change.carry.recipients().get(&exchange.acceptor) == Some(&from)
        {
            match change.carry.handle(exchange.acceptor, reply) {
                CarryStep::Wait => {}
                step @ (CarryStep::Next | CarryStep::Done | CarryStep::Overtaken) => {
                    self.advance(step, out)
                }
            }
        }
    }

    /// Handles a new acceptor's report of a lost slot, which may arrive after the majority's replies.
    pub(crate) fn handle_damage(&mut self, from: NodeId, out: &mut Outbox) {
        if let Some(change) = self.change.as_mut().filter(|it| !it.is_carried)
            && change.carry.next.acceptors.values().any(|it| *it == from)
            && change.carry.stop_live() == CarryStep::Next
        {
            self.advance(CarryStep::Next, out);
        }
    }

    /// Whether a reply belongs to the present request of a change.
    pub(crate) fn expects(&self, exchange: Exchange) -> bool {
        self.change
            .as_ref()
            .is_some_and(|it| it.step == exchange.step && !it.is_carried)
    }

    /// Begins a change if one is needed. Returns the recorded epoch, if it belongs to this group.
    pub(crate) fn handle_record(
        &mut self,
        answer: RecordAnswer,
        view: &GroupView,
        out: &mut Outbox,
    ) -> Option<Epoch> {
        self.is_asking = false;
        let RecordAnswer::Found(old) = answer else {
            self.due = view.leads.then_some(out.now + RETRY);
            return None;
        };
        (self.change, self.due) = (None, None);
        // A record of a later release stays as it is.
        let recorded: Epoch = old
            .as_deref()
            .map_or(Some(Epoch::default()), decode_record)?;
        if view.leads
            && let Some(mut carry) = self.plan(&recorded, view, out)
        {
            // The epoch of another group decides no claims.
            if recorded.group == view.group {
                carry.start_live(out.rng.next_u64());
            }
            tracing::info!(epoch = carry.next.number, "the acceptors of claims change");
            self.change = Some(EpochChange {
                old,
                carry,
                step: 0,
                sent: out.now,
                repetitions: 0,
                is_carried: false,
            });
            self.advance(CarryStep::Next, out);
        }
        Some(recorded).filter(|it| it.group == view.group)
    }

    fn plan(&self, recorded: &Epoch, view: &GroupView, out: &Outbox) -> Option<CarryOver> {
        let is_own = recorded.group == view.group;
        let demand = self
            .demand
            .filter(|(epoch, _)| *epoch == recorded.number)
            .map(|(_, demand)| demand);
        let is_needed = match recorded.number {
            // A group that was reset stays blank for `meshwork strong restore` until the next claim.
            0 => self.demand.is_some(),
            _ => !is_own || recorded.acceptors != view.voters || demand > Some(Demand::Latest),
        };
        let number = if is_own {
            recorded.number + 1
        } else {
            view.first_epoch()
        };
        let mut next = Epoch {
            number,
            acceptors: view.voters.clone(),
            recovered_at: 0,
            group: view.group,
        };
        let sources = if is_own && demand != Some(Demand::Recovery) {
            next.recovered_at = recorded.recovered_at;
            recorded.acceptors.clone()
        } else if number == 1 {
            view.voters.clone()
        } else {
            next.recovered_at = number;
            let known = recorded.acceptors.iter().chain(&view.voters);
            known
                .filter(|(_, node)| out.reaches(node))
                .map(|(id, node)| (*id, *node))
                .collect()
        };
        is_needed.then(|| CarryOver::new(sources, next))
    }

    fn advance(&mut self, step: CarryStep, out: &mut Outbox) {
        let Some(change) = &mut self.change else {
            return;
        };
        self.due = Some(out.now + REPEAT);
        match step {
            CarryStep::Wait => {}
            CarryStep::Next => (change.step, change.repetitions) = (out.rng.next_u64(), 0),
            CarryStep::Overtaken => return self.change = None,
            CarryStep::Done => {
                change.is_carried = true;
                let (old, new) = (change.old.clone(), encode_record(&change.carry.next));
                return self.ask(ClaimsOutput::SwapRecord { old, new }, out);
            }
        }
        let mut awaited = change.carry.awaited();
        self.due = Some(out.majority_flow(&awaited).silent_at(out.now, REPEAT));
        awaited.retain(|_, node| step == CarryStep::Next || !out.holds_up(node, change.sent));
        change.sent = out.now;
        out.request(&awaited, change.step, &change.carry.request());
    }

    fn ask(&mut self, request: ClaimsOutput, out: &mut Outbox) {
        self.is_asking = true;
        out.outputs.push_back(request);
    }
}
