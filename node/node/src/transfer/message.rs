//! The messages about contents between two members.
//!
//! The side that has opened the stream sends requests, and the other side answers them in their
//! order. New requests are sent only on links with their protocol version.

use std::borrow::Cow;

use bytes::Bytes;
use meshwork_base::internals::piece_buffer;
use meshwork_membership::NodeId;
use meshwork_store::content::{ContentId, ContentPart, GroupRanges, PageId};
use meshwork_store::file_value::{FileReference, FileValue, ReferenceId};
use meshwork_sync::Key;
use serde::{Deserialize, Serialize};

use super::figures::RoomUsage;
use super::record::{ContentRecord, CopyKind};

/// A request to a member that may have a content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ContentRequest {
    /// Return the groups that the member has of each content.
    Held(Vec<ContentId>),
    /// Return a page of hashes.
    Page(ContentId, PageId),
    /// Return consecutive groups: the first one, and their number.
    Groups(ContentId, u64, u64),
    /// Does the member keep these contents, or can it take them?
    Keep(Vec<(ContentId, KeepWish)>),
    /// Which of these references, which the member has written, may its files still need?
    Needed(Vec<WrittenReference>),
    /// Add the reference of a file that the asking member may write. It is a limited member, whose
    /// own references other members refuse.
    Refer(Key, FileReference),
    /// How many members should keep the contents with these hashes? A limited member cannot read
    /// the references itself.
    Copies(Vec<[u8; 32]>),
    /// Like `Held`, from a member that will fetch the whole content. It prefers to get the content
    /// from one of the listed members, if that one is fetching it. Since version 5.
    Turn(ContentId, Vec<NodeId>),
    /// Return the rolling sums of the groups of the page with this number. Since version 5.
    Sums(ContentId, u64),
    /// Read these files at a quorum, and return them without their content. Since version 5.
    Describe(Vec<Key>),
    /// The next requests of the stream are for a content of this file. There is no answer. Since
    /// version 6.
    File(Key),
    /// A file with this content was purged: read its references now. The answer is `Lacks`. Since
    /// version 6.
    Purged(ContentId),
    /// Return the use of the member's room. This and all further requests came with version 7.
    Usage,
    /// Store an upload for which the asking member has no room. The answer is `Received` or `Lacks`.
    /// The rest of the stream belongs to this upload.
    Upload(UploadOffer),
    /// The next bytes of the upload. There is no answer.
    Append(#[serde(with = "serde_bytes")] Vec<u8>),
    /// End the upload, and add this reference to its content. The answer is `Stored`. The content is
    /// pinned until the stream ends.
    Finish(ReferenceId),
    /// Return the number of bytes in an interrupted upload.
    Received(UploadToken),
    /// Return the records of the contents with these hashes, which a limited member cannot read itself.
    /// This and all further requests came with version 8.
    Records(Vec<[u8; 32]>),
    /// Return the totals of the records that the member has as a replica.
    Account(AccountQuery),
}

/// A question about the records in some partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccountQuery {
    /// One bit for each partition.
    #[serde(with = "serde_bytes")]
    pub(crate) partitions: Vec<u8>,
    /// The records of which the answer should name some files.
    pub(crate) named: Vec<ContentRecord>,
}

/// The totals of the records in some partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccountPage {
    /// One bit for each of the wanted partitions that the member has completely.
    #[serde(with = "serde_bytes")]
    pub(crate) counted: Vec<u8>,
    /// The number of contents with each record.
    pub(crate) classes: Vec<(ContentRecord, u64)>,
    pub(crate) files: Vec<Key>,
}

/// The name of an upload that a member has passed on.
pub(crate) type UploadToken = [u8; 16];

/// An upload that a member passes on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UploadOffer {
    pub(crate) file: Key,
    /// Absent if the upload ends with its stream.
    pub(crate) token: Option<UploadToken>,
    /// The number of bytes that are known to follow.
    pub(crate) bytes: u64,
}

/// The reference of a version of a file, for the member that has written it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenReference {
    pub(crate) file: Key,
    pub(crate) reference: FileReference,
}

/// A question to a member about a content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum KeepWish {
    /// Does the member keep the content?
    Tell,
    /// Keep the content as one of its required copies, and fetch it if necessary.
    Take,
    /// A user has written the content: cache it if the member is a warm server. Since version 7.
    Written,
    /// The same for a content that a user has read.
    Read,
    /// Like `Take`, but a file in a synced folder suffices. Since version 8.
    Hold,
    /// Like `Take`, for an earlier version that must displace no other content. Since version 8.
    Spare,
    /// Like `Tell`, but the member first reads its stored copy. Since version 8.
    Verify,
}

