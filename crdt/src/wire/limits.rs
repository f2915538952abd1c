//! Limits of the decoder, and the errors that it returns.

use core::fmt;

use crate::Dot;

/// Limits for decoded data.
///
/// They are checked before memory is allocated.
///
/// Higher limits admit larger objects, but also let a hostile peer occupy more memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Size of one encoded object, payload or context in bytes. The default is 32 MiB.
    pub bytes_max: usize,
    /// Nesting depth of values in maps, where the root has depth 1. The default is 64. Values above
    /// [`Limits::DEPTH_MAX`] have no effect.
    pub depth_max: usize,
    /// Number of replicas in one context. The default is 500,000.
    pub replicas_max: usize,
    /// Number of runs in one context. The default is 1,000,000.
    pub runs_max: usize,
    /// Total number of live dots, fields and elements in one object. The default is 1,000,000.
    pub entries_max: usize,
    /// Size of one field name or set element in bytes. The default is 64 KiB.
    pub key_bytes_max: usize,
}

impl Limits {
    /// Maximum depth of any value that is decoded or written.
    ///
    /// It bounds the recursion.
    pub const DEPTH_MAX: usize = 64;

    /// The limits for bytes from peers and clients.
    pub const DEFAULT: Self = Self {
        bytes_max: 32 << 20,
        depth_max: Self::DEPTH_MAX,
        replicas_max: 500_000,
        runs_max: 1_000_000,
        entries_max: 1_000_000,
        key_bytes_max: 64 << 10,
    };

    /// The limits for data that this node has stored itself.
    ///
    /// Only the depth is limited, because a join of states within the limits may exceed them, and
    /// must remain readable.
    pub const LOCAL: Self = Self {
        bytes_max: usize::MAX,
        depth_max: Self::DEPTH_MAX,
        replicas_max: usize::MAX,
        runs_max: usize::MAX,
        entries_max: usize::MAX,
        key_bytes_max: usize::MAX,
    };
}

impl Default for Limits {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// One of the [`Limits`], named in errors when it is exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Bound {
    /// [`Limits::bytes_max`].
    Bytes,
    /// [`Limits::depth_max`].
    Depth,
    /// [`Limits::replicas_max`].
    Replicas,
    /// [`Limits::runs_max`].
    Runs,
    /// [`Limits::entries_max`].
    Entries,
    /// [`Limits::key_bytes_max`].
    KeyBytes,
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Bytes => "bytes",
            Self::Depth => "levels",
            Self::Replicas => "replicas",
            Self::Runs => "runs",
            Self::Entries => "entries",
            Self::KeyBytes => "key bytes",
        })
    }
}

/// The bytes do not encode an object or a context.
///
/// Their writer is at fault, and nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeObject {
    /// The data ends too early, or claims more bytes than there are.
    #[error("{needed} more bytes should follow, but there are only {left}")]
    Truncated {
        /// Minimum number of bytes that must follow.
        needed: u64,
        /// Number of bytes that follow.
        left: usize,
    },
    /// The data continues after its end.
    #[error("{bytes} bytes follow the end")]
    Trailing {
        /// Number of additional bytes.
        bytes: usize,
    },
    /// The data exceeds a limit.
    #[error("{found} {bound}, and the limit is {max}")]
    TooLarge {
        /// The limit that was exceeded.
        bound: Bound,
        /// The size that the data claims.
        found: u64,
        /// The greatest allowed size.
        max: usize,
    },
    /// The format version belongs to a later release.
    #[error("format version {0} is unknown")]
    UnknownVersion(u8),
    /// The kind belongs to a later release.
    #[error("kind tag {0} is unknown")]
    UnknownKind(u8),
    /// A number does not have its shortest encoding, or does not fit into its type.
    #[error("a number is not in its shortest form")]
    BadVarint,
    /// Entries are out of order or repeated.
    #[error("entries are not in strictly rising order")]
    Unsorted,
    /// The data contains an empty store or context entry, which the canonical form omits.
    #[error("an empty store was written out")]
    EmptyStore,
    /// A counter is 0 or exceeds 64 bits.
    #[error("a counter is out of range")]
    CounterOverflow,
    /// The context lacks a live dot.
    #[error("dot {0} is not in the context")]
    DotOutsideContext(Dot),
    /// A dot is live in two places.
    #[error("dot {0} is live twice")]
    DotRepeated(Dot),
    /// The context contains a removed dot.
    #[error("a removed dot is in the context")]
    RemovedIsSeen,
    /// A name or the value of a dot is not encoded as its kind requires.
    #[error("a value does not have the canonical form of its type")]
    BadValue,
    /// A replica index exceeds the number of replicas in the context.
    #[error("replica index {0} is out of range")]
    BadReplicaIndex(u64),
}
