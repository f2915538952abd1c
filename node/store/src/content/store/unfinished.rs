//! The uploads that have begun and not ended, with the keys that own them.
//!
//! An upload that can be continued has its key in a third file, which is written before its bytes.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use meshwork_base::locked::Locked;
use meshwork_cipher::Place;
use meshwork_sync::Key;

use super::{ContentStore, NEW, StoreContent, UPLOAD_KEPT_FOR};
use crate::content::upload::{NewContent, UploadFiles};

/// The unfinished uploads of a node. Clones refer to the same uploads.
#[derive(Clone, Debug)]
pub struct UnfinishedUploads {
    store: Arc<ContentStore>,
    /// The uploads, by the path of their bytes.
    known: Arc<Locked<BTreeMap<PathBuf, UnfinishedUpload>>>,
}

/// An upload that is running or interrupted.
#[derive(Clone, Debug)]
pub struct UnfinishedUpload {
    /// The key of the file. Earlier releases have not recorded it.
    pub key: Option<Key>,
    pub bytes: u64,
    /// When the last bytes arrived.
    pub changed: SystemTime,
    pub is_running: bool,
    is_discarded: bool,
}

/// Marks an upload as running. Only its holder may remove the files.
#[derive(Debug)]
pub(in crate::content) struct RunningUpload {
    uploads: UnfinishedUploads,
    path: PathBuf,
}

impl UnfinishedUploads {
    /// Finds the interrupted uploads, and removes all other remains. Call this before any upload.
    pub fn load(store: Arc<ContentStore>) -> Self {
        store.clean_uploads();
        let read = |path: PathBuf| {
            let key = store.disk.read(&path.with_extension(KEY)).ok().flatten();
            let key = key.and_then(|key| match &store.cipher {
                Some(cipher) => cipher.decrypt(PLACE, key),
                None => Some(key),
            });
            let upload = UnfinishedUpload {
                bytes: store.disk.open(&path).ok()??.length().ok()?,
                changed: store.disk.changed(&path)?,
                ..UnfinishedUpload::new(key.and_then(|key| postcard::from_bytes(&key).ok()))
            };
            Some((path, upload))
        };
        let paths = store.disk.list(&store.folder.join(NEW)).into_iter();
        let known = paths
            .filter(|it| it.extension().is_none())
            .filter_map(read)
            .collect();
        Self {
            store,
            known: Arc::new(Locked::new(known)),
        }
    }

    /// Begins the upload of a file, or continues the upload with this name. This blocks.
    pub fn receive(&self, key: Key, name: Option<&[u8]>) -> Result<NewContent, StoreContent> {
        let (store, files) = (&self.store, self.store.files_of(name)?);
        let mut record = postcard::to_vec(&key).map_err(io::Error::other)?;
        let running = self.begin(key, files.path())?;
        if name.is_some() {
            if let Some(cipher) = &store.cipher {
                record = cipher.encrypt(PLACE, &record);
            }
            // This is not flushed, because a new erasure removes the uploads without a key.
            store
                .disk
                .create(&running.path.with_extension(KEY))?
                .write_at(&record, 0)?;
        }
        NewContent::open(Arc::clone(store), files)?.tracked_by(running)
    }

    /// Returns all uploads, without reading the disk.
    pub fn list(&self) -> Vec<UnfinishedUpload> {
        self.known.lock().values().cloned().collect()
    }

    /// Returns the bytes in the uploads of some keys, without reading the disk.
    pub fn bytes_where(&self, counts: impl Fn(&Key) -> bool) -> u64 {
        let known = self.known.lock();
        known
            .values()
            .filter(|it| it.key.as_ref().is_some_and(&counts))
            .map(|it| it.bytes)
            .sum()
    }

    /// Deletes some uploads, and returns them. A running upload fails with its next bytes, and is
    /// deleted then. This blocks.
    pub fn discard(
        &self,
        is_unwanted: impl Fn(&UnfinishedUpload) -> bool,
    ) -> Vec<UnfinishedUpload> {
        self.discard_where(|_, it| is_unwanted(it))
    }

    /// Like [`discard`](Self::discard), for the upload with this name.
    pub fn discard_named(&self, name: &[u8]) {
        let files = self.store.upload(name);
        self.discard_where(|path, _| path == files.path());
    }

    fn discard_where(
        &self,
        is_unwanted: impl Fn(&Path, &UnfinishedUpload) -> bool,
    ) -> Vec<UnfinishedUpload> {
        let (mut discarded, mut interrupted) = (Vec::new(), Vec::new());
        for (path, upload) in self
            .known
            .lock()
            .iter_mut()
            .filter(|(path, it)| is_unwanted(path, it))
        {
            discarded.push(upload.clone());
            upload.is_discarded = true;
            if !std::mem::replace(&mut upload.is_running, true) {
                interrupted.push(RunningUpload {
                    uploads: self.clone(),
                    path: path.clone(),
                });
            }
        }
        drop(interrupted);
        discarded
    }

