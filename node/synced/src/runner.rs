//! Keeps one folder in sync: it scans, plans, and lets the steps run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::StreamExt;
use futures::future::OptionFuture;
use meshwork_base::internals::tasks::{JoinSet, spawn};
use meshwork_base::platform::{OpenWriters, disk_time};
use meshwork_crdt::ReplicaId;
use meshwork_folder::{FolderAge, FolderPath, FolderPlan, FolderRecord, Step};
use meshwork_node::internals::admin::follow_erasures;
use meshwork_node::internals::files::history_period;
use meshwork_node::internals::transfer::OpeningFolder;
use meshwork_store::file_value::INLINE_BYTES_MAX;
use notify::RecommendedWatcher;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use super::batch::{EndedBatch, EndedStep, run_batch};
use super::busy_files::BusyFiles;
use super::checks::ContentChecks;
use super::control::is_control;
use super::copies::PossibleRenames;
use super::deletions::UserDeletions;
use super::erasure::FolderErasure;
use super::follow::MeshFollower;
use super::hidden_moves::STRAY;
use super::hints::ChangeHints;
use super::open::OpenFolder;
use super::planning::Planning;
use super::problem::{FolderFailure, NO_HOLDER, SyncFailure};
use super::queue::{StepQueue, StepResult};
use super::requests::{FolderRequest, FolderRequests, wish};
use super::state::ScannedPart;
use super::{chosen, off_runtime, quota, repair, trash};

/// The loop of an open folder.
#[derive(Debug)]
pub(super) struct FolderRunner {
    folder: Arc<OpenFolder>,
    options: SyncOptions,
    requests: Arc<FolderRequests>,
    hints: Arc<ChangeHints>,
    /// Ends with the runner. `None` if the system does not watch the folder.
    watcher: Option<RecommendedWatcher>,
    follower: JoinHandle<()>,
    queue: StepQueue,
    steps: JoinSet<EndedBatch>,
    deletions: UserDeletions,
    renames: PossibleRenames,
    busy: BusyFiles,
    checks: ContentChecks,
    erasure: FolderErasure,
    /// The time of the disk before the last scan of the whole folder, until its changes are examined.
    scanned_ns: Option<i64>,
    /// The names of nodes by replica id.
    writers: BTreeMap<[u8; 8], String>,
    times: RunnerTimes,
}

/// The options of a folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SyncOptions {
    /// Whether new files from the mesh become placeholders.
    pub(super) is_on_demand: bool,
    pub(super) quota_bytes: Option<u64>,
}

/// The times of the next actions.
#[derive(Clone, Copy, Debug)]
struct RunnerTimes {
    /// When the whole folder is scanned again.
    scan: Instant,
    /// When files that have just changed are looked at again.
    look: Option<Instant>,
    /// Whether something has changed since the last plan.
    is_outdated: bool,
    planned: Instant,
    /// The earliest time for the next plan, and the same while quick steps of the last one are left.
    plan: Instant,
    plan_early: Instant,
    /// The least pause after the next plan. Files that it reads may still be changing.
    plan_pause: Duration,
    /// When the subfolders that are left out are cleared, as long as they have files.
    clear: Option<Instant>,
    upkeep: Instant,
    expiry: Instant,
}

/// The interval between two scans of the whole folder, which find changes without a hint.
const SCAN_EVERY: Duration = Duration::from_hours(1);
/// The same if the system gives no hints.
const SCAN_EVERY_UNWATCHED: Duration = Duration::from_mins(1);
/// The pause after a scan, in proportion to its duration.
const SCAN_PAUSES: u32 = 20;
/// The pause between two plans, and the same while quick steps of the last one are left.
const PLAN_PAUSE: Duration = Duration::from_millis(200);
const PLAN_PAUSE_EARLY: Duration = Duration::from_secs(10);
/// The least pause after a plan, in proportion to its duration.
const PLAN_PAUSES: u32 = 10;
/// The time by which each quick step of a plan shortens this pause. The pause only has to limit the
/// processor time for plans that find little to do.
const STEP_SHORTENS: Duration = Duration::from_micros(200);
/// The interval at which the quota and the records are looked at, and the same for the trash.
const UPKEEP_EVERY: Duration = Duration::from_mins(5);
const EXPIRY_EVERY: Duration = Duration::from_hours(24);
/// The least pause after a subfolder could not be cleared.
const CLEAR_AGAIN: Duration = Duration::from_secs(3);

