//! The parts in which a content is fetched.

use super::tree::PageId;

/// A part of a content that one request is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentPart {
    Page(PageId),
    /// Consecutive groups, which belong to one page.
    Groups {
        first: u64,
        count: u64,
    },
}
