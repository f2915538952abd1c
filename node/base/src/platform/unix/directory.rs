//! The entries of an open directory. No call follows a link.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use meshwork_folder::FileMode;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, Timespec, Timestamps, UTIME_NOW};
use rustix::io::Errno;

use super::files::{flush_open_folder, lacks_support};
use super::permissions::{SHARED, audience_of};
use crate::platform::beneath::{DiskEntry, EntryType, FileUse};

/// An open directory.
#[derive(Debug)]
pub struct OpenDirectory(pub(crate) File);

/// Whether [`DiskEntry::changed_ns`] reveals a change that keeps the length and the date.
pub const HAS_CHANGE_TIMES: bool = true;

/// The bits that make a file a program.
const EXECUTABLE: Mode = Mode::XUSR.union(Mode::XGRP).union(Mode::XOTH);
const READABLE: Mode = Mode::RUSR.union(Mode::RGRP).union(Mode::ROTH);

impl DiskEntry {
    /// Returns the entry of an open file.
    pub fn of_file(file: &File) -> io::Result<Self> {
        Ok(Self::of(&rustix::fs::fstat(file)?))
    }

    fn of(found: &Stat) -> Self {
        // The mode of a link means nothing, and differs between systems.
        let kind = FileType::from_raw_mode(found.st_mode);
        let mode = if kind == FileType::Symlink {
            READABLE
        } else {
            Mode::from_raw_mode(found.st_mode)
        };

        Self {
            kind: match kind {
                FileType::RegularFile => EntryType::File,
                FileType::Directory => EntryType::Directory,
                FileType::Symlink => EntryType::Symlink,
                FileType::Fifo
                | FileType::Socket
                | FileType::CharacterDevice
                | FileType::BlockDevice
                | FileType::Unknown => EntryType::Special,
            },
            bytes: u64::try_from(found.st_size).unwrap_or_default(),
            modified_ns: nanoseconds(found.st_mtime, found.st_mtime_nsec),
            accessed_ns: nanoseconds(found.st_atime, found.st_atime_nsec),
            changed_ns: nanoseconds(found.st_ctime, found.st_ctime_nsec),
            inode: found.st_ino,
            audience: audience_of(mode),
            is_executable: mode.intersects(EXECUTABLE),
        }
    }
}

