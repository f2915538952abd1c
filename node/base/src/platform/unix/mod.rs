//! The calls that Linux and macOS share.

#[cfg(feature = "folders")]
mod directory;
mod files;
#[cfg(feature = "program")]
pub mod keeper;
mod machine;
mod owners;
#[cfg(feature = "folders")]
pub(super) mod permissions;
#[cfg(feature = "program")]
mod program;

#[cfg(feature = "folders")]
pub use directory::*;
pub use files::*;
pub use machine::*;
pub(super) use owners::explain_denial;
pub use owners::owner_warning;
#[cfg(feature = "folders")]
pub use permissions::NEEDS_MODES_TO_RESTRICT;
#[cfg(feature = "program")]
pub use program::*;
