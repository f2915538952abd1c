//! The archive as a witness, which keeps copies of a node from overwriting its backup.
//!
//! Before each log segment and each snapshot, a node draws a new position, and stores it in its
//! data folder and then in the archive. A folder without the position of the archive is a copy.
//! The archive also returns the position of the store, so that a copy stops reusing dots.
//!
//! The clone of an idle node has that position, and looks like a node that has crashed. It
//! therefore leaves a question for the follower that it was copied from. The question proves to
//! that follower that it is the original, however late it arrives, and the original then takes the
//! archive back. A quick answer also keeps the clone from starting.

use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread::sleep;
use std::time::Duration;

use meshwork_base::locked::Locked;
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
    tenure: Arc<Locked<Tenure>>,
}

/// The facts that a running writer has learned about its own position.
#[derive(Default)]
struct Tenure {
    /// The series that this writer has continued last.
    held: Option<u64>,
    /// The series that a clone of this writer has copied.
    cloned: Option<u64>,
    /// The reason why the archive has not taken the last position.
    unwritten: Option<String>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct WriterPosition {
    /// Names the file in the data folder, so that the archive may move.
    series: u64,
    count: u64,
    random: u64,
}

/// The position of the data folder, and that of the store.
type WitnessRecord = (WriterPosition, Option<Vec<u8>>);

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
            tenure: Arc::default(),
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
        let stored: Option<WitnessRecord> = if_intact(archive.get_plain(&self.path))?;
        let (writer, store) = stored.unzip();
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
        let Some(_lock) = self.lock(archive)? else {
            return Ok(());
        };
        let (witnessed, store) = self.testify(archive, node)?;
        self.draw(archive, witnessed, store)
    }

    /// Records that a clone has copied the position of this writer.
    pub(super) fn note_cloned(&self) {
        let mut tenure = self.tenure.lock();
        tenure.cloned = tenure.held;
    }

    /// Takes the archive back if a clone of this writer has continued it, and returns whether it has.
    ///
    /// The clone has no position in the new series. `--take-over` also begins a series, so the
    /// decision of an operator stands.
    pub(super) fn reclaim(
        &self,
        archive: &Archive,
        node: &BackupNode,
    ) -> Result<bool, BackupError> {
        let Some(cloned) = self.tenure.lock().cloned else {
            return Ok(false);
        };
        let Some(_lock) = self.lock(archive)? else {
            return Ok(false);
        };

        let stored: Option<WitnessRecord> = if_intact(archive.get_plain(&self.path))?;
        let Some((last, _)) = stored.filter(|it| it.0.series == cloned) else {
            return Ok(false);
        };
        let (own, _) = read_positions(&mut open(&self.folder, &last.file_name())?)?;
        if last.is_continued_by(&own) {
            return Ok(false);
        }

        tracing::warn!(archive = %archive.name, "a clone has written to the archive, so this node takes it back");
        let (_, store) = self.testify(archive, node)?;
        self.draw(archive, None, store).map(|()| true)
    }

    /// Returns a warning while the archive refuses the positions.
    pub(super) fn warning(&self) -> Option<String> {
        let reason = self.tenure.lock().unwritten.clone()?;
        Some(format!(
            "the archive cannot tell this node from a clone: {reason}"
        ))
    }

    /// Excludes the other writers of this data folder.
    fn lock(&self, archive: &Archive) -> io::Result<Option<File>> {
        let name = format!("lock-{:016x}", short_hash(archive.name.as_bytes()));
        let lock = open(&self.folder, &name).inspect_err(warn_unchecked).ok();
        lock.iter().try_for_each(File::lock)?;
        Ok(lock)
    }

    /// Stores the position after `witnessed`, or the first position of a new series.
    fn draw(
        &self,
        archive: &Archive,
        witnessed: Option<WriterPosition>,
        store: StorePosition,
    ) -> Result<(), BackupError> {
        let random = getrandom::u64()?;
        let last = witnessed.unwrap_or(WriterPosition {
            series: random,
            ..WriterPosition::default()
        });
        let Ok(mut file) = open(&self.folder, &last.file_name()).inspect_err(warn_unchecked) else {
            return Ok(());
        };

        // A rollback explains one difference. A second one stems from a copy that is still running.
        let (own, used_ms) = read_positions(&mut file)?;
        let continues = witnessed.is_none() || last.is_continued_by(&own);
        if !continues && store.healed_ms <= used_ms {
            return Err(copy_refusal(archive));
        }

        let next = WriterPosition {
            count: last.count.max(own[1].count).saturating_add(1),
            random,
            ..last
        };
        let positions = postcard::to_vec(&([last, next], store.healed_ms.max(used_ms)))?;
        if overwrite(&mut file, &positions).is_err() {
            return Ok(());
        }

        // A failure is no error: both positions are valid, and a full archive still has to be pruned.
        let written = archive.replace_plain(&self.path, &(next, store.position));
        let mut tenure = self.tenure.lock();
        tenure.held = Some(next.series);
        tenure.unwritten = written.err().map(|it| it.message);
        Ok(())
    }
}