impl OpenDirectory {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(rustix::fs::open(path, FOLDER, Mode::empty())?.into()))
    }

    pub(crate) fn reopen(&self) -> io::Result<Self> {
        self.enter(b".")
    }

    pub(crate) fn enter(&self, name: &[u8]) -> io::Result<Self> {
        let opened = rustix::fs::openat(&self.0, name, FOLDER, Mode::empty())?;
        Ok(Self(opened.into()))
    }

    pub(crate) fn number(&self) -> io::Result<(u64, u64)> {
        self.0.metadata().map(|found| (found.dev(), found.ino()))
    }

    /// Reads the names in the directory gradually.
    pub fn each_name(&self) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>> + use<>> {
        let names = Dir::read_from(&self.0)?.map(|it| Ok(it?.file_name().to_bytes().to_vec()));
        Ok(names.filter(|name: &io::Result<Vec<u8>>| !matches!(name.as_deref(), Ok(b"." | b".."))))
    }

    /// Returns an entry, or `None` if it does not exist.
    pub fn entry(&self, name: &[u8]) -> io::Result<Option<DiskEntry>> {
        match rustix::fs::statat(&self.0, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(found) => Ok(Some(DiskEntry::of(&found))),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(in crate::platform) fn open_file(&self, name: &[u8], purpose: FileUse) -> io::Result<File> {
        let flags = match purpose {
            // Without `NONBLOCK`, this would wait for the other end of a pipe.
            FileUse::Read => OFlags::RDONLY | OFlags::NONBLOCK,
            FileUse::Write => OFlags::RDWR,
            FileUse::Create => OFlags::RDWR | OFlags::CREATE | OFlags::EXCL,
        };
        let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(rustix::fs::openat(&self.0, name, flags, Mode::from_raw_mode(0o666))?.into())
    }

    pub(crate) fn create_directory(&self, name: &[u8]) -> io::Result<()> {
        Ok(rustix::fs::mkdirat(&self.0, name, Mode::RWXU | SHARED)?)
    }

    pub(crate) fn read_link(&self, name: &[u8]) -> io::Result<Vec<u8>> {
        Ok(rustix::fs::readlinkat(&self.0, name, Vec::new())?.into_bytes())
    }

    /// Returns `false` if the file system has no links.
    pub(crate) fn create_link(
        &self,
        name: &[u8],
        target: &[u8],
        modified_ms: i64,
    ) -> io::Result<bool> {
        match rustix::fs::symlinkat(target, &self.0, name) {
            Err(error) if error == Errno::PERM || lacks_support(error) => return Ok(false),
            created => created?,
        }

        let time = Timespec {
            tv_sec: modified_ms.div_euclid(1_000),
            tv_nsec: (modified_ms.rem_euclid(1_000) * 1_000_000) as _,
        };
        let times = Timestamps {
            last_access: time,
            last_modification: time,
        };
        if let Err(error) = rustix::fs::utimensat(&self.0, name, &times, AtFlags::SYMLINK_NOFOLLOW)
        {
            tracing::debug!(%error, "a link has the time of its arrival");
        }
        Ok(true)
    }

    pub(crate) fn rename_new(&self, from: &[u8], target: &Self, to: &[u8]) -> io::Result<()> {
        let (old, new) = (&self.0, &target.0);
        let renamed = rename_with(old, from, (new, to), Renaming::New);
        if !renamed.is_err_and(lacks_support) {
            return Ok(renamed?);
        }
        match rustix::fs::linkat(old, from, new, to, AtFlags::empty()) {
            Ok(()) => Ok(rustix::fs::unlinkat(old, from, AtFlags::empty())?),
            Err(Errno::EXIST) => Err(Errno::EXIST.into()),
            // The file system has no links either, so another program could create the file at this
            // moment.
            Err(_) if target.entry(to)?.is_none() => Ok(rustix::fs::renameat(old, from, new, to)?),
            Err(_) => Err(Errno::EXIST.into()),
        }
    }

    pub(crate) fn replace(&self, from: &[u8], target: &Self, to: &[u8]) -> io::Result<()> {
        Ok(rustix::fs::renameat(&self.0, from, &target.0, to)?)
    }

    /// Exchanges two files atomically. Returns `false` if the file system cannot do this.
    pub(crate) fn exchange(&self, from: &[u8], target: &Self, to: &[u8]) -> io::Result<bool> {
        if !crate::platform::system::may_exchange(self) {
            return Ok(false);
        }
        match rename_with(&self.0, from, (&target.0, to), Renaming::Exchange) {
            Err(error) if lacks_support(error) => Ok(false),
            renamed => Ok(renamed.map(|()| true)?),
        }
    }

    pub(crate) fn remove_file(&self, name: &[u8]) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(&self.0, name, AtFlags::empty())?)
    }

    pub(crate) fn remove_directory(&self, name: &[u8]) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(&self.0, name, AtFlags::REMOVEDIR)?)
    }

    /// Lets only the owner look into the directory, if the disk has permissions.
    pub(crate) fn conceal(&self) -> io::Result<()> {
        match rustix::fs::fchmod(&self.0, Mode::RWXU) {
            Err(error) if error != Errno::PERM && !lacks_support(error) => Err(error.into()),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    pub(crate) fn flush(&self) -> io::Result<()> {
        flush_open_folder(&self.0)
    }
}

pub(crate) fn local_name(part: &[u8]) -> Option<&OsStr> {
    Some(OsStr::from_bytes(part))
}

/// The flags with which folders are opened.
const FOLDER: OFlags = OFlags::RDONLY
    .union(OFlags::DIRECTORY)
    .union(OFlags::NOFOLLOW)
    .union(OFlags::CLOEXEC);

/// Makes an open file a program for all users that may read it, or an ordinary file.
pub fn set_executable(file: &File, mode: FileMode) -> io::Result<()> {
    let found = Mode::from_raw_mode(rustix::fs::fstat(file)?.st_mode);
    let mode = match mode {
        FileMode::Program => {
            let readers = (found & READABLE).as_raw_mode() >> 2;
            found | Mode::from_raw_mode(readers)
        }
        FileMode::Plain => found - EXECUTABLE,
    };
    if mode == found {
        return Ok(());
    }
    Ok(rustix::fs::fchmod(file, mode)?)
}

/// Changes the time of an open file, and returns the time of its disk in nanoseconds since 1970. A
/// disk in another machine has a clock of its own.
pub fn disk_time(file: &File) -> io::Result<i64> {
    let now = Timespec {
        tv_sec: 0,
        tv_nsec: UTIME_NOW,
    };
    let times = Timestamps {
        last_access: now,
        last_modification: now,
    };
    rustix::fs::futimens(file, &times)?;
    Ok(DiskEntry::of_file(file)?.modified_ns)
}

/// Whether an error says that a file, or a folder above it, does not exist.
pub fn is_absent(error: &io::Error) -> bool {
    let absent = [Errno::NOENT, Errno::NOTDIR, Errno::LOOP];
    let number = error.raw_os_error();
    absent
        .iter()
        .any(|absent| Some(absent.raw_os_error()) == number)
}

/// The way in which a file gets another name.
#[derive(Clone, Copy, Debug)]
enum Renaming {
    /// Nothing has the name yet.
    New,
    /// The file exchanges its name with another one.
    Exchange,
}

#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
fn rename_with(
    old: &File,
    from: &[u8],
    (new, to): (&File, &[u8]),
    renaming: Renaming,
) -> Result<(), Errno> {
    use rustix::fs::RenameFlags;
    let flags = match renaming {
        Renaming::New => RenameFlags::NOREPLACE,
        Renaming::Exchange => RenameFlags::EXCHANGE,
    };
    rustix::fs::renameat_with(old, from, new, to, flags)
}

#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
fn rename_with(_: &File, _: &[u8], _: (&File, &[u8]), _: Renaming) -> Result<(), Errno> {
    Err(Errno::NOSYS)
}

fn nanoseconds(seconds: impl Into<i128>, rest: impl Into<i128>) -> i64 {
    let all = seconds.into() * 1_000_000_000 + rest.into();
    i64::try_from(all).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_can_be_run_by_its_readers() {
        let file = tempfile::tempfile().unwrap();
        rustix::fs::fchmod(&file, Mode::from_raw_mode(0o640)).unwrap();
        let mode = || Mode::from_raw_mode(rustix::fs::fstat(&file).unwrap().st_mode);
        set_executable(&file, FileMode::Program).unwrap();
        assert_eq!(mode(), Mode::from_raw_mode(0o750));
        set_executable(&file, FileMode::Plain).unwrap();
        assert_eq!(mode(), Mode::from_raw_mode(0o640));
    }
}
