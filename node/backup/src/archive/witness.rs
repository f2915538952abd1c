//! The archive as a witness, which keeps copies of a node from overwriting its backup.
//!
//! Before each log segment and each snapshot, a node draws a new position, and stores it in its
//! data folder and then in the archive. A folder without the position of the archive is a copy.
//! The archive also returns the position of the store, so that a copy stops reusing dots.
//!
//! The clone of an idle node has that position, and looks like a node that has crashed. It
//! therefore puts a question into the archive, which a running original answers by deleting it.

use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread::sleep;
use std::time::Duration;

use meshwork_base::platform;
use meshwork_node::internals::backup::{BackupRequest, StorePosition};
use serde::{Deserialize, Serialize};

use super::objects::{Archive, if_intact, short_hash};
use super::storage::{ObjectStorage, WITNESSES};
use crate::error::{BackupError, FailureKind};
use crate::parallel::spawn;
use crate::source::call;
use crate::transport::BackupNode;

/// The place of one node's position.
#[derive(Clone)]
pub(super) struct ArchiveWitness {
    folder: PathBuf,
    path: String,
    /// A node of 0.2.0 may still run after the program was replaced.
    knows_positions: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct WriterPosition {
    /// Names the file in the data folder, so that the archive may move.
    series: u64,
    count: u64,
    random: u64,
}

/// The file of a running follower in the data folder. It names the question that the follower answers.
pub(super) struct FollowerSign {
    _lock: File,
    file: PathBuf,
    question: String,
}

impl ArchiveWitness {
    pub(super) fn of(node: &BackupNode) -> Result<Self, BackupError> {
        let (id, release) = node.transport.identity()?;
        let path = format!("{WITNESSES}/{:016x}", short_hash(id.as_bytes()));
        Ok(Self {
            folder: node.folder().to_owned(),
            path,
            knows_positions: !release.starts_with("0.2."),
        })
    }

    /// Lets this copy of the node continue the archive, and no other one.
    pub(super) fn take_over(
        &self,
        archive: &Archive,
        node: &BackupNode,
    ) -> Result<(), BackupError> {
        self.testify(archive, node)?;
        archive.storage.delete(&self.path)
    }

    /// Returns the position of the folder that the archive has, and the present one of the store.
    fn testify(
        &self,
        archive: &Archive,
        node: &BackupNode,
    ) -> Result<(Option<WriterPosition>, StorePosition), BackupError> {
        let (writer, store): (_, Option<Option<Vec<u8>>>) =
            if_intact(archive.get_plain(&self.path))?.unzip();
        let store = store.flatten();
        let mut answer: StorePosition = match self.knows_positions {
            true => call(
                node,
                BackupRequest::Testify(store.clone().unwrap_or_default()),
            )?,
            false => StorePosition::default(),
        };
        answer.position = answer.position.or(store);
        Ok((writer, answer))
    }

    /// Draws the next position, unless another copy of this node has continued the archive.
    pub(super) fn advance(&self, archive: &Archive, node: &BackupNode) -> Result<(), BackupError> {
        // A data folder that cannot be written is no reason to do without a backup.
        let unchecked = |error: &io::Error| tracing::warn!(%error, "the backup cannot check whether this node is a clone");
        let name = format!("lock-{:016x}", short_hash(archive.name.as_bytes()));
        let Ok(lock) = open(&self.folder, &name).inspect_err(unchecked) else {
            return Ok(());
        };
        lock.lock()?;
        let random = getrandom::u64()?;
        let (witnessed, store) = self.testify(archive, node)?;
        let last = witnessed.unwrap_or(WriterPosition {
            series: random,
            ..WriterPosition::default()
        });
        let Ok(mut file) =
            open(&self.folder, &format!("{:016x}", last.series)).inspect_err(unchecked)
        else {
            return Ok(());
        };
        // A rollback explains one difference. A second one stems from a copy that is still running.
        let (own, used_ms): ([WriterPosition; 2], Option<u64>) =
            postcard::from_bytes(&[read(&mut file)?, vec![0]].concat()).unwrap_or_default();
        // An earlier position stems from an older copy of the archive.
        let continues = witnessed.is_none() || own.contains(&last) || last.count < own[0].count;
        if !continues && store.healed_ms <= used_ms {
            let mut refusal = BackupError::new(
                FailureKind::Refused,
                format!(
                    "this node was cloned or rolled back, and {} has the writes of another copy. If this is a test clone, turn its backup off. To replace that history with this one, run `meshwork backup --to ARCHIVE --take-over`. To keep its writes and deletions of ordinary keys, first run `meshwork restore --from ARCHIVE --merge`",
                    archive.name
                ),
            );
            refusal.code = Some(COPY.to_owned());
            return Err(refusal);
        }
        let next = WriterPosition {
            count: last.count.max(own[1].count).saturating_add(1),
            random,
            ..last
        };
        if overwrite(
            &mut file,
            &postcard::to_allocvec(&([last, next], store.healed_ms.max(used_ms)))?,
        )
        .is_ok()
        {
            // Both positions are valid, and a full archive still has to be pruned.
            drop(archive.put_plain(&self.path, &(next, store.position)));
        }
        Ok(())
    }
}

impl FollowerSign {
    /// Fails if the folder was copied from a follower that still runs. Returns `None` beside another
    /// follower of the same folder, or if the folder cannot be written.
    pub(super) fn raise(folder: &Path, archive: &Archive) -> Result<Option<Self>, BackupError> {
        let name = format!("follower-{:016x}", short_hash(archive.name.as_bytes()));
        let Some(mut file) = open(folder, &name).ok().filter(|it| it.try_lock().is_ok()) else {
            return Ok(None);
        };
        let question = |run: [u8; 8]| format!("{WITNESSES}/{:016x}.asked", u64::from_be_bytes(run));
        if let Ok(run) = read(&mut file)?.try_into()
            && is_answered(Arc::clone(&archive.storage), question(run))?
        {
            let message = format!(
                "this node is a clone: its original is running, and backs up to {}",
                archive.name
            );
            return Err(BackupError::new(FailureKind::Refused, message).hint("to test a clone, remove `backup_to` from its settings.toml, and keep it away from the mesh"));
        }
        let run = getrandom::u64()?.to_be_bytes();
        let written = overwrite(&mut file, &run).ok();
        Ok(written.map(|()| Self {
            _lock: file,
            file: folder.join(FOLDER).join(name),
            question: question(run),
        }))
    }