impl WriterPosition {
    fn file_name(&self) -> String {
        format!("{:016x}", self.series)
    }

    /// Whether a folder with these two positions is the writer of this one.
    fn is_continued_by(&self, own: &[Self; 2]) -> bool {
        // An earlier position stems from an older copy of the archive.
        own.contains(self) || self.count < own[0].count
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
        let question =
            |run: [u8; 8]| format!("{WITNESSES}/{:016x}{QUESTION}", u64::from_be_bytes(run));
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

    /// Answers the question of a clone, and returns whether there was one.
    pub(super) fn answer(&self, archive: &Archive) -> Result<bool, BackupError> {
        let is_asked = archive.storage.has_now(&self.question)?;
        if is_asked {
            tracing::warn!(archive = %archive.name, "a clone of this node has started, and is refused");
            // A share may have cached that the name is absent, and would then skip the deletion.
            archive.storage.put(&self.question, &[])?;
            archive.storage.delete(&self.question)?;
        }
        Ok(is_asked)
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

/// Deletes the questions that no follower has seen for a day. Each start after a crash leaves one.
pub(super) fn prune_questions(archive: &Archive, now_ms: u64) -> Result<(), BackupError> {
    for object in archive.storage.list(WITNESSES)? {
        let age = Duration::from_millis(now_ms.saturating_sub(object.written_ms));
        if object.name.contains(QUESTION) && age > QUESTION_STAYS {
            let path = format!("{WITNESSES}/{}", object.name);
            archive.storage.delete(&path)?;
        }
    }
    Ok(())
}

fn copy_refusal(archive: &Archive) -> BackupError {
    let message = format!(
        "this node was cloned or rolled back, and {} has the writes of another copy. If this is a test clone, turn its backup off. To replace that history with this one, run `meshwork backup --to ARCHIVE --take-over`. To keep its writes and deletions of ordinary keys, first run `meshwork restore --from ARCHIVE --merge`",
        archive.name
    );
    let mut refusal = BackupError::new(FailureKind::Refused, message);
    refusal.code = Some(COPY.to_owned());
    refusal
}

/// A data folder that cannot be written is no reason to do without a backup.
fn warn_unchecked(error: &io::Error) {
    tracing::warn!(%error, "the backup cannot check whether this node is a clone");
}

/// Asks a follower whether it is running. An archive that fails or hangs gives no answer. The
/// question then stays, for a follower that sees it later.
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
        storage.delete(&control)?;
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

/// Returns the last two positions of a data folder, and the last rollback that has excused it.
fn read_positions(file: &mut File) -> io::Result<([WriterPosition; 2], Option<u64>)> {
    Ok(postcard::from_bytes(&[read(file)?, vec![0]].concat()).unwrap_or_default())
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
/// The ending of the name of a question.
const QUESTION: &str = ".asked";
const QUESTION_STAYS: Duration = Duration::from_hours(24);
const COPY: &str = "archive_of_another_copy";

#[cfg(test)]
meshwork_test_formats::pin_format!(
    archive_witnesses,
    super::objects::ARCHIVE_VERSION,
    [WriterPosition]
);
