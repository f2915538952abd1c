//! The waiting uploads, and the device's side of their transfer.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use meshwork_leaf_core::internals::{
    FileAnswer, FileRequest, MemberCapabilities, OfferedFile, UPLOAD_PIECE_BYTES_MAX, renamed,
};
use meshwork_leaf_core::{LeafId, LeafLimit, LinkEnd, UploadRefusal};
use meshwork_sync::Key;

use super::calls::Upload;
use super::spool::{Spool, SpooledFile};
use crate::piece_size::PieceSize;

#[derive(Debug)]
pub(crate) struct UploadQueue {
    pub(super) spool: Spool,
    budget_bytes: u64,
    waiting: BTreeMap<u64, WaitingUpload>,
    /// The sum of the lengths of the waiting files.
    waiting_bytes: u64,
    next_number: u64,
    /// The present id of the leaf.
    id: LeafId,
    /// Whether the last call has found no room, and no upload has left since.
    pub(super) was_full: bool,
    /// A copy that was set aside, until the application is told.
    pub(crate) damaged: Option<PathBuf>,
    /// The upload that a broken connection or a quota has stopped. It continues first.
    interrupted: Option<u64>,
    /// The dropped uploads whose parts the member has yet to delete, the oldest first.
    abandoned: VecDeque<OfferedFile>,
    /// Whether the log has named the quota of the ticket since the queue was last empty.
    has_warned_of_quota: bool,
    line: UploadLine,
}

#[derive(Debug)]
struct WaitingUpload {
    copy: SpooledFile,
    /// The number of the oldest upload that it has replaced, or its own. `sync` waits for it instead.
    first_number: u64,
    /// The bytes that the last member has received.
    sent: u64,
    /// Whether a member may have a part of the file.
    may_have_part: bool,
    standing: UploadStanding,
    /// Whether `sync` waits for an answer to the next offer.
    is_awaited: bool,
    due_ms: u64,
    pause_ms: u64,
}

/// The result of the last attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UploadStanding {
    Unsent,
    /// A member has the whole file, and the leaf keeps its copy until the file is durable.
    Held,
    Refused(UploadRefusal),
}

/// The state of one connection.
#[derive(Debug)]
struct UploadLine {
    /// `None` until the member has sent its terms.
    member: Option<MemberCapabilities>,
    transfer: Option<UploadTransfer>,
    /// The time of the open request.
    asked_ms: Option<u64>,
    /// No offer leaves before this time.
    paused_until_ms: u64,
    throttle: UploadThrottle,
    /// Whether the open request cancels the first abandoned upload.
    is_cancelling: bool,
    /// Whether the last offer has only found that a file is still held.
    has_asked_in_vain: bool,
    size: PieceSize,
}

/// The limit of the ticket that the last answer has named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UploadThrottle {
    None,
    Rate,
    /// The pause is too long to stem from the rate.
    Quota,
}

/// The upload to which the requests belong.
#[derive(Clone, Copy, Debug)]
struct UploadTransfer {
    number: u64,
    has_sent_pieces: bool,
}

/// Each waiting upload takes memory, and a block of the disk.
const UPLOADS_MAX: usize = 10_000;
/// A reading may wait behind two pieces, because a check-in precedes it.
const PIECE_GOAL: Duration = Duration::from_millis(300);
/// The first pauses before the next offer of a file. Each further one is a quarter longer.
const SHORT_PAUSE_MS: u64 = 100;
const LONG_PAUSE_MS: u64 = 5_000;
const PAUSE_MS_MAX: u64 = 50_000;
/// Each waiting upload extends the longest pause, so that their offers never fill the line.
const PAUSE_MS_PER_UPLOAD: u64 = 500;
/// The pause of a file that has crossed the line in vain.
const COSTLY_PAUSE_MS: u64 = 600_000;
/// The lowest rate of a ticket causes no longer pause.
const RATE_PAUSE_MS_MAX: u64 = 3_000;
/// The parts of further dropped uploads expire on their member.
const ABANDONED_MAX: usize = 256;
const QUOTA_ADVICE: &str = "raise it with `meshwork leaves limit TICKET --quota SIZE`";

impl UploadQueue {
    pub(crate) fn open(spool: Spool, budget_bytes: u64, id: LeafId) -> io::Result<Self> {
        let (copies, damaged) = spool.load()?;
        let mut queue = Self {
            spool,
            budget_bytes,
            waiting: BTreeMap::new(),
            waiting_bytes: 0,
            next_number: 0,
            id,
            was_full: false,
            damaged,
            interrupted: None,
            abandoned: VecDeque::new(),
            has_warned_of_quota: false,
            line: UploadLine::new(),
        };

        for (number, copy) in copies {
            queue.insert(number, copy);
        }
        // An earlier run may have begun to send any of them.
        for upload in queue.waiting.values_mut() {
            upload.may_have_part = true;
        }
        Ok(queue)
    }

