//! `meshwork folder rewind`: returns a synced folder to its state at an earlier time.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Args;
use meshwork::internals::doors::answers::folders::{FolderRewind, RewindAction, RewoundFile};
use meshwork::internals::shell_word;
use meshwork_backup::RestoredKeys;
use meshwork_backup::internals::restore_each;
use meshwork_sync::Key;
use serde_json::{Value, json};
use ureq::http::Method;

use super::api_path::ApiPath;
use super::backup::restore::tell_left_out;
use super::client::{NodeClient, WithJson};
use super::exit::{Exit, Failure};
use super::history::moment;
use super::output::{self, counted, one_line};
use super::synced_folder::{self, SyncedPath};
use super::{confirm, key, undelete};

#[derive(Debug, Args)]
#[command(after_help = "\
Lists the changes and asks first. Changed and deleted files get their earlier versions, and newer \
files are deleted, on all machines. The history keeps the present versions, so a second rewind \
undoes the first.

Examples:
  meshwork folder rewind ~/Album --to 2h
  meshwork folder rewind ~/Album/2026 --to 2026-12-24T18:00:00Z --keep-new
  meshwork folder rewind ~/Album --to 10m --dry-run")]
pub(crate) struct RewindArgs {
    /// The synced folder, or a folder or file in it
    #[arg(value_name = "FOLDER")]
    path: PathBuf,
    /// A time such as 2026-12-24T18:00:00Z, or this long ago, such as 2h
    #[arg(long, alias = "at", value_parser = undelete::past, value_name = "TIME", allow_hyphen_values = true)]
    to: u64,
    /// Keep the files that were created or renamed since
    #[arg(long)]
    keep_new: bool,
    /// Only list all changes
    #[arg(long)]
    dry_run: bool,
    /// Change the files without asking for confirmation
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
    /// Print one JSON object per change
    #[arg(long)]
    json: bool,
}

/// The number of changes that a preview lists before its question.
const PREVIEWED_MAX: usize = 20;
/// The time for the folder to send its latest edits before the preview, and to show the result.
const SETTLES_WITHIN: Duration = Duration::from_secs(20);
/// The time for the node to examine all files.
const PATIENCE: Duration = Duration::from_hours(1);

pub(super) fn run(door: &NodeClient, args: &RewindArgs) -> Result<(), Failure> {
    let place = synced_folder::locate(door, &args.path)?;
    synced_folder::send_edits(door, &place, Instant::now() + SETTLES_WITHIN)?;

    // The scan may have found deletions that wait for a confirmation. The mesh still has these files.
    let place = synced_folder::locate(door, &args.path)?;
    let unconfirmed = place.folder.deleted.as_ref().map_or(0, |it| it.count);
    let unconfirmed = usize::try_from(unconfirmed).unwrap_or_default();

    let begun = SystemTime::now();
    let files = changes(door, &place, args)?;
    if files.is_empty() && unconfirmed == 0 {
        return tell_unchanged(args);
    }

    preview(&files, &place, args)?;
    tell_side_effects(&files, &place);
    if args.dry_run {
        return Ok(());
    }
    if !args.yes {
        let count = counted(files.len() + unconfirmed, "file");
        let reason = format!("this changes {count} on all machines");
        confirm::ask_first(format_args!("Change {count} on all machines?"), &reason)?;
    }

    let done = apply(door, &files)?;
    if unconfirmed > 0 {
        undo_deletions(door, &place)?;
    }
    synced_folder::send_edits(door, &place, Instant::now() + SETTLES_WITHIN)?;

    // A time in whole seconds would lie before the latest edits, so the way back has milliseconds.
    let before = humantime::format_rfc3339_millis(begun.max(UNIX_EPOCH));
    output::note(format_args!(
        "# changed {}. To undo this: meshwork folder rewind {} --to {before}",
        counted(done.restored + unconfirmed, "file"),
        shell_word(&args.path)
    ));
    Ok(done.check()?)
}

fn tell_unchanged(args: &RewindArgs) -> Result<(), Failure> {
    let time = moment(args.to);
    if !synced_folder::is_shown(&args.path) {
        let message = format!("{} exists neither now nor at {time}", args.path.display());
        return Err(Failure::new(Exit::NotFound, message).hint("check the path and the time"));
    }

    output::note(format_args!(
        "# no file was changed after {time}. Offline work counts by its own time, not by its arrival"
    ));
    Ok(())
}

