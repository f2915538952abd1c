//! Carries out the plan for the contents of a node.

mod handover;
pub(super) mod room;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use meshwork_base::internals::tasks::JoinSet;
use meshwork_dht::Seat;
use meshwork_membership::NodeId;
use meshwork_protocol::RoomSurvey;
use meshwork_protocol::internals::{ANNOUNCED_BYTES_MIN, TierSurvey};
use meshwork_store::content::{ContentId, ListedContent};
use meshwork_sync::{Erasures, MemberTier};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use self::handover::HandOver;
use self::room::RoomState;
use super::backlog::ContentBacklog;
use super::map::{HolderMap, HolderSeat, MapChange};
use super::plan::{CareResult, HolderAim, HolderOutput, HolderPlan};
use super::schedule::{CareSchedule, ScheduledCare};
use super::space::{FileSpace, weight_of};
use super::tasks::{
    AskedMember, HolderSurvey, HolderTools, KeepQuestion, KeepRequest, ServiceEvent,
};
use crate::driver::reply;
use crate::transfer::figures::ReadPlace;
use crate::transfer::members::KnownMembers;
use crate::transfer::{HolderErrand, KeepAnswer, KeepWish};

/// The part of a node that looks after its contents.
#[derive(Debug)]
pub(super) struct HolderService {
    me: NodeId,
    tools: HolderTools,
    room: RoomState,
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
    tiers: TierSurvey,
    leaving: Option<HandOver>,
    /// When this node last learned of an erasure.
    erased_at: Option<Instant>,
    /// When the search for erased contents is repeated, because some were undecided or in use.
    erase_again_at: Option<Instant>,
}

