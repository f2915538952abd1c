//! Makes the new files of a batch durable.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;

use super::beneath::Beneath;

/// The way in which some new files become durable.
#[derive(Debug)]
pub enum FileFlush {
    /// Each file is flushed by itself, which waits for the disk each time.
    Each,
    /// The whole file system is flushed once. This also waits for the writes of other programs.
    ///
    /// The system reports the failed writes since this descriptor was opened.
    Together(OwnedFd),
}

/// The number of files from which a flush of the whole file system is usually faster.
const TOGETHER_FROM: usize = 16;

impl FileFlush {
    /// Chooses the way for a number of files. Call this before the first one is written.
    pub fn begin(folder: &Beneath, files: usize) -> Self {
        let root = (files >= TOGETHER_FROM).then(|| folder.folder(None).ok());
        let root = root.flatten().filter(whole::is_reliable);
        root.map_or(Self::Each, Self::Together)
    }

    /// Adds a file that is completely written.
    pub fn add(&self, file: &File) -> io::Result<()> {
        match self {
            Self::Each => file.sync_all(),
            Self::Together(_) => Ok(()),
        }
    }

    /// Waits until all added files are durable. After an error, any of them may be damaged.
    pub fn end(self) -> io::Result<()> {
        match self {
            Self::Each => Ok(()),
            Self::Together(root) => whole::flush(&root),
        }
    }
}

#[cfg(target_os = "linux")]
mod whole {
    use super::{OwnedFd, io};

    /// The file systems that `syncfs` makes durable: ext4, XFS, Btrfs and F2FS. It does not reach
    /// the server of a FUSE mount, for example.
    const FILE_SYSTEMS: [u32; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010];
    /// The first release of Linux in which `syncfs` reports failed writes.
    const REPORTS_FROM: [u32; 2] = [5, 8];

    pub(super) fn is_reliable(root: &OwnedFd) -> bool {
        let kind = rustix::fs::fstatfs(root).ok();
        let kind = kind.and_then(|found| u32::try_from(found.f_type).ok());
        kind.is_some_and(|kind| FILE_SYSTEMS.contains(&kind))
            && reports_failures(&rustix::system::uname().release().to_string_lossy())
    }

    pub(super) fn flush(root: &OwnedFd) -> io::Result<()> {
        Ok(rustix::fs::syncfs(root)?)
    }

    fn reports_failures(release: &str) -> bool {
        let numbers = release.split(|it: char| !it.is_ascii_digit());
        let numbers = numbers.map(|it| it.parse::<u32>().unwrap_or_default());
        numbers.take(2).ge(REPORTS_FROM)
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn old_kernels_flush_each_file() {
            for release in ["5.8.0", "5.10.0-33-amd64", "6.1-rc2"] {
                assert!(reports_failures(release), "{release}");
            }
            for release in ["4.19.0", "5.7.19", "", "unknown"] {
                assert!(!reports_failures(release), "{release}");
            }
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod whole {
    use super::{OwnedFd, io};

    pub(super) const fn is_reliable(_: &OwnedFd) -> bool {
        false
    }

    pub(super) fn flush(_: &OwnedFd) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
