//! Carries out the plan for the contents of a node.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use meshwork_dht::Seat;
use meshwork_membership::NodeId;
use meshwork_protocol::{MemberRoom, RoomSurvey};
use meshwork_store::content::{ContentId, ListedContent};
use meshwork_sync::Erasures;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::backlog::ContentBacklog;
use super::count::{ContentCounter, SpaceCount};
use super::map::{HolderMap, HolderSeat, MapChange};
use super::plan::{CareResult, HolderAim, HolderOutput, HolderPlan};
use super::schedule::{CareSchedule, ScheduledCare};
use super::space::{FileSpace, ROOM_UNIT_MIB, offered, weight_of};
use super::tasks::{AskedMember, HolderTools, KeepQuestion, KeepRequest, ServiceEvent};
use crate::driver::reply;
use crate::transfer::{ContentTotals, HolderErrand, KeepWish};

/// The part of a node that looks after its contents.
#[derive(Debug)]
pub(super) struct HolderService {
    me: NodeId,
    tools: HolderTools,
    space: FileSpace,
    plan: HolderPlan,
    schedule: CareSchedule,
    backlog: ContentBacklog,
    /// The number of pages that the first sweep has still to list.
    unlisted: usize,
    tasks: JoinSet<ServiceEvent>,
    /// Questions for members that have not answered earlier ones yet.
    questions: BTreeMap<NodeId, Vec<KeepQuestion>>,
    asked: BTreeSet<NodeId>,
    /// Contents to fetch, each with the member that has requested this.
    takes: VecDeque<(ContentId, NodeId)>,
    taking: usize,
    /// The number of deletions so far.
    deletions: u64,
    survey: Option<RoomSurvey>,
    survey_at: Instant,
    /// The number of surveys in progress.
    surveying: usize,
    count: Option<SpaceCount>,
    count_at: Option<Instant>,
    /// Whether contents have changed while they were counted.
    count_again: bool,
    /// The least time between two counts, which is longer if many contents are counted.
    count_pause: Duration,
    /// Contents that could not be freed a short time ago.
    needed_here: BTreeSet<ContentId>,
    offered: MemberRoom,
    leaving: Option<HandOver>,
    /// When this node last learned of an erasure.
    erased_at: Option<Instant>,
    /// When the search for erased contents is repeated, because some were undecided or in use.
    erase_again_at: Option<Instant>,
    /// When a full disk may cause the next search for the contents of deleted files.
    reclaim_at: Instant,
}

/// The handover of a node that is about to leave the mesh.
#[derive(Debug)]
struct HandOver {
    until: Instant,
    /// Absent after the answer. The node stops soon, or else offers room again.
    answer: Option<oneshot::Sender<usize>>,
}

/// The interval between two looks at the members if there are no news about them.
const SURVEY_EVERY: Duration = Duration::from_mins(10);
/// The pause after news about a member, and the same for a node on battery.
const SURVEY_PAUSE: Duration = Duration::from_millis(500);
const SURVEY_PAUSE_ON_BATTERY: Duration = Duration::from_secs(30);
/// The time after which the contents are counted again, and the same if some have changed.
const COUNT_EVERY: Duration = Duration::from_mins(10);
const COUNT_AFTER_CHANGE: Duration = Duration::from_secs(5);
const COUNT_EVERY_FULL: Duration = Duration::from_secs(30);
/// The pause between two searches on a full disk, for each content.
const RECLAIM_MS_EACH: u64 = 20;
/// The time after an erasure in which sweeps are repeated, with exponential backoff.
const ERASES_FOR: Duration = Duration::from_mins(30);
/// The time after which other members replace one that is down. Most machines return before.
const REPLACED_AFTER: Duration = Duration::from_hours(1);
/// The time in which a node stops after it has handed over its contents. Later, it counts as
/// staying.
const STOPS_WITHIN: Duration = Duration::from_mins(5);
/// Maximum number of contents that are fetched for other members at the same time. Readers need the
/// other permits for fetches.
const TAKING_MAX: usize = 32;
/// The same for long contents, because a few of those fill any line.
const TAKING_LONG_MAX: usize = 4;
const LONG_BYTES: u64 = 4 << 20;

