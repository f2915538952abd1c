//! The durable records of a folder: the versions on which it has agreed with the mesh, and the
//! steps that a crash may have interrupted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{AgreedFile, DiskRules, FolderPath, VersionId};

/// The records of a folder, by [slot](DiskRules::slot).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FolderRecords {
    /// The files on which the folder and the mesh have agreed.
    pub agreed: BTreeMap<FolderPath, AgreedFile>,
    /// Files that the folder was about to put into their places. If a crash came between, the file
    /// on the disk is one of these, and not a new one of the user.
    pub placing: BTreeMap<FolderPath, AgreedFile>,
    /// Files that the folder was about to write to the mesh.
    pub sending: BTreeMap<FolderPath, SentFile>,
}

/// A file that was about to be written to the mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentFile {
    /// The file, without its new version.
    pub file: AgreedFile,
    /// The last write of this node to the same name before that. A later one is that of the file.
    pub after: u64,
}

/// One change of the records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FolderRecord {
    /// The folder and the mesh agree on a file. This ends its other records.
    Agreed(AgreedFile),
    /// The folder shows no file at this path any more.
    Gone(FolderPath),
    /// A file is put into its place next.
    Placing(AgreedFile),
    /// A file is written to the mesh next.
    Sending(SentFile),
    /// The last step for this path was not carried out.
    Cancelled(FolderPath),
}

/// The records that were restored from a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoredRecords {
    /// The records.
    pub records: FolderRecords,
    /// The number of valid bytes. A crash may have left a part of a record behind them, which has
    /// to be cut off before the next one is written.
    pub bytes: usize,
    /// The number of changes in the file, most of which may be outdated.
    pub changes: usize,
}

/// The number of bytes before each record: its length, and the beginning of its hash.
const HEAD_BYTES: usize = 8;
/// The first byte of each record, with which a later release can change the format.
const VERSION: u8 = 1;
/// The longest record, which is far more than any path needs.
const RECORD_BYTES_MAX: usize = 1 << 20;

impl FolderRecords {
    /// Restores the records from the bytes of their file.
    #[must_use]
    pub fn restore(bytes: &[u8], rules: &DiskRules) -> RestoredRecords {
        let mut restored = RestoredRecords::default();
        let next = |from: usize| bytes.get(from..).and_then(FolderRecord::decode);
        while let Some((record, length)) = next(restored.bytes) {
            restored.records.apply(record, rules);
            restored.bytes += length;
            restored.changes += 1;
        }
        restored
    }

    /// Applies a change.
    pub fn apply(&mut self, record: FolderRecord, rules: &DiskRules) {
        match record {
            FolderRecord::Agreed(mut file) => {
                if file.name == file.path {
                    // A decoded record has two allocations for one path.
                    file.name = file.path.clone();
                }
                let slot = self.end(&file.path, rules);
                self.agreed.insert(slot, file);
            }
            FolderRecord::Gone(path) => {
                let slot = self.end(&path, rules);
                self.agreed.remove(&slot);
            }
            FolderRecord::Placing(file) => {
                self.placing.insert(rules.slot(&file.path), file);
            }
            FolderRecord::Sending(sent) => {
                self.sending.insert(rules.slot(&sent.file.path), sent);
            }
            FolderRecord::Cancelled(path) => drop(self.end(&path, rules)),
        }
    }

    /// Ends the steps for a path, and returns its slot.
    fn end(&mut self, path: &FolderPath, rules: &DiskRules) -> FolderPath {
        let slot = rules.slot(path);
        self.placing.remove(&slot);
        self.sending.remove(&slot);
        slot
    }

    /// Returns the number of records that [`records`](Self::records) returns.
    #[must_use]
    pub fn count(&self) -> usize {
        self.agreed.len() + self.placing.len() + self.sending.len()
    }

    /// Returns the changes that create these records from nothing. They replace a file in which
    /// most records are outdated.
    pub fn records(&self) -> impl Iterator<Item = FolderRecord> + '_ {
        let agreed = self.agreed.values().cloned().map(FolderRecord::Agreed);
        let placing = self.placing.values().cloned().map(FolderRecord::Placing);
        let sending = self.sending.values().cloned().map(FolderRecord::Sending);
        agreed.chain(placing).chain(sending)
    }

    /// Finds out which of the interrupted writes have reached the mesh. `written_after` returns the
    /// first write of this node to a name after a number, or `None` if there is none. Returns the
    /// changes to record.
    ///
    /// # Errors
    /// The error of `written_after`. Try again later.
    pub fn settle<E>(
        &self,
        mut written_after: impl FnMut(&FolderPath, u64) -> Result<Option<VersionId>, E>,
    ) -> Result<Vec<FolderRecord>, E> {
        let mut settled = Vec::with_capacity(self.sending.len());
        for sent in self.sending.values() {
            let SentFile { file, after } = sent;
            settled.push(match written_after(&file.name, *after)? {
                Some(version) => FolderRecord::Agreed(AgreedFile {
                    versions: vec![version],
                    ..file.clone()
                }),
                None => FolderRecord::Cancelled(file.path.clone()),
            });
        }
        Ok(settled)
    }
}

