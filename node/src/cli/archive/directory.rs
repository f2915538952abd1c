//! An archive in a directory.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use meshwork::internals::{ms_of, platform};

use super::storage::{FOLDERS, LOCKS, ListedObject, ObjectStorage};
use crate::cli::exit::{Exit, Failure};

pub(super) struct DirectoryStorage(pub(super) PathBuf);

impl DirectoryStorage {
    fn at<T>(
        &self,
        path: &str,
        verb: &str,
        work: impl FnOnce(&Path) -> io::Result<T>,
    ) -> Result<T, Failure> {
        let path = self.0.join(path);
        work(&path).map_err(|error| {
            let is_full = matches!(
                error.kind(),
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
            );
            let exit = if is_full { Exit::Refused } else { Exit::Failed };
            Failure::new(
                exit,
                format!("{} cannot be {verb}: {error}", path.display()),
            )
        })
    }
}

impl ObjectStorage for DirectoryStorage {
    fn create(&self) -> Result<(), Failure> {
        self.at("", "created", |root| {
            // A missing parent may be a disk that is not mounted.
            std::path::absolute(root)?
                .parent()
                .map(fs::metadata)
                .transpose()?;
            platform::create_private_folder(root)?;
            FOLDERS
                .iter()
                .try_for_each(|folder| platform::create_private_folder(&root.join(folder)))
        })
    }

    fn put(&self, path: &str, bytes: &[u8]) -> Result<(), Failure> {
        self.at(path, "written", |path| {
            // The temporary file of a killed writer is removed like its lock.
            let mut file = tempfile::NamedTempFile::with_prefix_in("part", self.0.join(LOCKS))?;
            file.as_file_mut().write_all(bytes)?;
            platform::flush_file(file.as_file())?;
            file.into_temp_path().persist(path)?;
            path.parent().map_or(Ok(()), platform::sync_folder)
        })
    }

    fn get(&self, path: &str) -> Result<Option<Vec<u8>>, Failure> {
        self.at(path, "read", |path| if_present(fs::read(path)))
    }

    fn has(&self, path: &str) -> Result<bool, Failure> {
        self.at(path, "read", Path::try_exists)
    }

    fn list(&self, folder: &str) -> Result<Vec<ListedObject>, Failure> {
        self.at(folder, "listed", |folder| {
            let mut listed = Vec::new();
            for entry in if_present(fs::read_dir(folder))?.into_iter().flatten() {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                // File managers and file servers leave hidden files and folders behind.
                if let Some(found) = if_present(entry.metadata())?
                    && found.is_file()
                    && !name.starts_with('.')
                {
                    let written_ms = ms_of(found.modified()?).try_into().unwrap_or(0);
                    listed.push(ListedObject { name, written_ms });
                }
            }
            Ok(listed)
        })
    }

    fn delete(&self, path: &str) -> Result<(), Failure> {
        self.at(path, "deleted", |path| {
            match if_present(fs::remove_file(path))? {
                Some(()) => path.parent().map_or(Ok(()), platform::sync_folder),
                None => Ok(()),
            }
        })
    }
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
