//! A backup in one file, with a line of JSON for each key.

mod checksum;
mod frame;
mod read;
mod save;
mod text;
mod write;

pub(crate) use read::SavedFile;
pub use save::{FileBackup, FileReport};
