//! The batches in a journal of `fjall` 3.
//!
//! A journal is a sequence of batches, followed by zeros. Each batch has a start (a tag, the number
//! of items, a sequence number), its items, and an end (a tag, the XXH3 of the items, four fixed
//! bytes).

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::Path;

use meshwork_sync::Space;
use xxhash_rust::xxh3::xxh3_64;

use super::seal::unseal;

/// Reads the batches of a journal in order.
///
/// A part of the journal without readable batches is returned as one batch of the same length that
/// changes nothing. Writing every returned batch to its place therefore repairs the journal.
#[derive(Debug)]
pub(super) struct JournalBatches {
    file: BufReader<File>,
    last: LastBatch,
    /// The position of the next batch.
    pub(super) place: u64,
    /// The end of the data. Only zeros follow.
    pub(super) end: u64,
    /// The sequence number of the previous batch, or 0 if there is none.
    pub(super) seqno: u64,
    /// The position of the latest damage, except for that of a torn batch.
    pub(super) damage: Option<u64>,
}

/// The possible states of the last batch in a journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LastBatch {
    /// It was synced.
    Whole,
    /// A crash may have torn it. In this case, it was not acknowledged.
    Torn,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Batch {
    /// The sequence number, which no checksum covers.
    pub(super) seqno: u64,
    pub(super) items: Vec<Item>,
    /// Whether the checksum was right.
    pub(super) is_sound: bool,
}

/// One change in a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) keyspace: u64,
    pub(super) key: Vec<u8>,
    kind: u8,
    packing: u8,
    value_bytes: u32,
    stored: Vec<u8>,
}

impl JournalBatches {
    /// Opens a journal. `seqno` is that of the last batch in the journal before.
    pub(super) fn open(path: &Path, last: LastBatch, seqno: u64) -> io::Result<Self> {
        let mut file = BufReader::with_capacity(CHUNK_BYTES, File::open(path)?);
        let end = end_of_data(&mut file)?;
        file.rewind()?;
        Ok(Self {
            file,
            last,
            place: 0,
            end,
            seqno,
            damage: None,
        })
    }

    /// Returns the next batch, or `None` if no readable one follows.
    pub(super) fn next(&mut self) -> io::Result<Option<Batch>> {
        let place = self.place;
        if place >= self.end {
            return Ok(None);
        }
        let mut batch = match self.read()? {
            Some(batch) if batch.is_sound => batch,
            Some(batch) => {
                if self.last == LastBatch::Torn && place + batch.length() >= self.end {
                    return Ok(None);
                }
                self.damage = Some(place);
                batch
            }
            None => {
                let resumed = self.resume()?;
                if resumed.is_some() || self.last == LastBatch::Whole || self.ends_behind()? > 1 {
                    self.damage = Some(place);
                }
                match resumed {
                    Some(next) => Batch::filler(next - place),
                    None => return Ok(None),
                }
            }
        };
        // The numbers ascend through all journals. `fjall` would skip a batch with a lower number,
        // and a batch with a much higher one would hide later changes.
        let step = batch.seqno.wrapping_sub(self.seqno);
        if self.seqno > 0 && !(1..SEQNO_STEP_MAX).contains(&step) {
            batch.seqno = self.seqno + 1;
        }
        self.seqno = batch.seqno;
        self.place += batch.length();
        Ok(Some(batch))
    }

