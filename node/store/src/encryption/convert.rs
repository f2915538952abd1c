//! Encrypts and decrypts the folder of a stopped node, and replaces its keys.
//!
//! A conversion first copies the store, while the folder stays valid. A new format then commits the
//! conversion. Each later step replaces one file atomically, and the next attempt skips the files
//! that have their new form. The folder keeps its marker, so the node keeps its replica id and vote.

use std::path::{Path, PathBuf};
use std::{fs, io};

use meshwork_base::platform::{available_space, folder_bytes, rename_durably};
use meshwork_cipher::Cipher;

use super::key::{DataKey, KEY_FILE, NEXT_KEY_FILE, saved_key_id};
use super::store_copy::{adopt_store_copy, discard_store_copy, write_store_copy};
use super::{DataFiles, EncryptionError, FolderKey, UnlockedFolder, is_encrypted};
use crate::content::ContentStore;
use crate::data_dir::lock_folder;
use crate::existing::if_exists;
use crate::folder_format::FolderFormat;
use crate::marker::STORE;
use crate::open::ENGINE_FOLDERS;

/// The progress of a conversion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConversionProgress {
    /// The number of converted bytes.
    pub bytes: u64,
    /// An estimate of all bytes.
    pub bytes_total: u64,
}

pub(super) struct Conversion<'a> {
    pub(super) from: DataFiles,
    pub(super) to: DataFiles,
    progress: ConversionProgress,
    report: &'a mut dyn FnMut(ConversionProgress),
}

/// Encrypts the data folder of a stopped node. An encrypted folder is only unlocked.
///
/// This blocks. After an interruption, call it again with the same key.
///
/// # Errors
/// [`EncryptionError`].
pub fn encrypt(
    folder: impl AsRef<Path>,
    key: &FolderKey,
    mut progress: impl FnMut(ConversionProgress),
) -> Result<UnlockedFolder, EncryptionError> {
    let folder = folder.as_ref();
    // The node of an encrypted folder may be running. An interrupted decryption leaves a plain copy.
    if let Ok(Some(FolderFormat::Encrypted(_))) = FolderFormat::read(folder) {
        if let Ok(_lock) = lock_folder(folder) {
            discard_store_copy(&folder.join(STORE)).map_err(EncryptionError::io(folder))?;
        }
        return UnlockedFolder::open(folder, key);
    }
    let (failed, (_lock, format)) = (EncryptionError::io(folder), lock_folder(folder)?);
    let data_key = match format {
        FolderFormat::Plain => {
            key.check_new()?;
            DataKey::generate().map_err(failed)?
        }
        FolderFormat::Encrypting(id) => DataKey::load(folder, id, key)?,
        FolderFormat::Encrypted(_)
        | FolderFormat::Decrypting(_)
        | FolderFormat::Rekeying { .. } => {
            return UnlockedFolder::open(folder, key);
        }
    };
    let mut conversion = Conversion::new(folder, [None, Some(data_key.cipher())], &mut progress);
    if format == FolderFormat::Plain {
        conversion.prepare()?;
        data_key.save(folder, key).map_err(failed)?;
    }
    FolderFormat::Encrypting(data_key.id())
        .write(folder)
        .map_err(failed)?;
    conversion.finish().map_err(failed)?;
    FolderFormat::Encrypted(data_key.id())
        .write(folder)
        .map_err(failed)?;
    Ok(UnlockedFolder::new(data_key))
}

