//! Notices that the hidden folder `.meshwork` was restored from a backup.
//!
//! With its old records, a restored folder would look like one that has only missed some changes, and
//! the newer files would replace those that its user has copied back. The data folder therefore
//! repeats the time of the last check in the marker. No restore of the synced folder changes this copy.

use std::io;

use meshwork_base::platform::{Beneath, create_private_folder, is_absent};
use meshwork_folder::FolderAge;
use meshwork_store::encryption::{DataFile, DataFiles};

use super::control::{self, SyncMarker};

/// The copy of [`SyncMarker::checked_ns`] in the data folder.
#[derive(Debug)]
pub(super) struct LastCheck(DataFile);

impl LastCheck {
    /// A restored store has another replica id, and thus no copy.
    pub(super) fn of(data_folder: &DataFiles, replica: &str, folder: &Beneath) -> Self {
        let mut name = blake3::Hasher::new();
        name.update(replica.as_bytes());
        name.update(folder.path().as_os_str().as_encoded_bytes());
        Self(data_folder.file(&format!("folder-versions/{}", name.finalize())))
    }

    /// Stores a time that the marker has already.
    pub(super) fn store(&self, checked_ns: i64) -> io::Result<()> {
        if let Some(parent) = self.0.path().parent() {
            create_private_folder(parent)?;
        }
        self.0.write(&checked_ns.to_be_bytes())
    }

    /// Makes each marker count as a restored one.
    pub(super) fn note_restore(&self) -> io::Result<()> {
        self.store(i64::MAX)
    }

    /// Deletes the records if the marker is a restored one, so that the folder asks about its old files.
    pub(super) fn drop_restored_records(
        &self,
        folder: &Beneath,
        marker: &mut SyncMarker,
    ) -> io::Result<()> {
        if marker.checked_ns >= self.read()? {
            return Ok(());
        }

        // The copy changes last, so that the next start repeats an interrupted call.
        if marker.age != FolderAge::Joining {
            marker.age = FolderAge::Doubted;
            marker.write(folder)?;
        }
        match folder.remove_file(&control::records()) {
            Err(error) if !is_absent(&error) => Err(error),
            Ok(()) | Err(_) => self.0.write(&[]),
        }
    }

    fn read(&self) -> io::Result<Option<i64>> {
        match self.0.read() {
            Ok(bytes) => Ok(bytes.try_into().ok().map(i64::from_be_bytes)),
            Err(error) if is_absent(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
