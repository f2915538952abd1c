//! Receives the file of a device as a named upload, and writes it like the file of any client.
//!
//! The member first writes the file on its own disk, so that a gateway works without its uplink. The
//! device then repeats its offer until the member [confirms](super::file_receipts) the file.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use meshwork_crdt::{Dot, Object};
use meshwork_leaf_core::internals::{
    FileAnswer, FileRequest, OfferedFile, UPLOAD_PIECE_BYTES_MAX, may_upload,
};
use meshwork_leaf_core::{Allowance, LeafId, UploadRefusal, encode, may_write};
use meshwork_sync::{Grant, Key, Level, ReadError, StoreFailure, WriteError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

use super::feeds::LeafCounts;
use super::file_receipts::{FileReceipt, FileRecord, OrAnswer};
use crate::files::entry::{FileEntry, FileRule, versions_in};
use crate::files::info::time_of;
use crate::files::paths::content_type_of;
use crate::files::upload::FileUpload;
use crate::mesh::{Mesh, Options, RequestError};
use crate::{FileError, NewFile};

/// The facts of a session for one request about a file.
#[derive(Debug)]
pub(super) struct FileReceiver {
    pub(super) writer: Mesh,
    pub(super) counts: Arc<LeafCounts>,
    pub(super) id: LeafId,
    /// The key of the device's [`FileRecord`].
    pub(super) record: Key,
    pub(super) grants: Vec<Grant>,
    pub(super) allowance: Allowance,
    pub(super) wall_ms: u64,
}

/// A file that is arriving. If it is dropped, its bytes are kept for a later offer.
#[derive(Debug)]
pub(super) struct OpenTransfer {
    file: OfferedFile,
    /// The hashes of the versions that the file replaces.
    replaces: Vec<[u8; 32]>,
    unconfirmed: u32,
    upload: FileUpload,
    /// The offsets at which the transfer has begun, and up to which it has come.
    begun: u64,
    received: u64,
    /// The offset up to which the quota of the ticket was charged.
    paid: u64,
    pub(super) heard_at: Instant,
    _permit: OwnedSemaphorePermit,
}

/// The present file under the key of an offer.
#[derive(Debug)]
struct OfferedKey {
    /// The writes and the hashes of its concurrent versions.
    versions: Vec<(Dot, [u8; 32])>,
    /// Whether the device has the right to write, and not only to append.
    may_replace: bool,
}

/// Each charge writes a record, and a cut wastes its unused part. A charge thus grows with the
/// transfer. The least one exceeds the length from which the beginning of a file outlasts a pause.
const CHARGE_BYTES_MIN: u64 = 128 << 10;
const CHARGE_BYTES_MAX: u64 = 4 << 20;
/// The time in which a dropped transfer has flushed its bytes.
const PAUSES_WITHIN: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The year 2020. An earlier time comes from a clock that was never set.
const CLOCK_SET_FROM_MS: u64 = 1_577_836_800_000;

impl FileReceiver {
    pub(super) async fn answer(
        &self,
        request: FileRequest,
        slot: &mut Option<OpenTransfer>,
        permits: &Arc<Semaphore>,
    ) -> FileAnswer {
        let answer = match request {
            FileRequest::Offer { file, unconfirmed } => {
                self.handle_offer(file, unconfirmed, slot, permits).await
            }
            FileRequest::Piece { id, offset, data } => {
                self.handle_piece(id, offset, &data, slot).await
            }
            FileRequest::Cancel { file } => {
                self.handle_cancel(&file, slot).await;
                Ok(FileAnswer::Interrupted)
            }
        };
        answer.unwrap_or_else(|early| early)
    }

    async fn handle_offer(
        &self,
        file: OfferedFile,
        unconfirmed: u32,
        slot: &mut Option<OpenTransfer>,
        permits: &Arc<Semaphore>,
    ) -> OrAnswer<FileAnswer> {
        let open = slot.take().filter(|it| it.file == file);
        self.check_right(&file.key)?;
        if let Some(open) = open {
            return self.ask_for_more(slot.insert(open)).await;
        }

        let (record, _) = FileRecord::read(&self.writer, &self.record).await?;
        let receipt = record.receipt_of(&file);
        if let Some(answer) = self.confirm(receipt, &file).await {
            return Ok(answer);
        }

        let present = self.read_offered(&file.key).await;
        if let (None, Ok(present)) = (receipt, &present)
            && let Some(answer) = self.confirm(present.receipt_of_equal(&file), &file).await
        {
            return Ok(answer);
        }

        let Ok(permit) = Arc::clone(permits).try_acquire_owned() else {
            self.counts.overloaded.fetch_add(1, Relaxed);
            return Ok(FileAnswer::Interrupted);
        };
        self.check_key(&file).await.map_err(failed)?;
        let replaces = present.map_err(failed)?.replaced_by(&file, &record)?;

        let (upload, begun) = self.resume(&file).await.map_err(failed)?;
        let open = slot.insert(OpenTransfer {
            file,
            replaces,
            unconfirmed,
            upload,
            begun,
            received: begun,
            paid: begun,
            heard_at: Instant::now(),
            _permit: permit,
        });
        self.ask_for_more(open).await
    }

    async fn handle_piece(
        &self,
        id: u64,
        offset: u64,
        data: &[u8],
        slot: &mut Option<OpenTransfer>,
    ) -> OrAnswer<FileAnswer> {
        // A late piece of an earlier connection must not end the transfer of the present one.
        let fits = |it: &mut OpenTransfer| {
            let length = data.len() as u64;
            let is_next = it.file.id == id && it.received == offset;
            is_next && length <= (it.file.bytes - offset).min(UPLOAD_PIECE_BYTES_MAX.into())
        };
        let mut open = slot.take_if(fits).ok_or(FileAnswer::Interrupted)?;
        self.check_right(&open.file.key)?;

        open.upload.write_through(data).await.map_err(failed)?;
        open.received += data.len() as u64;
        if open.received < open.file.bytes {
            return self.ask_for_more(slot.insert(open)).await;
        }
        self.write_file(open).await
    }

    /// Needs no right, because the name of an upload contains the id of its device.
    async fn handle_cancel(&self, file: &OfferedFile, slot: &mut Option<OpenTransfer>) {
        slot.take_if(|it| it.file.id == file.id);

        if let Some(contents) = &self.writer.running.contents {
            contents.discard_upload(self.upload_name(file)).await;
        }
    }

    fn upload_name(&self, file: &OfferedFile) -> Vec<u8> {
        encode(&("leaf", self.id, &file.key, file.bytes, file.root))
    }

    fn check_right(&self, key: &Key) -> OrAnswer<()> {
        match may_upload(&self.grants, self.id, key) {
            true => Ok(()),
            false => Err(FileAnswer::Refused(UploadRefusal::NotAllowed)),
        }
    }

    fn entry(&self, key: &Key) -> FileEntry {
        let options = Options::level(Level::Local);
        FileEntry::new(self.writer.clone(), key.clone(), options)
    }

    async fn confirm(
        &self,
        receipt: Option<FileReceipt>,
        file: &OfferedFile,
    ) -> Option<FileAnswer> {
        receipt?.confirm(&self.writer, file).await
    }

    async fn read_offered(&self, key: &Key) -> Result<OfferedKey, FileError> {
        let object = match self.writer.read_best(key).await {
            Err(RequestError::Refused(ReadError::NotHere)) => Object::new(),
            found => found?,
        };

        let versions = versions_in(key, &object);
        if versions.is_empty() && object.has_value() {
            return Err(FileError::NotAFile);
        }

        Ok(OfferedKey {
            versions: Vec::from_iter(versions.into_iter().map(|(dot, it)| (dot, it.root))),
            may_replace: may_write(&self.grants, self.id, key),
        })
    }

    /// Refuses a key that takes no file, or none of this size.
    async fn check_key(&self, file: &OfferedFile) -> Result<(), FileError> {
        let entry = self.entry(&file.key);
        entry.check(&FileRule::None, 0).await?;
        entry.check_quota(file.bytes).await?;
        Ok(())
    }

    /// Opens the upload of a content, and returns the number of its bytes that this node has.
    async fn resume(&self, file: &OfferedFile) -> Result<(FileUpload, u64), FileError> {
        let deadline = Instant::now() + PAUSES_WITHIN;
        loop {
            match self.try_resume(file).await {
                Err(FileError::Busy) if Instant::now() < deadline => sleep(LOOK_EVERY).await,
                opened => return opened,
            }
        }
    }

    async fn try_resume(&self, file: &OfferedFile) -> Result<(FileUpload, u64), FileError> {
        let entry = self.entry(&file.key);
        let name = self.upload_name(file);
        let begun = entry.contents()?.received(name.clone()).await?;

        let missing = file.bytes.checked_sub(begun);
        let missing = missing.ok_or(FileError::OtherOffset { received: begun })?;
        entry.check(&FileRule::None, missing).await?;

        // A device reserves no more space than it may fill in a day.
        let expected = missing.min(self.allowance.bytes_per_day);
        let upload = entry.upload()?.expecting(expected);
        Ok((upload.named(name, begun).await?, begun))
    }

    /// Charges the next bytes to the quota of the ticket, and asks for them.
    async fn ask_for_more(&self, open: &mut OpenTransfer) -> OrAnswer<FileAnswer> {
        let offset = open.received;
        open.heard_at = Instant::now();
        if offset < open.paid {
            return Ok(FileAnswer::Continue { offset });
        }

        let ahead = ((offset - open.begun) / 8).clamp(CHARGE_BYTES_MIN, CHARGE_BYTES_MAX);
        let paid = open.file.bytes.min(offset + ahead);
        let (mut record, read) = FileRecord::read(&self.writer, &self.record).await?;
        let bytes = charge(paid - open.paid);
        if let Err(wait_ms) = record.usage.take(self.allowance, self.wall_ms, bytes) {
            self.counts.throttled.fetch_add(1, Relaxed);
            return Ok(FileAnswer::Throttled { wait_ms });
        }

        record.contact_ms = self.wall_ms;
        record.write(&self.writer, &self.record, read).await?;
        open.paid = paid;
        Ok(FileAnswer::Continue { offset })
    }

    /// Writes a complete file and its receipt.
    async fn write_file(&self, open: OpenTransfer) -> OrAnswer<FileAnswer> {
        let file = open.file;
        let entry = self.entry(&file.key);
        let content = open.upload.finish().await.map_err(failed)?;
        let version = entry.version(content, &self.properties(&file));
        if version.file.root != file.root {
            return Ok(FileAnswer::Refused(UploadRefusal::Damaged));
        }

        let written = entry.write(version, FileRule::None.over(open.replaces));
        let (_, written) = written.await.map_err(failed)?;
        let receipt = FileReceipt::new(&file, written.dot);

        let (mut record, read) = FileRecord::read(&self.writer, &self.record).await?;
        record.usage.add(charge(file.bytes - open.paid));
        record.add(receipt, open.unconfirmed);
        record.write(&self.writer, &self.record, read).await?;

        let answer = receipt.confirm(&self.writer, &file).await;
        Ok(answer.unwrap_or(FileAnswer::Interrupted))
    }

    fn properties(&self, file: &OfferedFile) -> NewFile {
        let is_plausible = (CLOCK_SET_FROM_MS..self.wall_ms).contains(&file.modified_ms);
        let modified_ms = i64::try_from(file.modified_ms).ok();
        let name = String::from_utf8_lossy(file.key.name());

        NewFile {
            modified: modified_ms.filter(|_| is_plausible).map(time_of),
            executable: false,
            content_type: content_type_of(Path::new(&*name)).to_owned(),
        }
    }
}

impl OfferedKey {
    /// Finds the offered content, so that a program that uploads its folder at each start sends no
    /// file twice. A device that may write needs a new version, which has to replace its uploads in
    /// between.
    fn receipt_of_equal(&self, file: &OfferedFile) -> Option<FileReceipt> {
        if self.may_replace {
            return None;
        }

        let (dot, _) = self.versions.iter().find(|(_, root)| *root == file.root)?;
        Some(FileReceipt::new(file, *dot))
    }

    /// Returns the versions that the device has seen or written, unless it may not replace the file.
    fn replaced_by(&self, file: &OfferedFile, record: &FileRecord) -> OrAnswer<Vec<[u8; 32]>> {
        let mut roots = self.versions.iter().map(|(_, root)| *root);
        if !self.may_replace {
            // A right to append replaces nothing. The same content stems from an interrupted attempt.
            return match roots.all(|it| it == file.root) {
                true => Ok(vec![file.root]),
                false => Err(FileAnswer::Refused(UploadRefusal::NameTaken)),
            };
        }

        let own = roots.filter(|it| record.has_written(it));
        let replaced = own.chain([file.root]).chain(file.replaces.clone());
        Ok(replaced.collect())
    }
}

fn charge(bytes: u64) -> usize {
    bytes.try_into().expect("a charge has a few MiB at most")
}

/// Returns a refusal if any member would fail in the same way, or else asks for a further offer.
#[expect(clippy::wildcard_enum_match_arm, reason = "other failures may pass")]
fn failed(error: FileError) -> FileAnswer {
    tracing::debug!(%error, "a leaf cannot upload a file");
    FileAnswer::Refused(match error {
        FileError::Full { .. } => UploadRefusal::DiskFull,
        FileError::NotAFile | FileError::LaterRelease | FileError::TooLarge => {
            UploadRefusal::Invalid
        }
        FileError::Write(RequestError::Refused(refusal)) => match refusal {
            WriteError::OverQuota(_) => UploadRefusal::Quota,
            WriteError::Store(StoreFailure::Full) => UploadRefusal::DiskFull,
            WriteError::Erased { .. } | WriteError::NotAllowed { .. } => UploadRefusal::NotAllowed,
            WriteError::Strong { .. }
            | WriteError::Claims { .. }
            | WriteError::Reserved { .. }
            | WriteError::Schema(_)
            | WriteError::Apply(_)
            | WriteError::WrittenOnce
            | WriteError::ValueTooLarge { .. }
            | WriteError::ObjectTooLarge { .. }
            | WriteError::VersionTooLarge => UploadRefusal::Invalid,
            _ => return FileAnswer::Interrupted,
        },
        _ => return FileAnswer::Interrupted,
    })
}
