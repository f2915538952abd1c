//! The calls that differ between operating systems: files, processes, clocks and sockets.
//!
//! The recipe "Add a platform call" in `docs/recipes.md` has the rules.

#[cfg(feature = "folders")]
mod beneath;
mod blocking;
mod denied;
#[cfg(feature = "folders")]
mod flush;
mod machine;
mod metadata;
mod network;
mod positioned;
mod process;
mod write_file;
#[cfg(feature = "folders")]
mod writers;

pub use blocking::*;
pub use denied::*;
pub use fs4::available_space;
pub use machine::*;
pub use metadata::*;
pub use network::*;
pub use positioned::*;
pub use process::*;
pub use write_file::*;
#[cfg(feature = "folders")]
pub use {beneath::*, flush::*, writers::*};
