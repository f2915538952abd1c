//! `meshwork status`: the state of the mesh, as this node sees it.
//!
//! The recipe "Add a column to `meshwork status`" in `docs/recipes.md` lists all places that a new
//! column needs.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;
use meshwork::MemberRole;
use meshwork::internals::doors::answers::members::MemberList;
use meshwork::internals::doors::answers::node::{LinkRates, NodeReport};
use meshwork::internals::protocol::{Availability, FilesStatus, MemberStatus, Status};
use meshwork::internals::shell_word;

use super::client::{NodeClient, WithJson};
use super::exit::Failure;
use super::{namespace, output};

#[derive(Debug, Args)]
#[command(after_help = "\
One row for each member:
  state       alive; suspect: no answer for some seconds; down: no answer for longer
  partitions  how many of the mesh's 4,096 partitions of keys the member stores; each is stored by
              several members, three by default
  waiting     changes on this node that the member has not yet confirmed
  link        direct (QUIC over UDP), by TCP, by web (HTTPS, port 443), or through another member,
              with the round-trip time and the rates of the latest transfers; idle: with more than
              32 members, unused links are closed

A mesh with files has a second table:
  kept, free  the used and the free part of the member's room for required copies
  cached      its further copies, of which it deletes the least used first
  warm reads  the share of the reads since its start for which it had the content

Examples:
  meshwork status
  meshwork status --json | jq '.status.members[] | select(.state != \"alive\").name'")]
pub(crate) struct StatusArgs {
    /// Print all details as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(folder: &Path, args: &StatusArgs) -> Result<(), Failure> {
    let answer: WithJson<NodeReport> = NodeClient::open(folder)?.get("status?room=1")?;
    if args.json {
        return output::json(&answer);
    }
    let members = &answer.status.members;
    let (gone, present): (Vec<&MemberStatus>, Vec<&MemberStatus>) =
        members.iter().partition(|member| is_gone(member));
    output::line(format_args!(
        "mesh {}, node {}, {}",
        output::one_line(&answer.mesh),
        output::one_line(&answer.name),
        output::counted(present.len(), "member")
    ))?;
    output::line("")?;
    output::line(table(present, &answer.availability, &answer.link_rates))?;
    output::line("")?;
    if !gone.is_empty() {
        output::line(format_args!(
            "former members, listed by `meshwork members`: {}",
            gone.len()
        ))?;
    }
    let commit = answer.commit.as_ref().map(|it| format!(" ({it})"));
    let version = format!("version {}{}", answer.version, commit.unwrap_or_default());
    output::line(output::one_line(&version))?;
    summary(&answer.status)?;
    for part in &answer.hanging {
        output::line(format_args!("HANGING: {}", output::one_line(&part.text)))?;
    }
    super::files_uploads::print_summary(folder)?;
    answer.room.iter().try_for_each(super::room::print)?;
    neighbours(&answer)?;
    for report in answer.rollback.iter().chain(&answer.late_renewals) {
        output::line(output::one_line(report))?;
    }
    availability(&answer.availability)?;
    super::zones::print_backlogs(&answer.zones)?;
    super::losses::print(&answer.losses)?;
    for archive in &answer.archives {
        output::line(output::one_line(&archive.to_string()))?;
    }
    for link in &answer.mesh_links {
        output::line(output::one_line(&link.to_string()))?;
    }
    for failing in &answer.failing_services {
        let since = output::date(failing.since_ms);
        let (name, problem) = (&failing.service, output::one_line(&failing.problem));
        output::line(format_args!(
            "sagas are waiting for the service {name}, which has failed since {since}: {problem}"
        ))?;
    }
    Ok(())
}

/// Whether a member has left or was removed, and has not tried to return.
fn is_gone(member: &MemberStatus) -> bool {
    matches!(member.state, "left" | "removed") && member.refused_seconds_ago.is_none()
}

/// Returns the members, from which [`strong::name`](super::strong::name) finds the name of a node.
/// There are none if the node does not answer.
pub(super) fn members(door: &NodeClient) -> Vec<MemberStatus> {
    let answer = door.get("members");
    answer.map_or_else(|_| Vec::new(), |MemberList { members }| members)
}