impl HolderService {
    pub(super) fn new(me: NodeId, tools: HolderTools, space: FileSpace) -> Self {
        let now = Instant::now();
        Self {
            me,
            tools,
            space,
            plan: HolderPlan::new(me),
            schedule: CareSchedule::new(now),
            backlog: ContentBacklog::new(now),
            unlisted: (0..=u8::MAX).len(),
            tasks: JoinSet::new(),
            questions: BTreeMap::new(),
            asked: BTreeSet::new(),
            takes: VecDeque::new(),
            taking: 0,
            deletions: 0,
            survey: None,
            survey_at: now,
            surveying: 0,
            count: None,
            count_at: Some(now),
            count_again: false,
            count_pause: COUNT_AFTER_CHANGE,
            needed_here: BTreeSet::new(),
            offered: MemberRoom::default(),
            leaving: None,
            erased_at: None,
            erase_again_at: None,
            reclaim_at: now,
        }
    }

    /// Runs until the node stops.
    pub(super) async fn run(
        mut self,
        mut errands: mpsc::Receiver<HolderErrand>,
        mut erasures: BoxStream<'static, Arc<Erasures>>,
    ) {
        let contents = self.tools.contents.clone();
        let (stop, mut cost) = (contents.stopping(), contents.traffic().follow_cost());
        // The application may have changed the cost before this task began.
        cost.mark_changed();
        loop {
            self.begin_due();
            self.carry_out();
            self.end_handover();
            self.publish();
            let due = self.due_at();
            tokio::select! {
                () = stop.cancelled() => return,
                errand = errands.recv() => match errand {
                    Some(errand) => self.handle_errand(errand),
                    None => return,
                },
                Ok(()) = cost.changed() => {
                    let cost = *cost.borrow_and_update();
                    self.tools.publish_cost(cost).await;
                    self.schedule.retry(Instant::now());
                }
                () = contents.members_changed() => self.survey_soon(),
                Some(_) = erasures.next() => {
                    (self.erased_at, self.erase_again_at) = (Some(Instant::now()), None);
                    self.schedule.hurry(Instant::now());
                }
                Some(ended) = self.tasks.join_next() => match ended {
                    Ok(event) => self.handle_event(event),
                    Err(error) => tracing::error!(%error, "looking after contents ended in a panic"),
                },
                () = sleep_until(due) => {}
            }
        }
    }

    /// Returns when this node has to look at something again.
    fn due_at(&self) -> Instant {
        let survey = self.count.is_some().then_some(self.survey_at);
        let care = self.survey.as_ref().and_then(|_| self.schedule.due_at());
        let leaving = self.leaving.as_ref().map(|leaving| match leaving.answer {
            // The caller may cancel the handover.
            Some(_) => leaving.until.min(Instant::now() + SURVEY_PAUSE),
            None => leaving.until,
        });
        let due = [survey, self.count_at, care, leaving, self.erase_again_at];
        let next = due.into_iter().flatten().chain(self.backlog.due_at()).min();
        next.unwrap_or_else(|| Instant::now() + SURVEY_EVERY)
    }

    /// Begins all work that is due.
    fn begin_due(&mut self) {
        let now = Instant::now();
        if self.erase_again_at.take_if(|at| *at <= now).is_some() {
            self.schedule.hurry(now);
        }
        // Without a count, this node does not know yet which room it can offer.
        if self.survey_at <= now && self.count.is_some() {
            self.survey_at = now + SURVEY_EVERY;
            self.surveying += 1;
            self.tasks.spawn(self.tools.clone().survey(self.offered));
        }
        if self.count_at.is_some_and(|at| at <= now) {
            self.count_at = None;
            let counter = ContentCounter {
                me: self.me,
                map: self.plan.map().clone(),
                space: self.space,
                needed_here: self.needed_here.clone(),
            };
            let store = Arc::clone(self.tools.contents.store());
            self.tasks
                .spawn_blocking(move || ServiceEvent::Counted(counter.count(&store)));
        }
        // Without members, it is unknown which of them should keep a content.
        if self.survey.is_none() {
            return;
        }
        let lacking = self.backlog.take_due(now, self.plan.map());
        self.schedule.spread(now, lacking);
        while let Some(due) = self.schedule.poll(now) {
            match due {
                ScheduledCare::LookAfter(content, aim) => {
                    self.plan.look_after(content, aim);
                }
                ScheduledCare::List(first) => {
                    let store = Arc::clone(self.tools.contents.store());
                    self.tasks
                        .spawn_blocking(move || ServiceEvent::Listed(store.list(first)));
                }
            }
        }
    }

