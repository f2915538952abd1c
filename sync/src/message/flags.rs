//! Flags in the number of a `Get` or `List`, since protocol version 5.

use crate::message::Message;

/// The replica withholds a long answer, and sends only its version or digest.
pub(crate) const BRIEF: u64 = 1 << 62;

/// No client waits for the answer.
pub(crate) const BACKGROUND: u64 = 1 << 61;

/// The replica only reports which of the named writes it has deleted and collected.
pub(crate) const COLLECTED: u64 = 1 << 60;

/// The size of the longest answer that is never withheld.
pub(crate) const BRIEF_BYTES_MAX: usize = 4 << 10;

pub(crate) const fn without_flags(id: u64) -> u64 {
    id & !(BRIEF | BACKGROUND | COLLECTED)
}

impl Message {
    /// Whether the message belongs to a read that must not delay the requests of clients.
    pub(crate) const fn is_background_read(&self) -> bool {
        matches!(self, Self::Get { id, .. } | Self::Got { id, .. } | Self::Forgotten { id, .. }
            | Self::Outdated { id } if *id & BACKGROUND != 0)
    }
}