/// Returns a table of the members, sorted by name, so that it is the same on every node.
pub(crate) fn table<'a>(
    members: impl IntoIterator<Item = &'a MemberStatus>,
    found: &Availability,
    rates: &BTreeMap<String, LinkRates>,
) -> String {
    let mut members: Vec<&MemberStatus> = members.into_iter().collect();
    members.sort_by_key(|member| (is_gone(member), &member.name, &member.id));
    let mut table = output::table([
        "name",
        "id",
        "state",
        "zone",
        "partitions",
        "waiting",
        "address",
        "link",
    ]);
    for member in members {
        let share = found.members.get(&member.id);
        let mut cells = row(member, share.map(|it| it.role).unwrap_or_default());
        let [.., link] = &mut cells;
        let rates = rates.get(&member.id).filter(|_| !link.is_empty());
        for (rate, direction) in rates
            .into_iter()
            .flat_map(|it| [(it.up, "up"), (it.down, "down")])
        {
            if rate > 0 {
                link.push_str(&format!(", {}/s {direction}", HumanBytes(rate)));
            }
        }
        table.add_row(cells);
    }
    output::align_right(&mut table, [4, 5]);
    output::spaced(table)
}

fn row(member: &MemberStatus, role: MemberRole) -> [String; 8] {
    let state = member.state;
    let seconds = |ago| humantime::format_duration(Duration::from_secs(ago));
    let since = seconds(member.for_seconds);
    let mut state = match (state, member.me || member.connected) {
        ("alive", true) if member.battery => "alive, on battery".into(),
        ("alive", true) => "alive".into(),
        ("alive", false) => "alive, no link".into(),
        ("removed", _) => match member.refused_seconds_ago {
            Some(ago) => format!("removed; came back and was refused {} ago", seconds(ago)),
            None => format!("removed {since} ago"),
        },
        _ => match &member.replaced_by {
            None => format!("{state} for {since}"),
            Some(name) => format!("{state} for {since}, replaced by {name}"),
        },
    };
    if role != MemberRole::Member {
        state.push_str(&format!(", {role}"));
    }
    if let Some(failure) = &member.disk {
        state.push_str(&format!(", disk {failure}"));
    }
    if let Some(may) = &member.may {
        state.push_str(&format!(
            ", may only {}",
            super::members::rights_in_words(may)
        ));
        if member.refused_changes > 0 {
            state.push_str(&format!("; {} changes refused", member.refused_changes));
        }
    }
    let here = if member.me { " (here)" } else { "" };
    let address = member.addresses.first();
    let waiting = backlog(member.lag_deltas, member.lag_bytes, member.lag_partitions);
    let unless_here = |text| if member.me { "-".into() } else { text };
    let cells = [
        format!("{}{here}", member.name),
        member.id.chars().take(12).collect(),
        state,
        dash(member.zone.clone()),
        match member.storage {
            true => member.partitions.to_string(),
            false => "none".into(),
        },
        unless_here(waiting),
        dash(address.cloned().unwrap_or_default()),
        unless_here(dash(link(member))),
    ];
    // Members choose their own names.
    cells.map(|cell| output::one_line(&cell))
}

/// Describes the link to a member, or why there is none.
fn link(member: &MemberStatus) -> String {
    if is_gone(member) {
        return String::new();
    }
    if member.rests {
        return "idle".into();
    }
    // The link to a member that is down may still be open.
    let Some(link) = member.link.as_ref().filter(|_| member.state != "down") else {
        return member.unreached.clone().unwrap_or_default();
    };
    let way = match (&link.through, link.transport) {
        (Some(relay), _) => format!("through {relay}"),
        (None, "tcp") => "by TCP".into(),
        (None, "web") => "by web".into(),
        (None, _) => "direct".into(),
    };
    match member.round_trip_ms {
        Some(took) => format!("{way}, {took} ms"),
        None => way,
    }
}

