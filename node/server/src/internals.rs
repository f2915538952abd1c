//! The parts of this layer that only higher layers use. They may change in any release.

pub use crate::client_package::{PackageFile, client_package};
pub use crate::http::hangs::LOG_WAITS_SINCE;
pub use crate::http::server::close_port;
pub use crate::sign_in::TrialIssuer;
pub use meshwork_synced::{FolderTrash, TrashedFile};

/// The commit of the program, which sets it at its start. A new commit thus compiles no layer.
pub static COMMIT: std::sync::OnceLock<&str> = std::sync::OnceLock::new();
