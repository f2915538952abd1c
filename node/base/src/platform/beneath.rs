//! Access to the files below a folder that never leaves it.
//!
//! Each part of a path is opened on its own, and a link is never followed. No path can therefore
//! lead out of the folder, also if another program replaces a folder by a link at the wrong moment.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use meshwork_folder::FolderPath;

use super::system::{self, OpenDirectory, is_absent};

/// A folder, through which the files below it are reached.
#[derive(Debug)]
pub struct Beneath {
    root: OpenDirectory,
    path: PathBuf,
    /// The device and the inode of the folder.
    pub(super) number: (u64, u64),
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
    pub audience: FileAudience,
    pub is_executable: bool,
}

/// The widest class of users with any access to an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileAudience {
    Owner,
    Group,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryType {
    File,
    Directory,
    Symlink,
    /// A socket, a pipe or a device.
    Special,
}

/// The purpose for which a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileUse {
    Read,
    Write,
    Create,
}

impl OpenDirectory {
    /// Returns the names in the directory.
    pub fn names(&self) -> io::Result<Vec<Vec<u8>>> {
        self.each_name()?.collect()
    }
}

impl Beneath {
    /// Opens a folder, which must not be a link itself.
    pub fn open(path: &Path) -> io::Result<Self> {
        let root = OpenDirectory::open(path)?;
        Ok(Self {
            number: root.number()?,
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
        Self::open(&self.path).is_ok_and(|found| found.number == self.number)
    }

    /// Opens a folder, or the whole one. It must be on the same disk.
    pub fn folder(&self, path: Option<&FolderPath>) -> io::Result<OpenDirectory> {
        let mut parts = path.into_iter().flat_map(FolderPath::parts);
        let first = parts
            .next()
            .map_or_else(|| self.root.reopen(), |it| self.root.enter(it))?;
        let folder = parts.try_fold(first, |folder, part| folder.enter(part))?;
        match folder.number()?.0 == self.number.0 {
            true => Ok(folder),
            false => Err(io::ErrorKind::CrossesDevices.into()),
        }
    }

    /// Whether the files on this disk keep their numbers. On disks without numbers, the system
    /// invents new ones at any time.
    pub fn has_lasting_numbers(&self) -> bool {
        system::has_lasting_numbers(&self.root)
    }

    /// Whether other machines or programs can change files without a report by this system.
    pub fn is_remote(&self) -> bool {
        system::is_remote(&self.root)
    }

    /// Returns the free bytes of the disk, and its size.
    pub fn space(&self) -> io::Result<(u64, u64)> {
        let found = fs4::statvfs(&self.path)?;
        Ok((found.available_space(), found.total_space()))
    }

    fn parent(&self, path: &FolderPath) -> io::Result<OpenDirectory> {
        self.folder(path.parent().as_ref())
    }

    /// Returns the entry at a path, or `None` if it does not exist.
    pub fn entry(&self, path: &FolderPath) -> io::Result<Option<DiskEntry>> {
        match self.parent(path) {
            Ok(parent) => parent.entry(path.file_name()),
            Err(error) if is_absent(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Opens a file for reading.
    pub fn open_file(&self, path: &FolderPath) -> io::Result<File> {
        self.parent(path)?
            .open_file(path.file_name(), FileUse::Read)
    }

    /// Opens a file for reading and writing.
    pub fn open_to_write(&self, path: &FolderPath) -> io::Result<File> {
        self.parent(path)?
            .open_file(path.file_name(), FileUse::Write)
    }

    /// Creates a new file with the usual permissions of the user.
    pub fn create_file(&self, path: &FolderPath) -> io::Result<File> {
        self.parent(path)?
            .open_file(path.file_name(), FileUse::Create)
    }

    /// Returns the target of a symbolic link, which is not followed.
    pub fn read_link(&self, path: &FolderPath) -> io::Result<Vec<u8>> {
        self.parent(path)?.read_link(path.file_name())
    }

    /// Creates a symbolic link with a date in milliseconds since 1970. Returns `false` if the disk or the
    /// system has no links.
    pub fn create_link(
        &self,
        path: &FolderPath,
        target: &[u8],
        modified_ms: i64,
    ) -> io::Result<bool> {
        self.parent(path)?
            .create_link(path.file_name(), target, modified_ms)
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
            (opened, _) => opened?.flush(),
        }
    }

    /// Creates the folders above a path that do not exist yet.
    pub fn create_parents(&self, path: &FolderPath) -> io::Result<()> {
        let Some(parent) = path.parent() else {
            return Ok(());
        };
        let mut folder = self.folder(None)?;
        for part in parent.parts() {
            match folder.create_directory(part) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                Ok(()) | Err(_) => folder = folder.enter(part)?,
            }
        }
        Ok(())
    }

    /// Moves a file to a free place.
    pub fn rename_new(&self, from: &FolderPath, to: &FolderPath) -> io::Result<()> {
        let (old, new) = (self.parent(from)?, self.parent(to)?);
        old.rename_new(from.file_name(), &new, to.file_name())
    }

    /// Moves a synced file to its final path, durably, and replaces the one there.
    pub fn replace_file(&self, from: &FolderPath, to: &FolderPath) -> io::Result<()> {
        let (old, new) = (self.parent(from)?, self.parent(to)?);
        old.replace(from.file_name(), &new, to.file_name())?;
        new.flush()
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
        if first.exchange(one.file_name(), &second, other.file_name())? {
            return Ok(());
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
        self.parent(path)?.remove_file(path.file_name())
    }

    /// Gives a new file the permissions of the file that it will replace, if that still exists. On
    /// Unix, these are the owner, the group, the mode, the access control list and the extended
    /// attributes.
    pub fn copy_permissions(&self, from: &FolderPath, to: &FolderPath) -> io::Result<()> {
        if self
            .entry(from)?
            .is_none_or(|it| it.kind != EntryType::File)
        {
            return Ok(());
        }
        let (old, new) = (self.parent(from)?, self.parent(to)?);
        old.copy_permissions(from.file_name(), &new, to.file_name())
    }

    /// Gives a new file the group that it would have got if it had been created at its final path.
    pub fn inherit_group(&self, file: &File, to: &FolderPath) -> io::Result<()> {
        match (self.parent(to), to.parent()) {
            (Err(error), Some(folder)) if is_absent(&error) => self.inherit_group(file, &folder),
            (opened, _) => opened?.pass_group_on(file),
        }
    }

    /// Takes all access to a file or folder from the users outside of an audience.
    pub fn restrict(&self, path: &FolderPath, audience: FileAudience) -> io::Result<()> {
        let is_link = || {
            Ok::<_, io::Error>(
                self.entry(path)?
                    .is_some_and(|it| it.kind == EntryType::Symlink),
            )
        };
        if audience == FileAudience::All || is_link()? {
            return Ok(());
        }
        self.parent(path)?.restrict(path.file_name(), audience)
    }

    /// Keeps other users away from the files that move into a folder.
    pub fn make_private(&self, folder: &FolderPath) -> io::Result<()> {
        self.folder(Some(folder))?.conceal()
    }

    /// Removes an empty folder. Returns `false` if it is not empty, or not a folder.
    pub fn remove_folder(&self, path: &FolderPath) -> io::Result<bool> {
        use io::ErrorKind::{AlreadyExists, DirectoryNotEmpty, NotADirectory};
        match self.parent(path)?.remove_directory(path.file_name()) {
            Err(error)
                if [DirectoryNotEmpty, AlreadyExists, NotADirectory].contains(&error.kind()) =>
            {
                Ok(false)
            }
            removed => removed.map(|()| true),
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

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn path(text: &str) -> FolderPath {
        FolderPath::new(text.as_bytes()).unwrap()
    }

    #[test]
    #[cfg(unix)]
    fn no_link_leads_out_of_the_folder() {
        use std::os::unix::fs::symlink;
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
        let names = folder.folder(None).unwrap().names().unwrap();
        assert_eq!(names.len(), 2);
    }

    #[test]
    fn the_absence_of_a_file_is_flushed_without_its_folder() {
        let root = tempfile::tempdir().unwrap();
        let folder = Beneath::open(root.path()).unwrap();
        folder.sync_name(&path("removed/folders/file")).unwrap();
    }
}
