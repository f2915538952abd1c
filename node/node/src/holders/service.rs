//! Carries out the plan for the contents of a node.

mod errands;
mod handover;
pub(super) mod room;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use meshwork_base::internals::tasks::JoinSet;
use meshwork_crdt::ReplicaId;
use meshwork_membership::NodeId;
use meshwork_protocol::internals::ANNOUNCED_BYTES_MIN;
use meshwork_store::content::ContentId;
use meshwork_sync::{Erasures, MemberTier};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use self::handover::HandOver;
use self::room::RoomState;
use super::plan::{CareResult, HolderAim, HolderOutput, HolderPlan};
use super::schedule::{CareSchedule, ScheduledCare};
use super::space::FileSpace;
use super::tasks::{AskedMember, HolderTools, KeepQuestion, ServiceEvent, SurveyedNode};
use crate::copies::map::MapChange;
use crate::copies::survey::HolderSurvey;
use crate::transfer::AccountErrand;
use crate::transfer::members::KnownMembers;
use crate::transfer::{HolderErrand, KeepWish, ReviewCause};

/// The part of a node that looks after its contents.
#[derive(Debug)]
pub(super) struct HolderService {
    me: NodeId,
    tools: HolderTools,
    room: RoomState,
    plan: HolderPlan,
    schedule: CareSchedule,
    /// The task that totals the records on this node. It starts with the first question.
    account: Option<mpsc::Sender<AccountErrand>>,
    tasks: JoinSet<ServiceEvent>,
    /// Questions for members that have not answered earlier ones yet.
    questions: BTreeMap<NodeId, Vec<KeepQuestion>>,
    asked: BTreeSet<NodeId>,
    /// Contents to fetch, each with the member that has requested this, and its wish.
    takes: VecDeque<(ContentId, NodeId, KeepWish)>,
    taking: usize,
    /// The number of deletions so far.
    deletions: u64,
    survey: Option<HolderSurvey>,
    survey_at: Instant,
    /// The number of surveys in progress.
    surveying: usize,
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
/// Maximum number of contents that are fetched for other members at the same time. Readers need the
/// other permits for fetches.
const TAKING_MAX: usize = 32;
/// The same for long contents, because a few of those fill any line.
const TAKING_LONG_MAX: usize = 4;
const LONG_BYTES: u64 = 4 << 20;

impl HolderService {
    pub(super) fn new(me: NodeId, tools: HolderTools, space: FileSpace, writer: ReplicaId) -> Self {
        let now = Instant::now();
        Self {
            me,
            tools,
            room: RoomState::new(space, writer, now),
            plan: HolderPlan::new(me),
            schedule: CareSchedule::new(now),
            account: None,
            tasks: JoinSet::new(),
            questions: BTreeMap::new(),
            asked: BTreeSet::new(),
            takes: VecDeque::new(),
            taking: 0,
            deletions: 0,
            survey: None,
            survey_at: now,
            surveying: 0,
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
            self.take_reviews();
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
                () = contents.reviews_added() => {}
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
        let next = due.into_iter().flatten().min();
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
            self.spawn(self.tools.clone().survey(self.room.offered));
        }
        if self.room.count_at.is_some_and(|at| at <= now) {
            self.begin_count(now);
        }
        // Without members, it is unknown which of them should keep a content.
        let Some(survey) = &self.survey else {
            return;
        };
        let may_fall_short = self.schedule.has_swept() && survey.tiers.older.is_empty();
        if may_fall_short && !self.plan.may_fall_short {
            self.plan.ledger.unblock();
            self.follow_ledger(now);
        }
        self.plan.may_fall_short = may_fall_short;

        while let Some(due) = self.schedule.poll(now) {
            match due {
                ScheduledCare::LookAfter(id, aim) => {
                    self.plan.look_after(id, aim);
                }
                ScheduledCare::List(first) => {
                    let store = Arc::clone(self.tools.contents.store());
                    self.tasks
                        .spawn_blocking(move || ServiceEvent::Listed(store.list(first)));
                }
            }
        }
    }

    /// Schedules the contents that were written, or have entered or left a synced folder.
    fn take_reviews(&mut self) {
        let now = Instant::now();
        for (id, cause) in self.tools.contents.take_reviews() {
            if cause == ReviewCause::Stored {
                self.plan.ledger.add_written(id);
                self.count_soon();
            }
            if cause >= ReviewCause::Written {
                self.plan.note_written(id);
            }
            self.schedule.add(now, id, HolderAim::Repair);
        }
    }

