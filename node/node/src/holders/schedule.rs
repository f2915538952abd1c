//! Decides when a node looks after which of its contents, and lists those that are not safe.
//!
//! The list is not stored. The first sweep after a start derives it from the records, and no wait ends
//! before that sweep.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use meshwork_protocol::internals::ZoneBacklog;
use meshwork_store::content::ContentId;
use tokio::time::Instant;

use super::plan::{CareResult, CareVerdict, HolderAim, HolderPlan};
use super::sweep::{CareSweep, SWEEP_EVERY};
use crate::copies::verdict::CopyState;
use crate::transfer::figures::UnsafeContents;

/// The contents that wait for the plan.
///
/// Evictions and new contents come first, then those that are not safe. In the background, a sweep
/// looks after all contents of the node, one after another.
#[derive(Debug)]
pub(super) struct CareSchedule {
    evictions: VecDeque<ContentId>,
    urgent: VecDeque<ContentId>,
    /// The urgent contents and those in work, each with the time since which it waits for a verdict.
    arrived: BTreeMap<ContentId, Instant>,
    queued: BTreeSet<ContentId>,
    /// The contents that the plan works on.
    working: BTreeMap<ContentId, HolderAim>,
    /// The work to repeat when the present work on its content ends, because members have changed or
    /// a file was written in the meantime.
    repeats: BTreeMap<ContentId, HolderAim>,
    open: BTreeMap<ContentId, OpenContent>,
    /// The same contents, in the order in which they are due.
    due: BTreeSet<(Instant, ContentId)>,
    totals: ShortTotals,
    sweep: CareSweep,
    started: Instant,
    /// Whether the node is about to leave the mesh.
    is_leaving: bool,
    /// Whether a member that can keep contents is reachable.
    reaches_others: bool,
    /// Whether a wait lasts until this node may be lost. A server waits for no sleeping laptop, and the
    /// only member with room has no other place for its contents.
    has_to_deliver: bool,
}

/// A content that needs further work.
#[derive(Clone, Copy, Debug)]
struct OpenContent {
    verdict: CareVerdict,
    /// Whether its record could not be read or written.
    is_unrecorded: bool,
    /// Absent for a content that a sweep has found.
    since: Option<Instant>,
    tries: u32,
    due: Instant,
}

/// An action that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScheduledCare {
    /// Let the plan look after a content.
    LookAfter(ContentId, HolderAim),
    /// List the contents that begin with a byte.
    List(u8),
}

/// The contents that are not safe, in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ShortTotals {
    pub(super) contents: u64,
    /// Those that only this node has.
    pub(super) alone: u64,
    pub(super) alone_bytes: u64,
    pub(super) not_safe: UnsafeContents,
    unrecorded: u64,
}

/// Maximum number of contents that are worked on at the same time.
const WORKING_MAX: usize = 128;
/// The length of the list beyond which it takes only contents that a wait depends on. The next sweep
/// finds the others again.
const OPEN_MAX: usize = 100_000;
/// The time after which a content is looked after again. It doubles up to the maximum.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_mins(10);
/// The same for a node that is about to leave.
const RETRY_MAX_LEAVING: Duration = Duration::from_secs(2);
/// The expected time in which a member takes one content, and the longest wait for all of them.
const TAKE_MS_EACH: u64 = 30;
const TAKE_WAIT_MAX: Duration = Duration::from_secs(10);
/// The number of attempts after which no member will take a content of a leaving node.
const TRIES_LEAVING: u32 = 3;

/// Stands for work that has to be repeated, although no copy is missing.
const NO_LACK: CareVerdict = CareVerdict {
    state: CopyState::Safe,
    others: 1,
    taking: 0,
    is_decided: false,
    is_delivered: true,
    served_zones: u64::MAX,
};

