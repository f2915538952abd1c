//! The subfolders that one machine has chosen.

use crate::{EntryKind, FolderPath};

/// The subfolders of a synced folder that a machine shows. The default shows all.
///
/// The choice belongs to one machine. Unlike ignore patterns, it never reaches the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subfolders {
    /// If there are any, all other subfolders are left out. The files beside them stay.
    pub only: Vec<FolderPath>,
    /// These are left out, also within a chosen one.
    pub without: Vec<FolderPath>,
}

impl Subfolders {
    /// Whether an entry is not on this machine, because it is such a subfolder or lies in one.
    #[must_use]
    pub fn leaves_out(&self, path: &FolderPath, kind: EntryKind) -> bool {
        if self.only.is_empty() && self.without.is_empty() {
            return false;
        }
        let directory = match kind {
            EntryKind::Folder => Some(path.clone()),
            EntryKind::File => path.parent(),
        };
        let Some(directory) = directory else {
            return false;
        };

        let contains = |it: &FolderPath| directory == *it || directory.is_below(it);
        let is_on_the_way = |it: &FolderPath| contains(it) || it.is_below(&directory);
        self.without.iter().any(contains)
            || !self.only.is_empty() && !self.only.iter().any(is_on_the_way)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chosen_subfolder_comes_with_the_files_above_it() {
        let path = |text: &str| FolderPath::new(text.as_bytes()).unwrap();
        let chosen = Subfolders {
            only: vec![path("photos/2026")],
            without: vec![path("photos/2026/raw")],
        };
        let leaves_out = |text| chosen.leaves_out(&path(text), EntryKind::File);

        assert!(
            !["note", "photos/list", "photos/2026/a", "photos/2026/raw"]
                .into_iter()
                .any(leaves_out)
        );
        assert!(
            ["music/a", "photos/20260/a", "photos/2026/raw/a"]
                .into_iter()
                .all(leaves_out)
        );
        assert!(chosen.leaves_out(&path("music"), EntryKind::Folder));
    }
}
