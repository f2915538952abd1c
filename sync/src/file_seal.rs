//! The frame around the value of a file: a mark, a version, and a hash of the key and the body.

use crate::key::Key;
use crate::quota::weight::FILE_MARK as MARK;

/// The version of the frame and its body.
pub const FILE_VERSION: u8 = 1;
/// Separates the hash from all other uses of the same function.
const CONTEXT: &str = "meshwork 2026-12-23 value of a file";

/// The number of bytes in the hash of a value.
const SEAL_BYTES: usize = 16;

/// Returns the value of a key with this body.
pub fn sealed_file(key: &Key, body: &[u8]) -> Vec<u8> {
    [MARK.as_slice(), &[FILE_VERSION], &seal(key, body), body].concat()
}

/// Returns the body of a file, which begins with the hash of its content.
pub fn file_body<'a>(key: &Key, value: &'a [u8]) -> Option<&'a [u8]> {
    let rest = value.strip_prefix(&MARK)?.strip_prefix(&[FILE_VERSION])?;
    let (found, body) = rest.split_first_chunk()?;
    (*found == seal(key, body)).then_some(body)
}

fn seal(key: &Key, body: &[u8]) -> [u8; SEAL_BYTES] {
    let mut hasher = blake3::Hasher::new_derive_key(CONTEXT);
    // A namespace has no slash, so the parts cannot be divided in another way.
    for part in [key.namespace().as_bytes(), b"/", key.name()] {
        hasher.update(part);
    }
    hasher.update(&(key.name().len() as u64).to_le_bytes());
    hasher.update(body);
    let hash = hasher.finalize();
    let (seal, _) = hash
        .as_bytes()
        .split_first_chunk()
        .expect("it has 32 bytes");
    *seal
}
