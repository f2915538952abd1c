//! `meshwork sim`: runs whole meshes in a simulator, one for each seed.

use std::num::NonZero;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;

use super::exit::{Exit, Failure};
use super::output_file::{OutputFile, Overwrite};
use super::{input, output};
use meshwork::internals::traces::Trace;
#[cfg(feature = "planted")]
use meshwork::sim::Bug;
use meshwork::sim::{FaultKind, Keep, Outcome, Plan, Shrunken};

#[derive(Debug, Args)]
#[command(after_help = "\
Each run is decided by its seed: when messages arrive, what clients write, which faults happen and \
when. The same seed gives the same run, byte for byte. During a run, a write may be acknowledged \
only when it is durable as its consistency level requires, and clients may not read anything that \
the level forbids. When the faults have stopped, all nodes must agree, hold every acknowledged \
write, and hold nothing that was deleted. Strong keys must be linearizable (checked after Wing and \
Gong), numbers of a sequence unique, and fencing tokens must grow; no client may write under an \
older token. At the end the strong group must answer every node within 30 s, unless a majority of \
its voters has lost its disks.

Faults:
  kill crash stop pause storm rolling upgrade  processes: killed, killed during a flush, stopped,
                                               frozen, all killed, restarted one by one,
                                               restarted with another release
  split one-way flap weather far move homes    network: cut, cut in one direction, cut repeatedly,
                                               lossy, slow, other addresses, behind routers that
                                               accept links only through a third member
  slow-disk full-disk failed-flush bit-flip    disks: slow, full, one failed flush, damaged
  old-copy lost-disk lost-journal clone        disks: restored from an old copy, lost, partly
                                               lost, copied to a new node
  jump drift wrong-clock late-clock            clocks: jumping, too fast or too slow, far ahead
                                               and then corrected, old after a restart and then
                                               corrected
  join leave away remove                       members: joining, leaving, absent, removed
  lost-voters                                  all voters but one are lost, the strong group is
                                               recovered from its copy, and they return

Examples:
  meshwork sim                                   one seed, five nodes, all faults
  meshwork sim --seeds 1000                      a thousand seeds, on all cores
  meshwork sim --seed 7 --nodes 3 --minutes 30 --faults kill,split,pause
  meshwork sim --seed 7 --only 3,12              the same run with only two of its faults
  meshwork sim --seed 7 --timeline               print all events")]
pub(crate) struct SimArgs {
    /// The first seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of seeds to run
    #[arg(long, default_value = "1")]
    seeds: NonZero<u64>,
    /// The number of nodes at the start
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=50))]
    nodes: u8,
    /// The number of clients of strong keys, sequences and locks; 0 for none
    #[arg(long, default_value_t = Plan::STRONG_CLIENTS)]
    strong_clients: u32,
    /// Duration of load and faults, in virtual minutes
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    minutes: u32,
    /// The kinds of faults: all, none, or names separated by commas
    #[arg(long, default_value = "all", value_parser = parse_faults)]
    faults: Faults,
    /// Keep only these faults of the seed, by the numbers (from 0) that a failure prints
    #[arg(long, value_delimiter = ',', conflicts_with = "seeds")]
    only: Option<Vec<usize>>,
    /// Stop load and faults after this many virtual seconds, and leave the rest of the run as it is
    #[arg(long)]
    until: Option<u64>,
    /// Continue after a failed seed, and list all failures at the end
    #[arg(long)]
    keep_going: bool,
    /// Print all events, even if the run succeeds
    #[arg(long, conflicts_with = "seeds")]
    timeline: bool,
    /// Write all events to this file, one per line; `-` writes to standard output
    #[arg(long, value_name = "FILE", conflicts_with = "seeds")]
    trace: Option<PathBuf>,
    /// A recorded editing history of one author, which one client types: a file such as those of josephg/editing-traces
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// The number of parallel runs; the number of cores by default
    #[arg(long)]
    threads: Option<NonZero<usize>>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    /// Plant each known bug in turn, and print after how many seeds it is found; with `--plant` only that one
    #[cfg(feature = "planted")]
    #[arg(long)]
    planted: bool,
    /// Plant this bug
    #[cfg(feature = "planted")]
    #[arg(long, value_name = "NAME", value_parser = super::planted::parse_bug)]
    plant: Option<Bug>,
}

