//! The files of the waiting readings, in the folder `leaf.readings`.
//!
//! A segment is a file of frames. Its name is the place of its log and the number of its first
//! reading, and its extension says whether it is encrypted.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use meshwork_cipher::Cipher;
use meshwork_leaf_core::{Durability, SegmentId, SegmentStore};

use crate::frames::{frames, seal, unseal};
use crate::platform::{create_private, flush_folder, replace_private, spare_bytes, unless_missing};

#[derive(Debug)]
pub(crate) struct SegmentFiles {
    /// The folder of the leaf.
    folder: PathBuf,
    cipher: Option<Cipher>,
}

const READINGS: &str = "leaf.readings";
const PLAIN: &str = "plain";
const SEALED: &str = "sealed";

impl SegmentFiles {
    /// Opens the segments of a leaf. With a key, plain ones are rewritten.
    pub(crate) fn open(folder: &Path, cipher: Option<Cipher>) -> io::Result<Self> {
        let folder = folder.to_owned();
        let mut plain = Self {
            folder: folder.clone(),
            cipher: None,
        };
        let files = Self { folder, cipher };
        if files.cipher.is_some() {
            for id in plain.list()?.into_keys() {
                let mut bytes = Vec::new();
                for frame in plain.read(id)? {
                    bytes.extend(files.frame(id, bytes.len() as u64, &frame));
                }
                replace_private(&files.path(id), &bytes)?;
                plain.remove(id)?;
            }
        }
        Ok(files)
    }

    fn extension(&self) -> &'static str {
        self.cipher.as_ref().map_or(PLAIN, |_| SEALED)
    }

    fn path(&self, id: SegmentId) -> PathBuf {
        let name = format!("{}.{}", name_of(id), self.extension());
        self.folder.join(READINGS).join(name)
    }

    fn frame(&self, id: SegmentId, at: u64, bytes: &[u8]) -> Vec<u8> {
        seal(self.cipher.as_ref(), &name_of(id), at, bytes)
    }

    fn create(&self, id: SegmentId, frame: &[u8]) -> io::Result<()> {
        let readings = self.folder.join(READINGS);
        if !readings.exists() {
            fs::create_dir(&readings)?;
            flush_folder(&self.folder)?;
        }
        let mut file = create_private(&self.path(id))?;
        file.write_all(frame)?;
        file.sync_all()?;
        flush_folder(&readings)
    }
}

fn name_of(id: SegmentId) -> String {
    format!("{:02}-{:012}", id.log, id.first)
}

impl SegmentStore for SegmentFiles {
    fn list(&mut self) -> io::Result<BTreeMap<SegmentId, u64>> {
        let id_of = |name: &str| {
            let name = name.strip_suffix(self.extension())?.strip_suffix('.')?;
            let (log, first) = name.split_once('-')?;
            let (log, first) = (log.parse().ok()?, first.parse().ok()?);
            Some(SegmentId { log, first })
        };
        let mut segments = BTreeMap::new();
        let entries = unless_missing(fs::read_dir(self.folder.join(READINGS)).map(Some))?;
        for entry in entries.into_iter().flatten() {
            let entry = entry?;
            if let Some(id) = entry.file_name().to_str().and_then(id_of) {
                segments.insert(id, entry.metadata()?.len());
            }
        }
        // A power cut may have come between the creation of a file and its first frame.
        segments.retain(|id, bytes| *bytes > 0 || fs::remove_file(self.path(*id)).is_err());
        Ok(segments)
    }

    fn read(&mut self, id: SegmentId) -> io::Result<Vec<Vec<u8>>> {
        let (bytes, name) = (unless_missing(fs::read(self.path(id)))?, name_of(id));
        let intact = frames(&bytes, 0).filter_map(|it| unseal(self.cipher.as_ref(), &name, it));
        Ok(intact.collect())
    }

    fn append(
        &mut self,
        id: SegmentId,
        size: u64,
        frame: &[u8],
        to: Durability,
    ) -> io::Result<u64> {
        let frame = self.frame(id, size, frame);
        if size == 0 {
            let created = self.create(id, &frame);
            created.inspect_err(|_| drop(self.remove(id)))?;
            return Ok(frame.len() as u64);
        }
        // A segment that has vanished continues at the same place, so that its log keeps working.
        let mut options = File::options();
        let mut file = match options.write(true).open(self.path(id)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.create(id, &[])?;
                options.open(self.path(id))?
            }
            opened => opened?,
        };
        file.seek(SeekFrom::Start(size))?;
        let written = file.write_all(&frame).and_then(|()| match to {
            Durability::Flushed => file.sync_data(),
            Durability::Cached => Ok(()),
        });
        written.inspect_err(|_| drop(file.set_len(size).and_then(|()| file.sync_data())))?;
        Ok(size + frame.len() as u64)
    }

    fn remove(&mut self, id: SegmentId) -> io::Result<()> {
        unless_missing(fs::remove_file(self.path(id)))
    }

    fn has_room(&self) -> bool {
        spare_bytes(&self.folder) > 0
    }
}