impl CareSchedule {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            evictions: VecDeque::new(),
            urgent: VecDeque::new(),
            arrived: BTreeMap::new(),
            queued: BTreeSet::new(),
            working: BTreeMap::new(),
            repeats: BTreeMap::new(),
            open: BTreeMap::new(),
            due: BTreeSet::new(),
            totals: ShortTotals::default(),
            sweep: CareSweep::new(now),
            started: now,
            is_leaving: false,
            reaches_others: false,
            has_to_deliver: true,
        }
    }

    /// Looks after a content as soon as possible.
    pub(super) fn add(&mut self, now: Instant, id: ContentId, aim: HolderAim) {
        if aim == HolderAim::Evict {
            self.evictions.push_back(id);
        } else if self.queued.insert(id) {
            self.urgent.push_back(id);
            self.arrived.entry(id).or_insert(now);
        }
    }

    /// Looks after all contents soon, because other members should hold some of them.
    pub(super) fn hurry(&mut self, now: Instant) {
        self.sweep.hurry(now);
        self.retry(now);
    }

    /// Looks after all stored contents soon, because some may belong to deleted files.
    pub(super) const fn sweep_soon(&mut self, now: Instant) {
        self.sweep.hurry(now);
    }

    /// Looks again after the contents that are not safe, because members have returned or have room again.
    pub(super) fn retry(&mut self, now: Instant) {
        for open in self.open.values_mut() {
            open.due = now;
            open.tries = 0;
            open.verdict.is_decided = false;
        }
        self.due = self.open.keys().map(|id| (now, *id)).collect();

        for (id, aim) in &self.working {
            self.repeats.entry(*id).or_insert(*aim);
        }
    }

    /// Notes whether other members can keep contents. Without any, nothing is tried again until the
    /// members change.
    pub(super) fn note_others(&mut self, plan: &HolderPlan) {
        self.reaches_others = plan.reaches_others();
        self.has_to_deliver = plan.has_others() && !plan.is_safe_place();
    }

    /// Hands over all contents, because the node is about to leave the mesh.
    pub(super) fn leave(&mut self, now: Instant) {
        self.is_leaving = true;
        self.hurry(now);
    }

    /// Ends this, because the node stays.
    pub(super) fn stay(&mut self, now: Instant) {
        self.is_leaving = false;
        self.hurry(now);
    }

    /// Returns the next action that is due.
    pub(super) fn poll(&mut self, now: Instant) -> Option<ScheduledCare> {
        if self.working.len() >= WORKING_MAX {
            return None;
        }

        while let Some(id) = self.evictions.pop_front() {
            if self.begin(id, HolderAim::Evict) {
                return Some(ScheduledCare::LookAfter(id, HolderAim::Evict));
            }
            // The ledger counts on this eviction. After other repeated work, it chooses anew.
            self.repeats.entry(id).or_insert(HolderAim::Evict);
        }

        let aim = HolderAim::Repair;
        while let Some(id) = self.next_waiting(now) {
            if self.begin(id, aim) {
                return Some(ScheduledCare::LookAfter(id, aim));
            }
            self.repeats.insert(id, aim);
        }
        while let Some(id) = self.sweep.next_listed(now) {
            if self.begin(id, aim) {
                return Some(ScheduledCare::LookAfter(id, aim));
            }
            self.repeats.entry(id).or_insert(aim);
        }
        self.sweep.next_page(now).map(ScheduledCare::List)
    }

    /// Returns when the next action is due, unless the end of present work is awaited.
    pub(super) fn due_at(&self) -> Option<Instant> {
        if self.working.len() >= WORKING_MAX {
            return None;
        }
        if !self.urgent.is_empty() || !self.evictions.is_empty() {
            return Some(Instant::now());
        }
        let retry = self.due.first().map(|(at, _)| *at);
        retry.into_iter().chain(self.sweep.due_at()).min()
    }

    /// Takes in the listed contents.
    pub(super) fn handle_listed(&mut self, listed: Vec<ContentId>) {
        self.sweep.handle_listed(listed);
    }

    /// Notes the result of the work on a content, and returns the purpose of this work.
    pub(super) fn handle_end(
        &mut self,
        now: Instant,
        id: ContentId,
        result: CareResult,
    ) -> Option<HolderAim> {
        let aim = self.working.remove(&id)?;
        let repeated = self.repeats.remove(&id);

        if aim == HolderAim::Evict && result != CareResult::Deleted {
            self.due.extend(self.open.get(&id).map(|it| (it.due, id)));
        } else {
            self.note_result(now, id, result);
        }

        if let Some(aim) = repeated {
            self.open
                .entry(id)
                .and_modify(|it| it.verdict.is_decided = false);
            self.add(now, id, aim);
        }
        Some(aim)
    }

    fn note_result(&mut self, now: Instant, id: ContentId, result: CareResult) {
        let before = self.forget(id);
        let arrived = if self.queued.contains(&id) {
            self.arrived.get(&id).copied()
        } else {
            self.arrived.remove(&id)
        };

        let verdict = match result {
            CareResult::Settled | CareResult::Deleted => return,
            CareResult::Unsettled(verdict) => verdict,
            CareResult::Postponed => NO_LACK,
            CareResult::Open => CareVerdict::default(),
        };
        if self.open.len() >= OPEN_MAX && verdict.is_delivered && verdict.others > 0 {
            return;
        }

        let tries = before.map_or(0, |it| it.tries);
        let open = OpenContent {
            verdict,
            is_unrecorded: matches!(result, CareResult::Open | CareResult::Postponed),
            since: before.map_or(arrived, |it| it.since),
            tries: tries + 1,
            due: now + self.pause_after(result, tries),
        };
        self.open.insert(id, open);
        self.due.insert((open.due, id));
        self.totals.count(id, &open, u64::wrapping_add);
    }

    fn pause_after(&self, result: CareResult, tries: u32) -> Duration {
        let max = if self.is_leaving {
            RETRY_MAX_LEAVING
        } else {
            RETRY_MAX
        };
        let pause = RETRY_FIRST * 2_u32.saturating_pow(tries.min(16));
        let CareResult::Unsettled(verdict) = result else {
            return pause.min(max);
        };

        // In an archive without room for second copies, nearly all contents would be retried for ever.
        let is_refused = verdict.is_delivered && verdict.taking == 0 && verdict.is_decided;
        if !self.reaches_others || is_refused && pause.min(max) >= RETRY_MAX {
            return SWEEP_EVERY;
        }

        // A member takes contents in turn, so early inquiries about a long backlog find no copy.
        let backlog = if verdict.is_decided && verdict.taking == 0 {
            0
        } else {
            self.open.len() as u64
        };
        let least = Duration::from_millis(TAKE_MS_EACH * backlog).min(TAKE_WAIT_MAX);
        pause.max(least).min(max)
    }

    /// Returns the next content that is new, or not safe.
    fn next_waiting(&mut self, now: Instant) -> Option<ContentId> {
        if let Some(id) = self.urgent.pop_front() {
            self.queued.remove(&id);
            return Some(id);
        }
        self.due.first().filter(|it| it.0 <= now)?;
        self.due.pop_first().map(|it| it.1)
    }

    /// Notes that the plan works on a content, unless it does already.
    fn begin(&mut self, id: ContentId, aim: HolderAim) -> bool {
        let is_new = !self.working.contains_key(&id);
        if is_new {
            self.working.insert(id, aim);
            // The end of this work schedules the next retry.
            if let Some(open) = self.open.get(&id) {
                self.due.remove(&(open.due, id));
            }
        }
        is_new
    }

    fn forget(&mut self, id: ContentId) -> Option<OpenContent> {
        let open = self.open.remove(&id)?;
        self.due.remove(&(open.due, id));
        self.totals.count(id, &open, u64::wrapping_sub);
        Some(open)
    }
}

