//! The protocol version and the limits of a link.

/// The protocol version that a connected peer understands, and the longest message that it accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// The protocol version on which both ends of the link have agreed.
    pub version: u16,
    /// The maximum length of a message to the peer.
    pub message_bytes_max: usize,
}

impl Terms {
    /// The terms of a peer that runs this release.
    pub const NEWEST: Self = Self {
        version: Self::V8,
        message_bytes_max: usize::MAX,
    };

    /// The terms of release 0.1.0, which can no longer connect.
    pub const FIRST: Self = Self {
        version: 1,
        message_bytes_max: 1 << 20,
    };

    /// The protocol version of release 0.1.1.
    pub const GROWN: u16 = 2;

    /// The protocol version of release 0.1.2.
    pub const V3: u16 = 3;

    /// The protocol version of release 0.1.3.
    pub const V4: u16 = 4;

    /// The protocol version of release 0.2.0, and the oldest that a connection may have. The cores
    /// assume that each connected peer speaks it.
    pub const V5: u16 = 5;

    /// The first protocol version in which mirrors sync with their neighbours.
    pub const V6: u16 = 6;

    /// The first protocol version in which messages omit the contents of moved files, and members know
    /// cold storage.
    pub const V7: u16 = 7;

    /// The first protocol version in which replicas report the gaps in their history.
    pub const V8: u16 = 8;

    /// Whether the peer understands a version of the protocol.
    #[must_use]
    pub const fn speaks(self, version: u16) -> bool {
        self.version >= version
    }

    /// Whether the peer understands the version [`Terms::GROWN`].
    #[must_use]
    pub const fn is_grown(self) -> bool {
        self.speaks(Self::GROWN)
    }

    /// Returns the terms of a peer with this version of the protocol.
    #[must_use]
    pub const fn of_version(version: u16) -> Self {
        match version {
            ..Self::GROWN => Self::FIRST,
            _ => Self {
                version,
                ..Self::NEWEST
            },
        }
    }
}

impl Default for Terms {
    fn default() -> Self {
        Self::NEWEST
    }
}
