//! Finds out the properties of the disk of a folder, by creating a file on it.

use std::fs::File;
use std::io;
use std::time::{Duration, UNIX_EPOCH};

use meshwork_base::platform::{
    Beneath, DiskEntry, FileAudience, NEEDS_MODES_TO_RESTRICT, set_executable,
};
use meshwork_folder::{DiskRules, FileFacts, FileMode, FolderPath};

use crate::control;

/// The properties of the disk of a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProbedDisk {
    pub(crate) rules: DiskRules,
    /// The time in which two changes of a file may get the same time, in nanoseconds.
    pub(crate) tick_ns: i64,
    /// Whether files keep their numbers.
    has_numbers: bool,
    /// The users to which the mask of the process opens a new file.
    pub(crate) usual_audience: FileAudience,
}

/// The first name has the letter `é` in its short form, the last one in its long form.
const NAME: &str = "probe-\u{e9}";
const NAME_IN_CAPITALS: &str = "PROBE-\u{e9}";
const NAME_IN_LONG_FORM: &str = "probe-e\u{301}";
/// Windows reserves this name.
const RESERVED_NAME: &str = "probe:?";

/// The time in which a system counts its clock on, with a reserve.
const TICK_NS: i64 = 100_000_000;
/// The same for disks that store times in units of up to two seconds.
const COARSE_TICK_NS: i64 = 3_000_000_000;

impl ProbedDisk {
    pub(crate) fn probe(folder: &Beneath) -> io::Result<Self> {
        let path = control::probe(NAME);
        folder.create_parents(&path)?;
        let file = folder.create_anew(&path)?;
        let exists = |name| matches!(folder.entry(&control::probe(name)), Ok(Some(_)));
        let reserved = control::probe(RESERVED_NAME);
        let probed = Self {
            rules: DiskRules {
                ignores_case: exists(NAME_IN_CAPITALS),
                ignores_form: exists(NAME_IN_LONG_FORM),
                is_restricted: folder.create_anew(&reserved).is_err(),
                has_modes: has_modes(folder, &path, &file),
            },
            tick_ns: match has_exact_times(&file) {
                true => TICK_NS,
                false => COARSE_TICK_NS,
            },
            has_numbers: folder.has_lasting_numbers(),
            usual_audience: DiskEntry::of_file(&file)?.audience,
        };
        if !probed.rules.is_restricted {
            folder.remove_file(&reserved)?;
        }
        folder.remove_file(&path)?;
        Ok(probed)
    }

    /// Whether the disk can close a file to other users.
    pub(crate) const fn can_restrict(&self) -> bool {
        self.rules.has_modes || !NEEDS_MODES_TO_RESTRICT
    }

    /// Returns the facts of a file, as far as the disk stores them.
    pub(crate) fn facts(&self, file: &DiskEntry) -> FileFacts {
        FileFacts {
            bytes: super::links::content_bytes(file),
            modified_ns: file.modified_ns,
            inode: if self.has_numbers { file.inode } else { 0 },
            executable: self.rules.has_modes && file.is_executable,
        }
    }
}

fn has_modes(folder: &Beneath, path: &FolderPath, file: &File) -> bool {
    let stores = |mode| {
        let found = set_executable(file, mode).and_then(|()| folder.entry(path));
        matches!(found, Ok(Some(found)) if found.is_executable == (mode == FileMode::Program))
    };
    stores(FileMode::Program) && stores(FileMode::Plain)
}

fn has_exact_times(file: &File) -> bool {
    let time = UNIX_EPOCH + Duration::new(1_234_567_891, 123_456_789);
    let stored = file.set_modified(time).and_then(|()| file.metadata());
    stored
        .and_then(|stored| stored.modified())
        .is_ok_and(|stored| stored == time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_leaves_nothing_behind() {
        let root = tempfile::tempdir().unwrap();
        let folder = Beneath::open(root.path()).unwrap();
        let probed = ProbedDisk::probe(&folder).unwrap();
        assert_eq!(ProbedDisk::probe(&folder).unwrap(), probed);
        let new = folder.folder(Some(&control::staging())).unwrap();
        assert!(new.names().unwrap().is_empty());
        assert_eq!(probed.rules.is_restricted, cfg!(windows));
        if cfg!(target_os = "linux") {
            assert!(probed.rules.has_modes && !probed.rules.ignores_case);
            assert_eq!(probed.tick_ns, TICK_NS);
        }
    }
}
