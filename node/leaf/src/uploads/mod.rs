//! Uploads of files.
//!
//! A call copies the file into the [`spool`], and adds it to the [`queue`]. The thread of the leaf
//! sends the files of the queue one after the other, in pieces that changes and readings overtake.

mod calls;
mod queue;
mod spool;

pub use calls::Upload;
pub(crate) use queue::UploadQueue;
pub(crate) use spool::Spool;

#[cfg(test)]
mod tests;
