//! The list of the folders that a node keeps in sync.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use meshwork_base::platform::explained;
use meshwork_folder::{FolderPath, Subfolders};
use meshwork_store::encryption::DataFiles;
use serde::{Deserialize, Serialize};

use super::control;
use super::problem::FolderFailure;

/// A folder in the list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ListedFolder {
    /// The files in the mesh, such as `photos/album/`.
    pub(super) target: String,
    /// Whether new files from the mesh become placeholders.
    #[serde(default)]
    pub(super) on_demand: bool,
    #[serde(default)]
    pub(super) quota_bytes: Option<u64>,
    /// The [chosen subfolders](Subfolders).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) only: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) without: Vec<String>,
    #[serde(default)]
    pub(super) paused: bool,
    /// The hashes of the contents that the pause has interrupted on their way to other members.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) withheld: BTreeSet<String>,
}

impl ListedFolder {
    /// Parses the chosen subfolders, which a user may have typed with `./` or a final slash.
    pub(super) fn subfolders(&self) -> Result<Subfolders, FolderFailure> {
        let parse = |text: &String| {
            let path = text.trim_start_matches("./").trim_end_matches('/');
            FolderPath::new(path.as_bytes())
                .map_err(|_invalid| FolderFailure::NoSubfolder(text.clone()))
        };
        // `.` chooses only the files at the top. The hidden folder stands for it, since it is never synced.
        let parse_only = |text: &String| match text.trim_end_matches('/') {
            "." => Ok(control::staging()),
            _ => parse(text),
        };
        Ok(Subfolders {
            only: self.only.iter().map(parse_only).collect::<Result<_, _>>()?,
            without: self.without.iter().map(parse).collect::<Result<_, _>>()?,
        })
    }
}

/// The folders by path.
pub(super) type FolderList = BTreeMap<PathBuf, ListedFolder>;

/// Reads the list of a data folder.
pub(super) fn read(data_folder: &DataFiles) -> io::Result<FolderList> {
    let file = data_folder.file(NAME);
    let path = file.path();
    match file.read() {
        Ok(text) => serde_json::from_slice(&text).map_err(|error| {
            let message = format!("{} is damaged: {error}", path.display());
            io::Error::new(io::ErrorKind::InvalidData, message)
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(FolderList::new()),
        Err(error) => Err(explained(path, error)),
    }
}

pub(super) fn write(data_folder: &DataFiles, list: &FolderList) -> io::Result<()> {
    data_folder
        .file(NAME)
        .write(&serde_json::to_vec_pretty(list)?)
}

const NAME: &str = "folders.json";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_survives_a_restart() {
        let root = tempfile::tempdir().unwrap();
        let data = DataFiles::of(root.path()).unwrap();
        assert_eq!(read(&data).unwrap(), FolderList::new());
        let folder = ListedFolder {
            target: "photos/".into(),
            on_demand: true,
            quota_bytes: Some(20),
            without: vec!["videos".into()],
            ..ListedFolder::default()
        };
        let list = FolderList::from([(PathBuf::from("/album \"1\""), folder)]);
        write(&data, &list).unwrap();
        assert_eq!(read(&data).unwrap(), list);
        std::fs::write(data.file(NAME).path(), "{").unwrap();
        let error = read(&data).unwrap_err();
        assert!(error.to_string().contains("folders.json"), "{error}");
    }
}
