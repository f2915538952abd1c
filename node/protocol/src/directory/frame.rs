//! The frames of the directory. Members exchange them since protocol version 7.

use meshwork_dht::kademlia::RejectMessage;
use serde::{Deserialize, Serialize};

use super::subject::Subject;
use crate::partial::{ExcerptRequest, ListExcerpt};

/// A frame of the directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DirectoryFrame {
    /// A message of the Kademlia core.
    Routing {
        #[serde(with = "serde_bytes")]
        message: Vec<u8>,
        /// The subject that a limited member asks about. A hash is no permission.
        subject: Option<Subject>,
        /// The members that an answer names, for a receiver with a partial list.
        introduced: Option<ListExcerpt>,
    },
    /// A member with a partial list asks an administrator for its changes.
    AskExcerpt(ExcerptRequest),
    Excerpt(ListExcerpt),
    /// The receiver should ask again.
    ExcerptChanged,
}

/// The directory has refused a frame because of a fault of the peer.
///
/// Nothing has changed, except that a guest keeps the members that a refused answer has introduced.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RejectDirectory {
    /// The frame cannot be decoded, or is too long.
    #[error("a malformed frame of the directory")]
    Malformed,
    /// The sender may not send or request an excerpt of the member list.
    #[error("an excerpt of the member list is not allowed")]
    NotAllowed,
    /// The sender has requested its excerpt a moment ago. It may repeat the request later.
    #[error("an excerpt was requested a moment ago")]
    TooSoon,
    /// The Kademlia core refused the message.
    #[error(transparent)]
    Routing(#[from] RejectMessage),
}

/// The first byte of each frame. It differs from those of replication, claims and the strong group.
const FRAME_VERSION: u8 = 0xc2;
/// The first request of a member that had the whole list of a full mesh fits into this.
const FRAME_BYTES_MAX: usize = 4 << 20;

/// Whether a frame belongs to the directory.
#[must_use]
pub fn is_directory_frame(frame: &[u8]) -> bool {
    frame.first() == Some(&FRAME_VERSION)
}

impl DirectoryFrame {
    pub(crate) fn encode(&self) -> Vec<u8> {
        postcard::serialize_with_flavor(self, vec![FRAME_VERSION])
            .expect("its fields have known lengths")
    }

    pub(crate) fn decode(frame: &[u8]) -> Result<Self, RejectDirectory> {
        if frame.len() > FRAME_BYTES_MAX {
            return Err(RejectDirectory::Malformed);
        }
        let body = frame.strip_prefix(&[FRAME_VERSION]);
        let body = body.ok_or(RejectDirectory::Malformed)?;

        // Bytes after the frame come from a later release, which does not depend on their being read.
        let decoded = postcard::take_from_bytes(body);
        let (frame, _later) = decoded.or(Err(RejectDirectory::Malformed))?;
        Ok(frame)
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    directory_frames,
    meshwork_sync::Terms::NEWEST.version,
    [DirectoryFrame]
);
