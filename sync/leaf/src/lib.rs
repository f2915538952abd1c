//! A leaf as a state machine without sockets, clock or storage, and the rules by which members
//! check it. Applications use the crate `meshwork-leaf`; this one may change in any release.
//!
//! A [`Replica`] holds confirmed objects and a queue of local changes, and shows their join. It is
//! the result of a log of [`Record`]s. A [`LeafCore`] syncs it with one member at a time:
//!
//! 1. Pass each message of the member to [`LeafCore::handle_message`].
//! 2. Store the result of [`Replica::take_unsaved`].
//! 3. Send the result of [`LeafCore::poll_message`], and ask again at [`LeafCore::poll_timeout`].
//!
//! A change gets its dots when it is made, so merging it again has no effect. The dot ledger
//! keeps a restored or cloned store from using a dot twice.
//!
//! A device also has [`Readings`], which it sends without replicating them.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "an inner layer")]

mod checks;
mod copies;
mod deadlines;
mod device;
mod documents;
mod entry;
mod files;
mod fold;
mod identity;
pub mod json;
mod labels;
mod ledger;
mod link;
mod merged;
mod message;
mod origin;
mod readings;
mod record;
mod released;
mod renewals;
mod replay;
mod replica;
mod rescue;
mod revocations;
mod settling;
mod summary;
mod transaction;
mod updates;

pub use checks::{Allowance, Usage, unseen_dots};
pub use device::{
    DeviceReport, DeviceTerms, FILE_PIECE_BYTES_MAX, FilePiece, FileRange, FromDevice, Gateways,
    Greeting, LeafLimit, NoFile, ToDevice, decode_marked, encode_marked,
};
pub use files::UploadRefusal;
pub use identity::{
    ID_PLACEHOLDER, LeafId, LeafIdentity, ParseLeafId, expand, may_append, may_write, prefixes_of,
};
pub use labels::{
    Labels, NAME_LABEL, TEXT_CHARS_MAX, bind, fill, is_label, needs_name, placeholders, printable,
    segment,
};
pub use link::{LeafCore, LinkEnd};
pub use merged::{unwrap_merge, wrap_merge};
pub use message::{
    CHANGE_BYTES_MAX, CHANGES_MAX, Denial, FIRST_SYMBOLS, Fetched, Hello, KEYS_MAX,
    MESSAGE_BYTES_MAX, OBJECT_BYTES_MAX, Outcome, Refusal, SentChange, ToLeaf, ToMember, Update,
    Upload, WANTS_MAX, Welcome, decode, encode,
};
pub use readings::{
    DeviceClocks, Durability, LOGS_MAX, MemorySegments, READING_BYTES_MAX, ReadingBatch, Readings,
    RejectReading, RunPositions, SegmentId, SegmentStore, WhenFull,
};
pub use record::{QueuedChange, Record, RefusedChange};
pub use released::{Claim, Claims};
pub use replica::{RejectChange, Replica, ReplicaSetup, Unsaved};
pub use revocations::Revocations;
pub use summary::{Summary, version_id};
pub use transaction::{
    StagedTransaction, TAKES_TRANSACTIONS, TRANSACTION_BYTES_MAX, TRANSACTION_CHANGES_MAX,
    transactions_in,
};
pub use updates::{update_of, wrap_update};

/// The parts that only the other crates of Meshwork use.
#[doc(hidden)]
pub mod internals {
    pub use crate::checks::update_over_lost;
    pub use crate::copies::{
        CopyGuard, CopyNotice, LeafDoubt, LeafFork, LeafVerdict, RECHECK_MS, TAG_BIT, UploadTags,
        outcome_of, rests_on_tags, tag_record, tagged,
    };
    pub use crate::deadlines::is_unexpired;
    pub use crate::files::{
        FileAnswer, FileRequest, MemberCapabilities, OfferedFile, REPLACED_VERSIONS_MAX,
        UPLOAD_PIECE_BYTES_MAX,
    };
    pub use crate::identity::may_upload;
    pub use crate::ledger::DotLedger;
    pub use crate::message::{appended, encode_short};
    pub use crate::origin::WriteOrigin;
    pub use crate::readings::{ESTIMATE_MARK, ReadingTags, segment_bytes};
    pub use crate::renewals::RenewedState;
    pub use crate::replay::renamed;
}
