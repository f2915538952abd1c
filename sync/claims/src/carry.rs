//! Carries the votes of one epoch to the acceptors of the next, page by page and without timers.
//!
//! **Invariant:** each page is read from a majority that has closed the old epoch, and is then
//! stored by a majority of the new acceptors. Every later majority thus knows each decided value.

use std::collections::{BTreeMap, BTreeSet};

use crate::epoch::majority;
use crate::message::{Reply, Request, Slot, SlotName, SlotPage};
use crate::planted::{ClaimBug, planted};
use crate::{Acceptors, Epoch};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CarryOver {
    /// The old acceptors. In a recovery, these are the reachable ones, and all have to answer.
    sources: Acceptors,
    pub(crate) next: Epoch,
    pub(crate) is_recovery: bool,
    phase: CarryPhase,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum CarryPhase {
    Reading(Option<SlotName>, BTreeMap<u64, SlotPage>),
    Writing(SlotPage, BTreeSet<u64>),
}

/// The effect of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CarryStep {
    Wait,
    /// There is a new request. Replies to earlier requests must no longer be passed in.
    Next,
    /// The strong group may record the next epoch.
    Done,
    /// Another change was faster.
    Overtaken,
}

impl CarryOver {
    pub(crate) const fn new(sources: Acceptors, next: Epoch) -> Self {
        Self {
            is_recovery: next.recovered_at == next.number,
            sources,
            next,
            phase: CarryPhase::Reading(None, BTreeMap::new()),
        }
    }

    pub(crate) const fn recipients(&self) -> &Acceptors {
        match self.phase {
            CarryPhase::Reading(..) => &self.sources,
            CarryPhase::Writing(..) => &self.next.acceptors,
        }
    }

    /// Returns the recipients that have not answered the present request.
    pub(crate) fn awaited(&self) -> Acceptors {
        let mut awaited = self.recipients().clone();
        awaited.retain(|id, _| match &self.phase {
            CarryPhase::Reading(_, pages) => !pages.contains_key(id),
            CarryPhase::Writing(_, stored) => !stored.contains(id),
        });
        awaited
    }

    pub(crate) fn request(&self) -> Request {
        let (epoch, is_recovery) = (self.next.number, self.is_recovery);
        match &self.phase {
            CarryPhase::Reading(after, _) => Request::Read {
                epoch,
                after: after.clone(),
                is_recovery,
            },
            CarryPhase::Writing(page, _) => Request::Write {
                epoch,
                recovered_at: self.next.recovered_at,
                slots: page.slots.clone(),
            },
        }
    }

    pub(crate) fn handle(&mut self, acceptor: u64, reply: Reply) -> CarryStep {
        match (&mut self.phase, reply) {
            (CarryPhase::Reading(_, pages), Reply::Page(page)) => {
                self.next.recovered_at = self.next.recovered_at.max(page.recovered_at);
                pages.insert(acceptor, page);
                // A further acceptor may have an intact copy of a lost slot.
                let has_losses = pages
                    .values()
                    .flat_map(|it| &it.slots)
                    .any(|(_, slot)| slot.is_lost);
                match pages.len() < self.sources.len() && (has_losses || self.is_recovery) {
                    true => CarryStep::Wait,
                    false => self.end_reading(),
                }
            }
            (CarryPhase::Writing(page, stored), Reply::Stored) => {
                stored.insert(acceptor);
                if stored.len() < majority(&self.next.acceptors) {
                    return CarryStep::Wait;
                }
                let Some(until) = page.until.take() else {
                    return CarryStep::Done;
                };
                self.phase = CarryPhase::Reading(Some(until), BTreeMap::new());
                CarryStep::Next
            }
            (_, Reply::Closed) => CarryStep::Overtaken,
            _ => CarryStep::Wait,
        }
    }

    /// Merges the pages that have arrived, if they are enough. A recovery gives up silent acceptors.
    pub(crate) fn end_reading(&mut self) -> CarryStep {
        let needed = if self.is_recovery {
            0
        } else {
            majority(&self.sources)
        };
        let pages = match &mut self.phase {
            CarryPhase::Reading(_, pages) if pages.len() >= needed.max(1) => std::mem::take(pages),
            CarryPhase::Reading(..) | CarryPhase::Writing(..) => return CarryStep::Wait,
        };
        if self.is_recovery {
            self.sources.retain(|id, _| pages.contains_key(id));
        }
        let (count, until) = (
            pages.len(),
            pages.values().filter_map(|it| it.until.clone()).min(),
        );
        let mut merged: BTreeMap<SlotName, (Slot, usize)> = BTreeMap::new();
        for (name, slot) in pages.into_values().flat_map(|page| page.slots) {
            if until.as_ref().is_none_or(|until| name <= *until)
                && !planted(ClaimBug::CarryOverSkipped)
            {
                let (known, losses) = merged.entry(name).or_default();
                *losses += usize::from(slot.is_lost);
                known.vote = known.vote.take().max(slot.vote);
                known.is_lost = *losses + needed > count;
            }
        }
        let slots = merged
            .into_iter()
            .map(|(name, (slot, _))| (name, slot))
            .collect();
        self.phase = CarryPhase::Writing(
            SlotPage {
                slots,
                until,
                ..SlotPage::default()
            },
            BTreeSet::new(),
        );
        CarryStep::Next
    }
}
