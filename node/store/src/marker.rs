//! The marker of a data folder. It distinguishes a copied or restored folder from one that was only
//! moved, changed in its permissions, or used by a restarted node.
//!
//! The same replica id must never write from two copies of a store, nor from a store that was reset
//! to an earlier state (invariant 2). Two kinds of information reveal this:
//!
//! **Generations.** Each start and each [`confirm`](super::DataDir::confirm) draws a new
//! generation, which consists of a counter and random bits. It is written to the store, the witness
//! and the marker, in this order. After a crash, each of them is at most one step behind the
//! previous one, and the store contains the generation before its own. Any other combination
//! consists of files from different states.
//!
//! **Properties that a copy cannot preserve.** The marker contains the inode and the creation time
//! of its own file and of the folder `store`, and the id of the machine.
//!
//! These changes keep the folder the same:
//! * a restart, another mount point, `chown`, `chmod`, `touch` and `setfacl`
//! * `mv` of the folder or of all its contents
//! * a backup that reads or links the files (`tar`, `cp -al`)
//! * in containers, whose machine id is meaningless, the disk in another machine
//!
//! These make it a copy:
//! * `cp`, `rsync` or `tar x` to another or the same place
//! * some files reset to an earlier state, in place or not
//! * the use of a backup by hard links
//! * the disk in another machine, or cloned with another machine id
//!
//! In two cases the folder counts as the same, and only peers reveal the copy (`docs/rollbacks.md`):
//! * A snapshot of the whole file system or virtual machine is restored with the same machine id.
//! * After a crash, all files including the marker are reset in place to a state of the very run
//!   that wrote last. After an orderly stop, this is detected as a copy.
//!
//! If the file system stores no creation times (NFS, old kernels), only the inodes are compared.
//! Inodes are reused after a file is deleted, so an older state that replaces a deleted one may not
//! be detected. Device numbers and change times are not used, because the former change with every
//! start of a machine and the latter with every `chown`.

use std::fmt;
use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::time::UNIX_EPOCH;

use meshwork_base::platform::{
    beside, birth_time, changed, create_private, file_number, machine_id, rename_durably,
    write_atomically,
};
use serde::{Deserialize, Serialize};

use super::existing::if_exists;

/// The reason why a folder counts as a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum CopySign {
    /// There are records, but no readable marker.
    NoMarker,
    /// The marker is another file than the one that was written, because the folder was copied or
    /// restored from an archive.
    OtherFile,
    /// The witness belongs to another start than marker and store, because some files were reset.
    OtherWitness,
    /// The machine has another id, because its disk was cloned.
    OtherMachine,
    /// The store does not belong to the generation of the marker. One of them was reset, or the
    /// store has lost acknowledged data.
    OtherGeneration,
    /// When the store was opened, it had lost acknowledged records because of damage.
    LostRecords,
    /// The folder of the store is another one, but the marker is the original file, because a
    /// backup by hard links is being used.
    OtherFolder,
}

impl fmt::Display for CopySign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoMarker => "its marker file is missing or cannot be read",
            Self::OtherFile => "its files were copied or unpacked",
            Self::OtherWitness => "some of its files are older than the others",
            Self::OtherMachine => "its disk is in another machine, or was cloned",
            Self::OtherGeneration => "its store and its marker file are from different times",
            Self::LostRecords => "its store is damaged, and has lost acknowledged records",
            Self::OtherFolder => "it is a backup made of hard links",
        })
    }
}

/// The contents of the marker file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Marker {
    /// The generation, which is drawn whenever the marker is written, and also exists in the store.
    pub(super) generation: u64,
    file: FileIdentity,
    /// The change time of the witness, in seconds and nanoseconds. Only release 0.1.0 uses it,
    /// because `chown` changes it as well.
    witness_changed: (i64, i64),
    machine: Option<u64>,
    /// The identity of the folder `store`. Release 0.1.0 neither wrote nor reads this field.
    store: Option<FileIdentity>,
}

/// The identity of a file or folder, independent of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct FileIdentity {
    inode: u64,
    /// The creation time in nanoseconds since 1970, if the file system stores it. Inodes alone are
    /// soon reused.
    born: Option<u64>,
    /// The device, if there is no creation time. Only release 0.1.0 uses it.
    device: Option<u64>,
}

