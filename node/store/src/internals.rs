//! The parts of this layer that only higher layers use. They may change in any release.

pub use crate::content::lent::{CACHED_BYTES, LentContent, LentTree, read_original};
pub use crate::content::passing::PassingContent;
pub use crate::content::plan::TransferPlan;
pub use crate::content::store::unfinished::{UnfinishedUpload, UnfinishedUploads};
