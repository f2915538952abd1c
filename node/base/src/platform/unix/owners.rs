//! Names the owner of a refused file, and the command that gives access to it.

use crate::platform::shell::shell_word;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub(crate) fn explain_denial(path: &Path) -> String {
    let me = rustix::process::geteuid().as_raw();
    // If the path does not exist or its metadata cannot be read, a folder above it denies the
    // access.
    let seen = path
        .ancestors()
        .filter(|path| !path.as_os_str().is_empty())
        .find_map(|path| Some((path, fs::metadata(path).ok()?)));
    let Some((barrier, metadata)) = seen else {
        return format!("permission denied: {}", path.display());
    };
    let (shown, owner) = (barrier.display(), metadata.uid());
    let mode = metadata.mode() & 0o7777;
    if me == 0 {
        return format!(
            "permission denied: {shown}, although this program runs as root: a security module or the network file system refuses it"
        );
    }
    if owner == me {
        return format!(
            "permission denied: {shown} is your own, with mode {mode:04o}: `chmod -R u+rwX {}` lets you use it",
            shell_word(&home_of(barrier))
        );
    }
    format!(
        "permission denied: {shown} belongs to {}, and this program runs as {}: \
         `sudo chown -R {me} {}` gives it to you, or run this as its owner",
        name(owner),
        name(me),
        shell_word(&home_of(barrier))
    )
}

/// Returns a warning if another user owns `sample`, a file of a data folder. That user will be
/// denied the files that this process creates.
pub fn owner_warning(sample: &Path) -> Option<String> {
    let me = rustix::process::geteuid().as_raw();
    let owner = fs::metadata(sample).ok()?.uid();
    (owner != me).then(|| {
        format!(
            "the data folder belongs to {}, but its new files will belong to {}: \
             run this as its owner, or run `sudo chown -R {owner} {}` afterwards",
            name(owner),
            name(me),
            shell_word(&home_of(sample))
        )
    })
}

/// Returns the data folder that contains the file, because usually the owner of the whole folder
/// has changed. A file outside of a data folder is returned itself.
fn home_of(path: &Path) -> PathBuf {
    let home = path
        .ancestors()
        .find(|folder| folder.join("format").exists() && folder.join("store").exists());
    home.unwrap_or(path).to_path_buf()
}

fn name(user: u32) -> String {
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let found = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let id = fields.nth(1)?.parse::<u32>().ok()?;
        (id == user).then_some(name)
    });
    found.map_or_else(
        || format!("user {user}"),
        |name| format!("{name} (user {user})"),
    )
}
