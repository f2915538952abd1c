//! The objects of an archive: their checksums, compression and encryption.

use std::collections::BTreeSet;
use std::io::{self, Cursor, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use flate2::Compression;
use flate2::bufread::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::storage::{DAMAGE, FOLDERS, OWNER, ObjectStorage};
use super::witness::FOLDER;
use crate::age_file::{Identities, Recipients, decrypting};
use crate::error::{BackupError, FailureKind};
use crate::source;
use crate::transport::BackupNode;

/// An archive, and the keys for which new objects are encrypted.
pub(super) struct Archive {
    pub(super) name: String,
    pub(super) storage: Arc<dyn ObjectStorage>,
    pub(super) recipients: Recipients,
    pub(super) added_bytes: AtomicU64,
}

/// Whether the source of a restore is an archive, and not a file.
pub(crate) fn is_archive(source: &Path) -> bool {
    source.to_string_lossy().starts_with("s3://") || source.is_dir()
}

impl Archive {
    /// Checks the arguments, and does not touch the storage.
    pub(super) fn new(name: &str, folder: Option<&Path>) -> Result<Self, BackupError> {
        Ok(Self {
            name: name.to_owned(),
            storage: super::storage::open(name, folder)?,
            recipients: Recipients::default(),
            added_bytes: AtomicU64::new(0),
        })
    }

    /// Opens an archive for reading, unless this release would misread its objects.
    pub(super) fn readable(name: &str, folder: Option<&Path>) -> Result<Self, BackupError> {
        let archive = Self::new(name, folder)?;
        if archive.names(OWNER)?.iter().all(|it| has_known_format(it)) {
            return Ok(archive);
        }

        let refusal = BackupError::new(FailureKind::Refused, format!("{name} {LATER_FORMAT}"));
        Err(refusal.hint("read it with the release that wrote it"))
    }

    /// Creates the archive of a mesh, unless it exists.
    pub(super) fn create(&self, node: &BackupNode) -> Result<(), BackupError> {
        if self.names(OWNER)?.is_empty() {
            for folder in FOLDERS {
                // Pruning would delete these files. Another writer may have begun meanwhile.
                if !self.names(folder)?.is_empty() && self.names(OWNER)?.is_empty() {
                    return Err(
                        self.refusal(&format!("is not an archive, and has files in {folder}/"))
                    );
                }
            }
            if node.folder().join(FOLDER).join(self.memory()).exists() {
                return Err(BackupError::new(
                    FailureKind::Refused,
                    format!("{} {VANISHED}", self.name),
                ));
            }
            self.storage.create()?;
            let path = format!("{OWNER}/{}", self.owner(&mesh_of(node)?));
            self.storage.put(&path, &[])?;
            // Of two meshes that begin at once, at least the later sees the other.
            if self.names(OWNER)?.len() > 1 {
                self.storage.delete(&path)?;
            }
        }
        self.check_owner(node)?;
        // A copy of an archive may lack the empty folders.
        self.storage.create()?;
        self.remember(node.folder());
        Ok(())
    }

    /// The name of the file by which a data folder remembers that this archive exists.
    fn memory(&self) -> String {
        let path = std::path::absolute(&self.name)
            .ok()
            .filter(|_| !self.name.contains("://"));
        let name = path.map_or_else(|| self.name.clone(), |it| it.display().to_string());
        format!(
            "known-{:016x}",
            short_hash(name.trim_end_matches(['/', '\\']).as_bytes())
        )
    }

    pub(super) fn remember(&self, folder: &Path) {
        if let Err(error) = super::witness::open(folder, &self.memory()) {
            tracing::warn!(%error, "this node cannot remember its archive, so it would begin a missing one anew");
        }
    }

    pub(super) fn forget(&self, folder: &Path) -> Result<(), BackupError> {
        let file = folder.join(FOLDER).join(self.memory());
        Ok(if file.exists() {
            std::fs::remove_file(file)
        } else {
            Ok(())
        }?)
    }

    /// Checks that the archive belongs to this mesh and to these recipients.
    pub(super) fn check_owner(&self, node: &BackupNode) -> Result<(), BackupError> {
        let mesh = &mesh_of(node)?;
        let (owners, own) = (self.names(OWNER)?, self.owner(mesh));
        Err(
            self.refusal(match owners.iter().find(|owner| **owner != own) {
                None if owners.is_empty() => VANISHED,
                None => return Ok(()),
                Some(owner) if !has_known_format(owner) => LATER_FORMAT,
                Some(owner) if !owner.contains(mesh) => "is the archive of another mesh",
                Some(owner) if owner.ends_with("-plain") => {
                    "is not encrypted, and cannot take encrypted backups"
                }
                Some(_) => "is encrypted, and needs the same --encrypt-to as its first backup",
            }),
        )
    }

    fn owner(&self, mesh: &str) -> String {
        match self.recipients.is_empty() {
            true => format!("{ARCHIVE_VERSION}-{mesh}-plain"),
            false => format!(
                "{ARCHIVE_VERSION}-{mesh}-{:016x}",
                short_hash(self.recipients.canonical().as_bytes())
            ),
        }
    }

    fn refusal(&self, reason: &str) -> BackupError {
        BackupError::new(FailureKind::Refused, format!("{} {reason}", self.name))
            .hint("to begin a new archive, name another path")
    }

    pub(super) fn names(&self, folder: &str) -> Result<BTreeSet<String>, BackupError> {
        Ok(self
            .storage
            .list(folder)?
            .into_iter()
            .map(|it| it.name)
            // File managers leave files such as `Thumbs.db` behind.
            .filter(|it| folder != OWNER || it.starts_with(|c: char| c.is_ascii_digit()))
            .collect())
    }

    /// Writes an object with a checksum, which also covers its path.
    pub(super) fn put(&self, path: &str, mut bytes: Vec<u8>) -> Result<(), BackupError> {
        bytes.extend(checksum(path, &bytes));
        self.storage.put(path, &bytes)?;
        self.added_bytes.fetch_add(bytes.len() as u64, Relaxed);
        Ok(())
    }

    /// Reads an object that has to exist.
    pub(super) fn get(&self, path: &str) -> Result<Vec<u8>, BackupError> {
        let mut bytes = self
            .storage
            .get(path)?
            .ok_or_else(|| self.damage(path, "is missing"))?;
        let stored = bytes.split_off(bytes.len().saturating_sub(blake3::OUT_LEN));
        match stored == checksum(path, &bytes) {
            true => Ok(bytes),
            false => Err(self.damage(path, "is damaged")),
        }
    }

    /// Writes an object that writers read again. It must contain no names or values.
    pub(super) fn put_plain(&self, path: &str, value: &impl Serialize) -> Result<(), BackupError> {
        self.put(path, compress(postcard::to_vec(value)?)?)
    }

    /// Overwrites an object whose earlier states no restore needs.
    pub(super) fn replace_plain(
        &self,
        path: &str,
        value: &impl Serialize,
    ) -> Result<(), BackupError> {
        let mut bytes = compress(postcard::to_vec(value)?)?;
        bytes.extend(checksum(path, &bytes));
        self.storage.replace(path, &bytes)
    }

    pub(super) fn get_plain<T: DeserializeOwned>(&self, path: &str) -> Result<T, BackupError> {
        Ok(postcard::from_bytes(&expand(self.get(path)?)?)?)
    }

    /// Compresses bytes, and encrypts them if the archive has recipients.
    pub(super) fn seal(&self, bytes: Vec<u8>) -> Result<Vec<u8>, BackupError> {
        let mut sealed = self.recipients.encrypt(compress(bytes)?)?;
        if !self.recipients.is_empty() {
            sealed.push(ENCRYPTED);
        }
        Ok(sealed)
    }

    pub(super) fn unseal(
        &self,
        mut bytes: Vec<u8>,
        identities: &Identities,
    ) -> Result<Vec<u8>, BackupError> {
        if bytes.pop_if(|form| *form == ENCRYPTED).is_none() && identities.is_empty() {
            return expand(bytes);
        }
        let mut plain = Vec::with_capacity(bytes.len());
        decrypting(identities, &self.name, Cursor::new(bytes))?.read_to_end(&mut plain)?;
        expand(plain)
    }

    pub(super) fn damage(&self, path: &str, state: &str) -> BackupError {
        let mut failure = BackupError::new(
            FailureKind::Refused,
            format!("{path} in {} {state}", self.name),
        );
        failure.code = Some(DAMAGE.to_owned());
        failure.hint("restore an earlier state with --at TIME, that of another follower with --follower ID, or all intact parts with --partial. To repair the archive from a running mesh, delete this object if it exists, and back up again")
    }
}

/// Whether an object is missing or damaged, while the storage works.
pub(super) fn is_damage(failure: &BackupError) -> bool {
    failure.code.as_deref() == Some(DAMAGE)
}

pub(super) fn if_intact<T>(result: Result<T, BackupError>) -> Result<Option<T>, BackupError> {
    match result {
        Err(failure) if is_damage(&failure) => Ok(None),
        other => other.map(Some),
    }
}

/// Identifies an entry. Among a million, a new entry collides with a probability of 2^-44.
pub(super) fn short_hash(bytes: &[u8]) -> u64 {
    let hash = blake3::hash(bytes);
    u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

fn has_known_format(owner: &str) -> bool {
    owner.starts_with(&format!("{ARCHIVE_VERSION}-"))
}

/// Identifies the mesh without revealing its id.
fn mesh_of(node: &BackupNode) -> Result<String, BackupError> {
    Ok(format!("{:016x}", short_hash(&source::records(node)?.mesh)))
}

fn checksum(path: &str, bytes: &[u8]) -> [u8; blake3::OUT_LEN] {
    blake3::keyed_hash(blake3::hash(path.as_bytes()).as_bytes(), bytes).into()
}

fn compress(mut bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    let deflate = |bytes: &[u8]| {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::new(2));
        encoder.write_all(bytes)?;
        encoder.finish()
    };
    // Samples reveal photos and films, for which compression would only take time.
    let samples = bytes
        .chunks(4 << 10)
        .step_by(128)
        .collect::<Vec<_>>()
        .concat();
    if deflate(&samples)?.len() < samples.len() / 20 * 19 {
        let mut deflated = deflate(&bytes)?;
        if deflated.len() < bytes.len() {
            deflated.push(DEFLATED);
            return Ok(deflated);
        }
    }
    bytes.push(STORED);
    Ok(bytes)
}

fn expand(mut bytes: Vec<u8>) -> Result<Vec<u8>, BackupError> {
    match bytes.pop() {
        Some(STORED) => Ok(bytes),
        Some(DEFLATED) => {
            let mut expanded = Vec::new();
            DeflateDecoder::new(&*bytes)
                .take(EXPANDED_BYTES_MAX)
                .read_to_end(&mut expanded)?;
            Ok(expanded)
        }
        _ => Err(BackupError::new(
            FailureKind::Refused,
            "the archive has the format of a later release",
        )),
    }
}

/// The name of the object in the folder `owner` begins with this number.
pub(super) const ARCHIVE_VERSION: u32 = 1;
const LATER_FORMAT: &str = "has the format of a later release";

/// The last byte states the form of the bytes before it.
const STORED: u8 = 0;
const DEFLATED: u8 = 1;
const ENCRYPTED: u8 = 2;
const EXPANDED_BYTES_MAX: u64 = 4 << 30;
const VANISHED: &str = "has disappeared: mount it. To begin a new archive there, run `meshwork backup --to ARCHIVE --new`";
