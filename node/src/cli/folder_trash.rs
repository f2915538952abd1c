//! `meshwork folder trash` and `restore`: files that the sync has replaced or deleted.
//!
//! The trash is a part of the synced folder, so these commands need no running node.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::HumanBytes;
use meshwork::internals::{FolderTrash, TrashedFile};
use serde_json::json;

use super::confirm::{self, PlannedLoss};
use super::exit::{Exit, Failure};
use super::output::{self, counted, one_line};
use super::synced_path::absolute;

#[derive(Debug, Args)]
#[command(after_help = "\
The sync moves each file that it replaces or deletes to the trash of the folder, and deletes it \
there after 30 days.

Examples:
  meshwork folder trash ~/Album
  meshwork folder trash ~/Album/2026 --json
  meshwork folder trash ~/Album --empty")]
pub(crate) struct TrashArgs {
    /// The synced folder, or a folder in it
    #[arg(value_name = "FOLDER")]
    path: PathBuf,
    /// Delete everything in the trash of the synced folder now
    #[arg(long)]
    empty: bool,
    /// Empty the trash without asking for confirmation
    #[arg(long, short, requires = "empty")]
    yes: bool,
    /// Print one JSON object per file
    #[arg(long, conflicts_with = "empty")]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Of several files with the same name, the latest is restored. A file that exists now is never \
replaced: rename it first.

Examples:
  meshwork folder restore ~/Album/holiday.mp4
  meshwork folder restore ~/Album/2026 --day 2026-12-23")]
pub(crate) struct RestoreFilesArgs {
    /// Files, or folders with all files below them, by the paths that they had
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Restore what was replaced or deleted on this day
    #[arg(long, value_name = "YYYY-MM-DD")]
    day: Option<String>,
}

pub(super) fn show(args: &TrashArgs) -> Result<(), Failure> {
    let (trash, rest) = trash_of(&args.path)?;
    if args.empty {
        if !rest.as_os_str().is_empty() {
            let message = "--empty deletes the whole trash, also the files outside of this path";
            return Err(Failure::new(Exit::Usage, message).hint("name the synced folder itself"));
        }
        confirm::accept_loss(args.yes.into(), || Ok(planned_loss(&trash.list()?)))?;
        return Ok(trash.empty()?);
    }

    let files = trash.list()?;
    for file in files.iter().filter(|file| file.path.starts_with(&rest)) {
        let path = file.path.to_string_lossy();
        if args.json {
            output::json(&json!({"file": path, "day": file.day, "bytes": file.bytes}))?;
            continue;
        }
        let size = HumanBytes(file.bytes).to_string();
        output::line(format_args!(
            "{}  {size:>10}  {}",
            file.day,
            one_line(&path)
        ))?;
    }
    Ok(())
}

fn planned_loss(files: &[TrashedFile]) -> Option<PlannedLoss> {
    let count = counted(files.len(), "file");
    let size = HumanBytes(files.iter().map(|it| it.bytes).sum());
    let describe = |it: &TrashedFile| format!("{}  {}", it.day, it.path.display());

    (!files.is_empty()).then(|| PlannedLoss {
        effect: format!("delete {count} ({size}) from the trash for good"),
        items: files.iter().map(describe).collect(),
    })
}

pub(super) fn restore(args: &RestoreFilesArgs) -> Result<(), Failure> {
    let mut taken = Vec::new();
    for path in &args.files {
        let (trash, rest) = trash_of(path)?;
        let mut files = trash.list()?;
        files.retain(|file| {
            let is_day = args.day.as_ref().is_none_or(|day| *day == file.day);
            is_day && file.path.starts_with(&rest)
        });
        // The latest file with each path comes first.
        files.dedup_by(|later, first| later.path == first.path);
        if files.is_empty() {
            let message = format!("{} is not in the trash", path.display());
            return Err(Failure::new(Exit::NotFound, message).hint(
                "see `meshwork folder trash`; `meshwork folder rewind` undoes your own deletions",
            ));
        }
        // A name may have been a file and a folder. The later of them returns.
        files.sort_by(|a, b| b.order().cmp(&a.order()));
        for file in files {
            if !restore_file(&trash, &file)? {
                taken.push(file.path);
            }
        }
    }
    let Some(first) = taken.first() else {
        return Ok(());
    };
    let message = match taken.len() {
        1 => format!("there is another file {} now", first.display()),
        count => format!(
            "{} exist now and were not restored, such as {}",
            counted(count, "file"),
            first.display()
        ),
    };
    Err(Failure::new(Exit::Refused, message).hint("rename it, and restore again"))
}

/// Restores a file. Returns `false` if there is another one now.
fn restore_file(trash: &FolderTrash, file: &TrashedFile) -> Result<bool, Failure> {
    let in_the_way = [ErrorKind::AlreadyExists, ErrorKind::NotADirectory];
    match trash.restore(file) {
        Ok(()) => Ok(true),
        Err(error) if in_the_way.contains(&error.kind()) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Opens the trash for a path, and returns the rest of the path.
fn trash_of(path: &Path) -> Result<(FolderTrash, PathBuf), Failure> {
    FolderTrash::of(&absolute(path)?)?.ok_or_else(|| {
        let message = format!("{} is in no synced folder", path.display());
        Failure::new(Exit::NotFound, message).hint("see `meshwork folder ls`")
    })
}
