//! The file with the records of a folder.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};

use meshwork_base::locked::Locked;
use meshwork_base::platform::{Beneath, DiskEntry, is_absent};
use meshwork_folder::{DiskRules, FolderRecord, FolderRecords};

use super::control;
use super::state::FolderState;
use crate::probe::ProbedDisk;
use meshwork_base::platform::flush_file;

/// The file with the records of a folder. Several threads append records, and wait together until
/// they are durable.
#[derive(Debug)]
pub(super) struct RecordFile {
    file: Locked<AppendedFile>,
    /// The number of records that are durable. It is locked during a flush.
    durable: Locked<u64>,
}

#[derive(Debug)]
struct AppendedFile {
    /// `None` after a failed compaction, if the file could not be opened again.
    file: Option<File>,
    /// The length of all complete records.
    bytes: u64,
    /// The number of records that this process has appended.
    appended: u64,
    /// The number of all records in the file.
    records: usize,
}

/// The number of records from which a file with mostly outdated ones is written anew.
const COMPACT_FROM: usize = 10_000;

impl RecordFile {
    /// Opens the file, and restores its records.
    pub(super) fn open(folder: &Beneath, rules: &DiskRules) -> io::Result<(Self, FolderRecords)> {
        let (file, records) = match folder.open_to_write(&control::records()) {
            Ok(file) => AppendedFile::restore(file, rules)?,
            Err(error) if is_absent(&error) => {
                let records = FolderRecords::default();
                let file = AppendedFile::write(folder, &records)?;
                folder.replace_file(&control::new_records(), &control::records())?;
                (file, records)
            }
            Err(error) => return Err(error),
        };
        let opened = Self {
            file: Locked::new(file),
            durable: Locked::new(0),
        };
        Ok((opened, records))
    }

    /// Appends all of some records or none, and applies them while no other one can be appended.
    pub(super) fn append(
        &self,
        records: Vec<FolderRecord>,
        apply: impl FnOnce(Vec<FolderRecord>),
    ) -> io::Result<()> {
        let is_intent = records.iter().any(|record| match record {
            FolderRecord::Agreed(file) => file.is_leaving,
            FolderRecord::Placing(_) | FolderRecord::Sending(_) => true,
            FolderRecord::Gone(_) | FolderRecord::Cancelled(_) => false,
        });
        let encoded: Vec<Vec<u8>> = records.iter().map(FolderRecord::encode).collect();
        let number = {
            let mut file = self.file.lock();
            file.append(&encoded)?;
            apply(records);
            file.appended
        };
        // The other records only save work after a crash.
        match is_intent {
            true => self.flush(number),
            false => Ok(()),
        }
    }

    /// Whether another program has replaced the file, as the restore of a backup does.
    pub(super) fn is_replaced(&self, folder: &Beneath, disk: &ProbedDisk) -> io::Result<bool> {
        let file = self.file.lock();
        let own = (
            disk.facts(&DiskEntry::of_file(file.handle()?)?).inode,
            file.bytes,
        );
        let found = folder.entry(&control::records())?;
        Ok(found.map(|it| (disk.facts(&it).inode, it.bytes)) != Some(own))
    }

    /// Waits until so many records are durable. One flush serves all threads that wait for it.
    fn flush(&self, number: u64) -> io::Result<()> {
        let mut durable = self.durable.lock();
        if *durable >= number {
            return Ok(());
        }
        let (file, appended) = {
            let file = self.file.lock();
            (file.handle()?.try_clone()?, file.appended)
        };
        flush_file(&file)?;
        *durable = appended;
        Ok(())
    }

