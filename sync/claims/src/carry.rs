//! Carries the votes of one epoch to the acceptors of the next, page by page and without timers.
//!
//! **Invariant:** each page is read from a majority that has closed the old epoch, and is then
//! stored by a majority of the new acceptors. Every later majority thus knows each decided value.
//!
//! A live copy reaches the same state while claims continue. A fixed majority sends all its votes,
//! and then the changes in its [journals](crate::journal). Only the last pass closes the epoch.

use std::collections::{BTreeMap, BTreeSet};

use crate::acceptor::{PAGE_BYTES, slot_bytes};
use crate::epoch::majority;
use crate::message::{Pass, Reply, Request, Slot, SlotName, SlotPage};
use crate::planted::{ClaimBug, planted};
use crate::{Acceptors, Epoch};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CarryOver {
    /// The old acceptors. In a recovery, these are the reachable ones, and all have to answer.
    sources: Acceptors,
    pub(crate) next: Epoch,
    pub(crate) is_recovery: bool,
    phase: CarryPhase,
    live: Option<LiveCopy>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LiveCopy {
    pass: Pass,
    /// Whether the present pass has more than one page.
    is_long: bool,
    restarts: u8,
    /// The sources that have sent the first page, with the ids of their journals.
    journals: BTreeMap<u64, u64>,
    deferred: Vec<(SlotName, Slot)>,
    deferred_bytes: usize,
}

/// This pass closes the epoch, even if claims arrive faster than they are copied.
const PASSES_MAX: u8 = 8;
/// Beyond these limits, a change closes the epoch first, so that it ends.
const RESTARTS_MAX: u8 = 3;
const DEFERRED_BYTES_MAX: usize = 32 << 20;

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
            live: None,
        }
    }

    /// Starts from the first page, as a live copy with this id.
    pub(crate) fn start_live(&mut self, copy: u64) -> CarryStep {
        let restarts = self.live.as_ref().map_or(0, |it| it.restarts + 1);
        self.live = (restarts <= RESTARTS_MAX).then(|| LiveCopy {
            pass: Pass {
                epoch: self.next.number,
                copy,
                number: 0,
                is_last: false,
            },
            is_long: false,
            restarts,
            journals: BTreeMap::new(),
            deferred: Vec::new(),
            deferred_bytes: 0,
        });
        self.read(None)
    }

    /// Gives up a live copy, and starts again by closing the epoch.
    pub(crate) fn stop_live(&mut self) -> CarryStep {
        self.live
            .take()
            .map_or(CarryStep::Wait, |_| self.read(None))
    }

    fn read(&mut self, after: Option<SlotName>) -> CarryStep {
        self.phase = CarryPhase::Reading(after, BTreeMap::new());
        CarryStep::Next
    }

    /// Returns the live copy, once its first page has fixed its sources.
    fn fixed(&self) -> Option<&LiveCopy> {
        self.live
            .as_ref()
            .filter(|it| it.is_long || it.pass.number > 0)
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
            CarryPhase::Reading(_, pages) => {
                !pages.contains_key(id)
                    && self.fixed().is_none_or(|it| it.journals.contains_key(id))
            }
            CarryPhase::Writing(_, stored) => !stored.contains(id),
        });
        awaited
    }

    pub(crate) fn request(&self) -> Request {
        let (epoch, is_recovery) = (self.next.number, self.is_recovery);
        match (&self.phase, self.live.as_ref().map(|it| it.pass)) {
            (CarryPhase::Reading(after, _), Some(pass)) => Request::Scan {
                pass,
                after: after.clone(),
                is_recovery,
            },
            (CarryPhase::Writing(page, _), Some(pass)) => Request::Copy(pass, page.slots.clone()),
            (CarryPhase::Reading(after, _), None) => Request::Read {
                epoch,
                after: after.clone(),
                is_recovery,
            },
            (CarryPhase::Writing(page, _), None) => Request::Write {
                epoch,
                recovered_at: self.next.recovered_at,
                slots: page.slots.clone(),
            },
        }
    }

    pub(crate) fn handle(&mut self, acceptor: u64, reply: Reply) -> CarryStep {
        let is_awaited = self.awaited().contains_key(&acceptor);
        let Some(live) = &mut self.live else {
            return self.count(acceptor, reply);
        };
        match (&self.phase, reply) {
            (CarryPhase::Reading(..), Reply::Scanned(journal, page)) if is_awaited => {
                let is_whole = *live.journals.entry(acceptor).or_insert(journal) == journal;
                if !is_whole && !planted(ClaimBug::JournalLossIgnored) {
                    self.stop_waiting()
                } else if page.slots.iter().any(|(_, slot)| slot.is_lost) {
                    self.stop_live()
                } else {
                    self.count(acceptor, Reply::Page(page))
                }
            }
            (CarryPhase::Writing(page, _), Reply::Copied(deferred)) if is_awaited => {
                for (name, slot) in deferred.into_iter().filter_map(|it| page.slots.get(it)) {
                    live.deferred.push((name.clone(), slot.clone()));
                    live.deferred_bytes += slot_bytes(name, slot);
                    if live.deferred_bytes > DEFERRED_BYTES_MAX {
                        return self.stop_live();
                    }
                }
                self.count(acceptor, Reply::Stored)
            }
            (_, Reply::Closed) => CarryStep::Overtaken,
            _ => CarryStep::Wait,
        }
    }

    fn count(&mut self, acceptor: u64, reply: Reply) -> CarryStep {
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
                let until = page.until.take();
                self.end_writing(until)
            }
            (_, Reply::Closed) => CarryStep::Overtaken,
            _ => CarryStep::Wait,
        }
    }

    fn end_writing(&mut self, until: Option<SlotName>) -> CarryStep {
        match (&mut self.live, &until) {
            (None, Some(_)) => {}
            (Some(live), Some(_)) => live.is_long = true,
            (Some(LiveCopy { pass, is_long, .. }), None) if !pass.is_last => {
                pass.number += 1;
                pass.is_last = !std::mem::take(is_long) || pass.number == PASSES_MAX;
            }
            (Some(live), None)
                if !live.deferred.is_empty() && !planted(ClaimBug::DeferredDropped) =>
            {
                let (mut page, mut bytes) = (SlotPage::default(), 0);
                while let Some((name, slot)) = live.deferred.pop_if(|_| bytes < PAGE_BYTES) {
                    bytes += slot_bytes(&name, &slot);
                    page.slots.push((name, slot));
                }
                self.phase = CarryPhase::Writing(page, BTreeSet::new());
                return CarryStep::Next;
            }
            (_, None) => return CarryStep::Done,
        }
        self.read(until)
    }

    /// Continues without the awaited sources. A live copy starts again to choose other ones.
    pub(crate) fn stop_waiting(&mut self) -> CarryStep {
        match (&self.phase, self.fixed()) {
            (CarryPhase::Reading(..), Some(live)) => {
                self.start_live(live.pass.copy.wrapping_add(1))
            }
            _ => self.end_reading(),
        }
    }

    /// Merges the pages that have arrived, if they are enough. A recovery gives up silent acceptors.
    fn end_reading(&mut self) -> CarryStep {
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
