//! Reads the log of a `sled` 0.34 store, and finds the latest messages of each page of its tree.
//!
//! `sled` itself cannot do this for a damaged store. It refuses a damaged snapshot, skips the rest
//! of a segment behind a damaged message, and overwrites the parts that it takes for a torn end.
//!
//! The file `db` consists of segments, which are reused in any order. Each message in them has a
//! checksum and the number of its segment, from which its log sequence number (LSN) follows. The
//! formats are those of `pagecache/logger.rs` and `serialization.rs` in the source of `sled`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use meshwork_base::platform::read_at;

use super::salvage::Remains;

/// The page table of a log.
pub(super) struct SledLog {
    pub(super) path: PathBuf,
    pub(super) file: File,
    /// The last whole state of each page, and the changes after it.
    pub(super) pages: BTreeMap<u64, Vec<Fragment>>,
    /// The earlier fragments that the log still has, if the caller wants them.
    pub(super) superseded: Option<Vec<Fragment>>,
    /// The log was durable below this LSN.
    stable: u64,
    /// The LSN behind the last intact message.
    end: u64,
    /// The first and the last LSN of the latest batch.
    batch: (u64, u64),
    /// The fragments since the start of that batch.
    pending: Vec<Fragment>,
    /// The unreadable parts since then, by their LSN and their place in the file.
    gaps: Vec<(u64, u64)>,
}

/// The place of a message about a page.
#[derive(Clone, Copy)]
pub(super) struct Fragment {
    pub(super) page: u64,
    pub(super) kind: u8,
    pub(super) lsn: u64,
    pub(super) body_at: u64,
    pub(super) body_bytes: usize,
    pub(super) is_intact: bool,
}

struct LogMessage<'a> {
    kind: u8,
    segment: u64,
    page: u64,
    sum: u32,
    header: &'a [u8],
    body: &'a [u8],
}

/// The unread part of an encoding of `sled`.
pub(super) struct SledBytes<'a>(pub(super) &'a [u8]);

impl SledLog {
    /// Reads the log at `path`, which was durable at least below the LSN `stable`.
    pub(super) fn read(
        path: &Path,
        stable: u64,
        superseded: Option<Vec<Fragment>>,
        found: &mut Remains,
    ) -> io::Result<Self> {
        let mut log = Self {
            path: path.to_path_buf(),
            file: File::open(path)?,
            pages: BTreeMap::new(),
            superseded,
            stable,
            end: 0,
            batch: (0, 0),
            pending: Vec::new(),
            gaps: Vec::new(),
        };
        let length = log.file.metadata()?.len();
        let (mut segments, mut headless) = (Vec::new(), Vec::new());
        for at in (0..length).step_by(SEGMENT_BYTES) {
            if let Some((lsn, stable)) = log.header(at) {
                log.stable = log.stable.max(stable);
                segments.push((lsn, at));
                continue;
            }
            let bytes = log.segment(at, length);
            let first = (0..bytes.len()).find_map(|at| LogMessage::at(&bytes, at, None));
            segments.extend(first.map(|it| (it.segment * SEGMENT, at)));
            headless.push(at);
        }
        segments.sort_unstable();
        for (lsn, at) in segments {
            log.replay(&log.segment(at, length), (lsn, at), found);
        }
        log.drop_torn_end(found);
        // `sled` erases the headers of free segments, but needs those of all others.
        for fragment in log.pages.values().flatten() {
            if let Ok(index) = headless.binary_search(&(fragment.body_at / SEGMENT * SEGMENT)) {
                found.note(path, format!("damaged at byte {}", headless.remove(index)));
            }
        }
        Ok(log)
    }

    /// Returns the file that the body of a message names.
    pub(super) fn blob(&self, body: &[u8]) -> PathBuf {
        let name = SledBytes(body).fixed().unwrap_or_default().to_string();
        self.path.with_file_name("blobs").join(name)
    }

    /// Returns the LSN of a segment, and the durable length of the log when the segment began.
    fn header(&self, at: u64) -> Option<(u64, u64)> {
        let mut header = [0; SEGMENT_HEADER_BYTES];
        read_at(&self.file, &mut header, at).ok()?;
        let (sum, numbers) = header.split_first_chunk()?;
        let mut rest = SledBytes(numbers);
        let (lsn, last) = (rest.fixed()? ^ LSN_MAX, rest.fixed()? ^ LSN_MAX);
        let is_intact = !crc32fast::hash(numbers) == u32::from_le_bytes(*sum) && lsn <= LSN_MAX;
        is_intact.then_some((lsn, last.wrapping_add(1)))
    }