/// The kinds of faults on the command line.
#[derive(Debug, Clone)]
struct Faults(Vec<FaultKind>);

fn parse_faults(text: &str) -> Result<Faults, String> {
    match text {
        "all" => Ok(Faults(FaultKind::ALL.to_vec())),
        "none" => Ok(Faults(Vec::new())),
        names => {
            let kinds = names.split(',').map(|name| name.trim().parse());
            let kinds: Result<Vec<FaultKind>, _> = kinds.collect();
            kinds.map(Faults).map_err(|error| {
                let all: Vec<&str> = FaultKind::ALL.iter().map(|kind| kind.name()).collect();
                format!("{error}; available: all, none, {}", all.join(", "))
            })
        }
    }
}

/// The maximum number of runs to reduce a failure.
const SHRINK_RUNS_MAX: usize = 120;

/// A run that broke a promise, with its plan.
type FailedRun = (Plan, Outcome);

/// The totals of all seeds.
#[derive(Debug, Default)]
struct SeedsSum {
    seeds: u64,
    virtual_time: Duration,
    events: u64,
    acknowledged: u64,
    read: u64,
    strong: u64,
    granted: u64,
    strong_served: u64,
    slowest: Duration,
}

pub(crate) fn run(args: &SimArgs) -> Result<(), Failure> {
    // A panic of a node is reported as the failure of its seed, and not here.
    std::panic::set_hook(Box::new(|_| {}));
    #[cfg(feature = "planted")]
    if args.planted {
        return args.find_planted();
    }
    let begun = Instant::now();
    let history = args.history()?;
    let typed = history.clone().map(Rc::new);
    let (sum, failed) = match args.seeds.get() {
        1 => args.run_seed(typed.as_ref())?,
        _ => args.run_seeds(history.as_ref()),
    };
    if args.keep_going && !failed.is_empty() {
        return Err(list_failed(args, failed, &sum));
    }
    match failed.into_iter().next() {
        Some((plan, outcome)) => Err(args.explain(&plan, outcome, typed.as_ref())),
        None => report(args, &sum, begun.elapsed()),
    }
}

impl SimArgs {
    fn plan(&self, seed: u64) -> Plan {
        let lasts = Duration::from_secs(60 * u64::from(self.minutes));
        let mut plan = Plan::of_seed(seed, usize::from(self.nodes), lasts, &self.faults.0);
        plan.strong_clients = self.strong_clients;
        if let Some(only) = &self.only {
            plan = plan.keeping(only);
        }
        #[cfg(feature = "planted")]
        {
            plan.bug = self.plant;
        }
        if let Some(until) = self.until {
            plan.lasts = Duration::from_secs(until);
        }
        plan
    }

    /// The number of parallel runs.
    fn threads(&self) -> usize {
        let threads = self
            .threads
            .or_else(|| thread::available_parallelism().ok());
        threads.map_or(1, NonZero::get)
    }

    /// Plants one bug after the other. Each may take the requested number of seeds, or the default
    /// limit.
    #[cfg(feature = "planted")]
    fn find_planted(&self) -> Result<(), Failure> {
        let seeds = match self.seeds.get() {
            1 => super::planted::SEEDS_MAX,
            seeds => seeds,
        };
        let seeds = self.seed..self.seed.saturating_add(seeds);
        let bugs = self
            .plant
            .map_or_else(|| Bug::ALL.to_vec(), |bug| vec![bug]);
        super::planted::run(&bugs, &seeds, self.threads(), |seed| self.plan(seed))
    }

    /// Runs one seed, and prints or saves its events on request.
    fn run_seed(&self, history: Option<&Rc<Trace>>) -> Result<(SeedsSum, Vec<FailedRun>), Failure> {
        let plan = self.plan(self.seed);
        let keep = match self.trace {
            Some(_) => Keep::Everything,
            None => Keep::Timeline,
        };
        let outcome = plan.run(history, keep);
        self.show(&outcome)?;
        let mut sum = SeedsSum::default();
        sum.add(&outcome);
        let failed = outcome.violation.is_some().then_some((plan, outcome));
        Ok((sum, failed.into_iter().collect()))
    }

