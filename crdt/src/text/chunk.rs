//! Checks of document chunks before automerge reads them.
//!
//! automerge 0.12 inflates compressed chunks and expands run-length encoded columns without any
//! limit, and a hundred bytes can claim 2^60 operations. We therefore accept only plain change
//! chunks and our own packs of them, and only if their expanded size is bounded.

use alloc::vec::Vec;
#[cfg(feature = "document")]
use std::panic::catch_unwind;

#[cfg(feature = "document")]
use automerge::{Automerge, Change};

use crate::text::pack;
#[cfg(feature = "document")]
use crate::text::synced::RefuseSync;

/// Maximum number of operations in one change, and of predecessors of all its operations.
pub(crate) const OPS_MAX: usize = 1 << 20;
pub(crate) const MAGIC: [u8; 4] = [0x85, 0x6f, 0x4a, 0x83];
pub(crate) const CHANGE: u8 = 1;
const DOCUMENT: u8 = 0;
const COMPRESSED: u8 = 2;
/// Maximum number of operations in a whole document.
const DOCUMENT_OPS_MAX: u64 = 1 << 22;
/// The bit of a column specification that marks a deflated column, and the bits for the type of the
/// column.
const DEFLATED: u64 = 1 << 3;
const COLUMN_TYPE: u64 = 7;
const GROUPS: u64 = 0;
const BOOLEANS: u64 = 4;
const STRINGS: u64 = 5;
const RAW_VALUES: u64 = 7;
/// Length of magic, checksum and type.
const HEAD: usize = MAGIC.len() + 4 + 1;
/// Column specifications: column 4 (action) contains integers, and column 7 (predecessors) contains
/// group sizes.
const ACTION_COLUMN: u64 = 4 << 4 | 2;
const PRED_COLUMN: u64 = 7 << 4;

/// Reads the changes of a chunk. Returns `None` unless all of it consists of plain, bounded and
/// well-formed changes.
#[cfg(feature = "document")]
pub(crate) fn parse(chunk: &[u8]) -> Option<Vec<Change>> {
    let unpacked = pack::unpack(chunk)?;
    let mut chunk = &*unpacked;
    let mut changes = Vec::new();
    while !chunk.is_empty() {
        let (change, rest) = split_change(chunk)?;
        // automerge checks every operation, and has panicked on hostile bytes before. It does not
        // check the checksum, which is the start of the hash.
        let parsed = catch_unwind(|| Change::try_from(change)).ok()?.ok()?;
        if change.get(MAGIC.len()..MAGIC.len() + 4)? != parsed.hash().0.get(..4)? {
            return None;
        }
        changes.push(parsed);
        chunk = rest;
    }
    Some(changes)
}

/// Reads chunks as automerge sends them: plain changes, compressed changes, or whole documents.
#[cfg(feature = "document")]
pub(crate) fn received(mut chunks: &[u8]) -> Result<Vec<Change>, RefuseSync> {
    let mut changes = Vec::new();
    while !chunks.is_empty() {
        let head = chunks.get(..HEAD).filter(|head| head.starts_with(&MAGIC));
        let (kind, checksum) = head
            .and_then(|head| head.split_last())
            .ok_or(RefuseSync::Malformed)?;
        let mut left = chunks.get(HEAD..).unwrap_or_default();
        let length = unsigned(&mut left).ok_or(RefuseSync::Malformed)?;
        let content = take(&mut left, length).ok_or(RefuseSync::Malformed)?;
        let (chunk, _) = chunks.split_at(chunks.len() - left.len());
        match *kind {
            CHANGE => changes.extend(plain(chunk, content)?),
            COMPRESSED => {
                let content = pack::inflate(content).ok_or(RefuseSync::Malformed)?;
                let head = [checksum, &[CHANGE], &leb128(content.len())].concat();
                changes.extend(plain(&[head, content.clone()].concat(), &content)?);
            }
            DOCUMENT => changes.extend(whole(chunk, content)?),
            _ => return Err(RefuseSync::Malformed),
        }
        chunks = left;
    }
    Ok(changes)
}

/// Reads a plain change, for which `content` is the part after the length.
#[cfg(feature = "document")]
fn plain(change: &[u8], content: &[u8]) -> Result<Vec<Change>, RefuseSync> {
    match is_bounded(content) {
        true => parse(change).ok_or(RefuseSync::Malformed),
        // A change with readable columns is refused because they are too long.
        false if columns(content).is_some() => Err(RefuseSync::TooMany),
        false => Err(RefuseSync::Malformed),
    }
}

