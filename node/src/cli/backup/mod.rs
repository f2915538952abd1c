//! `meshwork backup`, `meshwork restore` and `meshwork init --restore`: the arguments and the output
//! for the crate `meshwork-backup`.

mod archive;
pub(crate) mod restore;
mod save;
pub(crate) mod takeover;
mod transport;

use indicatif::ProgressBar;
use meshwork_backup::{BackupObserver, ProgressUnit};
use meshwork_base::locked::Locked;

pub(crate) use self::restore::{RestoreKeysArgs, restore};
pub(crate) use self::save::{BackupKeysArgs, save};
use super::output;

/// Shows notes on standard error, and the progress if that is a terminal.
#[derive(Default)]
pub(crate) struct ShownProgress(Locked<Option<ProgressBar>>);

impl BackupObserver for ShownProgress {
    fn begin(&self, unit: ProgressUnit, total: Option<u64>) {
        let template = match (unit, total) {
            (ProgressUnit::Bytes, _) => {
                "{bar:30} {bytes} of {total_bytes} of files, {bytes_per_sec}, {eta} left"
            }
            (_, Some(_)) => "{bar:30} {pos} of {len} keys, {eta} left",
            (_, None) => "{spinner} {pos} keys, {per_sec}",
        };
        *self.0.lock() = Some(output::progress(total, template));
    }

    fn advance(&self, position: u64) {
        self.0
            .lock()
            .iter()
            .for_each(|it| it.set_position(position));
    }

    fn end(&self) {
        self.0
            .lock()
            .take()
            .iter()
            .for_each(ProgressBar::finish_and_clear);
    }

    fn note(&self, text: &str) {
        output::note(format_args!("# {}", output::one_line(text)));
    }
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
