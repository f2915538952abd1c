//! The parts of this layer that only higher layers use. They may change in any release.

pub use crate::content_stream::allow_bypass;
pub use crate::names::unanswered_name;
pub use crate::web_client::repeatable::{post_repeatable, trusting};
pub use crate::web_client::trust::machine_trust;
