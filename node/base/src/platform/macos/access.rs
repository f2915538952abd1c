//! Access control lists and groups of synced files.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use exacl::{AclOption, getfacl, setfacl};
use rustix::fs::Mode;

/// Gives a file the list of another one. Returns `false` if this user may not do so.
pub(crate) fn copy_access_list(old: &File, new: &File) -> io::Result<bool> {
    let (old, new) = (path_of(old)?, path_of(new)?);
    let list = match getfacl(&old, AclOption::SYMLINK_ACL) {
        // A disk without lists reports this in several ways, and then does so for both files.
        Err(_) if getfacl(&new, AclOption::SYMLINK_ACL).is_err() => return Ok(true),
        list => list?,
    };
    if list == getfacl(&new, AclOption::SYMLINK_ACL)? {
        return Ok(true);
    }

    match setfacl(&[new], &list, AclOption::SYMLINK_ACL) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(false),
        set => set.map(|()| true),
    }
}

/// Returns `true`, because a new file always gets the group of its directory.
pub(crate) const fn passes_group_on(_: Mode) -> bool {
    true
}

fn path_of(file: &File) -> io::Result<PathBuf> {
    Ok(OsStr::from_bytes(rustix::fs::getpath(file)?.as_bytes()).into())
}