    /// Returns a segment, with zeros for the blocks that the disk cannot read.
    fn segment(&self, at: u64, file_bytes: u64) -> Vec<u8> {
        let left = usize::try_from(file_bytes - at).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(SEGMENT_BYTES)];
        for (at, block) in (at..)
            .step_by(BLOCK_BYTES)
            .zip(bytes.chunks_mut(BLOCK_BYTES))
        {
            if read_at(&self.file, block, at).is_err() {
                block.fill(0);
            }
        }
        bytes
    }

    fn replay(&mut self, bytes: &[u8], (first, start): (u64, u64), found: &mut Remains) {
        // Only segments in the durable part of the log can have been freed.
        if first > self.end.max(self.stable) {
            self.gaps.push((self.end.max(self.stable), start));
        }
        let intact = |at| Some((at, LogMessage::at(bytes, at, Some(first / SEGMENT))?));
        let mut expected = SEGMENT_HEADER_BYTES;
        loop {
            self.end = first + expected as u64;
            let next = (expected..bytes.len()).find_map(intact);
            if next.is_none() && expected + MESSAGE_HEADER_BYTES_MAX >= SEGMENT_BYTES {
                break;
            }
            if next.as_ref().is_none_or(|(at, _)| *at != expected) {
                self.gaps.push((self.end, start + expected as u64));
                // Each value has its own checksum, so a damaged node still yields most of them.
                let node = LogMessage::unchecked(bytes, expected, Some(first / SEGMENT));
                let node = node.filter(|it| it.kind == NODE);
                self.pending
                    .extend(node.map(|it| it.fragment(self.end, start + expected as u64)));
            }
            let Some((at, message)) = next else { return };
            let lsn = first + at as u64;
            expected = at + message.header.len() + SUM_BYTES + message.body.len();
            match message.kind {
                CANCELED => {}
                SEGMENT_END => break,
                BATCH => {
                    // The engine begins a batch only after the previous one is durable.
                    self.commit(lsn, found);
                    self.batch = (lsn, SledBytes(message.body).fixed().unwrap_or(lsn));
                }
                _ => self.pending.push(Fragment {
                    is_intact: true,
                    ..message.fragment(lsn, start + at as u64)
                }),
            }
        }
        self.end = first + SEGMENT;
    }

    /// Leaves out a last batch that a crash has torn. It was never acknowledged.
    fn drop_torn_end(&mut self, found: &mut Remains) {
        if self.end < self.stable {
            found.note(&self.path, "the end of the log is missing");
        }
        let mut gaps = self.gaps.iter().map(|(lsn, _)| *lsn);
        let tear = gaps.find(|lsn| *lsn >= self.stable).unwrap_or(self.end);
        let (first, last) = self.batch;
        let whole = if last < tear { tear } else { first };
        self.commit(whole.max(self.stable), found);
    }

    /// Accepts the pending fragments below an LSN, and reports the gaps between them.
    fn commit(&mut self, until: u64, found: &mut Remains) {
        for (_, at) in self.gaps.drain(..).filter(|(lsn, _)| *lsn < until) {
            found.note(&self.path, format!("damaged at byte {at}"));
        }
        for fragment in self.pending.drain(..).filter(|it| it.lsn < until) {
            let page = self.pages.entry(fragment.page).or_default();
            if !matches!(fragment.kind, LINK | BLOB_LINK) {
                if let Some(superseded) = &mut self.superseded {
                    superseded.append(page);
                }
                page.clear();
            }
            page.push(fragment);
        }
    }
}

impl<'a> LogMessage<'a> {
    /// Returns the message at a place, if it is intact and not from another use of the segment.
    fn at(bytes: &'a [u8], at: usize, expected: Option<u64>) -> Option<Self> {
        Self::unchecked(bytes, at, expected).filter(|it| {
            let mut hasher = crc32fast::Hasher::new();
            hasher.update(it.body);
            hasher.update(it.header);
            !hasher.finalize() == it.sum
        })
    }

    const fn fragment(&self, lsn: u64, at: u64) -> Fragment {
        Fragment {
            page: self.page,
            kind: self.kind,
            lsn,
            body_at: at + (SUM_BYTES + self.header.len()) as u64,
            body_bytes: self.body.len(),
            is_intact: false,
        }
    }

    fn unchecked(bytes: &'a [u8], at: usize, expected: Option<u64>) -> Option<Self> {
        let (sum, summed) = bytes.get(at..)?.split_first_chunk()?;
        let mut rest = SledBytes(summed);
        let kind = rest
            .byte()
            .filter(|it| (CANCELED..=BLOB_LINK).contains(it))?;
        let (length, segment, page) = (rest.number()?, rest.number()?, rest.number()?);
        if expected.is_some_and(|it| it != segment) || segment > LSN_MAX / SEGMENT {
            return None;
        }
        let header = summed.get(..summed.len() - rest.0.len())?;
        let body = rest.take(length)?;
        Some(Self {
            kind,
            segment,
            page,
            sum: u32::from_le_bytes(*sum),
            header,
            body,
        })
    }
}

impl<'a> SledBytes<'a> {
    fn take(&mut self, length: u64) -> Option<&'a [u8]> {
        self.0.split_off(..usize::try_from(length).ok()?)
    }

    pub(super) fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    pub(super) fn fixed(&mut self) -> Option<u64> {
        self.take(8)?.try_into().ok().map(u64::from_le_bytes)
    }

    /// Reads a number of variable length.
    pub(super) fn number(&mut self) -> Option<u64> {
        let append = |number: u64, byte: &u8| number << 8 | u64::from(*byte);
        Some(match u64::from(self.byte()?) {
            first @ ..=240 => first,
            first @ 241..=248 => 240 + append(first - 241, &self.byte()?),
            249 => 2288 + self.take(2)?.iter().fold(0, append),
            first => self.take(first - 247)?.iter().rfold(0, append),
        })
    }

    /// Reads a length, and as many bytes.
    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.number()?;
        self.take(length)
    }
}

// The kinds of messages. A link changes a node. The body of a blob is the name of a file.
const CANCELED: u8 = 1;
const SEGMENT_END: u8 = 2;
const BATCH: u8 = 3;
pub(super) const NODE: u8 = 8;
pub(super) const BLOB_NODE: u8 = 9;
pub(super) const LINK: u8 = 10;
pub(super) const BLOB_LINK: u8 = 11;

const SEGMENT_BYTES: usize = 512 * 1024;
const SEGMENT: u64 = SEGMENT_BYTES as u64;
const SEGMENT_HEADER_BYTES: usize = 20;
const MESSAGE_HEADER_BYTES_MAX: usize = 32;
const SUM_BYTES: usize = 4;
const BLOCK_BYTES: usize = 4096;
const LSN_MAX: u64 = u64::MAX >> 1;
