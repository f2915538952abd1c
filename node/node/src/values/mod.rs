//! Typed views of the values of keys.
//!
//! A [`Namespace`](crate::Namespace) opens a view of the value of a key, and a [`Map`] of the value
//! of a field. Both kinds of views have the same methods. Opening a view sends no request, and each
//! method sends one.

mod change;
mod common_methods;
mod counters;
mod custom;
mod document;
pub mod editing_traces;
mod entry;
mod flags;
pub(crate) mod history;
pub(crate) mod json;
pub(crate) mod late_edits;
mod map;
mod namespace;
mod numbers;
mod open;
pub(crate) mod open_texts;
pub(crate) mod past;
pub(crate) mod questions;
mod registers;
mod sequence;
mod sets;
mod value_bytes;
mod watch;

pub use change::{Answered, ChangeError};
pub use counters::{BoundedCounter, Counter, GCounter};
pub use custom::CustomValue;
pub use document::TextDocument;
use entry::ValueEntry;
pub use entry::ValueError;
pub use flags::{DwFlag, Flag};
pub use map::Map;
pub use namespace::Namespace;
pub use numbers::{Max, Min};
pub use registers::{Fenced, Register};
pub use sequence::Sequence;
pub use sets::{GSet, RwSet, Set};
pub use value_bytes::ValueBytes;
pub use watch::ValueWatch;
