//! Access to the files below a folder that never leaves it.
//!
//! Each part of a path is opened on its own, and a link is never followed. No path can therefore
//! lead out of the folder, also if another program replaces a folder by a link at the wrong moment.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use meshwork_folder::{FileMode, FolderPath};
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, Timespec, Timestamps, UTIME_NOW};
use rustix::io::Errno;

/// A folder, through which the files below it are reached.
#[derive(Debug)]
pub struct Beneath {
    root: OwnedFd,
    path: PathBuf,
    device: Stat,
}

/// An entry of a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskEntry {
    pub kind: EntryType,
    pub bytes: u64,
    /// In nanoseconds since 1970.
    pub modified_ns: i64,
    pub accessed_ns: i64,
    /// When the file was last renamed, or got other properties.
    pub changed_ns: i64,
    pub inode: u64,
    pub mode: Mode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryType {
    File,
    Directory,
    Symlink,
    /// A socket, a pipe or a device.
    Special,
}

/// The permissions of all users except the owner.
const SHARED: Mode = Mode::RWXG.union(Mode::RWXO);
/// The bits that make a file a program.
const EXECUTABLE: Mode = Mode::XUSR.union(Mode::XGRP).union(Mode::XOTH);
const READABLE: Mode = Mode::RUSR.union(Mode::RGRP).union(Mode::ROTH);

impl DiskEntry {
    /// Returns the entry of an open file.
    pub fn of_file(file: &File) -> io::Result<Self> {
        Ok(Self::of(&rustix::fs::fstat(file)?))
    }

    fn of(found: &Stat) -> Self {
        Self {
            kind: match FileType::from_raw_mode(found.st_mode) {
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
            mode: Mode::from_raw_mode(found.st_mode),
        }
    }

    /// Whether only the owner has access.
    pub fn is_private(&self) -> bool {
        !self.mode.intersects(SHARED)
    }

    pub fn is_executable(&self) -> bool {
        self.mode.intersects(EXECUTABLE)
    }
}

impl Beneath {
    /// Opens a folder, which must not be a link itself.
    pub fn open(path: &Path) -> io::Result<Self> {
        let root = rustix::fs::open(path, FOLDER, Mode::empty())?;
        Ok(Self {
            device: rustix::fs::fstat(&root)?,
            root,
            path: path.to_path_buf(),
        })
    }

    /// Returns the path of the folder.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the path of the folder still leads to the same folder. It does not if its disk was
    /// unmounted.
    pub fn is_in_place(&self) -> bool {
        let found = rustix::fs::lstat(&self.path);
        found.is_ok_and(|found| {
            (found.st_dev, found.st_ino) == (self.device.st_dev, self.device.st_ino)
        })
    }

    /// Opens a folder, or the whole one. It must be on the same disk.
    pub fn folder(&self, path: Option<&FolderPath>) -> io::Result<OwnedFd> {
        let mut parts = path.into_iter().flat_map(FolderPath::parts);
        let first = parts.next().unwrap_or(b".");
        let mut folder = rustix::fs::openat(&self.root, first, FOLDER, Mode::empty())?;
        for part in parts {
            folder = rustix::fs::openat(&folder, part, FOLDER, Mode::empty())?;
        }
        match rustix::fs::fstat(&folder)?.st_dev == self.device.st_dev {
            true => Ok(folder),
            false => Err(Errno::XDEV.into()),
        }
    }

    /// Whether the files on this disk keep their numbers. On disks without numbers, the system
    /// invents new ones at any time.
    pub fn has_lasting_numbers(&self) -> bool {
        #[cfg(target_os = "linux")]
        if let Ok(found) = rustix::fs::fstatfs(&self.root) {
            return !u32::try_from(found.f_type).is_ok_and(|kind| INVENTS_NUMBERS.contains(&kind));
        }
        true
    }

    /// Whether other machines or programs can change files without a report by this system.
    pub fn is_remote(&self) -> bool {
        #[cfg(target_os = "linux")]
        if let Ok(found) = rustix::fs::fstatfs(&self.root) {
            return u32::try_from(found.f_type).is_ok_and(|kind| REMOTE.contains(&kind));
        }
        false
    }

    /// Returns the free bytes of the disk, and its size.
    pub fn space(&self) -> io::Result<(u64, u64)> {
        let found = rustix::fs::fstatvfs(&self.root)?;
        Ok((
            found.f_bavail.saturating_mul(found.f_frsize),
            found.f_blocks.saturating_mul(found.f_frsize),
        ))
    }

