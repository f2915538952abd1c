//! Zones in `status` and `doctor`, and the failover by `members remove --zone`.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::{Duration, Instant};

use humantime::format_duration;
use meshwork::internals::doors::answers::members::ZonesRemoved;
use meshwork::internals::protocol::Availability;
use meshwork_protocol::internals::{ZoneBacklog, ZoneLoss, ZoneRisk};
use serde_json::json;

use super::client::NodeClient;
use super::confirm::{self, Consent};
use super::exit::Failure;
use super::mesh_key;
use super::output::{self, counted, one_line};
use super::strong::short;

pub(super) fn print_backlogs(zones: &BTreeMap<String, ZoneBacklog>) -> Result<(), Failure> {
    for (zone, backlog) in zones {
        let state = match backlog.changes + backlog.contents {
            0 => "no backlog on this node".to_owned(),
            _ => format!(
                "{} and {} unconfirmed, the oldest {}",
                counted(backlog.changes, "change"),
                counted(backlog.contents, "file"),
                age(backlog)
            ),
        };
        output::line(format_args!("zone {}: {state}", name(zone)))?;
    }
    Ok(())
}

fn age(backlog: &ZoneBacklog) -> String {
    let age = format_duration(match backlog.age_ms {
        ms @ ..1_000 => Duration::from_millis(ms),
        ms => Duration::from_secs(ms / 1_000),
    });
    match backlog.predates_start {
        true => format!("from before this node started {age} ago"),
        false => format!("for {age}"),
    }
}

pub(super) fn print_risks(zones: &BTreeMap<String, ZoneRisk>) -> Result<(), Failure> {
    if zones.is_empty() {
        return Ok(());
    }
    let mut table = output::table(["loss of"].into_iter().chain(SUBJECTS));
    let lost = zones.iter().map(|(zone, it)| (name(zone), &it.if_lost));
    let alone = zones.iter().filter(|_| zones.len() > 2);
    let alone = alone.map(|(zone, it)| (format!("all but {}", name(zone)), &it.if_alone));
    for (zones, loss) in lost.chain(alone) {
        table.add_row([zones].into_iter().chain(costs(loss)));
    }
    output::line(output::spaced(table))?;
    output::line(
        "Each loss also costs the backlog on the lost nodes: see `meshwork status` there.",
    )?;
    output::line("")
}

fn name(zone: &str) -> String {
    one_line(if zone.is_empty() { "(none)" } else { zone })
}

/// Describes a loss for each of the [`SUBJECTS`].
fn costs(loss: &ZoneLoss) -> [String; 4] {
    let share = |partitions, none: &str, some| match Availability::percent(partitions) {
        0 => none.to_owned(),
        percent => format!("{percent} % {some}"),
    };
    let strong = match (loss.loses_majority, loss.voters_left.is_empty()) {
        (false, true) => "-",
        (false, false) => "work",
        (true, false) => "need `strong recover`",
        (true, true) => "LOST",
    };
    [
        share(loss.lost_partitions, "kept", "LOST"),
        if loss.loses_files {
            "some LOST"
        } else {
            "kept"
        }
        .into(),
        share(
            loss.partitions_without_quorum,
            "work",
            "need `members remove`",
        ),
        strong.into(),
    ]
}

/// Shows the cost of removing some zones, and removes them after the operator's consent.
pub(super) fn remove(
    door: &NodeClient,
    zones: &[String],
    consent: Consent,
    patience: Duration,
) -> Result<ZonesRemoved, Failure> {
    let mut removed = plan(door, zones, patience)?;
    if !removed.members.is_empty() {
        note_losses(&removed);
        if let Some(loss) = &removed.lost_files {
            output::note(one_line(&format!("Without these members, {loss}.")));
        }
        mesh_key::warn_of_revocation(door, &removed.members);
        if consent == Consent::Open {
            confirm::ask("Remove these members for good? To come back, each needs a new ticket.")?;
        }
        let body = json!({"zones": zones, "accepted_loss": removed.lost_files});
        removed = door.post(ROUTE, &body)?;
    }
    let (until, loss) = (Instant::now() + VOTERS_REPORT_WITHIN, &mut removed.loss);
    while loss.loses_majority
        && loss.voters_left.len() > 1
        && loss.newest_voter.is_none()
        && Instant::now() < until
    {
        sleep(POLL);
        loss.newest_voter = plan(door, zones, patience)?.loss.newest_voter;
    }
    Ok(removed)
}

