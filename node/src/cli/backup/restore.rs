//! `meshwork restore`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use meshwork_backup::{
    BackupSource, RestoreLosses, RestoreMode, RestoreReport, RestoredKeys, SourceOptions,
};
use serde_json::{Value as Json, json};

use super::{ShownProgress, takeover, tell_lacks, transport};
use crate::cli::age_keys::IdentityArgs;
use crate::cli::confirm::{self, PlannedLoss};
use crate::cli::exit::{Exit, Failure};
use crate::cli::missing::Sought;
use crate::cli::selection::{self, Selection, SelectionArgs};
use crate::cli::{input, output};

#[derive(Debug, Args)]
#[command(after_help = "\
The backup is verified first, and then merged into the mesh, so that no write counts twice. Keys \
that still differ are written again. If this would replace later values or settings, the command \
lists them and asks first. Keys that are not in the backup stay. An interrupted restore can be repeated.

After the loss of all servers, use `meshwork init --restore` instead.

Examples:
  meshwork restore home.json.gz notes/paper            only this key
  meshwork restore home.json.gz notes/                 one namespace
  meshwork restore home.json.gz --prefix notes/pap     all keys that begin with notes/pap
  meshwork restore home.json.gz                        everything, into this mesh or a new one
  meshwork restore home.json.gz --merge                add lost writes, and keep later changes
  meshwork restore home.json.gz --dry-run              list the keys that differ now
  meshwork restore home.json.gz --drill                test that the backup can be restored
  meshwork restore home.gz.age --identity key.txt      an encrypted backup
  meshwork restore --from /mnt/nas/home --at 2h notes/  from an archive, as it was two hours ago
  ssh nas 'cat home.json' | meshwork restore - --yes")]
pub(crate) struct RestoreKeysArgs {
    /// The backup; `-` reads standard input
    #[arg(required_unless_present = "from")]
    file: Option<PathBuf>,
    /// Read an archive instead of FILE: a directory, or s3://bucket/path
    #[arg(long, value_name = "ARCHIVE")]
    from: Option<PathBuf>,
    #[command(flatten)]
    only: SelectionArgs,
    #[command(flatten)]
    source: SourceArgs,
    /// Only add the writes that the mesh has lost; later changes and deletions stay
    #[arg(long, conflicts_with = "dry_run")]
    merge: bool,
    /// List the keys that would be written, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Replace later values and settings without asking for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Test the backup: restore all of it into a temporary folder (in TMPDIR), without any node
    #[arg(long, conflicts_with_all = ["dry_run", "merge", "keys", "prefix"])]
    drill: bool,
    /// Let the drill also check this saved mesh key
    #[arg(long, value_name = "FILE", requires = "drill")]
    pub(super) mesh_key: Option<PathBuf>,
    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
}

/// The options for reading a backup.
#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    #[command(flatten)]
    identities: IdentityArgs,
    /// Restore an archive as it was at this time, such as 2h for two hours ago, or 2026-12-24T18:00:00Z
    #[arg(long, value_parser = crate::cli::undelete::past, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<u64>,
    /// Restore only the state that this node has saved in the archive, by its id from `backup --list`
    #[arg(long, value_name = "ID")]
    follower: Option<String>,
    /// Restore the readable part of a file that is cut off, or of a damaged archive
    #[arg(long)]
    partial: bool,
    /// Accept a file that was changed on purpose, although its checksum no longer matches
    #[arg(long)]
    edited: bool,
}

impl SourceArgs {
    pub(super) fn open(&self, source: &Path, folder: &Path) -> Result<BackupSource, Failure> {
        let mut options = SourceOptions::default();
        options.follower.clone_from(&self.follower);
        (options.identities, options.folder) = (self.identities.load()?, Some(folder.to_owned()));
        (options.at_ms, options.partial, options.edited) = (self.at, self.partial, self.edited);
        Ok(match input::is_stdin(source) {
            true => BackupSource::read(&input::name(source), input::open(source)?, &options)?,
            false => BackupSource::open(source, &options, &ShownProgress::default())?,
        })
    }
}

impl RestoreKeysArgs {
    /// With `--from`, the first argument is a key like the others.
    fn source_and_keys(&self) -> Result<(&Path, Vec<Selection>), Failure> {
        let mut only = self.only.all();
        if let (Some(_), Some(first)) = (&self.from, &self.file) {
            let first = selection::parse(&first.to_string_lossy());
            only.insert(
                0,
                first.map_err(|error| Failure::from_error(Exit::Usage, &error))?,
            );
        }
        let source = self.from.as_ref().or(self.file.as_ref());
        Ok((source.expect("the parser requires a source"), only))
    }
}

