//! The encoding of postcard, preceded by the version of the format.

use serde::{Deserialize, Serialize};

/// Appends the version and the value to `bytes`.
pub(super) fn append<T: Serialize>(mut bytes: Vec<u8>, version: u8, value: &T) -> Vec<u8> {
    bytes.push(version);
    postcard::serialize_with_flavor(value, bytes).expect("a vector takes any number of bytes")
}

/// Decodes a value. Returns `None` if the version differs or further bytes follow.
pub(super) fn whole<'a, T: Deserialize<'a>>(version: u8, bytes: &'a [u8]) -> Option<T> {
    let (found, rest) = bytes.split_first()?;
    match postcard::take_from_bytes(rest) {
        Ok((value, [])) if *found == version => Some(value),
        Ok(_) | Err(_) => None,
    }
}
