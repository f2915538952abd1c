//! One run: load and faults, then the time until the mesh is idle, and then the final checks.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::rc::Rc;
use std::time::Duration;

use meshwork_node::traces::Trace as History;
use meshwork_node::{MemberRole, Options};
use meshwork_protocol::{Battery, LinkConfig};
use meshwork_sync::Level;
use rand::RngExt;

use super::bulk::BulkJob;
use super::claims::ClaimBook;
use super::clients::OpenClients;
use super::expiring::ExpiringKeys;
use super::fault::Fault;
use super::files::FileBook;
use super::fire::ArchiveRun;
use super::jobs::JobBook;
use super::leaves::LeafRun;
use super::sagas::SagaBook;
use super::schedule::{FaultKind, Planned, schedule};
use super::transfers::TransferBook;
use crate::judge::CONVERGE_MAX;
use crate::network::Distance;
use crate::queue::secs;
use crate::reach::Reach;
use crate::simulation::Simulation;
use crate::trace::Line;
use crate::violation::Violation;
use crate::workload::{
    Mix, Oracle, Placement, StrongOracle, StrongTally, StrongWorkload, StrongWrong, Tally,
    Workload, settle, settle_strong,
};
use crate::world::{Setup, World, random_stream};

/// A reproducible run. The same plan gives the same events, byte for byte.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The number that decides everything that is left to chance.
    pub seed: u64,
    /// The number of machines at the beginning.
    pub nodes: usize,
    /// The duration of the load, in virtual time.
    pub lasts: Duration,
    /// The faults and their times.
    pub faults: Vec<Planned>,
    /// The number of clients of each node.
    pub clients: u32,
    /// The number of clients of strong keys, sequences and locks. They are distributed over the
    /// nodes in turn, from the first node on.
    pub strong_clients: u32,
    /// A planted bug that the run should find.
    #[cfg(feature = "planted")]
    pub bug: Option<meshwork_membership::planted::Bug>,
}

/// The outcome of a run.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The promise that was broken; `None` after a good run.
    pub violation: Option<Violation>,
    /// The events that help a reader to understand the run.
    pub timeline: Vec<Line>,
    /// The number of requests, by outcome.
    pub tally: Tally,
    /// The number of strong requests, by outcome.
    pub strong: StrongTally,
    /// Whether the strong group served every node at the end. It need not do so once a majority of
    /// its voters have lost their disks.
    pub strong_served: bool,
    /// The time that the mesh took to converge after the last fault.
    pub converged: Option<Duration>,
    /// The virtual time from the beginning to the end.
    pub lasted: Duration,
    /// The number of events.
    pub events: u64,
    /// A digest of all events in their order, with which two runs of one plan can be compared.
    pub digest: u64,
    /// A line for every event. Empty unless the run was to keep everything.
    pub trace: String,
}

/// The part of a run that is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// The timeline.
    Timeline,
    /// The timeline, and a line for every event.
    Everything,
}

/// The oracles that check the answers in a run.
#[derive(Debug, Clone)]
struct Judges {
    oracle: Rc<Oracle>,
    strong: Rc<StrongOracle>,
}

/// The result of a run without a violation.
#[derive(Debug, Clone, Copy)]
struct GoodEnd {
    converged: Duration,
    strong_served: bool,
}

/// Additional clients, which only some seeds have.
struct BesideLoad {
    claims: Option<Rc<ClaimBook>>,
    expiring: ExpiringKeys,
    files: Option<Rc<FileBook>>,
    jobs: Option<Rc<JobBook>>,
    sagas: Option<Rc<SagaBook>>,
    transfers: Option<Rc<TransferBook>>,
}

impl BesideLoad {
    async fn reckon_files(&self, world: &World) -> Result<(), Violation> {
        match &self.files {
            Some(files) => world.reckon_files(files).await,
            None => Ok(()),
        }
    }

    /// Runs the final checks for which the strong group must be available.
    async fn reckon(self, world: &World) -> Result<(), Violation> {
        if let Some(claims) = self.claims {
            Box::pin(world.reckon_claims(&claims)).await?;
        }
        if let Some(jobs) = self.jobs {
            world.reckon_jobs(&jobs).await?;
        }
        if let Some(sagas) = self.sagas {
            world.reckon_sagas(&sagas).await?;
        }
        if let Some(transfers) = self.transfers {
            world.reckon_transfers(&transfers).await?;
        }
        Ok(())
    }
}

