//! `meshwork backup --to`.

use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use clap::Args;
use indicatif::DecimalBytes;
use meshwork_backup::{ArchivePlan, BackupNode, list_archive};
use serde_json::json;

use super::{ShownProgress, tell_lacks, transport};
use crate::cli::age_keys::RecipientArgs;
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure, INTERRUPTED};
use crate::cli::logging::{self, LogForm};
use crate::cli::signals::Signals;
use crate::cli::{key, output, span, status};

#[derive(Debug, Args)]
pub(crate) struct ArchiveArgs {
    /// Add the changes since the last backup to an archive: a directory, or s3://bucket/path
    #[arg(long, value_name = "ARCHIVE", conflicts_with_all = ["file", "only", "partial"])]
    to: Option<String>,
    /// Continue to add changes to the archive, every two seconds, until Ctrl-C
    #[arg(long, requires = "to", conflicts_with_all = ["file", "json"])]
    follow: bool,
    /// How far a restore from the archive can go back, 30d by default; older states are deleted
    #[arg(long, requires = "to", conflicts_with = "file", value_parser = span::parse, value_name = "TIME", allow_hyphen_values = true)]
    keep: Option<Duration>,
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
    let plan = ArchivePlan::new(folder, name)?.encrypt_to(recipients.load()?);
    let plan = args.keep.into_iter().fold(plan, ArchivePlan::keep);
    recipients.warn_if_plain(folder);
    let node = transport::connect(folder)?;
    if args.new {
        plan.forget()?;
    }
    if args.take_over {
        plan.take_over(&node)?;
    }
    if args.follow {
        plan.check(&node)?;
        return follow(&node, plan, name);
    }
    let report = plan.save(&node, &ShownProgress::default())?;
    let added = report.added_bytes;
    if args.json {
        output::json(
            &json!({"archive": name, "keys": report.keys, "added_bytes": added, "lacks": report.lacks, "stale": report.stale}),
        )?;
    } else {
        output::line(format_args!(
            "Saved {} to {}, which added {}.",
            output::counted(report.keys, "key"),
            name,
            DecimalBytes(added)
        ))?;
    }
    if report.stale {
        key::note_stale(&NodeClient::open(folder)?);
    }
    crate::cli::mesh_key::warn_if_missing(&NodeClient::open(folder)?);
    tell_lacks("missing", &report.lacks);
    match report.lacks.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(Exit::Incomplete, "the backup is incomplete").hint(
"repeat it when the offline members are back (`meshwork status`). If a majority of the voters is lost for good, run `meshwork strong recover` first")),
    }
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
    if args.json {
        return output::json(&json!({"archive": name, "spans": spans, "gaps": gaps}));
    }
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
        let gap = gap.map_or_else(
            || "-".into(),
            |it| humantime::format_duration(it).to_string(),
        );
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