    /// Carries out the outputs of the plan.
    fn carry_out(&mut self) {
        while let Some((id, found)) = self.plan.poll_zone_copies() {
            self.backlog.handle_inquiry(Instant::now(), id, found);
        }
        while let Some(output) = self.plan.poll_output() {
            let tools = self.tools.clone();
            match output {
                // The file has changed or left its folder, so this node has nothing to deliver.
                HolderOutput::ReadReferences { id }
                    if self.schedule.aim_of(&id) == Some(HolderAim::Deliver)
                        && !tools.contents.loans().has(id) =>
                {
                    self.plan.handle_deleted(id, CareResult::Deleted);
                }
                HolderOutput::ReadReferences { id } => {
                    tools.contents.store().expect_removal(id);
                    self.tasks.spawn(tools.read_need(id));
                }
                HolderOutput::Ask {
                    member,
                    inquiry,
                    id,
                    wish,
                } => {
                    let question = KeepQuestion { inquiry, id, wish };
                    self.questions.entry(member).or_default().push(question);
                }
                HolderOutput::Take { id, from } => self.takes.push_back((id, from)),
                HolderOutput::Delete { id, reason } => {
                    self.tasks.spawn_blocking(move || tools.delete(id, reason));
                }
                HolderOutput::Done { id, result } => self.handle_end(id, result),
            }
        }
        let ready = |member: &NodeId| !self.asked.contains(member);
        let members: Vec<NodeId> = self.questions.keys().copied().filter(ready).collect();
        for member in members {
            if let Some(questions) = self.questions.remove(&member) {
                self.asked.insert(member);
                let asked = AskedMember { member, questions };
                self.tasks.spawn(self.tools.clone().ask(asked));
            }
        }
        let limit = |id: ContentId| {
            if id.bytes < LONG_BYTES {
                TAKING_MAX
            } else {
                TAKING_LONG_MAX
            }
        };
        while let Some(&(id, from)) = self.takes.front()
            && self.taking < limit(id)
        {
            self.takes.pop_front();
            self.taking += 1;
            self.tasks.spawn(self.tools.clone().take(id, from));
        }
    }

    fn handle_end(&mut self, id: ContentId, result: CareResult) {
        self.tools.contents.store().expect_no_removal(id);
        if matches!(result, CareResult::Open | CareResult::InUse)
            && let Some(past) = self
                .erased_at
                .map(|at| at.elapsed())
                .filter(|it| *it < ERASES_FOR)
        {
            self.erase_again_at
                .get_or_insert(Instant::now() + past + SURVEY_PAUSE);
        }
        let aim = self.schedule.handle_end(Instant::now(), id, result);
        let is_stored = aim != Some(HolderAim::Deliver);
        if result == CareResult::Safe && is_stored && self.tools.contents.loans().has(id) {
            // The file of a synced folder replaces a cached copy.
            self.handle_errand(HolderErrand::Spare(id));
        }
        match result {
            CareResult::Open if aim == Some(HolderAim::Free) => {
                self.needed_here.insert(id);
            }
            CareResult::InUse => self.count_soon(),
            // Other members keep it by now.
            CareResult::Safe | CareResult::Presumed if self.needed_here.remove(&id) => {
                self.count_soon()
            }
            CareResult::Safe
            | CareResult::Presumed
            | CareResult::Open
            | CareResult::Short { .. } => {}
            CareResult::Deleted => self.backlog.remove(id),
        }
    }

