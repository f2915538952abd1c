//! The file of a leaf: a log of frames, each with its length and checksum.
//!
//! The first frame has the [`Header`], and the others have records. Each frame is flushed before the
//! next is appended, so a power cut can tear only the last. A snapshot replaces the file by a
//! rename once the file has doubled, or a long queue has drained. With a key, the contents of each
//! frame are encrypted.
//!
//! The confirmation of a change waits for the next frame, because its loss only repeats an upload.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};

use meshwork_cipher::Cipher;
use meshwork_leaf_core::{Record, Replica, decode, encode};
use serde::{Deserialize, Serialize};

use crate::error::LeafError;
use crate::frames::{
    FRAME_HEAD_BYTES, ZEROS_BYTES, frames, seal, seal_padded, unseal, without_zeros, write_frame,
};
use crate::platform::{create_private, flush_folder, make_private, spare_bytes};
use crate::ticket::LeafTicket;

#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) folder: PathBuf,
    /// `None` if the file lacks a part of the replica, so that a snapshot has to replace it.
    file: Option<File>,
    bytes: u64,
    snapshot_bytes: u64,
    /// The greatest size of the queue since the last snapshot.
    queued_bytes: u64,
    /// The confirmations, and the records for which the disk had no room. The next frame has them.
    unwritten: Vec<Record>,
    /// The number of the first change of this run.
    first_change: u64,
    /// Whether the disk has refused the last frame.
    is_full: bool,
    /// Whether the file was damaged, until the application is told.
    pub(crate) is_damaged: bool,
    cipher: Option<Cipher>,
    lock: File,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) ticket: LeafTicket,
    /// The certificate chain of a recent member, if it is long.
    pub(crate) anchors: Vec<[u8; 32]>,
    /// The device and the folder of the last run, which reveal a clone.
    pub(crate) serial_numbers: BTreeMap<String, String>,
    pub(crate) folder: String,
}

pub(crate) const LOG: &str = "leaf.log";
pub(crate) const DAMAGED: &str = "leaf.log.damaged";
const NEW: &str = "leaf.log.new";
const FORMAT: &[u8] = b"meshwork leaf 1\n";
/// A file gets this number with its first record that release 0.3.0 cannot read. Until then, a
/// device can return to its earlier firmware.
const NEWEST_FORMAT: &[u8] = b"meshwork leaf 2\n";
const ENCRYPTED_FORMAT: &[u8] = b"meshwork leaf E\n";
/// The name to which encrypted frames are bound.
const KIND: &str = "leaf";
/// The growth that the file may have beyond the double of its snapshot.
const SLACK_BYTES: u64 = 64 << 10;
/// The same on a disk with room, because each snapshot wears a flash card. The file of a small
/// replica is replaced just before it needs further zeros.
const SLACK_BYTES_MAX: u64 = 496 << 10;
/// More confirmations get a frame of their own.
const CONFIRMATIONS_MAX: usize = 16;
/// With more records that a full disk has refused, the next write needs a snapshot.
const UNWRITTEN_MAX: usize = 10_000;

impl Drop for Store {
    /// Closing the file is not enough, because a child process that is starting has inherited it.
    fn drop(&mut self) {
        // After a failure, the lock ends when all copies of the file are closed.
        self.lock.unlock().unwrap_or_default();
    }
}

