//! Measures the age of the oldest unfinished operation on the contents of files.
//!
//! No thread can interrupt an operation on a disk that hangs. The node therefore creates and
//! removes no further files, so that requests fail at once, and do not use up its threads.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use meshwork_base::locked::Locked;

use super::disk::{ContentDisk, ContentFile};

/// The running operations on a disk.
#[derive(Debug)]
pub(super) struct DiskWatch {
    /// The start of each operation, in the order of their numbers.
    running: Locked<BTreeMap<u64, Instant>>,
    patience: Duration,
}

/// A disk or a file whose operations a [`DiskWatch`] measures.
#[derive(Debug)]
pub(super) struct Watched<T> {
    pub(super) inner: T,
    pub(super) watch: Arc<DiskWatch>,
}

/// Ends the measurement of an operation, also after a panic.
struct RunningOperation<'a> {
    watch: &'a DiskWatch,
    number: u64,
}

/// The age at which an operation hangs. A slow memory card flushes 60 MB in this time.
const HANGS_AFTER: Duration = Duration::from_secs(60);

impl Default for DiskWatch {
    fn default() -> Self {
        Self {
            running: Locked::default(),
            patience: HANGS_AFTER,
        }
    }
}

impl DiskWatch {
    /// Returns the age of the oldest operation, if it hangs.
    pub(super) fn hangs_for(&self) -> Option<Duration> {
        let age = self.running.lock().values().next()?.elapsed();
        (age >= self.patience).then_some(age)
    }

    fn measure<T>(&self, operation: impl FnOnce() -> T) -> T {
        let mut running = self.running.lock();
        let number = running.keys().next_back().map_or(0, |last| last + 1);
        running.insert(number, Instant::now());
        drop(running);

        let _running = RunningOperation {
            watch: self,
            number,
        };
        operation()
    }

    /// Runs an operation unless an earlier one hangs. A refused upload also removes its files.
    fn admit<T>(&self, operation: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let Some(age) = self.hangs_for() else {
            return self.measure(operation);
        };
        let message = format!(
            "the disk with the contents of files has not answered for {} s: use another member",
            age.as_secs()
        );
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    }
}

impl Drop for RunningOperation<'_> {
    fn drop(&mut self) {
        self.watch.running.lock().remove(&self.number);
    }
}

impl<T> Watched<T> {
    fn file(&self, inner: Box<dyn ContentFile>) -> Box<dyn ContentFile> {
        let watch = Arc::clone(&self.watch);
        Box::new(Watched { inner, watch })
    }
}

impl<T: ContentDisk> ContentDisk for Watched<T> {
    fn open(&self, path: &Path) -> io::Result<Option<Box<dyn ContentFile>>> {
        let file = self.watch.measure(|| self.inner.open(path))?;
        Ok(file.map(|it| self.file(it)))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn ContentFile>> {
        let file = self.watch.admit(|| self.inner.create(path))?;
        Ok(self.file(file))
    }

    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        self.watch.measure(|| self.inner.read(path))
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.watch.measure(|| self.inner.write(path, bytes))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.watch.measure(|| self.inner.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.watch.admit(|| self.inner.remove(path))
    }

    fn list(&self, folder: &Path) -> Vec<PathBuf> {
        self.watch.measure(|| self.inner.list(folder))
    }

    fn changed(&self, path: &Path) -> Option<SystemTime> {
        self.watch.measure(|| self.inner.changed(path))
    }

    fn touch(&self, path: &Path) -> io::Result<()> {
        self.watch.measure(|| self.inner.touch(path))
    }
}

impl ContentFile for Watched<Box<dyn ContentFile>> {
    fn read_at(&self, bytes: &mut [u8], position: u64) -> io::Result<()> {
        self.watch.measure(|| self.inner.read_at(bytes, position))
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.watch.measure(|| self.inner.write_at(bytes, position))
    }

    fn sync(&self) -> io::Result<()> {
        self.watch.measure(|| self.inner.sync())
    }

    fn uncache(&self, bytes: u64) {
        self.inner.uncache(bytes);
    }

    fn length(&self) -> io::Result<u64> {
        self.watch.measure(|| self.inner.length())
    }

    fn set_length(&self, bytes: u64) -> io::Result<()> {
        self.watch.measure(|| self.inner.set_length(bytes))
    }

    fn lock(&self) -> io::Result<bool> {
        self.inner.lock()
    }

    /// This is not measured, because the user's file may be on a dead share.
    fn copy_from(&self, source: &File, position: u64, max: u64) -> io::Result<u64> {
        self.inner.copy_from(source, position, max)
    }

    /// This is not measured, because the user's file may be on a dead share.
    fn copy_to(&self, target: &File, position: u64, length: u64) -> io::Result<()> {
        self.inner.copy_to(target, position, length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::content::disk::MachineDisk;

    #[test]
    fn a_hanging_operation_refuses_new_files_until_it_ends() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a");
        let watch = Arc::new(DiskWatch {
            patience: Duration::ZERO,
            ..DiskWatch::default()
        });
        let disk = Watched {
            inner: MachineDisk,
            watch: Arc::clone(&watch),
        };
        let file = disk.create(&path).unwrap();

        watch.measure(|| {
            // Operations that end meanwhile, such as those in the page cache, prove nothing.
            file.write_at(b"a", 0).unwrap();
            assert!(watch.hangs_for().is_some());
            let refusal = disk.create(&path).unwrap_err();
            assert!(refusal.to_string().contains("another member"), "{refusal}");
            disk.remove(&path).unwrap_err();
        });

        assert_eq!(watch.hangs_for(), None);
        disk.create(&path).unwrap();
    }
}
