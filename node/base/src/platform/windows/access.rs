//! Private files, by access control lists.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::windows::fs::OpenOptionsExt;
use std::path::Path;

use windows_permissions::constants::SeObjectType::SE_FILE_OBJECT;
use windows_permissions::constants::{AceType, SecurityInformation};
use windows_permissions::{LocalBox, SecurityDescriptor, utilities, wrappers};
use winsafe::co::FILE_SHARE;

use super::files::{UNSUPPORTED, is_one_of, retry_held};

/// The groups Everyone, Authenticated Users, Interactive and Users.
const ALL_USERS: [&str; 4] = ["S-1-1-0", "S-1-5-11", "S-1-5-4", "S-1-5-32-545"];
/// `FILE_READ_DATA`, `GENERIC_ALL` and `GENERIC_READ`.
const READING: u32 = 0x9000_0001;

/// Creates or truncates a file that only its owner may read. Close it before it is renamed.
pub fn create_private(path: &Path) -> io::Result<File> {
    let file = open_unshared(OpenOptions::new().create(true).truncate(true), path)?;
    protect(path, "").map(|()| file)
}

/// Creates a new file, which is private if the Unix mode says so and the disk allows it.
pub fn create_with_mode(path: &Path, mode: u32) -> io::Result<File> {
    match mode & 0o077 {
        0 => {
            let file = open_unshared(OpenOptions::new().create_new(true), path)?;
            protect_if_allowed(path, "").map(|()| file)
        }
        _ => File::create_new(path),
    }
}

fn open_unshared(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    // No reader can open the file before it has its list.
    retry_held(|| {
        options
            .write(true)
            .share_mode(FILE_SHARE::DELETE.raw())
            .open(path)
    })
}

pub(crate) fn create_private_folders(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    protect_if_allowed(folder, "OICI")
}

/// Closes an existing file or folder to other users, if this user owns `sample`. The system passes
/// the list of a folder on to its present entries.
pub fn close_to_others(path: &Path, sample: &Path) -> io::Result<()> {
    let read = |path: &Path| {
        wrappers::GetNamedSecurityInfo(
            &fs::canonicalize(path)?,
            SE_FILE_OBJECT,
            SecurityInformation::Dacl,
        )
    };
    if !has_reader(&*read(path)?, &ALL_USERS)? {
        return Ok(());
    }
    // The files of an elevated process belong to the administrators, but a private list names its user.
    let user = utilities::current_process_sid()?;
    let is_own = has_reader(&*read(sample)?, &[&user.to_string()])?;
    match is_own {
        true => protect(path, if path.is_dir() { "OICI" } else { "" }),
        false => Ok(()),
    }
}

/// Most network shares let no user change permissions.
fn protect_if_allowed(path: &Path, inheritance: &str) -> io::Result<()> {
    match protect(path, inheritance) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            tracing::warn!(path = %path.display(), "the permissions of the share apply");
            Ok(())
        }
        set => set,
    }
}

/// Limits a file to this user, the system and administrators. `inheritance` has flags of SDDL.
fn protect(path: &Path, inheritance: &str) -> io::Result<()> {
    let user = utilities::current_process_sid()?.to_string();
    let entries = [&user, "SY", "BA"].map(|it| format!("(A;{inheritance};FA;;;{it})"));
    let list: LocalBox<SecurityDescriptor> = format!("D:P{}", entries.concat()).parse()?;
    set_list(&fs::canonicalize(path)?, &list)
}

/// Sets the list of a file. Unless the list is protected, the system replaces its inherited entries
/// by those of the present directory.
fn set_list(path: &Path, list: &SecurityDescriptor) -> io::Result<()> {
    let Some(text) = text_of(list)? else {
        return Ok(());
    };
    let parts = SecurityInformation::Dacl
        | match text.starts_with("D:P") {
            true => SecurityInformation::ProtectedDacl,
            false => SecurityInformation::UnprotectedDacl,
        };
    match wrappers::SetNamedSecurityInfo(path, SE_FILE_OBJECT, parts, None, None, list.dacl(), None)
    {
        Err(error) if is_one_of(&error, UNSUPPORTED) => Ok(()),
        set => set,
    }
}