impl FolderRunner {
    pub(super) fn new(
        folder: Arc<OpenFolder>,
        options: SyncOptions,
        requests: Arc<FolderRequests>,
        opening: Option<OpeningFolder>,
    ) -> Self {
        let now = Instant::now();
        let hints = ChangeHints::new(folder.folder.path());
        Self {
            follower: follow(&folder, &requests),
            folder,
            options,
            requests,
            hints: Arc::new(hints),
            watcher: None,
            queue: StepQueue::default(),
            steps: JoinSet::new(),
            deletions: UserDeletions::default(),
            renames: PossibleRenames::default(),
            busy: BusyFiles::default(),
            checks: ContentChecks::new(now, opening),
            erasure: FolderErasure::default(),
            scanned_ns: None,
            writers: BTreeMap::new(),
            times: RunnerTimes {
                scan: now,
                look: None,
                is_outdated: true,
                planned: now,
                plan: now,
                plan_early: now,
                plan_pause: PLAN_PAUSE,
                clear: Some(now),
                upkeep: now,
                expiry: now,
            },
        }
    }

    /// Runs until the folder is paused, or cannot be synced for a reason that concerns all files.
    pub(super) async fn run(mut self) -> FolderFailure {
        let contents = self.folder.contents().ok();
        let mut cost = contents.as_ref().map(|it| it.traffic().follow_cost());
        let mut members = contents.as_ref().map(|it| it.follow_members());
        let lender = self.folder.lender(Arc::clone(&self.hints));
        if let Some(contents) = &contents {
            contents.loans().add_lender(&lender);
        }
        let mut damaged = contents.map(|it| it.store().follow_damaged());
        self.checks.note_members(&self.folder);
        let mut erasures = follow_erasures(&self.folder.mesh);
        let supplier = spawn(repair::supply_neighbours(Arc::clone(&self.folder)));
        let failure = loop {
            if let Err(failure) = self.turn().await {
                break failure;
            }
            let due = self.due_at();
            tokio::select! {
                () = self.folder.stop.cancelled() => break FolderFailure::Stopped,
                () = self.requests.news.notified() => {
                    self.times.is_outdated = true;
                    self.folder.is_working.store(true, Relaxed);
                }
                () = self.hints.added() => {}
                Some(erasures) = erasures.next() => {
                    self.erasure = FolderErasure::new(erasures);
                    self.folder.pinned.lock().clear();
                    self.queue.retry();
                    self.times.is_outdated = true;
                }
                Some(Ok(())) = OptionFuture::from(cost.as_mut().map(watch::Receiver::changed)) => {
                    self.queue.retry();
                    self.checks.hurry();
                    self.times.is_outdated = true;
                }
                Some(Ok(())) = OptionFuture::from(members.as_mut().map(watch::Receiver::changed)) => {
                    self.times.is_outdated |= self.queue.retry_unreachable();
                    self.checks.note_members(&self.folder);
                }
                Some(ended) = self.checks.running.join_next() => if let Err(error) = ended {
                    break FolderFailure::Io(error.to_string());
                },
                Some(Ok(())) = OptionFuture::from(damaged.as_mut().map(watch::Receiver::changed)) => {
                    self.times.upkeep = Instant::now();
                }
                Some(ended) = self.steps.join_next() => match ended {
                    Ok(ended) => self.end(ended),
                    Err(error) => break FolderFailure::Io(error.to_string()),
                },
                () = sleep_until(due) => {}
            }
        };
        // Steps on other threads end before their next change.
        self.folder.stop.cancel();
        self.follower.abort();
        // The follower uses the folder until it has ended, and keeps it locked.
        drop((self.follower.await, supplier.await));
        while self.steps.join_next().await.is_some() {}
        self.checks.running.shutdown().await;
        failure
    }

