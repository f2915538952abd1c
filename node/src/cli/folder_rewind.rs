//! `meshwork folder rewind`: returns a synced folder to its state at an earlier time.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Args;
use meshwork::internals::doors::answers::folders::{
    AppliedRewind, FolderRewind, RewindAction, RewoundFile, SyncState, UnrewoundFile,
};
use meshwork::internals::shell_word;
use serde_json::{Value, json};

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::exit::{Exit, Failure};
use super::history::moment;
use super::output::{self, counted, one_line};
use super::synced_folder;
use super::synced_path::{self, SyncedPath};
use super::{confirm, undelete};

#[derive(Debug, Args)]
#[command(after_help = "\
Lists the changes and asks first. Changed and deleted files get their earlier versions, and newer \
files are deleted, on all machines. The history keeps the present versions, so a second rewind \
undoes the first.

No file is deleted if the history has a gap since that time. After a failed restore, only renamed \
files that have their old name again lose the new one. The command names the files that stay, and ends with code 9.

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

type ShownPlan = FolderRewind<WithJson<RewoundFile>>;

/// The number of changes that a preview lists before its question.
const PREVIEWED_MAX: usize = 20;
/// The time for the folder to send its latest edits before the preview, and to show the result.
const SETTLES_WITHIN: Duration = Duration::from_secs(20);
/// The time for the node to examine all files, and the same to change them.
const PATIENCE: Duration = Duration::from_hours(1);

const HISTORY_UNCONFIRMED: &str = "a replica cannot confirm that its history is complete, because \
it is offline, is being backfilled, or runs a release before 0.5.0";

pub(super) fn run(door: &NodeClient, args: &RewindArgs) -> Result<(), Failure> {
    let place = synced_path::locate(door, &args.path)?;
    synced_folder::send_edits(door, &place.folder, Instant::now() + SETTLES_WITHIN)?;

    // The scan may have found deletions that wait for a confirmation. The mesh still has these files.
    let place = synced_path::locate(door, &args.path)?;
    let unconfirmed = place.folder.deleted.as_ref().map_or(0, |it| it.count);
    let unconfirmed = usize::try_from(unconfirmed).unwrap_or_default();

    let begun = SystemTime::now();
    let plan = plan(door, &place, args)?;
    let gaps = gaps_of(&plan, &place, args);
    let has_changes = !plan.files.is_empty() || unconfirmed > 0;
    if !has_changes && plan.kept.is_empty() && gaps.is_empty() {
        return tell_unchanged(args);
    }

    preview(&plan, &place, args)?;
    tell_earlier_versions(&plan, &place);
    tell_side_effects(&place, &gaps);
    if args.dry_run || !has_changes {
        return conclude(&plan.kept, &gaps, &place);
    }
    let count = plan.files.len() + unconfirmed;
    if !args.yes {
        let count = counted(count, "file");
        let reason = format!("this changes {count} on all machines");
        confirm::ask_first(format_args!("Change {count} on all machines?"), &reason)?;
    }

    let mut kept = apply(door, &place, &plan)?;
    if unconfirmed > 0 {
        undo_deletions(door, &place)?;
    }
    synced_folder::send_edits(door, &place.folder, Instant::now() + SETTLES_WITHIN)?;

    // A time in whole seconds would lie before the latest edits, so the way back has milliseconds.
    let before = humantime::format_rfc3339_millis(begun.max(UNIX_EPOCH));
    output::note(format_args!(
        "# changed {}. To undo this: meshwork folder rewind {} --to {before}",
        counted(count.saturating_sub(kept.len()), "file"),
        shell_word(&args.path)
    ));
    kept.extend(plan.kept);
    conclude(&kept, &gaps, &place)
}

/// Returns the reasons why a plan may lack changes.
fn gaps_of(plan: &ShownPlan, place: &SyncedPath, args: &RewindArgs) -> Vec<String> {
    let cause = match plan.complete_since_ms {
        Some(since_ms) if since_ms <= args.to => None,
        Some(since_ms) => Some(format!(
            "the history is complete only since {}",
            moment(since_ms)
        )),
        None => Some(HISTORY_UNCONFIRMED.to_owned()),
    };
    let mut gaps = Vec::from_iter(cause.map(|cause| {
        format!("{cause}. The rewind therefore deletes nothing, and may miss deleted files")
    }));

    if place.folder.old_files.is_some() {
        gaps.push("the old files in `meshwork folder status` wait for your decision".to_owned());
    }
    if place.folder.state == SyncState::Working && place.folder.left > 0 {
        let left = counted(place.folder.left, "file");
        gaps.push(format!(
            "the rewind may miss the {left} that the folder has yet to sync"
        ));
    }
    gaps
}

