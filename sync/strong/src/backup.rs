//! The file format for backups of the group, which outlive the group.
//!
//! | bytes | contents |
//! | --- | --- |
//! | 23 | [`MAGIC`] |
//! | 1 | [`VERSION`] |
//! | 16 | the group |
//! | | revision, last fencing token, namespaces, sequences, keys with their values |
//! | 32 | BLAKE3 hash of everything before it |
//!
//! The part without a fixed size is encoded with postcard, and each list is preceded by its length.
//! A backup does not contain sessions, locks, or keys that belong to sessions.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_sync::Key;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::command::{Found, Revision, Token};
use super::keys::{KEYS_BYTES_MAX, VALUE_BYTES_MAX, bytes_of};
use super::records::GroupId;
use super::state::{COUNT_MAX, NAMESPACES_MAX, SEQUENCES_MAX};

/// The contents of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// The group from which the backup was made.
    pub group: GroupId,
    /// The revision of the state.
    pub revision: Revision,
    /// The greatest fencing token that was granted.
    pub token: Token,
    /// The strong namespaces.
    pub namespaces: BTreeSet<String>,
    /// The last number that was drawn from each sequence.
    pub sequences: BTreeMap<Key, u64>,
    /// The keys and their values, in order, without keys that belong to sessions.
    pub keys: Vec<(Key, Found)>,
}

/// The input is not a backup that can be restored.
///
/// Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum ReadBackup {
    /// The input is not a backup.
    #[error("this is not a backup of a strong group")]
    NoBackup,
    /// A later release wrote the backup. Use that release.
    #[error(
        "the backup was written by a later release (format {found}; this one reads {VERSION}): upgrade first"
    )]
    Version {
        /// The format version of the backup.
        found: u8,
    },
    /// The backup is incomplete or was changed. Use another copy.
    #[error("the backup is damaged or incomplete: use another copy")]
    Damaged,
    /// The backup describes a state that no group can have, so it was not written by a group.
    #[error("the backup is not valid: no strong group can have this state")]
    Malformed,
}

/// The first bytes of a backup.
const MAGIC: &[u8] = b"meshwork strong backup\n";

/// The format version that this release writes and reads.
const VERSION: u8 = 1;

/// Maximum size of a backup, in bytes, which is enough for a full group.
pub const BACKUP_BYTES_MAX: usize = 512 << 20;

const HASH_BYTES: usize = 32;

/// A backup that is being written.
#[derive(Debug)]
pub(crate) struct Writer(Vec<u8>);

impl Writer {
    /// Begins a backup with room for this many bytes. A buffer that grows would exist twice.
    pub(crate) fn new(group: GroupId, capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(capacity);
        bytes.extend([MAGIC, &[VERSION], &group.0].concat());
        Self(bytes)
    }

    pub(crate) fn put<T: Serialize + ?Sized>(mut self, value: &T) -> Self {
        self.0 = postcard::serialize_with_flavor(value, self.0)
            .expect("encoding into a growing vector cannot fail");
        self
    }

    pub(crate) fn list<T: Serialize>(self, items: impl Iterator<Item = T> + Clone) -> Self {
        let count = items.clone().count() as u64;
        items.fold(self.put(&count), |writer, item| writer.put(&item))
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        let hash = blake3::hash(&self.0);
        self.0.extend(hash.as_bytes());
        self.0
    }
}

impl Backup {
    /// Encodes the backup.
    #[doc(hidden)]
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        Writer::new(self.group, 0)
            .put(&self.revision)
            .put(&self.token)
            .list(self.namespaces.iter())
            .list(self.sequences.iter())
            .list(self.keys.iter())
            .finish()
    }

    /// Decodes a backup.
    ///
    /// This takes no more memory than a full group.
    ///
    /// # Errors
    /// [`ReadBackup`].
    pub fn decode(bytes: &[u8]) -> Result<Self, ReadBackup> {
        Self::decode_with(bytes, |_| true)
    }

    /// Checks a whole backup, and decodes only the wanted ones of its keys.
    #[doc(hidden)]
    pub fn decode_with(bytes: &[u8], is_wanted: fn(&Key) -> bool) -> Result<Self, ReadBackup> {
        let rest = bytes.strip_prefix(MAGIC).ok_or(ReadBackup::NoBackup)?;
        match rest.first() {
            Some(&VERSION) => {}
            Some(&found) => return Err(ReadBackup::Version { found }),
            None => return Err(ReadBackup::Damaged),
        }
        let body = bytes.len().checked_sub(HASH_BYTES);
        let (body, hash) = body
            .and_then(|body| bytes.split_at_checked(body))
            .ok_or(ReadBackup::Damaged)?;
        if blake3::hash(body).as_bytes() != hash || bytes.len() > BACKUP_BYTES_MAX {
            return Err(ReadBackup::Damaged);
        }
        let body = body.get(MAGIC.len() + 1..).unwrap_or_default();
        read(body, is_wanted).ok_or(ReadBackup::Malformed)
    }
}

/// Decodes the items one by one, and checks each before the next. Invalid input can therefore take
/// little more memory than its own size.
fn read(mut rest: &[u8], is_wanted: fn(&Key) -> bool) -> Option<Backup> {
    let (group, body) = rest.split_first_chunk()?;
    rest = body;
    let mut backup = Backup {
        group: GroupId(*group),
        revision: take(&mut rest)?,
        token: take(&mut rest)?,
        namespaces: BTreeSet::new(),
        sequences: BTreeMap::new(),
        keys: Vec::new(),
    };
    if backup.revision.0.max(backup.token.0) > COUNT_MAX {
        return None;
    }
    for _ in 0..count(&mut rest, NAMESPACES_MAX)? {
        let namespace: String = take(&mut rest)?;
        let next = backup
            .namespaces
            .last()
            .is_none_or(|last| *last < namespace);
        if !next || Key::new(&namespace, b"*").is_err() {
            return None;
        }
        backup.namespaces.insert(namespace);
    }
    for _ in 0..count(&mut rest, SEQUENCES_MAX)? {
        let (key, last): (Key, u64) = take(&mut rest)?;
        let before = backup.sequences.last_key_value();
        if before.is_some_and(|(before, _)| *before >= key) || key.check().is_err() {
            return None;
        }
        backup.sequences.insert(key, last);
    }
    let (mut room, mut last) = (KEYS_BYTES_MAX, None);
    for _ in 0..count(&mut rest, usize::MAX)? {
        let (key, found): (Key, Found) = take(&mut rest)?;
        let next = last.is_none_or(|last| last < key);
        let known = backup.namespaces.contains(key.namespace()) && key.check().is_ok();
        let fits = found.value.len() <= VALUE_BYTES_MAX && found.revision <= backup.revision;
        if !next || !known || !fits {
            return None;
        }
        room = room.checked_sub(bytes_of(&key, found.value.len()))?;
        if is_wanted(&key) {
            backup.keys.push((key.clone(), found));
        }
        last = Some(key);
    }
    rest.is_empty().then_some(backup)
}

fn count(rest: &mut &[u8], max: usize) -> Option<u64> {
    let count = take::<u64>(rest)?;
    (count <= max as u64).then_some(count)
}

fn take<T: DeserializeOwned>(rest: &mut &[u8]) -> Option<T> {
    let (value, left) = postcard::take_from_bytes(rest).ok()?;
    *rest = left;
    Some(value)
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    strong_backups,
    VERSION,
    [GroupId, Revision, Token, (Key, Found)]
);