    fn insert(&mut self, number: u64, copy: SpooledFile) {
        let mut upload = WaitingUpload {
            copy,
            first_number: number,
            sent: 0,
            may_have_part: false,
            standing: UploadStanding::Unsent,
            is_awaited: true,
            due_ms: 0,
            pause_ms: 0,
        };
        upload.follow(self.id);
        self.waiting_bytes += upload.file().bytes;
        self.waiting.insert(number, upload);
        self.next_number = number + 1;
    }

    /// Moves the uploads of a clone to the keys of its new id.
    pub(crate) fn follow(&mut self, id: LeafId) {
        if std::mem::replace(&mut self.id, id) != id {
            self.waiting.values_mut().for_each(|it| it.follow(id));
        }
    }

    /// Returns the length of the longest file that the budget admits under a key, if it admits any.
    pub(super) fn room_for(&self, key: &Key) -> Option<u64> {
        let replaced = self.replaced_by(key);
        if self.waiting.len() - replaced.len() >= UPLOADS_MAX {
            return None;
        }

        let freed = replaced.iter().filter_map(|it| self.waiting.get(it));
        let used = self.waiting_bytes - freed.map(|it| it.file().bytes).sum::<u64>();
        Some(self.budget_bytes.saturating_sub(used))
    }

    /// A running upload is not replaced. Otherwise, a camera that overwrites its key faster than the
    /// line carries it would deliver nothing.
    fn replaced_by(&self, key: &Key) -> Vec<u64> {
        let running = self.line.transfer.map(|it| it.number).or(self.interrupted);
        let mut numbers = self.numbers_of(key);
        numbers.retain(|it| Some(*it) != running);
        numbers
    }

    fn numbers_of(&self, key: &Key) -> Vec<u64> {
        let found = self.waiting.iter().filter(|it| it.1.file().key == *key);
        found.map(|it| *it.0).collect()
    }

    pub(super) fn push(&mut self, copy: SpooledFile) -> io::Result<()> {
        let number = self.next_number;
        let copy = self.spool.publish(number, copy)?;
        let replaced = self.replaced_by(&copy.header.file.key);
        self.insert(number, copy);
        self.was_full = false;

        replaced.into_iter().for_each(|it| self.replace(it, number));
        Ok(())
    }

    fn replace(&mut self, earlier: u64, later: u64) {
        let inherited = self
            .waiting
            .get(&earlier)
            .map_or(later, |it| it.first_number);
        if let Some(upload) = self.waiting.get_mut(&later) {
            upload.first_number = upload.first_number.min(inherited);
        }

        // If the disk fails, the next answer to the earlier upload repeats the removal.
        drop(self.remove(earlier));
    }

    /// Removes the uploads of a key durably, and returns whether there were any.
    pub(super) fn cancel(&mut self, key: &Key) -> io::Result<bool> {
        let numbers = self.numbers_of(key);
        if numbers.is_empty() {
            return Ok(false);
        }

        numbers.into_iter().try_for_each(|it| self.remove(it))?;
        self.spool.flush().map(|()| true)
    }

