//! The comparison of three nodes of Meshwork with three nodes of other products.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;

use super::args::LoadArgs;
use super::load::{self, BenchFailed, Entrant, Group, Load, Round, Way, What};
use super::ours::{HandleKeys, KeyKind, NodeGroup};
use super::report::BenchReport;
use super::rivals::{Rival, ServerGroup};
use super::{measured_folder, page_cache};
use crate::cli::exit::Failure;
use crate::cli::output;
use crate::demo::stage::{Stage, interrupted};
use meshwork::internals::platform::cpu_seconds;

/// The measured keys, products and loads.
pub(super) struct Comparison<'a> {
    pub(super) kind: KeyKind,
    pub(super) against: &'a [Rival],
    pub(super) load: &'a LoadArgs,
    /// How often the leader of each group is killed.
    pub(super) failovers: u16,
    pub(super) stage: &'a Stage,
}

/// The rounds with one number of clients.
pub(super) type Rounds = BTreeMap<(What, Way), Vec<Round>>;

impl Comparison<'_> {
    pub(super) fn run(&self) -> Result<BenchReport, Failure> {
        let folder = measured_folder(self.load.folder.as_deref())?;
        let mut report = BenchReport::default();
        let runtime = Runtime::new()?;
        let mut groups = self.start(folder.path(), &mut report)?;
        self.measure_idle(&groups, &mut report)?;

        self.stage.tell("starting three nodes, within this process");
        let handle = runtime.block_on(HandleKeys::start(folder.path(), self.kind))?;
        let raced = runtime.block_on(async {
            tokio::select! {
                raced = self.race(&groups, &handle, folder.path(), &mut report) => raced,
                () = self.stop_requested() => Err(interrupted()),
            }
        });
        runtime.block_on(handle.stop());
        raced?;

        for group in &groups {
            report.loaded(group.way(), &group.processes());
        }
        for number in 1..=self.failovers {
            let all = self.failovers;
            self.stage
                .tell(format_args!("killing leader {number} of {all}"));
            for group in &mut groups {
                let took = self.lose_leader(&runtime, group.as_mut())?;
                report.failover(group.way(), took);
            }
        }
        // The processes must end before their folders are removed.
        drop(groups);
        folder.close()?;
        Ok(report)
    }

    /// Starts all nodes that are processes.
    fn start(
        &self,
        folder: &Path,
        report: &mut BenchReport,
    ) -> Result<Vec<Box<dyn Group>>, Failure> {
        self.stage.tell("starting three nodes, as processes");
        let nodes = NodeGroup::start(folder, self.kind, self.stage)?;
        let mut groups: Vec<Box<dyn Group>> = vec![Box::new(nodes)];
        for rival in self.against {
            let name = rival.way().name();
            match rival.version() {
                Ok(version) => {
                    report.rival(rival.way(), version);
                    let servers = ServerGroup::start(*rival, folder, self.stage)?;
                    groups.push(Box::new(servers));
                }
                Err(reason) => output::note(format_args!("{name} is skipped: {reason}")),
            }
        }
        Ok(groups)
    }

    fn measure_idle(
        &self,
        groups: &[Box<dyn Group>],
        report: &mut BenchReport,
    ) -> Result<(), Failure> {
        self.stage.tell("measuring idle nodes");
        self.stage.pause(CALM)?;
        let lasts = IDLE_MAX.min(self.load.seconds * u32::from(self.load.rounds));
        let processes: Vec<Vec<u32>> = groups.iter().map(|group| group.processes()).collect();
        let before: Vec<f64> = processes.iter().map(|all| cpu_seconds(all)).collect();
        self.stage.pause(lasts)?;
        for ((group, all), before) in groups.iter().zip(&processes).zip(before) {
            let cpu = (cpu_seconds(all) - before) / lasts.as_secs_f64();
            report.idle(group.way(), all, cpu);
        }
        Ok(())
    }

    /// Lets the clients of all systems take turns.
    async fn race(
        &self,
        groups: &[Box<dyn Group>],
        handle: &HandleKeys,
        folder: &Path,
        report: &mut BenchReport,
    ) -> Result<(), Failure> {
        let mut entrants = Vec::new();
        for group in groups {
            entrants.push(Entrant {
                way: group.way(),
                keys: group.keys().await?,
                processes: group.processes(),
            });
        }
        entrants.push(handle.entrant());
        let mut written = 0;
        for keys in self.load.sizes() {
            for entrant in &entrants {
                self.fill(entrant, written..keys).await?;
                if matches!(self.kind, KeyKind::Mergeable(..))
                    && written < HISTORY_STATES
                    && keys >= HISTORY_STATES
                {
                    self.stage
                        .tell("overwriting keys until the history is full");
                    self.fill(entrant, 0..HISTORY_STATES).await?;
                }
            }
            written = keys;
            if self.kind.is_cold() {
                page_cache::warn_if_small(folder, keys);
            }
            for clients in &self.load.clients {
                let load = Load {
                    clients: usize::from(*clients),
                    keys,
                    lasts: self.load.seconds,
                    round: 0,
                };
                let rounds = tokio::select! {
                    rounds = self.take_turns(&entrants, load) => rounds?,
                    never = page_cache::keep_evicted(folder), if self.kind.is_cold() => match never {},
                };
                report.rounds(load, &rounds);
            }
        }
        Ok(())
    }

    /// Writes each of these keys once.
    async fn fill(&self, entrant: &Entrant, new: Range<usize>) -> Result<(), BenchFailed> {
        let name = entrant.way.name();
        for first in new.clone().step_by(TOLD_EVERY) {
            let last = new.end.min(first + TOLD_EVERY);
            self.stage
                .tell(format_args!("{name}: {first} of {} keys written", new.end));
            load::fill(&entrant.keys, first..last).await?;
        }
        Ok(())
    }

    async fn take_turns(
        &self,
        entrants: &[Entrant],
        mut load: Load,
    ) -> Result<Rounds, BenchFailed> {
        let mut rounds = Rounds::new();
        for number in 1..=self.load.rounds {
            let (clients, all) = (output::counted(load.clients, "client"), self.load.rounds);
            self.stage
                .tell(format_args!("{clients}, round {number} of {all}"));
            for what in [What::Puts, What::Reads] {
                load.round += 1;
                for entrant in entrants {
                    let round = load::round(entrant, what, load).await?;
                    rounds.entry((what, entrant.way)).or_default().push(round);
                }
            }
        }
        Ok(rounds)
    }

    async fn stop_requested(&self) {
        while !self.stage.stopped() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Kills the leader, and returns the time until the next successful write.
    fn lose_leader(&self, runtime: &Runtime, group: &mut dyn Group) -> Result<Duration, Failure> {
        let leader = group.leader();
        let leader = leader
            .ok_or_else(|| BenchFailed("a group lost its leader without being stopped".into()))?;
        let keys = runtime.block_on(group.keys())?;
        let killed = Instant::now();
        group.kill(leader)?;
        let took = runtime.block_on(load::first_put(&keys, 1, killed))?;
        group.start_one(leader, self.stage)?;
        group.wait(self.stage)?;
        self.stage.pause(CALM)?;
        Ok(took)
    }
}

/// So many overwritten values fill a history of 256 MiB, in which each counts over 340 bytes.
const HISTORY_STATES: usize = 800_000;
/// The number of keys after which the progress is shown.
const TOLD_EVERY: usize = 100_000;
/// The maximum time for which idle processes are measured.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// The time for which a group is left alone after it is complete again.
const CALM: Duration = Duration::from_secs(2);
