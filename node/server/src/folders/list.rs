//! The list of the folders that a node keeps in sync.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use meshwork_base::platform::{explained, write_atomically};
use serde::{Deserialize, Serialize};

/// A folder in the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ListedFolder {
    /// The files in the mesh, such as `photos/album/`.
    pub(super) target: String,
    /// Whether new files from the mesh become placeholders.
    #[serde(default)]
    pub(super) on_demand: bool,
    #[serde(default)]
    pub(super) quota_bytes: Option<u64>,
    #[serde(default)]
    pub(super) paused: bool,
}

/// The folders by path.
pub(super) type FolderList = BTreeMap<PathBuf, ListedFolder>;

/// Reads the list of a data folder.
pub(super) fn read(data_folder: &Path) -> io::Result<FolderList> {
    let path = path_in(data_folder);
    match std::fs::read(&path) {
        Ok(text) => serde_json::from_slice(&text).map_err(|error| {
            let message = format!("{} is damaged: {error}", path.display());
            io::Error::new(io::ErrorKind::InvalidData, message)
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(FolderList::new()),
        Err(error) => Err(explained(&path, error)),
    }
}

pub(super) fn write(data_folder: &Path, list: &FolderList) -> io::Result<()> {
    write_atomically(&path_in(data_folder), &serde_json::to_vec_pretty(list)?)
}

fn path_in(data_folder: &Path) -> PathBuf {
    data_folder.join("folders.json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_survives_a_restart() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(read(data.path()).unwrap(), FolderList::new());
        let folder = ListedFolder {
            target: "photos/".into(),
            on_demand: true,
            quota_bytes: Some(20),
            paused: false,
        };
        let list = FolderList::from([(PathBuf::from("/album \"1\""), folder)]);
        write(data.path(), &list).unwrap();
        assert_eq!(read(data.path()).unwrap(), list);
        std::fs::write(path_in(data.path()), "{").unwrap();
        let error = read(data.path()).unwrap_err();
        assert!(error.to_string().contains("folders.json"), "{error}");
    }
}
