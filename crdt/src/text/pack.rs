//! Packs, which contain many commits of one store in a single small chunk.
//!
//! A commit of one keystroke takes about 120 bytes. Most of them are the hash of the previous
//! change, a checksum, and fields that are the same in every change. A pack omits all data that can
//! be computed, and deflates the rest. Its changes remain the same, byte for byte. The heads of a
//! text therefore stay valid, and an edit that was made offline may still depend on any of them.
//! The history itself is never cut, because no node can know whether an offline store has an edit
//! that depends on it.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use sha2::{Digest, Sha256};

use crate::kinds::document::PACK_MAGIC;
use crate::text::chunk::{self, CHANGE, MAGIC, leb128, unsigned};
use crate::{CausalContext, Dot, Op};

/// Minimum number of small chunks for a new pack.
const CHUNKS_MIN: usize = 128;
/// Maximum size of a chunk that is packed. Larger ones are full packs or parts of long texts.
const SMALL_BYTES: usize = 64 << 10;
/// No chunk with a change is shorter.
const CHUNK_BYTES_MIN: usize = 64;
/// Maximum total size of the chunks in a new pack, before packing.
const TOGETHER_BYTES: usize = 256 << 10;
/// Maximum size of an unpacked pack: `FREE_BYTES` plus `BYTES_PER_BYTE` for each of its bytes, and
/// never more than `BYTES_MAX`.
const FREE_BYTES: u64 = 1 << 20;
const BYTES_PER_BYTE: u64 = 100;
pub(crate) const BYTES_MAX: u64 = 64 << 20;
const HASH_BYTES: usize = 32;
/// Marks a change that depends only on the previous one in the pack.
const FOLLOWS: u8 = 1;

/// Selects the chunks that the next pack replaces, from the chunks of a store in their order. The
/// result is empty if no pack is due.
///
/// A pack is due once the small chunks are numerous, and larger than the existing small packs. Each
/// change is therefore packed only a few times in its life, and no pack becomes too large to be
/// written.
fn due<'a>(own: impl Iterator<Item = (Dot, &'a [u8])>, commit: &[u8]) -> Vec<(Dot, &'a [u8])> {
    let (mut room, mut selected) = (TOGETHER_BYTES, Vec::new());
    let (mut chunks, mut chunk_bytes, mut pack_bytes) = (0, 0, 0);
    for (dot, chunk) in own {
        if room < CHUNK_BYTES_MIN {
            break;
        }
        let bytes = chunk.len();
        if bytes > SMALL_BYTES.min(room) {
            continue;
        }
        room -= bytes;
        selected.push((dot, chunk));
        match chunk.starts_with(PACK_MAGIC) {
            true => pack_bytes += bytes,
            false => (chunks, chunk_bytes) = (chunks + 1, chunk_bytes + bytes),
        }
    }
    let is_due = commit.len() <= SMALL_BYTES && chunks >= CHUNKS_MIN && chunk_bytes >= pack_bytes;
    if is_due { selected } else { Vec::new() }
}

/// Returns the operation that writes `commit`, in a chunk of its own or in a pack that also contains
/// other ones of the store's chunks `own`. Only readable chunks are packed, because one unreadable
/// change would hide all others of the pack.
pub(crate) fn write<'a>(
    own: impl Iterator<Item = (Dot, &'a [u8])>,
    commit: Vec<u8>,
    is_readable: impl Fn(&[u8]) -> bool,
) -> Op {
    let mut changes = Vec::new();
    let mut replaces = CausalContext::new();
    for (dot, chunk) in due(own, &commit) {
        if let Some(unpacked) = unpack(chunk).filter(|_| is_readable(chunk)) {
            changes.extend_from_slice(&unpacked);
            replaces.insert(dot);
        }
    }
    if replaces.is_empty() {
        return Op::Chunk(commit);
    }
    changes.extend_from_slice(&commit);
    match pack(&changes) {
        Some(chunk) => Op::Pack { chunk, replaces },
        None => Op::Chunk(commit),
    }
}

