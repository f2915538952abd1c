//! Files of any size.
//!
//! A file is a [value](crate::file_value) with a name, a length and a time, which all nodes treat
//! like any other register. [`FileEntry`] is the file under one key, and [`Files`] are those of a
//! namespace, for applications. The content comes and goes in a stream: an [`FileUpload`] stores it
//! on this node, and a [`FileReader`] fetches the parts that this node lacks from other members.

mod entry;
mod error;
mod files;
mod info;
mod paths;
mod reader;
mod upload;

pub(crate) use entry::{FileEntry, FileRule, FoundFile, NewVersion, files_in};
pub use error::FileError;
pub use files::Files;
pub use info::{FileInfo, FileProgress, NewFile, time_of};
pub use paths::{content_type_of, is_of_desktop};
pub use reader::FileReader;
pub(crate) use upload::{FileUpload, ReceivedFile};