    fn remove(&mut self, number: u64) -> io::Result<()> {
        let Some(upload) = self.waiting.get(&number) else {
            return Ok(());
        };
        upload.copy.remove()?;
        if upload.may_have_part && self.abandoned.len() < ABANDONED_MAX {
            self.abandoned.push_back(upload.file().clone());
        }

        self.waiting_bytes -= upload.file().bytes;
        self.waiting.remove(&number);
        self.was_full = false;
        self.has_warned_of_quota &= !self.waiting.is_empty();
        Ok(())
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn list(&self) -> Vec<Upload> {
        let shown = self.waiting.values().map(|upload| Upload {
            key: upload.file().key.to_string(),
            bytes: upload.file().bytes,
            sent: upload.sent,
            is_held: upload.standing == UploadStanding::Held,
            refusal: self.refusal_of(upload),
        });
        shown.collect()
    }

    fn has_old_member(&self) -> bool {
        self.line.member.is_some_and(|it| !it.takes_files)
    }

    fn refusal_of(&self, upload: &WaitingUpload) -> Option<UploadRefusal> {
        match upload.standing {
            _ if self.has_old_member() => Some(UploadRefusal::OldMember),
            UploadStanding::Refused(reason) => Some(reason),
            UploadStanding::Unsent | UploadStanding::Held => None,
        }
    }

    /// Returns the first refused upload.
    pub(crate) fn refused(&self) -> Option<(&Key, UploadRefusal)> {
        let mut uploads = self.waiting.values();
        uploads.find_map(|it| Some((&it.file().key, self.refusal_of(it)?)))
    }

    pub(crate) fn near_limits(&self) -> impl Iterator<Item = LeafLimit> {
        let is_near = self.was_full
            || self.waiting_bytes > self.budget_bytes / 5 * 4
            || self.waiting.len() > UPLOADS_MAX / 5 * 4;
        let is_throttled = self.line.throttle != UploadThrottle::None && !self.waiting.is_empty();

        let limits = [
            is_near.then_some(LeafLimit::Uploads),
            is_throttled.then_some(LeafLimit::Quota),
        ];
        let refusals = self.waiting.values().map(WaitingUpload::limit);
        limits.into_iter().chain(refusals).flatten()
    }

    /// Offers the refused uploads again, and returns the end of the queue for [`Self::awaited`].
    pub(crate) fn begin_sync(&mut self) -> u64 {
        for upload in self.waiting.values_mut() {
            let is_refused = matches!(upload.standing, UploadStanding::Refused(_));
            if is_refused && upload.pause_ms != COSTLY_PAUSE_MS {
                upload.retry();
            }
        }
        self.next_number
    }

    /// Returns the first upload before an end of the queue for which `sync` waits.
    pub(crate) fn awaited(&self, end: u64) -> Option<&Key> {
        let mut earlier = self.waiting.values().filter(|it| it.first_number < end);
        let awaited = earlier.find(|it| it.is_awaited && !self.has_old_member())?;
        Some(&awaited.file().key)
    }

    /// Returns the end of a sentence about an awaited upload.
    pub(crate) fn delay_of(&self, key: &Key, now_ms: u64) -> String {
        match self.waiting.values().find(|it| it.file().key == *key) {
            Some(upload) if upload.standing == UploadStanding::Held => {
                "has reached a member, which has yet to pass it on".into()
            }
            Some(upload) if self.line.throttle == UploadThrottle::None => {
                format!("has sent {} of {} bytes", upload.sent, upload.file().bytes)
            }
            _ if self.line.throttle == UploadThrottle::Quota => {
                let pause = rounded_up(self.line.paused_until_ms.saturating_sub(now_ms));
                format!(
                    "waits, because the ticket's quota for files is used up for the next {pause}: {QUOTA_ADVICE}"
                )
            }
            _ => "waits for the rate or quota of its ticket: see `meshwork leaves limit`".into(),
        }
    }

    /// Returns the bytes of the running upload that another member would have to receive again.
    pub(crate) fn bytes_at_stake(&self) -> u64 {
        let upload = self.interrupted.and_then(|it| self.waiting.get(&it));
        upload.map_or(0, |it| it.sent)
    }

    /// New terms may bring a right or a larger quota, so all uploads are offered again.
    pub(crate) fn handle_terms(&mut self, member: MemberCapabilities) {
        self.line.member = Some(member);
        self.line.paused_until_ms = 0;
        self.waiting.values_mut().for_each(WaitingUpload::retry);
    }

    pub(crate) fn handle_disconnected(&mut self) {
        let running = self.line.transfer.map(|it| it.number);
        self.interrupted = running.or(self.interrupted);
        self.line = UploadLine::new();
    }

    /// Returns the next time at which an upload is due.
    pub(crate) fn poll_timeout(&self, now_ms: u64) -> Option<u64> {
        if self.line.transfer.is_some() {
            return None;
        }

        let first_ms = self.waiting.values().map(|it| it.due_ms).min()?;
        Some(first_ms.max(self.line.paused_until_ms)).filter(|it| *it > now_ms)
    }

    pub(crate) fn poll_request(&mut self, now_ms: u64) -> Option<FileRequest> {
        if !self.line.member?.takes_files || self.line.asked_ms.is_some() {
            return None;
        }

        let request = self
            .next_cancel()
            .or_else(|| self.next_piece(now_ms))
            .or_else(|| self.next_offer(now_ms))?;
        self.line.asked_ms = Some(now_ms);
        Some(request)
    }

    /// Goes first and ignores all pauses, because other files may need the room of the part.
    fn next_cancel(&mut self) -> Option<FileRequest> {
        // A new upload of the same content continues the part.
        let is_needed = |file: &OfferedFile| {
            let mut waiting = self.waiting.values().map(WaitingUpload::file);
            waiting.any(|it| it.root == file.root && it.key == file.key)
        };
        while is_needed(self.abandoned.front()?) {
            self.abandoned.pop_front();
        }

        let file = self.abandoned.front()?.clone();
        self.line.is_cancelling = true;
        Some(FileRequest::Cancel { file })
    }

    /// Ends the transfer if its upload was cancelled, or cannot be read.
    fn next_piece(&mut self, now_ms: u64) -> Option<FileRequest> {
        let transfer = self.line.transfer.take()?;
        let upload = self.waiting.get(&transfer.number)?;

        let Ok(data) = upload.copy.read(upload.sent, self.line.size.bytes.into()) else {
            let damaged = FileAnswer::Refused(UploadRefusal::Damaged);
            self.end_transfer(transfer, damaged, now_ms);
            return None;
        };
        self.line.transfer = Some(UploadTransfer {
            has_sent_pieces: true,
            ..transfer
        });
        Some(FileRequest::Piece {
            id: upload.file().id,
            offset: upload.sent,
            data: data.into(),
        })
    }

    fn next_offer(&mut self, now_ms: u64) -> Option<FileRequest> {
        if now_ms < self.line.paused_until_ms {
            return None;
        }

        let is_held = |it: &WaitingUpload| it.standing == UploadStanding::Held;
        let due = || self.waiting.iter().filter(|it| it.1.due_ms <= now_ms);
        let held = due().find(|it| is_held(it.1));
        let unsent = due().find(|it| !is_held(it.1));
        // Confirmations free the disk, so they go first. Vain offers must not stop new files.
        let next = match self.line.has_asked_in_vain {
            true => unsent.or(held),
            false => held.or(unsent),
        };
        let interrupted = self.interrupted.take();
        let interrupted = interrupted.and_then(|it| self.waiting.get_key_value(&it));
        let (&number, upload) = interrupted.or(next)?;

        self.line.transfer = Some(UploadTransfer {
            number,
            has_sent_pieces: false,
        });
        let file = upload.file().clone();
        self.waiting.get_mut(&number)?.may_have_part = true;

        let unconfirmed = self.waiting.values().filter(|it| is_held(it)).count();
        Some(FileRequest::Offer {
            file,
            unconfirmed: unconfirmed.try_into().unwrap_or(u32::MAX),
        })
    }

    pub(crate) fn handle_answer(&mut self, now_ms: u64, answer: FileAnswer) -> Result<(), LinkEnd> {
        let asked_ms = self.line.asked_ms.take().ok_or(LinkEnd::Malformed)?;
        if std::mem::take(&mut self.line.is_cancelling) {
            self.abandoned.pop_front();
            return Ok(());
        }

        let transfer = self.line.transfer.take().ok_or(LinkEnd::Malformed)?;
        self.note_throttling(answer);

        // The upload may have been cancelled meanwhile.
        let Some(upload) = self.waiting.get_mut(&transfer.number) else {
            return Ok(());
        };
        let FileAnswer::Continue { offset } = answer else {
            self.end_transfer(transfer, answer, now_ms);
            return Ok(());
        };
        if offset > upload.file().bytes {
            return Err(LinkEnd::Malformed);
        }

        if transfer.has_sent_pieces {
            let took = Duration::from_millis(now_ms.saturating_sub(asked_ms));
            self.line.size.adapt(took);
        }
        upload.sent = offset;
        upload.standing = UploadStanding::Unsent;
        upload.is_awaited = true;
        self.line.transfer = Some(transfer);
        Ok(())
    }

    fn note_throttling(&mut self, answer: FileAnswer) {
        let FileAnswer::Throttled { wait_ms } = answer else {
            self.line.throttle = UploadThrottle::None;
            return;
        };
        if wait_ms <= RATE_PAUSE_MS_MAX {
            self.line.throttle = UploadThrottle::Rate;
            return;
        }

        self.line.throttle = UploadThrottle::Quota;
        // A long file meets the quota again after each pause.
        if !std::mem::replace(&mut self.has_warned_of_quota, true) {
            let pause = rounded_up(wait_ms);
            tracing::warn!(%pause, "uploads wait, because the ticket's quota for files is used up: {QUOTA_ADVICE}");
        }
    }

    fn end_transfer(&mut self, transfer: UploadTransfer, answer: FileAnswer, now_ms: u64) {
        let number = transfer.number;
        let pause_ms_max = PAUSE_MS_MAX + PAUSE_MS_PER_UPLOAD * self.waiting.len() as u64;
        let Some(upload) = self.waiting.get_mut(&number) else {
            return;
        };
        let is_held = matches!(answer, FileAnswer::Copying | FileAnswer::Held);
        self.line.has_asked_in_vain = is_held && !transfer.has_sent_pieces;

        let has_crossed = upload.sent + u64::from(self.line.size.bytes) >= upload.file().bytes;
        let pause_ms_min = match answer {
            FileAnswer::Throttled { wait_ms } => {
                self.line.paused_until_ms = now_ms.saturating_add(wait_ms);
                self.interrupted = Some(number);
                return;
            }
            FileAnswer::Interrupted | FileAnswer::Continue { .. } => {
                self.line.paused_until_ms = now_ms + upload.pause_ms.min(LONG_PAUSE_MS);
                match transfer.has_sent_pieces && has_crossed {
                    true => LONG_PAUSE_MS,
                    false => SHORT_PAUSE_MS,
                }
            }
            FileAnswer::Saved | FileAnswer::Copying => SHORT_PAUSE_MS,
            FileAnswer::Held | FileAnswer::Refused(_) => LONG_PAUSE_MS,
        };
        upload.pause_ms = (upload.pause_ms / 4 * 5).clamp(pause_ms_min, pause_ms_max);
        if matches!(answer, FileAnswer::Refused(_)) && transfer.has_sent_pieces && has_crossed {
            upload.pause_ms = COSTLY_PAUSE_MS;
        }
        upload.due_ms = now_ms + upload.pause_ms;
        upload.note(answer);

        let key = upload.file().key.clone();
        if answer == FileAnswer::Saved {
            // If the disk fails, the next answer repeats the removal.
            drop(self.remove(number));
        } else if let Some(later) = self.numbers_of(&key).pop().filter(|it| *it > number) {
            // A retry must not overwrite a later upload of the key.
            self.replace(number, later);
        }
    }
}

impl WaitingUpload {
    const fn file(&self) -> &OfferedFile {
        &self.copy.header.file
    }