fn summary(status: &Status) -> Result<(), Failure> {
    if status.isolated {
        output::line(
            "THIS NODE IS ISOLATED: it reaches no other member. Reads may be outdated; writes are saved here and sent later. To find the cause: `meshwork doctor`",
        )?;
    }
    let counting = match status.counting {
        true => " so far, still counting",
        false => "",
    };
    let keys = output::counted(status.objects, "key");
    let (deltas, bytes) = (status.outbox_deltas, status.outbox_bytes);
    let waiting = backlog(deltas, bytes, status.outbox_partitions);
    output::line(format_args!(
        "{keys} here{counting}; waiting to be sent: {waiting}"
    ))?;
    if let Some(files) = files(&status.files) {
        output::line(files)?;
    }
    backfill(status)?;
    for member in status.members.iter().filter(|member| member.says_removed) {
        output::line(format_args!(
            "{} says that this machine was removed from the mesh. If that is right, run `meshwork leave`, then `meshwork join` with a new ticket",
            output::one_line(&member.name)
        ))?;
    }
    let leaving = status.partitions_leaving;
    if leaving > 0 {
        output::line(format_args!(
            "{leaving} partitions are being handed over to other members"
        ))?;
    }
    for of in &status.gathered {
        let copies = namespace::gathering(&of.clone().into());
        output::line(format_args!("{}/: {copies}", of.namespace))?;
    }
    if let Some(releases) = releases(&status.members) {
        output::line(format_args!("members run different releases: {releases}"))?;
    }
    if status.clock_is_ahead {
        output::line(
            "THIS NODE'S CLOCK IS AHEAD. Set it: until then, a value written here is shown before one that another node writes at the same time",
        )?;
    }
    if let Some(sentence) = &status.strong.no_majority {
        output::line(output::one_line(sentence))?;
    }
    if let Some(reason) = &status.store_failure {
        output::line(format_args!(
            "WRITES ARE REFUSED: {}",
            output::one_line(reason)
        ))?;
    }
    Ok(())
}

/// Prints the share of the keys that lack running replicas, with the cures.
fn availability(found: &Availability) -> Result<(), Failure> {
    let percent = Availability::percent(found.partitions_without_quorum);
    let (running, replicas) = (found.running_least, found.replicas);
    match (percent, running) {
        (0, _) => {}
        (_, 0) => output::line(format_args!("{percent} % of the keys have no quorum"))?,
        _ => output::line(format_args!(
            "all keys can be read; {percent} % have no quorum, with {running} of {replicas} replicas running"
        ))?,
    }
    let mut problems = found.problems.iter();
    problems.try_for_each(|problem| output::line(output::one_line(&problem.to_string())))
}

/// Describes the contents of files on this node, if there are any.
fn files(files: &FilesStatus) -> Option<String> {
    let (contents, bytes) = (files.contents, files.kept_bytes + files.cached_bytes);
    let here = format!(
        "the content of {} here ({})",
        output::counted(contents, "file"),
        HumanBytes(bytes)
    );
    match (contents, files.short, files.alone) {
        (0, _, _) => None,
        (_, 0, _) => Some(here),
        (_, short, 0) => Some(format!("{here}; {short} of them on too few machines")),
        (_, _, alone) => Some(format!("{here}; {alone} of them on no other machine")),
    }
}

/// Prints how many partitions are copied to this node, and the members that hold them up.
fn backfill(status: &Status) -> Result<(), Failure> {
    let filling = status.partitions_filling;
    if filling == 0 {
        return Ok(());
    }
    output::line(format_args!(
        "{filling} partitions are being copied to this node"
    ))?;
    let members = status.members.iter();
    for member in members.filter(|member| member.state == "down" && member.holds_up > 0) {
        let (waiting, name) = (member.holds_up, output::one_line(&member.name));
        let advice = if member.may_be_gone() {
            format!(
                ". If it is gone for good: `meshwork members remove {}`",
                shell_word(&member.name)
            )
        } else {
            String::new()
        };
        output::line(format_args!(
            "{waiting} of them wait for {name}, which is down{advice}"
        ))?;
    }
    Ok(())
}