/// The answer of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeepAnswer {
    /// The member has the whole content. It will not delete it before enough others have promised
    /// to keep it.
    Keeps,
    /// The member fetches the content.
    Takes,
    /// The member is busy. Ask again later.
    Later,
    /// The member does not have the content, and has no room for it.
    Lacks,
    /// The member has the whole content in its cache, so that it is no required copy. It will not delete
    /// it before a safe place has confirmed another copy. Before version 7, the answer is `Keeps`.
    Caches,
    /// The member has the content only as a file of a synced folder. Before version 8, the answer is `Lacks`.
    Lends,
}

impl KeepAnswer {
    /// Whether the member has the whole content, and will not delete the last copy.
    pub const fn has_content(self) -> bool {
        matches!(self, Self::Keeps | Self::Caches)
    }

    /// Returns the copy that the member has confirmed.
    pub const fn copy(self) -> Option<CopyKind> {
        match self {
            Self::Keeps | Self::Caches => Some(CopyKind::Stored),
            Self::Lends => Some(CopyKind::Folder),
            Self::Takes | Self::Later | Self::Lacks => None,
        }
    }
}

/// The answer to a request, or a part of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ContentAnswer<'a> {
    /// The ranges of groups for each content of the request, at most [`RANGES_MAX`] each.
    Held(Vec<Vec<(u64, u64)>>),
    /// The page.
    Page(#[serde(borrow, with = "serde_bytes")] Cow<'a, [u8]>),
    /// The next groups, up to [`PIECE_GROUPS`]. Further ones follow in their own answers.
    Groups(#[serde(borrow, with = "serde_bytes")] Cow<'a, [u8]>),
    /// The member does not have the page, or the next group.
    Lacks,
    /// An answer for each content of the request.
    Keep(Vec<KeepAnswer>),
    /// Whether each of the references may still be needed.
    Needed(Vec<bool>),
    /// Whether the reference was added.
    Referred(bool),
    /// The number of copies for each hash: 0 if no file refers to it, and nothing if this is
    /// unknown.
    Copies(Vec<Option<u8>>),
    /// A preferred member is fetching the content. This is repeated until `Lacks` reports the end.
    Wait,
    /// The sums.
    Sums(#[serde(borrow, with = "serde_bytes")] Cow<'a, [u8]>),
    /// The file of each key, or nothing if the asking member has to read the key itself.
    Described(Vec<Option<FileValue>>),
    Usage(RoomUsage),
    /// The number of bytes that the member has of an upload.
    Received(u64),
    /// The content of the upload is durable, and has its reference.
    Stored(ContentId),
    /// The record for each hash, or nothing if it cannot be read.
    Records(Vec<Option<ContentRecord>>),
    /// Nothing if the asking member is limited, or the records cannot be read.
    Account(Option<AccountPage>),
}

/// The message of a peer is malformed or exceeds a limit. Close the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the peer has sent a malformed message about a content")]
pub(crate) struct MalformedContent;

/// Maximum number of contents in one request.
pub(super) const CONTENTS_MAX: usize = 256;
/// Maximum number of references in one request.
pub(super) const REFERENCES_MAX: usize = 32;
/// Maximum number of keys in one request.
pub(crate) const DESCRIBED_MAX: usize = 64;
/// Maximum number of records in a question to an account, and of files in its answer.
pub(crate) const NAMED_MAX: usize = 20;
/// Maximum number of preferred members in one request.
pub(super) const PREFERRED_MAX: usize = 16;
/// Maximum number of ranges of one content in an answer. Groups of further ranges count as missing.
pub(super) const RANGES_MAX: usize = 256;
/// Number of groups in one frame: 256 KiB. Other frames wait for it.
pub(super) const PIECE_GROUPS: u64 = 16;
/// The same size for a piece of an upload.
pub(super) const APPENDED_BYTES_MAX: usize = 256 << 10;
/// Maximum number of groups in one request: 16 MiB.
const GROUPS_MAX: u64 = 1_024;

impl WrittenReference {
    pub(crate) fn new(file: &Key, reference: FileReference) -> Self {
        let file = file.clone();
        Self { file, reference }
    }
}

impl ContentRequest {
    /// Returns the request for a part of a content.
    pub(super) const fn of(id: ContentId, part: ContentPart) -> Self {
        match part {
            ContentPart::Page(page) => Self::Page(id, page),
            ContentPart::Groups { first, count } => Self::Groups(id, first, count),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, MalformedContent> {
        let request = decode(bytes)?;
        let fits = match &request {
            Self::Held(contents) => contents.len() <= CONTENTS_MAX,
            Self::Page(id, _) | Self::Sums(id, _) | Self::Purged(id) => id.is_valid(),
            Self::Turn(id, preferred) => id.is_valid() && preferred.len() <= PREFERRED_MAX,
            Self::Groups(id, first, count) => {
                let end = first.checked_add(*count);
                id.is_valid()
                    && (1..=GROUPS_MAX).contains(count)
                    && end.is_some_and(|end| end <= id.shape().groups())
            }
            Self::Keep(wishes) => {
                wishes.len() <= CONTENTS_MAX && wishes.iter().all(|(id, _)| id.is_valid())
            }
            Self::Needed(references) => {
                let is_key = |written: &WrittenReference| written.file.check().is_ok();
                references.len() <= REFERENCES_MAX && references.iter().all(is_key)
            }
            Self::Describe(keys) => {
                keys.len() <= DESCRIBED_MAX && keys.iter().all(|key| key.check().is_ok())
            }
            Self::Refer(file, _) | Self::File(file) => file.check().is_ok(),
            Self::Copies(roots) => roots.len() <= REFERENCES_MAX,
            Self::Records(roots) => roots.len() <= CONTENTS_MAX,
            Self::Account(query) => query.named.len() <= NAMED_MAX,
            Self::Upload(offer) => offer.file.check().is_ok(),
            Self::Append(bytes) => bytes.len() <= APPENDED_BYTES_MAX,
            Self::Usage | Self::Finish(_) | Self::Received(_) => true,
        };
        fits.then_some(request).ok_or(MalformedContent)
    }
}

impl<'a> ContentAnswer<'a> {
    /// Returns the answer about the groups that a member has of some contents.
    pub(super) fn held<'s>(contents: impl Iterator<Item = &'s GroupRanges>) -> Self {
        let ranges = contents.map(|held| {
            let ranges = held.iter().take(RANGES_MAX);
            ranges.map(|range| (range.start, range.end)).collect()
        });
        Self::Held(ranges.collect())
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let Self::Groups(bytes) = self else {
            return encode(self);
        };
        // The number of the answer and the length come first.
        let mut frame = piece_buffer(bytes.len() + 8);
        postcard::to_extend(self, &mut frame).expect("bytes have a known length");
        frame
    }

    pub(crate) fn decode(bytes: &'a Bytes) -> Result<Self, MalformedContent> {
        decode(bytes)
    }
}

/// Returns the name under which a member stores the upload of another one.
pub(crate) fn relayed_name(from: NodeId, token: UploadToken) -> Vec<u8> {
    [b"relayed ", &from.as_bytes()[..], &token].concat()
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(message).expect("lists and bytes have known lengths")
}

fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, MalformedContent> {
    match postcard::take_from_bytes(bytes) {
        Ok((message, [])) => Ok(message),
        Ok(_) | Err(_) => Err(MalformedContent),
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    content_transfers,
    meshwork_sync::Terms::NEWEST.version,
    [ContentRequest, ContentAnswer<'_>]
);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ID: ContentId = ContentId {
        root: [7; 32],
        bytes: 100_000,
    };

    #[test]
    fn messages_round_trip_and_long_ones_are_refused() {
        let part = ContentPart::Groups { first: 2, count: 5 };
        let request = ContentRequest::of(ID, part);
        assert_eq!(ContentRequest::decode(&request.encode()), Ok(request));
        let beyond = ContentPart::Groups { first: 2, count: 6 };
        let beyond = ContentRequest::of(ID, beyond).encode();
        assert_eq!(ContentRequest::decode(&beyond), Err(MalformedContent));
        let file = Key::parse("photos/a.png").unwrap();
        let id = ReferenceId([5; 16]);
        let reference = FileReference { root: ID.root, id };
        let written = WrittenReference {
            file: file.clone(),
            reference,
        };
        for request in [
            ContentRequest::Keep(vec![(ID, KeepWish::Tell), (ID, KeepWish::Take)]),
            ContentRequest::Needed(vec![written]),
            ContentRequest::Refer(file, reference),
            ContentRequest::Copies(vec![ID.root; REFERENCES_MAX]),
        ] {
            assert_eq!(ContentRequest::decode(&request.encode()), Ok(request));
        }
        let many = ContentRequest::Held(vec![ID; CONTENTS_MAX + 1]).encode();
        assert_eq!(ContentRequest::decode(&many), Err(MalformedContent));
        let answers = [
            ContentAnswer::held([GroupRanges::of(3..9)].iter()),
            ContentAnswer::Groups(vec![7; 300_000].into()),
            ContentAnswer::Lacks,
            ContentAnswer::Keep(vec![KeepAnswer::Keeps, KeepAnswer::Later]),
            ContentAnswer::Needed(vec![true, false]),
            ContentAnswer::Referred(true),
            ContentAnswer::Copies(vec![None, Some(0), Some(2)]),
        ];
        for answer in answers {
            let bytes = Bytes::from(answer.encode());
            assert_eq!(ContentAnswer::decode(&bytes), Ok(answer));
        }
    }

    proptest! {
        #[test]
        fn any_bytes_decode_or_are_refused(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            if let Ok(request) = ContentRequest::decode(&bytes) {
                prop_assert!(ContentRequest::decode(&request.encode()).is_ok());
            }
            let bytes = Bytes::from(bytes);
            if let Ok(answer) = ContentAnswer::decode(&bytes) {
                let again = Bytes::from(answer.encode());
                prop_assert_eq!(ContentAnswer::decode(&again), Ok(answer.clone()));
            }
        }
    }
}