/// Decrypts the data folder of a stopped node. A plain folder stays as it is.
///
/// This blocks. After an interruption, call it again.
///
/// # Errors
/// [`EncryptionError`].
pub fn decrypt(
    folder: impl AsRef<Path>,
    key: &FolderKey,
    mut progress: impl FnMut(ConversionProgress),
) -> Result<(), EncryptionError> {
    let folder = folder.as_ref();
    let (failed, (_lock, format)) = (EncryptionError::io(folder), lock_folder(folder)?);
    if let FolderFormat::Encrypted(id) | FolderFormat::Decrypting(id) = format {
        let cipher = DataKey::load(folder, id, key)?.cipher();
        let mut conversion = Conversion::new(folder, [Some(cipher), None], &mut progress);
        if format == FolderFormat::Encrypted(id) {
            conversion.prepare()?;
        }
        FolderFormat::Decrypting(id).write(folder).map_err(failed)?;
        conversion.finish().map_err(failed)?;
    } else if let Some(error) = EncryptionError::unfinished(folder, format) {
        return Err(error);
    }
    FolderFormat::Plain.write(folder).map_err(failed)?;
    if_exists(fs::remove_file(folder.join(KEY_FILE)))
        .map(drop)
        .map_err(failed)
}

/// Replaces the key of a stopped node's folder atomically. The data and the recovery key stay.
///
/// # Errors
/// [`EncryptionError`].
pub fn rekey(
    folder: impl AsRef<Path>,
    present: &FolderKey,
    new: &FolderKey,
) -> Result<UnlockedFolder, EncryptionError> {
    let folder = folder.as_ref();
    new.check_new()?;
    let _lock = is_encrypted(folder)
        .then(|| lock_folder(folder))
        .transpose()?;
    let unlocked = UnlockedFolder::open(folder, present)?;
    unlocked
        .data_key()
        .save(folder, new)
        .map_err(EncryptionError::io(folder))?;
    Ok(unlocked)
}

/// Encrypts the folder of a stopped node with a new data key, which is also its new recovery key.
/// No plain data reaches the disk. `new` may equal `present`.
///
/// This blocks. After an interruption, call it again with the same keys.
///
/// # Errors
/// [`EncryptionError`].
pub fn replace_data_key(
    folder: impl AsRef<Path>,
    present: &FolderKey,
    new: &FolderKey,
    mut progress: impl FnMut(ConversionProgress),
) -> Result<UnlockedFolder, EncryptionError> {
    let folder = folder.as_ref();
    new.check_new()?;
    let locked = is_encrypted(folder)
        .then(|| lock_folder(folder))
        .transpose()?;
    let (failed, next_file) = (EncryptionError::io(folder), folder.join(NEXT_KEY_FILE));
    // An attempt that was interrupted after its last step has left a folder that only `new` opens.
    let load_old = |id| {
        DataKey::load(folder, id, present)
            .or_else(|error| DataKey::load(folder, id, new).or(Err(error)))
    };
    let complete = |key: DataKey| {
        FolderFormat::Encrypted(key.id())
            .write(folder)
            .map_err(failed)?;
        Ok(UnlockedFolder::new(key))
    };
    let format = locked.as_ref().map_or(FolderFormat::Plain, |it| it.1);
    let (old, next) = match format {
        FolderFormat::Encrypted(id) => (load_old(id)?, DataKey::generate().map_err(failed)?),
        FolderFormat::Rekeying { new: id, .. } if saved_key_id(folder) == Some(id) => {
            return complete(DataKey::load(folder, id, new)?);
        }
        FolderFormat::Rekeying { old, new: id } => (
            load_old(old)?,
            DataKey::load_from(folder, NEXT_KEY_FILE, id, new)?,
        ),
        FolderFormat::Plain | FolderFormat::Encrypting(_) | FolderFormat::Decrypting(_) => {
            let plain = EncryptionError::NotEncrypted {
                folder: folder.into(),
            };
            return Err(EncryptionError::unfinished(folder, format).unwrap_or(plain));
        }
    };
    let ciphers = [Some(old.cipher()), Some(next.cipher())];
    let mut conversion = Conversion::new(folder, ciphers, &mut progress);
    if format == FolderFormat::Encrypted(old.id()) {
        conversion.prepare()?;
        // The old keys may have leaked, so they never wrap the new data key.
        next.save_as(&next_file, new).map_err(failed)?;
    }
    let rekeying = FolderFormat::Rekeying {
        old: old.id(),
        new: next.id(),
    };
    rekeying.write(folder).map_err(failed)?;
    conversion.finish().map_err(failed)?;
    rename_durably(&next_file, &folder.join(KEY_FILE)).map_err(failed)?;
    complete(next)
}

