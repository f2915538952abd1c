//! The hidden folder `.meshwork` in a synced folder: the marker, the records, the trash, and files
//! on their way.
//!
//! All of it lies on the disk of the folder. A folder that is restored from a backup thus has
//! records of the same time, and a disk that is not mounted has none. Without the marker, nothing
//! happens in the folder at all.

use std::fs::{File, TryLockError};
use std::io::{self, Read, Write};

use meshwork_base::platform::{Beneath, is_absent};
use meshwork_folder::{FolderAge, FolderPath};
use meshwork_node::internals::files::DELETED_PLACEHOLDERS;
use serde::{Deserialize, Serialize};

use super::problem::FolderFailure;
use meshwork_base::platform::flush_file;

/// The name of the hidden folder. It is never synced.
const CONTROL: &str = ".meshwork";

const MARKER: &str = ".meshwork/folder.json";
const LOCK: &str = ".meshwork/lock";
const RECORDS: &str = ".meshwork/records";
const CHOSEN: &str = ".meshwork/restored";
const NEW: &str = ".meshwork/new";
const TRASH: &str = ".meshwork/trash";
/// The longest marker that is read.
const MARKER_BYTES_MAX: u64 = 64 << 10;

/// The file that says where a folder belongs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SyncMarker {
    /// An explanation for people who find the file.
    note: String,
    /// The id of the mesh.
    pub(super) mesh: String,
    /// The files in the mesh, such as `photos/album/`.
    pub(super) target: String,
    /// The replica id of the store to which the records belong.
    pub(super) replica: String,
    #[serde(default)]
    pub(super) age: FolderAge,
    /// The time of the disk up to which all changes were examined, in nanoseconds since 1970.
    #[serde(default)]
    pub(super) checked_ns: Option<i64>,
}

const NOTE: &str = "This folder is in sync with a mesh. Without this file, Meshwork neither \
changes nor deletes anything here. Stop the sync with `meshwork folder stop`.";

const DAMAGED: &str = "the file .meshwork/folder.json is damaged, so nothing is synced. Other files may be \
spoilt, too: run `meshwork folder stop`, and sync a new, empty folder";

impl SyncMarker {
    pub(super) fn new(mesh: String, target: String, replica: String) -> Self {
        Self {
            note: NOTE.to_owned(),
            mesh,
            target,
            replica,
            age: FolderAge::Joining,
            checked_ns: None,
        }
    }

