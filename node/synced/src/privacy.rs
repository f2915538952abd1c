//! Files and directories that are closed to other users.
//!
//! Each version names the closed parts of its path, so that no file arrives before the mode of its
//! directory. The sync only takes permissions away.

use std::io;
use std::iter::successors;

use meshwork_base::platform::{Beneath, FileAudience};
use meshwork_folder::FolderPath;
use meshwork_store::file_value::{FileProperty, FileValue};
use meshwork_sync::Key;

use super::state::{FolderState, below};

/// The parts of a path that are not open to all users. In each mask, bit 0 is the file, bit 1 its
/// directory, and so on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PrivateParts {
    /// The parts to which only the owner has access.
    private: u64,
    /// The parts to which at most the owner and the group have access. They include the private ones.
    closed: u64,
}

/// The properties of a version. Earlier releases and WebDAV preserve properties. Release 0.4.0
/// applies only the first, so each mask has its own.
pub(super) const NAMESPACE: &str = FileProperty::OWN;
const PRIVATE: &str = FileProperty::PRIVATE;
const CLOSED: &str = FileProperty::CLOSED;

/// The bit of the file itself.
const FILE: u64 = 1;

impl PrivateParts {
    pub(super) const NONE: Self = Self {
        private: 0,
        closed: 0,
    };

    pub(super) fn on_disk(folder: &Beneath, path: &FolderPath) -> Self {
        let mut found = Self::NONE;
        for (bit, part) in parts(path) {
            let entry = folder.entry(&part).ok().flatten();
            let audience = entry.map_or(FileAudience::All, |it| it.audience);
            found.private |= bit * u64::from(audience == FileAudience::Owner);
            found.closed |= bit * u64::from(audience != FileAudience::All);
        }
        found
    }

    /// Reads the properties of a version.
    pub(super) fn of(key: &Key, file: &FileValue) -> Self {
        let mask = |name| {
            let mut properties = file.properties.iter();
            let property = properties.find(|it| it.namespace == NAMESPACE && it.name == name)?;
            // If WebDAV has moved the file to other directories, the file itself has to be closed.
            let bits = property.value.strip_suffix(&directory_tag(key));
            Some(bits.and_then(|bits| bits.parse().ok()).unwrap_or(FILE))
        };
        let private = mask(PRIVATE).unwrap_or_default();
        let closed = mask(CLOSED).unwrap_or_default() | private;
        Self { private, closed }
    }

    /// Sets the properties of a version.
    pub(super) fn write(self, key: &Key, file: &mut FileValue) {
        for (name, bits) in [
            (PRIVATE, self.private),
            (CLOSED, self.closed & !self.private),
        ] {
            let properties = &mut file.properties;
            properties.retain(|it| it.namespace != NAMESPACE || it.name != name);
            properties.extend((bits != 0).then(|| FileProperty {
                namespace: NAMESPACE.into(),
                name: name.into(),
                value: format!("{bits}{}", directory_tag(key)),
            }));
        }
    }

    pub(super) const fn with(self, other: Self) -> Self {
        Self {
            private: self.private | other.private,
            closed: self.closed | other.closed,
        }
    }

    /// Returns the parts that have a smaller audience than this one.
    pub(super) const fn beyond(self, usual: FileAudience) -> Self {
        match usual {
            FileAudience::All => self,
            FileAudience::Group => Self {
                closed: self.private,
                ..self
            },
            FileAudience::Owner => Self::NONE,
        }
    }

    /// Opens each directory above a name as far as a file of the mesh below it says so.
    pub(super) fn unless_open_in(mut self, state: &FolderState, name: &FolderPath) -> Self {
        for (bit, directory) in parts(name).skip(1) {
            let Some((other, _)) = below(&state.mesh, Some(&directory)).next() else {
                continue;
            };
            let theirs = parts(other).find(|(_, part)| *part == directory);
            let audience = state
                .private_parts(other)
                .audience(theirs.map_or(0, |it| it.0));
            self.private &= !(bit * u64::from(audience != FileAudience::Owner));
            self.closed &= !(bit * u64::from(audience == FileAudience::All));
        }
        self
    }

    /// Returns the audience of the file itself. A closed directory above the synced folder counts
    /// for the file.
    pub(super) fn of_file(self, path: &FolderPath) -> FileAudience {
        let directories: u64 = parts(path).skip(1).map(|(bit, _)| bit).sum();
        self.audience(!directories)
    }

    /// Creates the directories above a path if any of them is closed, and sets their modes.
    pub(super) fn protect_directories(self, folder: &Beneath, path: &FolderPath) -> io::Result<()> {
        for (bit, directory) in parts(path)
            .skip(1)
            .filter(|(bit, _)| self.closed & bit != 0)
        {
            folder.create_parents(path)?;
            folder.restrict(&directory, self.audience(bit))?;
        }
        Ok(())
    }

    /// Returns the smallest audience of the parts with these bits.
    const fn audience(self, bits: u64) -> FileAudience {
        if self.private & bits != 0 {
            FileAudience::Owner
        } else if self.closed & bits != 0 {
            FileAudience::Group
        } else {
            FileAudience::All
        }
    }
}

/// Closes the nearest `depth` directories above the new place of a file as far as those above its
/// old place.
pub(super) fn close_like(
    folder: &Beneath,
    (old, new): (&FolderPath, &FolderPath),
    depth: usize,
) -> io::Result<()> {
    for ((_, old), (_, new)) in parts(old).zip(parts(new)).skip(1).take(depth) {
        if let Some(entry) = folder.entry(&old)? {
            folder.restrict(&new, entry.audience)?;
        }
    }
    Ok(())
}

/// Returns a path and the directories above it, each with its bit.
fn parts(path: &FolderPath) -> impl Iterator<Item = (u64, FolderPath)> + use<> {
    (0..u64::BITS)
        .map(|at| 1 << at)
        .zip(successors(Some(path.clone()), FolderPath::parent))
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
