//! A node as a service of its user.
//!
//! Each system adds the methods `definition`, `is_installed`, `install`, `stop`, `remove`, `detach`
//! and `supervise`.

use std::io;
use std::path::{Path, PathBuf};

/// The service for a data folder.
#[derive(Debug)]
pub struct UserService {
    pub name: String,
    /// The full path of `meshwork`.
    pub program: PathBuf,
    /// The full path of the data folder.
    pub folder: PathBuf,
    /// The option of `meshwork up` that names the key of an encrypted folder, and its value.
    pub key: Option<(&'static str, PathBuf)>,
}

/// Returns a path as text for the definition of a service.
pub(super) fn plain_text(path: &Path) -> io::Result<&str> {
    let text = path.to_str().filter(|it| !it.contains(char::is_control));
    text.ok_or_else(|| {
        io::Error::other(format!(
            "a service cannot have the argument {}; use plain letters and digits",
            path.display()
        ))
    })
}