impl Plan {
    /// The default number of clients of strong keys. It is low, because each of their requests
    /// takes several messages and flushes.
    pub const STRONG_CLIENTS: u32 = 3;

    /// The plan of a seed. Its faults are drawn from the allowed kinds.
    #[must_use]
    pub fn of_seed(seed: u64, nodes: usize, lasts: Duration, allowed: &[FaultKind]) -> Self {
        Self {
            seed,
            nodes,
            lasts,
            faults: schedule(seed, nodes, lasts, allowed),
            clients: 2,
            strong_clients: Self::STRONG_CLIENTS,
            #[cfg(feature = "planted")]
            bug: None,
        }
    }

    /// Carries out the plan. One client types the text in `history`. Without it, all clients type
    /// only tokens.
    #[must_use]
    pub fn run(&self, history: Option<&Rc<History>>, keep: Keep) -> Outcome {
        #[cfg(feature = "planted")]
        if let Some(bug) = self.bug {
            return meshwork_membership::planted::with(bug, || self.run_here(history, keep));
        }
        self.run_here(history, keep)
    }

    fn run_here(&self, history: Option<&Rc<History>>, keep: Keep) -> Outcome {
        let simulation = Simulation::new(self.setup());
        if keep == Keep::Everything {
            simulation.world().inner.borrow_mut().trace.keep_all();
        }
        let judges = Judges {
            oracle: Rc::new(Oracle::new(self.placement())),
            strong: Rc::default(),
        };
        let end = Rc::new(Cell::new(None));
        let (plan, at_work, ended) = (self.clone(), judges.clone(), Rc::clone(&end));
        let history = history.cloned();
        // Any panic in a node is a finding. The simulation does not continue after it.
        let ran = panic::catch_unwind(AssertUnwindSafe(|| {
            simulation.run(|world| async move {
                let result = plan.carry_out(&world, at_work, history).await;
                ended.set(result.as_ref().ok().copied());
                result.map(drop)
            })
        }));
        let violation = match ran {
            Ok(Ok(Ok(()))) => None,
            Ok(Ok(Err(violation)) | Err(violation)) => Some(violation),
            Err(panic) => Some(Violation::Panicked(text_of(&*panic))),
        };
        simulation.world().outcome(violation, &judges, end.get())
    }

    /// How keys are placed during the run. This decides what clients may expect while they use the
    /// keys.
    fn placement(&self) -> Placement {
        let replicas = meshwork_sync::Config::default().replication_factor;
        // Roles apply only while all members run a release that knows them.
        let ends_roles =
            |fault: &Fault| self.servers() > 0 && matches!(fault, Fault::Upgrade { .. });
        let moves =
            |planned: &Planned| planned.fault.harm().moves_data || ends_roles(&planned.fault);
        // A new node takes the place of one that is away for long. In a mesh of this size, that ends
        // the time in which every node has every key.
        let is_replaced = |planned: &Planned| matches!(planned.fault, Fault::Away { .. });
        let is_small = self.nodes <= replicas;
        if self.faults.iter().any(moves) || is_small && self.faults.iter().any(is_replaced) {
            Placement::Moving
        } else if is_small {
            Placement::Everywhere { nodes: self.nodes }
        } else {
            Placement::Fixed { replicas }
        }
    }

    /// The number of machines that are servers, which is 1 to 4 in every seventh seed.
    fn servers(&self) -> usize {
        match self.seed % 7 {
            4 => random_stream(self.seed, 110)
                .random_range(1..=4)
                .min(self.nodes),
            _ => 0,
        }
    }

    /// Names the times at which disks refuse writes.
    fn report_full_disks(&self, begin: Duration, oracle: &Oracle) {
        for Planned { at, fault } in &self.faults {
            let (machine, until) = if let Fault::FullDisk { machine, lasts }
            | Fault::StalledDisk { machine, lasts } = fault
            {
                (*machine, *at + *lasts)
            } else if let Fault::FailedFlush { machine, .. } = fault {
                // The machine may be off now, and its next flush fails after it has started.
                (*machine, self.lasts)
            } else {
                continue;
            };
            let until = begin + until + DISK_TRIED_AGAIN;
            oracle.expect_full_disk(number_of(machine), begin + *at..until);
        }
    }

