//! `meshwork folder`: folders that stay in sync with files in the mesh.

use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use meshwork::ByteSize;
use meshwork::internals::doors::answers::files::FilesPage;
use meshwork::internals::doors::answers::folders::{
    FolderStatus, OldFiles, SyncState, SyncedFolderList,
};
use meshwork_folder::IGNORE_FILE;
use serde_json::{Value, json};

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::exit::{Exit, Failure};
use super::folder_rewind::{self, RewindArgs};
use super::folder_trash::{self, RestoreFilesArgs, TrashArgs};
use super::output::{self, counted, one_line};
use super::synced_path::{SyncedPath, absolute, is_shown, locate_among, resolved, text};
use super::{progress, span};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Changes go both ways, also after a time without a network. The node syncs the folder as long as it \
runs, and again after a restart.

Examples:
  meshwork folder sync ~/Album photos/
  meshwork folder sync ~/Album photos/ --on-demand --quota 20G
  meshwork folder status ~/Album
  meshwork folder ls
  meshwork folder pause ~/Album       before you unmount its disk
  meshwork folder resume ~/Album
  meshwork folder stop ~/Album        the files stay
  meshwork folder confirm ~/Album     apply missing or old files to all machines
  meshwork folder undo ~/Album        or return to the files of the mesh
  meshwork folder resolve ~/Album/letter.txt
  meshwork folder fetch ~/Album/holiday.mp4
  meshwork folder free ~/Album/holiday.mp4
  meshwork folder trash ~/Album
  meshwork folder restore ~/Album/holiday.mp4
  meshwork folder rewind ~/Album --to 2h")]