    /// Reads the batch at the current position of the file. Returns `None` if its structure is
    /// damaged.
    fn read(&mut self) -> io::Result<Option<Batch>> {
        let is_damage = |error: &io::Error| {
            matches!(
                error.kind(),
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
            )
        };
        match Batch::read(&mut self.file) {
            Ok(batch) => Ok(Some(batch)),
            Err(error) if is_damage(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Moves to the next intact batch behind the damage at `place`, and returns its position. All
    /// batches from there to the end of the data must be intact.
    ///
    /// If the end may be torn, this does not search. The following data could be part of the torn
    /// value, whose author may have imitated batches.
    fn resume(&mut self) -> io::Result<Option<u64>> {
        let mut from = self.place + FILLER_BYTES_MIN - BATCH_END.len() as u64;
        while self.last == LastBatch::Whole
            && let Some(next) = self.next_end(from)?
        {
            from = next;
            while let Some(batch) = self.read()?.filter(|batch| batch.is_sound) {
                from += batch.length();
            }
            if from >= self.end {
                self.file.seek(SeekFrom::Start(next))?;
                return Ok(Some(next));
            }
        }
        Ok(None)
    }

    /// Returns the number of apparent ends of batches behind `place`, counting at most two.
    fn ends_behind(&mut self) -> io::Result<usize> {
        let Some(first) = self.next_end(self.place)? else {
            return Ok(0);
        };
        Ok(1 + usize::from(self.next_end(first)?.is_some()))
    }

    /// Moves behind the next data after `from` that look like the end of a batch, and returns this
    /// position.
    fn next_end(&mut self, from: u64) -> io::Result<Option<u64>> {
        self.file.seek(SeekFrom::Start(from))?;
        let mut rest = self.file.by_ref().take(self.end.saturating_sub(from));
        let [.., last] = *BATCH_END;
        let mut place = from;
        let mut piece = Vec::new();
        while rest.read_until(last, &mut piece)? > 0 {
            place += piece.len() as u64;
            if piece.ends_with(BATCH_END) {
                return Ok(Some(place));
            }
            piece.clear();
        }
        Ok(None)
    }
}

impl Batch {
    /// Returns a batch of the given length that `fjall` ignores.
    fn filler(length: u64) -> Self {
        let bytes = length.saturating_sub(FILLER_BYTES_MIN);
        let mut item = Item {
            keyspace: NO_KEYSPACE,
            key: Vec::new(),
            kind: TOMBSTONE,
            packing: 0,
            value_bytes: 0,
            stored: vec![0; usize::try_from(bytes).unwrap_or(usize::MAX)],
        };
        item.drop_out();
        Self {
            seqno: 0,
            items: vec![item],
            is_sound: true,
        }
    }

    /// Reads a batch. The kind of the error is `InvalidData` or `UnexpectedEof` if the structure is
    /// damaged.
    fn read(file: &mut impl Read) -> io::Result<Self> {
        let [START_TAG] = take(file)? else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let count = u32::from_le_bytes(take(file)?);
        let seqno = u64::from_le_bytes(take(file)?);
        let items: io::Result<_> = (0..count).map(|_| Item::read(file)).collect();
        let mut batch = Self {
            seqno,
            items: items?,
            is_sound: false,
        };
        let end: [u8; END_BYTES] = take(file)?;
        // If one of the two fixed parts is right, this is the end of a damaged batch.
        if !end.starts_with(&[END_TAG]) && !end.ends_with(BATCH_END) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        batch.is_sound = batch.encode().ends_with(&end);
        Ok(batch)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let count = u32::try_from(self.items.len()).unwrap_or(u32::MAX);
        let mut bytes = vec![START_TAG];
        bytes.extend(count.to_le_bytes());
        bytes.extend(self.seqno.to_le_bytes());
        let start = bytes.len();
        for item in &self.items {
            item.encode(&mut bytes);
        }
        let sum = xxh3_64(bytes.get(start..).unwrap_or_default());
        bytes.push(END_TAG);
        bytes.extend(sum.to_le_bytes());
        bytes.extend(BATCH_END);
        bytes
    }

    fn length(&self) -> u64 {
        let items = self.items.iter();
        let items = items.map(|item| ITEM_HEAD_BYTES + item.key.len() + item.stored.len());
        (START_BYTES + items.sum::<usize>() + END_BYTES) as u64
    }
}

impl Item {
    fn read(file: &mut impl Read) -> io::Result<Self> {
        let [tag, kind, packing] = take(file)?;
        let keyspace = u64::from_le_bytes(take(file)?);
        let key_bytes = u16::from_le_bytes(take(file)?);
        let value_bytes = u32::from_le_bytes(take(file)?);
        let stored_bytes = u32::from_le_bytes(take(file)?);
        if tag != ITEM_TAG || kind > WEAK_TOMBSTONE || packing > LZ4 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut bytes = |length: u32| {
            let mut bytes = Vec::new();
            let read = file.by_ref().take(length.into()).read_to_end(&mut bytes)?;
            match read as u64 == u64::from(length) {
                true => Ok(bytes),
                false => Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
            }
        };
        Ok(Self {
            keyspace,
            key: bytes(key_bytes.into())?,
            kind,
            packing,
            value_bytes,
            stored: bytes(stored_bytes)?,
        })
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        let key_bytes = u16::try_from(self.key.len()).unwrap_or(u16::MAX);
        let stored_bytes = u32::try_from(self.stored.len()).unwrap_or(u32::MAX);
        bytes.extend([ITEM_TAG, self.kind, self.packing]);
        bytes.extend(self.keyspace.to_le_bytes());
        bytes.extend(key_bytes.to_le_bytes());
        bytes.extend(self.value_bytes.to_le_bytes());
        bytes.extend(stored_bytes.to_le_bytes());
        bytes.extend(&self.key);
        bytes.extend(&self.stored);
    }

    /// Makes `fjall` ignore the item, without changing its length.
    pub(super) fn drop_out(&mut self) {
        self.keyspace = NO_KEYSPACE;
        self.kind = TOMBSTONE;
        self.packing = 0;
        self.value_bytes = u32::try_from(self.stored.len()).unwrap_or(u32::MAX);
    }

    /// Whether the item is a valid removal. A flipped bit could turn a value into a removal, but a
    /// removal has no value.
    pub(super) const fn is_removal(&self) -> bool {
        self.kind != VALUE && self.stored.is_empty()
    }

    /// Whether this is a valid change of a space.
    pub(super) fn is_intact(&self, space: Option<&Space>) -> bool {
        let sealed = self.value().unwrap_or_default();
        let opens = |space: &Space| unseal(*space, &self.key, sealed.into_owned()).is_some();
        self.is_removal() || space.is_some_and(opens)
    }

    /// Returns the value, or `None` if it cannot be decompressed. Release 0.1.0 compressed values
    /// from 4 KiB.
    pub(super) fn value(&self) -> Option<Cow<'_, [u8]>> {
        if self.packing != LZ4 {
            return Some(Cow::Borrowed(&self.stored));
        }
        // No value compresses better than 255 to 1. A greater length is damage, and must not lead
        // to an allocation.
        let length = usize::try_from(self.value_bytes).ok()?;
        let is_possible = length / 256 <= self.stored.len();
        let value = is_possible.then(|| lz4_flex::decompress(&self.stored, length))?;
        value.ok().map(Cow::Owned)
    }
}

pub(super) fn take<const BYTES: usize>(file: &mut impl Read) -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    file.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Returns the position behind the last byte that is not zero.
pub(super) fn end_of_data(file: &mut impl Read) -> io::Result<u64> {
    let zeros = vec![0; CHUNK_BYTES];
    let mut chunk = zeros.clone();
    let (mut place, mut end) = (0, 0);
    loop {
        let length = file.read(&mut chunk)?;
        let read = chunk.get(..length).unwrap_or_default();
        if read.is_empty() {
            return Ok(end);
        }
        // Most of a journal is a hole, which is compared fast.
        if zeros.get(..length) != Some(read)
            && let Some(last) = read.iter().rposition(|byte| *byte != 0)
        {
            end = place + last as u64 + 1;
        }
        place += length as u64;
    }
}

/// The keyspace of `fjall`'s own records. These never use the journal, so `fjall` ignores an item
/// for this keyspace.
const NO_KEYSPACE: u64 = 0;
/// Maximum plausible difference between two sequence numbers. A batch takes one number, and a table
/// that is written in between takes a few.
const SEQNO_STEP_MAX: u64 = 1 << 32;

const START_TAG: u8 = 1;
const ITEM_TAG: u8 = 2;
const END_TAG: u8 = 3;
const VALUE: u8 = 0;
const TOMBSTONE: u8 = 1;
const WEAK_TOMBSTONE: u8 = 2;
const LZ4: u8 = 1;
/// The fixed bytes after the checksum of each batch.
const BATCH_END: &[u8; 4] = b"FJL\x03";
const START_BYTES: usize = 13;
const ITEM_HEAD_BYTES: usize = 21;
const END_BYTES: usize = 13;
/// Size of a batch with one item that has neither a key nor a value.
const FILLER_BYTES_MIN: u64 = (START_BYTES + ITEM_HEAD_BYTES + END_BYTES) as u64;
const CHUNK_BYTES: usize = 256 * 1024;

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::seal::tests::seal;

    /// Returns a batch in the format of `fjall`, with values for [`Space::Objects`] and their
    /// checksums.
    pub(crate) fn batch(seqno: u64, records: &[(&[u8], &[u8])]) -> Vec<u8> {
        let item = |(key, value): &(&[u8], &[u8])| {
            let stored = seal(Space::Objects, key, value);
            Item {
                keyspace: 2,
                key: key.to_vec(),
                kind: VALUE,
                packing: 0,
                value_bytes: stored.len().try_into().unwrap(),
                stored,
            }
        };
        let items = records.iter().map(item).collect();
        let is_sound = true;
        let batch = Batch {
            seqno,
            items,
            is_sound,
        };
        batch.encode()
    }

    #[test]
    fn a_filler_is_a_sound_batch_of_its_length() {
        for length in [FILLER_BYTES_MIN, FILLER_BYTES_MIN + 1, 100_000] {
            let filler = Batch::filler(length);
            let bytes = filler.encode();
            assert_eq!(bytes.len() as u64, length);
            assert_eq!(Batch::read(&mut bytes.as_slice()).unwrap(), filler);
        }
    }

    /// Release 0.1.0 wrote such values.
    #[test]
    fn a_compressed_value_is_read_unless_its_length_is_damaged() {
        let value = [7; 100_000];
        let mut item = Item {
            keyspace: 2,
            key: b"key".to_vec(),
            kind: VALUE,
            packing: LZ4,
            value_bytes: 100_000,
            stored: lz4_flex::compress(&value),
        };
        assert_eq!(item.value().unwrap(), value.as_slice());
        item.value_bytes = u32::MAX;
        assert_eq!(item.value(), None);
    }
}
