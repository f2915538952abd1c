//! Keeps an old copy of a folder from undoing newer work.
//!
//! A folder that joins, or that was restored from a backup, differs from the mesh although no user
//! has changed it. Its files are therefore judged by their past:
//!
//! * A version that was replaced or deleted since goes to the trash.
//! * An unknown file that is older than the one in the mesh gets a name of its own.
//! * A file that a restored folder lacks is not deleted, but fetched again.
//!
//! A user may also copy old files back on purpose. If only the files suggest a restore, the folder
//! therefore leaves them alone and asks. It also asks about the files of a joining folder that are
//! older than the history, because the mesh may have deleted them.
//!
//! None of this applies to a file that a user has restored or confirmed by a command.

use core::{fmt, mem};
use std::collections::BTreeSet;

use super::Planner;
use super::compare::UserChange;
use crate::names::label;
use crate::{AgreedFile, Content, DiskFile, FileForm, FolderPath, IGNORE_FILE, Removal, Step};

/// Whether the files of a folder may be an old copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FolderAge {
    /// Each difference from the agreed files is a change by a user.
    #[default]
    Current,
    /// The files without a record were there before the sync began.
    Joining,
    /// The folder was restored from a backup by mistake.
    Restored,
    /// The folder has old files, and only its user knows whether they are wanted.
    Doubted,
}

/// The differences from the mesh that wait for the decision of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OldFilesQuestion {
    /// The old files by their paths on the disk, with their contents.
    pub files: Vec<(FolderPath, Content)>,
    /// The agreed files that the folder lacks.
    pub missing: Vec<FolderPath>,
}

impl OldFilesQuestion {
    /// Whether there is nothing to decide.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.files.is_empty() && self.missing.is_empty()
    }
}

/// The past of a folder, as far as its host knows it.
pub trait FolderPast: fmt::Debug {
    /// Returns the age that the last plan has found. The host stores it before it carries out that
    /// plan, and resets it once all files were read and judged.
    fn age(&self) -> FolderAge;

    /// Whether a file with this name and content was in the mesh at some time.
    fn has_had(&self, name: &FolderPath, content: &Content) -> bool;

    /// Whether a user has restored or confirmed this file, so that it is a change despite its age.
    fn is_chosen(&self, _file: &DiskFile) -> bool {
        false
    }

    /// Whether a user has decided that this old file replaces the one in the mesh.
    fn is_confirmed(&self, _file: &DiskFile) -> bool {
        false
    }

    /// Whether a file is so old that the history of the mesh may lack its deletion.
    fn predates_history(&self, _file: &DiskFile) -> bool {
        false
    }
}

/// The number of files that must have been replaced by exact copies to show a restore.
const COPIES_MIN: usize = 3;
const SECOND_NS: i64 = 1_000_000_000;

impl<'a> Planner<'a> {
    /// Takes the changes out of the plan that come from an old copy.
    pub(super) fn judge(&mut self, past: &dyn FolderPast) -> FolderAge {
        let chosen = self.changes.extract_if(.., |it| past.is_chosen(it.file));
        let chosen = Vec::from_iter(chosen);
        let age = self.judge_others(past);
        self.changes.extend(chosen.into_iter().map(|it| UserChange {
            is_confirmed: past.is_confirmed(it.file),
            ..it
        }));
        age
    }

    fn judge_others(&mut self, past: &dyn FolderPast) -> FolderAge {
        // On a disk that confuses names, the file may have had another name than its place has now.
        let has_had = |it: &UserChange<'_>| {
            past.has_had(&it.name, &it.content) || past.has_had(&it.file.path, &it.content)
        };
        let was_synced =
            |it: &UserChange<'_>| has_had(it) && !self.has_content(&it.name, &it.content);
        let changes = self.changes.iter();
        let returned: BTreeSet<&FolderPath> = changes
            .filter(|it| was_synced(it))
            .map(|it| &it.file.path)
            .collect();
        let gone: BTreeSet<Content> = self.gone.iter().map(|file| file.content).collect();
        let is_unread = self
            .recorded()
            .any(|(known, file)| file.content.is_none() && is_backdated(known, file));
        let age = match (past.age(), self.is_restored(&returned, &gone)) {
            (age, false) => age,
            (FolderAge::Current | FolderAge::Doubted, true) => FolderAge::Doubted,
            // The records of a joining folder have come along with its files.
            (FolderAge::Joining | FolderAge::Restored, true) => FolderAge::Restored,
        };

