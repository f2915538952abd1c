//! The address of a content.

use std::fmt;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use super::tree::{GROUP_BYTES, HashPage, TreeShape};

/// The maximum length of a content in bytes: 16 TiB.
pub(crate) const CONTENT_BYTES_MAX: u64 = 1 << 44;

/// The address of a content: its BLAKE3 hash, and its length.
///
/// The length follows from the hash. It is part of the address, so that a node knows the shape of
/// the hash tree before it has any of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ContentId {
    pub root: [u8; 32],
    pub bytes: u64,
}

impl ContentId {
    /// Whether a content can have this length. Shorter ones are part of a value.
    pub const fn is_valid(&self) -> bool {
        self.bytes > GROUP_BYTES && self.bytes <= CONTENT_BYTES_MAX
    }

    /// Whether some bytes are the top page of the hash tree, which the address does not reveal.
    pub fn has_top_page(&self, page: &[u8]) -> bool {
        HashPage::decode(page).and_then(|it| it.root()) == Some(self.root)
    }

    pub const fn shape(&self) -> TreeShape {
        TreeShape::new(self.bytes)
    }
}

/// The address is displayed as the hash in hexadecimal digits, as by `b3sum`.
impl fmt::Display for ContentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.root))
    }
}
