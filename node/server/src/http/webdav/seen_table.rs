//! The records of the versions that clients have seen, and their file in the data folder.
//!
//! Each change appends a line to the file. The file is rewritten when most of its lines are outdated.
//! A missing record would let a save replace an unread version, so each loss of records is recorded, too.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;

use meshwork_base::locked::Locked;
use meshwork_base::platform::{blocking, write_atomically};
use meshwork_store::encryption::{DataFile, DataFiles};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, OnceCell};

use super::place::DavPlace;
use super::seen::SeenFile;

/// The files that clients have used.
#[derive(Debug, Default)]
pub(super) struct SeenFiles {
    pub(super) table: Locked<SeenTable>,
    /// The number of lines in the file, or `None` if the file has to be rewritten.
    lines: OnceCell<Mutex<Option<usize>>>,
}

#[derive(Debug, Default)]
pub(super) struct SeenTable {
    /// The records with the numbers of their last uses.
    files: BTreeMap<UsedPlace, (u64, UsedFile)>,
    uses: u64,
    /// The changes that the file lacks.
    unsaved: Vec<(UsedPlace, Option<UsedFile>)>,
    /// Whether an earlier run ended with records that it could not store.
    is_incomplete: bool,
}

/// A file of a client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct UsedPlace {
    /// A hash of the token's id.
    pub(super) token: u64,
    pub(super) place: DavPlace,
    /// A hash of the client's program and address.
    pub(super) program: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UsedFile {
    pub(super) seen: SeenFile,
    /// The former name, if the last use was a rename.
    pub(super) moved_from: Option<Box<DavPlace>>,
}

const NAME: &str = "webdav-reads.jsonl";
/// An empty file, which fits on a full disk. It exists while the stored records are incomplete.
const INCOMPLETE: &str = "webdav-reads-incomplete";
/// Maximum number of records.
const FILES_MAX: usize = 100_000;

impl UsedPlace {
    /// The place of the record which says that a token has lost records to the limit.
    fn of_evictions(token: u64) -> Self {
        Self {
            token,
            place: DavPlace::default(),
            program: 0,
        }
    }
}

impl SeenTable {
    /// Whether the clients of a token may have read files of which no record is left.
    pub(super) fn has_lost_records(&self, token: u64) -> bool {
        self.is_incomplete || self.files.contains_key(&UsedPlace::of_evictions(token))
    }

    pub(super) fn get(&self, at: &UsedPlace) -> Option<&UsedFile> {
        self.files.get(at).map(|(_, file)| file)
    }

    /// Returns the records of all clients with a token for a file, or for the files in a folder.
    pub(super) fn within<'a>(
        &'a self,
        at: &'a UsedPlace,
    ) -> impl Iterator<Item = (&'a UsedPlace, &'a UsedFile)> {
        let (token, program) = (at.token, 0);
        // Names such as `a.txt` lie between `a` and `a/b`.
        let starts = [
            Some(at.place.clone()),
            Some(at.place.child("")).filter(|it| *it != at.place),
        ];
        starts.into_iter().flatten().flat_map(move |place| {
            let is_file = place == at.place && !place.is_namespace();
            let files = self.files.range(
                UsedPlace {
                    token,
                    place,
                    program,
                }..,
            );
            files
                .take_while(move |(it, _)| it.token == token && at.place.contains(&it.place))
                .take_while(move |(it, _)| !is_file || it.place == at.place)
                .map(|(it, (_, file))| (it, file))
        })
    }

    /// Sets or drops a record.
    pub(super) fn set(&mut self, at: UsedPlace, file: Option<UsedFile>) {
        if self.get(&at) != file.as_ref() {
            self.unsaved.push((at.clone(), file.clone()));
        }
        self.uses += 1;
        match file {
            Some(file) => self.files.insert(at, (self.uses, file)),
            None => self.files.remove(&at),
        };
        if self.files.len() > FILES_MAX {
            self.evict();
        }
    }

    /// Drops the older records of the client that has the most. A backup that reads all files
    /// therefore leaves the records of editors alone.
    fn evict(&mut self) {
        let mut clients: BTreeMap<(u64, u64), Vec<u64>> = BTreeMap::new();
        for (at, (used, _)) in &self.files {
            clients
                .entry((at.token, at.program))
                .or_default()
                .push(*used);
        }
        // The rank of a record is the number of later ones of its client.
        let mut ranked = Vec::new();
        for mut uses in clients.into_values() {
            uses.sort_unstable();
            ranked.extend(uses.into_iter().rev().map(Reverse).enumerate());
        }
        ranked.sort_unstable();
        let dropped = ranked.iter().skip(FILES_MAX / 10 * 9);
        let dropped: BTreeSet<u64> = dropped.map(|(_, used)| used.0).collect();
        let dropped = self.files.extract_if(.., |_, it| dropped.contains(&it.0));
        // Reading the file repeats the eviction, so these records need no lines of their own.
        for token in BTreeSet::from_iter(dropped.map(|(at, _)| at.token)) {
            let (seen, moved_from) = (SeenFile::UNKNOWN, None);
            let record = (0, UsedFile { seen, moved_from });
            self.files.insert(UsedPlace::of_evictions(token), record);
        }
    }

    /// Makes the first unsaved records match no version, since their reads are refused.
    fn retract(&mut self, count: usize) {
        for at in BTreeSet::from_iter(self.unsaved.drain(..count).map(|(at, _)| at)) {
            if let Some((_, file)) = self.files.get_mut(&at) {
                file.seen = SeenFile::UNKNOWN;
                self.unsaved.push((at, Some(file.clone())));
            }
        }
    }

    fn in_order_of_use(&self) -> Vec<(UsedPlace, Option<UsedFile>)> {
        let mut all: Vec<_> = self.files.iter().collect();
        all.sort_unstable_by_key(|(_, (used, _))| *used);
        let all = all.into_iter();
        all.map(|(at, (_, file))| (at.clone(), Some(file.clone())))
            .collect()
    }

    fn read(file: &DataFile) -> Self {
        let (mut table, text, path) = (Self::default(), file.read(), file.path());
        let marker = path.with_file_name(INCOMPLETE);
        table.is_incomplete = marker.exists() || text.is_err() && path.exists();
        if table.is_incomplete {
            tracing::warn!(
                marker = %marker.display(),
                "some reads of WebDAV clients were not stored, so their changes keep the present version of a file; \
                 when the clients have closed their files, stop the node and delete the marker"
            );
        }
        for line in text.unwrap_or_default().split(|byte| *byte == b'\n') {
            // A power failure can leave half a line.
            if let Ok((at, file)) = serde_json::from_slice(line) {
                table.set(at, file);
                table.unsaved.clear();
            }
        }
        table
    }
}

