//! Fetches one content from several members.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::internals::tasks::{JoinSet, spawn, spawn_blocking};
use meshwork_base::locked::Locked;
use meshwork_membership::NodeId;
use meshwork_store::content::{
    ContentId, ContentPart, GROUP_BYTES, SECTION_GROUPS, StoredContent, Urgency,
};
use meshwork_store::internals::TransferPlan;
use meshwork_sync::{Key, Terms};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::admission::SpaceGrant;
use super::holder::{AskedPart, HolderEnd, HolderEvent, HolderTask};
use super::links::{FetchCredit, HolderLink};
use super::sources::{FetchSources, HEAD_START};
use super::{Contents, FetchedFile};

/// The handle of a fetch, which ends when its last handle is dropped.
#[derive(Debug)]
pub(super) struct FetchHandle {
    wants: mpsc::Sender<FetchWant>,
    state: watch::Receiver<FetchState>,
    grant: SharedGrant,
}

/// The space for a content, until the ledger knows the content itself.
type SharedGrant = Arc<Locked<Option<SpaceGrant>>>;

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
    /// An earlier version of the file.
    earlier: Option<ContentId>,
    /// Dropped when the state takes the request into account.
    _taken: oneshot::Sender<()>,
}

/// The task of a fetch.
pub(super) struct Fetch {
    contents: Contents,
    content: Arc<StoredContent>,
    file: Option<Arc<FetchedFile>>,
    plan: TransferPlan,
    /// The permit to fetch, or `None` while the fetch rests.
    slot: Option<OwnedSemaphorePermit>,
    /// `Now` once a reader has waited for the content.
    urgency: Urgency,
    /// When a reader last had a new wish, or a holder was lost.
    since: Instant,
    search_at: Instant,
    has_searched: bool,
    sources: FetchSources,
    /// The number of groups that were requested from holders.
    requested: u64,
    asked: BTreeMap<NodeId, HolderStream>,
    /// The members that had nothing to send. They are asked again when no holder is left.
    lacking: BTreeSet<NodeId>,
    credits: JoinSet<(NodeId, FetchCredit)>,
    earlier: Option<ContentId>,
    /// The sections that were looked for in the earlier version, and the search in progress.
    searched: BTreeSet<u64>,
    reuse: JoinSet<Option<()>>,
    /// The members that have sent wrong bytes.
    refused: BTreeSet<NodeId>,
    tasks: JoinSet<(NodeId, HolderEnd)>,
    events: mpsc::Receiver<(NodeId, HolderEvent)>,
    /// Copied for each task.
    reports: mpsc::Sender<(NodeId, HolderEvent)>,
    flushes: JoinSet<io::Result<()>>,
    /// The number of groups that were stored since the last flush.
    unflushed: u64,
    flushed_at: Instant,
    disk_problem: Option<String>,
    state: watch::Sender<FetchState>,
    grant: SharedGrant,
}

/// The stream to a member that was asked for the content.
struct HolderStream {
    link: Arc<HolderLink>,
    /// Without its queue, the task ends.
    parts: Option<mpsc::Sender<AskedPart>>,
    stage: HolderStage,
    is_stuck: bool,
    refusals: usize,
    awaits_credit: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum HolderStage {
    Asked,
    Busy,
    Holds,
    HasSent,
}

/// Maximum number of members that send a content at the same time.
const HOLDERS_MAX: usize = 8;
/// Maximum number of members that are asked at the same time whether they have a content.
const ASKED_MAX: usize = 32;
/// The number of refused requests that ends a stream. The next search asks for the groups anew.
const REFUSALS_MAX: usize = 4;
/// The number of groups that come from any holder while nearby providers are sought: 512 KiB.
const FIRST_GROUPS: u64 = 32;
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
/// The time after which fewer groups are flushed, so that a crash costs a slow line little.
const FLUSH_AFTER: Duration = Duration::from_secs(3);

impl FetchHandle {
    /// Asks for groups. Afterwards, the state tells whether they can arrive.
    pub(super) async fn want(
        &self,
        groups: Range<u64>,
        urgency: Urgency,
        hints: &[NodeId],
        earlier: Option<ContentId>,
    ) {
        let (_taken, taken) = oneshot::channel();
        let want = FetchWant {
            groups,
            urgency,
            hints: hints.to_vec(),
            earlier,
            _taken,
        };
        if self.wants.send(want).await.is_ok() {
            // The sender is dropped without an answer.
            drop(taken.await);
        }
    }

    /// Keeps space reserved until the content is complete, or the fetch has ended.
    pub(super) fn hold(&self, grant: SpaceGrant) {
        *self.grant.lock() = Some(grant);
    }