impl FolderRecord {
    /// Encodes the record for the end of the file.
    ///
    /// # Panics
    /// Never, because all parts have known lengths.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let body = postcard::serialize_with_flavor(self, vec![VERSION])
            .expect("all parts have known lengths");
        let length = u32::try_from(body.len()).expect("a path is short");
        let hash = blake3::hash(&body);
        let (mark, _) = hash.as_bytes().split_at(HEAD_BYTES / 2);
        [length.to_le_bytes().as_slice(), mark, &body].concat()
    }

    /// Decodes the first record of some bytes, and returns its length. Returns `None` if they begin
    /// with no valid record.
    fn decode(bytes: &[u8]) -> Option<(Self, usize)> {
        let (length, rest) = bytes.split_first_chunk::<4>()?;
        let (mark, rest) = rest.split_first_chunk::<4>()?;
        let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
        let body = rest.get(..length).filter(|_| length <= RECORD_BYTES_MAX)?;
        let (version, record) = body.split_first()?;
        if *version != VERSION || !blake3::hash(body).as_bytes().starts_with(mark) {
            return None;
        }
        let record = postcard::from_bytes(record).ok()?;
        Some((record, HEAD_BYTES + length))
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(synced_folders, VERSION, [FolderRecord]);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Content, FileFacts, FileForm};

    fn path(text: &str) -> FolderPath {
        FolderPath::new(text.as_bytes()).unwrap()
    }

    fn file(name: &str, number: u64) -> AgreedFile {
        AgreedFile {
            path: path(name),
            name: path(name),
            versions: vec![VersionId {
                writer: *b"replicaA",
                number,
            }],
            content: Content {
                hash: [7; 32],
                bytes: 9,
            },
            facts: FileFacts::default(),
            form: FileForm::Whole,
            wish: None,
            is_leaving: false,
            is_fresh: false,
        }
    }

    fn changes() -> [FolderRecord; 7] {
        let sent = |name| SentFile {
            file: file(name, 0),
            after: 4,
        };
        [
            FolderRecord::Placing(file("a", 1)),
            FolderRecord::Agreed(file("a", 1)),
            FolderRecord::Agreed(file("b", 2)),
            FolderRecord::Sending(sent("c")),
            FolderRecord::Sending(sent("d")),
            FolderRecord::Gone(path("b")),
            FolderRecord::Cancelled(path("d")),
        ]
    }

    #[test]
    fn a_crash_cuts_off_only_the_last_record() {
        let rules = DiskRules::default();
        let bytes: Vec<Vec<u8>> = changes().iter().map(FolderRecord::encode).collect();
        let restored = FolderRecords::restore(&bytes.concat(), &rules);
        assert_eq!(
            (restored.bytes, restored.changes),
            (bytes.concat().len(), 7)
        );
        let all = restored.records;
        assert_eq!((all.agreed.len(), all.sending.len()), (1, 1));
        assert!(all.placing.is_empty());
        let snapshot: Vec<u8> = all.records().flat_map(|record| record.encode()).collect();
        let restored = FolderRecords::restore(&snapshot, &rules);
        assert_eq!((&restored.records, restored.changes), (&all, all.count()));
        let (whole, last) = (bytes[..6].concat(), &bytes[6]);
        let valid = |bytes: &[u8]| FolderRecords::restore(bytes, &rules).bytes;
        for cut in 0..last.len() {
            assert_eq!(valid(&[&whole[..], &last[..cut]].concat()), whole.len());
        }
        let mut damaged = bytes.concat();
        damaged[bytes[0].len() + 12] ^= 1;
        assert_eq!(valid(&damaged), bytes[0].len());
    }

    #[test]
    fn an_interrupted_write_is_found_in_the_mesh() {
        let rules = DiskRules::default();
        let mut records = FolderRecords::default();
        for change in changes() {
            records.apply(change, &rules);
        }
        let version = VersionId {
            writer: *b"replicaA",
            number: 5,
        };
        let settled = records.settle(|name, after| {
            assert_eq!((name, after), (&path("c"), 4));
            Ok::<_, ()>(Some(version))
        });
        assert_eq!(settled, Ok(vec![FolderRecord::Agreed(file("c", 5))]));
        let settled = records.settle(|_, _| Ok::<_, ()>(None));
        assert_eq!(settled, Ok(vec![FolderRecord::Cancelled(path("c"))]));
    }
}