impl Store {
    pub(crate) fn lock(folder: &Path, cipher: Option<Cipher>) -> Result<Self, LeafError> {
        let failed = |error| LeafError::Io(folder.into(), error);
        fs::create_dir_all(folder).map_err(failed)?;
        let lock = File::options()
            .create(true)
            .write(true)
            .truncate(false)
            .open(folder.join("leaf.lock"));
        let lock = lock.map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => LeafError::InUse(folder.into()),
            TryLockError::Error(error) => failed(error),
        })?;
        let folder = folder.canonicalize().map_err(failed)?;
        // The folder keeps its mode, because the application may have other files in it.
        for name in ["leaf.lock", LOG, DAMAGED] {
            make_private(&folder.join(name));
        }
        Ok(Self {
            folder,
            file: None,
            bytes: 0,
            snapshot_bytes: 0,
            queued_bytes: 0,
            unwritten: Vec::new(),
            first_change: u64::MAX,
            is_full: false,
            is_damaged: false,
            cipher,
            lock,
        })
    }

    /// Replays the file into a replica. Returns `None` if there is no file, or its header is lost.
    pub(crate) fn load(&mut self, replica: &mut Replica) -> Result<Option<Header>, LeafError> {
        let path = self.folder.join(LOG);
        let failed = |error| LeafError::Io(path.clone(), error);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // The folder may be new. A folder above it that cannot be opened is not.
                self.folder
                    .ancestors()
                    .for_each(|it| drop(flush_folder(it)));
                return Ok(None);
            }
            read => read.map_err(failed)?,
        };
        let (header, is_encrypted) = self.replay(&bytes, replica)?;
        self.is_damaged |= self.snapshot_bytes == 0;
        if self.is_damaged {
            let mut copy = create_private(&self.folder.join(DAMAGED)).map_err(failed)?;
            copy.write_all(&bytes)
                .and_then(|()| copy.sync_all())
                .map_err(failed)?;
            return Ok(header);
        }
        let file = File::options().write(true).open(&path).map_err(failed)?;
        if self.bytes < without_zeros(&bytes).len() as u64 {
            file.set_len(self.bytes).map_err(failed)?;
        }
        // A killed process may have left a frame that is not durable yet.
        file.sync_data()
            .and_then(|()| flush_folder(&self.folder))
            .map_err(failed)?;
        self.file = (is_encrypted == self.cipher.is_some()).then_some(file);
        Ok(header)
    }

    /// Applies the frames of a file. Returns its header, and whether it is encrypted.
    fn replay(
        &mut self,
        bytes: &[u8],
        replica: &mut Replica,
    ) -> Result<(Option<Header>, bool), LeafError> {
        let path = self.folder.join(LOG);
        let unreadable = || LeafError::Unreadable(path.clone());
        let all = || frames(bytes, FORMAT.len());
        // One frame proves the key, so damage to any other part is not taken for a wrong key.
        let cipher = self.cipher.clone();
        let cipher = cipher.filter(|it| all().any(|frame| unseal(Some(it), KIND, frame).is_some()));
        let is_encrypted = cipher.is_some();
        let (name, version) = NEWEST_FORMAT.split_at(FORMAT.len() - 2);
        if bytes.starts_with(ENCRYPTED_FORMAT) {
            if !is_encrypted && (self.cipher.is_none() || all().next().is_some()) {
                return Err(LeafError::WrongKey(path));
            }
        } else if !is_encrypted
            && bytes
                .strip_prefix(name)
                .is_some_and(|it| it.first() > version.first())
        {
            return Err(unreadable());
        }
        let (mut header, mut end) = (None, FORMAT.len());
        // A damaged frame is like a lost message: the later records still merge.
        for (at, stored) in all() {
            let frame = unseal(cipher.as_ref(), KIND, (at, stored));
            self.is_damaged |= at > end || frame.is_none();
            end = at + FRAME_HEAD_BYTES + stored.len();
            let Some(frame) = &frame else { continue };
            let records: Vec<Record> = if at == FORMAT.len() {
                let (first, head) = decode(frame).ok_or_else(unreadable)?;
                header = Some(first);
                head
            } else {
                decode(frame).ok_or_else(unreadable)?
            };
            // An empty frame ends the snapshot.
            if records.is_empty() {
                self.snapshot_bytes = end as u64;
            }
            records.into_iter().for_each(|it| replica.apply(it));
            self.note_queue(replica);
        }
        self.bytes = end as u64;
        Ok((header, is_encrypted))
    }

    fn frame(&self, at: u64, value: &impl Serialize) -> Vec<u8> {
        seal(self.cipher.as_ref(), KIND, at, &encode(value))
    }

    /// Makes the next [`save`](Self::save) write a snapshot.
    pub(crate) fn outdate(&mut self) {
        (self.file, self.unwritten) = (None, Vec::new());
    }

    /// Stores everything that has changed in the replica, unless these are only a few confirmations.
    pub(crate) fn save(&mut self, header: &Header, replica: &mut Replica) -> io::Result<()> {
        let unsaved = replica.take_unsaved();
        self.unwritten.extend(unsaved.records);
        let mut appended = Ok(());
        if unsaved.needs_snapshot || self.unwritten.len() > UNWRITTEN_MAX && self.is_full {
            self.outdate();
        } else if !self.may_wait(replica) {
            appended = self.append(&[]);
        }
        let queued_bytes = replica.queue_bytes() as u64;
        self.note_queue(replica);
        let is_drained = queued_bytes == 0 && self.queued_bytes > SLACK_BYTES + self.bytes / 2;
        let growth = self.bytes.saturating_sub(2 * self.snapshot_bytes);
        let may_grow =
            growth <= SLACK_BYTES || growth <= SLACK_BYTES_MAX.min(spare_bytes(&self.folder));
        if self.file.is_some() && may_grow && !is_drained {
            return appended;
        }
        self.queued_bytes = queued_bytes;
        self.replace(header, replica).or_else(|error| {
            drop(fs::remove_file(self.folder.join(NEW)));
            // The log can still grow on a disk without room for a snapshot.
            self.snapshot_bytes = self.bytes / 2;
            self.file.as_ref().map_or(Err(error), |_| appended)
        })
    }

    /// Records the size of the queue, which may have drained before the next save.
    pub(crate) fn note_queue(&mut self, replica: &Replica) {
        self.queued_bytes = self.queued_bytes.max(replica.queue_bytes() as u64);
    }

    /// Members recognize the changes of recent runs only, so no change is repeated at each start.
    fn may_wait(&self, replica: &Replica) -> bool {
        let is_queued = |number| replica.queued().any(|it| it.number() == number);
        self.unwritten.len() <= CONFIRMATIONS_MAX && self.unwritten.iter().all(|record| {
            matches!(*record, Record::Saved(it) if it >= self.first_change)
                || matches!(*record, Record::Held(it) if it >= self.first_change && is_queued(it))
        })
    }

    /// Makes the unwritten records and these ones durable, all or none.
    pub(crate) fn append(&mut self, records: &[Record]) -> io::Result<()> {
        if let Some(Record::Queued(change)) = records.first() {
            self.first_change = self.first_change.min(change.number());
        }
        let records = Vec::from_iter(self.unwritten.iter().chain(records));
        if records.is_empty() {
            return Ok(());
        }
        let frame = seal_padded(self.cipher.as_ref(), KIND, self.bytes, &encode(&records));
        let file = self.file.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let end = self.bytes + frame.len() as u64;
        let step = end.next_power_of_two().clamp(ZEROS_BYTES, 4 * ZEROS_BYTES);
        let zeros_end = end.next_multiple_of(step);
        let marked = match records.iter().any(|it| is_new(it)) {
            true => self.mark_as_newest(file),
            false => Ok(()),
        };
        let cached =
            marked.and_then(|()| write_frame(file, &self.folder, (self.bytes, &frame), zeros_end));
        self.is_full = cached.is_err();
        let written = cached.and_then(|()| file.sync_data());
        if written.is_ok() {
            (self.bytes, self.unwritten) = (end, Vec::new());
            return written;
        }
        // After a failed flush, the cache of the system is no guide to the contents of the disk.
        let undone = file.set_len(self.bytes).and_then(|()| file.sync_data());
        if !self.is_full || undone.is_err() {
            self.outdate();
        }
        written
    }

    fn replace(&mut self, header: &Header, replica: &Replica) -> io::Result<()> {
        let mut file = create_private(&self.folder.join(NEW))?;
        let mut records = replica.snapshot();
        let mut next = |count| records.by_ref().take(count).collect::<Vec<_>>();
        let format = self.cipher.as_ref().map_or(FORMAT, |_| ENCRYPTED_FORMAT);
        file.write_all(&[format, &self.frame(FORMAT.len() as u64, &(header, next(2)))].concat())?;
        let mut has_new = false;
        loop {
            let records = next(16);
            has_new |= records.iter().any(is_new);
            let at = file.stream_position()?;
            file.write_all(&self.frame(at, &records))?;
            if records.is_empty() {
                break;
            }
        }
        if has_new {
            self.mark_as_newest(&file)?;
        }
        file.sync_all()?;
        self.outdate();
        fs::rename(self.folder.join(NEW), self.folder.join(LOG))?;
        flush_folder(&self.folder)?;
        self.bytes = file.metadata()?.len();
        (self.file, self.snapshot_bytes) = (Some(file), self.bytes);
        Ok(())
    }

    /// Raises the number of a plain file in place. The next flush of the file covers it.
    fn mark_as_newest(&self, mut file: &File) -> io::Result<()> {
        if self.cipher.is_some() {
            return Ok(());
        }
        file.rewind()?;
        file.write_all(NEWEST_FORMAT)
    }
}

/// Whether a record needs [`NEWEST_FORMAT`].
const fn is_new(record: &Record) -> bool {
    matches!(record, Record::Blocked(..) | Record::Origin(..))
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    leaf_stores,
    String::from_utf8_lossy(NEWEST_FORMAT)
        .replace("meshwork leaf", "")
        .trim(),
    [Header, meshwork_leaf_core::Record, crate::terms::KnownTerms]
);

#[cfg(test)]
mod tests {
    #[test]
    fn an_inherited_file_does_not_keep_the_folder_locked() {
        let folder = tempfile::tempdir().unwrap();
        let lock = || super::Store::lock(folder.path(), None).unwrap();
        let _inherited = lock().lock.try_clone().unwrap();
        lock();
    }
}