    /// Writes the file anew if most of its records are outdated.
    pub(super) fn compact(&self, folder: &Beneath, state: &Locked<FolderState>) -> io::Result<()> {
        // The locks are taken in the same order as for a new record.
        let _no_flush = self.durable.lock();
        let mut file = self.file.lock();
        let state = state.lock();
        if file.records >= COMPACT_FROM && file.records > 2 * state.records.count() {
            let new = AppendedFile::write(folder, &state.records)?;
            // On exFAT, Windows cannot replace an open file.
            file.file = None;
            if let Err(error) = folder.replace_file(&control::new_records(), &control::records()) {
                // The name may belong to either file, and both are complete.
                let mut present = folder.open_to_write(&control::records())?;
                file.bytes = present.seek(SeekFrom::End(0))?;
                file.file = Some(present);
                return Err(error);
            }
            (file.file, file.bytes, file.records) = (new.file, new.bytes, new.records);
        }
        Ok(())
    }
}

impl AppendedFile {
    fn handle(&self) -> io::Result<&File> {
        self.file.as_ref().ok_or(io::ErrorKind::NotFound.into())
    }

    fn restore(mut file: File, rules: &DiskRules) -> io::Result<(Self, FolderRecords)> {
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let restored = FolderRecords::restore(&bytes, rules);
        let mut opened = Self {
            file: Some(file),
            bytes: restored.bytes as u64,
            appended: 0,
            records: restored.changes,
        };
        opened.cut()?;
        Ok((opened, restored.records))
    }

    /// Cuts off a torn record at the end, which would hide all later ones.
    fn cut(&mut self) -> io::Result<()> {
        self.handle()?.set_len(self.bytes)?;
        self.handle()?.seek(SeekFrom::Start(self.bytes)).map(drop)
    }

    /// Writes records to a new file, which the caller moves into its place.
    fn write(folder: &Beneath, records: &FolderRecords) -> io::Result<Self> {
        let new = control::new_records();
        folder.create_parents(&new)?;
        let mut file = folder.create_anew(&new)?;
        let mut bytes = 0;
        let mut buffer = io::BufWriter::new(&mut file);
        for record in records.records() {
            let record = record.encode();
            buffer.write_all(&record)?;
            bytes += record.len() as u64;
        }
        buffer.flush()?;
        drop(buffer);
        flush_file(&file)?;
        Ok(Self {
            file: Some(file),
            bytes,
            appended: 0,
            records: records.count(),
        })
    }

    fn append(&mut self, records: &[Vec<u8>]) -> io::Result<()> {
        let bytes = records.concat();
        if let Err(error) = self.handle()?.write_all(&bytes) {
            self.cut()?;
            return Err(error);
        }
        self.bytes += bytes.len() as u64;
        self.appended += records.len() as u64;
        self.records += records.len();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use meshwork_folder::FolderPath;

    use super::super::state::tests::agreed;
    use super::*;

    #[test]
    fn records_survive_a_restart_and_a_torn_end() {
        let root = tempfile::tempdir().unwrap();
        let folder = Beneath::open(root.path()).unwrap();
        let rules = DiskRules::default();
        let (file, records) = RecordFile::open(&folder, &rules).unwrap();
        assert_eq!(records, FolderRecords::default());
        let path = |number: u32| FolderPath::new(number.to_string().as_bytes()).unwrap();
        let records = Locked::new(records);
        let append = |file: &RecordFile, new| {
            let apply = |new: Vec<FolderRecord>| {
                for record in new {
                    records.lock().apply(record, &rules);
                }
            };
            file.append(new, apply).unwrap();
        };
        let placing = (0..3).map(|number| FolderRecord::Placing(agreed(path(number))));
        append(&file, placing.collect());
        drop(file);
        let stored = root.path().join(".meshwork/records");
        let mut bytes = std::fs::read(&stored).unwrap();
        bytes.extend(FolderRecord::Gone(path(1)).encode().iter().take(9));
        std::fs::write(&stored, bytes).unwrap();
        let (file, restored) = RecordFile::open(&folder, &rules).unwrap();
        assert_eq!(restored.placing.len(), 3);
        assert_eq!(restored, *records.lock());
        append(&file, vec![FolderRecord::Cancelled(path(1))]);
        let (_, restored) = RecordFile::open(&folder, &rules).unwrap();
        assert_eq!(restored, *records.lock());
    }
}