    /// Runs seeds on several threads. Stops after the first failure, unless `--keep-going` is
    /// given.
    fn run_seeds(&self, history: Option<&Trace>) -> (SeedsSum, Vec<FailedRun>) {
        let threads = self.threads();
        let (next, stop) = (AtomicU64::new(0), AtomicBool::new(false));
        let (send, results) = mpsc::sync_channel(threads);
        let bar = output::progress(
            Some(self.seeds.get()),
            "{bar:40} {pos} of {len} seeds, {eta} left",
        );
        let mut sum = SeedsSum::default();
        let mut failed = Vec::new();
        thread::scope(|scope| {
            for _ in 0..threads {
                let (send, next, stop) = (send.clone(), &next, &stop);
                scope.spawn(move || {
                    let history = history.cloned().map(Rc::new);
                    loop {
                        let number = next.fetch_add(1, Ordering::Relaxed);
                        if number >= self.seeds.get() || stop.load(Ordering::Relaxed) {
                            return;
                        }
                        let plan = self.plan(self.seed.wrapping_add(number));
                        let outcome = plan.run(history.as_ref(), Keep::Timeline);
                        if send.send((plan, outcome)).is_err() {
                            return;
                        }
                    }
                });
            }
            drop(send);
            for (plan, mut outcome) in results {
                bar.inc(1);
                sum.add(&outcome);
                if outcome.violation.is_none() {
                    continue;
                }
                if self.keep_going {
                    outcome.timeline = Vec::new();
                }
                if self.keep_going || failed.is_empty() {
                    stop.store(!self.keep_going, Ordering::Relaxed);
                    failed.push((plan, outcome));
                }
            }
        });
        bar.finish_and_clear();
        (sum, failed)
    }

    /// The editing history that one client types.
    fn history(&self) -> Result<Option<Trace>, Failure> {
        let Some(path) = &self.history else {
            return Ok(None);
        };
        let trace = Trace::read(input::open(path)?).map_err(input::in_file(path))?;
        if trace.agents > 1 {
            let message = format!("{} has several authors", path.display());
            return Err(Failure::new(Exit::Usage, message));
        }
        Ok(Some(trace))
    }

    fn show(&self, outcome: &Outcome) -> Result<(), Failure> {
        if let Some(path) = &self.trace {
            OutputFile::write_whole(path, Overwrite::ALWAYS, outcome.trace.as_ref())?;
        }
        if self.timeline {
            for line in &outcome.timeline {
                output::line(line)?;
            }
        }
        Ok(())
    }

    /// Reports a failure in its smallest form, with the command that repeats it.
    fn explain(&self, plan: &Plan, outcome: Outcome, history: Option<&Rc<Trace>>) -> Failure {
        let Some(violation) = outcome.violation.clone() else {
            return Failure::new(
                Exit::Failed,
                "a successful run was to be explained".to_owned(),
            );
        };
        let shrunken = plan.shrink(outcome, history, SHRINK_RUNS_MAX);
        let mut text = format!("seed {} failed: {violation}\n", plan.seed);
        if let Some(shrunken) = shrunken {
            text += &self.smallest(plan, &shrunken);
        }
        Failure::new(Exit::Failed, text)
    }

    fn smallest(&self, plan: &Plan, shrunken: &Shrunken) -> String {
        let mut text = String::new();
        let Shrunken {
            plan: small,
            kept,
            outcome,
            runs,
        } = shrunken;
        // `kept` counts within the faults that `--only` has left, and the user needs the seed's numbers.
        let number = |place: &usize| *self.only.iter().flatten().nth(*place).unwrap_or(place);
        let kept: Vec<usize> = kept.iter().map(number).collect();
        text += &format!(
            "\nWith {} of its {} faults and {} s of load (found in {runs} runs)",
            kept.len(),
            plan.faults.len(),
            small.lasts.as_secs(),
        );
        if let Some(violation) = &outcome.violation {
            text += &format!(": {violation}");
        }
        for (place, planned) in kept.iter().zip(&small.faults) {
            text += &format!("\n  {place:>4}  {:>9.3?}  {}", planned.at, planned.fault);
        }
        let last = outcome.timeline.len().saturating_sub(TIMELINE_LINES);
        text += "\n\nThe last events:";
        for line in outcome.timeline.iter().skip(last) {
            text += &format!("\n  {line}");
        }
        let only: Vec<String> = kept.iter().map(usize::to_string).collect();
        let (faults, only) = match only.is_empty() {
            true => (" --faults none".to_owned(), String::new()),
            false => (self.faults_named(), format!(" --only {}", only.join(","))),
        };
        text += &format!(
            "\n\nTo repeat it: {}{faults}{only} --until {} --timeline",
            self.command(plan.seed),
            small.lasts.as_secs(),
        );
        text
    }

