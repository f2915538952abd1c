//! Makes the new files of a batch durable.

use std::fs::File;
use std::io;

use super::beneath::Beneath;
use super::system::{self, OpenDirectory};

/// The way in which some new files become durable.
#[derive(Debug)]
pub enum FileFlush {
    /// Each file is flushed by itself, which waits for the disk each time.
    Each,
    /// The whole file system is flushed once. This also waits for the writes of other programs.
    ///
    /// The system reports the failed writes since this descriptor was opened.
    Together(OpenDirectory),
}

/// The number of files from which a flush of the whole file system is usually faster.
const TOGETHER_FROM: usize = 16;

impl FileFlush {
    /// Chooses the way for a number of files. Call this before the first one is written.
    pub fn begin(folder: &Beneath, files: usize) -> Self {
        let root = (files >= TOGETHER_FROM).then(|| folder.folder(None).ok());
        let root = root.flatten().filter(system::can_flush_together);
        root.map_or(Self::Each, Self::Together)
    }

    /// Adds a file that is completely written.
    pub fn add(&self, file: &File) -> io::Result<()> {
        match self {
            Self::Each => system::flush_file(file),
            Self::Together(_) => system::begin_flush(file),
        }
    }

    /// Waits until all added files are durable. After an error, any of them may be damaged.
    pub fn end(self) -> io::Result<()> {
        match self {
            Self::Each => Ok(()),
            Self::Together(root) => system::flush_together(&root),
        }
    }
}
