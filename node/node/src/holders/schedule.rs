//! Decides when a node looks after which of its contents.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use meshwork_store::content::{ContentId, ListedContent};
use tokio::time::Instant;

use super::plan::{CareResult, HolderAim, HolderPlan};
use crate::transfer::safety::UnsafeContents;

/// The contents that wait for the plan.
///
/// New contents come first, then those that too few members keep. In the background, a sweep looks
/// after all contents of the node, one after another.
#[derive(Debug)]
pub(super) struct CareSchedule {
    urgent: VecDeque<(ListedContent, HolderAim)>,
    /// The contents that the plan works on.
    working: BTreeMap<ContentId, (ListedContent, HolderAim)>,
    /// The work to repeat when the present work on its content ends, because members have changed or
    /// a file was written in the meantime.
    repeats: BTreeMap<ContentId, (ListedContent, HolderAim)>,
    short: BTreeMap<ContentId, ShortContent>,
    /// The same contents, in the order in which they are due.
    due: BTreeSet<(Instant, ContentId)>,
    totals: ShortTotals,
    /// The contents for which the last sweep got no confirmation. A restart may have interrupted their
    /// first copy.
    unconfirmed: BTreeSet<ContentId>,
    sweep: CareSweep,
    /// Whether the node is about to leave the mesh.
    is_leaving: bool,
    /// Whether no other member can keep contents.
    is_alone: bool,
    /// Whether a member that can keep contents is reachable.
    reaches_others: bool,
}

/// A content that too few members keep.
#[derive(Clone, Copy, Debug)]
struct ShortContent {
    content: ListedContent,
    aim: HolderAim,
    others: usize,
    taking: usize,
    /// Whether a reachable member may have neither taken nor refused the content yet.
    is_undecided: bool,
    is_safe: bool,
    tries: u32,
    due: Instant,
}

/// One pass over all contents of a node.
#[derive(Debug)]
struct CareSweep {
    /// The first bytes of the contents that are listed next.
    pages: RangeInclusive<u8>,
    listed: Vec<ListedContent>,
    is_listing: bool,
    /// Whether the next sweep has not begun yet.
    is_over: bool,
    /// Whether any sweep has listed all contents.
    has_ended_once: bool,
    /// Whether members have changed, so that there is no pause between contents.
    is_urgent: bool,
    /// Whether members have changed since the sweep began.
    again: bool,
    next_at: Instant,
}

/// An action that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScheduledCare {
    /// Let the plan look after a content.
    LookAfter(ListedContent, HolderAim),
    /// List the contents that begin with a byte.
    List(u8),
}

/// The contents that too few members keep, in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ShortTotals {
    pub(super) contents: u64,
    /// Those that only this node has.
    pub(super) alone: u64,
    pub(super) alone_bytes: u64,
    pub(super) not_safe: UnsafeContents,
}

/// Maximum number of contents that are worked on at the same time.
const WORKING_MAX: usize = 128;
/// Maximum number of contents in a list. The next sweep finds the others again.
const WAITING_MAX: usize = 100_000;
/// The time between two sweeps, and the pause after each content of one.
const SWEEP_EVERY: Duration = Duration::from_hours(1);
const SWEEP_PAUSE: Duration = Duration::from_millis(100);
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