    pub(super) fn state(&self) -> watch::Receiver<FetchState> {
        self.state.clone()
    }
}

impl Fetch {
    /// Starts the task of a fetch.
    pub(super) fn begin(
        contents: Contents,
        content: Arc<StoredContent>,
        file: Option<Arc<FetchedFile>>,
    ) -> Arc<FetchHandle> {
        let (wants, wanted) = mpsc::channel(WANTS_MAX);
        let (state, told) = watch::channel(FetchState::default());
        let (reports, events) = mpsc::channel(EVENTS_MAX);
        let now = Instant::now();
        let grant = SharedGrant::default();
        let span = contents.0.span.clone();
        let fetch = Self {
            plan: TransferPlan::new(content.shape()),
            sources: FetchSources::new(contents.clone(), content.id(), file.as_ref()),
            slot: None,
            contents,
            content,
            file,
            urgency: Urgency::Later,
            since: now,
            search_at: now,
            has_searched: false,
            requested: 0,
            asked: BTreeMap::new(),
            lacking: BTreeSet::new(),
            credits: JoinSet::new(),
            earlier: None,
            searched: BTreeSet::new(),
            reuse: JoinSet::new(),
            refused: BTreeSet::new(),
            tasks: JoinSet::new(),
            events,
            reports,
            flushes: JoinSet::new(),
            unflushed: 0,
            flushed_at: now,
            disk_problem: None,
            state,
            grant: Arc::clone(&grant),
        };
        span.in_scope(|| spawn(fetch.run(wanted)));
        Arc::new(FetchHandle {
            wants,
            state: told,
            grant,
        })
    }

