//! Files and directories to which only their owner has access.
//!
//! Each version names the private parts of its path, so that no file arrives before the mode of its
//! directory. The sync only takes permissions away.

use std::io;
use std::iter::successors;

use meshwork_base::platform::{Beneath, set_private};
use meshwork_folder::FolderPath;
use meshwork_store::file_value::{FileProperty, FileValue};
use meshwork_sync::Key;

/// The private parts of a path. Bit 0 is the file, bit 1 its directory, and so on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PrivateParts(u64);

/// The property of a version. Earlier releases and WebDAV preserve properties.
pub(super) const NAMESPACE: &str = "urn:meshwork";
const NAME: &str = "private";

impl PrivateParts {
    pub(super) const NONE: Self = Self(0);
    const FILE: Self = Self(1);

    pub(super) fn on_disk(folder: &Beneath, path: &FolderPath) -> Self {
        let private = parts(path)
            .filter(|(_, part)| matches!(folder.entry(part), Ok(Some(found)) if found.is_private));
        Self(private.map(|(bit, _)| bit).sum())
    }

    /// Reads the property of a version.
    pub(super) fn of(key: &Key, file: &FileValue) -> Self {
        let Some(property) = file.properties.iter().find(|it| is_property(it)) else {
            return Self::NONE;
        };
        // If WebDAV has moved the file to other directories, the file itself has to be private.
        let bits = property.value.strip_suffix(&directory_tag(key));
        bits.and_then(|bits| bits.parse().ok())
            .map_or(Self::FILE, Self)
    }

    /// Sets the property of a version.
    pub(super) fn write(self, key: &Key, file: &mut FileValue) {
        file.properties.retain(|it| !is_property(it));
        if self != Self::NONE {
            file.properties.push(FileProperty {
                namespace: NAMESPACE.into(),
                name: NAME.into(),
                value: format!("{}{}", self.0, directory_tag(key)),
            });
        }
    }

    pub(super) const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) const fn without_directories(self) -> Self {
        Self(self.0 & Self::FILE.0)
    }

    /// Whether the file itself has to be private. This is also so if a private directory lies above
    /// the synced folder.
    pub(super) fn has_file(self, path: &FolderPath) -> bool {
        let directories: u64 = parts(path).skip(1).map(|(bit, _)| bit).sum();
        self.0 & !directories != 0
    }

    /// Creates the directories above a path if any of them is private, and sets their modes.
    pub(super) fn protect_directories(self, folder: &Beneath, path: &FolderPath) -> io::Result<()> {
        for (_, directory) in parts(path).skip(1).filter(|(bit, _)| self.0 & bit != 0) {
            folder.create_parents(path)?;
            set_private(&folder.open_file(&directory)?)?;
        }
        Ok(())
    }
}

/// Returns a path and the directories above it, each with its bit.
fn parts(path: &FolderPath) -> impl Iterator<Item = (u64, FolderPath)> {
    (0..u64::BITS)
        .map(|at| 1 << at)
        .zip(successors(Some(path.clone()), FolderPath::parent))
}

fn is_property(property: &FileProperty) -> bool {
    property.namespace == NAMESPACE && property.name == NAME
}

fn directory_tag(key: &Key) -> String {
    let directory = key.name().rsplitn(2, |byte| *byte == b'/').nth(1);
    format!(
        " {:.8}",
        blake3::hash(directory.unwrap_or_default())
            .to_hex()
            .as_str()
    )
}