impl CareSchedule {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            urgent: VecDeque::new(),
            working: BTreeMap::new(),
            repeats: BTreeMap::new(),
            short: BTreeMap::new(),
            due: BTreeSet::new(),
            totals: ShortTotals::default(),
            unconfirmed: BTreeSet::new(),
            sweep: CareSweep {
                pages: 0..=u8::MAX,
                listed: Vec::new(),
                is_listing: false,
                is_over: true,
                has_ended_once: false,
                is_urgent: false,
                again: false,
                next_at: now + SWEEP_EVERY,
            },
            is_leaving: false,
            is_alone: false,
            reaches_others: false,
        }
    }

    /// Looks after a content as soon as possible.
    pub(super) fn add(&mut self, now: Instant, content: ListedContent, aim: HolderAim) {
        match self.urgent.len() < WAITING_MAX {
            true => self.urgent.push_back((content, aim)),
            false => self.hurry(now),
        }
    }

    /// Returns the purpose of the work on a content that is in progress, or will be repeated.
    pub(super) fn aim_of(&self, id: &ContentId) -> Option<HolderAim> {
        let working = self.working.get(id).map(|it| it.1);
        working.or_else(|| Some(self.short.get(id)?.aim))
    }

    /// Spreads contents again, unless they are scheduled already.
    pub(super) fn spread(&mut self, now: Instant, mut ids: Vec<ContentId>) {
        ids.retain(|id| !self.short.contains_key(id) && !self.working.contains_key(id));
        if ids.is_empty() {
            return;
        }
        let queued = BTreeSet::from_iter(self.urgent.iter().map(|(it, _)| it.id));
        for id in ids.into_iter().filter(|id| !queued.contains(id)) {
            self.add(now, ListedContent { id, is_whole: true }, HolderAim::Spread);
        }
    }

    /// Looks after all contents soon, because other members should hold some of them.
    pub(super) fn hurry(&mut self, now: Instant) {
        let sweep = &mut self.sweep;
        sweep.next_at = now;
        sweep.is_urgent = true;
        sweep.again = !sweep.is_over;
        self.retry(now);
    }

    /// Looks again after the contents that too few members keep, because members have returned or
    /// have room again.
    pub(super) fn retry(&mut self, now: Instant) {
        for (id, short) in &mut self.short {
            short.due = now;
            short.tries = 0;
            short.is_undecided = true;
            self.due.insert((now, *id));
        }
        self.due.retain(|(at, _)| *at == now);
        for (id, work) in &self.working {
            self.repeats.entry(*id).or_insert(*work);
        }
    }

    /// Notes whether other members can keep contents. Without any, nothing is tried again until the
    /// members change.
    pub(super) fn note_others(&mut self, plan: &HolderPlan) {
        self.is_alone = !plan.has_others();
        self.reaches_others = plan.reaches_others();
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
        while let Some((content, aim)) = self.next_waiting(now) {
            if self.begin(content, aim) {
                return Some(ScheduledCare::LookAfter(content, aim));
            }
            if aim.is_spread() {
                self.repeats.insert(content.id, (content, aim));
            } else if aim == HolderAim::Evict {
                // The ledger counts on this eviction. After other repeated work, it chooses anew.
                self.repeats.entry(content.id).or_insert((content, aim));
            }
        }
        let aim = match self.is_leaving {
            true => HolderAim::Spread,
            false => HolderAim::Maintain,
        };
        while let Some(content) = self.sweep.next_listed(now) {
            if self.begin(content, aim) {
                return Some(ScheduledCare::LookAfter(content, aim));
            }
        }
        self.sweep.next_page(now).map(ScheduledCare::List)
    }

    /// Returns when the next action is due, unless the end of present work is awaited.
    pub(super) fn due_at(&self) -> Option<Instant> {
        if self.working.len() >= WORKING_MAX {
            return None;
        }
        if !self.urgent.is_empty() {
            return Some(Instant::now());
        }
        let retry = self.due.first().map(|(at, _)| *at);
        let sweep = (!self.sweep.is_listing).then_some(self.sweep.next_at);
        retry.into_iter().chain(sweep).min()
    }

    /// Takes in the listed contents.
    pub(super) fn handle_listed(&mut self, listed: Vec<ListedContent>) {
        self.sweep.is_listing = false;
        self.sweep.listed = listed;
    }

    /// Notes the result of the work on a content, and returns the purpose of this work.
    pub(super) fn handle_end(
        &mut self,
        now: Instant,
        id: ContentId,
        result: CareResult,
    ) -> Option<HolderAim> {
        let (content, aim) = self.working.remove(&id)?;
        match (aim, result) {
            (_, CareResult::Deleted) => self.forget(id),
            (HolderAim::Free | HolderAim::Evict, _) => {
                let short = self.short.get(&id);
                self.due.extend(short.map(|short| (short.due, id)));
            }
            (
                HolderAim::Maintain
                | HolderAim::Spread
                | HolderAim::Deliver
                | HolderAim::SpreadLent,
                _,
            ) => {
                self.note_copies(now, (content, aim), result);
            }
        }
        if let Some((content, aim)) = self.repeats.remove(&id)
            && result != CareResult::Deleted
        {
            self.short.entry(id).and_modify(|it| it.is_undecided = true);
            self.add(now, content, aim);
        }
        Some(aim)
    }

    /// Notes whether enough members keep a content.
    fn note_copies(
        &mut self,
        now: Instant,
        (content, aim): (ListedContent, HolderAim),
        result: CareResult,
    ) {
        let id = content.id;
        let before = self.short.get(&id).copied();
        let (others, taking, is_undecided, is_safe) = match result {
            CareResult::Safe | CareResult::Deleted => return self.forget(id),
            CareResult::Short {
                others,
                taking,
                is_undecided,
                is_safe,
            } => (others, taking, is_undecided, is_safe),
            // The state of an old content is known from the last sweep.
            CareResult::Presumed | CareResult::Open | CareResult::InUse
                if before.is_none() && aim == HolderAim::Maintain =>
            {
                if content.is_whole && self.unconfirmed.len() < WAITING_MAX {
                    self.unconfirmed.insert(id);
                }
                return;
            }
            CareResult::Presumed | CareResult::Open | CareResult::InUse => {
                let known = |it: ShortContent| (it.others, it.taking, true, it.is_safe);
                before.map_or((0, 0, true, false), known)
            }
        };
        // No safe place had this content at the last inquiry, so the next inquiry presumes no copy.
        let is_doubted = result == CareResult::Presumed && (others == 0 || !is_safe);
        let aim = match is_doubted && aim != HolderAim::SpreadLent {
            true => HolderAim::Spread,
            false => aim,
        };
        self.forget(id);
        if self.short.len() >= WAITING_MAX {
            return;
        }
        let tries = before.map_or(0, |before| before.tries);
        let max = match self.is_leaving {
            true => RETRY_MAX_LEAVING,
            false => RETRY_MAX,
        };
        // A member takes contents in turn, so early inquiries about a long backlog find no copy.
        let backlog = if taking > 0 { self.totals.contents } else { 0 };
        let least = Duration::from_millis(TAKE_MS_EACH * backlog).min(TAKE_WAIT_MAX);
        let wait = (RETRY_FIRST * 2_u32.saturating_pow(tries.min(16)))
            .max(least)
            .min(max);
        // In an archive without room for second copies, nearly all contents would be retried for ever.
        let is_refused = is_safe && taking == 0 && !is_undecided && wait >= RETRY_MAX;
        let due = match self.is_alone || is_refused {
            true => now + SWEEP_EVERY,
            false => now + wait,
        };
        let short = ShortContent {
            content,
            aim,
            others,
            taking,
            is_undecided,
            is_safe,
            tries: tries + 1,
            due,
        };
        self.short.insert(id, short);
        self.due.insert((due, id));
        self.totals.contents += 1;
        if others == 0 {
            self.totals.alone += 1;
            self.totals.alone_bytes += id.bytes;
        }
        if !is_safe {
            self.totals.not_safe.count += 1;
            self.totals.not_safe.bytes += id.bytes;
        }
    }

    /// Returns the new contents that no other member is known to keep.
    pub(super) fn alone(&self) -> BTreeSet<ContentId> {
        let new = self.unexamined().filter(|it| it.1.is_spread());
        let short = self.short.values().filter(|it| it.others == 0);
        short
            .map(|it| it.content.id)
            .chain(new.map(|(it, _)| it.id))
            .collect()
    }

    /// Returns the contents that are not known to be safe, as far as they were noticed.
    pub(super) fn not_safe(&self) -> BTreeSet<ContentId> {
        let short = self.short.values().filter(|it| !it.is_safe);
        short
            .map(|it| it.content.id)
            .chain(self.unexamined().map(|(it, _)| it.id))
            .collect()
    }

    /// Returns the contents that wait for the first inquiry about their copies.
    fn unexamined(&self) -> impl Iterator<Item = &(ListedContent, HolderAim)> {
        let waiting = self.urgent.iter().chain(self.working.values());
        waiting.filter(|(it, aim)| !aim.is_removal() && !self.short.contains_key(&it.id))
    }

    pub(super) const fn short(&self) -> ShortTotals {
        self.totals
    }

    /// Whether a node that is about to leave has handed over all that others take.
    pub(super) fn is_handed_over(&self) -> bool {
        let is_settled = |short: &ShortContent| {
            let is_refused = self.is_alone || short.tries >= TRIES_LEAVING;
            short.taking == 0 && (short.others > 0 || is_refused)
        };
        self.is_examined() && self.short.values().all(is_settled)
    }

    /// Returns the number of contents that no other member is known to keep.
    pub(super) fn left(&self) -> usize {
        let alone = self.short.values().filter(|short| short.others == 0);
        alone.count() + self.urgent.len() + self.working.len() + self.sweep.listed.len()
    }

    /// Returns the number of contents that are being copied, or that are not safe if `others_min` is
    /// not 0. A caller waits for them, so they are examined again soon.
    ///
    /// A content without another copy also counts until the reachable members have refused it.
    pub(super) fn undelivered(&mut self, now: Instant, others_min: usize) -> usize {
        if others_min > 0 {
            for id in std::mem::take(&mut self.unconfirmed) {
                self.add(now, ListedContent { id, is_whole: true }, HolderAim::Spread);
            }
        }
        let is_open = |short: &ShortContent| {
            let may_be_taken = short.others == 0 && short.is_undecided && self.reaches_others;
            may_be_taken || short.taking > 0 || others_min > 0 && !short.is_safe
        };
        let (soon, mut open) = (now + RETRY_FIRST, 0);
        for (id, short) in self.short.iter_mut().filter(|(_, short)| is_open(short)) {
            open += 1;
            if short.due > soon && self.due.remove(&(short.due, *id)) {
                short.due = soon;
                self.due.insert((soon, *id));
            }
        }
        (open + self.unexamined().count()).max(usize::from(self.sweep.is_urgent))
    }

    /// Whether no content is new, or known to lack copies.
    pub(super) fn is_idle(&self) -> bool {
        self.urgent.is_empty() && self.working.is_empty() && self.short.is_empty()
    }

    /// Whether all contents were looked after since the last change of members.
    pub(super) fn is_examined(&self) -> bool {
        let sweep = &self.sweep;
        sweep.is_over && !sweep.is_urgent && self.urgent.is_empty() && self.working.is_empty()
    }

    /// Whether a sweep has reached all contents since the start.
    pub(super) const fn has_swept(&self) -> bool {
        self.sweep.has_ended_once
    }

    /// Returns the next content that is new, or kept by too few members.
    fn next_waiting(&mut self, now: Instant) -> Option<(ListedContent, HolderAim)> {
        if let Some(waiting) = self.urgent.pop_front() {
            return Some(waiting);
        }
        let (at, id) = self.due.first().copied()?;
        if at > now {
            return None;
        }
        self.due.remove(&(at, id));
        let short = self.short.get(&id)?;
        Some((short.content, short.aim))
    }

    /// Notes that the plan works on a content, unless it does already.
    fn begin(&mut self, content: ListedContent, aim: HolderAim) -> bool {
        let is_new = !self.working.contains_key(&content.id);
        if is_new {
            self.working.insert(content.id, (content, aim));
            // The end of this work schedules the next retry.
            if let Some(short) = self.short.get(&content.id) {
                self.due.remove(&(short.due, content.id));
            }
        }
        is_new
    }

    fn forget(&mut self, id: ContentId) {
        self.unconfirmed.remove(&id);
        let Some(short) = self.short.remove(&id) else {
            return;
        };
        self.due.remove(&(short.due, id));
        self.totals.contents -= 1;
        if short.others == 0 {
            self.totals.alone -= 1;
            self.totals.alone_bytes -= id.bytes;
        }
        if !short.is_safe {
            self.totals.not_safe.count -= 1;
            self.totals.not_safe.bytes -= id.bytes;
        }
    }
}

impl CareSweep {
    fn next_listed(&mut self, now: Instant) -> Option<ListedContent> {
        if self.next_at > now {
            return None;
        }
        let next = self.listed.pop();
        if next.is_some() && !self.is_urgent {
            self.next_at = now + SWEEP_PAUSE;
        }
        next
    }

    /// Returns the first byte of the contents to list, if it is time.
    fn next_page(&mut self, now: Instant) -> Option<u8> {
        if self.is_listing || self.next_at > now || !self.listed.is_empty() {
            return None;
        }
        if self.is_over {
            self.is_over = false;
            self.pages = 0..=u8::MAX;
        }
        let page = self.pages.next();
        self.is_listing = page.is_some();
        if page.is_none() {
            self.is_over = true;
            self.has_ended_once = true;
            self.is_urgent = std::mem::take(&mut self.again);
            if !self.is_urgent {
                self.next_at = now + SWEEP_EVERY;
            }
        }
        page
    }
}

#[cfg(test)]
mod tests;
