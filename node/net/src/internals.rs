//! The parts of this layer that only higher layers use. They may change in any release.

pub use crate::content_stream::allow_bypass;
pub use crate::names::unanswered_name;
pub use crate::web_pool::{WebPool, machine_trust};