/// Names the files that stay, and fails unless the whole folder has its earlier state.
fn conclude(kept: &[UnrewoundFile], gaps: &[String], place: &SyncedPath) -> Result<(), Failure> {
    for file in kept {
        let (name, reason) = (name_of(&file.key.0, place), one_line(&file.reason));
        output::note(format_args!("# not rewound: {name}: {reason}"));
    }

    let message = match (kept.len(), gaps.first()) {
        (0, None) => return Ok(()),
        (0, Some(gap)) => gap.clone(),
        (count, _) => format!("the rewind leaves out {}", counted(count, "file")),
    };
    Err(Failure::new(Exit::Incomplete, message).hint(
        "repeat the command when all members are online and in sync. For lost versions, see \
         `meshwork folder trash` on each machine, or a backup",
    ))
}

fn tell_unchanged(args: &RewindArgs) -> Result<(), Failure> {
    let time = moment(args.to);
    if !synced_path::is_shown(&args.path) {
        let message = format!("{} exists neither now nor at {time}", args.path.display());
        return Err(Failure::new(Exit::NotFound, message).hint("check the path and the time"));
    }

    output::note(format_args!(
        "# no file was changed after {time}. Offline work counts by its own time, not by its arrival"
    ));
    Ok(())
}

/// Names the files that return to a version from before the chosen time.
fn tell_earlier_versions(plan: &ShownPlan, place: &SyncedPath) {
    for file in &plan.files {
        if let Some(replaced_ms) = file.replaced_ms {
            output::note(format_args!(
                "# {} returns to its version until {}: the history has thinned out the next ones",
                name_of(&file.key.0, place),
                moment(replaced_ms)
            ));
        }
    }
}

/// Names the results of a rewind that its list of changes does not show.
fn tell_side_effects(place: &SyncedPath, gaps: &[String]) {
    if let Some(deleted) = &place.folder.deleted {
        output::note(format_args!(
            "# this also fetches the {} whose deletion you have not confirmed",
            counted(deleted.count, "file")
        ));
    }
    for gap in gaps {
        output::note(format_args!("# {gap}"));
    }
}

/// Answers the question about deleted files, unless the rewind has made it obsolete.
fn undo_deletions(door: &NodeClient, place: &SyncedPath) -> Result<(), Failure> {
    let body = json!({"folder": place.folder.folder});
    let undone = door.post::<Value>("folders/undo", &body);

    let path = Path::new(&place.folder.folder);
    match undone {
        Err(failure) if synced_path::locate(door, path)?.folder.deleted.is_some() => Err(failure),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn plan(door: &NodeClient, place: &SyncedPath, args: &RewindArgs) -> Result<ShownPlan, Failure> {
    let path = ApiPath::from("folders/rewind")
        .with("folder", &place.folder.folder)
        .with("file", &place.name)
        .with("at_ms", args.to.to_string());
    let mut plan: ShownPlan = door.get(path.patient(PATIENCE))?;

    plan.files
        .retain(|it| !args.keep_new || it.action != RewindAction::Delete);
    Ok(plan)
}

fn preview(plan: &ShownPlan, place: &SyncedPath, args: &RewindArgs) -> Result<(), Failure> {
    let files = &plan.files;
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
            RewindAction::Resolve => "resolve",
        };
        output::line(format_args!("{action}  {}", name_of(&file.key.0, place)))?;
    }
    if let Some(more @ 1..) = files.len().checked_sub(shown) {
        output::line(format_args!("and {more} more, which --dry-run lists"))?;
    }

    if !plan.kept.is_empty() {
        let kept = counted(plan.kept.len(), "file");
        output::line(format_args!(
            "{kept} cannot be rewound, and will stay unchanged."
        ))?;
    }

    let count = |action| files.iter().filter(|it| it.action == action).count();
    output::line(format_args!(
        "Back to {}: {} to replace, {} to restore, {} to delete.",
        moment(args.to),
        count(RewindAction::Replace) + count(RewindAction::Resolve),
        count(RewindAction::Restore),
        count(RewindAction::Delete)
    ))
}

fn name_of(key: &[u8], place: &SyncedPath) -> String {
    let key = String::from_utf8_lossy(key);
    one_line(key.strip_prefix(&place.folder.target).unwrap_or(&key))
}

/// Lets the node carry out a plan, and returns the files whose change has failed or was skipped.
fn apply(
    door: &NodeClient,
    place: &SyncedPath,
    plan: &ShownPlan,
) -> Result<Vec<UnrewoundFile>, Failure> {
    let body = json!({"folder": place.folder.folder, "files": plan.files});
    let path = ApiPath::from("folders/rewind").patient(PATIENCE);

    let spinner = output::progress(None, "{spinner} rewinding, {elapsed}");
    spinner.enable_steady_tick(Duration::from_millis(200));
    let applied = door.post::<AppliedRewind>(path, &body);
    spinner.finish_and_clear();

    Ok(applied?.kept)
}
