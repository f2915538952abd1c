//! Relates the contents that the planner knows to files in the mesh and to the store of the node.

use meshwork_folder::Content;
use meshwork_store::content::ContentId;
use meshwork_store::file_value::{FileValue, INLINE_BYTES_MAX};

/// Whether a version in the mesh has this content.
pub(super) fn is_of(file: &FileValue, content: &Content) -> bool {
    (file.root, file.bytes) == (content.hash, content.bytes)
}

/// Returns the address of a content in the store.
pub(super) const fn id_of(content: &Content) -> ContentId {
    ContentId {
        root: content.hash,
        bytes: content.bytes,
    }
}

/// Whether a content is part of the value of its key.
pub(super) const fn is_short(bytes: u64) -> bool {
    bytes <= INLINE_BYTES_MAX as u64
}
