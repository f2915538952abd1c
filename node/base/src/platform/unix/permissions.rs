//! The owner, the group, the mode and the attributes of synced files.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};

use rustix::fs::{Mode, XattrFlags};
use rustix::io::Errno;

use super::directory::OpenDirectory;
use super::files::lacks_support;
use crate::platform::beneath::{FileAudience, FileUse};
use crate::platform::system::{copy_access_list, passes_group_on};

/// Whether only a disk that stores modes can close a file to other users.
pub const NEEDS_MODES_TO_RESTRICT: bool = true;

/// The permissions of all users except the owner.
pub(super) const SHARED: Mode = Mode::RWXG.union(Mode::RWXO);

/// The beginnings of the attributes that do not pass to a new version as they are: access control
/// lists, privileges of a program, and data that describes the old content.
const NOT_COPIED: [&str; 5] = [
    "system.",
    "security.capability",
    "security.evm",
    "security.ima",
    "com.apple.decmpfs",
];

impl OpenDirectory {
    /// Copies everything that decides the access to a file, and its extended attributes. The right
    /// to run the file as its owner is not copied.
    pub(crate) fn copy_permissions(&self, from: &[u8], target: &Self, to: &[u8]) -> io::Result<()> {
        let old = self.open_file(from, FileUse::Read)?;
        let new = target.open_file(to, FileUse::Read)?;
        let mut mode = mode_of(&old)? & (Mode::RWXU | SHARED);

        // Attributes need the right to write, which the list and the mode may take away.
        copy_attributes(&old, &new)?;
        if !copy_owners(&old, &new)? || !copy_access_list(&old, &new)? {
            // The bits of the group would apply to other users than before.
            let common = mode & Mode::RWXO & Mode::from_raw_mode(mode.as_raw_mode() >> 3);
            mode = (mode - SHARED) | common | Mode::from_raw_mode(common.as_raw_mode() << 3);
        }
        set_mode(&new, mode)
    }

    /// Gives a file the group of this directory, if the files that are created here get it.
    pub(crate) fn pass_group_on(&self, file: &File) -> io::Result<()> {
        let group = self.0.metadata()?.gid();
        if passes_group_on(mode_of(&self.0)?) && !set_owners(file, None, group)? {
            set_mode(file, mode_of(file)? - Mode::RWXG)?;
        }
        Ok(())
    }

    pub(crate) fn restrict(&self, name: &[u8], audience: FileAudience) -> io::Result<()> {
        let file = self.open_file(name, FileUse::Read)?;
        let taken = match audience {
            FileAudience::Owner => SHARED,
            FileAudience::Group => Mode::RWXO,
            FileAudience::All => Mode::empty(),
        };
        set_mode(&file, mode_of(&file)? - taken)
    }
}

pub(super) fn audience_of(mode: Mode) -> FileAudience {
    if mode.intersects(Mode::RWXO) {
        FileAudience::All
    } else if mode.intersects(Mode::RWXG) {
        FileAudience::Group
    } else {
        FileAudience::Owner
    }
}

fn mode_of(file: &File) -> io::Result<Mode> {
    Ok(Mode::from_raw_mode(rustix::fs::fstat(file)?.st_mode))
}

/// Sets a mode only if it differs, because each change makes the next scan read the file.
fn set_mode(file: &File, mode: Mode) -> io::Result<()> {
    if mode_of(file)? == mode {
        return Ok(());
    }
    Ok(rustix::fs::fchmod(file, mode)?)
}

/// Returns whether the new file has the group of the old one. Only root can also copy the owner.
fn copy_owners(old: &File, new: &File) -> io::Result<bool> {
    let old = old.metadata()?;
    Ok(set_owners(new, Some(old.uid()), old.gid())? || set_owners(new, None, old.gid())?)
}

/// Returns `false` if this user or this disk cannot give a file to these owners.
fn set_owners(file: &File, user: Option<u32>, group: u32) -> io::Result<bool> {
    let found = file.metadata()?;
    if found.gid() == group && user.is_none_or(|user| user == found.uid()) {
        return Ok(true);
    }
    match fchown(file, user, Some(group)) {
        Err(error) if Errno::from_io_error(&error).is_some_and(is_refusal) => Ok(false),
        set => set.map(|()| true),
    }
}

fn copy_attributes(old: &File, new: &File) -> io::Result<()> {
    for name in attribute_names(old)? {
        if !NOT_COPIED.iter().any(|it| name.starts_with(it.as_bytes())) {
            copy_attribute(old, new, &name)?;
        }
    }
    Ok(())
}

/// Returns the names of the extended attributes of a file.
pub(crate) fn attribute_names(file: &File) -> io::Result<Vec<Vec<u8>>> {
    let mut list = match rustix::fs::flistxattr_query(file) {
        Ok(0) => return Ok(Vec::new()),
        Err(error) if lacks_support(error) => return Ok(Vec::new()),
        length => vec![0; length?],
    };
    let length = rustix::fs::flistxattr(file, list.as_mut_slice())?;
    list.truncate(length);

    let names = list.split(|byte| *byte == 0).filter(|it| !it.is_empty());
    Ok(names.map(<[u8]>::to_vec).collect())
}

/// Returns `false` if the system reserves the attribute for itself or for root.
pub(crate) fn copy_attribute(old: &File, new: &File, name: &[u8]) -> io::Result<bool> {
    let copied = rustix::fs::fgetxattr_query(old, name).and_then(|length| {
        let mut value = vec![0; length];
        let length = rustix::fs::fgetxattr(old, name, value.as_mut_slice())?;
        value.truncate(length);
        rustix::fs::fsetxattr(new, name, &value, XattrFlags::empty())
    });
    match copied {
        Err(error) if is_refusal(error) => Ok(false),
        copied => Ok(copied.map(|()| true)?),
    }
}

fn is_refusal(error: Errno) -> bool {
    matches!(error, Errno::PERM | Errno::ACCESS) || lacks_support(error)
}
