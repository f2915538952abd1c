//! Access control lists and groups of synced files.

use std::fs::File;
use std::io;

use rustix::fs::Mode;

use crate::platform::unix::permissions::{attribute_names, copy_attribute};

/// The attributes with the list of a local disk, and with that of NFS.
const POSIX_LIST: &[u8] = b"system.posix_acl_access";
const NFS_LIST: &[u8] = b"system.nfs4_acl";

/// Gives a file the list of another one. Returns `false` if this user may not do so.
pub(crate) fn copy_access_list(old: &File, new: &File) -> io::Result<bool> {
    let is_list = |name: &Vec<u8>| name == POSIX_LIST || name == NFS_LIST;
    if let Some(name) = attribute_names(old)?.into_iter().find(is_list) {
        return copy_attribute(old, new, &name);
    }

    // The new file may have inherited a list that the user has taken from the old one.
    if attribute_names(new)?.iter().any(|name| name == POSIX_LIST) {
        rustix::fs::fremovexattr(new, POSIX_LIST)?;
    }
    Ok(true)
}

/// Whether the new files in a directory with this mode get its group.
pub(crate) const fn passes_group_on(directory: Mode) -> bool {
    directory.contains(Mode::SGID)
}
