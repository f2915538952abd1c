//! The three trees: the files in the mesh, those on the disk, and the versions on which both last
//! agreed.

use core::ops::Bound;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{DiskRules, FolderPath};

/// The content of a file: its BLAKE3 hash and its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Content {
    /// The BLAKE3 hash.
    pub hash: [u8; 32],
    /// The length in bytes.
    pub bytes: u64,
}

/// Identifies one write of a file in the mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VersionId {
    /// The replica id of the node that has written the version.
    pub writer: [u8; 8],
    /// The number of the write on this node.
    pub number: u64,
}

/// A version of a file in the mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileVersion {
    /// The write.
    pub id: VersionId,
    /// The content.
    pub content: Content,
    /// The time of the last change, in milliseconds since 1970.
    pub modified_ms: i64,
    /// Whether the file is a program.
    pub executable: bool,
}

/// The files in the mesh by name, each with its concurrent versions, the latest first.
pub type MeshTree = BTreeMap<FolderPath, Vec<FileVersion>>;

/// The facts by which a changed file is recognized without reading it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileFacts {
    /// The length in bytes.
    pub bytes: u64,
    /// The time of the last change, in nanoseconds since 1970, as the disk stores it.
    pub modified_ns: i64,
    /// The number of the file on its disk, or 0 if the disk has no lasting numbers.
    pub inode: u64,
    /// Whether the file is a program.
    pub executable: bool,
}

impl FileFacts {
    /// Whether the files have the same content, as far as one can see without reading them.
    #[must_use]
    pub fn is_same_content(&self, other: &Self) -> bool {
        (self.bytes, self.modified_ns, self.inode) == (other.bytes, other.modified_ns, other.inode)
    }
}

/// The form in which a folder shows a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FileForm {
    /// The file itself.
    Whole,
    /// A small text that stands for the file, whose content is on other machines.
    Placeholder,
}

/// A file in the synced folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskFile {
    /// The path, as the disk spells it.
    pub path: FolderPath,
    /// The facts of the file.
    pub facts: FileFacts,
    /// The form.
    pub form: FileForm,
    /// The content, if it is known: a placeholder names it, and a file had to be read.
    pub content: Option<Content>,
    /// Whether another change would get another time, because the clock of the disk has moved on
    /// since the last one.
    pub is_settled: bool,
}

/// The files on the disk by [slot](DiskRules::slot).
#[derive(Clone, Debug, Default)]
pub struct DiskTree {
    /// The files.
    pub files: BTreeMap<FolderPath, DiskFile>,
    /// The slots of entries that are not synced: links, ignored files, and folders that cannot be
    /// read. They are never touched, and neither is anything below them.
    pub unknown: BTreeSet<FolderPath>,
}

/// A file on which the folder and the mesh have agreed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgreedFile {
    /// The path in the folder.
    pub path: FolderPath,
    /// The name in the mesh. It differs from the path for further versions, and where the disk has
    /// no room for the name.
    pub name: FolderPath,
    /// The versions in the mesh that have this content.
    pub versions: Vec<VersionId>,
    /// The content.
    pub content: Content,
    /// The facts of the file on the disk.
    pub facts: FileFacts,
    /// The form in which the folder shows the file.
    pub form: FileForm,
    /// The form that the user wants instead.
    pub wish: Option<FileForm>,
    /// The folder itself was about to take the file away. If the file is absent, the user has not
    /// deleted it.
    pub is_leaving: bool,
    /// The file was read so soon after its last change that a further change may not show in its
    /// facts.
    pub is_fresh: bool,
}

impl DiskTree {
    /// Whether an entry is not synced, or is below one that is not.
    #[must_use]
    pub fn is_unknown(&self, slot: &FolderPath) -> bool {
        if self.unknown.is_empty() {
            return false;
        }
        let mut place = Some(slot.clone());
        while let Some(at) = place {
            if self.unknown.contains(&at) {
                return true;
            }
            place = at.parent();
        }
        false
    }

    /// Whether a directory contains entries that are not synced, so that it has to stay.
    pub(crate) fn has_unknown_below(&self, slot: &FolderPath) -> bool {
        let begin = [slot.as_bytes(), b"/"].concat();
        let range: (Bound<&[u8]>, Bound<&[u8]>) = (Bound::Included(&begin), Bound::Unbounded);
        let first = self.unknown.range::<[u8], _>(range).next();
        first.is_some_and(|first| first.is_below(slot))
    }
}

/// Returns the first entry below a folder.
pub(crate) fn first_below<'a, T>(
    tree: &'a BTreeMap<FolderPath, T>,
    folder: &FolderPath,
) -> Option<(&'a FolderPath, &'a T)> {
    let begin = [folder.as_bytes(), b"/"].concat();
    let range: (Bound<&[u8]>, Bound<&[u8]>) = (Bound::Included(&begin), Bound::Unbounded);
    let (path, entry) = tree.range::<[u8], _>(range).next()?;
    path.is_below(folder).then_some((path, entry))
}

/// Versions of a file with equal content, which a folder shows as one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownVersion {
    /// The versions, the latest first.
    pub ids: Vec<VersionId>,
    /// Their content.
    pub content: Content,
    /// The time of the last change according to the latest version, in milliseconds since 1970.
    pub modified_ms: i64,
    /// Whether the latest version is a program.
    pub executable: bool,
}

/// Combines the versions of a file that have equal content. The order stays.
pub(crate) fn shown_versions(versions: &[FileVersion]) -> Vec<ShownVersion> {
    let mut shown: Vec<ShownVersion> = Vec::with_capacity(versions.len());
    for version in versions {
        let known = shown.iter_mut().find(|it| it.content == version.content);
        match known {
            Some(known) => known.ids.push(version.id),
            None => shown.push(ShownVersion {
                ids: vec![version.id],
                content: version.content,
                modified_ms: version.modified_ms,
                executable: version.executable,
            }),
        }
    }
    shown
}

/// The rules of one synced folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FolderRules {
    /// The properties of the disk.
    pub disk: DiskRules,
    /// New files from the mesh become placeholders if their content is longer than this number of
    /// bytes. `None` stands for a folder that has all files.
    pub on_demand_above: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_below_a_folder_are_found_between_similar_names() {
        let path = |text: &str| FolderPath::new(text.as_bytes()).unwrap();
        let names = ["a", "a!b", "a-b", "a/x", "a0", "b/c/d"];
        let tree: BTreeMap<FolderPath, ()> = names.map(|name| (path(name), ())).into();
        let below = |folder: &str| first_below(&tree, &path(folder)).map(|(path, ())| path.clone());
        assert_eq!(below("a"), Some(path("a/x")));
        assert_eq!(below("b"), Some(path("b/c/d")));
        assert_eq!(below("b/c"), Some(path("b/c/d")));
        assert_eq!(below("a-b").or(below("a/x")).or(below("c")), None);
    }

    #[test]
    fn everything_below_an_unknown_folder_is_unknown() {
        let path = |text: &str| FolderPath::new(text.as_bytes()).unwrap();
        let tree = DiskTree {
            unknown: [path("a/b")].into(),
            ..DiskTree::default()
        };
        assert!(tree.is_unknown(&path("a/b")) && tree.is_unknown(&path("a/b/c/d")));
        assert!(!tree.is_unknown(&path("a")) && !tree.is_unknown(&path("a/bc")));
        assert!(tree.has_unknown_below(&path("a")) && !tree.has_unknown_below(&path("a/b")));
    }
}