    /// Returns the limit by which operators learn of a refusal.
    fn limit(&self) -> Option<LeafLimit> {
        let UploadStanding::Refused(reason) = self.standing else {
            return None;
        };

        Some(if reason == UploadRefusal::Quota {
            LeafLimit::Quota
        } else if matches!(reason, UploadRefusal::DiskFull | UploadRefusal::Damaged) {
            LeafLimit::Disk
        } else {
            LeafLimit::Rights
        })
    }

    fn follow(&mut self, id: LeafId) {
        let header = &mut self.copy.header;
        if header.author != id
            && let Some(key) = renamed(&header.file.key, header.author, id)
        {
            header.file.key = key;
            header.author = id;
        }
    }

    const fn retry(&mut self) {
        self.due_ms = 0;
        self.pause_ms = 0;
        self.is_awaited = true;
    }

    /// Records the answer that has ended an attempt.
    fn note(&mut self, answer: FileAnswer) {
        let key = &self.copy.header.file.key;
        let bytes = self.copy.header.file.bytes;
        match answer {
            FileAnswer::Saved | FileAnswer::Copying | FileAnswer::Held => {
                if answer == FileAnswer::Saved {
                    tracing::info!(%key, bytes, "a file was uploaded");
                }
                self.standing = UploadStanding::Held;
                self.sent = bytes;
                self.may_have_part = false;
                self.is_awaited = answer == FileAnswer::Copying;
            }
            FileAnswer::Refused(reason) => {
                if self.standing != UploadStanding::Refused(reason) {
                    tracing::warn!(%key, %reason, "an upload was refused, and stays on the device");
                }
                self.standing = UploadStanding::Refused(reason);
                self.is_awaited = false;
            }
            FileAnswer::Continue { .. }
            | FileAnswer::Throttled { .. }
            | FileAnswer::Interrupted => {}
        }
    }
}

impl UploadLine {
    const fn new() -> Self {
        Self {
            member: None,
            transfer: None,
            asked_ms: None,
            paused_until_ms: 0,
            throttle: UploadThrottle::None,
            is_cancelling: false,
            has_asked_in_vain: false,
            size: PieceSize::new(UPLOAD_PIECE_BYTES_MAX, PIECE_GOAL),
        }
    }
}

fn rounded_up(time_ms: u64) -> String {
    match time_ms.div_ceil(1_000) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds.div_ceil(60)),
        seconds => format!("{} h", seconds.div_ceil(3_600)),
    }
}
