//! The properties of file systems.

use std::fs::File;
use std::io;

use crate::platform::OpenDirectory;

/// The file systems whose files have no lasting numbers: FAT, exFAT, and most of those that run in
/// a program.
const INVENTS_NUMBERS: [u32; 3] = [0x4d44, 0x2011_bab0, 0x6573_5546];

/// NFS, SMB (three numbers), 9p, FUSE, Ceph, AFS and the shared folders of VirtualBox.
const REMOTE: [u32; 9] = [
    0x6969,
    0x517b,
    0xff53_4d42,
    0xfe53_4d42,
    0x0102_1997,
    0x6573_5546,
    0x00c3_6400,
    0x6b41_4653,
    0x786f_4256,
];

pub(crate) fn has_lasting_numbers(root: &OpenDirectory) -> bool {
    !is_one_of(root, &INVENTS_NUMBERS)
}

pub(crate) fn is_remote(root: &OpenDirectory) -> bool {
    is_one_of(root, &REMOTE)
}

/// Returns `true`, because a file system without an atomic exchange refuses it.
pub(crate) const fn may_exchange(_: &OpenDirectory) -> bool {
    true
}

fn is_one_of(root: &OpenDirectory, kinds: &[u32]) -> bool {
    // On 32-bit machines, the higher numbers are negative.
    let found = rustix::fs::fstatfs(&root.0).map(|it| i128::from(it.f_type) & 0xffff_ffff);
    kinds.iter().any(|kind| found == Ok(i128::from(*kind)))
}

/// The file systems that `syncfs` makes durable: ext4, XFS, Btrfs and F2FS. It does not reach
/// the server of a FUSE mount, for example.
const FILE_SYSTEMS: [u32; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010];
/// The first release of Linux in which `syncfs` reports failed writes.
const REPORTS_FROM: [u32; 2] = [5, 8];

pub(crate) fn can_flush_together(root: &OpenDirectory) -> bool {
    is_one_of(root, &FILE_SYSTEMS)
        && reports_failures(&rustix::system::uname().release().to_string_lossy())
}

/// Does nothing, because `syncfs` also writes the file.
pub(crate) const fn begin_flush(_: &File) -> io::Result<()> {
    Ok(())
}

pub(crate) fn flush_together(root: &OpenDirectory) -> io::Result<()> {
    Ok(rustix::fs::syncfs(&root.0)?)
}

fn reports_failures(release: &str) -> bool {
    let numbers = release.split(|it: char| !it.is_ascii_digit());
    let numbers = numbers.map(|it| it.parse::<u32>().unwrap_or_default());
    numbers.take(2).ge(REPORTS_FROM)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_kernels_flush_each_file() {
        for release in ["5.8.0", "5.10.0-33-amd64", "6.1-rc2"] {
            assert!(reports_failures(release), "{release}");
        }
        for release in ["4.19.0", "5.7.19", "", "unknown"] {
            assert!(!reports_failures(release), "{release}");
        }
    }
}
