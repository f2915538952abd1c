//! `meshwork backup --to`.

use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use clap::Args;
use humantime::format_duration;
use indicatif::DecimalBytes;
use meshwork_backup::{ArchivePlan, ArchiveRun, BackupNode, FailureKind, list_archive};
use serde_json::json;

use super::{ShownProgress, tell_lacks, transport};
use crate::cli::age_keys::RecipientArgs;
use crate::cli::client::NodeClient;
use crate::cli::confirm::{self, PlannedLoss};
use crate::cli::exit::{Exit, Failure, INTERRUPTED};
use crate::cli::logging::{self, LogForm};
use crate::cli::signals::Signals;
use crate::cli::{key, output, status};

#[derive(Debug, Args)]
pub(crate) struct ArchiveArgs {
    /// Add the changes since the last backup to an archive: a directory, or s3://bucket/path
    #[arg(long, value_name = "ARCHIVE", conflicts_with_all = ["file", "only", "partial"])]
    to: Option<String>,
    /// Continue to add changes to the archive, every two seconds, until Ctrl-C
    #[arg(long, requires = "to", conflicts_with_all = ["file", "json"])]
    follow: bool,
    /// Set how far a restore from the archive can go back; a new archive keeps 30d
    #[arg(long, requires = "to", conflicts_with = "file", value_parser = retention, value_name = "TIME", allow_hyphen_values = true)]
    keep: Option<Duration>,
    /// Do not ask before a shorter --keep deletes snapshots
    #[arg(long, requires = "keep")]
    yes: bool,
    /// Continue the archive although it has later writes of a clone or snapshot of this node
    #[arg(long, requires = "to", conflicts_with = "file")]
    take_over: bool,
    /// Begin a new archive although this node has used one at this place before
    #[arg(long, requires = "to", conflicts_with = "file")]
    new: bool,
    /// List the times, the followers and the gaps of an archive, by default that of --to or `backup_to`
    #[arg(long, value_name = "ARCHIVE", conflicts_with_all = ["file", "follow", "keep", "new", "take_over"])]
    list: Option<Option<String>>,
    /// Print the result as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

pub(super) fn save(
    folder: &Path,
    args: &ArchiveArgs,
    recipients: &RecipientArgs,
) -> Result<(), Failure> {
    if let Some(named) = &args.list {
        let of_node = || {
            meshwork_node::internals::settings::BackupSettings::read(folder)
                .ok()?
                .backup_to
        };
        let name = named
            .as_ref()
            .or(args.to.as_ref())
            .cloned()
            .or_else(of_node);
        return list(
            folder,
            &name.ok_or_else(|| Failure::new(Exit::Usage, "name the archive: --list ARCHIVE"))?,
            args,
        );
    }
    let name = args.to.as_deref().unwrap_or_default();
    let plan = ArchivePlan::new(folder, name)?.encrypt_to(recipients.load(folder)?);
    let plan = args.keep.into_iter().fold(plan, ArchivePlan::keep);
    let node = transport::connect(folder)?;
    if args.new {
        plan.forget()?;
    }
    if args.take_over {
        plan.take_over(&node)?;
    }
    if args.follow {
        plan.check(&node)?;
        // An open question must not stop the backups. `meshwork status` shows the longer retention.
        shorten(&plan, &node, args).unwrap_or_else(|it| output::failure(&it));
        return follow(&node, plan, name);
    }

    // The new snapshot comes first, so that it does not depend on the answer to a question.
    let report = match plan.save(&node, &ShownProgress::default()) {
        Ok(report) => report,
        // A full storage needs a shorter retention most.
        Err(error) if error.kind == FailureKind::Refused => {
            if let Err(failure) = shorten(&plan, &node, args)
                && failure.message != error.message
            {
                output::failure(&failure);
            }
            return Err(error.into());
        }
        Err(error) => return Err(error.into()),
    };
    tell(folder, &report, args)?;
    shorten(&plan, &node, args)?;

    if report.lacks.is_empty() {
        return Ok(());
    }
    Err(Failure::new(Exit::Incomplete, "the backup is incomplete").hint(INCOMPLETE))
}

const INCOMPLETE: &str = "repeat it when the offline members are back (`meshwork status`). If a majority of the voters is lost for good, run `meshwork strong recover` first";

fn tell(folder: &Path, report: &ArchiveRun, args: &ArchiveArgs) -> Result<(), Failure> {
    let name = args.to.as_deref().unwrap_or_default();
    let added = report.added_bytes;
    if args.json {
        output::json(
            &json!({"archive": name, "keys": report.keys, "added_bytes": added, "lacks": report.lacks, "stale": report.stale}),
        )?;
    } else {
        let keys = output::counted(report.keys, "key");
        let added = DecimalBytes(added);
        output::line(format_args!("Saved {keys} to {name}, which added {added}."))?;
    }

    if args.keep.is_none()
        && let Some(warning) = &report.retention_warning
    {
        output::note(format_args!("# {}: {warning}", output::one_line(name)));
    }
    let door = NodeClient::open(folder)?;
    if report.stale {
        key::note_stale(&door);
    }
    crate::cli::mesh_key::warn_if_missing(&door);
    tell_lacks("missing", &report.lacks);
    Ok(())
}

fn retention(text: &str) -> Result<Duration, String> {
    meshwork_backup::internals::parse_retention(text).map_err(|why| format!("this {why}"))
}

/// Applies a `--keep` that is shorter than the retention of the archive.
fn shorten(plan: &ArchivePlan, node: &BackupNode, args: &ArchiveArgs) -> Result<(), Failure> {
    let Some(shorter) = plan.shorter_retention(node)? else {
        return Ok(());
    };
    let from = shorter
        .from
        .map(|it| format!(" from {}", format_duration(it)));
    let change = format!(
        "{} to {}",
        from.unwrap_or_default(),
        format_duration(shorter.to)
    );
    let snapshots = output::counted(shorter.lost_ms.len(), "snapshot");

    confirm::accept_loss(args.yes.into(), || {
        Ok((!shorter.lost_ms.is_empty()).then(|| PlannedLoss {
            effect: format!("shorten the retention{change}, and delete {snapshots}"),
            items: shorter.lost_ms.iter().copied().map(output::date).collect(),
        }))
    })?;

    shorter.apply()?;
    output::note(format_args!(
        "# shortened the retention{change}, which drops {snapshots}"
    ));
    Ok(())
}

fn follow(node: &BackupNode, plan: ArchivePlan, name: &str) -> Result<(), Failure> {
    logging::start(logging::DEFAULT, LogForm::Text)?;
    let (stop, stopped) = sync_channel(1);
    // The receiver is gone after the first signal.
    Signals::each(Signals::listen, move || match stop.try_send(()) {
        Ok(()) => true,
        Err(_) => std::process::exit(INTERRUPTED),
    })?;
    output::note(format_args!(
        "backing up to {} until Ctrl-C; `meshwork status` shows the lag",
        name
    ));
    let follower = plan.follow(node)?;
    stopped.recv()?;
    drop(stopped);
    output::note("saving the last changes; press Ctrl-C again to stop at once");
    Ok(follower.stop()?)
}

fn list(folder: &Path, name: &str, args: &ArchiveArgs) -> Result<(), Failure> {
    let spans = list_archive(name, Some(folder))?;
    // A restore to a time between two spans gets the end of the first.
    let (mut gaps, mut reach_ms) = (Vec::new(), None);
    for span in &spans {
        gaps.extend(
            reach_ms
                .filter(|it| *it < span.from_ms)
                .zip(Some(span.from_ms)),
        );
        reach_ms = reach_ms.max(Some(span.until_ms));
    }
    let keep = ArchivePlan::new(folder, name)?.retention()?;
    if args.json {
        let keep_ms = keep.map(|it| it.as_millis());
        let listed = json!({"archive": name, "spans": spans, "gaps": gaps, "keep_ms": keep_ms});
        return output::json(&listed);
    }
    tell_retention(keep);
    let members = NodeClient::open(folder)
        .map(|it| status::members(&it))
        .unwrap_or_default();
    // The times are rounded up, so that --at finds their states.
    let date = |ms: u64| output::date(ms.saturating_add(999));
    let mut table = output::table([
        "from",
        "until",
        "follower",
        "snapshots",
        "log segments",
        "gap before",
    ]);
    for span in &spans {
        let id = span.follower.as_deref().unwrap_or("-");
        let follower = members
            .iter()
            .find(|it| it.id.starts_with(id))
            .map_or_else(|| id.to_owned(), |it| format!("{id} ({})", it.name));
        let snapshots = match span.incomplete {
            0 => span.snapshots.to_string(),
            count => format!("{}, {count} incomplete", span.snapshots),
        };
        let gap = gaps
            .iter()
            .find(|it| it.1 == span.from_ms)
            .map(|it| Duration::from_secs((it.1 - it.0).div_ceil(1_000)));
        let gap = gap.map_or_else(|| "-".into(), |it| format_duration(it).to_string());
        table.add_row([
            date(span.from_ms),
            date(span.until_ms),
            output::one_line(&follower),
            snapshots,
            span.segments.to_string(),
            gap,
        ]);
    }
    output::line(output::spaced(table))?;
    spans
        .iter()
        .flat_map(|span| {
            span.gaps
                .iter()
                .map(|it| (span.follower.as_deref().unwrap_or("-"), it))
        })
        .try_for_each(|(id, (from, until))| {
            output::line(format_args!(
                "log segments of {id} are missing between {} and {}",
                date(*from),
                date(*until)
            ))
        })
}

fn tell_retention(keep: Option<Duration>) {
    match keep.map(format_duration) {
        Some(keep) => output::note(format_args!("# the archive keeps its states for {keep}")),
        None => output::note("# the archive has no stored retention, so it keeps all states"),
    }
}
