//! The errors of encrypted data folders.

use std::io;
use std::path::{Path, PathBuf};

use meshwork_base::platform::explained;

use crate::folder_format::FolderFormat;
use crate::{OpenDataDir, OpenStoreError};

/// A data folder was not unlocked or converted.
///
/// No data is lost. An error about a key changes nothing, and a conversion can be repeated.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EncryptionError {
    /// The folder is encrypted, and no key was given.
    #[error("data folder {} is encrypted: pass its key", folder.display())]
    Locked {
        /// The data folder.
        folder: PathBuf,
    },
    /// The key belongs to another folder, or was replaced.
    #[error("the key or passphrase is wrong for data folder {}: use the right one, or the recovery key", folder.display())]
    WrongKey {
        /// The data folder.
        folder: PathBuf,
    },
    /// A key was given for a plain folder.
    #[error("data folder {} is not encrypted: leave out the key, or run `meshwork store encrypt` first", folder.display())]
    NotEncrypted {
        /// The data folder.
        folder: PathBuf,
    },
    /// The wrapped data key cannot be used. The recovery key still opens the folder.
    #[error("the file data.key in {} is missing or damaged: run `meshwork store rekey` with the recovery key", folder.display())]
    DamagedKey {
        /// The data folder.
        folder: PathBuf,
    },
    /// A conversion has begun, and has to be repeated.
    #[error("data folder {} is partly converted: finish this with `meshwork store {command}`", folder.display())]
    Unfinished {
        /// The data folder.
        folder: PathBuf,
        /// The conversion: `encrypt`, `decrypt` or `rekey --data-key`.
        command: &'static str,
    },
    /// The disk has no room for a conversion, which has not begun.
    #[error("converting {} needs {bytes_needed} bytes of free space, and {bytes_free} are free", folder.display())]
    Full {
        /// The data folder.
        folder: PathBuf,
        /// The space for a copy of the store or of the largest file.
        bytes_needed: u64,
        /// The free space.
        bytes_free: u64,
    },
    /// The operating system or the storage engine returned an error.
    #[error("data folder {} cannot be read or written: {source}", folder.display())]
    Io {
        /// The data folder.
        folder: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// A new key is a short passphrase or a recovery key.
    #[error("a new key needs at least 8 characters, and must not be a recovery key")]
    WeakKey,
    /// The folder is in use, or is no data folder.
    #[error(transparent)]
    Folder(#[from] OpenDataDir),
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] OpenStoreError),
}

impl EncryptionError {
    pub(super) fn io(folder: &Path) -> impl Fn(io::Error) -> Self + Copy {
        move |error| Self::Io {
            folder: folder.into(),
            source: explained(folder, error),
        }
    }

    /// Returns the error for a folder in the middle of a conversion.
    pub(crate) fn unfinished(folder: &Path, format: FolderFormat) -> Option<Self> {
        let command = match format {
            FolderFormat::Encrypting(_) => "encrypt",
            FolderFormat::Decrypting(_) => "decrypt",
            FolderFormat::Rekeying { .. } => "rekey --data-key",
            FolderFormat::Plain | FolderFormat::Encrypted(_) => return None,
        };
        Some(Self::Unfinished {
            folder: folder.into(),
            command,
        })
    }
}
