//! The node's part of backups and restores.
//!
//! A backup consists of a [scan] of all objects, the [records] that every node knows, the
//! [contents] of files and the state of the strong group. A continuous backup adds the [changes]. A
//! restore [merges](import) them, so each write keeps its identity, and counts once beside any
//! surviving copy.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]
#![allow(clippy::missing_panics_doc, reason = "internal")]

pub(crate) mod archives;
pub(crate) mod changes;
pub(crate) mod contents;
pub(crate) mod import;
pub(crate) mod last_saved;
mod listing;
pub(crate) mod losses;
pub(crate) mod pages;
pub(crate) mod records;
pub(crate) mod request;
pub(crate) mod rewrite;
pub(crate) mod scan;
pub(crate) mod testimony;