    /// Reads the marker, or returns `None` if the folder has none.
    pub(super) fn read(folder: &Beneath) -> io::Result<Option<Self>> {
        let file = match folder.open_file(&fixed(MARKER)) {
            Ok(file) => file,
            Err(error) if is_absent(&error) => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut text = Vec::new();
        file.take(MARKER_BYTES_MAX).read_to_end(&mut text)?;

        let damaged =
            |error| io::Error::new(io::ErrorKind::InvalidData, format!("{DAMAGED} ({error})"));
        serde_json::from_slice(&text).map(Some).map_err(damaged)
    }

    /// Writes the marker atomically.
    pub(super) fn write(&self, folder: &Beneath) -> io::Result<()> {
        let new = fixed(".meshwork/folder.new");
        folder.create_parents(&new)?;
        // The trash has files that other users of the machine may not have been able to read.
        folder.make_private(&fixed(CONTROL))?;
        let mut file = folder.create_anew(&new)?;
        file.write_all(&serde_json::to_vec_pretty(self)?)?;
        flush_file(&file)?;
        folder.replace_file(&new, &fixed(MARKER))
    }

    /// Removes the marker and the records. The files and the trash stay.
    pub(super) fn remove(folder: &Beneath) -> io::Result<()> {
        for path in [MARKER, RECORDS] {
            match folder.remove_file(&fixed(path)) {
                Err(error) if !is_absent(&error) => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Whether the marker is in its place. It is looked at before and after each scan.
    pub(super) fn is_there(folder: &Beneath) -> bool {
        folder.is_in_place()
            && folder
                .entry(&fixed(MARKER))
                .is_ok_and(|found| found.is_some())
    }
}

/// Locks the folder for this process. The lock ends when the file is closed.
pub(super) fn lock(folder: &Beneath) -> Result<File, FolderFailure> {
    let path = fixed(LOCK);
    folder.create_parents(&path)?;
    let file = match folder.create_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => folder.open_to_write(&path),
        created => created,
    }?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(FolderFailure::InUse),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

/// The path of the file with the records.
pub(super) fn records() -> FolderPath {
    fixed(RECORDS)
}

/// The path of the list of files that a user has restored from the trash.
pub(super) fn chosen() -> FolderPath {
    fixed(CHOSEN)
}

/// The path of a new file with the records, until it is complete.
pub(super) fn new_records() -> FolderPath {
    fixed(".meshwork/records.new")
}

/// The path of a file on its way into the folder.
pub(super) fn staged(number: u64) -> FolderPath {
    fixed(&format!("{NEW}/{number}"))
}

/// The path of a file with which the properties of the disk are found out.
pub(super) fn probe(name: &str) -> FolderPath {
    fixed(&format!("{NEW}/{name}"))
}

/// The name in the mesh that keeps the content of a placeholder after it has left the folder.
pub(super) fn kept_content(hash: &[u8; 32]) -> FolderPath {
    let hash = blake3::Hash::from(*hash);
    fixed(&format!("{DELETED_PLACEHOLDERS}{hash}"))
}

/// The folder for files on their way.
pub(super) fn staging() -> FolderPath {
    fixed(NEW)
}

/// The folder with the files that the sync has replaced or deleted.
pub(super) fn trash() -> FolderPath {
    fixed(TRASH)
}

/// The place of a file in the trash of a day. `number` tells several files of this day apart.
pub(super) fn trashed(day: &str, path: &FolderPath, number: usize) -> FolderPath {
    let day = match number {
        0 => format!("{TRASH}/{day}/"),
        number => format!("{TRASH}/{day}~{number}/"),
    };
    let place = [day.as_bytes(), path.as_bytes()].concat();
    FolderPath::new(&place).expect("both parts are paths")
}

/// Whether a path leads into the hidden folder of this or another synced folder.
pub(super) fn is_control(path: &FolderPath) -> bool {
    let mut parts = path.parts();
    parts.any(|part| part.eq_ignore_ascii_case(CONTROL.as_bytes()))
}

fn fixed(path: &str) -> FolderPath {
    FolderPath::new(path.as_bytes()).expect("the path has a name in each part")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_has_one_marker_and_one_user() {
        let root = tempfile::tempdir().unwrap();
        let folder = Beneath::open(root.path()).unwrap();
        assert!(!SyncMarker::is_there(&folder));
        assert_eq!(SyncMarker::read(&folder).unwrap(), None);
        for target in ["photos/", "films/"] {
            let marker = SyncMarker::new("mesh".into(), target.into(), "01".into());
            marker.write(&folder).unwrap();
            assert_eq!(SyncMarker::read(&folder).unwrap(), Some(marker));
        }
        assert!(SyncMarker::is_there(&folder));

        let held = lock(&folder).unwrap();
        assert!(matches!(lock(&folder), Err(FolderFailure::InUse)));
        drop(held);
        lock(&folder).unwrap();
        for _ in 0..2 {
            SyncMarker::remove(&folder).unwrap();
            assert!(!SyncMarker::is_there(&folder));
        }
    }

    #[test]
    fn the_hidden_folder_is_recognized_on_every_disk() {
        let path = |text: &str| FolderPath::new(text.as_bytes()).unwrap();
        assert!(is_control(&path(".meshwork/trash/a")) && is_control(&path("a/.Meshwork")));
        assert!(!is_control(&path("a.meshwork")) && !is_control(&path("a/meshwork")));
        let place = trashed("2026-12-23", &path("a/b.txt"), 1);
        assert_eq!(place, path(".meshwork/trash/2026-12-23~1/a/b.txt"));
    }
}