    /// Carries out the outputs of the plan.
    fn carry_out(&mut self) {
        while let Some(output) = self.plan.poll_output() {
            let tools = self.tools.clone();
            match output {
                HolderOutput::ReadReferences { id, aim } => {
                    tools.contents.store().expect_removal(id);
                    self.spawn(tools.read_need(id, aim));
                }
                HolderOutput::Record { id, change } => self.spawn(tools.record(id, change)),
                HolderOutput::Ask {
                    member,
                    inquiry,
                    id,
                    wish,
                } => {
                    let question = KeepQuestion { inquiry, id, wish };
                    self.questions.entry(member).or_default().push(question);
                }
                HolderOutput::Take { id, from, wish } => self.takes.push_back((id, from, wish)),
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
        while let Some(&(id, from, wish)) = self.takes.front()
            && self.taking < limit(id)
        {
            self.takes.pop_front();
            self.taking += 1;
            self.spawn(self.tools.clone().take(id, from, wish));
        }
    }

    fn handle_end(&mut self, id: ContentId, result: CareResult) {
        let now = Instant::now();
        self.tools.contents.store().expect_no_removal(id);
        if matches!(result, CareResult::Open | CareResult::Postponed)
            && let Some(past) = self.erased_at.map(|at| now - at)
            && past < ERASES_FOR
        {
            self.erase_again_at.get_or_insert(now + past + SURVEY_PAUSE);
        }

        let aim = self.schedule.handle_end(now, id, result);
        tracing::trace!(content = %id, ?aim, ?result, "the work on a content has ended");

        let is_eviction = aim == Some(HolderAim::Evict);
        if is_eviction && result.is_being_copied() {
            // The end of these copies lets the eviction go on.
            self.schedule.add(now, id, HolderAim::Repair);
        } else if is_eviction && matches!(result, CareResult::Unsettled(_) | CareResult::Postponed)
        {
            self.count_soon();
        }
    }

    fn handle_event(&mut self, event: ServiceEvent) {
        match event {
            ServiceEvent::Surveyed(surveyed) => {
                self.surveying -= 1;
                if let Some(surveyed) = surveyed {
                    self.handle_survey(*surveyed);
                }
            }
            ServiceEvent::Counted(counted) => self.handle_counted(counted),
            ServiceEvent::Noted => self.schedule_count(),
            ServiceEvent::Listed(listed) => {
                self.schedule
                    .handle_listed(listed.into_iter().map(|it| it.id).collect());
            }
            ServiceEvent::Needed(id, need, own) => self.plan.handle_need(id, need, own),
            ServiceEvent::Recorded(id, written) => self.plan.handle_recorded(id, written),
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
                        // The author may be lost before the content is safe, so each holder delivers it.
                        self.schedule.add(Instant::now(), id, HolderAim::Repair);
                        self.tools.contents.wake_folders();
                        self.count_soon();
                    }
                }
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

    fn spawn(&mut self, task: impl Future<Output = ServiceEvent> + Send + 'static) {
        self.tasks.spawn(task);
    }

    fn handle_survey(&mut self, surveyed: SurveyedNode) {
        let now = Instant::now();
        let SurveyedNode { survey, writer } = surveyed;
        self.note_writer(writer);
        if let Some(wait) = survey.next_replacement() {
            self.survey_at = self.survey_at.min(now + wait + SURVEY_PAUSE);
        }

        let map = survey.map(self.leaving.as_ref().map(|_| self.me));
        let offers = &survey.room.offers;
        let down = offers.iter().filter(|it| it.down_for.is_some());
        self.tools.contents.set_members(KnownMembers {
            me: Some(self.me),
            servers: survey.room.servers.clone(),
            safe: map.safe_members().clone(),
            cold: survey.tiers.cold.clone(),
            away: down.map(|it| it.id).collect(),
            counts_folders: map.counts_folders(),
            reaches_holder: map.reaches_safe_place(&self.me),
        });

        // A limited member publishes no store.
        let own = offers.iter().find(|it| it.id == self.me);
        let store = own.and_then(|it| Some(it.room.store?.id));
        let has_new_store = std::mem::replace(&mut self.plan.store, store) != store;

        let tier = if map.is_cold(&self.me) {
            MemberTier::Cold
        } else {
            MemberTier::Ordinary
        };
        let change = self.plan.set_map(map);
        self.follow_duties(tier);
        self.schedule.note_others(&self.plan);
        self.survey = Some(survey);

        if change == MapChange::Seats || has_new_store {
            self.schedule.hurry(now);
            self.tools.contents.note_new_holders();
        } else if change == MapChange::States {
            self.schedule.retry(now);
        }
    }

    /// Looks at the members soon, because there are news about them.
    fn survey_soon(&mut self) {
        let pause = if self.is_on_battery() {
            SURVEY_PAUSE_ON_BATTERY
        } else {
            SURVEY_PAUSE
        };
        self.survey_at = self.survey_at.min(Instant::now() + pause);
    }

    fn is_on_battery(&self) -> bool {
        self.survey.as_ref().is_some_and(|it| it.room.is_on_battery)
    }
}