        if age == FolderAge::Doubted {
            let missing = self.gone.drain(..).map(|file| file.path.clone());
            self.plan.old_files.missing.extend(missing);
        } else if age == FolderAge::Restored {
            let absent = self
                .gone
                .drain(..)
                .map(|file| Step::Forget(file.path.clone()));
            self.plan.steps.extend(absent);
        } else if is_unread {
            // The content of the backdated file decides whether these are changes by a user.
            self.gone.clear();
            self.changes
                .retain(|it| !returned.contains(&it.file.path) && !gone.contains(&it.content));
        }
        if age != FolderAge::Current {
            for change in mem::take(&mut self.changes) {
                let is_renamed = age == FolderAge::Joining && gone.contains(&change.content);
                let (file, has_returned) = (change.file, returned.contains(&change.file.path));
                let known = self.view.records.agreed.get(&self.slot(&file.path));
                let is_outdated = known.map_or(has_returned, |known| {
                    has_had(&change) || is_backdated(known, file)
                });

                match (known, age) {
                    (_, FolderAge::Doubted) if is_outdated => self.ask_about(&change),
                    (Some(known), FolderAge::Restored) if is_outdated => {
                        self.plan.steps.push(Step::Forget(known.path.clone()));
                    }
                    (None, _) if is_renamed => self.changes.push(change),
                    (None, _) if is_outdated => {
                        let removal = Step::Remove(file.clone(), Removal::Trash);
                        self.plan.steps.push(removal);
                    }
                    (None, FolderAge::Joining | FolderAge::Doubted)
                        if self.may_be_deleted(&change, past) =>
                    {
                        self.ask_about(&change);
                    }
                    (None, _) => self.yield_name(change),
                    (Some(_), _) => self.changes.push(change),
                }
            }
        }
        age
    }

    fn ask_about(&mut self, change: &UserChange<'_>) {
        let file = (change.file.path.clone(), change.content);
        self.plan.old_files.files.push(file);
    }

    /// Whether the mesh may have deleted a new file so long ago that its history lacks the deletion.
    fn may_be_deleted(&self, change: &UserChange<'_>, past: &dyn FolderPast) -> bool {
        // A directory has no date, and the patterns have to reach the other folders first.
        let is_exempt = change.content == Content::DIRECTORY
            || change.name.file_name() == IGNORE_FILE.as_bytes();
        !is_exempt
            && !self.view.mesh.contains_key(&change.name)
            && past.predates_history(change.file)
    }

    /// Whether the disk shows the signs of a restore. One file that goes back to an earlier version
    /// is no sign, because users do this on purpose.
    fn is_restored(&self, returned: &BTreeSet<&FolderPath>, gone: &BTreeSet<Content>) -> bool {
        let changed = self
            .changes
            .iter()
            .filter_map(|it| self.view.records.agreed.get(&self.slot(&it.file.path)));
        let moved: BTreeSet<&Content> = changed.map(|known| &known.content).chain(gone).collect();
        let is_reverted = |(known, file): (&AgreedFile, &DiskFile)| {
            is_backdated(known, file)
                && returned.contains(&file.path)
                && !file.content.is_some_and(|it| moved.contains(&it))
        };
        let copies = self.recorded().filter(|(known, file)| is_copy(known, file));
        copies.count() >= COPIES_MIN
            || (returned.len() + gone.len() > 1 && self.recorded().any(is_reverted))
    }

    /// Returns the files on the disk that have a record, with this record.
    fn recorded(&self) -> impl Iterator<Item = (&'a AgreedFile, &'a DiskFile)> {
        let known = self
            .examined(&self.view.records.agreed)
            .filter(|(_, known)| !known.is_leaving);
        known.filter_map(|(slot, known)| Some((known, self.view.disk.files.get(slot)?)))
    }

    /// Sends a new file under another name if the mesh has a newer file with its name.
    fn yield_name(&mut self, mut change: UserChange<'a>) {
        let modified_ms = change.file.facts.modified_ns.div_euclid(1_000_000);
        let mut versions = self.view.mesh.get(&change.name).into_iter().flatten();
        // Under another name, the patterns would no longer protect the files of this folder.
        if versions.any(|it| it.modified_ms > modified_ms)
            && change.name.file_name() != IGNORE_FILE.as_bytes()
        {
            let label = label(Some("old copy"), modified_ms);
            change.name = self.further_path(&change.name, &label, FileForm::Whole);
        }
        self.changes.push(change);
    }
}

/// Whether a file has the agreed time. Some archives store only whole seconds.
pub(super) fn has_same_time(known: &AgreedFile, file: &DiskFile) -> bool {
    let agreed_ns = known.facts.modified_ns;
    [agreed_ns, agreed_ns - agreed_ns % SECOND_NS].contains(&file.facts.modified_ns)
}

fn is_backdated(known: &AgreedFile, file: &DiskFile) -> bool {
    file.facts.modified_ns < known.facts.modified_ns
}

/// Whether a file was replaced by a copy with the same length and time.
fn is_copy(known: &AgreedFile, file: &DiskFile) -> bool {
    known.facts.inode != file.facts.inode
        && known.facts.bytes == file.facts.bytes
        && has_same_time(known, file)
}
