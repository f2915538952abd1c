//! Delays steps for files that a local program saves repeatedly.
//!
//! * Each version of a long file takes space on all machines. Such a file is read again after a
//!   pause of its program, which has to be longer with each version.
//! * An editor that saves by itself would overwrite a version from another machine unseen. That
//!   version waits for a pause, too. If the editor saves before, both versions stay.

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork_folder::{FileFacts, FolderPath, Step};
use tokio::time::Instant;

use super::content::is_short;

/// The files that were changed here lately.
#[derive(Debug, Default)]
pub(super) struct BusyFiles {
    files: BTreeMap<FolderPath, BusyFile>,
    due_at: Option<Instant>,
}

#[derive(Debug)]
struct BusyFile {
    /// The number of versions in a row that have replaced an earlier one.
    versions: u32,
    first_sent: Instant,
    sent: (Instant, FileFacts),
    /// The time between the last two versions.
    interval: Duration,
    changed: (Instant, FileFacts),
}

/// The longest pause for which a step waits.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The most versions that count after a program has closed the file, for a pause of 15 seconds.
const CLOSED_VERSIONS_MAX: u32 = 4;
/// A file that never pauses is sent at growing intervals between these two.
const INTERVAL_MIN: Duration = Duration::from_mins(1);
const INTERVAL_MAX: Duration = Duration::from_hours(1);
const FILES_MAX: usize = 4_096;

impl BusyFiles {
    /// Takes the steps out of a plan that have to wait.
    pub(super) fn hold_back(&mut self, steps: &mut Vec<Step>, now: Instant) {
        self.files
            .retain(|_, file| file.changed.0 + 2 * PAUSE_MAX > now);
        self.due_at = None;
        steps.retain(|step| {
            let until = self.waits_until(step, now).filter(|until| *until > now);
            self.due_at = self.due_at.into_iter().chain(until).min();
            until.is_none()
        });
    }

    /// Returns when the first of these steps is due.
    pub(super) const fn due_at(&self) -> Option<Instant> {
        self.due_at
    }

    /// Lets long files be read at once, because a user waits for them.
    pub(super) fn hurry(&mut self) {
        self.files.values_mut().for_each(|file| file.versions = 0);
    }

    /// Shortens the pause for a file that its program has closed, because this version is complete.
    pub(super) fn note_closed(&mut self, path: &FolderPath) {
        if let Some(file) = self.files.get_mut(path) {
            file.versions = file.versions.min(CLOSED_VERSIONS_MAX);
        }
    }

    fn waits_until(&mut self, step: &Step, now: Instant) -> Option<Instant> {
        let overwritten = match step {
            Step::Read(file) if !is_short(file.facts.bytes) => {
                return Some(self.files.get_mut(&file.path)?.read_at(file.facts, now));
            }
            Step::Send(new) if !new.seen.is_empty() => {
                self.note_version(&new.file.path, new.file.facts, now);
                return None;
            }
            Step::Show(new) => &new.over.as_ref()?.path,
            Step::Remove(file, _) => &file.path,
            Step::Read(_)
            | Step::Send(_)
            | Step::Agree(_)
            | Step::Forget(_)
            | Step::Delete(_)
            | Step::Move(_)
            | Step::SetMode(_) => return None,
        };
        let file = self.files.get(overwritten)?;
        let until = file.sent.0 + (2 * file.interval).min(PAUSE_MAX);
        if until <= now {
            self.files.remove(overwritten);
        }
        Some(until)
    }

    fn note_version(&mut self, path: &FolderPath, facts: FileFacts, now: Instant) {
        let sent = (now, facts);
        if let Some(file) = self.files.get_mut(path) {
            if file.sent.1 != facts {
                (file.versions, file.interval) =
                    (file.versions.saturating_add(1), now - file.sent.0);
                (file.sent, file.changed) = (sent, sent);
            }
        } else if self.files.len() < FILES_MAX {
            self.files.insert(
                path.clone(),
                BusyFile {
                    versions: 1,
                    first_sent: now,
                    sent,
                    interval: Duration::ZERO,
                    changed: sent,
                },
            );
        }
    }
}

impl BusyFile {
    fn read_at(&mut self, facts: FileFacts, now: Instant) -> Instant {
        if self.changed.1 != facts {
            self.changed = (now, facts);
        }
        let pause = Duration::from_secs(2_u64.saturating_pow(self.versions) - 1).min(PAUSE_MAX);
        let interval = (self.sent.0 - self.first_sent).clamp(INTERVAL_MIN, INTERVAL_MAX);
        (self.changed.0 + pause).min(self.sent.0 + interval)
    }
}

#[cfg(test)]
mod tests {
    use meshwork_folder::{DiskFile, Removal};

    use super::*;

    fn file(bytes: u64) -> DiskFile {
        let mut file = DiskFile::marker(&FolderPath::new(b"talk").unwrap());
        file.facts.bytes = bytes;
        file
    }

    #[test]
    fn a_recording_of_an_hour_has_few_versions() {
        let (mut busy, begun, mut versions) = (BusyFiles::default(), Instant::now(), 0);
        for second in 1..3_600 {
            let (file, now) = (file(second << 17), begun + Duration::from_secs(second));
            let mut steps = vec![Step::Read(file.clone())];
            busy.hold_back(&mut steps, now);
            if !steps.is_empty() {
                busy.note_version(&file.path, file.facts, now);
                versions += 1;
            }
        }
        assert_eq!(versions, 7);
    }

    #[test]
    fn a_file_that_is_saved_a_dozen_times_waits_at_most_15_seconds() {
        let (mut busy, mut now) = (BusyFiles::default(), Instant::now());
        for file in (1..=12).map(|version| file(version << 17)) {
            busy.note_closed(&file.path);
            busy.hold_back(&mut vec![Step::Read(file.clone())], now);
            now += Duration::from_secs(15);
            assert!(busy.due_at().is_none_or(|due| due <= now));
            busy.note_version(&file.path, file.facts, now);
        }
    }

    #[test]
    fn a_file_stays_until_its_editor_pauses() {
        let (mut busy, begun) = (BusyFiles::default(), Instant::now());
        let at = |second| begun + Duration::from_secs(second);
        for second in [0, 2] {
            busy.note_version(&file(0).path, file(second).facts, at(second));
        }
        for (second, left) in [(5, 0), (6, 1)] {
            let mut steps = vec![Step::Remove(file(2), Removal::Trash)];
            busy.hold_back(&mut steps, at(second));
            assert_eq!(steps.len(), left);
        }
    }
}