    /// Deletes the uploads that were not continued in time. This blocks.
    pub fn expire(&self, now: SystemTime) {
        let kept_for = if self.is_disk_short() {
            KEPT_ON_FULL_DISK
        } else {
            UPLOAD_KEPT_FOR
        };
        self.discard(|it| !it.is_running && it.changed + kept_for < now);
    }

    /// Whether the disk has hardly any room for files.
    pub fn is_disk_short(&self) -> bool {
        self.store.free_bytes() < SHORT_BYTES
    }

    fn begin(&self, key: Key, path: &Path) -> Result<RunningUpload, StoreContent> {
        let mut known = self.known.lock();
        let upload = known
            .entry(path.into())
            .or_insert_with(|| UnfinishedUpload::new(None));
        if std::mem::replace(&mut upload.is_running, true) {
            return Err(StoreContent::Busy);
        }
        upload.key = Some(key);
        Ok(RunningUpload {
            uploads: self.clone(),
            path: path.into(),
        })
    }
}

impl UnfinishedUpload {
    fn new(key: Option<Key>) -> Self {
        Self {
            key,
            bytes: 0,
            changed: SystemTime::now(),
            is_running: false,
            is_discarded: false,
        }
    }
}

impl RunningUpload {
    /// Records the number of received bytes. Fails if the upload was discarded.
    pub(in crate::content) fn note(&self, bytes: u64) -> io::Result<()> {
        let mut known = self.uploads.known.lock();
        let upload = known.get_mut(&self.path).filter(|it| !it.is_discarded);
        let upload =
            upload.ok_or_else(|| io::Error::other("this upload was discarded: begin it again"))?;
        (upload.bytes, upload.changed) = (bytes, SystemTime::now());
        Ok(())
    }
}

impl Drop for RunningUpload {
    fn drop(&mut self) {
        let (UnfinishedUploads { store, known }, path) = (&self.uploads, &self.path);
        let can_continue = UploadFiles::is_named(path) && store.disk.changed(path).is_some();
        let stays = |it: &&mut UnfinishedUpload| can_continue && it.bytes > 0 && !it.is_discarded;
        if let Some(upload) = known.lock().get_mut(path).filter(stays) {
            upload.is_running = false;
            return;
        }
        for ending in ["", "hashes", KEY] {
            store.remove_file(&path.with_extension(ending));
        }
        known.lock().remove(path);
    }
}

const KEY: &str = "key";
const PLACE: Place<'static> = Place {
    kind: "upload",
    name: b"key",
};
/// The room for files below which a node deletes the data that no file needs.
const SHORT_BYTES: u64 = 64 << 20;
const KEPT_ON_FULL_DISK: Duration = Duration::from_mins(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::content::disk::MachineDisk;
    use crate::encryption::Cipher;

    #[test]
    fn uploads_keep_their_keys_until_they_end_expire_or_are_discarded() {
        let folder = tempfile::tempdir().unwrap();
        let load = |measure| {
            let store = ContentStore::on(Arc::new(MachineDisk), folder.path(), measure);
            UnfinishedUploads::load(Arc::new(store.with_cipher(Some(Cipher::new(&[1; 32])))))
        };
        let files = || {
            folder
                .path()
                .join("content/new")
                .read_dir()
                .unwrap()
                .count()
        };
        let uploads = load(|_| Ok(u64::MAX));
        let [ended, paused, mut running] = ["a/x", "b/x", "c/x"].map(|name| {
            let mut new = uploads
                .receive(Key::parse(name).unwrap(), Some(name.as_bytes()))
                .unwrap();
            new.write(&vec![7; 100_000]).unwrap();
            new
        });
        ended.finish().unwrap();
        paused.pause().unwrap();
        assert_eq!(uploads.bytes_where(|_| true), 200_000);
        assert_eq!(uploads.discard(|it| it.is_running).len(), 1);
        running.write(b"more").unwrap_err();
        drop(running);
        let later = SystemTime::now() + Duration::from_hours(1);
        uploads.expire(later);
        assert_eq!(files(), 3);

        let full = load(|_| Ok(0));
        full.expire(SystemTime::now());
        assert!(full.bytes_where(|key| key.namespace() == "b") > 90_000);
        full.expire(later);
        assert_eq!((files(), full.list().len()), (0, 0));
        uploads.expire(later + UPLOAD_KEPT_FOR);
        assert!(uploads.list().is_empty());
    }
}
