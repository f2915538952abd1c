//! The frames in the files of a leaf: a length, a checksum, and the contents.

use meshwork_cipher::{Cipher, Place};

use crate::ticket::checksum;

pub(crate) const FRAME_HEAD_BYTES: usize = 16;

/// The checksum covers the place of a frame, so that no value within another can pass for one.
pub(crate) fn frame(at: u64, bytes: &[u8]) -> Vec<u8> {
    let head = [bytes.len() as u64, u64::from_le_bytes(checksum(bytes)) ^ at];
    [head.map(u64::to_le_bytes).as_flattened(), bytes].concat()
}

/// Returns the intact frames from a place on, with their places. A damaged frame is skipped.
pub(crate) fn frames(file: &[u8], from: usize) -> impl Iterator<Item = (usize, &[u8])> {
    let first_from = |start| (start..file.len()).find_map(|at| Some((at, frame_at(file, at)?)));
    std::iter::successors(first_from(from), move |(at, frame)| {
        first_from(at + FRAME_HEAD_BYTES + frame.len())
    })
}

fn frame_at(file: &[u8], at: usize) -> Option<&[u8]> {
    let (length, rest) = file.get(at..)?.split_first_chunk()?;
    let (sum, rest) = rest.split_first_chunk()?;
    let frame = rest.get(..usize::try_from(u64::from_le_bytes(*length)).ok()?)?;
    let is_intact = || u64::from_le_bytes(checksum(frame)) ^ at as u64 == u64::from_le_bytes(*sum);
    (!frame.is_empty() && is_intact()).then_some(frame)
}

/// Returns a frame of a file. With a key, it decrypts only at this place in a file of this name.
pub(crate) fn seal(cipher: Option<&Cipher>, kind: &str, at: u64, bytes: &[u8]) -> Vec<u8> {
    let name = &at.to_le_bytes();
    match cipher {
        Some(cipher) => frame(at, &cipher.encrypt(Place { kind, name }, bytes)),
        None => frame(at, bytes),
    }
}

/// Reverses [`seal`] for one of the [`frames`].
pub(crate) fn unseal(
    cipher: Option<&Cipher>,
    kind: &str,
    (at, stored): (usize, &[u8]),
) -> Option<Vec<u8>> {
    let name = &(at as u64).to_le_bytes();
    match cipher {
        Some(cipher) => cipher.decrypt(Place { kind, name }, stored.into()),
        None => Some(stored.into()),
    }
}
