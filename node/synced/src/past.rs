//! The versions that a folder has had, by which files from a backup are recognized.
//!
//! Their fingerprints are in the data folder of the node, so that neither a restore of the synced
//! folder nor the end of its sync removes them.

use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::io;
use std::time::Duration;

use meshwork_base::wall_clock::now_s;
use meshwork_folder::{AgreedFile, Content, DiskFile, FolderAge, FolderPast, FolderPath};
use meshwork_store::encryption::{DataFile, DataFiles};

use super::chosen::ChosenFiles;

/// The fingerprints of earlier and present versions.
#[derive(Debug, Default)]
pub(super) struct PastVersions {
    pub(super) age: FolderAge,
    pub(super) chosen: ChosenFiles,
    /// The old files that a user has confirmed, until they are sent.
    pub(super) confirmed: BTreeSet<FolderPath>,
    /// The time for which the mesh keeps the history of these files.
    pub(super) history_period: Duration,
    known: HashSet<[u8; 8]>,
    /// The fingerprints that the file lacks.
    unsaved: Vec<[u8; 8]>,
    file: DataFile,
}

/// Maximum number of fingerprints. At the limit, the older half is dropped.
const FINGERPRINTS_MAX: usize = 4 << 20;

impl PastVersions {
    /// Reads the fingerprints for a target. Those of another store do not count, because a restored
    /// mesh may lack versions that no user has deleted.
    pub(super) fn open(data_folder: &DataFiles, replica: &str, target: &str) -> io::Result<Self> {
        let name = blake3::hash(format!("{replica} {target}").as_bytes());
        let file = data_folder.file(&format!("folder-versions/{name}"));
        let bytes = match file.read() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read?,
        };
        Ok(Self {
            known: bytes.as_chunks().0.iter().copied().collect(),
            file,
            ..Self::default()
        })
    }

    pub(super) fn add(&mut self, name: &[u8], content: &Content) {
        let print = fingerprint(name, content);
        if self.known.insert(print) {
            self.unsaved.push(print);
        }
    }

    pub(super) fn add_file(&mut self, file: &AgreedFile) {
        self.add(file.name.as_bytes(), &file.content);
        if file.path != file.name {
            self.add(file.path.as_bytes(), &file.content);
        }
        self.add(b"", &file.content);
    }

    /// Stops treating a file as an outdated version, until it is added again.
    pub(super) fn remove_file(&mut self, file: &AgreedFile) {
        for name in [&file.name, &file.path] {
            self.known
                .remove(&fingerprint(name.as_bytes(), &file.content));
        }
    }

    /// Whether the folder has had a content under any name.
    pub(super) fn has_had_content(&self, content: &Content) -> bool {
        self.known.contains(&fingerprint(b"", content))
    }

    /// Appends the new fingerprints to the file.
    pub(super) fn save(&mut self) -> io::Result<()> {
        if self.unsaved.is_empty() {
            return Ok(());
        }
        self.file
            .path()
            .parent()
            .map_or(Ok(()), meshwork_base::platform::create_private_folder)?;
        // Windows does not shorten a file that is open for appending.
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.file.path())?;
        // A crash or a full disk may have left a part of a fingerprint.
        if !self.file.is_encrypted() {
            file.set_len(file.metadata()?.len() / 8 * 8)?;
        }
        drop(file);
        self.file.append(self.unsaved.as_flattened())?;
        self.unsaved = Vec::new();
        if self.known.len() > FINGERPRINTS_MAX {
            let bytes = self.file.read()?;
            let (_, newer) = bytes.split_at(bytes.len() / 16 * 8);
            self.file.write(newer)?;
            self.known = newer.as_chunks().0.iter().copied().collect();
        }
        Ok(())
    }
}

impl FolderPast for PastVersions {
    fn age(&self) -> FolderAge {
        self.age
    }

    fn has_had(&self, name: &FolderPath, content: &Content) -> bool {
        self.known.contains(&fingerprint(name.as_bytes(), content))
    }

    fn is_chosen(&self, file: &DiskFile) -> bool {
        self.chosen.contains(file) || self.is_confirmed(file)
    }

    fn is_confirmed(&self, file: &DiskFile) -> bool {
        self.confirmed.contains(&file.path)
    }

    fn predates_history(&self, file: &DiskFile) -> bool {
        let modified_s = u64::try_from(file.facts.modified_ns / 1_000_000_000).unwrap_or_default();
        now_s().saturating_sub(modified_s) >= self.history_period.as_secs()
    }
}

fn fingerprint(name: &[u8], content: &Content) -> [u8; 8] {
    let hash = blake3::keyed_hash(&content.hash, name);
    *hash.as_bytes().first_chunk().expect("a hash has 32 bytes")
}
