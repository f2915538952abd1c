//! Explains "permission denied" errors: which file was refused, which user owns it, and which
//! command solves the problem.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::Path;

/// Adds an explanation to an error about the file or folder `path` if permission was denied: its
/// owner, and a command that solves the problem.
///
/// Other errors are returned unchanged.
#[must_use]
pub fn explained(path: &Path, error: io::Error) -> io::Error {
    // An error that was explained already has a text, and no error number of the system.
    if error.kind() != io::ErrorKind::PermissionDenied || error.raw_os_error().is_none() {
        return error;
    }
    io::Error::new(error.kind(), super::system::explain_denial(path))
}

/// Finds the first file or folder under `folder` that this process may not use, and returns the
/// explained error. This is for engines that only report that something was denied.
pub fn within(folder: &Path) -> Option<io::Error> {
    let mut folders = vec![folder.to_path_buf()];
    let mut looked_at: usize = 0;
    while let Some(folder) = folders.pop() {
        let entries = match fs::read_dir(&folder) {
            Ok(entries) => entries,
            Err(error) => return denied(&folder, error),
        };
        for entry in entries.flatten() {
            looked_at += 1;
            if looked_at > FILES_MAX {
                return None;
            }
            let path = entry.path();
            if path.is_dir() {
                folders.push(path);
            } else if let Err(error) = OpenOptions::new().read(true).write(true).open(&path) {
                return denied(&path, error);
            }
        }
    }
    None
}

fn denied(path: &Path, error: io::Error) -> Option<io::Error> {
    let denied = error.kind() == io::ErrorKind::PermissionDenied;
    denied.then(|| explained(path, error))
}

/// Maximum number of files that are checked.
const FILES_MAX: usize = 10_000;

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn other_errors_stay_as_they_are() {
        let error = explained(Path::new("x"), io::Error::from_raw_os_error(2));
        assert_eq!(error.raw_os_error(), Some(2));
    }

    #[test]
    fn whose_it_is_and_what_to_do_is_said_once() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("lock");
        fs::write(&file, "").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o040)).unwrap();
        let denied = io::Error::from_raw_os_error(13);
        let once = explained(&file, denied);
        assert_eq!(once.kind(), io::ErrorKind::PermissionDenied);
        let text = once.to_string();
        assert!(text.contains(&file.display().to_string()), "{text}");
        assert!(text.contains("root") || text.contains("chmod"), "{text}");
        assert_eq!(explained(folder.path(), once).to_string(), text);
    }
}