    fn setup(&self) -> Setup {
        let mut rng = random_stream(self.seed, 101);
        let mut setup = Setup::lan(self.seed, self.nodes);
        if rng.random_bool(0.3) {
            for distance in &mut setup.machines {
                *distance = match rng.random_range(0..3) {
                    0 => Distance::lan(),
                    1 => Distance::wan(),
                    _ => Distance::mobile(),
                };
            }
        }
        if rng.random_bool(0.3) {
            // The caches are so small that nodes constantly use data that does not fit into them.
            let replication = &mut setup.config.replication;
            replication.object_cache_bytes = 100_000;
            replication.outbox_cache_bytes = 1_000;
            replication.push_bytes_max = 8_000;
            replication.stray_idle = secs(20);
        }
        let is_away = |planned: &Planned| matches!(planned.fault, Fault::Away { .. });
        if self.faults.iter().any(is_away) {
            // The outbox is so small that it holds only few changes for a machine that is away. A
            // few keys get hints, and anti-entropy repairs the rest.
            setup.config.replication.outbox_entries_max = rng.random_range(32..600);
        }
        if rng.random_bool(0.2) {
            setup.flush_us = 5_000..60_000;
        }
        // A lost disk takes its outbox with it. Then only anti-entropy can deliver the changes.
        let loses = |planned: &Planned| planned.fault.harm().loses_disk;
        if rng.random_bool(0.7) && !self.faults.iter().any(loses) {
            // Regular anti-entropy would repair losses that should never occur, before any check
            // sees them.
            setup.config.replication.anti_entropy_period = secs(100_000);
        }
        if random_stream(self.seed, 103).random_bool(0.2) || matches!(self.seed % 48, 15 | 31) {
            // With frequent anti-entropy, tombstones are collected during the load. This
            // includes two thirds of the seeds with leaves.
            setup.config.replication.anti_entropy_period = secs(3);
        }
        if rng.random_bool(0.3) {
            // As in a large mesh, most links rest.
            setup.config.links = LinkConfig {
                all_connected_max: 0,
                rings: 1,
            };
        }
        if rng.random_bool(0.5) {
            // The logs are so small that voters take snapshots, and that logs begin after entries
            // that other voters lack.
            setup.config.strong.snapshot_after_bytes = 8_000;
        }
        setup
    }

    async fn start_machines(&self, world: &World) -> Result<Duration, Violation> {
        world.begin_on_battery(&self.on_battery());
        (0..self.servers()).for_each(|machine| world.set_role(machine, MemberRole::Server));
        world.start(0);
        world.sleep(secs(1)).await;
        (1..self.nodes).for_each(|machine| world.start(machine));
        world.settled(secs(60)).await
    }

    async fn carry_out(
        &self,
        world: &World,
        judges: Judges,
        history: Option<Rc<History>>,
    ) -> Result<GoodEnd, Violation> {
        self.start_machines(world).await?;
        world.note(format_args!("load and faults begin, for {:?}", self.lasts));
        world.inner.borrow_mut().strong_oracle = Some(Rc::clone(&judges.strong));
        let open = OpenClients::default();
        let leaves = self.begin_leaves(world, &open).await;
        let archive = self.has_fire().then(|| world.begin_archive());
        world.plan(&self.faults);
        self.report_full_disks(world.now(), &judges.oracle);
        let beside = self.begin_beside(world, &open).await;

        let workload =
            Workload::new(self.seed, self.mix(), Rc::clone(&judges.oracle)).without_levels();
        let strong = StrongWorkload::new(self.seed, self.mix(), Rc::clone(&judges.strong));
        let sessions = (0..self.nodes).flat_map(|node| (0..self.clients).map(move |_| node));
        for (client, node) in sessions.enumerate() {
            let number = u32::try_from(client).unwrap_or(u32::MAX);
            let mut session = workload.session(number, number_of(node));
            if let Some(history) = history.as_ref().filter(|_| client == 0) {
                session = session.with_history(Rc::clone(history));
            }
            let client = Reach::client(world, node);
            open.spawn(world, async move { session.run(&client).await });
        }
        self.spawn_strong(world, &strong, &open);
        world.plug_in(self.on_battery());
        world.watched(self.lasts, &judges).await?;
        workload.stop();
        strong.stop();
        world.inner.borrow_mut().calm_down();
        let calm = world.now();
        for _ in 0..ANSWERS_MAX {
            if open.count() > 0 {
                world.watched(secs(1), &judges).await?;
            }
        }
        if open.count() > 0 {
            let what = format!("{} clients still wait", open.count());
            return Err(Violation::Unanswered { what });
        }
        world.settled(CONVERGE_MAX).await?;
        let converged = world.now() - calm;
        world.note(format_args!("all agree after {converged:?}"));
        settle_without_gone(world).await?;
        world
            .reckon_expiring(&beside.expiring, &self.faults)
            .await?;
        self.reckon(world, &judges.oracle).await?;
        beside.reckon_files(world).await?;
        let strong_served = self.reckon_strong(world, &judges.strong).await?;
        if strong_served {
            beside.reckon(world).await?;
            if self.seed.is_multiple_of(2) {
                world.reckon_asleep(&judges.strong).await?;
            } else {
                Box::pin(world.reckon_stalled(&judges.strong)).await?;
            }
        }
        self.reckon_fire(world, archive, &judges.oracle).await?;
        self.reckon_after_load(world, leaves).await?;
        Ok(GoodEnd {
            converged,
            strong_served,
        })
    }