pub(crate) enum FolderCommand {
    /// Keep a folder in sync with files in the mesh
    Sync(FolderSyncArgs),
    /// Show the state of a folder, and the files that are not in sync
    Status(FolderStatusArgs),
    /// List the synced folders
    #[command(visible_alias = "list")]
    Ls(FolderLsArgs),
    /// Pause the sync of a folder
    Pause(FolderArgs),
    /// Continue the sync of a folder, and repeat failed steps at once
    Resume(FolderArgs),
    /// End the sync of a folder: its files stay here and in the mesh
    Stop(FolderArgs),
    /// Apply the deletions or old files that the status asks about to all machines
    Confirm(FolderArgs),
    /// Return to the files of the mesh instead
    Undo(FolderArgs),
    /// Keep this version of a file, and delete the versions beside it
    Resolve(FolderFilesArgs),
    /// Get the content of placeholders
    Fetch(FolderFilesArgs),
    /// Free the space of files: placeholders stay
    Free(FolderFilesArgs),
    /// List the files that the sync has replaced or deleted here
    Trash(TrashArgs),
    /// Bring files back from the trash
    Restore(RestoreFilesArgs),
    /// Return a folder to its state at an earlier time, on all machines
    Rewind(RewindArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Files that exist on one side are copied to the other. If both sides have a file with the same name \
and different content, the folder shows both versions.

With --on-demand, files of more than 64 KiB from other machines become placeholders. Their names \
end with .meshwork. `meshwork folder fetch`, or removing this ending, gets the content.

Examples:
  meshwork folder sync ~/Album photos/
  meshwork folder sync ~/Album photos/2026 --wait 10m
  meshwork folder sync ~/Album photos/ --on-demand --quota 20G")]
pub(crate) struct FolderSyncArgs {
    /// The folder; its last part is created if it does not exist
    #[arg(value_name = "FOLDER")]
    path: PathBuf,
    /// The files in the mesh: a namespace such as photos/, or a folder in it such as photos/2026
    target: String,
    /// Let files from other machines become placeholders, until you need their content
    #[arg(long)]
    on_demand: bool,
    /// The space for files with content; those unused for longest become placeholders
    #[arg(long, requires = "on_demand", value_name = "SIZE")]
    quota: Option<ByteSize>,
    /// Leave all other subfolders out on this machine, or all with `.`; can be repeated
    #[arg(long, value_name = "SUBFOLDER")]
    only: Vec<String>,
    /// Leave this subfolder out on this machine; its files stay in the mesh; can be repeated
    #[arg(long, value_name = "SUBFOLDER")]
    without: Vec<String>,
    #[command(flatten)]
    patience: SyncPatience,
}

#[derive(Clone, Copy, Debug, Args)]
struct SyncPatience {
    /// Wait up to this long until the folder is in sync, such as 10m
    #[arg(long, value_parser = span::parse, value_name = "TIME", allow_hyphen_values = true)]
    wait: Option<Duration>,
}

#[derive(Debug, Args)]
pub(crate) struct FolderArgs {
    /// The synced folder
    #[arg(value_name = "FOLDER")]
    path: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct FolderStatusArgs {
    /// The synced folder; without it, show all
    #[arg(value_name = "FOLDER")]
    path: Option<PathBuf>,
    #[command(flatten)]
    patience: SyncPatience,
    /// Print one JSON object per folder
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct FolderLsArgs {
    /// Print one JSON object per folder
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct FolderFilesArgs {
    /// Files; `fetch` and `free` also take folders
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    patience: SyncPatience,
}

const RESTORE_NOTICED: &str = "a backup was restored here: its outdated files are in the trash";
const RESTORE_ADVICE: &str = "to go back on all machines, run `meshwork folder rewind`, or copy the files back without .meshwork";

/// The interval at which a state is asked for.
const LOOK_EVERY: Duration = Duration::from_millis(200);

pub(crate) fn run(folder: &Path, command: &FolderCommand) -> Result<(), Failure> {
    match command {
        FolderCommand::Trash(args) => folder_trash::show(args),
        FolderCommand::Restore(args) => folder_trash::restore(args),
        FolderCommand::Rewind(args) => folder_rewind::run(&NodeClient::open(folder)?, args),
        FolderCommand::Sync(args) => sync(&NodeClient::open(folder)?, args),
        FolderCommand::Status(args) => status(&NodeClient::open(folder)?, args),
        FolderCommand::Ls(args) => list(&NodeClient::open(folder)?, args),
        FolderCommand::Pause(args) => change(folder, args, "pause"),
        FolderCommand::Resume(args) => change(folder, args, "resume"),
        FolderCommand::Stop(args) => change(folder, args, "stop"),
        FolderCommand::Confirm(args) => change(folder, args, "confirm"),
        FolderCommand::Undo(args) => change(folder, args, "undo"),
        FolderCommand::Resolve(args) => show(&NodeClient::open(folder)?, args, "resolve"),
        FolderCommand::Fetch(args) => show(&NodeClient::open(folder)?, args, "fetch"),
        FolderCommand::Free(args) => show(&NodeClient::open(folder)?, args, "free"),
    }
}

fn sync(door: &NodeClient, args: &FolderSyncArgs) -> Result<(), Failure> {
    let path = absolute(&args.path)?;
    let new = json!({
        "folder": text(&path)?,
        "target": args.target,
        "on_demand": args.on_demand,
        "quota_bytes": args.quota.map(|ByteSize(bytes)| bytes),
        "only": args.only,
        "without": args.without,
    });
    let before = folders(door)?;
    let synced: FolderStatus = door.post("folders", &new)?;
    if let Some(before) = before.iter().find(|it| it.folder == synced.folder) {
        warn_of_ended_options(before, &synced);
    }
    warn_of_unknown_choices(door, &synced);

    match args.patience.wait {
        Some(wait) => wait_for(door, &synced.folder, wait),
        None => {
            output::person(format_args!(
                "the node syncs this folder in the background: see `meshwork folder status`"
            ));
            Ok(())
        }
    }
}

/// Each `folder sync` states all options, which a user who adds one may not expect.
fn warn_of_ended_options(before: &FolderStatus, now: &FolderStatus) {
    let lacks = |old: &[String], new: &[String]| old.iter().any(|it| !new.contains(it));
    let ended = [
        ("--on-demand", before.on_demand && !now.on_demand),
        ("--only", !before.only.is_empty() && now.only.is_empty()),
        ("--without", lacks(&before.without, &now.without)),
    ];

    for (option, _) in ended.iter().filter(|it| it.1) {
        output::note(format_args!(
            "# the earlier {option} has ended, so further files arrive: to keep it, repeat the command with it"
        ));
    }
}

/// Warns of subfolders that may be mistyped or renamed. A user may also choose one before it exists.
fn warn_of_unknown_choices(door: &NodeClient, folder: &FolderStatus) {
    for subfolder in folder.only.iter().chain(&folder.without) {
        warn_if_unknown(door, folder, subfolder);
    }
}

fn warn_if_unknown(door: &NodeClient, folder: &FolderStatus, subfolder: &str) {
    let name = subfolder.trim_start_matches("./").trim_end_matches('/');
    let prefix = format!("{}{name}/", folder.target);
    let first = ApiPath::from("files")
        .with("prefix", prefix.as_bytes())
        .with("limit", "1");
    let lacks_files = door
        .get(first)
        .is_ok_and(|it: FilesPage| it.files.is_empty() && !it.stale);

    if lacks_files && !Path::new(&folder.folder).join(name).is_dir() {
        output::note(format_args!(
            "# there is no subfolder {name} in {}: if it has another name, repeat `meshwork folder sync` with that",
            folder.target
        ));
    }
}

fn change(folder: &Path, args: &FolderArgs, change: &str) -> Result<(), Failure> {
    let path = absolute(&args.path)?;
    let body = json!({"folder": text(&path)?});
    let door = NodeClient::open(folder)?;
    door.post::<Value>(format!("folders/{change}"), &body)?;
    Ok(())
}

/// Applies a change to some files.
fn show(door: &NodeClient, args: &FolderFilesArgs, change: &str) -> Result<(), Failure> {
    let SyncedFolderList { folders } = door.get("folders")?;
    let mut changed = Vec::new();
    for file in &args.files {
        let SyncedPath { folder, name } = locate_among(&folders, file)?;
        let folder = folder.folder;
        let file = Path::new(&folder).join(&name);
        if !is_shown(&file) {
            let message = format!("there is no file {}", file.display());
            return Err(Failure::new(Exit::NotFound, message));
        }
        let body = json!({"folder": folder, "files": [name]});
        door.post::<Value>(format!("folders/{change}"), &body)?;
        if !changed.contains(&folder) {
            changed.push(folder);
        }
    }
    match args.patience.wait {
        Some(wait) => changed
            .iter()
            .try_for_each(|folder| wait_for(door, folder, wait)),
        None => Ok(()),
    }
}

/// Scans a folder, and waits until it agrees with its node, or until a time.
pub(super) fn send_edits(
    door: &NodeClient,
    folder: &FolderStatus,
    until: Instant,
) -> Result<(), Failure> {
    scan(door, folder)?;
    let is_working =
        |it: &FolderStatus| it.folder == folder.folder && it.state == SyncState::Working;
    while Instant::now() < until && folders(door)?.iter().any(|it| is_working(it)) {
        sleep(LOOK_EVERY);
    }
    Ok(())
}

fn list(door: &NodeClient, args: &FolderLsArgs) -> Result<(), Failure> {
    for folder in folders(door)? {
        match args.json {
            true => output::json(&folder)?,
            false => output::line(summary(&folder))?,
        }
    }
    Ok(())
}

fn status(door: &NodeClient, args: &FolderStatusArgs) -> Result<(), Failure> {
    let path = args.path.as_deref().map(absolute).transpose()?;
    let path = path.map(|path| resolved(&path));
    let mut folders = folders(door)?;
    if let Some(path) = &path {
        folders.retain(|folder| Path::new(&folder.folder) == path);
        if folders.is_empty() {
            let message = format!("{} is not a synced folder", path.display());
            return Err(Failure::new(Exit::NotFound, message).hint("see `meshwork folder ls`"));
        }
    }
    for folder in &folders {
        warn_of_unknown_choices(door, folder);
    }

    if let Some(wait) = args.patience.wait {
        for folder in &folders {
            scan(door, folder)?;
            wait_for(door, &folder.folder, wait)?;
        }
        return Ok(());
    }
    for folder in folders {
        if args.json {
            output::json(&folder)?;
            continue;
        }
        output::line(summary(&folder))?;
        details(&folder).iter().try_for_each(output::line)?;
    }
    Ok(())
}

fn scan(door: &NodeClient, folder: &FolderStatus) -> Result<(), Failure> {
    // A node of an earlier release has no such request, and reports no interval.
    if folder.scan_seconds > 0 {
        door.post::<Value>("folders/scan", &json!({"folder": folder.folder}))?;
    }
    Ok(())
}

/// Scans the folders with files under a prefix, and waits until they are in sync, because an edit
/// becomes a write only then. Returns the summary of a folder that is still busy at `until`.
pub(super) fn settle(
    door: &NodeClient,
    prefix: &str,
    until: Instant,
) -> Result<Option<String>, Failure> {
    let overlaps = |target: &str| target.starts_with(prefix) || prefix.starts_with(target);
    let concerned = || {
        let all = match folders(door) {
            // The first releases have no folders.
            Err(failure) if failure.code.as_deref() == Some("no_such_route") => Vec::new(),
            all => all?,
        };
        Ok::<_, Failure>(all.into_iter().filter(|it| overlaps(&it.target)))
    };
    for folder in concerned()? {
        match folder.state {
            SyncState::Asking | SyncState::Paused | SyncState::Failed => {
                output::note(format_args!("# not included: {}", summary(&folder)));
            }
            SyncState::Synced | SyncState::Working | SyncState::Waiting => scan(door, &folder)?,
        }
    }
    let mut line = None;
    loop {
        let all = Vec::from_iter(concerned()?);
        let busy = all
            .iter()
            .find(|it| matches!(it.state, SyncState::Working | SyncState::Waiting));
        let Some(folder) = busy.filter(|_| Instant::now() < until) else {
            for folder in all
                .iter()
                .filter(|it| it.state == SyncState::Synced && it.problem_count > 0)
            {
                output::note(format_args!("# not included: {}", summary(folder)));
            }
            return Ok(busy.map(|folder| summary(folder)));
        };
        let line = line.get_or_insert_with(|| progress::of_bytes(0));
        line.set_message(summary(folder));
        progress::set_left(line, folder.left_bytes + folder.undelivered_bytes);
        sleep(LOOK_EVERY);
    }
}

/// Sends the edits of all folders to their node. Describes a folder that still has unsent files at a time.
pub(super) fn find_unsent(door: &NodeClient, until: Instant) -> Result<Option<String>, Failure> {
    for folder in folders(door)?
        .iter()
        .filter(|it| it.state != SyncState::Paused)
    {
        send_edits(door, folder, until)?;
    }

    let is_sent = |it: &FolderStatus| {
        matches!(it.state, SyncState::Synced | SyncState::Waiting) && it.problem_count == 0
    };
    Ok(folders(door)?
        .iter()
        .find(|it| !is_sent(it))
        .map(|it| summary(it)))
}

fn folders(door: &NodeClient) -> Result<Vec<WithJson<FolderStatus>>, Failure> {
    let mut answer: Value = door.get("folders")?;
    let folders = answer.get_mut("folders").map(Value::take);
    Ok(serde_json::from_value(folders.unwrap_or_default())?)
}

/// Describes a folder in one line.
fn summary(folder: &FolderStatus) -> String {
    let state = match folder.state {
        SyncState::Synced => match folder.problem_count {
            0 if folder.conflicts.is_empty() => "in sync".to_owned(),
            0 => "in sync, with conflicts".to_owned(),
            count => format!("{} not in sync", counted(count, "file")),
        },
        SyncState::Working if folder.left == 0 => "looks for changes".to_owned(),
        SyncState::Working => {
            let left = counted(folder.left, "file");
            format!("{left} left, {}", HumanBytes(folder.left_bytes))
        }
        SyncState::Waiting if folder.undelivered => awaited(folder),
        SyncState::Waiting if folder.problem.is_some() => "waits for its disk".to_owned(),
        SyncState::Waiting => "waits for other members".to_owned(),
        SyncState::Asking if folder.old_files.is_some() => "asks about old files".to_owned(),
        SyncState::Asking => "asks about deleted files".to_owned(),
        SyncState::Paused => "paused".to_owned(),
        SyncState::Failed => "not synced".to_owned(),
    };
    let path = one_line(&folder.folder);
    format!("{path}  {}  {state}", one_line(&folder.target))
}

/// Names the machines that a folder waits for, and the bytes that they lack.
fn awaited(folder: &FolderStatus) -> String {
    let machines = match folder.waits_for.as_slice() {
        [] => "another machine".to_owned(),
        names => one_line(&names.join(", ")),
    };
    match folder.undelivered_bytes {
        0 => format!("waits to exchange changes with {machines}"),
        bytes => format!("waits to send {} to {machines}", HumanBytes(bytes)),
    }
}

/// Names the losses that the files survive, on a node without room for a second copy of them.
fn protection(folder: &FolderStatus) -> String {
    let survival = match folder.state == SyncState::Synced {
        true => "Files that other members have survive the loss of this machine",
        false => "Until another member has a file, it survives no loss of this disk",
    };
    format!(
        "the node has no room for a second copy of new files. {survival}. A version can be restored only if another member has fetched it before the next change"
    )
}

/// Returns the further lines about a folder.
fn details(folder: &FolderStatus) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(problem) = &folder.problem {
        lines.push(format!("  {problem}"));
        return lines;
    }
    let size = HumanBytes(folder.bytes);
    let mut files = format!("  {}, {size}", counted(folder.files, "file"));
    if folder.on_demand {
        files += &format!(", {}", counted(folder.placeholders, "placeholder"));
    }
    if let Some(quota_bytes) = folder.quota_bytes {
        files += &format!(", quota {}", HumanBytes(quota_bytes));
    }
    for (word, subfolders) in [("only", &folder.only), ("without", &folder.without)] {
        if !subfolders.is_empty() {
            files += &format!("; {word} {}", output::one_line(&subfolders.join(", ")));
        }
    }
    lines.push(files);
    if !folder.watched && folder.scan_seconds > 0 {
        let seconds = folder.scan_seconds;
        lines.push(format!(
            "  the system does not report all changes here: the node polls every {seconds} s"
        ));
    }
    if folder.without_copies && folder.files > 0 {
        lines.push(format!("  {}", protection(folder)));
    }
    if folder.restored {
        lines.push(format!("  {RESTORE_NOTICED}"));
        lines.push(format!("  {RESTORE_ADVICE}"));
    }
    lines.extend(folder.old_files.iter().flat_map(question_about));
    if let Some(deleted) = &folder.deleted {
        lines.push(format!(
            "  {} of {} are missing here, such as {}",
            deleted.count,
            counted(deleted.of, "file"),
            one_line(deleted.files.first().map_or("", String::as_str))
        ));
        lines.push("  to delete them everywhere: `meshwork folder confirm`".to_owned());
        lines.push("  to bring them back: `meshwork folder undo`".to_owned());
    }
    let conflicts = folder.conflicts.iter();
    lines.extend(conflicts.map(|file| format!("  several versions: {}", one_line(file))));
    if !folder.conflicts.is_empty() {
        lines.push("  to keep one version: `meshwork folder resolve FILE`".to_owned());
    }
    if folder
        .conflicts
        .iter()
        .any(|file| file.rsplit('/').next() == Some(IGNORE_FILE))
    {
        lines.push(format!(
            "  first copy all patterns into {IGNORE_FILE}, or their files will be uploaded"
        ));
    }
    let problems = folder.problems.iter();
    lines.extend(problems.map(|problem| {
        let (file, reason) = (one_line(&problem.file), one_line(&problem.reason));
        format!("  not in sync: {file}: {reason}")
    }));
    let shown = folder.problems.len() as u64;
    if folder.problem_count > shown {
        let others = folder.problem_count - shown;
        lines.push(format!("  and {others} more are not in sync"));
    }
    lines
}

/// Describes old files, and both answers.
fn question_about(old: &OldFiles) -> Vec<String> {
    let mut lines = Vec::new();
    for (count, paths, label) in [
        (old.count, &old.files, "old, and only on this machine"),
        (old.missing_count, &old.missing, "missing here"),
    ] {
        lines.extend(
            paths
                .iter()
                .map(|path| format!("  {label}: {}", one_line(path))),
        );
        if let more @ 1.. = count.saturating_sub(paths.len() as u64) {
            lines.push(format!("  {label}: {more} more"));
        }
    }

    let (files, missing) = (counted(old.count, "old file"), old.missing_count);
    lines.push(format!(
        "  to send {files} to all machines, and delete {missing} there: `meshwork folder confirm`"
    ));
    lines.push(format!(
        "  to move {files} to the trash, and follow the mesh: `meshwork folder undo`"
    ));
    lines
}

/// Waits until a folder is in sync.
fn wait_for(door: &NodeClient, path: &str, wait: Duration) -> Result<(), Failure> {
    let (until, line) = (Instant::now() + wait, progress::of_bytes(0));
    loop {
        let folders = folders(door)?;
        let Some(folder) = folders.iter().find(|folder| folder.folder == path) else {
            let message = format!("{path} is not synced any more");
            return Err(Failure::new(Exit::NotFound, message));
        };
        if folder.state == SyncState::Synced {
            line.finish_and_clear();
            if folder.restored {
                output::note(format_args!("# {RESTORE_NOTICED}\n# {RESTORE_ADVICE}"));
            }
            return match folder.problem_count {
                0 => {
                    output::person(summary(folder));
                    Ok(())
                }
                count => {
                    let message = format!("{path} has {} not in sync", counted(count, "file"));
                    Err(Failure::new(Exit::Incomplete, message)
                        .hint("see `meshwork folder status`"))
                }
            };
        }
        let is_over = matches!(
            folder.state,
            SyncState::Asking | SyncState::Paused | SyncState::Failed
        );
        if is_over || Instant::now() >= until {
            let details = folder.problem.clone();
            let message = details.unwrap_or_else(|| summary(folder));
            return Err(Failure::new(Exit::Unavailable, message).hint(advice_after_wait(folder)));
        }
        line.set_message(summary(folder));
        progress::set_left(&line, folder.left_bytes + folder.undelivered_bytes);
        sleep(LOOK_EVERY);
    }
}

/// Returns the next step after a failed wait. Members publish only whether they are full, so a
/// server with too little room for one large file looks like a slow one.
fn advice_after_wait(folder: &FolderStatus) -> &'static str {
    let is_connected = |name: &String| !name.ends_with("(offline)");
    let is_delivering = folder.undelivered_bytes > 0 && folder.waits_for.iter().any(is_connected);

    match folder.state {
        SyncState::Paused => "continue the sync with `meshwork folder resume`",
        SyncState::Waiting | SyncState::Working if is_delivering => {
            "the sync continues in the background. If it makes no progress, check the free room of the server in `meshwork status`. Raise its `room`, or delete files"
        }
        SyncState::Asking | SyncState::Failed => "see `meshwork folder status`",
        SyncState::Synced | SyncState::Working | SyncState::Waiting => {
            "the sync continues in the background: see `meshwork folder status`"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_is_described_by_its_state_and_problems() {
        let folder: FolderStatus = serde_json::from_value(json!({
            "folder": "/home/ann/Album", "target": "photos/", "state": "asking",
            "files": 10, "bytes": 2_048, "placeholders": 1, "left": 0, "left_bytes": 0,
            "on_demand": true, "watched": true, "conflicts": ["a\n.jpg"],
            "deleted": {"count": 7, "of": 12, "files": ["b.jpg"]},
            "problems": [{"file": "c", "reason": "a link"}], "problem_count": 3,
        }))
        .unwrap();
        assert_eq!(
            summary(&folder),
            "/home/ann/Album  photos/  asks about deleted files"
        );
        let mut idle = folder.clone();
        idle.state = SyncState::Synced;
        assert!(summary(&idle).ends_with("  3 files not in sync"));
        idle.state = SyncState::Working;
        assert!(summary(&idle).ends_with("  looks for changes"));
        let details = details(&folder);
        assert_eq!(details[0], "  10 files, 2.00 KiB, 1 placeholder");
        assert_eq!(
            details[1],
            "  7 of 12 files are missing here, such as b.jpg"
        );
        assert_eq!(
            details[4..],
            [
                "  several versions: a\\n.jpg",
                "  to keep one version: `meshwork folder resolve FILE`",
                "  not in sync: c: a link",
                "  and 2 more are not in sync"
            ]
        );
    }

    #[test]
    fn only_a_folder_that_waits_for_a_connected_server_suggests_more_room() {
        let advice = |state: &str, server: &str| {
            let folder = json!({
                "folder": "/home/ann/Album", "target": "photos/", "state": state,
                "files": 1, "bytes": 9, "placeholders": 0, "left": 0, "left_bytes": 0,
                "on_demand": false, "watched": true, "conflicts": [], "problems": [],
                "problem_count": 0, "undelivered_bytes": 9, "waits_for": [server],
            });
            advice_after_wait(&serde_json::from_value(folder).unwrap())
        };

        assert!(advice("waiting", "cloud").contains("`room`"));
        assert!(!advice("waiting", "cloud (offline)").contains("`room`"));
        assert!(advice("paused", "cloud").ends_with("`meshwork folder resume`"));
        assert!(!advice("failed", "cloud").contains("continues"));
    }
}