    async fn turn(&mut self) -> Result<(), FolderFailure> {
        let is_rolled_back =
            self.folder.state.lock().writer != self.folder.mesh.replica().to_bytes();
        if is_rolled_back || self.folder.state.lock().is_mesh_behind {
            // Only a new session can read the older state.
            return Err(FolderFailure::Replaced);
        }
        self.clear_left_out().await?;
        self.look_after().await?;
        self.take_requests()?;
        self.scan().await?;
        self.plan().await?;
        if self.queue.quick_steps() == 0 {
            self.erasure.purge_trash(&self.folder).await;
        }
        while let Some((number, steps)) = self.queue.next() {
            let folder = Arc::clone(&self.folder);
            self.steps
                .spawn_blocking(move || run_batch(&folder, number, steps));
        }
        let looks_again = [
            self.times.look,
            self.deletions.due_at(),
            self.renames.due_after(self.times.planned),
            self.hints.due_at(),
            self.busy.due_at(),
        ];
        let is_current = !self.times.is_outdated && looks_again == [None; 5];
        if is_current && self.queue.left().0 == 0 {
            self.end_check().await;
        }
        let mut state = self.folder.state.lock();
        (state.progress.files, state.progress.bytes) = self.queue.left();
        state.progress.is_at_rest = is_current && state.progress.files == 0;
        let is_working = !state.progress.is_at_rest || state.is_reading;
        self.folder.is_working.store(is_working, Relaxed);

        // No status may show the folder in sync between a request and its check.
        state.progress.is_checking = true;
        drop(state);
        self.checks.begin_due(&self.folder);
        let mut state = self.folder.state.lock();
        let is_clearing = state.uncleared.iter().any(|it| it.1 != STRAY);
        state.progress.is_checking = !self.checks.is_idle() || is_clearing;
        Ok(())
    }

    /// Takes the subfolders that are left out from the disk, as far as other members have their files.
    async fn clear_left_out(&mut self) -> Result<(), FolderFailure> {
        if self
            .times
            .clear
            .take_if(|at| *at <= Instant::now())
            .is_some()
        {
            let folder = Arc::clone(&self.folder);
            let begun = Instant::now();
            if off_runtime(move || Ok(folder.clear_left_out())).await? > 0 {
                self.times.clear =
                    Some(Instant::now() + CLEAR_AGAIN.max(SCAN_PAUSES * begun.elapsed()));
            }
        }
        Ok(())
    }

    /// Records that the changes which the last scan of the whole folder has found are examined.
    async fn end_check(&mut self) {
        let has_failed = !self.folder.state.lock().failed.is_empty();
        let Some(checked_ns) = self.scanned_ns.take().filter(|_| !has_failed) else {
            return;
        };
        self.folder.state.lock().change_times.advance(checked_ns);
        let folder = Arc::clone(&self.folder);
        let stored = off_runtime(move || {
            folder.update_marker(|marker| marker.checked_ns = Some(checked_ns))?;
            folder.last_check.store(checked_ns)?;
            Ok(chosen::expire(&folder.folder)?)
        });
        if let Err(error) = stored.await {
            tracing::debug!(%error, "some files are read again after the next start");
        }
    }

    /// Returns when something is due without news.
    fn due_at(&self) -> Instant {
        let times = &self.times;
        let plan = self.plans_from();
        let scan = [times.look, self.deletions.due_at(), self.hints.due_at()];
        let scan = scan.into_iter().flatten().min();
        let due = [
            times.is_outdated.then_some(plan),
            self.waits_until().map(|until| until.max(plan)),
            scan.map(|scan| self.scans_from().map_or(scan, |from| scan.max(from))),
        ];
        let due = due.into_iter().flatten();
        let due = due
            .chain([times.upkeep])
            .chain(self.checks.due_at())
            .chain(times.clear)
            .min();
        due.map_or(times.scan, |due| due.min(times.scan))
    }

    /// Returns the earliest time for a scan of hinted parts while quick steps are left. Each of these
    /// steps may cause hints, no step begins during a scan, and only the next plan needs the scan.
    fn scans_from(&self) -> Option<Instant> {
        (self.queue.quick_steps() > 0).then_some(self.times.plan_early)
    }

    /// Returns the earliest time for the next plan.
    fn plans_from(&self) -> Instant {
        let needed = self.times.planned + self.queue.lasts_for();
        self.scans_from().unwrap_or(self.times.plan.max(needed))
    }

    /// Returns when a file that the last plan has left out can be planned for.
    fn waits_until(&self) -> Option<Instant> {
        let planned = self.times.planned;
        let rest = self.queue.rests_until(planned);
        rest.into_iter()
            .chain(self.renames.due_after(planned))
            .chain(self.busy.due_at())
            .min()
    }