    /// Whether the run ends with a fire. Every fourth seed with leaves has one.
    fn has_fire(&self) -> bool {
        (self.seed % 16 == 13 || self.seed % 64 == 63) && !self.upgrades()
    }

    fn upgrades(&self) -> bool {
        self.faults
            .iter()
            .any(|it| matches!(it.fault, Fault::Upgrade { .. }))
    }

    async fn reckon_fire(
        &self,
        world: &World,
        archive: Option<ArchiveRun>,
        oracle: &Oracle,
    ) -> Result<(), Violation> {
        let Some(archive) = archive else {
            return Ok(());
        };
        let laptops = Box::pin(world.burn_and_restore(archive)).await?;
        self.reckon(world, oracle).await?;
        Box::pin(world.wake(laptops)).await?;
        self.reckon(world, oracle).await
    }

    /// Runs the checks that some seeds have once the mesh is idle.
    async fn reckon_after_load(
        &self,
        world: &World,
        leaves: Option<LeafRun>,
    ) -> Result<(), Violation> {
        if let Some(leaves) = leaves {
            Box::pin(leaves.reckon()).await?;
            world.settled(CONVERGE_MAX).await?;
        }
        if self.seed.is_multiple_of(2) {
            world.reckon_isolated(&world.members()).await?;
            world.reckon_outdated(&world.members()).await?;
        }
        if self.seed % 3 == 1 {
            world.reckon_tokens(&world.members()).await?;
        }
        if self.seed % 11 == 5 {
            super::run_sites(self.seed)?;
        }
        if let Some(job) = BulkJob::of_seed(self.seed) {
            // The bounds hold only without faults and other load, so the job gets its own mesh.
            world.note(job.run(self.seed)?);
        }
        Ok(())
    }

    async fn begin_leaves(&self, world: &World, open: &OpenClients) -> Option<LeafRun> {
        // The simulator lowers only the protocol of members, and not the service for leaves.
        (self.seed % 16 == 15 && !self.upgrades()).then_some(())?;
        world.run_leaves(self.seed, self.lasts, open).await
    }

    /// Starts the additional clients of some seeds.
    async fn begin_beside(&self, world: &World, open: &OpenClients) -> BesideLoad {
        if self.seed.is_multiple_of(3) {
            for machine in (0..self.nodes).rev().take(2) {
                world.begin_to_keep(machine).await;
            }
        }
        if let Some(job) = BulkJob::of_seed(self.seed) {
            job.begin_beside(world, self.nodes - 1);
        }
        if self.seed % 5 == 2 {
            world.gather(0).await;
        }
        let expiring = match self.seed % 4 {
            1 => world.write_expiring(self.seed, self.lasts, &self.faults),
            _ => ExpiringKeys::default(),
        };
        let files = match self.seed % 16 {
            11 | 14 => world.use_files(self.seed, self.lasts, &self.faults).await,
            _ => None,
        };
        // It is unknown what these clients lose when the strong group continues from one copy.
        let recovers = |planned: &Planned| matches!(planned.fault, Fault::LostVoters { .. });
        let is_usual = !self.faults.iter().any(recovers);
        let (seed, lasts) = (self.seed, self.lasts);
        BesideLoad {
            claims: (seed % 16 == 1).then(|| world.run_claims(seed, lasts)),
            expiring,
            files,
            jobs: (is_usual && seed % 4 == 3).then(|| world.work_on_jobs(seed, lasts)),
            sagas: (is_usual && seed % 4 == 2).then(|| world.run_sagas(seed, lasts)),
            transfers: (is_usual && seed % 8 == 4).then(|| world.run_transfers(seed, lasts, open)),
        }
    }

