//! A simulated disk. It may ignore case and Unicode forms, its clock may be coarse, and a power cut
//! undoes the changes that no program has flushed.
//!
//! A disk with restricted names has the other rules of Windows, too: a virus scanner holds its files,
//! and two files cannot be exchanged atomically.

use std::collections::BTreeMap;

use meshwork_folder::{Content, DiskFile, DiskRules, FileFacts, FileForm, FolderPath};

/// A file on the disk.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SimFile {
    pub(crate) path: FolderPath,
    pub(crate) content: Content,
    pub(crate) form: FileForm,
    pub(crate) modified: i64,
    pub(crate) inode: u64,
    pub(crate) executable: bool,
}

pub(crate) struct SimDisk {
    pub(crate) rules: DiskRules,
    /// The number of ticks of the world in one tick of the disk's clock.
    pub(crate) coarse: i64,
    pub(crate) files: BTreeMap<FolderPath, SimFile>,
    /// The durable states of the slots that users have changed without a flush.
    pub(crate) unflushed: BTreeMap<FolderPath, Option<SimFile>>,
    /// The slots of renames that were not flushed. A rename is atomic, also in a power cut.
    pub(crate) renames: Vec<[FolderPath; 2]>,
    pub(crate) trash: Vec<SimFile>,
    pub(crate) is_mounted: bool,
    pub(crate) is_full: bool,
    /// How many of 1,000 actions end with a crash of the node.
    pub(crate) kills: usize,
}

/// The length of a placeholder.
const TEXT_BYTES: u64 = 9;

pub(crate) fn path(text: &str) -> FolderPath {
    FolderPath::new(text.as_bytes()).unwrap()
}

/// Creates a content from its number. Many contents have the same length.
pub(crate) fn content(number: u64) -> Content {
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&number.to_be_bytes());
    let bytes = number % 4;
    Content { hash, bytes }
}

pub(crate) fn number_of(content: &Content) -> u64 {
    u64::from_be_bytes(*content.hash.first_chunk().unwrap())
}

impl SimFile {
    pub(crate) fn facts(&self) -> FileFacts {
        FileFacts {
            bytes: match self.form {
                FileForm::Whole => self.content.bytes,
                FileForm::Placeholder => TEXT_BYTES,
            },
            modified_ns: self.modified * 1_000_000,
            inode: self.inode,
            executable: self.executable,
        }
    }
}

impl SimDisk {
    pub(crate) fn clock(&self, now: i64) -> i64 {
        now / self.coarse * self.coarse
    }

    pub(crate) fn get(&self, path: &FolderPath) -> Option<&SimFile> {
        self.files.get(&self.rules.slot(path))
    }

    /// Whether the name is refused, a file is in the place of a folder above it, or files are below it.
    pub(crate) fn is_blocked(&self, path: &FolderPath) -> bool {
        let slot = self.rules.slot(path);
        let mut files = self.files.keys();
        self.rules.fit(path) != *path
            || files.any(|other| other.is_below(&slot) || slot.is_below(other))
    }

    pub(crate) fn is_free(&self, path: &FolderPath) -> bool {
        self.get(path).is_none() && !self.is_blocked(path)
    }

    pub(crate) fn put(&mut self, file: SimFile) {
        assert!(!self.is_blocked(&file.path));
        self.files.insert(self.rules.slot(&file.path), file);
    }

    /// Notes that a user is about to change a path, which a power cut can undo.
    pub(crate) fn cache(&mut self, path: &FolderPath) {
        let durable = self.get(path).cloned();
        self.unflushed
            .entry(self.rules.slot(path))
            .or_insert(durable);
    }

    pub(crate) fn flush(&mut self, path: &FolderPath) {
        let slot = self.rules.slot(path);
        self.unflushed.remove(&slot);

        let renames = self.renames.extract_if(.., |it| it.contains(&slot));
        for other in Vec::from_iter(renames.flatten()) {
            self.flush(&other);
        }
    }

    /// Undoes all changes that were not flushed, and returns the files that this removes.
    pub(crate) fn lose_power(&mut self) -> Vec<SimFile> {
        self.renames.clear();
        let unflushed = std::mem::take(&mut self.unflushed);
        let lost = unflushed.keys().filter_map(|it| self.files.remove(it));
        let lost = lost.collect();
        for durable in unflushed.into_values().flatten() {
            if self.is_free(&durable.path) {
                self.put(durable);
            }
        }
        lost
    }

    /// Returns a file as a scan finds it: without its content, which has to be read.
    pub(crate) fn found(&self, file: &SimFile, now: i64) -> DiskFile {
        let is_placeholder = file.form == FileForm::Placeholder;
        DiskFile {
            path: file.path.clone(),
            facts: file.facts(),
            form: file.form,
            content: is_placeholder.then_some(file.content),
            is_settled: (self.clock(now) - file.modified).abs() > self.coarse,
        }
    }
}
