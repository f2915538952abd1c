//! macOS.

#[cfg(feature = "folders")]
mod access;
#[cfg(feature = "folders")]
mod disks;
#[cfg(feature = "program")]
mod process_tree;
#[cfg(feature = "program")]
mod service;
#[cfg(feature = "folders")]
mod writers;

use std::fs::File;

#[cfg(feature = "folders")]
pub(super) use access::*;
#[cfg(feature = "folders")]
pub(super) use disks::*;
#[cfg(feature = "program")]
pub(super) use process_tree::*;
use rustix::time::ClockId;
#[cfg(feature = "folders")]
pub use writers::OpenWriters;

pub use super::desktop::*;
pub use super::unix::*;

/// On Darwin this clock counts sleep, unlike `CLOCK_UPTIME_RAW` behind `Instant`.
pub(super) const CLOCK_WITH_SLEEP: ClockId = ClockId::Monotonic;

/// The program that passes an address to the user's browser, and its first arguments.
#[cfg(feature = "program")]
pub const URL_OPENER: (&str, &[&str]) = ("open", &[]);

/// Whether `chmod` has an effect on a file. FAT and exFAT show one mode for all files.
pub fn has_own_mode(file: &File) -> bool {
    let name = rustix::fs::fstatfs(file).map(|found| found.f_fstypename.map(i8::cast_unsigned));
    !name.is_ok_and(|name| name.starts_with(b"msdos\0") || name.starts_with(b"exfat\0"))
}

/// Returns the id of the hardware, which no copy of a disk carries to another machine.
pub fn machine_id() -> Option<String> {
    sysinfo::Product::uuid().ok()
}
