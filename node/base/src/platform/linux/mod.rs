//! Linux.

#[cfg(feature = "folders")]
mod disks;
mod machine;
mod network;
mod process;
#[cfg(feature = "program")]
mod process_tree;
#[cfg(feature = "program")]
mod service;
#[cfg(feature = "folders")]
mod writers;

#[cfg(feature = "folders")]
pub(super) use disks::*;
#[cfg(feature = "program")]
pub(super) use process_tree::*;
use rustix::time::ClockId;
#[cfg(feature = "folders")]
pub use writers::OpenWriters;
pub use {machine::*, network::*, process::*};

pub use super::unix::*;

pub(super) const CLOCK_WITH_SLEEP: ClockId = ClockId::Boottime;

/// The program that passes an address to the user's browser, and its first arguments.
#[cfg(feature = "program")]
pub const URL_OPENER: (&str, &[&str]) = ("xdg-open", &[]);

/// Returns the name of a file for a namespace, which is the namespace itself.
pub fn distinct_name(namespace: &str) -> String {
    namespace.to_owned()
}
