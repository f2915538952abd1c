//! The files that local programs have open for writing, as `lsof` lists them.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Instant;

use meshwork_folder::FolderPath;

use crate::platform::{Beneath, DiskEntry};

/// A recent list of the devices and inodes that are open for writing.
#[derive(Debug, Default)]
pub struct OpenWriters {
    open: BTreeSet<(u64, u64)>,
    valid_until: Option<Instant>,
}

/// A list is used for this multiple of the time that it took to read it.
const REUSED_FOR: u32 = 4;

impl OpenWriters {
    /// Whether a program has a file open for writing.
    pub fn has(&mut self, folder: &Beneath, _: &FolderPath, entry: &DiskEntry) -> bool {
        let begun = Instant::now();
        if self.valid_until.is_none_or(|until| until <= begun) {
            let mut lsof = Command::new("/usr/sbin/lsof");
            match lsof.args(["-nPlw", "-d", "^txt", "-FfaDi"]).output() {
                Ok(listed) => self.open = written(&String::from_utf8_lossy(&listed.stdout)),
                Err(error) => tracing::debug!(%error, "open files cannot be listed"),
            }
            self.valid_until = Some(begun + begun.elapsed() * REUSED_FOR);
        }
        let root = folder.folder(None).and_then(|root| root.number());
        root.is_ok_and(|(device, _)| self.open.contains(&(device, entry.inode)))
    }

    /// Returns no files, because an idle laptop should not run `lsof`.
    pub const fn within(&mut self, _: &Beneath) -> Vec<FolderPath> {
        Vec::new()
    }
}

/// Parses the fields of `lsof -F`. Each file begins with the field `f`.
fn written(listed: &str) -> BTreeSet<(u64, u64)> {
    let files = listed.split("\nf").filter_map(|file| {
        let field = |name| file.lines().skip(1).find_map(|it| it.strip_prefix(name));
        field("a").filter(|access| ["w", "u"].contains(access))?;
        let device = u64::from_str_radix(field("D0x")?, 16).ok()?;
        Some((device, field("i")?.parse().ok()?))
    });
    files.collect()
}

#[test]
fn only_files_with_write_access_are_listed() {
    let listed = "p1\nfcwd\na \nD0x10\ni2\nf3\nar\nD0x10\ni7\nf4\nau\nD0x10\ni8\np2\nf5\nau\n";
    assert_eq!(written(listed), [(16, 8)].into());
}