    /// Looks at the parts of the folder that may have changed.
    async fn scan(&mut self) -> Result<(), FolderFailure> {
        let now = Instant::now();
        if self.hints.take_move() {
            self.watcher = None;
            self.times.scan = now;
        }
        let is_whole = self.times.scan <= now;
        if is_whole && self.watcher.is_none() {
            self.watch().await;
        }
        let part = match is_whole {
            true => ScannedPart::all(),
            false if self.scans_from().is_some_and(|from| from > now) => return Ok(()),
            false => {
                self.check_moves(now).await?;
                self.part_to_scan(now)
            }
        };
        if part.is_empty() {
            return Ok(());
        }
        let folder = Arc::clone(&self.folder);
        let closed = self.hints.take_closed(&part);
        for path in &closed {
            self.busy.note_closed(path);
            self.queue.retry_file(&folder.disk.rules.slot(path));
        }
        let scan = off_runtime(move || {
            let begun_ns = disk_time(&folder.lock)? - folder.disk.tick_ns;
            Ok((folder.scan(part, closed)?, begun_ns))
        });
        let (has_new_rules, begun_ns) = scan.await?;
        if has_new_rules {
            self.follow_anew().await;
        }
        self.deletions.note_scan(now);
        if is_whole {
            let mut state = self.folder.state.lock();
            let every = match state.is_watched {
                true => SCAN_EVERY,
                false => SCAN_EVERY_UNWATCHED,
            };
            state.scans_every = every.max(SCAN_PAUSES * now.elapsed());
            self.times.scan = Instant::now() + state.scans_every;
            self.scanned_ns = Some(begun_ns);
        }
        self.times.is_outdated = true;
        Ok(())
    }

    /// Lists the files in the mesh again, because other patterns apply to their names.
    async fn follow_anew(&mut self) {
        self.follower.abort();
        drop((&mut self.follower).await);

        let (rules, mut state) = (self.folder.ignore_rules(), self.folder.state.lock());
        // Until the listing has ended, no file counts as deleted.
        (state.is_mesh_complete, state.is_reading) = (false, false);
        let ignored = state
            .mesh
            .keys()
            .filter(|name| match name.marked_directory() {
                Some(directory) => rules.ignores_folder(&directory),
                None => rules.ignores(name),
            });
        for name in ignored.cloned().collect::<Vec<_>>() {
            state.note_versions(name, Vec::new());
        }
        drop(state);

        self.follower = follow(&self.folder, &self.requests);
    }

    /// Shortens the wait for files that were moved into the folder, unless a program still writes.
    async fn check_moves(&mut self, now: Instant) -> Result<(), FolderFailure> {
        if self.hints.are_moves_due(now) {
            let folder = Arc::clone(&self.folder);
            // An earlier list would have the paths from before the move.
            let open = off_runtime(move || Ok(OpenWriters::default().within(&folder.folder)));
            match open.await?.iter().find(|path| !is_control(path)) {
                Some(path) => self.hints.add_file(path),
                None => self.times.plan_pause = Duration::ZERO,
            }
        }
        Ok(())
    }

    /// Returns the parts of the folder that hints, deletions or recent changes name.
    fn part_to_scan(&mut self, now: Instant) -> ScannedPart {
        let mut part = self.hints.take(now);
        let state = self.folder.state.lock();
        // Programs may change files in ignored folders all the time.
        let is_synced = |folder: &Option<FolderPath>| {
            let slot = folder.as_ref().map(|it| self.folder.disk.rules.slot(it));
            !slot.is_some_and(|slot| state.disk.is_unknown(&slot))
        };
        part.flat.retain(is_synced);
        part.deep.retain(is_synced);
        part.flat
            .extend(self.deletions.due(now).map(FolderPath::parent));
        if self.times.look.take_if(|look| *look <= now).is_some() {
            let files = state
                .differing
                .iter()
                .filter_map(|slot| state.disk.files.get(slot));
            let fresh = files.filter(|file| !file.is_settled);
            part.flat.extend(fresh.map(|file| file.path.parent()));
        }
        part
    }

    /// Lets the system watch the folder.
    async fn watch(&mut self) {
        let hints = Arc::clone(&self.hints);
        match off_runtime(move || Ok(hints.watch())).await {
            Ok(Ok(watcher)) => self.watcher = Some(watcher),
            Ok(Err(error)) => {
                tracing::debug!(%error, "a folder is scanned each minute, without hints");
            }
            Err(error) => tracing::debug!(%error, "a synced folder is watched later"),
        }
        self.folder.state.lock().is_watched =
            self.watcher.is_some() && !self.folder.folder.is_remote();
    }