/// Packs changes. Returns `None` if readers would refuse to unpack the result, because it expands
/// too much.
fn pack(mut changes: &[u8]) -> Option<Vec<u8>> {
    let mut pack = DeflateEncoder::new(PACK_MAGIC.to_vec(), Compression::default());
    let mut packed = BTreeSet::new();
    let mut last: Option<[u8; HASH_BYTES]> = None;
    while !changes.is_empty() {
        let (change, left) = chunk::split_change(changes)?;
        changes = left;
        // The hash does not cover magic bytes and checksum.
        let hash: [u8; HASH_BYTES] = Sha256::digest(change.get(MAGIC.len() + 4..)?).into();
        if !packed.insert(hash) {
            continue;
        }
        let content = content(change)?;
        let only_dep = content.strip_prefix(&[1]);
        let follows = only_dep
            .zip(last)
            .is_some_and(|(deps, last)| deps.starts_with(&last));
        let rest = match follows {
            true => content.get(1 + HASH_BYTES..)?,
            false => content,
        };
        pack.write_all(&[u8::from(follows)]).ok()?;
        pack.write_all(&leb128(rest.len())).ok()?;
        pack.write_all(rest).ok()?;
        last = Some(hash);
    }
    let pack = pack.finish().ok()?;
    unpack(&pack).is_some().then_some(pack)
}

/// Returns the changes of a pack, one after another, as automerge writes them. Other chunks are
/// returned unchanged.
///
/// The result is `None` if a pack does not have the format of [`pack`], or expands beyond its
/// limit.
pub(crate) fn unpack(chunk: &[u8]) -> Option<alloc::borrow::Cow<'_, [u8]>> {
    let Some(deflated) = chunk.strip_prefix(PACK_MAGIC) else {
        return Some(chunk.into());
    };
    let inflated = inflate(deflated)?;
    let mut left = inflated.as_slice();
    let mut changes = Vec::with_capacity(inflated.len());
    let mut last: Option<[u8; HASH_BYTES]> = None;
    while let Some((follows, rest)) = left.split_first() {
        left = rest;
        let length = usize::try_from(unsigned(&mut left)?).ok()?;
        let (rest, after) = left.split_at_checked(length)?;
        left = after;
        let mut body = alloc::vec![CHANGE];
        if *follows == FOLLOWS {
            body.extend(leb128(1 + HASH_BYTES + length));
            body.push(1);
            body.extend(last?);
        } else {
            body.extend(leb128(length));
        }
        body.extend_from_slice(rest);
        let hash: [u8; HASH_BYTES] = Sha256::digest(&body).into();
        changes.extend(MAGIC);
        changes.extend_from_slice(hash.first_chunk::<4>()?);
        changes.extend(body);
        last = Some(hash);
    }
    Some(changes.into())
}

/// Inflates data. Returns `None` if it is not deflated, or expands beyond the limit for its length.
pub(crate) fn inflate(deflated: &[u8]) -> Option<Vec<u8>> {
    let max = (FREE_BYTES + BYTES_PER_BYTE * deflated.len() as u64).min(BYTES_MAX);
    let mut inflated = Vec::new();
    let mut reader = DeflateDecoder::new(deflated).take(max + 1);
    reader.read_to_end(&mut inflated).ok()?;
    (inflated.len() as u64 <= max).then_some(inflated)
}

/// Returns the content of a change, which follows magic, checksum, type and length.
fn content(change: &[u8]) -> Option<&[u8]> {
    let mut left = change.get(MAGIC.len() + 4 + 1..)?;
    unsigned(&mut left)?;
    Some(left)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pack_that_inflates_without_end_is_refused() {
        let mut bomb = DeflateEncoder::new(PACK_MAGIC.to_vec(), Compression::best());
        for _ in 0..200 {
            bomb.write_all(&[0; 1 << 20]).unwrap();
        }
        let bomb = bomb.finish().unwrap();
        assert!(bomb.len() < 1 << 20, "{} bytes", bomb.len());
        assert_eq!(unpack(&bomb), None);
        assert!(chunk::parse(&bomb).is_none());
    }

    #[test]
    fn damaged_packs_are_refused() {
        assert_eq!(unpack(b"mwp1 this is no deflated text"), None);
        let claims = |bytes: &[u8]| {
            let mut pack = DeflateEncoder::new(PACK_MAGIC.to_vec(), Compression::default());
            pack.write_all(bytes).unwrap();
            pack.finish().unwrap()
        };
        let huge = [0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];
        assert_eq!(unpack(&claims(&huge)), None, "a length beyond the end");
        assert_eq!(unpack(&claims(&[FOLLOWS, 0])), None, "follows nothing");
        assert!(
            chunk::parse(&claims(&[0, 3, 1, 2, 3])).is_none(),
            "no change"
        );
    }
}
