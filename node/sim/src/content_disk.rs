//! The disk for the contents of files on a simulated machine.
//!
//! Bytes are durable only after a sync. A crash can come between any two steps of a call.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use meshwork_base::locked::Locked;
use meshwork_store::content::{ContentDisk, ContentFile};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

/// The disk. Clones refer to the same one.
#[derive(Clone, Debug, Default)]
pub(crate) struct SimContentDisk(Arc<Locked<DiskBook>>);

/// The files of a disk, and the call that is in progress.
#[derive(Debug, Default)]
struct DiskBook {
    now: DiskFiles,
    call: Option<DiskCall>,
}

/// A call that a crash can interrupt.
#[derive(Debug)]
struct DiskCall {
    before: DiskFiles,
    steps: Vec<DiskStep>,
}

#[derive(Clone, Debug, Default)]
struct DiskFiles {
    /// The number of the file under each path.
    paths: BTreeMap<PathBuf, u64>,
    files: BTreeMap<u64, FileBytes>,
    last: u64,
}

#[derive(Clone, Debug, Default)]
struct FileBytes {
    written: Arc<Vec<u8>>,
    durable: Arc<Vec<u8>>,
}

/// A change of the disk. Changes of names and lengths are durable at once.
#[derive(Clone, Debug)]
enum DiskStep {
    Create(PathBuf),
    Write {
        file: u64,
        position: usize,
        bytes: Vec<u8>,
    },
    SetLength {
        file: u64,
        bytes: usize,
    },
    Sync(u64),
    /// Replaces a small file atomically.
    Replace(PathBuf, Vec<u8>),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
}

/// An open file.
#[derive(Debug)]
struct SimContentFile {
    disk: SimContentDisk,
    file: u64,
}

impl SimContentDisk {
    /// Begins a call, unless another one is in progress. Until it [ends](Self::end), a crash can
    /// take a part of it.
    pub(crate) fn begin(&self) -> bool {
        let mut book = self.0.lock();
        let is_idle = book.call.is_none();
        if is_idle {
            book.call = Some(DiskCall {
                before: book.now.clone(),
                steps: Vec::new(),
            });
        }
        is_idle
    }

    pub(crate) fn end(&self) {
        self.0.lock().call = None;
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.0.lock().call.is_some()
    }

    /// Returns the disk as it is after a crash at this moment.
    pub(crate) fn after_crash(&self, rng: &mut ChaCha8Rng) -> Self {
        let book = self.0.lock();
        let mut files = match &book.call {
            None => book.now.clone(),
            Some(DiskCall { before, steps }) => {
                let count = rng.random_range(0..=steps.len());
                let mut files = before.clone();
                for step in steps.iter().take(count) {
                    files.apply(step);
                }
                files
            }
        };
        for file in files.files.values_mut() {
            file.written = Arc::clone(&file.durable);
        }
        let (now, call) = (files, None);
        Self(Arc::new(Locked::new(DiskBook { now, call })))
    }

    fn apply(&self, step: DiskStep) {
        let mut book = self.0.lock();
        book.now.apply(&step);
        if let Some(call) = &mut book.call {
            call.steps.push(step);
        }
    }

    /// Returns the bytes of a file as a program sees them.
    fn bytes(&self, file: u64) -> io::Result<Arc<Vec<u8>>> {
        let book = self.0.lock();
        let found = book.now.files.get(&file);
        let found = found.map(|file| Arc::clone(&file.written));
        found.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn number(&self, path: &Path) -> Option<u64> {
        self.0.lock().now.paths.get(path).copied()
    }

    fn file(&self, file: u64) -> Box<dyn ContentFile> {
        let disk = self.clone();
        Box::new(SimContentFile { disk, file })
    }
}

impl DiskFiles {
    fn apply(&mut self, step: &DiskStep) {
        match step {
            DiskStep::Create(path) => {
                self.create(path);
            }
            DiskStep::Write {
                file,
                position,
                bytes,
            } => {
                if let Some(file) = self.files.get_mut(file) {
                    let written = Arc::make_mut(&mut file.written);
                    let end = position + bytes.len();
                    written.resize(written.len().max(end), 0);
                    let target = written.get_mut(*position..end);
                    target
                        .expect("the file is long enough")
                        .copy_from_slice(bytes);
                }
            }
            DiskStep::SetLength { file, bytes } => {
                if let Some(file) = self.files.get_mut(file) {
                    Arc::make_mut(&mut file.written).resize(*bytes, 0);
                    Arc::make_mut(&mut file.durable).resize(*bytes, 0);
                }
            }
            DiskStep::Sync(file) => {
                if let Some(file) = self.files.get_mut(file) {
                    file.durable = Arc::clone(&file.written);
                }
            }
            DiskStep::Replace(path, bytes) => {
                self.paths.remove(path);
                let file = self.create(path);
                let written = Arc::new(bytes.clone());
                let durable = Arc::clone(&written);
                self.files.insert(file, FileBytes { written, durable });
            }
            DiskStep::Rename(from, to) => {
                if let Some(file) = self.paths.remove(from) {
                    self.paths.insert(to.clone(), file);
                }
            }
            // Open files keep their bytes, as on a real disk.
            DiskStep::Remove(path) => {
                self.paths.remove(path);
            }
        }
    }