    async fn run(mut self, mut wants: mpsc::Receiver<FetchWant>) {
        let stop = self.contents.0.stop.clone();
        loop {
            self.widen_if_due();
            self.advance();
            self.flush_if_due();
            self.tell();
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
                    if self.content.is_whole() {
                        self.report_size();
                    }
                }
                () = sleep_until(self.search_at), if !self.plan.is_done() => self.search(),
                () = sleep(RESTS_AFTER), if self.plan.is_done() && self.slot.is_some() => self.rest(),
                () = self.sources.changed(), if !self.plan.is_done() => self.search(),
                Some(_) = self.reuse.join_next() => self.handle_reused(),
                Some(Ok((peer, credit))) = self.credits.join_next() => {
                    stop.run_until_cancelled(self.ask(peer, credit)).await;
                }
            }
        }
        // Other fetches need the window.
        self.credits.shutdown().await;
        // Parts that arrive during the last flush would be readable, but in no durable map.
        self.tasks.shutdown().await;
        // Parts that are not flushed would be fetched again after a crash.
        let content = Arc::clone(&self.content);
        if !self.is_left_to_folder()
            && let Ok(Err(error)) = spawn_blocking(move || content.flush()).await
        {
            tracing::warn!(%error, "a part of a content was not made durable");
        }
        self.report_size();
    }

    /// Whether a synced folder flushes the content, together with its other new files.
    fn is_left_to_folder(&self) -> bool {
        !self.content.is_in_store() && self.content.has_all()
    }

    fn report_size(&self) {
        if self.content.is_in_store() {
            let grant = self.grant.lock().take();
            self.contents.note_fetched(&self.content, grant);
        }
        if let Some(file) = self.file.as_ref().filter(|it| it.may_be_unconnected) {
            self.contents.offer_content(&file.key, &self.content);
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
        for (holder, stream) in &mut self.asked {
            stream.parts = None;
            self.plan.remove_holder(*holder);
        }
        self.slot = None;
    }

    /// Returns the number of members that have some of the content.
    fn holders(&self) -> usize {
        let open = self.asked.values().filter(|it| it.parts.is_some());
        open.filter(|it| it.stage >= HolderStage::Holds).count()
    }

    fn handle_want(&mut self, want: FetchWant) {
        let present = self.content.present();
        if want.urgency == Urgency::Now {
            self.urgency = Urgency::Now;
        }
        self.earlier = want.earlier.or(self.earlier);
        self.disk_problem = None;
        self.sources.likely.extend(want.hints);
        if !self.plan.can_go_on() {
            self.since = Instant::now();
            self.search_at = self.since;
        }
        self.plan.want(want.groups, &present, want.urgency);
        // The search reports that it has begun before the reader looks at the state.
        if !self.plan.is_done() && !self.plan.can_go_on() {
            self.sources.look_nearby();
            self.search();
        }
        self.tell();
    }

    fn handle_event(&mut self, peer: NodeId, event: HolderEvent) {
        let Some(stream) = self.asked.get_mut(&peer) else {
            return;
        };
        stream.is_stuck = event == HolderEvent::Stuck;
        match event {
            HolderEvent::Holds(_) if stream.parts.is_none() => {}
            HolderEvent::Holds(held) => {
                stream.stage = HolderStage::Holds;
                self.plan.add_holder(peer, held);
            }
            HolderEvent::Page(page) => self.plan.handle_page(peer, page),
            HolderEvent::Groups(groups) => {
                stream.stage = HolderStage::HasSent;
                self.unflushed += groups.end - groups.start;
                let bytes = self.content.shape().bytes_of(&groups);
                self.contents.0.figures.note_received(bytes);
                self.plan.handle_groups(peer, &groups);
            }
            HolderEvent::Lacks => {
                // A member that has stopped sending would refuse each further part in turn.
                stream.refusals += 1;
                self.plan.handle_lacks(peer);
            }
            HolderEvent::Busy => stream.stage = HolderStage::Busy,
            HolderEvent::Stuck => self.plan.handle_stuck(peer),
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
        let Some(stream) = self.asked.remove(&peer) else {
            return;
        };
        self.plan.remove_holder(peer);
        // A member that is still fetching the content may have more of it by now.
        let mut asks_again = false;
        match (stream.parts, stream.stage) {
            (None, HolderStage::HasSent | HolderStage::Busy) => asks_again = true,
            (None, _) | (_, HolderStage::Asked) => self.lacking.extend([peer]),
            (Some(_), stage) => {
                // The stream may have ended with a bypass, while the link still works.
                asks_again = stage == HolderStage::HasSent;
                self.since = Instant::now();
                self.search_at = self.search_at.min(self.since + SEARCH_SOON);
                // The loss of the last holder may have interrupted a search.
                if self.holders() == 0 {
                    self.searched.clear();
                }
            }
        }
        match end {
            HolderEnd::Gone => {}
            HolderEnd::Waited => asks_again = true,
            HolderEnd::Wrong => {
                tracing::warn!(%peer, content = %self.content.id(), "a member has sent wrong bytes for the content of a file: this node asks others");
                self.refused.insert(peer);
            }
            HolderEnd::Disk(error) => self.disk_problem = Some(error.to_string()),
        }
        if asks_again && !self.plan.is_done() {
            self.search();
        }
    }

    fn handle_reused(&mut self) {
        self.unflushed += self.content.shape().groups().min(SECTION_GROUPS);
        for groups in self.content.present().iter() {
            self.plan.handle_present(groups);
        }
    }

    /// Looks for further sources if the likely ones have failed, or have had their time.
    fn widen_if_due(&mut self) {
        if self.plan.is_done() || self.plan.can_go_on() {
            return;
        }
        let is_cut_off = self.file.as_ref().is_some_and(|it| it.is_cut_off);
        let have_failed = self.sources.likely.is_subset(&self.lacking);

        let is_due = is_cut_off || have_failed || self.since.elapsed() >= HEAD_START;
        if is_due && self.sources.widen() {
            self.search();
        }
    }

    /// Asks the connected sources whether they have the content.
    fn search(&mut self) {
        let now = Instant::now();
        let wait = match now.duration_since(self.since) < WAKES_WITHIN {
            true => SEARCH_SOON,
            false => SEARCH_LATER,
        };
        self.search_at = now + wait;
        if self.holders() >= HOLDERS_MAX || self.disk_problem.is_some() {
            return;
        }
        if !self.plan.can_go_on() {
            self.lacking.clear();
        }
        let connected = self.contents.0.net.connected();
        // With one possible source, the question for its groups would only cost a round trip.
        let is_presumed = !std::mem::replace(&mut self.has_searched, true)
            && connected.len() == 1
            && self.earlier.is_none();
        for peer in self.sources.to_ask(connected) {
            let is_known = self.asked.contains_key(&peer) || self.refused.contains(&peer);
            if is_known || self.lacking.contains(&peer) || self.asked.len() >= ASKED_MAX {
                continue;
            }
            let (parts, wanted) = mpsc::channel(TransferPlan::REQUESTS_MAX);
            let link = self.contents.link(peer);
            let stream = HolderStream {
                link: Arc::clone(&link),
                parts: Some(parts),
                stage: HolderStage::Asked,
                is_stuck: false,
                refusals: 0,
                awaits_credit: false,
            };
            self.asked.insert(peer, stream);
            let task = HolderTask {
                peer,
                content: Arc::clone(&self.content),
                contents: self.contents.clone(),
                urgency: self.urgency,
                file: self.file_for(peer),
                is_presumed,
                events: self.reports.clone(),
            };
            self.tasks
                .spawn(async move { (peer, task.run(link, wanted).await) });
        }
    }

    /// Returns the key of the file if a member may learn it.
    fn file_for(&self, peer: NodeId) -> Option<Key> {
        let file = self.file.as_ref().filter(|it| it.readers.contains(&peer))?;
        let terms = self.contents.0.net.terms(peer);
        terms.speaks(Terms::V6).then(|| file.key.clone())
    }

    /// Closes useless streams, and requests credit for the holders that can send more.
    fn advance(&mut self) {
        for peer in Vec::from_iter(self.asked.keys().copied()) {
            let may_ask = self.may_ask(peer) && self.plan.next_part(peer, 1).is_some();
            let Some(stream) = self.asked.get_mut(&peer) else {
                continue;
            };
            let is_useless = match stream.stage {
                HolderStage::Asked => false,
                HolderStage::Busy => self.urgency == Urgency::Now,
                HolderStage::Holds | HolderStage::HasSent => {
                    !self.plan.is_done() && self.plan.first_wanted(peer).is_none()
                }
            };
            if is_useless || stream.refusals >= REFUSALS_MAX {
                stream.parts = None;
                self.plan.remove_holder(peer);
            } else if may_ask && !std::mem::replace(&mut stream.awaits_credit, true) {
                let credit = Arc::clone(&stream.link).credit();
                self.credits.spawn(async move { (peer, credit.await) });
            }
        }
    }

    /// Whether neither the earlier version nor a much better member may provide the next parts.
    fn may_ask(&self, peer: NodeId) -> bool {
        let is_cut_off = self.file.as_ref().is_some_and(|it| it.is_cut_off);
        let is_better = |(other, it): (&NodeId, &HolderStream)| {
            let is_silent = it.is_stuck || is_cut_off && it.stage == HolderStage::Asked;
            !is_silent && it.stage != HolderStage::Busy && self.sources.prefers(*other, peer)
        };
        let waits = self.requested >= FIRST_GROUPS && self.sources.awaits_nearby();
        !waits && self.reuse.is_empty() && !self.asked.iter().any(is_better)
    }

    /// Begins to search the earlier version for the next section, unless this is done or useless.
    fn begin_reuse(&mut self, peer: NodeId) -> Option<()> {
        let earlier = self
            .earlier
            .filter(|_| self.contents.is_worth_reuse(peer))?;
        let section = match self.plan.next_part(peer, 1)? {
            ContentPart::Groups { first, .. } => first,
            ContentPart::Page(_) => self.plan.first_wanted(peer)?,
        } / SECTION_GROUPS;
        self.searched.insert(section).then_some(())?;
        let (contents, content) = (self.contents.clone(), Arc::clone(&self.content));
        let source = (peer, self.file_for(peer));
        self.reuse
            .spawn(contents.reuse(source, content, (earlier, section)));
        Some(())
    }

    /// Asks a holder for its next part, as soon as the limit of this node allows it.
    async fn ask(&mut self, peer: NodeId, mut credit: FetchCredit) -> Option<()> {
        self.asked.get_mut(&peer)?.awaits_credit = false;
        if !self.may_ask(peer) || self.begin_reuse(peer).is_some() {
            return None;
        }
        let part = self.plan.ask(peer, credit.groups)?;
        let groups = match part {
            ContentPart::Page(_) => 0..0,
            ContentPart::Groups { first, count } => first..first + count,
        };
        credit.resize(groups.end - groups.start);
        self.requested += groups.end - groups.start;
        let bytes = self.content.shape().bytes_of(&groups);
        self.contents.traffic().fetched.wait_for(bytes).await;
        // If the task has ended, its end is reported next.
        let parts = self.asked.get(&peer)?.parts.as_ref()?;
        parts.try_send((part, credit)).ok()
    }

    /// Makes the stored groups durable from time to time, and at the end.
    fn flush_if_due(&mut self) {
        let is_due = self.unflushed >= FLUSH_GROUPS
            || self.flushed_at.elapsed() >= FLUSH_AFTER
            || self.plan.is_done();
        if self.unflushed == 0 || !is_due || !self.flushes.is_empty() || self.is_left_to_folder() {
            return;
        }
        (self.unflushed, self.flushed_at) = (0, Instant::now());
        let (content, store) = (
            Arc::clone(&self.content),
            Arc::clone(&self.contents.0.store),
        );
        let missing = content.id().bytes - content.present_bytes();
        let more = match self.plan.is_done() || !content.is_in_store() {
            true => 0,
            false => missing.min(FLUSH_GROUPS * GROUP_BYTES),
        };
        self.flushes.spawn_blocking(move || {
            content.flush()?;
            store.check_room(more).map_err(io::Error::other)
        });
    }

    /// Informs the readers about changes.
    fn tell(&self) {
        let state = FetchState {
            holders: self.holders(),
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
        let is_searching = self.asked.len() > self.holders() || self.sources.is_open();
        let likely = &self.sources.likely;
        let may_wake = self.since.elapsed() < WAKES_WITHIN && self.contents.may_wake(likely);
        (!is_fine && !is_searching && !may_wake).then_some(FetchProblem::NoHolder)
    }
}
