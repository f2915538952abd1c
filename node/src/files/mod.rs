//! File operations for all parts of the node: atomic writes, access by position, and explanations
//! of denied access.

mod blocking;
mod denied;
mod positioned;
mod write_file;

pub(crate) use blocking::blocking;
pub use denied::explained;
pub(crate) use denied::within;
pub use positioned::uncache;
pub(crate) use positioned::{read_at, write_at};
pub use write_file::write_atomically;
pub(crate) use write_file::{
    allocated, beside, create_private, folder_bytes, rename_durably, sync_folder, write_new,
};
