//! The unfinished output files of this program, which a signal removes.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::exit;
use std::sync::Once;
use std::thread;
use std::time::Duration;

use meshwork_base::locked::Locked;

use super::exit::INTERRUPTED;
use super::signals::Signals;

static PATHS: Locked<BTreeSet<PathBuf>> = Locked::new(BTreeSet::new());
static LISTENS: Once = Once::new();

/// The name of a file or folder that has no content of value yet. If a signal ends the program
/// while this value exists, it is removed.
#[derive(Debug)]
pub(super) struct UnfinishedFile(PathBuf);

impl UnfinishedFile {
    pub(super) fn new(path: &Path) -> Self {
        LISTENS.call_once(|| {
            // Without this thread, a signal ends the program at once, and the file stays.
            if let Err(failure) = Signals::each(Signals::listen_to_hangups, end) {
                tracing::debug!(problem = failure.message, "signals are not listened to");
            }
        });
        change(|paths| paths.insert(path.to_path_buf()));
        Self(path.to_path_buf())
    }
}

impl Drop for UnfinishedFile {
    fn drop(&mut self) {
        change(|paths| paths.remove(&self.0));
    }
}

fn change(change: impl FnOnce(&mut BTreeSet<PathBuf>) -> bool) {
    let mut paths = PATHS.lock();
    change(&mut paths);
}

fn remove(path: &Path) -> std::io::Result<()> {
    if !path.is_dir() {
        return fs::remove_file(path);
    }
    // Other threads may still add files, or create the folder again.
    let mut removed = Ok(());
    for _ in (0..100).take_while(|_| path.exists()) {
        removed = fs::remove_dir_all(path);
        if removed.is_ok() {
            // Meanwhile, a thread that uses the folder either fails or creates it again.
            thread::sleep(Duration::from_millis(100));
        }
    }
    removed
}

fn end() -> bool {
    let paths = PATHS.lock();
    for path in &*paths {
        if let Err(error) = remove(path) {
            tracing::debug!(path = %path.display(), %error, "an unfinished file was not removed");
        }
    }
    exit(INTERRUPTED)
}
