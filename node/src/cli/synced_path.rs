//! Finds the synced folder and the file that a typed path names.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use meshwork::internals::doors::answers::folders::{FolderStatus, SyncedFolderList};
use meshwork::internals::platform;
use meshwork_folder::{FolderPath, placeholder_of};

use super::client::NodeClient;
use super::exit::{Exit, Failure};

/// A path in a synced folder.
#[derive(Debug)]
pub(super) struct SyncedPath {
    pub(super) folder: FolderStatus,
    /// The rest of the path, with slashes. It is empty for the folder itself.
    pub(super) name: String,
}

/// Finds the synced folder that contains a path.
pub(super) fn locate(door: &NodeClient, path: &Path) -> Result<SyncedPath, Failure> {
    let SyncedFolderList { folders } = door.get("folders")?;
    locate_among(&folders, path)
}

pub(super) fn locate_among(folders: &[FolderStatus], path: &Path) -> Result<SyncedPath, Failure> {
    // A link within a folder is a file of its own. Any other link leads to a folder, or into one.
    let path = absolute(path)?;
    let itself = path.parent().zip(path.file_name());
    let itself = itself.map(|(parent, name)| resolved(parent).join(name));
    let path = resolved(&path);
    let found = itself.iter().chain([&path]).find_map(|path| {
        let mut rests = folders.iter().map(|it| (it, path.strip_prefix(&it.folder)));
        rests.find_map(|(folder, rest)| Some((folder.clone(), rest.ok()?)))
    });
    let Some((folder, rest)) = found else {
        let message = format!("{} is in no synced folder", path.display());
        return Err(Failure::new(Exit::NotFound, message).hint("see `meshwork folder ls`"));
    };

    let name = text(rest)?.replace(std::path::MAIN_SEPARATOR, "/");
    Ok(SyncedPath { folder, name })
}

/// Whether a file exists, or its placeholder. The node may have rights that this user lacks, so an
/// unreadable file counts as present.
pub(super) fn is_shown(file: &Path) -> bool {
    let exists = |path: &Path| path.is_symlink() || path.try_exists().unwrap_or(true);
    let name = file.file_name().map(OsStr::as_encoded_bytes);
    let name = name.and_then(|name| FolderPath::new(name).ok());
    exists(file)
        || name.is_some_and(|name| {
            let placeholder = placeholder_of(&name);
            platform::local_path(&placeholder).is_some_and(|it| exists(&file.with_file_name(it)))
        })
}

/// Returns the full path, as the user has typed it.
pub(super) fn absolute(path: &Path) -> Result<PathBuf, Failure> {
    Ok(std::path::absolute(path)?)
}

/// Returns a path without links. Its last parts may not exist.
pub(super) fn resolved(path: &Path) -> PathBuf {
    for above in path.ancestors() {
        if let (Ok(above_resolved), Ok(rest)) =
            (platform::real_path(above), path.strip_prefix(above))
        {
            return match rest.as_os_str().is_empty() {
                true => above_resolved,
                false => above_resolved.join(rest),
            };
        }
    }
    path.to_path_buf()
}

pub(super) fn text(path: &Path) -> Result<&str, Failure> {
    path.to_str().ok_or_else(|| {
        let message = format!("the name {} is not UTF-8", path.display());
        Failure::new(Exit::Refused, message).hint("name the folder that contains it")
    })
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_above_a_missing_file_are_resolved() {
        let root = tempfile::tempdir().unwrap();
        let real = root.path().canonicalize().unwrap().join("real");
        std::fs::create_dir(&real).unwrap();
        let link = root.path().join("link");
        std::os::unix::fs::symlink(&real, &link).unwrap();
        assert_eq!(resolved(&link.join("a/b")), real.join("a/b"));
        assert_eq!(resolved(&link), real);
    }
}
