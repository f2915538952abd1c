//! Linux.

#[cfg(feature = "folders")]
mod access;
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
pub use {machine::*, network::*, process::*};

pub use super::unix::*;

pub(super) const CLOCK_WITH_SLEEP: ClockId = ClockId::Boottime;

/// The program that passes an address to the user's browser, and its first arguments.
#[cfg(feature = "program")]
pub const URL_OPENER: (&str, &[&str]) = ("xdg-open", &[]);

/// Whether `chmod` has an effect on a file. FAT and exFAT show one mode for all files.
pub fn has_own_mode(file: &File) -> bool {
    const FAT: i128 = 0x4d44;
    const EXFAT: i128 = 0x2011_bab0;
    const FUSE: i128 = 0x6573_5546;

    match rustix::fs::fstatfs(file).map(|it| i128::from(it.f_type)) {
        Ok(FAT | EXFAT) => false,
        // The FUSE drivers of exFAT and NTFS mark every file as a program.
        Ok(FUSE) => !file.metadata().is_ok_and(|it| is_executable(&it)),
        Ok(_) | Err(_) => true,
    }
}

/// Returns the name of a file for a namespace, which is the namespace itself.
pub fn distinct_name(namespace: &str) -> String {
    namespace.to_owned()
}