    pub(super) fn answer(&self, archive: &Archive) -> Result<(), BackupError> {
        if archive.storage.has_now(&self.question)? {
            tracing::warn!(archive = %archive.name, "a clone of this node has started, and is refused");
            // A share may have cached that the name is absent, and would then skip the deletion.
            archive.storage.put(&self.question, &[])?;
            archive.storage.delete(&self.question)?;
        }
        Ok(())
    }

    /// Marks an orderly stop, which spares the next start its question.
    pub(super) fn lower(&self) {
        drop(fs::remove_file(&self.file));
    }
}

/// Shows a node its last position before a restore brings writes that it may have lost.
pub(super) fn testify_before_restore(
    archive: &Archive,
    node: &BackupNode,
) -> Result<(), BackupError> {
    let witness = ArchiveWitness::of(node)?;
    if archive.storage.has(&witness.path)? {
        witness.testify(archive, node)?;
    }
    Ok(())
}

pub(super) fn is_copy(failure: &BackupError) -> bool {
    failure.code.as_deref() == Some(COPY)
}

/// Asks a follower whether it is running. An archive that fails or hangs gives no answer.
fn is_answered(storage: Arc<dyn ObjectStorage>, question: String) -> Result<bool, BackupError> {
    let (answer, answered) = sync_channel(1);
    let ask = move || {
        // The second object shows that the question has not vanished with a mount.
        let control = format!("{question}.control");
        [&control, &question]
            .iter()
            .try_for_each(|it| storage.put(it, &[]))?;
        sleep(ANSWERED_WITHIN);
        let is_answered = !storage.has_now(&question)? && storage.has_now(&control)?;
        [&control, &question]
            .iter()
            .try_for_each(|it| storage.delete(it))?;
        Ok::<_, BackupError>(is_answered)
    };
    spawn("archive-question", move || drop(answer.send(ask())))?;
    Ok(matches!(
        answered.recv_timeout(2 * ANSWERED_WITHIN),
        Ok(Ok(true))
    ))
}

pub(super) fn open(folder: &Path, name: &str) -> io::Result<File> {
    let folder = folder.join(FOLDER);
    let (path, mut options) = (folder.join(name), File::options());
    if !path.exists() {
        platform::create_private_folder(&folder)?;
        platform::create_private(&path)?;
        folder
            .ancestors()
            .take(2)
            .try_for_each(platform::sync_folder)?;
    }
    options.read(true).write(true).open(path)
}

fn read(file: &mut File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(512).read_to_end(&mut bytes).map(|_| bytes)
}

/// Writes less than a sector in place, which is atomic, and needs no room on a full disk.
fn overwrite(file: &mut File, bytes: &[u8]) -> io::Result<()> {
    file.rewind()?;
    file.write_all(bytes)?;
    platform::flush_file(file)
}

/// The folder in the data folder.
pub(super) const FOLDER: &str = "archives";
/// A follower looks for a question once a second.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);
const COPY: &str = "archive_of_another_copy";

#[cfg(test)]
meshwork_test_formats::pin_format!(
    archive_witnesses,
    super::objects::ARCHIVE_VERSION,
    [WriterPosition]
);