/// The reports and the waits.
impl CareSchedule {
    pub(super) const fn short(&self) -> ShortTotals {
        self.totals
    }

    /// Returns the contents that wait for a verdict. An earlier one may be from before a new file.
    fn unexamined(&self) -> impl Iterator<Item = ContentId> {
        let swept = self.working.iter().filter(|(id, aim)| {
            **aim != HolderAim::Evict
                && !self.open.contains_key(id)
                && !self.arrived.contains_key(id)
        });
        self.arrived.keys().chain(swept.map(|it| it.0)).copied()
    }

    /// Whether a wait depends on a content.
    ///
    /// A content without another copy also counts until the reachable members have refused it.
    const fn is_awaited(&self, verdict: &CareVerdict) -> bool {
        let may_be_taken = verdict.others == 0 && !verdict.is_decided && self.reaches_others;
        may_be_taken || verdict.taking > 0 || self.has_to_deliver && !verdict.is_delivered
    }

    /// Returns the contents on which a wait depends, as far as they were noticed.
    pub(super) fn awaited(&self) -> BTreeSet<ContentId> {
        let open = self.open.iter().filter(|it| self.is_awaited(&it.1.verdict));
        open.map(|it| *it.0).chain(self.unexamined()).collect()
    }

    /// Returns their number. A caller waits for them, so they are examined again soon after `from`.
    pub(super) fn undelivered(&mut self, from: Instant) -> usize {
        let awaited = self.awaited();
        let soon = from + RETRY_FIRST;
        for id in &awaited {
            if let Some(open) = self.open.get_mut(id)
                && open.due > soon
                && self.due.remove(&(open.due, *id))
            {
                open.due = soon;
                self.due.insert((soon, *id));
            }
        }
        awaited.len()
    }

