//! `meshwork doctor`: tests which connections the network allows, and suggests fixes.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use meshwork::internals::doors::answers::members::{AuditReport, DoctorReport};
use meshwork::{Diagnosis, TriedMember};

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::exit::Failure;
use super::output;
use super::status::dash;

#[derive(Debug, Args)]
#[command(after_help = "\
The running node tries to connect to each member by UDP, by TCP and, where the member listens at \
port 443, by HTTPS. This takes a few seconds, and contacts only members of the mesh. A member \
shown as `-` did not answer at its own addresses. It can still be linked: it may sit behind a \
router and have connected from there, or be linked through another member.

In a mesh with several zones, the report also shows the cost of losing each zone.

Examples:
  meshwork doctor
  meshwork doctor --json | jq -r '.advice[]'")]
pub(crate) struct DoctorArgs {
    /// Print all results as JSON
    #[arg(long)]
    json: bool,
    /// Also compare the contents of this node's keys with their other replicas, and repair differences
    #[arg(long)]
    deep: bool,
}

pub(crate) fn run(folder: &Path, args: &DoctorArgs) -> Result<(), Failure> {
    let node = NodeClient::open(folder)?;
    let audit = args.deep.then(|| audit(&node)).transpose()?;
    // The node tries all members in parallel.
    let path = ApiPath::from("doctor").patient(Duration::from_secs(15));
    let report: WithJson<DoctorReport> = node.get(path)?;
    if args.json {
        return output::json(&report);
    }
    let found = &report.network;
    if !found.members.is_empty() {
        output::line(table(&found.members))?;
        output::line("")?;
    }
    let audit = audit.map(|it| {
        (
            "contents",
            format!(
                "{} read on this node, {} differed",
                output::counted(it.keys, "key"),
                it.differing.len()
            ),
        )
    });
    for (what, is) in facts(found).into_iter().chain(audit) {
        output::line(format_args!("{what:<18}{is}"))?;
    }
    output::line("")?;
    super::losses::print(&report.losses)?;
    output::line("")?;
    super::zones::print_risks(&report.zones)?;
    if found.advice.is_empty() {
        return output::line("No problems found.");
    }
    let mut advice = found.advice.iter();
    advice.try_for_each(|line| output::line(format_args!("* {}", output::one_line(line))))
}

/// Runs an audit to its end. The advice of the node then has its findings.
fn audit(node: &NodeClient) -> Result<AuditReport, Failure> {
    let mut report: AuditReport = node.post("audit", &serde_json::json!({}))?;
    let bar = indicatif::ProgressBar::new(report.partitions_left as u64);
    while report.partitions_left > 0 {
        std::thread::sleep(Duration::from_millis(200));
        let before = std::mem::replace(&mut report, node.get("audit")?);
        bar.inc(
            before
                .partitions_left
                .saturating_sub(report.partitions_left) as u64,
        );
    }
    bar.finish_and_clear();
    Ok(report)
}

fn table(members: &[TriedMember]) -> String {
    let mut table = output::table(["member", "state", "by UDP", "by TCP", "by web", "link"]);
    for member in members {
        let answers = |does| if does { "answers" } else { "-" }.to_owned();
        let link = match (member.linked, &member.through) {
            (false, _) => "none".into(),
            (true, None) => "direct".into(),
            (true, Some(name)) => format!("through {}", output::one_line(name)),
        };
        table.add_row([
            dash(output::one_line(&member.name)),
            member.state.to_owned(),
            answers(member.udp),
            answers(member.tcp),
            answers(member.web == Some(true)),
            link,
        ]);
    }
    output::spaced(table)
}

fn facts(found: &Diagnosis) -> Vec<(&'static str, String)> {
    let places = |places: &[SocketAddr]| {
        let places: Vec<String> = places.iter().map(SocketAddr::to_string).collect();
        dash(places.join(", "))
    };
    // A linked member that answers at none of its addresses has connected to this node from
    // outside.
    let comes_in = |member: &TriedMember| {
        let answers = member.udp || member.tcp || member.web == Some(true);
        member.linked && !answers && member.through.is_none()
    };
    let router = match (found.opened, &*found.seen_at) {
        (Some(opened), _) => format!("forwards {opened} to this node"),
        (None, _) if found.behind_router => "this machine is behind a router".into(),
        (None, []) if found.members.iter().any(comes_in) => {
            "none, or it accepts connections from outside".into()
        }
        (None, []) => "unknown: no member has seen this node by UDP".into(),
        (None, _) => "none between this machine and the other members".into(),
    };
    let on = |is, yes: &str, no: &str| if is { yes } else { no }.to_owned();
    let ipv6 = on(
        found.ipv6,
        "yes",
        "no: this machine has no public IPv6 address",
    );
    let nearby = on(
        found.looks_nearby,
        "members on it are found automatically",
        "members on it are not searched for (`nearby = false`, or the node listens on 127.0.0.1 only)",
    );
    let relay = on(
        found.carries_links,
        "yes: connects members that cannot reach each other",
        "off (`relay = false`)",
    );
    vec![
        ("listens on", places(&found.listening)),
        ("others see it at", places(&found.seen_at)),
        ("router", router),
        ("IPv6", ipv6),
        ("local network", nearby),
        ("relay", relay),
    ]
}
