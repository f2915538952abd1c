//! Fetches one content from several members.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use meshwork_membership::{NodeId, Time};
use meshwork_store::content::{
    ContentPart, FetchOutput, FetchPlan, GROUP_BYTES, StoredContent, Urgency,
};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, sleep_until};

use super::Contents;
use super::holder::{HolderEnd, HolderEvent, HolderTask};

/// The handle of a fetch, which ends when its last handle is dropped.
#[derive(Debug)]
pub(super) struct FetchHandle {
    wants: mpsc::Sender<FetchWant>,
    state: watch::Receiver<FetchState>,
}

/// The state of a fetch, for its readers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FetchState {
    /// The number of members that send the content.
    pub(super) holders: usize,
    /// The reason why wanted parts do not arrive at present.
    pub(super) problem: Option<FetchProblem>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FetchProblem {
    /// No reachable member has the wanted parts.
    NoHolder,
    /// This node cannot store them.
    Disk(String),
}

/// Groups that a reader needs.
#[derive(Debug)]
struct FetchWant {
    groups: Range<u64>,
    urgency: Urgency,
    /// Members that probably have the content.
    hints: Vec<NodeId>,
    /// Dropped when the state takes the request into account.
    _taken: oneshot::Sender<()>,
}

/// The task of a fetch.
pub(super) struct Fetch {
    contents: Contents,
    content: Arc<StoredContent>,
    plan: FetchPlan,
    /// The permit to fetch, or `None` while the fetch rests.
    slot: Option<OwnedSemaphorePermit>,
    /// The time 0 of the plan.
    began: Instant,
    /// When a reader last had a new wish, or a holder was lost.
    since: Instant,
    search_at: Instant,
    hints: BTreeSet<NodeId>,
    /// The queues of all members that were asked, or `None` while a stream is being closed.
    asked: BTreeMap<NodeId, Option<mpsc::Sender<ContentPart>>>,
    /// Those that have some of the content.
    holders: BTreeSet<NodeId>,
    /// Those that have sent wrong bytes.
    refused: BTreeSet<NodeId>,
    tasks: JoinSet<(NodeId, HolderEnd)>,
    events: mpsc::Receiver<(NodeId, HolderEvent)>,
    /// Copied for each task.
    reports: mpsc::Sender<(NodeId, HolderEvent)>,
    flushes: JoinSet<io::Result<()>>,
    /// The number of groups that were stored since the last flush.
    unflushed: u64,
    disk_problem: Option<String>,
    state: watch::Sender<FetchState>,
}

/// Maximum number of members that send a content at the same time.
const HOLDERS_MAX: usize = 8;
/// Maximum number of members that are asked at the same time whether they have a content.
const ASKED_MAX: usize = 32;
/// Maximum number of parts that are queued for a member, which is more than the plan asks for.
const PARTS_MAX: usize = 8;
const EVENTS_MAX: usize = 256;
const WANTS_MAX: usize = 16;
/// The interval between searches while a link to a holder may still be established, and later.
const SEARCH_SOON: Duration = Duration::from_secs(1);
const SEARCH_LATER: Duration = Duration::from_secs(10);
/// The time without a wanted part after which a fetch [rests](Fetch::rest).
const RESTS_AFTER: Duration = Duration::from_secs(2);
/// The time that a resting link may need.
const WAKES_WITHIN: Duration = Duration::from_secs(5);
/// The number of groups after which a partial content is flushed: 64 MiB.
const FLUSH_GROUPS: u64 = 4_096;

impl FetchHandle {
    /// Asks for groups. Afterwards, the state tells whether they can arrive.
    pub(super) async fn want(&self, groups: Range<u64>, urgency: Urgency, hints: &[NodeId]) {
        let (_taken, taken) = oneshot::channel();
        let want = FetchWant {
            groups,
            urgency,
            hints: hints.to_vec(),
            _taken,
        };
        if self.wants.send(want).await.is_ok() {
            // The sender is dropped without an answer.
            drop(taken.await);
        }
    }

    pub(super) fn state(&self) -> watch::Receiver<FetchState> {
        self.state.clone()
    }
}