    fn handle_event(&mut self, event: ServiceEvent) {
        match event {
            ServiceEvent::Surveyed(survey) => self.handle_survey(survey),
            ServiceEvent::Counted(count) => self.handle_count(count),
            ServiceEvent::Listed(listed) => {
                for content in listed.iter().filter(|it| it.is_whole && self.unlisted > 0) {
                    self.backlog.add(content.id, None, self.plan.map());
                }
                self.unlisted = self.unlisted.saturating_sub(1);
                self.schedule.handle_listed(listed);
            }
            ServiceEvent::Needed(id, need) => self.plan.handle_need(id, need),
            ServiceEvent::Asked(asked, answers) => {
                self.asked.remove(&asked.member);
                let mut answers = answers.unwrap_or_default().into_iter();
                for KeepQuestion { inquiry, id, .. } in asked.questions {
                    let from = (asked.member, inquiry);
                    self.plan.handle_answer(id, from, answers.next());
                }
            }
            ServiceEvent::Looked(request) => self.answer(request),
            ServiceEvent::Taken(taken) => {
                self.taking -= 1;
                for (id, stored_bytes) in taken {
                    self.plan.handle_taken(id, stored_bytes);
                    if stored_bytes > 0 {
                        self.tools.contents.wake_folders();
                        self.deliver(id, HolderAim::Spread);
                    }
                }
                self.count_soon();
            }
            ServiceEvent::Deleted(id, result) => {
                self.deletions += 1;
                self.plan.handle_deleted(id, result);
                self.count_soon();
            }
            ServiceEvent::Served => {}
        }
    }

    /// Answers the questions of a member. If a content was deleted since the disk was read, it is
    /// read again.
    fn answer(&mut self, request: KeepRequest) {
        if request.deletions != self.deletions {
            return self.look(request);
        }
        let KeepRequest {
            from,
            wishes,
            held,
            answer,
            ..
        } = request;
        let asked = wishes.into_iter().zip(held);
        // On a metered network, this node takes nothing, so that the member asks another one.
        let is_metered = self.tools.contents.traffic().is_metered();
        let answers = asked.map(|((id, wish), held)| {
            let wish = if is_metered { KeepWish::Tell } else { wish };
            self.plan.answer(from, (id, held), wish)
        });
        reply(answer, answers.collect());
    }

    /// Reads from the disk which of some contents this node has.
    fn look(&mut self, request: KeepRequest) {
        let request = KeepRequest {
            deletions: self.deletions,
            ..request
        };
        let store = Arc::clone(self.tools.contents.store());
        self.tasks.spawn_blocking(move || request.look(&store));
    }

    fn handle_errand(&mut self, errand: HolderErrand) {
        let tools = self.tools.clone();
        match errand {
            HolderErrand::Keep {
                from,
                wishes,
                answer,
            } => self.look(KeepRequest {
                from,
                wishes,
                held: Vec::new(),
                deletions: self.deletions,
                answer,
            }),
            HolderErrand::Needed { references, answer } => {
                self.tasks.spawn(tools.find_needed(references, answer));
            }
            HolderErrand::Refer {
                from,
                file,
                reference,
                answer,
            } => {
                self.tasks
                    .spawn(tools.refer((from, file, reference), answer));
            }
            HolderErrand::Copies { roots, answer } => {
                self.tasks.spawn(tools.find_copies(roots, answer));
            }
            HolderErrand::Describe(from, keys, answer) => {
                self.tasks.spawn(tools.describe(from, keys, answer));
            }
            HolderErrand::Permit(asked, claim, answer) => {
                self.tasks.spawn(tools.permit(asked, claim, answer));
            }
            HolderErrand::Resume => self.schedule.retry(Instant::now()),
            HolderErrand::Alone(answer) => reply(answer, self.schedule.alone()),
            HolderErrand::NotSafe(answer) => reply(answer, self.schedule.not_safe()),
            HolderErrand::Reserve(id, answer) => reply(answer, self.plan.reserve(id)),
            HolderErrand::Backlogs(mut zones, answer) => {
                self.backlog.report(Instant::now(), &mut zones);
                reply(answer, zones);
            }
            HolderErrand::Protect(id) => {
                self.backlog.add(id, Some(Instant::now()), self.plan.map());
                let content = ListedContent { id, is_whole: true };
                self.schedule
                    .add(Instant::now(), content, HolderAim::Spread);
                self.count_soon();
            }
            HolderErrand::Lent(id) if self.schedule.aim_of(&id).is_none() => {
                self.deliver(id, HolderAim::Deliver);
            }
            HolderErrand::Lent(_) => {}
            HolderErrand::Purged(id) => {
                self.tasks.spawn_blocking(move || tools.review(id));
            }
            HolderErrand::Spare(id)
                if self.survey.is_some() && !self.plan.map().selects(self.me, id) =>
            {
                let content = ListedContent { id, is_whole: true };
                self.schedule.add(Instant::now(), content, HolderAim::Free);
            }
            // The mesh stores the content on this node in any case.
            HolderErrand::Spare(_) => {}
            HolderErrand::Holders { id, answer } => reply(answer, self.plan.likely_holders(id)),
            HolderErrand::Copying(answer) if self.schedule.is_idle() => reply(answer, 0),
            HolderErrand::Copying(answer) => reply(answer, self.undelivered(0)),
            HolderErrand::Undelivered(answer) => reply(answer, self.undelivered(1)),
            HolderErrand::HandOver { patience, answer } => self.leave(patience, answer),
        }
    }