    /// Plans the next steps, if something has changed.
    async fn plan(&mut self) -> Result<(), FolderFailure> {
        let now = Instant::now();
        let has_waited = self.waits_until().is_some_and(|until| until <= now);
        let (due, times) = (self.plans_from(), &mut self.times);
        times.is_outdated |= has_waited;
        if !times.is_outdated || due > now {
            return Ok(());
        }
        times.is_outdated = false;
        times.planned = now;

        let period = history_period(&self.folder.mesh, self.folder.target.namespace.clone()).await;
        self.folder.state.lock().past.history_period = period.ok_or(FolderFailure::Stopped)?;
        let planning = Planning {
            folder: Arc::clone(&self.folder),
            on_demand_above: match self.options.is_on_demand {
                true => Some(INLINE_BYTES_MAX as u64),
                false => None,
            },
            writers: self.writers.clone(),
            deleted_lately: self.deletions.count(now),
            confirmed: self.deletions.confirmed().clone(),
        };
        let (mut plan, omitted, halves) = off_runtime(move || Ok(planning.run())).await?;
        let took = now.elapsed();
        if plan.looks_again {
            let tick = Duration::from_nanos(self.folder.disk.tick_ns.unsigned_abs());
            self.times.look = Some(Instant::now() + 2 * tick);
        }
        self.erasure.discard_edits(&self.folder, &mut plan.steps);
        self.deletions.hold_back(&mut plan, now);
        self.renames.hold_back(&mut plan.steps, &halves, now);
        self.busy.hold_back(&mut plan.steps, now);
        self.take_in(plan, now);
        self.queue.postpone(omitted);
        let steps = u32::try_from(self.queue.quick_steps()).unwrap_or(u32::MAX);
        let pause = (PLAN_PAUSES * took).saturating_sub(STEP_SHORTENS * steps);
        let least = std::mem::replace(&mut self.times.plan_pause, PLAN_PAUSE);
        self.times.plan = Instant::now() + pause.max(least);
        self.times.plan_early = Instant::now() + pause.max(PLAN_PAUSE_EARLY);
        Ok(())
    }

    /// Takes over the steps of a plan.
    fn take_in(&mut self, plan: FolderPlan, now: Instant) {
        let mut state = self.folder.state.lock();
        if let (Some(new), None) = (&plan.question, &state.question) {
            let path = self.folder.folder.path().display();
            tracing::warn!(
                %path, deleted = new.deleted.len(), of = new.of,
                "a large part of a folder was deleted: see `meshwork folder status`"
            );

            // The deleted files are no copies any more, although their records stay until the answer.
            let rules = &self.folder.disk.rules;
            let known = new
                .deleted
                .iter()
                .filter_map(|it| state.records.agreed.get(&rules.slot(it)));
            self.folder.review_copies(known);
        }
        // Only a plan ends a join or a restore.
        let is_judging = state.past.age != FolderAge::Current && state.old_files.is_empty();
        self.times.is_outdated |= state.is_mesh_complete && is_judging;
        state.question = plan.question;
        state.progress.waiting = plan.waiting;
        if !state.failed.is_empty() {
            // If no step is left for a file, its problem is solved.
            let places = plan.steps.iter().flat_map(Step::places);
            let planned: BTreeSet<&FolderPath> = places.collect();
            // The next attempt may take hours, and reports an unreachable content again by itself.
            state.failed.retain(|path, reason| {
                let rests = || self.queue.rests(&self.folder.disk.rules.slot(path), now);
                planned.contains(path) && (!reason.starts_with(NO_HOLDER) || rests())
            });
        }
        drop(state);
        if plan.steps.is_empty() && plan.waiting == 0 && self.queue.is_idle() {
            // No file waits for these contents any more.
            self.folder.pinned.lock().clear();
        }
        let rules = &self.folder.disk.rules;
        self.queue.refill(plan.steps, rules, now);
    }

    /// Ends a batch of steps.
    fn end(&mut self, ended: EndedBatch) {
        let now = Instant::now();
        self.times.is_outdated = true;
        let steps = ended.steps.into_iter();
        let results: Vec<StepResult> = steps.map(|step| self.end_step(step, now)).collect();
        self.queue.end(ended.number, &results, now);
    }

