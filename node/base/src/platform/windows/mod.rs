//! Windows.

mod access;
#[cfg(feature = "folders")]
mod directory;
#[cfg(feature = "folders")]
mod disks;
mod files;
#[cfg(feature = "program")]
pub mod keeper;
mod machine;
#[cfg(feature = "program")]
mod program;
#[cfg(feature = "program")]
mod service;

#[cfg(feature = "program")]
pub use program::*;
pub use {access::*, files::*, machine::*};
#[cfg(feature = "folders")]
pub use {directory::*, disks::*};

pub use super::desktop::*;
