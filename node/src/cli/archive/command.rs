//! `meshwork backup --to`, and the same as a setting of a node.

use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use clap::Args;
use indicatif::DecimalBytes;
use meshwork_node::internals::settings::BackupSettings;
use serde_json::json;

use super::catalog::LogPlace;
use super::follow::ArchiveFollower;
use super::objects::Archive;
use super::prune::prune;
use super::records::ChunkedRecords;
use super::snapshot::SnapshotScan;
use super::witness::{ArchiveWitness, FollowerSign};
use crate::cli::age_file::RecipientArgs;
use crate::cli::backup::tell_lacks;
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure, INTERRUPTED};
use crate::cli::logging::{self, LogForm};
use crate::cli::signals::Signals;
use crate::cli::{key, output, span};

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
    /// Print the result as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// An archive to write to, and its retention.
pub(crate) struct ArchivePlan {
    pub(super) archive: Archive,
    pub(super) keep: Duration,
    pub(super) sign: Option<FollowerSign>,
}

impl ArchivePlan {
    /// Returns the plan in the settings of a node, if they have one.
    pub(crate) fn of_node(folder: &Path) -> Result<Option<Self>, Failure> {
        let BackupSettings {
            backup_to,
            backup_encrypt_to,
            backup_keep,
        } = BackupSettings::read(folder)?;
        let Some(to) = backup_to else { return Ok(None) };
        let wrong = |reason: String| {
            Failure::new(
                Exit::Usage,
                format!("the backup in settings.toml cannot start: {reason}"),
            )
        };
        if !to.contains("://") && Path::new(&to).is_relative() {
            return Err(wrong(
                "`backup_to` needs an absolute path, or s3://bucket/path".into(),
            ));
        }
        let keep = backup_keep.map(|text| span::parse(&text)).transpose();
        let keep = keep.map_err(|reason| wrong(format!("`backup_keep`: {reason}")))?;
        let plan = Self::new(folder, &to, RecipientArgs::new(backup_encrypt_to), keep);
        plan.map_err(|failure| wrong(failure.message))?
            .for_follower(folder)
            .map(Some)
    }

    fn new(
        folder: &Path,
        to: &str,
        recipients: RecipientArgs,
        keep: Option<Duration>,
    ) -> Result<Self, Failure> {
        if recipients.is_empty() && meshwork::encryption::is_encrypted(folder) {
            output::note(
                "# unlike the data folder, the archive is not encrypted: see --encrypt-to",
            );
        }
        Ok(Self {
            archive: Archive::new(to, recipients)?,
            keep: keep.unwrap_or(KEEP),
            sign: None,
        })
    }

    /// Fails in the clone of a running follower. After a crash, this takes three to six seconds.
    fn for_follower(self, folder: &Path) -> Result<Self, Failure> {
        Ok(Self {
            sign: FollowerSign::raise(folder, &self.archive)?,
            ..self
        })
    }
}

pub(crate) fn save(
    folder: &Path,
    args: &ArchiveArgs,
    recipients: &RecipientArgs,
) -> Result<(), Failure> {
    let plan = ArchivePlan::new(
        folder,
        args.to.as_deref().unwrap_or_default(),
        recipients.clone(),
        args.keep,
    )?;
    let door = &NodeClient::open(folder)?;
    plan.archive.create(door)?;
    let witness = ArchiveWitness::of(folder, door)?;
    if args.take_over {
        witness.take_over(&plan.archive, door)?;
    }
    if args.follow {
        return follow(folder, plan.for_follower(folder)?);
    }
    witness.advance(&plan.archive, door)?;
    let (archive, keep) = (&plan.archive, plan.keep);
    let scan = SnapshotScan {
        archive,
        door,
        records: &ChunkedRecords::fetch(door)?,
        log: LogPlace::random()?,
        start: Default::default(),
        keep,
        bar: output::progress(None, "{spinner} {pos} keys {wide_msg}"),
    };
    let written = scan.write();
    scan.bar.finish_and_clear();
    // A full storage needs pruning most. After other failures, the next run reuses the uploads.
    if written
        .as_ref()
        .err()
        .is_none_or(|it| it.exit == Exit::Refused)
        && let Err(failure) = prune(archive, keep)
    {
        output::note(format_args!(
            "# old states were not deleted: {}",
            output::one_line(&failure.message)
        ));
    }
    let (_, report) = written?;
    let added = archive.added_bytes.load(Relaxed);
    if args.json {
        output::json(
            &json!({"archive": archive.name, "keys": report.keys, "added_bytes": added, "lacks": report.lacks, "stale": report.stale}),
        )?;
    } else {
        output::line(format_args!(
            "Saved {} to {}, which added {}.",
            output::counted(report.keys, "key"),
            archive.name,
            DecimalBytes(added)
        ))?;
    }
    if report.stale {
        key::note_stale(door);
    }
    tell_lacks("missing", &report.lacks);
    match report.lacks.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(Exit::Incomplete, "the backup is incomplete").hint(
"repeat it when the offline members are back (`meshwork status`). If a majority of the voters is lost for good, run `meshwork strong recover` first")),
    }
}

fn follow(folder: &Path, plan: ArchivePlan) -> Result<(), Failure> {
    logging::start(logging::DEFAULT, LogForm::Text)?;
    let (stop, stopped) = sync_channel(1);
    // The receiver is gone after the first signal.
    Signals::each(Signals::listen, move || match stop.try_send(()) {
        Ok(()) => true,
        Err(_) => std::process::exit(INTERRUPTED),
    })?;
    output::note(format_args!(
        "backing up to {} until Ctrl-C; `meshwork status` shows the lag",
        plan.archive.name
    ));
    let follower = ArchiveFollower::start(folder, plan)?;
    stopped.recv()?;
    drop(stopped);
    output::note("saving the last changes; press Ctrl-C again to stop at once");
    follower.stop()
}

const KEEP: Duration = Duration::from_hours(30 * 24);