    /// Looks after a content of another author, which may be lost before the content is safe.
    fn deliver(&mut self, id: ContentId, aim: HolderAim) {
        // A server is safe itself. Without servers, so is each holder, for all other members.
        let map = self.plan.map();
        let is_needed = match self.survey.as_ref() {
            Some(survey) if !survey.servers.is_empty() => map.relies_on_servers(&self.me),
            Some(_) => aim == HolderAim::Deliver && !map.selects(self.me, id),
            None => true,
        };
        if is_needed {
            let content = ListedContent { id, is_whole: true };
            self.schedule.add(Instant::now(), content, aim);
        }
    }

    fn handle_survey(&mut self, survey: Option<(RoomSurvey, BTreeSet<String>)>) {
        self.surveying -= 1;
        let now = Instant::now();
        let Some((survey, zones)) = survey else {
            return;
        };
        let down = survey.offers.iter().filter_map(|offer| offer.down_for);
        let replaced = down.filter_map(|past| REPLACED_AFTER.checked_sub(past));
        if let Some(wait) = replaced.min() {
            self.survey_at = self.survey_at.min(now + wait + SURVEY_PAUSE);
        }
        self.tools
            .contents
            .set_servers(self.me, survey.servers.clone());
        let map = self.map_of(&survey).with_zones(zones);
        let change = self.plan.set_map(map);
        self.schedule.note_others(&self.plan);
        if change != MapChange::None {
            self.backlog.handle_map(now, self.plan.map());
        }
        match change {
            MapChange::None => {}
            MapChange::States => {
                self.needed_here.clear();
                self.schedule.retry(now);
            }
            MapChange::Seats => {
                self.needed_here.clear();
                self.schedule.hurry(now);
                self.count_soon();
            }
        }
        self.survey = Some(survey);
    }

    fn undelivered(&mut self, others_min: usize) -> usize {
        // The errand may have overtaken news about members.
        let news = self.tools.contents.members_changed().now_or_never();
        if news.is_some() {
            self.survey_soon();
        }
        let servers = self.survey.as_ref().map(|survey| &survey.servers);

        // A server does not wait for sleeping laptops.
        let is_server = servers.is_some_and(|servers| servers.contains(&self.me));
        let now = Instant::now();
        // Other members may have to hold the contents after a change that is not surveyed yet.
        let is_outdated = self.surveying > 0 || self.survey_at <= now + SURVEY_PAUSE;
        // Questions about each content in every second would take the line from the contents.
        let pause = match self.tools.contents.figures().is_sending() {
            true => Duration::from_secs(self.schedule.short().contents.min(60)),
            false => Duration::ZERO,
        };
        self.schedule
            .undelivered(now + pause, if is_server { 0 } else { others_min })
            .max(is_outdated.into())
    }

    /// Looks at the members soon, because there are news about them.
    fn survey_soon(&mut self) {
        let is_on_battery = self.survey.as_ref().is_some_and(|it| it.is_on_battery);
        let pause = match is_on_battery {
            true => SURVEY_PAUSE_ON_BATTERY,
            false => SURVEY_PAUSE,
        };
        self.survey_at = self.survey_at.min(Instant::now() + pause);
    }

    /// Returns the members that can hold contents.
    fn map_of(&self, survey: &RoomSurvey) -> HolderMap {
        let goes = |id: NodeId| id == self.me && self.leaving.is_some();
        let offers = survey.offers.iter().filter(|offer| {
            let is_lost = offer.down_for.is_some_and(|past| past >= REPLACED_AFTER);
            !is_lost && !goes(offer.id) && weight_of(offer.room) > 0
        });
        HolderMap::new(offers.map(|offer| HolderSeat {
            id: offer.id,
            seat: Seat::new(&offer.zone, weight_of(offer.room)),
            is_away: offer.down_for.is_some(),
            is_full: offer.room.is_full,
        }))
        .with_servers(survey.servers.clone())
    }

