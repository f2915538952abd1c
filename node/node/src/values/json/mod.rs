//! The JSON form of values, which SQL views and the HTTP API share.
#![allow(missing_docs, reason = "internal")]

pub(crate) mod answers;
pub mod bytes;
pub mod contents;
pub(crate) mod size;
pub(crate) mod values;
