//! The files that local programs have open for writing, as `lsof` lists them.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Instant;

use meshwork_folder::FolderPath;

use crate::platform::{Beneath, DiskEntry};

/// A recent list of the devices and inodes that are open for writing.
#[derive(Debug, Default)]
pub struct OpenWriters {
    /// `None` if `lsof` failed.
    open: Option<BTreeSet<(u64, u64)>>,
    valid_until: Option<Instant>,
}

/// A list is used for this multiple of the time that it took to read it.
const REUSED_FOR: u32 = 4;
const LSOF: &str = "/usr/sbin/lsof";

impl OpenWriters {
    /// Whether a program has a file open for writing. Without a list, every file counts as open.
    pub fn has(&mut self, folder: &Beneath, _: &FolderPath, entry: &DiskEntry) -> bool {
        let begun = Instant::now();
        if self.valid_until.is_none_or(|until| until <= begun) {
            let had_list = self.open.is_some() || self.valid_until.is_none();
            self.open = list();
            if had_list && self.open.is_none() {
                tracing::warn!("synced folders replace no files until {LSOF} works again");
            }
            self.valid_until = Some(begun + begun.elapsed() * REUSED_FOR);
        }
        let file = (folder.number.0, entry.inode);
        self.open.as_ref().is_none_or(|open| open.contains(&file))
    }

    /// Returns no files, because an idle laptop should not run `lsof`.
    pub const fn within(&mut self, _: &Beneath) -> Vec<FolderPath> {
        Vec::new()
    }
}

fn list() -> Option<BTreeSet<(u64, u64)>> {
    let arguments = ["-nPlw", "-d", "^txt", "-FfaDi"];
    let output = Command::new(LSOF).args(arguments).output().ok()?;
    // The exit code is 1 if any process could not be inspected. A signal cuts the list short.
    output.status.code()?;
    // The list is never empty, because the node has its own store open.
    Some(written(&String::from_utf8_lossy(&output.stdout))).filter(|open| !open.is_empty())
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
