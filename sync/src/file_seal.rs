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

/// The content of a short file, within some encoded bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InlineContent<'a> {
    /// The place of its first byte.
    pub(crate) at: usize,
    /// The hash that the value states.
    pub(crate) hash: [u8; 32],
    pub(crate) bytes: &'a [u8],
}

/// The first fields of a body: hash, length, time, executable bit, media type and kind of content.
type BodyHead<'a> = ([u8; 32], u64, i64, bool, &'a str, u32);

/// The kind of a content that is part of the value, and its greatest length.
const INLINE: u32 = 0;
const INLINE_BYTES_MAX: usize = 64 << 10;

impl InlineContent<'_> {
    pub(crate) fn is_intact(&self) -> bool {
        blake3::hash(self.bytes) == self.hash
    }
}

/// Finds the contents of short files in a value, an object or a message, which all store the bytes
/// of values unchanged.
pub(crate) fn inline_contents(encoded: &[u8]) -> impl Iterator<Item = InlineContent<'_>> {
    let mut rest = encoded;
    core::iter::from_fn(move || {
        loop {
            let begin = rest.windows(MARK.len()).position(|it| it == MARK)?;
            rest = rest.get(begin + MARK.len()..)?;
            if let Some((hash, bytes, behind)) = parse_inline(rest) {
                rest = behind;
                let at = encoded.len() - behind.len() - bytes.len();
                return Some(InlineContent { at, hash, bytes });
            }
        }
    })
}

/// Parses the bytes behind a mark. Returns the stated hash, the content, and the bytes behind it.
fn parse_inline(marked: &[u8]) -> Option<([u8; 32], &[u8], &[u8])> {
    let body = marked.strip_prefix(&[FILE_VERSION])?.get(SEAL_BYTES..)?;
    let ((hash, .., kind), rest) = postcard::take_from_bytes::<BodyHead<'_>>(body).ok()?;
    (kind == INLINE).then_some(())?;

    let (content, behind) = postcard::take_from_bytes::<&[u8]>(rest).ok()?;
    (content.len() <= INLINE_BYTES_MAX).then_some((hash, content, behind))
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