    /// Whether members have changed, and the sweep has not reached all contents since.
    pub(super) const fn is_hurried(&self) -> bool {
        self.sweep.is_urgent
    }

    /// Whether a node that is about to leave has handed over all that others take.
    pub(super) fn is_handed_over(&self) -> bool {
        let is_settled = |open: &OpenContent| {
            let is_refused = !self.reaches_others || open.tries >= TRIES_LEAVING;
            open.verdict.taking == 0 && (open.verdict.others > 0 || is_refused)
        };
        self.is_examined() && self.open.values().all(is_settled)
    }

    /// Returns the contents that no other member is known to have.
    pub(super) fn left(&self) -> BTreeSet<ContentId> {
        let alone = self.open.iter().filter(|it| it.1.verdict.others == 0);
        let unexamined = self.unexamined().chain(self.sweep.listed.iter().copied());
        alone.map(|it| *it.0).chain(unexamined).collect()
    }

    /// Adds the contents that zones lack to their backlogs. `order` has the zones of the map.
    pub(super) fn report_zones(
        &self,
        now: Instant,
        order: &BTreeSet<String>,
        zones: &mut BTreeMap<String, ZoneBacklog>,
    ) {
        let new = self
            .arrived
            .iter()
            .filter(|it| !self.open.contains_key(it.0));
        let new = new.map(|it| (0, Some(*it.1)));
        let open = self
            .open
            .values()
            .map(|it| (it.verdict.served_zones, it.since));

        for (zone, bit) in order.iter().zip(0..u64::BITS) {
            let Some(backlog) = zones.get_mut(zone) else {
                continue;
            };
            let all = open.clone().chain(new.clone());
            for (_, since) in all.filter(|(served, _)| served >> bit & 1 == 0) {
                backlog.contents += 1;
                backlog.predates_start |= since.is_none();
                backlog.include_age(now - since.unwrap_or(self.started));
            }
        }
    }

    /// Whether all contents were looked after since the last change of members.
    pub(super) fn is_examined(&self) -> bool {
        self.has_swept() && !self.sweep.is_urgent && self.unexamined().next().is_none()
    }

    /// The same, and each of them has its location.
    pub(super) fn is_recorded(&self) -> bool {
        self.is_examined() && self.totals.unrecorded == 0
    }

    /// Whether a sweep has reached all contents since the start.
    pub(super) const fn has_swept(&self) -> bool {
        self.sweep.has_ended_once
    }
}

impl ShortTotals {
    fn count(&mut self, id: ContentId, open: &OpenContent, sum: fn(u64, u64) -> u64) {
        let verdict = open.verdict;
        self.contents = sum(self.contents, u64::from(verdict.state != CopyState::Safe));
        self.unrecorded = sum(self.unrecorded, u64::from(open.is_unrecorded));
        if verdict.others == 0 && verdict.state != CopyState::Safe {
            self.alone = sum(self.alone, 1);
            self.alone_bytes = sum(self.alone_bytes, id.bytes);
        }
        if !verdict.is_delivered {
            self.not_safe.count = sum(self.not_safe.count, 1);
            self.not_safe.bytes = sum(self.not_safe.bytes, id.bytes);
        }
    }
}

#[cfg(test)]
mod tests;
