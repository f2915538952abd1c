//! Finds changes that keep the length and the date of a file.
//!
//! The system sets the *change time* of a file with each write, and no program can set it back. A
//! rename or a new mode sets it, too, so it only says that the file has to be read again.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_base::platform::DiskEntry;
use meshwork_folder::FolderPath;

/// The change times for which the contents of files are known.
#[derive(Debug, Default)]
pub(super) struct ChangeTimes {
    /// All changes up to this time of the disk were examined.
    checked_ns: i64,
    /// The change times of the files that were read or placed since.
    later: BTreeMap<FolderPath, i64>,
    /// The files with a change that no time shows.
    doubted: BTreeSet<FolderPath>,
}

impl ChangeTimes {
    /// Whether an entry has a change that its date does not show, and that was not examined.
    pub(super) fn is_unchecked(&self, path: &FolderPath, entry: &DiskEntry) -> bool {
        self.doubted.contains(path)
            || entry.changed_ns > self.checked_ns
                && entry.changed_ns != entry.modified_ns
                && self.later.get(path) != Some(&entry.changed_ns)
    }

    /// Makes the next scan read a file again.
    pub(super) fn doubt(&mut self, path: &FolderPath) {
        self.doubted.insert(path.clone());
    }

    /// Records that the content of a file is known.
    pub(super) fn note(&mut self, path: &FolderPath, entry: &DiskEntry) {
        self.doubted.remove(path);
        if self.is_unchecked(path, entry) {
            self.later.insert(path.clone(), entry.changed_ns);
        }
    }

    /// Records that all changes up to a time were examined.
    pub(super) fn advance(&mut self, checked_ns: i64) {
        self.checked_ns = checked_ns;
        self.later.retain(|_, changed_ns| *changed_ns > checked_ns);
    }
}