/// Returns a list in SDDL, or `None` if the file has no list, as on FAT. `dacl` would panic then.
fn text_of(list: &SecurityDescriptor) -> io::Result<Option<String>> {
    let text = wrappers::ConvertSecurityDescriptorToStringSecurityDescriptor(
        list,
        SecurityInformation::Dacl,
    )?;
    Ok(text
        .into_string()
        .ok()
        .filter(|it| it.starts_with("D:") && !it.contains("NO_ACCESS_CONTROL")))
}

/// Gives a file the list of another file, or its own list anew after a move.
#[cfg(feature = "folders")]
pub(super) fn copy_list(from: &Path, to: &Path) -> io::Result<()> {
    match wrappers::GetNamedSecurityInfo(from, SE_FILE_OBJECT, SecurityInformation::Dacl) {
        Err(error) if is_one_of(&error, UNSUPPORTED) => Ok(()),
        list => set_list(to, &*list?),
    }
}

/// Gives a synced entry the list of a key, unless it has a closed list of its own. Setting the list
/// of a directory visits all entries below it.
#[cfg(feature = "folders")]
pub(super) fn restrict(path: &Path, inheritance: &str) -> io::Result<()> {
    let list = match wrappers::GetNamedSecurityInfo(path, SE_FILE_OBJECT, SecurityInformation::Dacl)
    {
        Err(error) if is_one_of(&error, UNSUPPORTED) => return Ok(()),
        list => list?,
    };
    let is_own = text_of(&list)?.is_some_and(|it| it.starts_with("D:P"));
    if is_own && !has_reader(&list, &ALL_USERS)? {
        return Ok(());
    }
    protect_if_allowed(path, inheritance)
}

/// Returns the equivalent Unix mode if all users may read a file.
pub fn exposed_mode(file: &File) -> io::Result<Option<u32>> {
    let found = match wrappers::GetSecurityInfo(file, SE_FILE_OBJECT, SecurityInformation::Dacl) {
        Err(error) if is_one_of(&error, UNSUPPORTED) => return Ok(None),
        found => found?,
    };
    Ok(has_reader(&found, &ALL_USERS)?.then_some(0o644))
}

/// Returns `true`, because [`exposed_mode`] reports nothing on a disk without access lists.
pub const fn has_own_mode(_: &File) -> bool {
    true
}

/// Whether a list lets any of these users or groups read.
fn has_reader(found: &SecurityDescriptor, readers: &[&str]) -> io::Result<bool> {
    Ok(text_of(found)?.is_none()
        || found.dacl().is_none_or(|list| {
            (0..list.len())
                .filter_map(|at| list.get_ace(at))
                .any(|entry| {
                    entry.ace_type() == AceType::ACCESS_ALLOWED_ACE_TYPE
                        && entry.mask().bits() & READING != 0
                        && entry
                            .sid()
                            .is_some_and(|it| readers.contains(&&*it.to_string()))
                })
        }))
}

/// Returns the command that makes a file private.
pub fn how_to_protect(path: &Path) -> String {
    let (path, groups) = (path.display(), ALL_USERS.join(" *"));
    let user = winsafe::GetUserName().unwrap_or_default();
    format!("icacls \"{path}\" /inheritance:r /grant:r \"{user}:F\" /remove:g *{groups}")
}

pub(crate) fn explain_denial(path: &Path) -> String {
    let path = path.display();
    format!(
        "permission denied: {path} is read-only, in use, or not yours: `icacls \"{path}\"` lists its permissions"
    )
}

/// Returns `None`, because the folder's list decides the access to its new files.
pub const fn owner_warning(_sample: &Path) -> Option<String> {
    None
}

/// Returns `false`, because files have no executable bit.
pub const fn is_executable(_: &Metadata) -> bool {
    false
}

/// Does nothing, because files have no executable bit.
pub const fn make_executable(_: &File) -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_file_does_not_inherit_the_readers_of_its_folder() {
        let folder = tempfile::tempdir().unwrap();
        let list: LocalBox<SecurityDescriptor> = "D:P(A;OICI;FA;;;WD)".parse().unwrap();
        set_list(folder.path(), &list).unwrap();
        let exposed = |name: &str, mode| {
            let path = folder.path().join(name);
            create_with_mode(&path, mode).unwrap();
            exposed_mode(&File::open(path).unwrap()).unwrap()
        };
        assert_eq!(exposed("plain", 0o666), Some(0o644));
        assert_eq!(exposed("key", 0o600), None);
    }
}