    fn parent(&self, path: &FolderPath) -> io::Result<OwnedFd> {
        self.folder(path.parent().as_ref())
    }

    /// Returns the names in a folder.
    pub fn names(&self, folder: impl AsFd) -> io::Result<Vec<Vec<u8>>> {
        self.names_in(folder)?.collect()
    }

    /// The same, one by one.
    pub fn names_in(
        &self,
        folder: impl AsFd,
    ) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>>> {
        let names = Dir::read_from(folder)?.map(|entry| Ok(entry?.file_name().to_bytes().to_vec()));
        Ok(names.filter(|name: &io::Result<Vec<u8>>| !matches!(name.as_deref(), Ok(b"." | b".."))))
    }

    /// Returns an entry of an open folder, or `None` if it does not exist.
    pub fn entry_in(&self, folder: impl AsFd, name: &[u8]) -> io::Result<Option<DiskEntry>> {
        match rustix::fs::statat(folder, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(found) => Ok(Some(DiskEntry::of(&found))),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the entry at a path, or `None` if it does not exist.
    pub fn entry(&self, path: &FolderPath) -> io::Result<Option<DiskEntry>> {
        match self.parent(path) {
            Ok(parent) => self.entry_in(parent, path.file_name()),
            Err(error) if is_absent(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Opens a file for reading.
    pub fn open_file(&self, path: &FolderPath) -> io::Result<File> {
        // Without `NONBLOCK`, this would wait for the other end of a pipe.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let parent = self.parent(path)?;
        let file = rustix::fs::openat(parent, path.file_name(), flags, Mode::empty())?;
        Ok(File::from(file))
    }

    /// Opens a file for reading and writing.
    pub fn open_to_write(&self, path: &FolderPath) -> io::Result<File> {
        let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let parent = self.parent(path)?;
        let file = rustix::fs::openat(parent, path.file_name(), flags, Mode::empty())?;
        Ok(File::from(file))
    }

    /// Creates a new file with the usual permissions of the user.
    pub fn create_file(&self, path: &FolderPath) -> io::Result<File> {
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW;
        let mode = Mode::from_raw_mode(0o666);
        let parent = self.parent(path)?;
        let flags = flags | OFlags::CLOEXEC;
        let file = rustix::fs::openat(parent, path.file_name(), flags, mode)?;
        Ok(File::from(file))
    }

    /// Creates a file in the place of one that an earlier run has left.
    pub fn create_anew(&self, path: &FolderPath) -> io::Result<File> {
        if self.entry(path)?.is_some() {
            self.remove_file(path)?;
        }
        self.create_file(path)
    }

    /// Makes the name of a file durable, or its absence. If another step or a user has removed the
    /// folder of the file meanwhile, this makes the absence of the folder durable.
    pub fn sync_name(&self, path: &FolderPath) -> io::Result<()> {
        match (self.parent(path), path.parent()) {
            (Err(error), Some(folder)) if is_absent(&error) => self.sync_name(&folder),
            (opened, _) => Ok(rustix::fs::fsync(opened?)?),
        }
    }

    /// Creates the folders above a path that do not exist yet.
    pub fn create_parents(&self, path: &FolderPath) -> io::Result<()> {
        let Some(parent) = path.parent() else {
            return Ok(());
        };
        let mut folder = self.folder(None)?;
        for part in parent.parts() {
            match rustix::fs::mkdirat(&folder, part, Mode::from_raw_mode(0o777)) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }
            folder = rustix::fs::openat(&folder, part, FOLDER, Mode::empty())?;
        }
        Ok(())
    }

    /// Moves a file to a free place.
    pub fn rename_new(&self, from: &FolderPath, to: &FolderPath) -> io::Result<()> {
        let (old, new) = (self.parent(from)?, self.parent(to)?);
        let (from, to) = (from.file_name(), to.file_name());
        let renamed = rename_with(&old, from, (&new, to), Renaming::New);
        if !renamed.is_err_and(lacks_support) {
            return Ok(renamed?);
        }
        match rustix::fs::linkat(&old, from, &new, to, AtFlags::empty()) {
            Ok(()) => Ok(rustix::fs::unlinkat(&old, from, AtFlags::empty())?),
            Err(Errno::EXIST) => Err(Errno::EXIST.into()),
            // The file system has no links either, so another program could create the file at this
            // moment.
            Err(_) if self.entry_in(&new, to)?.is_none() => {
                Ok(rustix::fs::renameat(&old, from, &new, to)?)
            }
            Err(_) => Err(Errno::EXIST.into()),
        }
    }

    /// Moves a synced file to its final path, durably, and replaces the one there.
    pub fn replace_file(&self, from: &FolderPath, to: &FolderPath) -> io::Result<()> {
        let (old, new) = (self.parent(from)?, self.parent(to)?);
        rustix::fs::renameat(&old, from.file_name(), &new, to.file_name())?;
        Ok(rustix::fs::fsync(new)?)
    }

    /// Exchanges two files in one moment. Where the file system cannot do this, the other file is
    /// in a spare place in between.
    pub fn exchange(
        &self,
        one: &FolderPath,
        other: &FolderPath,
        spare: impl FnOnce() -> io::Result<FolderPath>,
    ) -> io::Result<()> {
        let (first, second) = (self.parent(one)?, self.parent(other)?);
        let place = (&second, other.file_name());
        let renamed = rename_with(&first, one.file_name(), place, Renaming::Exchange);
        if !renamed.is_err_and(lacks_support) {
            return Ok(renamed?);
        }
        let spare = spare()?;
        self.rename_new(other, &spare)?;
        if let Err(error) = self.rename_new(one, other) {
            self.rename_new(&spare, other)?;
            return Err(error);
        }
        self.rename_new(&spare, one)
    }

    pub fn remove_file(&self, path: &FolderPath) -> io::Result<()> {
        let parent = self.parent(path)?;
        Ok(rustix::fs::unlinkat(
            parent,
            path.file_name(),
            AtFlags::empty(),
        )?)
    }

    /// Lets only the user of the node look into a folder, if the disk has permissions.
    pub fn make_private(&self, folder: &FolderPath) -> io::Result<()> {
        let opened = self.folder(Some(folder))?;
        match rustix::fs::fchmod(opened, Mode::RWXU) {
            Err(error) if error != Errno::PERM && !lacks_support(error) => Err(error.into()),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Removes an empty folder. Returns `false` if it is not empty, or not a folder.
    pub fn remove_folder(&self, path: &FolderPath) -> io::Result<bool> {
        let parent = self.parent(path)?;
        match rustix::fs::unlinkat(parent, path.file_name(), AtFlags::REMOVEDIR) {
            Ok(()) => Ok(true),
            Err(Errno::NOTEMPTY | Errno::EXIST | Errno::NOTDIR) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Removes the folders above a path that are empty, up to one that `stays`.
    pub fn remove_empty_parents(&self, path: &FolderPath, stays: impl Fn(&FolderPath) -> bool) {
        let mut folder = path.parent();
        while let Some(above) = folder {
            if stays(&above) || !self.remove_folder(&above).unwrap_or_default() {
                return;
            }
            folder = above.parent();
        }
    }
}

/// The file systems whose files have no lasting numbers: FAT, exFAT, and most of those that run in
/// a program.
#[cfg(target_os = "linux")]
const INVENTS_NUMBERS: [u32; 3] = [0x4d44, 0x2011_bab0, 0x6573_5546];

/// NFS, SMB (three numbers), 9p, FUSE, Ceph, AFS and the shared folders of VirtualBox.
#[cfg(target_os = "linux")]
const REMOTE: [u32; 9] = [
    0x6969,
    0x517b,
    0xff53_4d42,
    0xfe53_4d42,
    0x0102_1997,
    0x6573_5546,
    0x00c3_6400,
    0x6b41_4653,
    0x786f_4256,
];

/// The flags with which folders are opened.
const FOLDER: OFlags = OFlags::RDONLY
    .union(OFlags::DIRECTORY)
    .union(OFlags::NOFOLLOW)
    .union(OFlags::CLOEXEC);

/// Gives an open file the permissions of another one, without the right to run it as its owner.
pub fn set_permissions(file: &File, mode: Mode) -> io::Result<()> {
    let mode = mode & (Mode::RWXU | Mode::RWXG | Mode::RWXO);
    Ok(rustix::fs::fchmod(file, mode)?)
}

/// Takes all permissions for an open file or folder from users other than its owner.
pub fn set_private(file: &File) -> io::Result<()> {
    let found = DiskEntry::of_file(file)?;
    match found.is_private() {
        true => Ok(()),
        false => Ok(rustix::fs::fchmod(file, found.mode - SHARED)?),
    }
}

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

fn lacks_support(error: Errno) -> bool {
    [Errno::INVAL, Errno::NOSYS, Errno::NOTSUP, Errno::OPNOTSUPP].contains(&error)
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
    old: &OwnedFd,
    from: &[u8],
    (new, to): (&OwnedFd, &[u8]),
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
fn rename_with(_: &OwnedFd, _: &[u8], _: (&OwnedFd, &[u8]), _: Renaming) -> Result<(), Errno> {
    Err(Errno::NOSYS)
}

fn nanoseconds(seconds: impl Into<i128>, rest: impl Into<i128>) -> i64 {
    let all = seconds.into() * 1_000_000_000 + rest.into();
    i64::try_from(all).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    fn path(text: &str) -> FolderPath {
        FolderPath::new(text.as_bytes()).unwrap()
    }

    #[test]
    fn no_link_leads_out_of_the_folder() {
        let (inside, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(outside.path().join("secret"), "1").unwrap();
        symlink(outside.path(), inside.path().join("link")).unwrap();
        symlink(outside.path().join("secret"), inside.path().join("file")).unwrap();
        fs::write(inside.path().join("new"), "2").unwrap();
        let folder = Beneath::open(inside.path()).unwrap();
        assert!(folder.open_file(&path("link/secret")).is_err());
        assert!(folder.open_file(&path("file")).is_err());
        assert_eq!(folder.entry(&path("link/secret")).unwrap(), None);
        assert_eq!(
            folder.entry(&path("link")).unwrap().unwrap().kind,
            EntryType::Symlink
        );
        assert!(folder.create_file(&path("link/a")).is_err());
        assert!(folder.create_parents(&path("link/b/c")).is_err());
        assert!(folder.rename_new(&path("new"), &path("link/new")).is_err());
        assert!(folder.remove_file(&path("link/secret")).is_err());
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 1);
        assert!(Beneath::open(&inside.path().join("link")).is_err());
    }

    #[test]
    fn files_move_without_replacing_others() {
        let root = tempfile::tempdir().unwrap();
        let folder = Beneath::open(root.path()).unwrap();
        let write = |name: &str, text: &str| {
            folder.create_parents(&path(name)).unwrap();
            io::Write::write_all(
                &mut folder.create_file(&path(name)).unwrap(),
                text.as_bytes(),
            )
        };
        let read = |name: &str| fs::read_to_string(root.path().join(name)).unwrap();
        write("a/b/one", "1").unwrap();
        write("two", "2").unwrap();
        assert!(folder.rename_new(&path("a/b/one"), &path("two")).is_err());
        folder
            .exchange(&path("a/b/one"), &path("two"), || Ok(path("spare")))
            .unwrap();
        assert_eq!((read("a/b/one"), read("two")), ("2".into(), "1".into()));
        folder.rename_new(&path("a/b/one"), &path("three")).unwrap();
        folder.remove_empty_parents(&path("a/b/one"), |_| false);
        assert!(!root.path().join("a").exists());
        assert!(folder.create_file(&path("two")).is_err());
        let names = folder.names(folder.folder(None).unwrap()).unwrap();
        assert_eq!(names.len(), 2);
    }

    #[test]
    fn the_absence_of_a_file_is_flushed_without_its_folder() {
        let root = tempfile::tempdir().unwrap();
        let folder = Beneath::open(root.path()).unwrap();
        folder.sync_name(&path("removed/folders/file")).unwrap();
    }

    #[test]
    fn a_program_can_be_run_by_its_readers() {
        let root = tempfile::tempdir().unwrap();
        let folder = Beneath::open(root.path()).unwrap();
        let file = folder.create_file(&path("run.sh")).unwrap();
        rustix::fs::fchmod(&file, Mode::from_raw_mode(0o640)).unwrap();
        let mode = || folder.entry(&path("run.sh")).unwrap().unwrap().mode;
        set_executable(&file, FileMode::Program).unwrap();
        assert_eq!(mode(), Mode::from_raw_mode(0o750));
        set_executable(&file, FileMode::Plain).unwrap();
        assert_eq!(mode(), Mode::from_raw_mode(0o640));
    }
}
