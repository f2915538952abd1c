//! The steps that a plan consists of.

use crate::{AgreedFile, Content, DiskFile, FileForm, FolderPath, ShownVersion, VersionId};

/// A step that brings the folder and the mesh closer to each other.
///
/// Each step checks its assumptions before it changes anything, and does nothing if a user has
/// changed a file meanwhile. Steps of one plan have different [places](Step::places), so they can
/// be carried out in any order, and at the same time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Records that the folder and the mesh agree on a file, which stays as it is.
    Agree(AgreedFile),
    /// Records that a file is neither in the folder nor in the mesh.
    Forget(FolderPath),
    /// Reads a file to learn its content, which the node then has for other members.
    Read(DiskFile),
    /// Writes a file of the folder to the mesh.
    Send(NewVersion),
    /// Deletes the versions of a file that the user has deleted.
    Delete(AgreedFile),
    /// Puts a version from the mesh into the folder.
    Show(NewFile),
    /// Moves a file within the folder, without copying its content.
    Move(MovedFile),
    /// Gives a file the executable bit and the date in its new record.
    SetMode(AgreedFile),
    /// Takes a file out of the folder.
    Remove(DiskFile, Removal),
}

/// A file of the folder that is written to the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewVersion {
    /// The file. Its content is known.
    pub file: DiskFile,
    /// The content.
    pub content: Content,
    /// The name in the mesh.
    pub name: FolderPath,
    /// Whether the file is a program.
    pub executable: bool,
    /// The versions from which the file was made. The new one replaces exactly these, and others
    /// become its siblings.
    pub seen: Vec<VersionId>,
    /// The file that the user has renamed. Its versions are deleted after the new one is written.
    pub instead_of: Option<AgreedFile>,
}

/// A version from the mesh that comes into the folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewFile {
    /// The place in the folder.
    pub to: FolderPath,
    /// The name in the mesh.
    pub name: FolderPath,
    /// The version.
    pub version: ShownVersion,
    /// The form.
    pub form: FileForm,
    /// Whether the user has asked for the content, which is then fetched on any network.
    pub is_fetched: bool,
    /// The file that is in this place now, and that the new one replaces.
    pub over: Option<DiskFile>,
    /// The new place of the replaced file, if it is a further version that the folder still shows.
    /// Otherwise it goes to the trash.
    pub aside: Option<FolderPath>,
}

/// A file that moves within the folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MovedFile {
    /// The file in its present place.
    pub from: AgreedFile,
    /// The new place.
    pub to: FolderPath,
    /// The name in the mesh that the file has there.
    pub name: FolderPath,
    /// The version in the mesh that the file has there.
    pub versions: Vec<VersionId>,
}

/// The way in which a file leaves the folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// It goes to the trash.
    Trash,
    /// It is a placeholder, which has no content of its own.
    Placeholder,
    /// Its content is freed, because other members have it.
    Free,
}

impl Step {
    /// Returns the paths in the folder that the step touches.
    #[must_use]
    pub fn places(&self) -> Vec<&FolderPath> {
        match self {
            Self::Agree(file) | Self::Delete(file) | Self::SetMode(file) => vec![&file.path],
            Self::Forget(path) => vec![path],
            Self::Read(file) | Self::Remove(file, _) => vec![&file.path],
            Self::Send(new) => {
                let old = new.instead_of.iter().map(|old| &old.path);
                old.chain([&new.file.path]).collect()
            }
            Self::Show(new) => new.aside.iter().chain([&new.to]).collect(),
            Self::Move(moved) => vec![&moved.from.path, &moved.to],
        }
    }

    /// Returns the names in the mesh that the step touches.
    #[must_use]
    pub fn names(&self) -> Vec<&FolderPath> {
        match self {
            Self::Agree(file) | Self::Delete(file) | Self::SetMode(file) => vec![&file.name],
            Self::Forget(_) | Self::Read(_) | Self::Remove(..) => Vec::new(),
            Self::Send(new) => {
                let old = new.instead_of.iter().map(|old| &old.name);
                old.chain([&new.name]).collect()
            }
            Self::Show(new) => vec![&new.name],
            Self::Move(moved) => vec![&moved.from.name, &moved.name],
        }
    }

    /// Returns the number of bytes that the step may have to read or to fetch.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        match self {
            Self::Read(file) => file.facts.bytes,
            Self::Show(new) => match new.form {
                FileForm::Whole => new.version.content.bytes,
                FileForm::Placeholder => 0,
            },
            Self::Agree(_)
            | Self::Forget(_)
            | Self::Send(_)
            | Self::Delete(_)
            | Self::Move(_)
            | Self::SetMode(_)
            | Self::Remove(..) => 0,
        }
    }
}
