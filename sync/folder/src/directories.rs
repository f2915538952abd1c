//! Empty directories, which the planner treats as files.
//!
//! A directory exists as long as it has files. An empty one has a *marker* instead: an entry with a
//! reserved name and content, which the host reports although the disk has no such file.

use crate::{Content, DiskFile, FileFacts, FileForm, FolderPath};

/// No synced file has this name, because it is that of the hidden folder.
const MARKER: &[u8] = b".meshwork";

impl Content {
    /// The content of the marker of a directory. No file has this hash.
    pub const DIRECTORY: Self = Self {
        hash: [0xff; 32],
        bytes: 0,
    };
}

impl FolderPath {
    /// Returns the path of the marker of this directory.
    #[must_use]
    pub fn marker(&self) -> Self {
        Self::within(Some(self), MARKER)
    }

    /// Returns the directory if this is the path of a marker.
    #[must_use]
    pub fn marked_directory(&self) -> Option<Self> {
        (self.file_name() == MARKER).then(|| self.parent())?
    }
}

impl DiskFile {
    /// Returns the marker of a directory.
    #[must_use]
    pub fn marker(directory: &FolderPath) -> Self {
        Self {
            path: directory.marker(),
            facts: FileFacts::default(),
            form: FileForm::Whole,
            content: Some(Content::DIRECTORY),
            is_settled: true,
        }
    }
}