/// Names the results of a rewind that its list of changes does not show.
fn tell_side_effects(files: &[WithJson<RewoundFile>], place: &SyncedPath) {
    if let Some(deleted) = &place.folder.deleted {
        output::note(format_args!(
            "# this also fetches the {} whose deletion you have not confirmed",
            counted(deleted.count, "file")
        ));
    }
    if !place.name.is_empty() && files.iter().any(|it| it.action == RewindAction::Delete) {
        output::note(format_args!(
            "# a file that was moved here counts as new. To return it to its old name, rewind {}",
            shell_word(&place.folder.folder)
        ));
    }
}

/// Answers the question about deleted files, unless the rewind has made it obsolete.
fn undo_deletions(door: &NodeClient, place: &SyncedPath) -> Result<(), Failure> {
    let body = json!({"folder": place.folder.folder});
    let undone = door.post::<Value>("folders/undo", &body);

    let path = Path::new(&place.folder.folder);
    match undone {
        Err(failure) if synced_folder::locate(door, path)?.folder.deleted.is_some() => Err(failure),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn changes(
    door: &NodeClient,
    place: &SyncedPath,
    args: &RewindArgs,
) -> Result<Vec<WithJson<RewoundFile>>, Failure> {
    let path = ApiPath::from("folders/rewind")
        .with("folder", &place.folder.folder)
        .with("file", &place.name)
        .with("at_ms", args.to.to_string());
    let FolderRewind::<WithJson<RewoundFile>> { mut files } = door.get(path.patient(PATIENCE))?;

    files.retain(|it| !args.keep_new || it.action != RewindAction::Delete);
    Ok(files)
}

fn preview(
    files: &[WithJson<RewoundFile>],
    place: &SyncedPath,
    args: &RewindArgs,
) -> Result<(), Failure> {
    if args.json {
        return files.iter().try_for_each(output::json);
    }

    let shown = if args.dry_run {
        files.len()
    } else {
        PREVIEWED_MAX
    };
    for file in files.iter().take(shown) {
        let action = match file.action {
            RewindAction::Replace => "replace",
            RewindAction::Restore => "restore",
            RewindAction::Delete => "delete ",
        };
        let key = String::from_utf8_lossy(&file.key.0);
        let name = key.strip_prefix(&place.folder.target).unwrap_or(&key);
        output::line(format_args!("{action}  {}", one_line(name)))?;
    }
    if let Some(more @ 1..) = files.len().checked_sub(shown) {
        output::line(format_args!("and {more} more, which --dry-run lists"))?;
    }

    let count = |action| files.iter().filter(|it| it.action == action).count();
    output::line(format_args!(
        "Back to {}: {} to replace, {} to restore, {} to delete.",
        moment(args.to),
        count(RewindAction::Replace),
        count(RewindAction::Restore),
        count(RewindAction::Delete)
    ))
}

fn apply(door: &NodeClient, files: &[WithJson<RewoundFile>]) -> Result<RestoredKeys, Failure> {
    let changes = files.iter().filter_map(|file| {
        let key = key::of_bytes(&file.key)?;
        Some((key, file.version.as_deref()))
    });
    let mut changes: Vec<(Key, Option<&str>)> = changes.collect();
    // The other folders move a renamed file if its old name returns before the new one goes.
    changes.sort_by_key(|(_, version)| version.is_none());

    let template = "{bar:30} {pos} of {len} files, {eta} left";
    let bar = output::progress(Some(changes.len() as u64), template);
    let mut done = RestoredKeys::default();
    let ended = restore_each(
        &mut done,
        &changes,
        |(key, _)| key,
        |(key, version)| {
            let changed = change(door, key, *version);
            bar.inc(1);
            Ok(changed?)
        },
    );
    bar.finish_and_clear();

    tell_left_out(&done);
    ended?;
    Ok(done)
}

/// Restores a version of a file, or deletes the file without one. Returns whether it has changed.
fn change(door: &NodeClient, key: &Key, version: Option<&str>) -> Result<bool, Failure> {
    let Some(version) = version else {
        return match door.send::<Value>(Method::DELETE, ApiPath::of("files", key), b"") {
            Err(failure) if failure.exit == Exit::NotFound => Ok(false),
            deleted => deleted.map(|_| true),
        };
    };

    let path = ApiPath::of("undelete", key).with("version", version);
    door.send::<Value>(Method::POST, path.with("replace", "1"), b"")?;
    Ok(true)
}
