//! Writing to an archive: once, or with a follower.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use meshwork_node::internals::settings::BackupSettings;

use super::catalog::LogPlace;
use super::follow::ArchiveFollower;
use super::objects::Archive;
use super::prune::prune;
use super::records::ChunkedRecords;
use super::snapshot::SnapshotScan;
use super::witness::{ArchiveWitness, FollowerSign};
use crate::age_file::Recipients;
use crate::error::{BackupError, FailureKind};
use crate::observer::BackupObserver;
use crate::source::note_saved;
use crate::transport::BackupNode;

/// An archive to write to, and its retention.
pub struct ArchivePlan {
    pub(super) archive: Archive,
    pub(super) keep: Duration,
    pub(super) sign: Option<FollowerSign>,
    folder: PathBuf,
}

/// The result of [`ArchivePlan::save`].
#[derive(Debug)]
#[non_exhaustive]
pub struct ArchiveRun {
    /// The number of saved keys, with tombstones.
    pub keys: u64,
    /// The growth of the archive.
    pub added_bytes: u64,
    /// The parts that could not be read. The backup is complete only without any.
    pub lacks: Vec<String>,
    /// Whether unreachable members may have newer values.
    pub stale: bool,
}

const KEEP: Duration = Duration::from_hours(30 * 24);

impl ArchivePlan {
    /// Plans plain backups of the node in `folder` to a directory, or to `s3://bucket/path`.
    pub fn new(folder: &Path, to: &str) -> Result<Self, BackupError> {
        Ok(Self {
            archive: Archive::new(to, Some(folder))?,
            keep: KEEP,
            sign: None,
            folder: folder.to_owned(),
        })
    }

    /// Returns the plan for `backup_to` in the settings of a node, if they have one.
    ///
    /// Call it before the node starts, because it refuses the clone of a running follower. After a
    /// crash, this check takes three to six seconds. A wrong setting is a [`FailureKind::Usage`].
    pub fn of_settings(folder: &Path) -> Result<Option<Self>, BackupError> {
        let settings = BackupSettings::read(folder).map_err(BackupError::failed)?;
        let Some(to) = settings.backup_to else {
            return Ok(None);
        };
        let wrong = |reason: &str| {
            BackupError::new(
                FailureKind::Usage,
                format!("the backup in settings.toml cannot start: {reason}"),
            )
        };
        if !to.contains("://") && Path::new(&to).is_relative() {
            return Err(wrong(
                "`backup_to` needs an absolute path, or s3://bucket/path",
            ));
        }
        let keep = settings
            .backup_keep
            .map_or(Some(KEEP), |text| humantime::parse_duration(&text).ok());
        let keep = keep.ok_or_else(|| wrong("`backup_keep` is not a time; write it like 30d"))?;
        let recipients =
            Recipients::new(settings.backup_encrypt_to).map_err(|it| wrong(&it.message))?;
        if recipients.is_empty() && meshwork_node::encryption::is_encrypted(folder) {
            tracing::warn!(
                "unlike the data folder, the archive is not encrypted: see `backup_encrypt_to`"
            );
        }
        let plan = Self::new(folder, &to).map_err(|it| wrong(&it.message))?;
        plan.keep(keep).encrypt_to(recipients).signed().map(Some)
    }

    /// Sets how far a restore can go back, 30 days by default.
    #[must_use]
    pub fn keep(self, keep: Duration) -> Self {
        Self { keep, ..self }
    }

    /// Encrypts the archive. Its first backup fixes the recipients.
    #[must_use]
    pub fn encrypt_to(mut self, recipients: Recipients) -> Self {
        self.archive.recipients = recipients;
        self
    }

    /// Lets the next backup begin the archive anew, although this node has used it before.
    pub fn forget(&self) -> Result<(), BackupError> {
        self.archive.forget(&self.folder)
    }

    /// Creates the archive, or checks that it belongs to this mesh and to these recipients.
    pub fn check(&self, node: &BackupNode) -> Result<(), BackupError> {
        self.archive.create(node)
    }

    /// Lets this node continue the archive, although it has later writes of a clone or snapshot.
    pub fn take_over(&self, node: &BackupNode) -> Result<(), BackupError> {
        self.check(node)?;
        ArchiveWitness::of(node)?.take_over(&self.archive, node)
    }

    /// Adds the changes since the last backup, and deletes the states beyond the retention.
    pub fn save(
        &self,
        node: &BackupNode,
        observer: &dyn BackupObserver,
    ) -> Result<ArchiveRun, BackupError> {
        let (archive, keep) = (&self.archive, self.keep);
        self.check(node)?;
        ArchiveWitness::of(node)?.advance(archive, node)?;
        let written = SnapshotScan {
            archive,
            node,
            records: &ChunkedRecords::fetch(node)?,
            log: LogPlace::first_of(node)?,
            start: Default::default(),
            keep,
            observer,
        }
        .write();
        // A full storage needs pruning most. After other failures, the next run reuses the uploads.
        if written
            .as_ref()
            .err()
            .is_none_or(|it| it.kind == FailureKind::Refused)
            && let Err(error) = prune(archive, keep)
        {
            observer.note(&format!("old states were not deleted: {error}"));
        }
        let (name, report) = written?;
        if let Some(warning) = archive.storage.warning() {
            observer.note(&format!("warning: {warning}"));
        }
        if report.lacks.is_empty() {
            note_saved(node, name.began_ms);
        }
        Ok(ArchiveRun {
            keys: report.keys,
            added_bytes: archive.added_bytes.swap(0, Relaxed),
            lacks: report.lacks,
            stale: report.stale,
        })
    }

    /// Saves all changes from now on, on threads of its own. Failures are logged and retried.
    pub fn follow(self, node: &BackupNode) -> Result<ArchiveFollower, BackupError> {
        ArchiveFollower::start(node, self.signed()?)
    }

    fn signed(mut self) -> Result<Self, BackupError> {
        if self.sign.is_none() {
            self.sign = FollowerSign::raise(&self.folder, &self.archive)?;
        }
        Ok(self)
    }
}

impl fmt::Debug for ArchivePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ArchivePlan")
            .field(&self.archive.name)
            .finish()
    }
}