impl SeenFiles {
    /// Restores the records of the last run, once.
    pub(super) async fn restore(&self, folder: &DataFiles) -> &Mutex<Option<usize>> {
        let file = folder.file(NAME);
        let restore = || async {
            let stored = blocking(move || SeenTable::read(&file)).await;
            *self.table.lock() = stored.unwrap_or_default();
            Mutex::new(None)
        };
        self.lines.get_or_init(restore).await
    }

    /// Stores the changed records. On a full disk they stay in memory, and a later change stores them.
    ///
    /// An error means that the disk has neither the records nor the marker of their loss.
    pub(super) async fn save(&self, folder: Option<&DataFiles>) -> io::Result<()> {
        let Some(folder) = folder else {
            self.table.lock().unsaved.clear();
            return Ok(());
        };
        let mut lines = self.restore(folder).await.lock().await;
        // The changes stay in the list until they are stored, because the request can be cancelled.
        let changes = self.table.lock().unsaved.clone();
        let count = changes.len();
        if count == 0 {
            return Ok(());
        }
        let (kept, changes) = {
            let table = self.table.lock();
            match lines
                .take()
                .filter(|lines| *lines < 2 * table.files.len() + 1_024)
            {
                None => (None, table.in_order_of_use()),
                kept => (kept, changes),
            }
        };
        let (file, marker) = (folder.file(NAME), folder.folder.join(INCOMPLETE));
        let write = move || -> io::Result<usize> {
            let mut text = Vec::new();
            for change in &changes {
                serde_json::to_writer(&mut text, change)?;
                text.push(b'\n');
            }
            match kept {
                Some(_) => file.append(&text)?.sync_data()?,
                None => file.write(&text)?,
            }
            Ok(kept.unwrap_or_default() + changes.len())
        };
        let is_incomplete = self.table.lock().is_incomplete;
        let written = blocking(move || {
            let written = write();
            if (written.is_err() || is_incomplete) && !marker.exists() {
                write_atomically(&marker, &[])?;
            } else if written.is_ok() && !is_incomplete && kept.is_none() && marker.exists() {
                fs::remove_file(marker)?;
            }
            Ok(written.ok())
        });
        let written = written.await.flatten();
        *lines = written.inspect_err(|_| self.table.lock().retract(count))?;
        self.table.lock().unsaved.drain(..count);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_reads_all_files_displaces_only_its_own_records() {
        let at = |program, name: &str| UsedPlace {
            token: 1,
            place: DavPlace::default().child("docs").child(name),
            program,
        };
        let file = UsedFile {
            seen: SeenFile::Deleted,
            moved_from: None,
        };
        let mut table = SeenTable::default();
        for name in ["a", "a.txt", "a/b", "b"] {
            table.set(at(1, name), Some(file.clone()));
        }
        for number in 0..FILES_MAX {
            table.set(at(2, &number.to_string()), Some(file.clone()));
        }
        assert_eq!(table.within(&at(1, "a")).count(), 2);
        assert!(table.get(&at(2, "0")).is_none() && table.get(&at(2, "50000")).is_some());
        assert!(table.has_lost_records(1) && !table.has_lost_records(2));
    }
}
