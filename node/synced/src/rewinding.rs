//! Carries out a rewind, in an order in which a failure loses no file.
//!
//! 1. All wanted states are copied out of the history. Each restore adds the present version to the
//!    history, and a full history would drop wanted states for it.
//! 2. The states are restored, the oldest first, because a full history drops them in this order.
//! 3. New files are deleted last, because they may be renamed files. After a failed restore, only
//!    those are deleted whose content is back under another name.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};

use meshwork_folder::FolderPath;
use meshwork_node::internals::files::{FileEntry, FileRule, files_in, restore_past};
use meshwork_node::{FileError, Options};
use meshwork_sync::{Key, PastVersion};

use super::open::OpenFolder;
use super::problem::{FolderFailure, SyncFailure};

/// The changes of a rewind that a user has accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RewindChanges {
    /// The files to replace or restore, each with the id of its state in the history.
    pub restores: Vec<(Key, u64)>,
    /// The files to delete.
    pub deletions: Vec<Key>,
    /// The files that lose their concurrent versions with these hashes.
    pub resolutions: Vec<(Key, Vec<[u8; 32]>)>,
}

/// A state whose object is in the temporary file.
struct SpooledState<'a> {
    key: &'a Key,
    version: PastVersion,
    offset: u64,
    bytes: usize,
}

/// The outcome of the restores of a rewind.
#[derive(Default)]
struct RestoredFiles {
    /// The files that were not restored, with the reasons.
    failed: Vec<(Key, String)>,
    /// The number of restored files with each content.
    contents: BTreeMap<[u8; 32], usize>,
}

/// The number of states that are in memory at once.
const STATES_AT_ONCE: usize = 128;

const VERSION_GONE: &str = "no reachable replica has this version any more";
const DELETION_SKIPPED: &str = "not deleted, because other files were not restored";

impl OpenFolder {
    /// Returns the files that were not changed, with the reasons. This blocks.
    pub(super) fn apply_rewind(
        &self,
        changes: &RewindChanges,
    ) -> Result<Vec<(Key, String)>, FolderFailure> {
        let mut keys = changes
            .restores
            .iter()
            .map(|it| &it.0)
            .chain(&changes.deletions)
            .chain(changes.resolutions.iter().map(|it| &it.0));
        if let Some(key) = keys.find(|it| !self.target.covers(it)) {
            return Err(FolderFailure::OtherFolder(key.to_string()));
        }

        let spool = self.new_place();
        let restored = self.restore_through(&spool, &changes.restores);
        if let Err(error) = self.folder.remove_file(&spool) {
            tracing::debug!(%error, "the temporary file of a rewind is removed at the next start");
        }
        let mut restored = restored?;

        let mut deletions = if restored.failed.is_empty() {
            Vec::from_iter(changes.deletions.iter().map(|key| (key, FileRule::None)))
        } else {
            self.duplicates_among(&changes.deletions, &mut restored)
        };

        let resolutions = changes.resolutions.iter();
        deletions.extend(resolutions.map(|(key, roots)| (key, FileRule::None.over(roots.clone()))));

        let deleted = self.wait_all(deletions.iter().map(|(key, rule)| async move {
            Ok(self.rewound_entry(key).delete(rule.clone()).await?)
        }));
        let mut failed = restored.failed;
        failed.extend(failures(deletions.iter().map(|it| it.0), deleted));
        Ok(failed)
    }

