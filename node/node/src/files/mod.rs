//! Files of any size.
//!
//! A file is a [value](meshwork_store::file_value) with a name, a length and a time, which all nodes treat
//! like any other register. [`FileEntry`] is the file under one key, and [`Files`] are those of a
//! namespace, for applications. The content comes and goes in a stream: an [`FileUpload`] stores it
//! on this node, and a [`FileReader`] fetches the parts that this node lacks from other members.

mod describe;
pub(crate) mod entry;
mod error;
mod handle;
pub(crate) mod info;
mod past_contents;
pub(crate) mod paths;
pub(crate) mod permission;
pub(crate) mod purge_notes;
mod reader;
pub(crate) mod references;
pub(crate) mod rewind;
mod second_copy;
pub(crate) mod upload;
mod upload_quota;
mod yielding;

pub(crate) use entry::{FileEntry, files_in};
pub use error::FileError;
pub use handle::Files;
pub use info::{FileInfo, FileProgress, NewFile};
pub use reader::FileReader;
