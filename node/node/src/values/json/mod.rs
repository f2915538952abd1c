//! The JSON form of values, which SQL views and the HTTP API share.

pub(crate) mod answers;
pub mod bytes;
pub mod contents;
pub(crate) mod values;
