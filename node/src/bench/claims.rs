//! `meshwork bench claims`: the rate of claims, the memory of the voters, and the pause after a kill.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use serde::Serialize;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::load::{BenchFailed, Group, Keys, Way, as_f64, middle};
use super::ours::{KeyKind, NodeGroup};
use super::report::resident_mb;
use super::rivals::{Rival, ServerGroup};
use super::{CLIENTS_MAX, measured_folder};
use crate::cli::exit::Failure;
use crate::cli::output;
use crate::demo::stage::Stage;

#[derive(Debug, Args)]
#[command(after_help = "\
Three voters run as processes on 127.0.0.1. Clients claim new names in random order over HTTP/2, \
with values of 100 bytes, in ten rounds. Then each process is killed in turn, while another one \
receives a claim every 5 ms. The pause is the longest time without an answer.

Example:
  meshwork bench claims --against etcd")]
pub(crate) struct ClaimsArgs {
    /// Also run three processes of etcd, from the package etcd-server
    #[arg(long, value_parser = ["etcd"])]
    against: Option<String>,
    /// The number of clients
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=i64::from(CLIENTS_MAX)))]
    clients: u16,
    /// The number of claims
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(10..=100_000_000))]
    claims: u32,
    /// A folder on the disk to measure; a temporary one by default
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct ClaimFigures {
    way: Way,
    /// The rate in each round.
    per_second: Vec<f64>,
    /// The number of claims that were answered with an error. The rates do not count them.
    failed: usize,
    /// The resident memory of the median process after each round.
    resident_mb: Vec<f64>,
    pauses_ms: Vec<f64>,
}

const ROUNDS: u32 = 10;
const PROBES: u32 = 800;
const PROBE_EVERY: Duration = Duration::from_millis(5);

pub(super) fn run(args: &ClaimsArgs) -> Result<(), Failure> {
    let stage = Stage::new();
    let measured = measure(args, &stage);
    stage.close();
    if args.json {
        return output::json(&measured?);
    }
    for figures in measured? {
        let ClaimFigures {
            way,
            per_second,
            failed,
            resident_mb,
            pauses_ms,
        } = figures;
        let (name, rate) = (way.name(), middle(per_second.iter().copied()));
        output::line(format_args!(
            "{name}: {rate:.0} claims per second, {failed} failed"
        ))?;
        output::line(format_args!("  in each round {per_second:.0?}"))?;
        output::line(format_args!("  MB of a process {resident_mb:.0?}"))?;
        output::line(format_args!("  pauses in ms {pauses_ms:.0?}"))?;
    }
    Ok(())
}

fn measure(args: &ClaimsArgs, stage: &Stage) -> Result<Vec<ClaimFigures>, Failure> {
    let (folder, runtime) = (measured_folder(args.folder.as_deref())?, Runtime::new()?);
    let nodes = NodeGroup::start(folder.path(), KeyKind::Strong, stage)?;
    nodes.create_claims()?;
    let mut groups: Vec<Box<dyn Group>> = vec![Box::new(nodes)];
    match args.against.as_ref().map(|_| Rival::Etcd.version()) {
        Some(Ok(_)) => groups.push(Box::new(ServerGroup::start(
            Rival::Etcd,
            folder.path(),
            stage,
        )?)),
        Some(Err(reason)) => output::note(format_args!("etcd is skipped: {reason}")),
        None => {}
    }
    let mut all: Vec<_> = groups
        .iter()
        .map(|it| ClaimFigures {
            way: it.way(),
            per_second: vec![],
            failed: 0,
            resident_mb: vec![],
            pauses_ms: vec![],
        })
        .collect();
    for (round, count) in (0..ROUNDS).map(|round| (round, args.claims / ROUNDS)) {
        stage.tell(format_args!("round {} of {ROUNDS}", round + 1));
        for (group, figures) in groups.iter().zip(&mut all) {
            let keys = runtime.block_on(group.keys())?;
            let numbers = round * count..(round + 1) * count;
            let (rate, errors) = runtime.block_on(rate(&keys, numbers, args.clients.into()));
            let mb = middle(group.processes().into_iter().filter_map(resident_mb));
            figures.per_second.push(rate);
            figures.resident_mb.push(mb);
            figures.failed += errors.len();
            let name = figures.way.name();
            stage.tell(format_args!("{name}: {rate:.0} per second, {mb:.0} MB"));
            if let Some(BenchFailed(error)) = errors.first() {
                stage.tell(format_args!("{} claims failed: {error}", errors.len()));
            }
            // The background work of one product must not slow down the other.
            stage.pause(Duration::from_micros(20) * count)?;
        }
    }
    for (group, figures) in groups.iter_mut().zip(&mut all) {
        for (behind_leader, first) in (0..3).zip((args.claims..).step_by(PROBES as usize)) {
            stage.tell("killing a process");
            // Client 0 uses the leader.
            let (victim, keys) = (
                (group.leader().unwrap_or(0) + behind_leader) % 3,
                runtime.block_on(group.keys())?,
            );
            let probing = runtime.spawn(longest_pause(keys, behind_leader + 1, first));
            stage.pause(PROBE_EVERY * PROBES / 8)?;
            group.kill(victim)?;
            figures
                .pauses_ms
                .push(runtime.block_on(probing)?.as_secs_f64() * 1e3);
            group.start_one(victim, stage)?;
            group.wait(stage)?;
            stage.pause(Duration::from_micros(20) * args.claims)?;
        }
    }
    Ok(all)
}

/// Returns the won claims per second, and the errors of the others.
async fn rate(
    keys: &Arc<dyn Keys>,
    numbers: Range<u32>,
    clients: usize,
) -> (f64, Vec<BenchFailed>) {
    let (mut tasks, begun) = (JoinSet::new(), Instant::now());
    for client in 0..clients {
        let (keys, own) = (
            Arc::clone(keys),
            numbers.clone().skip(client).step_by(clients),
        );
        tasks.spawn(async move {
            let mut errors = Vec::new();
            for number in own {
                errors.extend(keys.claim(client, &name(number)).await.err());
            }
            errors
        });
    }
    let errors: Vec<_> = tasks.join_all().await.into_iter().flatten().collect();
    let won = as_f64(numbers.len() - errors.len());
    (won / begun.elapsed().as_secs_f64(), errors)
}

async fn longest_pause(keys: Arc<dyn Keys>, client: usize, first: u32) -> Duration {
    let (mut tasks, mut answers) = (JoinSet::new(), vec![Instant::now()]);
    for number in first..first + PROBES {
        let keys = Arc::clone(&keys);
        tasks.spawn(async move {
            keys.claim(client, &name(number))
                .await
                .map(|()| Instant::now())
        });
        tokio::time::sleep(PROBE_EVERY).await;
    }
    answers.extend(
        std::iter::from_fn(|| tasks.try_join_next())
            .flatten()
            .flatten()
            .chain([Instant::now()]),
    );
    answers.sort_unstable();
    answers
        .array_windows()
        .map(|[before, after]| *after - *before)
        .max()
        .unwrap_or_default()
}

/// Returns distinct names in an order that is as random as that of user names.
fn name(number: u32) -> String {
    format!("name-{:08x}", number.wrapping_mul(0x9e37_79b9))
}