    /// The machines that begin on battery in some seeds, and when each is plugged in, which may be
    /// after the end of the run.
    ///
    /// They have their own random stream, so that the rest of the run is the same as without them.
    fn on_battery(&self) -> Vec<(usize, Duration)> {
        let mut rng = random_stream(self.seed, 102);
        if !rng.random_bool(0.3) {
            return Vec::new();
        }
        let longest = 3 * self.lasts.max(secs(1));
        let phones = (1..self.nodes).filter_map(|machine| {
            let plugged_in = rng.random_range(Duration::ZERO..longest);
            rng.random_bool(0.4).then_some((machine, plugged_in))
        });
        phones.collect()
    }

    fn spawn_strong(&self, world: &World, workload: &StrongWorkload, open: &OpenClients) {
        for client in 0..self.strong_clients {
            let mut session = workload.session(client);
            let node = usize::try_from(client).unwrap_or(0) % self.nodes.max(1);
            let host = Reach::new(world, node);
            open.spawn(world, async move { session.run(&host).await });
        }
    }

    fn mix(&self) -> Mix {
        let ms = Duration::from_millis;
        Mix {
            think: ms(20)..=ms(2_000),
            timeout: ms(200)..=ms(5_000),
            ..Mix::default()
        }
    }

    /// Checks the final answers of every node.
    async fn reckon(&self, world: &World, oracle: &Oracle) -> Result<(), Violation> {
        let members = world.members();
        let client = |machine: &usize| (number_of(*machine), Reach::client(world, *machine));
        let clients: Vec<_> = members.iter().map(client).collect();
        let nodes = clients.iter().map(|(node, client)| (*node, client));
        let nodes: Vec<_> = nodes.collect();
        let options = Options {
            level: Level::One,
            timeout: secs(5),
        };
        let settled = settle(oracle, &nodes, options, Duration::ZERO).await;
        settled.map_err(|unsettled| Violation::Client(unsettled.to_string()))?;
        world.reckon_names(&members).await?;
        client_violation(oracle)
    }

    /// Checks the final answers of the strong group, if it must answer, and whether one order
    /// explains all its answers. Returns whether it served all nodes.
    async fn reckon_strong(&self, world: &World, oracle: &StrongOracle) -> Result<bool, Violation> {
        if self.strong_clients == 0 {
            return Ok(false);
        }
        let host = |machine: &usize| (number_of(*machine), Reach::new(world, *machine));
        let hosts: Vec<_> = world.members().iter().map(host).collect();
        let nodes: Vec<_> = hosts.iter().map(|(node, host)| (*node, host)).collect();
        let excused = || world.inner.borrow().strong_excuse();
        let mut excuse = excused();
        if excuse.is_none() {
            let settled = settle_strong(oracle, &nodes, STRONG_ANSWERS_MAX).await;
            let unanswered = matches!(settled, Err(StrongWrong::Unanswered { .. }));
            excuse = excused().filter(|_| unanswered);
            if excuse.is_none() {
                settled?;
            }
        }
        let mut wrongs = oracle.wrongs();
        if let Some(excuse) = &excuse {
            world.note(excuse);
            wrongs.extend(oracle.check_histories());
        }
        match wrongs.into_iter().next() {
            Some(wrong) => Err(wrong.into()),
            None => Ok(excuse.is_none()),
        }
    }
}

impl World {
    fn begin_on_battery(&self, on_battery: &[(usize, Duration)]) {
        for (machine, _) in on_battery {
            self.set_battery(*machine, Battery::InUse);
            self.note(format_args!("n{machine} is on battery"));
        }
    }