    fn end_step(&mut self, ended: EndedStep, now: Instant) -> StepResult {
        self.erasure.note_step(&self.folder, &ended.path);
        // A renamed file was sent unread, and only a scan finds out whether it has changed, too.
        if ended.result.is_err() || !ended.others.is_empty() {
            for path in ended.others.iter().chain([&ended.path]) {
                self.hints.add_file(path);
            }
        }
        match ended.result {
            Ok(()) => {
                self.folder.state.lock().failed.remove(&ended.path);
                if ended.is_deletion {
                    self.deletions.note(&ended.path, now);
                }
                StepResult::Done
            }
            Err(failure) if failure.is_passing() => StepResult::Changed,
            Err(failure) => {
                tracing::debug!(path = %ended.path, error = %failure, "a file is not in sync");
                let mut state = self.folder.state.lock();
                state.is_mesh_behind |= failure.is_behind();
                state.failed.insert(ended.path, failure.to_string());
                match failure == SyncFailure::InUse {
                    true => StepResult::InUse,
                    false if failure.is_unreachable() || failure == SyncFailure::LastCopy => {
                        StepResult::Unreachable
                    }
                    false => StepResult::Failed,
                }
            }
        }
    }

    /// Carries out the requests of users.
    fn take_requests(&mut self) -> Result<(), FolderFailure> {
        if self.requests.are_open() {
            // The status must not show a folder in sync between a request and its plan.
            self.folder.state.lock().progress.is_at_rest = false;
        }
        for request in self.requests.take() {
            match request {
                FolderRequest::Confirm => {
                    let question = self.folder.state.lock().question.take();
                    if let Some(question) = question.or_else(|| self.folder.confirm_old_files()) {
                        self.deletions.confirm(question);
                    }
                }
                FolderRequest::Undo => {
                    self.folder.discard_old_files();
                    let question = self.folder.state.lock().question.take();
                    let deleted = question.map(|question| question.deleted);
                    // Without their records, the files are new ones of the mesh.
                    let gone = deleted.into_iter().flatten().map(FolderRecord::Gone);
                    self.folder.append(gone.collect())?;
                }
                FolderRequest::Show(path, form) => {
                    self.queue.retry();
                    if !wish(&self.folder, &self.queue, path.as_ref(), form)? {
                        // Steps are using some of the files.
                        self.requests.postpone(FolderRequest::Show(path, form));
                    }
                }
                FolderRequest::Retry => {
                    self.busy.hurry();
                    self.checks.hurry();
                    self.queue.retry();
                    self.times.scan = Instant::now();
                }
            }
            self.times.is_outdated = true;
        }
        Ok(())
    }

    /// Looks after damaged contents, the quota, the trash and the records from time to time.
    async fn look_after(&mut self) -> Result<(), FolderFailure> {
        let now = Instant::now();
        if self.times.upkeep > now {
            return Ok(());
        }
        self.times.upkeep = now + UPKEEP_EVERY;
        let status = self.folder.mesh.status().await;
        let members = status.into_iter().flat_map(|status| status.members);
        let writers = members.filter_map(|member| {
            let replica: ReplicaId = member.replica.parse().ok()?;
            Some((replica.to_bytes(), member.name))
        });
        self.writers = writers.collect();
        let expires = self.times.expiry <= now;
        if expires {
            self.times.expiry = now + EXPIRY_EVERY;
        }
        let quota_bytes = self.options.quota_bytes.filter(|_| self.queue.is_idle());
        let folder = Arc::clone(&self.folder);
        let hints = Arc::clone(&self.hints);
        let upkeep = off_runtime(move || {
            folder.check()?;
            // Writes to mapped memory cause no hints.
            let open = folder.writers.lock().within(&folder.folder);
            open.iter()
                .filter(|path| !is_control(path))
                .for_each(|path| hints.add_file(path));
            folder.trash.tidy(&folder.folder);
            repair::repair_contents(&folder)?;
            if expires {
                trash::expire(&folder.folder)?;
            }
            if let Err(error) = folder.records.compact(&folder.folder, &folder.state) {
                tracing::debug!(%error, "the records of a folder are compacted later");
            }
            match quota_bytes {
                Some(quota_bytes) => Ok(quota::keep_within(&folder, quota_bytes)?),
                None => Ok(false),
            }
        });
        match upkeep.await {
            Ok(has_wishes) => self.times.is_outdated |= has_wishes,
            Err(FolderFailure::NoMarker) => return Err(FolderFailure::NoMarker),
            // The disk may be full. This changes nothing for the files.
            Err(error) => tracing::debug!(%error, "a folder is tidied later"),
        }
        Ok(())
    }
}

/// Begins to follow the files in the mesh.
fn follow(folder: &Arc<OpenFolder>, requests: &FolderRequests) -> JoinHandle<()> {
    let follower = MeshFollower::new(Arc::clone(folder), Arc::clone(&requests.news));
    spawn(follower.run())
}