    fn handle_count(&mut self, count: SpaceCount) {
        let now = Instant::now();
        let is_short = count.contents > 0 && self.tools.contents.uploads().is_disk_short();
        if is_short && self.reclaim_at <= now {
            self.reclaim_at = now + Duration::from_millis(RECLAIM_MS_EACH * count.contents);
            self.schedule.hurry(now);
        }
        // Counting takes at most a fiftieth of the time.
        self.count_pause = COUNT_AFTER_CHANGE.max(50 * count.took);
        self.count_at = match std::mem::take(&mut self.count_again) {
            true => Some(now + self.count_pause),
            false => {
                self.needed_here.clear();
                // A node with a full disk offers room again soon after space was freed.
                let is_full = (is_short || count.limits.cache_bytes < ROOM_UNIT_MIB << 20)
                    && self.survey.as_ref().is_none_or(|it| !it.is_on_battery);
                Some(
                    now + self.count_pause.max(if is_full {
                        COUNT_EVERY_FULL
                    } else {
                        COUNT_EVERY
                    }),
                )
            }
        };
        let room_bytes = count.limits.room_bytes.saturating_sub(count.kept_bytes);
        let before = self.offered;
        self.offered = match self.leaving {
            Some(_) => MemberRoom::default(),
            None => offered(count.limits, count.kept_bytes, self.offered),
        };
        self.plan.set_room(match self.leaving {
            Some(_) => 0,
            None => room_bytes,
        });
        for spare in &count.spare {
            self.schedule.add(now, *spare, HolderAim::Free);
        }
        if self.count.is_none() || self.offered != before {
            self.survey_at = now;
        }
        self.count = Some(count);
    }

    /// Counts the contents again soon, because some have changed.
    fn count_soon(&mut self) {
        match &mut self.count_at {
            Some(at) => *at = (*at).min(Instant::now() + self.count_pause),
            None => self.count_again = true,
        }
    }

    /// Hands over all contents, because the node is about to leave the mesh.
    fn leave(&mut self, patience: Duration, answer: oneshot::Sender<usize>) {
        let now = Instant::now();
        self.leaving = Some(HandOver {
            until: now + patience,
            answer: Some(answer),
        });
        self.offered = MemberRoom::default();
        self.plan.set_room(0);
        self.plan.leave();
        if let Some(survey) = &self.survey {
            let map = self.map_of(survey);
            self.plan.set_map(map);
            self.schedule.note_others(&self.plan);
        }
        self.schedule.leave(now);
        self.survey_at = now;
    }

    /// Ends a handover when it is complete, cancelled or overdue.
    fn end_handover(&mut self) {
        let now = Instant::now();
        let Some(leaving) = &mut self.leaving else {
            return;
        };
        let is_over = leaving.until <= now;
        let Some(answer) = leaving
            .answer
            .take_if(|answer| is_over || answer.is_closed() || self.schedule.is_handed_over())
        else {
            if is_over {
                self.stay();
            }
            return;
        };
        if answer.is_closed() {
            return self.stay();
        }
        leaving.until = now + STOPS_WITHIN;
        let has_any = self.count.as_ref().is_none_or(|count| count.contents > 0);
        let is_unknown = has_any && !self.schedule.is_examined();
        reply(answer, self.schedule.left().max(is_unknown.into()));
    }

    /// Offers room again, because the node has not left the mesh.
    fn stay(&mut self) {
        self.leaving = None;
        self.plan.stay();
        self.schedule.stay(Instant::now());
        self.count_soon();
    }

    /// Publishes the figures.
    fn publish(&self) {
        let Some(count) = &self.count else {
            return;
        };
        let short = self.schedule.short();
        self.tools.contents.figures().set_totals(ContentTotals {
            contents: count.contents,
            kept_bytes: count.kept_bytes,
            cached_bytes: count.cached_bytes,
            room_bytes: count.limits.room_bytes,
            short: short.contents,
            alone: short.alone,
            alone_bytes: short.alone_bytes,
            not_safe: short.not_safe,
        });
    }
}