    /// Returns the deletions that end a rename, at most one for each restored file. The others fail.
    fn duplicates_among<'a>(
        &self,
        deletions: &'a [Key],
        restored: &mut RestoredFiles,
    ) -> Vec<(&'a Key, FileRule)> {
        let roots = self.wait_all(deletions.iter().map(|key| async move {
            let file = self.rewound_entry(key).read().await?;
            let file = file.filter(|it| it.versions().len() == 1);
            Ok(file.map(|it| it.latest().root))
        }));

        let mut duplicates = Vec::new();
        for (key, root) in deletions.iter().zip(roots) {
            if let Ok(Some(root)) = root
                && let Some(count @ 1..) = restored.contents.get_mut(&root)
            {
                *count -= 1;
                duplicates.push((key, FileRule::None.over([root])));
            } else {
                restored
                    .failed
                    .push((key.clone(), DELETION_SKIPPED.to_owned()));
            }
        }
        duplicates
    }

    fn rewound_entry(&self, key: &Key) -> FileEntry {
        FileEntry::new(self.mesh.without_session(), key.clone(), Options::default())
    }

    fn restore_through(
        &self,
        spool: &FolderPath,
        restores: &[(Key, u64)],
    ) -> io::Result<RestoredFiles> {
        let mut outcome = RestoredFiles::default();
        self.folder.create_parents(spool)?;
        let mut states = self.fetch_states(
            restores,
            self.folder.create_anew(spool)?,
            &mut outcome.failed,
        )?;
        states.sort_by_key(|it| it.version.until_ms);

        let (mesh, mut spool) = (&self.mesh.without_session(), self.folder.open_file(spool)?);
        for states in states.chunks(STATES_AT_ONCE) {
            let versions = states.iter().map(|it| Ok((it.key, it.read(&mut spool)?)));
            let versions = versions.collect::<io::Result<Vec<_>>>()?;

            let restored = self.wait_all(versions.into_iter().map(|(key, version)| async move {
                let files = files_in(key, &version.object().unwrap_or_default());
                let restored = Box::pin(restore_past(mesh, key, version)).await;
                restored.map_err(|error| SyncFailure::Io(error.to_string()))?;
                Ok(files.first().map(|it| it.root))
            }));

            for root in restored.iter().flatten().flatten() {
                *outcome.contents.entry(*root).or_default() += 1;
            }
            outcome
                .failed
                .extend(failures(states.iter().map(|it| it.key), restored));
        }
        Ok(outcome)
    }

    /// Copies states from the history into a file.
    fn fetch_states<'a>(
        &self,
        restores: &'a [(Key, u64)],
        mut spool: File,
        failed: &mut Vec<(Key, String)>,
    ) -> io::Result<Vec<SpooledState<'a>>> {
        let mut states = Vec::new();
        for restores in restores.chunks(STATES_AT_ONCE) {
            let fetched = self.wait_all(restores.iter().map(|(key, id)| async move {
                let version = self.mesh.past_version(key, *id, Options::default().timeout);
                let version = version.await.map_err(FileError::from)?;
                version.ok_or_else(|| SyncFailure::Io(VERSION_GONE.to_owned()))
            }));

            for ((key, _), version) in restores.iter().zip(fetched) {
                match version {
                    Ok(version) => states.push(SpooledState::write(key, version, &mut spool)?),
                    Err(failure) => failed.push((key.clone(), failure.to_string())),
                }
            }
        }
        Ok(states)
    }
}

impl<'a> SpooledState<'a> {
    fn write(key: &'a Key, mut version: PastVersion, spool: &mut File) -> io::Result<Self> {
        let object = std::mem::take(&mut version.object);
        let offset = spool.stream_position()?;
        spool.write_all(&object)?;

        Ok(Self {
            key,
            version,
            offset,
            bytes: object.len(),
        })
    }

    fn read(&self, spool: &mut File) -> io::Result<PastVersion> {
        let mut object = vec![0; self.bytes];
        spool.seek(SeekFrom::Start(self.offset))?;
        spool.read_exact(&mut object)?;

        Ok(PastVersion {
            object,
            ..self.version.clone()
        })
    }
}

fn failures<'a, T>(
    keys: impl Iterator<Item = &'a Key>,
    results: Vec<Result<T, SyncFailure>>,
) -> impl Iterator<Item = (Key, String)> {
    let results = keys.zip(results);
    results.filter_map(|(key, result)| Some((key.clone(), result.err()?.to_string())))
}