impl Marker {
    /// Writes witness and marker durably, in this order.
    pub(super) fn write(folder: &Path, generation: u64) -> io::Result<Self> {
        let witness = folder.join(WITNESS);
        write_atomically(&witness, &generation.to_le_bytes())?;
        let path = folder.join(MARKER);
        let beside = beside(&path);
        // The marker must be a new file each time, because overwriting the old one would keep its
        // creation time.
        if_exists(fs::remove_file(&beside))?;
        let mut file = create_private(&beside)?;
        let marker = Self {
            generation,
            file: FileIdentity::of(&beside)?,
            witness_changed: changed(&fs::metadata(&witness)?),
            machine: machine(),
            store: FileIdentity::at(&folder.join(STORE))?,
        };
        file.write_all(&postcard::to_vec(&marker).map_err(io::Error::other)?)?;
        file.sync_all()?;
        drop(file);
        rename_durably(&beside, &path)?;
        Ok(marker)
    }

    /// Reads the marker of a folder. Returns `None` if there is no readable one.
    pub(super) fn read(folder: &Path) -> io::Result<Option<Self>> {
        let found = if_exists(fs::read(folder.join(MARKER)))?;
        Ok(found.and_then(|mut bytes| {
            // Behind the marker of release 0.1.0, this is the encoding of `None`.
            bytes.push(0);
            postcard::from_bytes(&bytes).ok()
        }))
    }

    /// Returns the sign that this marker was not written in this folder, if there is one.
    pub(super) fn copy_sign(&self, folder: &Path) -> io::Result<Option<CopySign>> {
        let is_same = |was: &FileIdentity, path: &Path| {
            let is = FileIdentity::at(path)?;
            Ok::<_, io::Error>(is.is_some_and(|is| is.is_same(was)))
        };
        if !is_same(&self.file, &folder.join(MARKER))? {
            return Ok(Some(CopySign::OtherFile));
        }
        if let Some(store) = &self.store
            && !is_same(store, &folder.join(STORE))?
        {
            return Ok(Some(CopySign::OtherFolder));
        }
        let machines = self.machine.zip(machine());
        let other_machine = machines.is_some_and(|(was, is)| was != is);
        Ok(other_machine.then_some(CopySign::OtherMachine))
    }
}

/// Returns the generation in the witness of a folder, or `None` if there is no readable one.
pub(super) fn witnessed(folder: &Path) -> io::Result<Option<u64>> {
    let found = if_exists(fs::read(folder.join(WITNESS)))?;
    Ok(found.and_then(|bytes| bytes.try_into().ok().map(u64::from_le_bytes)))
}

impl FileIdentity {
    /// Returns the identity of a file or folder, or `None` if it does not exist.
    fn at(path: &Path) -> io::Result<Option<Self>> {
        if_exists(Self::of(path))
    }

    fn of(path: &Path) -> io::Result<Self> {
        let born = birth_time(&fs::metadata(path)?)
            .and_then(|time| time.duration_since(UNIX_EPOCH).ok())
            .and_then(|age| u64::try_from(age.as_nanos()).ok());
        let (device, inode) = file_number(path)?;
        Ok(Self {
            inode,
            born,
            device: born.is_none().then_some(device),
        })
    }

    /// Whether both identities belong to the same file. Creation times are compared only if both
    /// are known, because a newer kernel may begin to report them.
    fn is_same(&self, other: &Self) -> bool {
        let births = self.born.zip(other.born);
        self.inode == other.inode && births.is_none_or(|(was, is)| was == is)
    }
}

/// Returns a hash of the machine id.
fn machine() -> Option<u64> {
    machine_id().map(|id| xxhash_rust::xxh3::xxh3_64(id.as_bytes()))
}

pub(super) const MARKER: &str = "marker";
pub(super) const STORE: &str = "store";
const WITNESS: &str = "witness";

#[cfg(test)]
meshwork_test_formats::pin_format!(markers, crate::folder_format::FOLDER_VERSION, [Marker]);
