//! Asks before deletions whose files a user may only have moved out of the sight of the sync.
//!
//! Such files are in a subfolder that this machine leaves out, or behind a link that leads out of the folder.

use std::collections::BTreeSet;
use std::io;
use std::iter::successors;
use std::sync::Arc;

use meshwork_base::platform::EntryType;
use meshwork_folder::{
    DeletionQuestion, EntryKind, FolderHost, FolderPath, FolderPlan, IgnoreRules, Step, Subfolders,
};

use super::control::is_control;
use super::deletions::deleted_path;
use super::links::leads_out;
use super::open::OpenFolder;
use super::patterns::{ScannedPatterns, file_in, is_kept};

/// The problem of a file that [`OpenFolder::find_stray`] has found.
pub(super) const STRAY: &str = "this machine leaves its subfolder out, so no file in there is sent: move the files, or include the subfolder with `meshwork folder sync`";

impl OpenFolder {
    /// Returns a file that a user has put into a subfolder which is left out. This blocks.
    pub(super) fn find_stray(&self) -> Option<FolderPath> {
        let chosen = self.state.lock().lendable.subfolders.clone();
        if chosen == Subfolders::default() {
            return None;
        }
        let rules = IgnoreRules::clone(&self.ignore_rules()).with_subfolders(Subfolders::default());
        let mut patterns = ScannedPatterns::new(self.files(), Arc::new(rules));

        let mut left = vec![None];
        while let Some(directory) = left.pop() {
            // A directory that cannot be read may have any file.
            let Ok(entries) = self.unignored(directory.as_ref(), &mut patterns) else {
                match directory.filter(|it| chosen.leaves_out(it, EntryKind::Folder)) {
                    Some(directory) => return Some(directory),
                    None => continue,
                }
            };

            for (path, kind) in entries {
                let is_left_out = chosen.leaves_out(&path, kind);
                let mut named = chosen.only.iter().chain(&chosen.without);
                if kind == EntryKind::File && is_left_out && self.agreed(&path).is_none() {
                    return Some(path);
                }
                if kind == EntryKind::Folder && (is_left_out || named.any(|it| it.is_below(&path)))
                {
                    left.push(Some(path));
                }
            }
        }
        None
    }

    /// Returns the entries of a directory that no pattern names.
    fn unignored(
        &self,
        directory: Option<&FolderPath>,
        patterns: &mut ScannedPatterns<'_>,
    ) -> io::Result<Vec<(FolderPath, EntryKind)>> {
        patterns.read(directory)?;
        let opened = self.folder.folder(directory)?;

        let mut entries = Vec::new();
        for name in opened.names()? {
            let kind = match opened.entry(&name)?.map(|it| it.kind) {
                None | Some(EntryType::Special) => continue,
                Some(EntryType::Directory) => EntryKind::Folder,
                Some(EntryType::File | EntryType::Symlink) => EntryKind::File,
            };
            let path = file_in(directory, name);
            if !is_control(&path) && !is_kept(&path) && !patterns.rules.ignores_entry(&path, kind) {
                entries.push((path, kind));
            }
        }
        Ok(entries)
    }

    /// Turns the deletions of a plan into a question if they may be such moves. This blocks.
    pub(super) fn ask_about_moves(&self, plan: &mut FolderPlan, confirmed: &BTreeSet<FolderPath>) {
        let asked = plan.question.iter().flat_map(|it| &it.deleted);
        let deleted = Vec::from_iter(
            asked
                .chain(plan.steps.iter().filter_map(deleted_path))
                .cloned(),
        );
        if deleted.iter().all(|it| confirmed.contains(it)) {
            return;
        }

        let above = deleted
            .iter()
            .flat_map(|it| successors(it.parent(), FolderPath::parent));
        let mut links = BTreeSet::from_iter(above);
        links.retain(|it| {
            self.folder
                .read_link(it)
                .is_ok_and(|target| leads_out(it, &target))
        });

        let state = self.state.lock();
        if links.is_empty() && state.stray.is_none() {
            return;
        }

        // Other machines would show the link beside the directory, under another name.
        let is_link = |step: &Step| step.places().iter().any(|it| links.contains(*it));
        plan.steps
            .retain(|it| deleted_path(it).is_none() && !is_link(it));
        let of = state.records.agreed.len();
        plan.question = Some(DeletionQuestion { deleted, of });
    }
}