    /// The command that runs a seed as this one does, except for the kinds of faults.
    fn command(&self, seed: u64) -> String {
        let (nodes, minutes) = (self.nodes, self.minutes);
        let mut text = format!("meshwork sim --seed {seed} --nodes {nodes} --minutes {minutes}");
        if self.strong_clients != Plan::STRONG_CLIENTS {
            text += &format!(" --strong-clients {}", self.strong_clients);
        }
        if let Some(path) = &self.history {
            text += &format!(" --history {}", path.display());
        }
        #[cfg(feature = "planted")]
        if let Some(bug) = self.plant {
            text += &format!(" --plant {}", bug.name());
        }
        text
    }

    fn faults_named(&self) -> String {
        if self.faults.0.len() == FaultKind::ALL.len() {
            return String::new();
        }
        let names: Vec<&str> = self.faults.0.iter().map(|kind| kind.name()).collect();
        format!(" --faults {}", names.join(","))
    }
}

/// The number of events that the report of a failure contains.
const TIMELINE_LINES: usize = 40;

impl SeedsSum {
    fn add(&mut self, outcome: &Outcome) {
        self.seeds += 1;
        self.virtual_time += outcome.lasted;
        self.events += outcome.events;
        self.acknowledged += outcome.tally.acknowledged;
        self.read += outcome.tally.read;
        self.strong += outcome.strong.answered;
        self.granted += outcome.strong.granted;
        self.strong_served += u64::from(outcome.strong_served);
        self.slowest = self.slowest.max(outcome.converged.unwrap_or_default());
    }
}

/// Lists the failed seeds, each with its violation.
fn list_failed(args: &SimArgs, mut failed: Vec<FailedRun>, sum: &SeedsSum) -> Failure {
    failed.sort_by_key(|(plan, _)| plan.seed);
    let mut text = format!("{} of {} seeds failed", failed.len(), sum.seeds);
    for (plan, outcome) in &failed {
        if let Some(violation) = &outcome.violation {
            text += &format!("\n  {:>6}  {violation}", plan.seed);
        }
    }
    if let Some((plan, _)) = failed.first() {
        let (command, faults) = (args.command(plan.seed), args.faults_named());
        text += &format!("\n\nTo see one of them in its smallest form: {command}{faults}");
    }
    Failure::new(Exit::Failed, text)
}

fn report(args: &SimArgs, sum: &SeedsSum, took: Duration) -> Result<(), Failure> {
    let seconds = took.as_secs_f64();
    let speed = sum.virtual_time.as_secs_f64() / seconds.max(1e-9);
    if args.json {
        return output::json(&json!({
            "first_seed": args.seed,
            "seeds": sum.seeds,
            "nodes": args.nodes,
            "virtual_seconds": sum.virtual_time.as_secs(),
            "seconds": seconds,
            "virtual_seconds_per_second": speed,
            "events": sum.events,
            "writes_acknowledged": sum.acknowledged,
            "reads": sum.read,
            "strong_answered": sum.strong,
            "locks_granted": sum.granted,
            "strong_served_seeds": sum.strong_served,
            "slowest_to_agree_seconds": sum.slowest.as_secs(),
        }));
    }
    output::line(format_args!(
        "{} seeds from {}: all checks passed.\n\
         {} writes acknowledged, {} reads; {} events in {} virtual seconds, {:.1} s here ({speed:.0} times real time).\n\
         {} strong requests answered, {} locks granted; the strong group worked at the end of {} seeds.\n\
         Slowest to agree after the last fault: {} s.",
        sum.seeds,
        args.seed,
        sum.acknowledged,
        sum.read,
        sum.events,
        sum.virtual_time.as_secs(),
        seconds,
        sum.strong,
        sum.granted,
        sum.strong_served,
        sum.slowest.as_secs(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_names_every_fault() {
        let mut command = SimArgs::augment_args(clap::Command::new("sim"));
        let help = command.render_long_help().to_string();
        let words: Vec<&str> = help.split_whitespace().collect();
        for kind in FaultKind::ALL {
            assert!(words.contains(&kind.name()), "{kind}");
        }
    }
}
