//! `meshwork backup` and `meshwork restore`.
//!
//! A backup holds the replicated state of each key. A restore merges it, so that no write counts
//! twice beside a surviving copy. To go back, it then writes the keys anew that still differ.

mod checksum;
mod claims;
mod file;
mod keys;
mod new_file;
mod ops;
pub(crate) mod restore;
mod revert;
mod rewrite;
mod save;
pub(crate) mod saved;
pub(crate) mod source;
pub(crate) mod strong;
pub(crate) mod takeover;

use std::time::Duration;

use indicatif::ProgressBar;
use meshwork_sync::Key;

pub(crate) use self::restore::{RestoreKeysArgs, restore};
pub(crate) use self::save::{BackupKeysArgs, save};
use super::key::Reach;
use super::output;
use super::selection::Selection;

/// The consistency level and timeout of each request.
const REACH: Reach = Reach {
    level: None,
    timeout: Duration::from_secs(30),
};

/// Whether a key is part of the selections. Without selections, all keys are.
pub(crate) fn is_meant(only: &[Selection], key: &Key) -> bool {
    only.is_empty() || only.iter().any(|selection| selection.covers(key))
}

/// Shows the number of processed keys on standard error, if it is a terminal.
pub(crate) fn progress(total: Option<u64>) -> ProgressBar {
    let template = match total {
        Some(_) => "{bar:30} {pos} of {len} keys, {eta} left",
        None => "{spinner} {pos} keys, {per_sec}",
    };
    output::progress(total, template)
}

/// Shows the number of copied bytes of files in the same way.
pub(crate) fn content_progress(total: u64) -> ProgressBar {
    let template = "{bar:30} {bytes} of {total_bytes} of files, {bytes_per_sec}, {eta} left";
    output::progress(Some(total), template)
}

/// Prints the first parts that a backup lacks.
pub(crate) fn tell_lacks(label: &str, lacks: &[String]) {
    let (told, more) = lacks.split_at(lacks.len().min(20));
    for lacking in told {
        output::note(format_args!("# {label}: {}", output::one_line(lacking)));
    }
    if !more.is_empty() {
        let more = output::counted(more.len(), "further part");
        output::note(format_args!("# {label}: {more}, which --json lists"));
    }
}
