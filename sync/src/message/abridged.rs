//! Messages that omit the contents of moved files.

use serde::{Deserialize, Serialize};

use crate::key::Key;

/// An encoded message, without the contents that its receiver probably has under other keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbridgedMessage {
    /// The number by which the receiver can ask for the whole message.
    pub(crate) id: u64,
    #[serde(with = "serde_bytes")]
    pub(crate) bytes: Vec<u8>,
    /// The omitted contents, in the order of their places.
    pub(crate) gaps: Vec<ContentGap>,
}

/// The place of an omitted content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContentGap {
    /// The number of bytes between the previous gap and this one.
    pub(crate) after: usize,
    /// The BLAKE3 hash of the content.
    pub(crate) hash: [u8; 32],
    /// The keys that have had the content.
    pub(crate) sources: Vec<Key>,
}

/// Maximum number of gaps in a message. Each causes reads of the store, and adds up to 64 KiB.
pub(crate) const GAPS_MAX: usize = 256;

/// Maximum number of sources: the first and the latest name of a file that has moved repeatedly.
pub(crate) const SOURCES_MAX: usize = 2;

impl AbridgedMessage {
    pub(super) fn is_sound(&self) -> bool {
        let is_sound = |gap: &ContentGap| {
            gap.sources.len() <= SOURCES_MAX && gap.sources.iter().all(|it| it.check().is_ok())
        };
        self.gaps.len() <= GAPS_MAX && self.gaps.iter().all(is_sound)
    }
}
