//! `meshwork bench fleet`: thousands of leaves around three members.

mod clients;
mod readings;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use clap::Args;
use meshwork::internals::doors::answers::node::InviteAnswer;
use meshwork::internals::platform::{cpu_seconds, descriptor_limit, resident_bytes};
use meshwork_sync::Level;
use serde::Serialize;
use serde_json::{Value, json};
use ureq::http::Method;

use self::clients::{Fleet, SETTING, run_leaf, subscribe};
use super::load::Group;
use super::ours::{Caching, KeyKind, NodeGroup};
use super::rivals::{Rival, ServerGroup};
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::output;
use crate::demo::stage::Stage;

#[derive(Debug, Args)]
#[command(after_help = "\
Three members run as processes on 127.0.0.1. The leaves run within this program, each with a \
connection of its own and a store in memory. They join, add to a counter, and receive changes of a \
setting. Then a member is killed while all of them write, and every counter is checked.

If nats-server is installed, three of its processes send a message to as many subscribers, without \
encryption or storage.

With --readings, the leaves send readings of 44 bytes instead: first as a backlog, and then a tenth \
as many one by one. NATS stores as many in a stream with three replicas. Both confirm a reading once \
two replicas have flushed it, but NATS before 2.10.23 does not wait for its disks.

Examples:
  meshwork bench fleet --leaves 1000,10000
  meshwork bench fleet --readings 200")]
pub(crate) struct FleetArgs {
    /// The number of leaves; several numbers, separated by commas, are measured in turn
    #[arg(long, value_delimiter = ',', default_values_t = [1_000], value_parser = clap::value_parser!(u32).range(1..=50_000))]
    leaves: Vec<u32>,
    /// Measure the rate of readings, with this backlog on each leaf
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=50_000))]
    readings: Option<u32>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Default, Serialize)]
struct FleetFigures {
    leaves: u32,
    join_s: f64,
    /// The processor time of all members for the enrolment and the first write of a leaf.
    cpu_ms_each: f64,
    /// The growth of the resident memory of all members together.
    memory_kb_each: f64,
    broadcast_ms: f64,
    nats_broadcast_ms: Option<f64>,
    failover_s: f64,
}

const PATIENCE: Duration = Duration::from_secs(600);
const BROADCASTS: u32 = 15;

pub(super) fn run(args: &FleetArgs) -> Result<(), Failure> {
    let needed = args
        .leaves
        .iter()
        .max()
        .map_or(0, |it| u64::from(*it) + 256);
    if descriptor_limit().is_some_and(|it| it < needed) {
        let failure = Failure::new(Exit::Refused, "the system allows too few connections");
        return Err(failure.hint(format!("raise the limit: `ulimit -n {needed}`")));
    }
    let stage = Stage::new();
    if let Some(each) = args.readings {
        let rows = args
            .leaves
            .iter()
            .map(|it| readings::measure(*it, each, &stage));
        let rows: Result<Vec<_>, Failure> = rows.collect();
        stage.close();
        let rows = Vec::from_iter(rows?.into_iter().flatten());
        return if args.json {
            output::json(&rows)
        } else {
            readings::show(rows)
        };
    }
    let measure = |leaves: &u32| {
        let figures = measure_leaves(*leaves, &stage)?;
        Ok(FleetFigures {
            nats_broadcast_ms: measure_nats(*leaves, &stage)?,
            ..figures
        })
    };
    let rows: Result<Vec<_>, Failure> = args.leaves.iter().map(measure).collect();
    stage.close();
    if args.json {
        return output::json(&rows?);
    }
    let mut table = output::table([
        "leaves",
        "all joined",
        "CPU each",
        "memory each",
        "change reaches all",
        "NATS",
        "failover",
    ]);
    for row in rows? {
        table.add_row([
            row.leaves.to_string(),
            format!("{:.1} s", row.join_s),
            format!("{:.1} ms", row.cpu_ms_each),
            format!("{:.0} kB", row.memory_kb_each),
            format!("{:.1} ms", row.broadcast_ms),
            row.nats_broadcast_ms
                .map_or_else(|| "skipped".into(), |it| format!("{it:.1} ms")),
            format!("{:.1} s", row.failover_s),
        ]);
    }
    output::line(format_args!(
        "{}\nNo change was lost or doubled.",
        table.trim_fmt()
    ))
}