/// The interval between two looks at the members if there are no news about them.
const SURVEY_EVERY: Duration = Duration::from_mins(10);
/// The pause after news about a member, and the same for a node on battery.
const SURVEY_PAUSE: Duration = Duration::from_millis(500);
const SURVEY_PAUSE_ON_BATTERY: Duration = Duration::from_secs(30);
/// The time after an erasure in which sweeps are repeated, with exponential backoff.
const ERASES_FOR: Duration = Duration::from_mins(30);
/// The time after which other members replace one that is down. Most machines return before.
const REPLACED_AFTER: Duration = Duration::from_hours(1);
/// The same for a cold member, which may be switched off for a holiday.
const COLD_REPLACED_AFTER: Duration = Duration::from_hours(7 * 24);
/// Maximum number of questions that wait for one member, beyond which reads cause no further ones.
const QUESTIONS_MAX: usize = 1_024;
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
            room: RoomState::new(space, now),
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
            tiers: TierSurvey::default(),
            leaving: None,
            erased_at: None,
            erase_again_at: None,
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
        // The first count needs the tier, because the room of a cold member is larger.
        self.room.space.tier = self.tools.own_tier(self.me).await;
        loop {
            self.begin_due();
            self.carry_out();
            // The end of a care may have chosen further contents for eviction.
            self.follow_ledger(Instant::now());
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
        let survey = self.room.is_counted().then_some(self.survey_at);
        let care = self.survey.as_ref().and_then(|_| self.schedule.due_at());
        let leaving = self.leaving.as_ref().map(HandOver::due_at);
        let due = [
            survey,
            self.room.count_at,
            care,
            leaving,
            self.erase_again_at,
        ];
        let next = due.into_iter().flatten().chain(self.backlog.due_at()).min();
        next.unwrap_or_else(|| Instant::now() + SURVEY_EVERY)
    }

    /// Begins all work that is due.
    fn begin_due(&mut self) {
        let now = Instant::now();
        if self.erase_again_at.take_if(|at| *at <= now).is_some() {
            self.schedule.hurry(now);
        }
        self.follow_ledger(now);
        // Without a count, this node does not know yet which room it can offer.
        if self.survey_at <= now && self.room.is_counted() {
            self.survey_at = now + SURVEY_EVERY;
            self.surveying += 1;
            self.tasks
                .spawn(self.tools.clone().survey(self.room.offered));
        }
        if self.room.count_at.is_some_and(|at| at <= now) {
            self.begin_count(now);
        }
        // Without members, it is unknown which of them should keep a content.
        if self.survey.is_none() {
            return;
        }
        let may_fall_short = self.schedule.has_swept() && self.tiers.older.is_empty();
        if may_fall_short && !self.plan.may_fall_short {
            self.plan.ledger.unblock();
            self.follow_ledger(now);
        }
        self.plan.may_fall_short = may_fall_short;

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
                    if self.schedule.aim_of(&id).is_some_and(HolderAim::is_lent)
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
        tracing::trace!(content = %id, ?aim, ?result, "the work on a content has ended");
        let is_stored = aim.is_some_and(|it| !it.is_lent());
        if result == CareResult::Safe && is_stored && self.tools.contents.loans().has(id) {
            // The file of a synced folder replaces a cached copy.
            self.spare(id);
        }

        let is_eviction = aim == Some(HolderAim::Evict);
        match result {
            // The end of these copies lets the eviction go on.
            CareResult::Short { taking: 1.., .. } if is_eviction => {
                self.schedule.spread(Instant::now(), vec![id]);
            }
            CareResult::Short { .. } if is_eviction => self.count_soon(),
            CareResult::InUse => self.count_soon(),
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
            ServiceEvent::Counted(counted) => self.handle_counted(counted),
            ServiceEvent::Noted => self.schedule_count(),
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
                        self.examine_taken(id);
                    }
                }
                self.count_soon();
            }
            ServiceEvent::Deleted(id, result) => {
                self.deletions += 1;
                if result == CareResult::Deleted && id.bytes >= ANNOUNCED_BYTES_MIN {
                    self.spawn(self.tools.clone().withdraw(id));
                }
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
        let contents = &self.tools.contents;
        let is_metered = contents.traffic().is_metered();
        let answers = asked.map(|((id, wish), held)| {
            let wish = if is_metered { KeepWish::Tell } else { wish };
            let answer = self.plan.answer(from, (id, held), wish);
            if wish == KeepWish::Read {
                let place = match answer.has_content() {
                    true => ReadPlace::Here,
                    false => ReadPlace::Elsewhere,
                };
                contents.figures().note_read(place);
            }

            // An older member counts each whole copy.
            match answer == KeepAnswer::Caches && !contents.knows_tiers(from) {
                true => KeepAnswer::Keeps,
                false => answer,
            }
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
                self.spawn(tools.find_needed(references, answer))
            }
            HolderErrand::Refer {
                from,
                file,
                reference,
                answer,
            } => self.spawn(tools.refer((from, file, reference), answer)),
            HolderErrand::Copies { roots, answer } => self.spawn(tools.find_copies(roots, answer)),
            HolderErrand::Describe(from, keys, answer) => {
                self.spawn(tools.describe(from, keys, answer))
            }
            HolderErrand::Permit(asked, claim, answer) => {
                self.spawn(tools.permit(asked, claim, answer))
            }
            HolderErrand::Resume => self.schedule.retry(Instant::now()),
            HolderErrand::Alone(answer) => reply(answer, self.schedule.alone()),
            HolderErrand::NotSafe(answer) => reply(answer, self.schedule.not_safe()),
            HolderErrand::Reserve(id, answer) => reply(answer, self.plan.reserve(id)),
            HolderErrand::Backlogs(mut zones, answer) => {
                self.backlog.report(Instant::now(), &mut zones);
                reply(answer, zones);
            }
            HolderErrand::Protect(id) => self.protect(id, HolderAim::Spread),
            HolderErrand::ProtectLent(id) => self.protect(id, HolderAim::SpreadLent),
            HolderErrand::Admit(wish, newcomer, answer) => {
                reply(answer, self.admit(wish, newcomer))
            }
            HolderErrand::FreeUp(wish, answer) => reply(answer, self.free_up(wish)),
            HolderErrand::Outlook(answer) => reply(answer, self.outlook()),
            HolderErrand::Fetched(id, bytes, _grant) => self.note_fetched(id, bytes),
            HolderErrand::Uploaded(id, _grant) => self.plan.ledger.add_written(id),
            HolderErrand::Read(id) => self.note_read(id),
            HolderErrand::Relayed(offer, stream) => {
                self.spawn(tools.receive_relayed(offer, stream))
            }
            HolderErrand::Lent(id) if self.schedule.aim_of(&id).is_none() => {
                self.deliver(id, HolderAim::Deliver);
            }
            HolderErrand::Lent(_) => {}
            HolderErrand::Purged(id) => {
                self.tasks.spawn_blocking(move || tools.review(id));
            }
            HolderErrand::Spare(id) => self.spare(id),
            HolderErrand::Holders { id, answer } => reply(answer, self.plan.likely_holders(id)),
            HolderErrand::Providers(wish) => self.spawn(tools.connect_providers(wish)),
            HolderErrand::Offer(file, id) => self.spawn(tools.offer(file, id)),
            HolderErrand::Copying(answer) if self.schedule.is_idle() => reply(answer, 0),
            HolderErrand::Copying(answer) => reply(answer, self.undelivered(0)),
            HolderErrand::Undelivered(answer) => reply(answer, self.undelivered(1)),
            HolderErrand::Stay => self.stay(),
            HolderErrand::HandOver { patience, answer } => self.leave(patience, answer),
        }
    }

    fn spawn(&mut self, task: impl Future<Output = ServiceEvent> + Send + 'static) {
        self.tasks.spawn(task);
    }

    /// Looks after a content to which a file of this node refers.
    fn protect(&mut self, id: ContentId, aim: HolderAim) {
        let now = Instant::now();
        if !aim.is_lent() {
            self.plan.ledger.add_written(id);
            self.backlog.add(id, Some(now), self.plan.map());
            self.count_soon();
        }

        self.plan.note_written(id);
        let content = ListedContent { id, is_whole: true };
        self.schedule.add(now, content, aim);
    }

    /// Frees the room of a content, unless the mesh stores it on this node in any case.
    fn spare(&mut self, id: ContentId) {
        if self.survey.is_some() && self.plan.ledger.is_cached(id) {
            let content = ListedContent { id, is_whole: true };
            self.schedule.add(Instant::now(), content, HolderAim::Free);
        }
    }

    fn note_fetched(&mut self, id: ContentId, bytes: u64) {
        self.plan.ledger.add_fetched(id, bytes);
        self.count_soon();
    }

    /// Counts a user's read, on this node and on the server that keeps the content warm.
    fn note_read(&mut self, id: ContentId) {
        self.plan.ledger.note_read(id);
        if self.plan.ledger.is_cached(id) {
            self.count_soon();
        }

        let Some(server) = self.plan.map().warm_server(id).filter(|it| *it != self.me) else {
            return;
        };
        // A reader beside the cold storage would send each content over the uplink for nothing.
        let contents = &self.tools.contents;
        let is_near = |cold: &NodeId| {
            *cold == self.me || !self.plan.map().is_away(cold) && contents.prefers(*cold, server)
        };
        let questions = self.questions.get(&server).map_or(0, Vec::len);
        if self.tiers.cold.keys().any(is_near) || questions >= QUESTIONS_MAX {
            return;
        }

        // No inquiry has this number, so the plan ignores the answer.
        let question = KeepQuestion {
            inquiry: 0,
            id,
            wish: KeepWish::Read,
        };
        self.questions.entry(server).or_default().push(question);
    }

    /// Looks after a content that this node has fetched at the wish of another member.
    fn examine_taken(&mut self, id: ContentId) {
        // A server in front of cold storage delivers a content itself, so that its author may sleep.
        if self.plan.map().warm_server(id) == Some(self.me) {
            let content = ListedContent { id, is_whole: true };
            self.schedule
                .add(Instant::now(), content, HolderAim::Spread);
        } else if self.plan.map().is_cold(&self.me) {
            // Other members soon evict their copies, so only this node can count the missing ones.
            let content = ListedContent { id, is_whole: true };
            self.schedule
                .add(Instant::now(), content, HolderAim::Maintain);
        } else {
            self.deliver(id, HolderAim::Spread);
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

    fn handle_survey(&mut self, survey: Option<HolderSurvey>) {
        self.surveying -= 1;
        let now = Instant::now();
        let Some(HolderSurvey {
            room: survey,
            tiers,
            zones,
        }) = survey
        else {
            return;
        };
        let tier = match tiers.cold.contains_key(&self.me) {
            true => MemberTier::Cold,
            false => MemberTier::Ordinary,
        };

        // All members have to compute the same order, or they would refill each other.
        self.tiers = tiers;
        if !self.tiers.older.is_empty() {
            self.tiers.cold.clear();
        }

        let waits = survey
            .offers
            .iter()
            .filter_map(|offer| self.patience_with(offer.id).checked_sub(offer.down_for?));
        if let Some(wait) = waits.min() {
            self.survey_at = self.survey_at.min(now + wait + SURVEY_PAUSE);
        }

        let map = self.map_of(&survey).with_zones(zones);
        let down = survey.offers.iter().filter(|it| it.down_for.is_some());
        self.tools.contents.set_members(KnownMembers {
            me: Some(self.me),
            servers: survey.servers.clone(),
            safe: map.safe_members().clone(),
            cold: self.tiers.cold.clone(),
            away: down.map(|it| it.id).collect(),
        });

        let change = self.plan.set_map(map);
        self.follow_duties(tier);
        self.schedule.note_others(&self.plan);
        if change != MapChange::None {
            self.backlog.handle_map(now, self.plan.map());
        }
        match change {
            MapChange::None => {}
            MapChange::States => self.schedule.retry(now),
            MapChange::Seats => self.schedule.hurry(now),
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
        let is_server = servers.is_some_and(|it| !it.is_empty())
            && !self.plan.map().relies_on_servers(&self.me);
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

    /// Returns the time after which other members replace one that is down.
    fn patience_with(&self, member: NodeId) -> Duration {
        match self.tiers.cold.contains_key(&member) {
            true => COLD_REPLACED_AFTER,
            false => REPLACED_AFTER,
        }
    }

    /// Returns the members that can hold contents.
    fn map_of(&self, survey: &RoomSurvey) -> HolderMap {
        let goes = |id: NodeId| id == self.me && self.leaving.is_some();
        let offers = survey.offers.iter().filter(|offer| {
            let is_lost = offer.down_for >= Some(self.patience_with(offer.id));
            !is_lost && !goes(offer.id) && weight_of(offer.room) > 0
        });
        HolderMap::new(offers.map(|offer| HolderSeat {
            id: offer.id,
            seat: Seat::new(&offer.zone, weight_of(offer.room)),
            is_away: offer.down_for.is_some(),
            is_full: offer.room.is_full,
        }))
        .with_servers(survey.servers.clone())
        .with_cold(self.tiers.cold.keys().copied().collect())
    }
}