    /// Returns the file under a path, which is created if it does not exist.
    fn create(&mut self, path: &Path) -> u64 {
        if let Some(file) = self.paths.get(path) {
            return *file;
        }
        self.last += 1;
        self.paths.insert(path.to_path_buf(), self.last);
        self.files.insert(self.last, FileBytes::default());
        self.last
    }
}

impl ContentDisk for SimContentDisk {
    fn open(&self, path: &Path) -> io::Result<Option<Box<dyn ContentFile>>> {
        Ok(self.number(path).map(|file| self.file(file)))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn ContentFile>> {
        self.apply(DiskStep::Create(path.to_path_buf()));
        let file = self.number(path).expect("it was created");
        Ok(self.file(file))
    }

    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        let bytes = self.number(path).map(|file| self.bytes(file)).transpose()?;
        Ok(bytes.map(|bytes| bytes.to_vec()))
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.apply(DiskStep::Replace(path.to_path_buf(), bytes.to_vec()));
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.apply(DiskStep::Rename(from.to_path_buf(), to.to_path_buf()));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.apply(DiskStep::Remove(path.to_path_buf()));
        Ok(())
    }

    fn list(&self, folder: &Path) -> Vec<PathBuf> {
        let book = self.0.lock();
        let paths = book.now.paths.keys();
        let inside = paths.filter(|path| path.parent() == Some(folder));
        inside.cloned().collect()
    }

    fn changed(&self, path: &Path) -> Option<SystemTime> {
        // Nothing in the simulation depends on the age of a file.
        self.number(path).map(|_| SystemTime::UNIX_EPOCH)
    }

    fn touch(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

impl ContentFile for SimContentFile {
    fn read_at(&self, bytes: &mut [u8], position: u64) -> io::Result<()> {
        let found = self.disk.bytes(self.file)?;
        let begin = usize::try_from(position).map_err(io::Error::other)?;
        let found = found.get(begin..begin + bytes.len());
        let found = found.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
        bytes.copy_from_slice(found);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.disk.apply(DiskStep::Write {
            file: self.file,
            position: usize::try_from(position).map_err(io::Error::other)?,
            bytes: bytes.to_vec(),
        });
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.apply(DiskStep::Sync(self.file));
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.disk.bytes(self.file)?.len() as u64)
    }

    fn set_length(&self, bytes: u64) -> io::Result<()> {
        self.disk.apply(DiskStep::SetLength {
            file: self.file,
            bytes: usize::try_from(bytes).map_err(io::Error::other)?,
        });
        Ok(())
    }

    fn lock(&self) -> io::Result<bool> {
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::random_stream;

    #[test]
    fn a_crash_takes_unsynced_bytes_and_the_rest_of_a_call() {
        let disk = SimContentDisk::default();
        let mut rng = random_stream(1, 0);
        let path = Path::new("a/b");
        let read = |disk: &SimContentDisk| disk.read(path).unwrap();
        let file = disk.create(path).unwrap();
        file.write_at(b"one", 0).unwrap();
        assert_eq!(read(&disk.after_crash(&mut rng)), Some(Vec::new()));
        file.sync().unwrap();
        assert!(disk.begin() && !disk.begin());
        file.write_at(b"two", 0).unwrap();
        file.sync().unwrap();
        disk.remove(path).unwrap();
        let mut found: Vec<_> = (0..50).map(|_| read(&disk.after_crash(&mut rng))).collect();
        found.sort();
        found.dedup();
        let (one, two) = (b"one".to_vec(), b"two".to_vec());
        assert_eq!(found, [None, Some(one), Some(two)]);
        disk.end();
        assert_eq!(read(&disk.after_crash(&mut rng)), None);
    }
}