/// Reads the changes of a whole document, each of which must later be readable on its own.
#[cfg(feature = "document")]
fn whole(chunk: &[u8], content: &[u8]) -> Result<Vec<Change>, RefuseSync> {
    if !is_bounded_document(content).ok_or(RefuseSync::Malformed)? {
        return Err(RefuseSync::TooMany);
    }
    let loaded = catch_unwind(|| Automerge::load(chunk).ok().map(|it| it.get_changes(&[])));
    let changes = loaded.ok().flatten().ok_or(RefuseSync::Malformed)?;
    let is_short = |change: &Change| split_change(change.raw_bytes()).is_some();
    match changes.iter().all(is_short) {
        true => Ok(changes),
        false => Err(RefuseSync::TooMany),
    }
}

/// Returns whether the expanded columns of a document are bounded, or `None` if the content is not
/// a document.
fn is_bounded_document(content: &[u8]) -> Option<bool> {
    let mut left = content;
    for _ in 0..unsigned(&mut left)? {
        string(&mut left)?; // an actor
    }
    let heads = unsigned(&mut left)?;
    take(&mut left, heads.checked_mul(32)?)?;
    let mut columns = Vec::new();
    for _ in ["of changes", "of operations"] {
        for _ in 0..unsigned(&mut left)? {
            columns.push((unsigned(&mut left)?, unsigned(&mut left)?));
        }
    }
    let mut room = pack::BYTES_MAX;
    for (column, length) in columns {
        let stored = take(&mut left, length)?;
        let inflated;
        let data = match column & DEFLATED {
            0 => stored,
            _ => {
                inflated = pack::inflate(stored)?;
                inflated.as_slice()
            }
        };
        room = room.checked_sub(data.len() as u64)?;
        if !is_bounded_column(column & COLUMN_TYPE, data)? {
            return Some(false);
        }
    }
    Some(true)
}

/// Returns whether the rows of a document's column are bounded, including the elements of groups.
fn is_bounded_column(kind: u64, data: &[u8]) -> Option<bool> {
    let (mut left, mut total) = (data, 0_u64);
    match kind {
        RAW_VALUES => return Some(true),
        BOOLEANS => {
            while !left.is_empty() {
                total = total.saturating_add(unsigned(&mut left)?);
            }
        }
        _ => {
            while !left.is_empty() {
                let count = signed(&mut left)?;
                let values = if count < 0 { count.unsigned_abs() } else { 1 };
                let each = if count > 0 { count.unsigned_abs() } else { 1 };
                for _ in 0..values {
                    let value = unsigned(&mut left)?;
                    if kind == STRINGS && count != 0 {
                        take(&mut left, value)?;
                    }
                    let weight = match (kind, count) {
                        (_, 0) => value,
                        (GROUPS, _) => value.max(1),
                        _ => 1,
                    };
                    total = total.saturating_add(weight.saturating_mul(each));
                }
            }
        }
    }
    Some(total <= DOCUMENT_OPS_MAX)
}

/// Splits off the first change, which consists of magic, 4 bytes of checksum, type, length and
/// content.
pub(crate) fn split_change(chunk: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut left = chunk
        .strip_prefix(&MAGIC)?
        .get(4..)?
        .strip_prefix(&[CHANGE])?;
    let length = usize::try_from(unsigned(&mut left)?).ok()?;
    let content = left.get(..length)?;
    is_bounded(content).then(|| chunk.split_at_checked(chunk.len() - left.len() + length))?
}

fn is_bounded(content: &[u8]) -> bool {
    columns(content).is_some_and(|columns| {
        columns.iter().all(|(column, data)| match *column {
            ACTION_COLUMN => unrolled(data, |_| 1).is_some(),
            PRED_COLUMN => unrolled(data, |size| size.max(1)).is_some(),
            _ => true,
        })
    })
}

