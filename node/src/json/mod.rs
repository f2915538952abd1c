//! The JSON form of values, which SQL views and the HTTP API share.

mod answers;
pub mod bytes;
pub(crate) mod contents;
mod values;

pub use answers::{KeyAnswer, KeyValue, ListElement, ValueOrigin};
pub(crate) use values::{ShownValue, ValueReader, is_slow, shown_key, shown_values};