    /// Plugs in the machines on battery, each at its time.
    fn plug_in(&self, on_battery: Vec<(usize, Duration)>) {
        for (machine, plugged_in) in on_battery {
            let phone = self.clone();
            self.spawn(async move {
                phone.sleep(plugged_in).await;
                if let Some(mesh) = phone.mesh(machine) {
                    phone.note(format_args!("n{machine} is plugged in"));
                    mesh.set_battery(Battery::NotInUse).await;
                }
            });
        }
    }

    /// Waits until the mesh is idle and has converged, and returns how long this took.
    pub(super) async fn settled(&self, within: Duration) -> Result<Duration, Violation> {
        let begun = self.now();
        loop {
            let spent = self.now() - begun;
            let unrest = self.inner.borrow().unrest();
            match unrest {
                None => return Ok(spent),
                Some(what) if spent >= within => {
                    let seconds = spent.as_secs();
                    return Err(Violation::NotConverged { seconds, what });
                }
                Some(_) => self.sleep(secs(1)).await,
            }
        }
    }

    /// Waits, and regularly checks whether a client has seen a violation.
    async fn watched(&self, time: Duration, judges: &Judges) -> Result<(), Violation> {
        let until = self.now() + time;
        while self.now() < until {
            self.sleep(secs(1).min(until - self.now())).await;
            self.inner.borrow_mut().judge_arrivals();
            client_violation(&judges.oracle)?;
            if let Some(wrong) = judges.strong.wrongs().into_iter().next() {
                return Err(wrong.into());
            }
        }
        Ok(())
    }

    pub(super) fn plan(&self, faults: &[Planned]) {
        let mut inner = self.inner.borrow_mut();
        for Planned { at, fault } in faults.iter().cloned() {
            inner.later(at, move |inner| inner.begin(fault));
        }
    }

    /// Returns the first violation since the last call.
    pub(super) fn found(&self) -> Result<(), Violation> {
        let violation = self.inner.borrow_mut().violation.take();
        violation.map_or(Ok(()), Err)
    }

    /// The machines that have not left the mesh.
    pub(super) fn members(&self) -> Vec<usize> {
        let inner = self.inner.borrow();
        let all = 0..inner.machines.len();
        all.filter(|n| !inner.machines[*n].retired).collect()
    }

    fn outcome(
        &self,
        violation: Option<Violation>,
        judges: &Judges,
        end: Option<GoodEnd>,
    ) -> Outcome {
        let mut outcome = Outcome {
            violation,
            timeline: Vec::new(),
            tally: judges.oracle.tally(),
            strong: judges.strong.tally(),
            strong_served: end.is_some_and(|end| end.strong_served),
            converged: end.map(|end| end.converged),
            lasted: Duration::ZERO,
            events: 0,
            digest: 0,
            trace: String::new(),
        };
        // A panic may have left the state borrowed.
        if let Ok(mut inner) = self.inner.try_borrow_mut() {
            outcome.timeline = inner.trace.timeline().to_vec();
            outcome.lasted = inner.now.since(meshwork_membership::Time::ZERO);
            outcome.events = inner.trace.events;
            outcome.digest = inner.trace.digest();
            outcome.trace = inner.trace.take_full();
        }
        outcome
    }
}

/// The time in which the strong group must answer for all keys through all nodes, once the mesh is
/// idle.
const STRONG_ANSWERS_MAX: Duration = secs(30);

/// Seconds in which the last requests must be answered. This covers the longest timeout of a client
/// and that of the disk.
const ANSWERS_MAX: u64 = 30;

/// Time after which a node writes again to a disk that was full.
const DISK_TRIED_AGAIN: Duration = secs(2);

pub(super) fn client_violation(oracle: &Oracle) -> Result<(), Violation> {
    match oracle.violations().first() {
        Some(violation) => Err(Violation::Client(violation.to_string())),
        None => Ok(()),
    }
}

pub(super) fn number_of(machine: usize) -> u32 {
    u32::try_from(machine).unwrap_or(u32::MAX)
}

fn text_of(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("no message").to_owned()
}

/// Removes the lost machines, and waits until the others agree. Nothing waits for a lost machine any
/// more.
pub(super) async fn settle_without_gone(world: &World) -> Result<(), Violation> {
    let until = world.now() + CONVERGE_MAX;
    while world.inner.borrow_mut().remove_gone() && world.now() < until {
        world.sleep(secs(1)).await;
        world.settled(CONVERGE_MAX).await?;
    }
    Ok(())
}
