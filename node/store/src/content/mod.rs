//! The content of long files: stored once, found by its address, and verified with each read.
//!
//! A [`ContentStore`] has the contents on the disk of this node, each completely or in part. The
//! tree of a content proves that bytes belong to its address, so a node may take them from
//! any member. A plan decides which member to ask for which part.
//!
//! Bytes on the disk are not trusted either. A damaged group counts as missing, and is fetched
//! again. The durable map of present groups is written after their bytes are flushed, and so are
//! the hashes of an upload, so that neither names bytes that a crash has taken.

mod disk;
mod id;
mod kept;
pub(crate) mod lent;
mod part;
pub(crate) mod passing;
mod pieces;
pub(crate) mod plan;
mod ranges;
mod reuse;
pub(crate) mod store;
mod stored;
#[expect(deprecated, reason = "released types")]
mod timed_plan;
mod tree;
mod upload;
mod watched;

pub use disk::{ContentDisk, ContentFile};
pub use id::ContentId;
pub use kept::KeptNamespaces;
pub use part::ContentPart;
pub use plan::Urgency;
pub use ranges::GroupRanges;
pub use reuse::{ContentReuse, SECTION_GROUPS};
pub use store::{ContentStore, ListedContent, PinnedContent, StoreContent};
pub use stored::{AddContent, ContentProgress, ReadContent, StoredContent};
#[expect(deprecated, reason = "released types")]
pub use timed_plan::{FetchOutput, FetchPlan};
pub use tree::{GROUP_BYTES, PageId, TreeShape};
pub use upload::NewContent;