fn measure_leaves(leaves: u32, stage: &Stage) -> Result<FleetFigures, Failure> {
    let folder = super::measured_folder(None)?;
    let mut group = NodeGroup::start(
        folder.path(),
        KeyKind::Mergeable(Level::Any, Caching::Warm),
        stage,
    )?;
    let (node, processes) = (
        NodeClient::open(&folder.path().join("n1"))?,
        group.processes(),
    );
    let terms =
        json!({"leaf": true, "uses": leaves, "write": ["fleet/{id}/"], "read": ["config/"]});
    let InviteAnswer { ticket, .. } = node.post("invites", &terms)?;
    let ticket = Arc::new(ticket.parse().map_err(std::io::Error::other)?);
    let memory = || {
        processes
            .iter()
            .filter_map(|it| resident_bytes(*it))
            .sum::<u64>() as f64
    };
    let (runtime, fleet) = (tokio::runtime::Runtime::new()?, Arc::new(Fleet::default()));
    let (begun, memory_before, cpu_before) = (Instant::now(), memory(), cpu_seconds(&processes));
    let until_saved = |each: u32| {
        stage.until("all leaves have synced", PATIENCE, || {
            (fleet.ready.load(Relaxed) == each * leaves).then_some(())
        })
    };

    stage.tell(format_args!("{leaves} leaves join"));
    fleet.additions.send_replace(1);
    let ids: Vec<_> = (0..leaves)
        .map(|number| run_leaf(&runtime, &fleet, &ticket, number))
        .collect();
    until_saved(1)?;
    let mut figures = FleetFigures {
        leaves,
        join_s: begun.elapsed().as_secs_f64(),
        cpu_ms_each: (cpu_seconds(&processes) - cpu_before) * 1e3 / f64::from(leaves),
        ..FleetFigures::default()
    };
    let put = |value: &str| {
        node.send::<Value>(Method::PUT, format!("keys/{SETTING}"), value.as_bytes())
            .map(drop)
    };
    figures.broadcast_ms = broadcast(&fleet, leaves, stage, put)?;
    figures.memory_kb_each = (memory() - memory_before) / 1e3 / f64::from(leaves);

    stage.tell("a member is killed while all leaves write");
    fleet.additions.send_replace(2);
    stage.until("a leaf has written", PATIENCE, || {
        (fleet.ready.load(Relaxed) > leaves).then_some(())
    })?;
    let killed = Instant::now();
    group.kill(2)?;
    fleet.additions.send_replace(3);
    until_saved(3)?;
    figures.failover_s = killed.elapsed().as_secs_f64();
    for id in ids {
        let found: Value = node.get(format!("keys/fleet/{id}/count?level=quorum"))?;
        let sum = found.pointer("/values/0/value").unwrap_or(&found);
        if sum != 3 {
            return Err(Failure::new(
                Exit::Failed,
                format!("the leaf {id} has added 3, but the mesh has {sum}"),
            ));
        }
    }
    Ok(figures)
}

fn measure_nats(clients: u32, stage: &Stage) -> Result<Option<f64>, Failure> {
    if let Err(reason) = Rival::Nats.installed() {
        stage.tell(format_args!("NATS is skipped: {reason}"));
        return Ok(None);
    }
    stage.tell(format_args!("{clients} clients subscribe at NATS"));
    let folder = super::measured_folder(None)?;
    let group = ServerGroup::start(Rival::Nats, folder.path(), stage)?;
    let servers: Vec<SocketAddr> = group.addresses();
    let (runtime, fleet) = (tokio::runtime::Runtime::new()?, Arc::new(Fleet::default()));
    for (_, server) in (0..clients).zip(servers.iter().cycle()) {
        let stream = runtime.block_on(tokio::net::TcpStream::connect(server))?;
        runtime.spawn(subscribe(Arc::clone(&fleet), stream));
    }
    let publisher = std::net::TcpStream::connect(servers.as_slice())?;
    let send = |text: String| std::io::Write::write_all(&mut &publisher, text.as_bytes());
    publisher.set_nodelay(true)?;
    send("CONNECT {\"verbose\":false}\r\n".into())?;
    stage.until("all clients have subscribed", PATIENCE, || {
        send("PUB ready 0\r\n\r\n".into())
            .ok()
            .filter(|()| fleet.ready.load(Relaxed) == clients)
    })?;
    broadcast(&fleet, clients, stage, |value| {
        Ok(send(format!("PUB config {}\r\n{value}\r\n", value.len()))?)
    })
    .map(Some)
}

/// Returns the median time until the last client has a value of 100 bytes, in milliseconds.
fn broadcast(
    fleet: &Fleet,
    clients: u32,
    stage: &Stage,
    send: impl Fn(&str) -> Result<(), Failure>,
) -> Result<f64, Failure> {
    let mut times = Vec::new();
    for round in 1..=BROADCASTS {
        stage.pause(Duration::from_millis(100))?;
        let sent = Instant::now();
        send(&format!("{round:>100}"))?;
        let last = stage.until("all clients have the change", PATIENCE, || {
            let (count, at) = *fleet.received.lock();
            at.filter(|_| count == round * clients)
        })?;
        times.push(last - sent);
    }
    Ok(times
        .select_nth_unstable(BROADCASTS as usize / 2)
        .1
        .as_secs_f64()
        * 1e3)
}
