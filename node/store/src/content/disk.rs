//! The file system on which a node stores contents.

use std::fmt;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use meshwork_base::internals::SharedFlush;
use meshwork_base::platform::{
    explained, read_at, rename, rename_durably, retry_held, sync_folder, uncache, write_at,
    write_atomically,
};

/// The operations on files that contents need.
///
/// Simulated machines have a disk of their own, which loses unsynced bytes in a crash.
pub trait ContentDisk: fmt::Debug + Send + Sync {
    /// Opens a file, or returns `None` if it does not exist.
    fn open(&self, path: &Path) -> io::Result<Option<Box<dyn ContentFile>>>;

    /// Opens a file, and creates it and its folder if they do not exist.
    fn create(&self, path: &Path) -> io::Result<Box<dyn ContentFile>>;

    /// Reads a small file, or returns `None` if it does not exist.
    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>>;

    /// Replaces a small file atomically and durably.
    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()>;

    /// Moves a synced file to its final path, durably, and creates the folder if it does not exist.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file if it exists.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Returns the paths of the files in a folder, in any order.
    fn list(&self, folder: &Path) -> Vec<PathBuf>;

    /// Returns when a file was last changed or [touched](Self::touch), if it exists.
    fn changed(&self, path: &Path) -> Option<SystemTime>;

    /// Records that a file is in use.
    fn touch(&self, path: &Path) -> io::Result<()>;
}

/// An open file. Several threads can use it at the same time.
pub trait ContentFile: fmt::Debug + Send + Sync {
    /// Fills `bytes` from a position.
    fn read_at(&self, bytes: &mut [u8], position: u64) -> io::Result<()>;

    /// Writes all bytes at a position.
    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<()>;

    /// Makes everything durable that was written before the call.
    fn sync(&self) -> io::Result<()>;

    /// Says that the first bytes will not be read soon, so that they need not stay in memory.
    fn uncache(&self, _bytes: u64) {}

    fn length(&self) -> io::Result<u64>;

    fn set_length(&self, bytes: u64) -> io::Result<()>;

    /// Locks the file until it is closed. Returns `false` if another user has locked it.
    fn lock(&self) -> io::Result<bool>;

    /// Copies the next bytes of a file of the user to a position, at most `max`, and returns their
    /// number. Only one thread may copy at a time.
    fn copy_from(&self, source: &File, position: u64, max: u64) -> io::Result<u64> {
        let mut bytes = Vec::new();
        let length = source.take(max).read_to_end(&mut bytes)?;
        self.write_at(&bytes, position)?;
        Ok(length as u64)
    }

    /// Appends bytes from a position on to a file of the user. Only one thread may copy at a time.
    fn copy_to(&self, mut target: &File, position: u64, length: u64) -> io::Result<()> {
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        self.read_at(&mut bytes, position)?;
        target.write_all(&bytes)
    }
}

/// The disk of a machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct MachineDisk;

impl ContentDisk for MachineDisk {
    fn open(&self, path: &Path) -> io::Result<Option<Box<dyn ContentFile>>> {
        match OpenOptions::new().read(true).write(true).open(path) {
            Ok(file) => Ok(Some(Box::new(file))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(explained(path, error)),
        }
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn ContentFile>> {
        create_folder_of(path)?;
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let file = options.open(path);
        Ok(Box::new(file.map_err(|error| explained(path, error))?))
    }

    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        match fs::read(path) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(explained(path, error)),
        }
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        create_folder_of(path)?;
        write_atomically(path, bytes)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        create_folder_of(to)?;
        rename_durably(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        match retry_held(|| fs::remove_file(path)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn list(&self, folder: &Path) -> Vec<PathBuf> {
        let files = fs::read_dir(folder).into_iter().flatten().flatten();
        files.map(|file| file.path()).collect()
    }

    fn changed(&self, path: &Path) -> Option<SystemTime> {
        fs::metadata(path).ok()?.modified().ok()
    }

    fn touch(&self, path: &Path) -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(path)?;
        file.set_modified(SystemTime::now())
    }
}

/// Flushes a file on the disk of a machine and moves it durably, together with other threads.
pub(super) fn move_together(
    shared: &SharedFlush,
    file: &dyn ContentFile,
    from: &Path,
    to: &Path,
) -> io::Result<()> {
    shared.flush(|| file.sync())?;
    create_folder_of(to)?;
    rename(from, to)?;
    shared.flush(|| to.parent().map_or(Ok(()), sync_folder))
}

fn create_folder_of(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(folder) => meshwork_base::platform::create_private_folder(folder)
            .map_err(|error| explained(folder, error)),
        None => Ok(()),
    }
}

impl ContentFile for File {
    fn read_at(&self, bytes: &mut [u8], position: u64) -> io::Result<()> {
        read_at(self, bytes, position)
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        write_at(self, bytes, position)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn uncache(&self, bytes: u64) {
        uncache(self, bytes);
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn set_length(&self, bytes: u64) -> io::Result<()> {
        self.set_len(bytes)
    }

    fn lock(&self) -> io::Result<bool> {
        match self.try_lock() {
            Ok(()) => Ok(true),
            Err(TryLockError::WouldBlock) => Ok(false),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// The copy takes no space if the file system can share it.
    fn copy_from(&self, source: &File, position: u64, max: u64) -> io::Result<u64> {
        let mut data = self;
        data.seek(SeekFrom::Start(position))?;
        io::copy(&mut source.take(max), &mut data)
    }

    /// The copy takes no space if the file system can share it.
    fn copy_to(&self, mut target: &File, position: u64, length: u64) -> io::Result<()> {
        let mut data = self;
        data.seek(SeekFrom::Start(position))?;
        match io::copy(&mut data.take(length), &mut target)? == length {
            true => Ok(()),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}