/// Asks for the cost of a removal, and waits for the failure detector if necessary.
fn plan(door: &NodeClient, zones: &[String], patience: Duration) -> Result<ZonesRemoved, Failure> {
    let (begun, mut notes) = (Instant::now(), BTreeSet::new());
    loop {
        match door.post(ROUTE, &json!({"zones": zones, "dry_run": true})) {
            Err(failure) if failure.code.as_deref() == Some("early") => {
                if begun.elapsed() >= patience {
                    return Err(failure.hint("stop these machines, or wait longer with --patience"));
                }
                if notes.insert(failure.message.clone()) {
                    output::note(format_args!("Waiting for {}", one_line(&failure.message)));
                }
                sleep(POLL);
            }
            Err(failure)
                if failure.code.as_deref() == Some("alive")
                    && begun.elapsed() < patience.min(LINKS_END_WITHIN) =>
            {
                if notes.insert(String::new()) {
                    output::note("Checking whether the members still answer.");
                }
                sleep(POLL);
            }
            answer => return answer,
        }
    }
}

fn note_losses(planned: &ZonesRemoved) {
    for member in &planned.members {
        let state = match member.state {
            "down" if member.for_seconds > 0 => format!(
                "down for {}",
                format_duration(Duration::from_secs(member.for_seconds))
            ),
            _ => "unreachable".into(),
        };
        output::note(format_args!(
            "{} ({}) in {}: {state}",
            one_line(&member.name),
            short(&member.id),
            name(&member.zone),
        ));
    }
    output::note("With only the members that run now:");
    for (subject, cost) in SUBJECTS.iter().zip(costs(&planned.loss)) {
        output::note(format_args!("  {subject:<13}{cost}"));
    }
    output::note(
        "Writes and files that had not left these zones are lost, unless the machines join again.",
    );
    output::note(
        "If they still run behind a cut line, they accept writes until it returns: keep clients away.",
    );
}

pub(super) fn print_removed(removed: &ZonesRemoved) -> Result<(), Failure> {
    let loss = &removed.loss;
    output::line(match removed.members.len() {
        0 => "These zones have no members any more.".to_owned(),
        count => format!("Removed {}.", counted(count, "member")),
    })?;
    if loss.lost_partitions > 0 || loss.loses_files {
        output::line(
            "Some data has no running copy: let its machines join again, or run `meshwork restore`.",
        )?;
    }
    let next = match (&loss.newest_voter, &*loss.voters_left) {
        _ if !loss.loses_majority => "`meshwork status` shows the progress of the new copies".into(),
        (Some(newest), _) => format!("run `meshwork strong recover` on {newest}, the voter with the newest copy"),
        (None, []) => "start a remaining voter. If there is none, run `meshwork strong reset` and restore a backup".into(),
        (None, voters) => format!(
            "compare `meshwork strong status` on {}, and run `meshwork strong recover` on the voter with the highest revision",
            voters.join(", ")
        ),
    };
    output::line(format_args!("Next: {}.", one_line(&next)))
}

const SUBJECTS: [&str; 4] = ["keys", "files", "quorums", "strong keys"];
const ROUTE: &str = "members/remove-zones";
const POLL: Duration = Duration::from_millis(250);
/// Time for which the link to a machine that has just failed may seem to work.
const LINKS_END_WITHIN: Duration = Duration::from_secs(15);
/// Time for the voters to publish the ends of their logs. Earlier releases never do.
const VOTERS_REPORT_WITHIN: Duration = Duration::from_secs(10);