/// Returns the columns of a change with their specifications.
fn columns(content: &[u8]) -> Option<Vec<(u64, &[u8])>> {
    let mut left = content;
    let dependencies = unsigned(&mut left)?;
    take(&mut left, dependencies.checked_mul(32)?)?;
    string(&mut left)?; // actor
    for _ in ["sequence number", "first operation", "time"] {
        unsigned(&mut left)?;
    }
    string(&mut left)?; // message
    for _ in 0..unsigned(&mut left)? {
        string(&mut left)?; // another actor
    }
    let count = unsigned(&mut left)?;
    let mut heads = Vec::new();
    for _ in 0..count {
        heads.push((unsigned(&mut left)?, unsigned(&mut left)?));
    }
    heads
        .into_iter()
        .map(|(column, length)| Some((column, take(&mut left, length)?)))
        .collect()
}

/// Returns the total weight of the runs in a column, if it is bounded.
///
/// A run starts with a signed count. A positive count is followed by one value, a negative one by
/// as many values, and 0 by a number of nulls.
fn unrolled(mut data: &[u8], weigh: impl Fn(u64) -> u64) -> Option<u64> {
    let mut total = 0_u64;
    while !data.is_empty() {
        let count = signed(&mut data)?;
        let values = if count < 0 { count.unsigned_abs() } else { 1 };
        for _ in 0..values {
            let value = unsigned(&mut data)?;
            let weight = match count {
                0 => value,
                1.. => weigh(value).checked_mul(count.unsigned_abs())?,
                _ => weigh(value),
            };
            total = total
                .checked_add(weight)
                .filter(|total| *total <= OPS_MAX as u64)?;
        }
    }
    Some(total)
}

pub(crate) fn take<'a>(left: &mut &'a [u8], length: u64) -> Option<&'a [u8]> {
    let (taken, rest) = left.split_at_checked(usize::try_from(length).ok()?)?;
    *left = rest;
    Some(taken)
}

pub(crate) fn string<'a>(left: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = unsigned(left)?;
    take(left, length)
}

pub(crate) fn unsigned(left: &mut &[u8]) -> Option<u64> {
    read_leb128(left).map(|(number, _)| number)
}

pub(crate) fn signed(left: &mut &[u8]) -> Option<i64> {
    let (number, bits) = read_leb128(left)?;
    let unused = 64_u32.saturating_sub(bits);
    Some((number << unused).cast_signed() >> unused)
}

/// Reads a LEB128 number, and returns it with the number of bits in its encoding.
fn read_leb128(left: &mut &[u8]) -> Option<(u64, u32)> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let [byte] = *take(left, 1)?.first_chunk()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some((number, shift + 7));
        }
    }
    None
}

pub(crate) fn leb128(number: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut left = number;
    while left >= 0x80 {
        bytes.push(left.to_le_bytes()[0] | 0x80);
        left >>= 7;
    }
    bytes.push(left.to_le_bytes()[0]);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the content of a change with one column, by an actor with a one-byte id.
    fn content(column: u8, data: &[u8]) -> Vec<u8> {
        let length = u8::try_from(data.len()).unwrap();
        let head = [0, 1, 9, 1, 1, 0, 0, 0, 1, column, length];
        [&head[..], data].concat()
    }

    #[test]
    fn columns_that_unroll_without_bound_are_refused() {
        // A run of 2^40 equal values, a run of two values of 2^40, and 2^40 nulls.
        let huge = [0x80, 0x80, 0x80, 0x80, 0x80, 0x20];
        let run = [&huge[..], &[1]].concat();
        assert!(!is_bounded(&content(66, &run)));
        assert!(!is_bounded(&content(112, &run)));
        assert!(!is_bounded(&content(112, &[&[2][..], &huge].concat())));
        assert!(!is_bounded(&content(66, &[&[0][..], &huge].concat())));
        assert!(!is_bounded(&content(66, &[2])), "a value is missing");
        assert!(is_bounded(&content(66, &[50, 1, 0x7e, 1, 2, 0, 5])));
        assert!(is_bounded(&content(112, &[2, 3])));
        assert!(!is_bounded(&content(66, &[50, 1])[..12]), "cut short");
    }

    #[test]
    fn signed_numbers_are_read_as_automerge_writes_them() {
        for (bytes, number) in [
            (&[0x7f][..], -1),
            (&[0x40], -64),
            (&[0x3f], 63),
            (&[0x80, 0x7f], -128),
        ] {
            assert_eq!(signed(&mut &*bytes), Some(number));
        }
    }
}