/// Returns the data that [`encrypt`] neither converts nor deletes: stores that were set aside after
/// damage, foreign files among the SQL views, and logs.
pub fn unencrypted_remains(folder: impl AsRef<Path>) -> Vec<PathBuf> {
    let folder = folder.as_ref();
    let entries = [STORE, VIEWS]
        .into_iter()
        .flat_map(|it| paths_in(&folder.join(it)));
    let logs = ["service.log", "service.old"].map(|name| folder.join(name));
    let is_engine = |path: &Path| {
        ENGINE_FOLDERS
            .iter()
            .chain(&["fjall.spare", "fjall.freed"])
            .any(|name| path.ends_with(name))
    };
    entries
        .chain(logs)
        .filter(|path| path.exists() && !is_engine(path))
        .collect()
}

impl<'a> Conversion<'a> {
    fn new(
        folder: &Path,
        ciphers: [Option<Cipher>; 2],
        report: &'a mut dyn FnMut(ConversionProgress),
    ) -> Self {
        let [from, to] = ciphers.map(|cipher| DataFiles {
            folder: folder.into(),
            cipher,
        });
        let progress = ConversionProgress {
            bytes: 0,
            bytes_total: folder_bytes(folder),
        };
        Self {
            from,
            to,
            progress,
            report,
        }
    }

    pub(super) fn advance(&mut self, bytes: u64) {
        self.progress.bytes += bytes;
        self.progress.bytes_total = self.progress.bytes_total.max(self.progress.bytes);
        (self.report)(self.progress);
    }

    /// Copies the store, and checks that the later steps have room. A failure leaves no copy.
    fn prepare(&mut self) -> Result<(), EncryptionError> {
        let folder = self.from.folder.clone();
        let (store, failed) = (folder.join(STORE), EncryptionError::io(&folder));
        discard_store_copy(&store).map_err(failed)?;
        let for_contents = ContentStore::of(&self.from).conversion_bytes();
        check_room(&folder, folder_bytes(&store) + for_contents)?;
        let copied = write_store_copy(self).and_then(|()| check_room(&folder, for_contents));
        if copied.is_err() {
            discard_store_copy(&store).map_err(failed)?;
        }
        copied
    }

    fn finish(&mut self) -> io::Result<()> {
        let folder = self.from.folder.clone();
        adopt_store_copy(&folder.join(STORE))?;
        remove_views(&folder.join(VIEWS))?;
        // The token was readable, so it must not become valid again.
        if_exists(fs::remove_file(folder.join("door.token")))?;
        self.from.convert_to(&self.to)?;
        let target = self.to.cipher.clone();
        ContentStore::of(&self.from).convert_to(target.as_ref(), &mut |bytes| self.advance(bytes))
    }
}

fn check_room(folder: &Path, bytes_needed: u64) -> Result<(), EncryptionError> {
    match available_space(folder) {
        Ok(bytes_free) if bytes_free < bytes_needed => Err(EncryptionError::Full {
            folder: folder.into(),
            bytes_needed,
            bytes_free,
        }),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Deletes the SQLite files of the views, which the node builds again.
fn remove_views(views: &Path) -> io::Result<()> {
    for path in paths_in(views) {
        let ending = path.extension().unwrap_or_default();
        if ["db", "db-wal", "db-shm", "db-seal"]
            .iter()
            .any(|it| ending == *it)
        {
            fs::remove_file(path)?;
        }
    }
    if_exists(meshwork_base::platform::sync_folder(views)).map(drop)
}

fn paths_in(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect()
}

const VIEWS: &str = "views";