/// Lists the releases of the live members, if they differ.
fn releases(members: &[MemberStatus]) -> Option<String> {
    let mut by_release: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in members.iter().filter(|member| member.state == "alive") {
        let release = member.release.as_deref().unwrap_or("0.1.0");
        by_release.entry(release).or_default().push(&member.name);
    }
    let said = by_release.iter();
    let said = said.map(|(release, names)| format!("{release} on {}", names.join(", ")));
    let said: Vec<String> = said.collect();
    (said.len() > 1).then(|| output::one_line(&said.join("; ")))
}

/// Describes a backlog: the number of its changes, their bytes, and the number of partitions to sync
/// instead, because a member lacks writes of too many of their keys.
fn backlog(deltas: u64, bytes: u64, partitions: u64) -> String {
    let changes = format!("{deltas} ({})", HumanBytes(bytes));
    match (deltas, partitions) {
        (0, 0) => "nothing".into(),
        (_, 0) => changes,
        (0, _) => format!("{partitions} partitions"),
        (_, _) => format!("{changes}, {partitions} partitions"),
    }
}

pub(crate) fn dash(text: String) -> String {
    if text.is_empty() { "-".into() } else { text }
}

fn neighbours(report: &NodeReport) -> Result<(), Failure> {
    let contents = match report.unreplicated > 0 && report.status.files.contents > 0 {
        true => " (keys only; contents of files may still be on their way)",
        false => "",
    };
    for (state, words, remark) in [(true, "in sync", contents), (false, "syncing", "")] {
        let members = report
            .status
            .members
            .iter()
            .filter(|it| report.neighbours.get(&it.id) == Some(&state));
        let names = Vec::from_iter(members.map(|it| output::one_line(&it.name)));
        if !names.is_empty() {
            output::line(format_args!(
                "neighbours {words} with this node: {}{remark}",
                names.join(", ")
            ))?;
        }
    }
    match report.unreplicated {
        0 => Ok(()),
        keys => output::line(format_args!(
            "no replica has the changes of {} yet",
            output::counted(keys, "key")
        )),
    }
}
#[cfg(test)]
mod tests {
    use meshwork::internals::protocol::LinkStatus;

    use super::*;

    #[test]
    fn members_line_up_and_hostile_names_are_escaped() {
        let member = |name: &str, state, lag: u64| MemberStatus {
            id: "00112233445566778899".into(),
            name: name.into(),
            state,
            me: lag == 0,
            storage: true,
            partitions: 4096,
            connected: true,
            addresses: vec!["192.0.2.1:7117".into()],
            for_seconds: 61,
            lag_deltas: lag,
            lag_bytes: lag * 1024,
            ..MemberStatus::default()
        };
        let linked = |through: Option<&str>| MemberStatus {
            link: Some(LinkStatus {
                transport: "quic",
                address: "192.0.2.1:7117".into(),
                through: through.map(str::to_owned),
            }),
            round_trip_ms: Some(12.5),
            ..member("c", "alive", 1)
        };
        assert_eq!(row(&linked(None), MemberRole::Member)[7], "direct, 12.5 ms");
        assert_eq!(
            row(&linked(Some("cellar")), MemberRole::Member)[7],
            "through cellar, 12.5 ms"
        );
        let replaced = MemberStatus {
            replaced_by: Some("d".into()),
            ..member("c", "down", 0)
        };
        assert_eq!(
            row(&replaced, MemberRole::Member)[2],
            "down for 1m 1s, replaced by d"
        );
        let full = MemberStatus {
            disk: Some("full".into()),
            ..member("c", "alive", 1)
        };
        assert_eq!(row(&full, MemberRole::Member)[2], "alive, disk full");
        let shown = table(
            &[member("\u{1b}[2J", "down", 2), member("a", "alive", 0)],
            &Availability::default(),
            &BTreeMap::new(),
        );
        let lines: Vec<&str> = shown.lines().collect();
        assert_eq!(
            lines,
            [
                "name       id            state           zone  partitions       waiting  address         link",
                "\\u{1b}[2J  001122334455  down for 1m 1s  -           4096  2 (2.00 KiB)  192.0.2.1:7117  -",
                "a (here)   001122334455  alive           -           4096             -  192.0.2.1:7117  -",
            ]
        );
    }
}