pub(crate) fn restore(folder: &Path, args: &RestoreKeysArgs) -> Result<(), Failure> {
    let (source, only) = args.source_and_keys()?;
    let backup = args.source.open(source, folder)?;
    if args.drill {
        if !only.is_empty() {
            return Err(Failure::new(Exit::Usage, "--drill restores all keys"));
        }
        return takeover::drill(folder, backup, args);
    }
    let mode = match (args.dry_run, args.merge) {
        (true, _) => RestoreMode::DryRun,
        (false, true) => RestoreMode::Merge,
        (false, false) => RestoreMode::GoBack,
    };
    if !only.is_empty() {
        let mut sought = Vec::from_iter(only.iter().cloned().map(Sought::new));
        backup.names(&only, &mut |namespace, key| {
            sought.iter_mut().for_each(|it| match key {
                Some(key) => it.look_at(key),
                None => it.look_at_namespace(namespace),
            })
        })?;
        sought
            .iter()
            .try_for_each(|it| it.check(&output::one_line(backup.name())))?;
    }

    let (node, progress) = (transport::connect(folder)?, ShownProgress::default());
    if mode == RestoreMode::GoBack {
        let plan = || Ok(planned_loss(backup.losses(&node, &only, &progress)?));
        confirm::accept_loss(args.yes.into(), plan).map_err(offer_merge)?;
    }

    let report = backup.restore(&node, &only, mode, &progress)?;
    match args.json {
        true => output::json(&json(&report))?,
        false => tell(&report)?,
    }
    Ok(report.check()?)
}

fn planned_loss(losses: RestoreLosses) -> Option<PlannedLoss> {
    if losses.is_empty() {
        return None;
    }

    let count = |number, noun| output::counted(number, noun);
    let mut parts = Vec::new();
    if !losses.keys.is_empty() {
        parts.push(format!(
            "the later values of {}",
            count(losses.keys.len(), "key")
        ));
    }
    if !losses.settings.is_empty() {
        parts.push(count(losses.settings.len(), "later setting"));
    }
    if !losses.unknown.is_empty() {
        parts.push(format!(
            "{} that cannot be read now",
            count(losses.unknown.len(), "part")
        ));
    }

    let settings = losses
        .settings
        .iter()
        .map(|it| format!("the settings of {it}"));
    let unknown = losses
        .unknown
        .iter()
        .map(|it| format!("{it} (not compared)"));
    Some(PlannedLoss {
        effect: format!("replace {}", parts.join(", and ")),
        items: settings.chain(losses.keys).chain(unknown).collect(),
    })
}

/// Adds the harmless alternative to the advice for a script.
fn offer_merge(failure: Failure) -> Failure {
    if failure.exit == Exit::Usage {
        failure.hint("to confirm, add --yes. To add only the lost writes, add --merge")
    } else {
        failure
    }
}

pub(crate) fn json(report: &RestoreReport) -> Json {
    let all = &report.keys;
    json!({
        "restored": all.restored, "same": all.same, "left_out": all.left_out,
        "dry_run": all.names.is_some(), "content_bytes": report.content_bytes, "lacks": report.lacks,
    })
}

pub(crate) fn tell(report: &RestoreReport) -> Result<(), Failure> {
    tell_lacks("not in this backup", &report.lacks);
    tell_left_out(&report.keys);
    if let Some(names) = &report.keys.names {
        let mut names = BTreeSet::from_iter(names).into_iter();
        return names.try_for_each(|key| output::line(output::one_line(key)));
    }
    let mut restored = output::counted(report.keys.restored, "key");
    if report.content_bytes > 0 {
        restored += &format!(
            " and {} of files",
            indicatif::DecimalBytes(report.content_bytes)
        );
    }
    output::line(format_args!(
        "Restored {restored}; unchanged: {}.",
        report.keys.same
    ))
}

/// Explains on standard error why the first keys were not restored.
pub(crate) fn tell_left_out(keys: &RestoredKeys) {
    for left in keys.left_out.iter().take(10) {
        let (key, why) = (output::one_line(&left.key), output::one_line(&left.why));
        output::note(format_args!("# not restored: {key}: {why}"));
    }
}