impl Fetch {
    /// Starts the task of a fetch.
    pub(super) fn begin(contents: Contents, content: Arc<StoredContent>) -> Arc<FetchHandle> {
        let (wants, wanted) = mpsc::channel(WANTS_MAX);
        let (state, told) = watch::channel(FetchState::default());
        let (reports, events) = mpsc::channel(EVENTS_MAX);
        let now = Instant::now();
        let limit = contents.traffic().fetched.bytes_per_second();
        let fetch = Self {
            plan: FetchPlan::new(content.shape()).limited_to(limit.unwrap_or(u64::MAX)),
            slot: None,
            contents,
            content,
            began: now,
            since: now,
            search_at: now,
            hints: BTreeSet::new(),
            asked: BTreeMap::new(),
            holders: BTreeSet::new(),
            refused: BTreeSet::new(),
            tasks: JoinSet::new(),
            events,
            reports,
            flushes: JoinSet::new(),
            unflushed: 0,
            disk_problem: None,
            state,
        };
        tokio::spawn(fetch.run(wanted));
        Arc::new(FetchHandle { wants, state: told })
    }

    async fn run(mut self, mut wants: mpsc::Receiver<FetchWant>) {
        let stop = self.contents.0.stop.clone();
        loop {
            if stop.run_until_cancelled(self.carry_out()).await.is_none() {
                break;
            }
            self.flush_if_due();
            self.tell();
            let due = self.plan.poll_timeout();
            let due = due.map(|due| self.began + Duration::from_micros(due.0));
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                want = wants.recv() => match want {
                    Some(want) => {
                        if stop.run_until_cancelled(self.take_slot()).await.is_none() {
                            break;
                        }
                        self.handle_want(want);
                    }
                    None => break,
                },
                Some((peer, event)) = self.events.recv() => self.handle_event(peer, event),
                Some(ended) = self.tasks.join_next() => self.handle_end(ended),
                Some(flushed) = self.flushes.join_next() => {
                    let flushed = flushed.unwrap_or_else(|error| Err(io::Error::other(error)));
                    self.disk_problem = flushed.err().map(|error| error.to_string());
                }
                () = sleep_until(self.search_at), if !self.plan.is_done() => self.search(),
                () = sleep(RESTS_AFTER), if self.plan.is_done() && self.slot.is_some() => self.rest(),
                () = sleep_until(due.unwrap_or(self.began)), if due.is_some() => {
                    self.plan.handle_timeout(self.now());
                }
            }
        }
        // Parts that are not flushed would be fetched again after a crash.
        let content = Arc::clone(&self.content);
        if let Ok(Err(error)) = spawn_blocking(move || content.flush()).await {
            tracing::warn!(%error, "a part of a content was not made durable");
        }
    }

    async fn take_slot(&mut self) {
        if self.slot.is_none() {
            let slots = Arc::clone(&self.contents.0.slots);
            self.slot = slots.acquire_owned().await.ok();
        }
    }

    /// Leaves the permit and the streams to other fetches. A reader may stay open for hours.
    fn rest(&mut self) {
        let now = self.now();
        for (holder, parts) in &mut self.asked {
            // Without its queue, the task ends.
            *parts = None;
            self.plan.remove_holder(now, *holder);
        }
        self.holders.clear();
        self.slot = None;
    }

    fn now(&self) -> Time {
        Time::ZERO + self.began.elapsed()
    }

    fn handle_want(&mut self, want: FetchWant) {
        let (now, present) = (self.now(), self.content.present());
        self.disk_problem = None;
        self.hints.extend(want.hints);
        if !self.plan.can_go_on() {
            self.since = Instant::now();
            self.search_at = self.since;
        }
        self.plan.want(now, want.groups, &present, want.urgency);
        // The search reports that it has begun before the reader looks at the state.
        if !self.plan.is_done() && !self.plan.can_go_on() {
            self.search();
        }
        self.tell();
    }

    fn handle_event(&mut self, peer: NodeId, event: HolderEvent) {
        let now = self.now();
        match event {
            HolderEvent::Holds(held) => {
                self.holders.insert(peer);
                self.plan.add_holder(now, peer, held);
            }
            HolderEvent::Page(page) => self.plan.handle_page(now, peer, page),
            HolderEvent::Groups(groups) => {
                self.unflushed += groups.end - groups.start;
                let bytes = self.content.shape().bytes_of(&groups);
                self.contents.0.figures.note_received(bytes);
                self.plan.handle_groups(now, peer, &groups);
            }
            HolderEvent::Lacks => self.plan.handle_lacks(now, peer),
        }
    }

    fn handle_end(&mut self, ended: Result<(NodeId, HolderEnd), tokio::task::JoinError>) {
        // The last reports of the task come first.
        while let Ok((peer, event)) = self.events.try_recv() {
            self.handle_event(peer, event);
        }
        let (peer, end) = match ended {
            Ok(ended) => ended,
            Err(error) => return tracing::error!(%error, "fetching a content ended in a panic"),
        };
        self.asked.remove(&peer);
        if self.holders.remove(&peer) {
            self.since = Instant::now();
            self.search_at = self.search_at.min(self.since + SEARCH_SOON);
        }
        self.plan.remove_holder(self.now(), peer);
        match end {
            HolderEnd::Gone => {}
            HolderEnd::Wrong => {
                tracing::warn!(%peer, content = %self.content.id(), "a member has sent wrong bytes for the content of a file: this node asks others");
                self.refused.insert(peer);
            }
            HolderEnd::Disk(error) => self.disk_problem = Some(error.to_string()),
        }
    }

    /// Asks connected members whether they have the content.
    fn search(&mut self) {
        let now = Instant::now();
        let wait = match now.duration_since(self.since) < WAKES_WITHIN {
            true => SEARCH_SOON,
            false => SEARCH_LATER,
        };
        self.search_at = now + wait;
        if self.holders.len() >= HOLDERS_MAX || self.disk_problem.is_some() {
            return;
        }
        let connected = self.contents.0.net.connected();
        let (likely, others): (Vec<NodeId>, Vec<NodeId>) = connected
            .into_iter()
            .partition(|peer| self.hints.contains(peer));
        for peer in likely.into_iter().chain(others) {
            let is_known = self.asked.contains_key(&peer) || self.refused.contains(&peer);
            if is_known || self.asked.len() >= ASKED_MAX {
                continue;
            }
            let (parts, wanted) = mpsc::channel(PARTS_MAX);
            self.asked.insert(peer, Some(parts));
            let task = HolderTask {
                peer,
                content: Arc::clone(&self.content),
                parts: wanted,
                events: self.reports.clone(),
            };
            let net = self.contents.0.net.clone();
            self.tasks.spawn(async move { (peer, task.run(net).await) });
        }
    }

    /// Carries out the outputs of the plan.
    async fn carry_out(&mut self) {
        while let Some(output) = self.plan.poll_output() {
            match output {
                FetchOutput::Ask { holder, part } => {
                    self.keep_pace(part).await;
                    let parts = self.asked.get(&holder).and_then(Option::as_ref);
                    // If the task has ended, its end is reported next.
                    if parts.is_none_or(|parts| parts.try_send(part).is_err()) {
                        tracing::debug!(%holder, "a member is not asked, because its stream has ended");
                    }
                }
                FetchOutput::Close { holder } => {
                    tracing::debug!(%holder, "a member has stopped sending a content");
                    self.holders.remove(&holder);
                    // Without its queue, the task ends.
                    self.asked.insert(holder, None);
                }
            }
        }
    }

    /// Waits until the limit of this node allows a request. The clock of the plan stands still
    /// meanwhile, because the delay is not the fault of a holder.
    async fn keep_pace(&mut self, part: ContentPart) {
        if let ContentPart::Groups { first, count } = part {
            let bytes = self.content.shape().bytes_of(&(first..first + count));
            let before = Instant::now();
            self.contents.traffic().fetched.wait_for(bytes).await;
            self.began += before.elapsed();
        }
    }

    /// Makes the stored groups durable from time to time, and at the end.
    fn flush_if_due(&mut self) {
        let is_due = self.unflushed >= FLUSH_GROUPS || self.plan.is_done();
        if self.unflushed == 0 || !is_due || !self.flushes.is_empty() {
            return;
        }
        self.unflushed = 0;
        let (content, store) = (
            Arc::clone(&self.content),
            Arc::clone(&self.contents.0.store),
        );
        let more = match self.plan.is_done() {
            true => 0,
            false => FLUSH_GROUPS * GROUP_BYTES,
        };
        self.flushes.spawn_blocking(move || {
            content.flush()?;
            store.check_room(more).map_err(io::Error::other)
        });
    }

    /// Informs the readers about changes.
    fn tell(&self) {
        let state = FetchState {
            holders: self.holders.len(),
            problem: self.problem(),
        };
        self.state.send_if_modified(|known| {
            let is_new = *known != state;
            *known = state;
            is_new
        });
    }

    fn problem(&self) -> Option<FetchProblem> {
        if let Some(reason) = &self.disk_problem {
            return Some(FetchProblem::Disk(reason.clone()));
        }
        let is_fine = self.plan.is_done() || self.plan.can_go_on();
        let is_searching = self.asked.len() > self.holders.len();
        let may_wake =
            self.since.elapsed() < WAKES_WITHIN && !self.contents.0.net.connected().is_empty();
        (!is_fine && !is_searching && !may_wake).then_some(FetchProblem::NoHolder)
    }
}
