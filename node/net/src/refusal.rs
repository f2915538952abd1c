//! The reasons for refusing a connection, and their codes on the wire.

use meshwork_base::admission::RejectCredential;

/// The reason for refusing a connection between two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum RefuseReason {
    /// The certificate belongs to another mesh.
    #[error("its certificate is of another mesh")]
    OtherMesh = 1,
    /// The certificate chain does not prove membership.
    #[error("its certificate is not valid")]
    BadCredential = 2,
    /// A certificate has expired, or the clocks of the two nodes differ. Request a new certificate,
    /// or set the clock.
    #[error("its certificate has expired, or the clocks differ")]
    Expired = 3,
    /// The two nodes support no common protocol version. Upgrade the older one.
    #[error(
        "the two programs support no common protocol version: stop the older node, replace its program, and start it on the same folder"
    )]
    Version = 4,
    /// Another process with the same identity is connected and answers, because the key or the disk
    /// of this node was copied.
    #[error("another process runs with the same identity")]
    DuplicateIdentity = 5,
    /// The maximum number of links is reached. Try again later, or use another node.
    #[error("too many nodes are connected to the other node")]
    Busy = 6,
    /// The first frame was not a valid hello.
    #[error("the first message was not valid")]
    Malformed = 7,
    /// The two nodes have another connection, which is kept. This is not an error, and not reported
    /// to the application.
    #[error("the two nodes are already connected")]
    Redundant = 8,
    /// No hello arrived in time. This reason is never sent.
    #[error("no message arrived in time")]
    Timeout = 9,
    /// The node was removed from the mesh for good. It can return with a new ticket.
    #[error("it was removed from the mesh")]
    Removed = 10,
    /// The issuer of the node's certificate was limited or removed before, and could no longer
    /// admit others.
    #[error("the member that admitted it had been limited or removed before")]
    Unadmitted = 11,
}

impl RefuseReason {
    /// All reasons, in the order of their codes.
    pub const ALL: [Self; 11] = [
        Self::OtherMesh,
        Self::BadCredential,
        Self::Expired,
        Self::Version,
        Self::DuplicateIdentity,
        Self::Busy,
        Self::Malformed,
        Self::Redundant,
        Self::Timeout,
        Self::Removed,
        Self::Unadmitted,
    ];

    /// Returns the code on the wire, starting from 1.
    #[must_use]
    pub const fn code(self) -> u8 {
        self as u8
    }

    /// Returns the reason with this code.
    #[must_use]
    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.code() == code)
    }
}

impl From<&RejectCredential> for RefuseReason {
    fn from(reject: &RejectCredential) -> Self {
        match reject {
            RejectCredential::OtherMesh { .. } => Self::OtherMesh,
            RejectCredential::Expired { .. } => Self::Expired,
            RejectCredential::Empty
            | RejectCredential::ChainTooLong { .. }
            | RejectCredential::NotYours { .. }
            | RejectCredential::Name { .. }
            | RejectCredential::IssuerMayNotAdmit { .. }
            | RejectCredential::BrokenChain { .. }
            | RejectCredential::BadSignature { .. } => Self::BadCredential,
            _ => Self::BadCredential,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_the_places_in_the_list_and_others_mean_nothing() {
        for (at, reason) in RefuseReason::ALL.into_iter().enumerate() {
            assert_eq!(usize::from(reason.code()), at + 1);
            assert_eq!(RefuseReason::from_code(reason.code()), Some(reason));
        }
        for code in [0, 12, 255] {
            assert_eq!(RefuseReason::from_code(code), None);
        }
    }
}
