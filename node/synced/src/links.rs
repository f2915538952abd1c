//! Syncs a symbolic link as a short file whose content is a mark and the target.
//!
//! The planner, the history and older members thus treat a link like any file. A disk without links
//! shows this content instead. No step follows a link.

use meshwork_base::platform::{DiskEntry, EntryType};
use meshwork_folder::{Content, DiskFile, FileFacts, FolderPath};
use meshwork_store::file_value::{FileBody, FileValue};

use super::open::OpenFolder;
use super::problem::SyncFailure;

/// No text has the zero byte, so no file of a user becomes a link by accident.
const LINK_MARK: &[u8] = b"meshwork link\0";
/// The longest target that macOS stores. A longer one stays a file on other machines.
const TARGET_BYTES_MAX: usize = 1_023;

/// Returns the length of the content that an entry has in the mesh.
pub(super) const fn content_bytes(entry: &DiskEntry) -> u64 {
    match entry.kind {
        EntryType::Symlink => entry.bytes + LINK_MARK.len() as u64,
        EntryType::File | EntryType::Directory | EntryType::Special => entry.bytes,
    }
}

/// Returns the target of a version, or `None` if it is no link.
pub(super) fn target_of(file: &FileValue) -> Option<&[u8]> {
    let FileBody::Inline(content) = &file.body else {
        return None;
    };
    let target = content.strip_prefix(LINK_MARK)?;
    ((1..=TARGET_BYTES_MAX).contains(&target.len()) && !target.contains(&0)).then_some(target)
}

/// Whether the text of a link names a place outside of its synced folder.
pub(super) fn leads_out(link: &FolderPath, target: &[u8]) -> bool {
    let mut steps = target.split(|byte| *byte == b'/');
    let depth = steps.try_fold(link.parts().count() - 1, |depth, part| match part {
        b".." => depth.checked_sub(1),
        b"" | b"." => Some(depth),
        _ => Some(depth + 1),
    });
    target.starts_with(b"/") || depth.is_none()
}

pub(super) fn content_of(bytes: &[u8]) -> Content {
    Content {
        hash: *blake3::hash(bytes).as_bytes(),
        bytes: bytes.len() as u64,
    }
}

impl OpenFolder {
    /// Returns the content of a link that is still as the plan has seen it, or `None` for any other file.
    pub(super) fn read_link(&self, file: &DiskFile) -> Result<Option<Vec<u8>>, SyncFailure> {
        if self.link_facts(file)?.is_none() {
            return Ok(None);
        }
        let target = self.folder.read_link(&file.path)?;

        self.link_facts(file)?.ok_or(SyncFailure::Changed)?;
        Ok(Some([LINK_MARK, &target].concat()))
    }

    /// Returns the facts of a link, which must not have changed, or `None` for any other file.
    pub(super) fn link_facts(&self, file: &DiskFile) -> Result<Option<FileFacts>, SyncFailure> {
        // Most files are too long for a link, and need no look.
        if file.facts.bytes > (LINK_MARK.len() + 4 * (TARGET_BYTES_MAX + 1)) as u64 {
            return Ok(None);
        }

        let entry = self.folder.entry(&file.path)?;
        match entry.filter(|it| it.kind == EntryType::Symlink) {
            Some(entry) if self.disk.facts(&entry) != file.facts => Err(SyncFailure::Changed),
            found => Ok(found.map(|_| file.facts)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_absolute_target_or_one_above_the_folder_leads_out() {
        let link = FolderPath::new(b"a/b/link").unwrap();
        for (target, wanted) in [
            ("c", false),
            ("../../c", false),
            ("x/../../../../c", true),
            ("/c", true),
        ] {
            assert_eq!(leads_out(&link, target.as_bytes()), wanted, "{target}");
        }
    }
}
