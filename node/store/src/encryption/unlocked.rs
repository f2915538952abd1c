//! The data keys that this process has unwrapped.
//!
//! The functions that set up and read a data folder take only its path. They find the key here, by
//! the id in the folder's format.

use std::path::Path;
use std::sync::{Arc, LazyLock, Weak};
use std::{fmt, io};

use meshwork_base::locked::Locked;
use meshwork_cipher::Cipher;

use super::key::{DataKey, saved_key_id};
use super::{EncryptionError, FolderKey, encrypt};
use crate::folder_format::{FolderFormat, KeyId};

/// Lets this process use an encrypted data folder like a plain one, until the value is dropped.
///
/// A node that has started meanwhile keeps running.
#[must_use = "the folder is locked again when this value is dropped"]
pub struct UnlockedFolder(Arc<DataKey>);

static UNLOCKED: LazyLock<Locked<Vec<Weak<DataKey>>>> = LazyLock::new(Locked::default);

impl UnlockedFolder {
    /// Unlocks an encrypted folder. A passphrase takes 64 MiB, and blocks for some tenths of a second.
    ///
    /// # Errors
    /// [`EncryptionError`]. Nothing has changed.
    pub fn open(folder: impl AsRef<Path>, key: &FolderKey) -> Result<Self, EncryptionError> {
        let folder = folder.as_ref();
        let id = key_id(folder)?.ok_or_else(|| EncryptionError::NotEncrypted {
            folder: folder.into(),
        })?;
        DataKey::load(folder, id, key).map(Self::new)
    }

    /// Does the same as [`open`](Self::open), and first encrypts a folder that has no node yet.
    ///
    /// # Errors
    /// [`EncryptionError`].
    pub fn open_or_create(
        folder: impl AsRef<Path>,
        key: &FolderKey,
    ) -> Result<Self, EncryptionError> {
        match folder.as_ref().join("member").exists() {
            true => Self::open(folder, key),
            false => encrypt(folder, key, |_| ()),
        }
    }

    /// Returns the recovery key, which opens the folder even after its key was lost or replaced.
    #[must_use]
    pub fn recovery_key(&self) -> String {
        self.0.recovery_text()
    }

    pub(super) fn new(key: DataKey) -> Self {
        let (key, mut unlocked) = (Arc::new(key), UNLOCKED.lock());
        unlocked.retain(|known| known.strong_count() > 0);
        unlocked.push(Arc::downgrade(&key));
        Self(key)
    }

    pub(super) fn data_key(&self) -> &DataKey {
        &self.0
    }
}

impl fmt::Debug for UnlockedFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UnlockedFolder(..)")
    }
}

/// Whether a data folder is encrypted, wholly or in part.
#[must_use]
pub fn is_encrypted(folder: impl AsRef<Path>) -> bool {
    matches!(
        key_id(folder.as_ref()),
        Ok(Some(_)) | Err(EncryptionError::Unfinished { .. })
    )
}

/// Returns the cipher of an unlocked folder, or `None` for a plain folder.
pub(super) fn cipher_of(folder: &Path) -> Result<Option<Cipher>, EncryptionError> {
    let Some(id) = key_id(folder)? else {
        return Ok(None);
    };
    let key = UNLOCKED
        .lock()
        .iter()
        .filter_map(Weak::upgrade)
        .find(|key| key.id() == id);
    let key = key.ok_or_else(|| EncryptionError::Locked {
        folder: folder.into(),
    })?;
    Ok(Some(key.cipher()))
}

fn key_id(folder: &Path) -> Result<Option<KeyId>, EncryptionError> {
    match FolderFormat::read(folder).map_err(EncryptionError::io(folder))? {
        Some(FolderFormat::Encrypted(id)) => Ok(Some(id)),
        Some(format) => EncryptionError::unfinished(folder, format).map_or(Ok(None), Err),
        None => saved_key_id(folder).map_or(Ok(None), |id| {
            let line = FolderFormat::Encrypted(id).to_string();
            let cause = "its file `format` is from a later release, or damaged";
            let message = format!("{cause}. An intact one has the line {:?}", line.trim());
            Err(EncryptionError::io(folder)(io::Error::other(message)))
        }),
    }
}
