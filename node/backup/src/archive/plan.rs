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
use super::retention::{self, ShorterRetention, WriterRetention};
use super::snapshot::SnapshotScan;
use super::witness::{ArchiveWitness, FollowerSign};
use crate::age_file::Recipients;
use crate::error::{BackupError, FailureKind};
use crate::observer::BackupObserver;
use crate::source::note_saved;
use crate::transport::BackupNode;

/// An archive to write to.
pub struct ArchivePlan {
    pub(super) archive: Archive,
    pub(super) retention: WriterRetention,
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
    /// The reason why the archive keeps more states than [`ArchivePlan::keep`] asks for.
    pub retention_warning: Option<String>,
}

impl ArchivePlan {
    /// Plans backups of the node in `folder` to a directory, or to `s3://bucket/path`. An encrypted
    /// node also needs [`ArchivePlan::encrypt_to`].
    pub fn new(folder: &Path, to: &str) -> Result<Self, BackupError> {
        Ok(Self {
            archive: Archive::new(to, Some(folder))?,
            retention: WriterRetention::default(),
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
        let keep = settings.backup_keep.as_deref();
        let keep = keep.map(parse_retention).transpose();
        let keep = keep.map_err(|why| wrong(&format!("`backup_keep` {why}")))?;

        let recipients = if settings.backup_plain && settings.backup_encrypt_to.is_empty() {
            Recipients::plain()
        } else {
            Recipients::new(settings.backup_encrypt_to).map_err(|it| wrong(&it.message))?
        };
        recipients.check(folder).map_err(|it| {
            let next = "set `backup_encrypt_to`, or `backup_plain = true`";
            wrong(&format!("{it}: {next}"))
        })?;

        let plan = Self::new(folder, &to).map_err(|it| wrong(&it.message))?;
        let plan = keep.into_iter().fold(plan, Self::keep);
        plan.encrypt_to(recipients).signed().map(Some)
    }

    /// Sets how far a restore can go back at least. A new archive keeps 30 days by default.
    ///
    /// The archive stores its retention. A backup lengthens it to this time, but only
    /// [`ArchivePlan::shorter_retention`] shortens it.
    #[must_use]
    pub fn keep(mut self, keep: Duration) -> Self {
        self.retention.wanted = Some(retention::in_milliseconds(keep));
        self
    }

    /// Reads the retention of the archive. Releases before 0.5.0 have stored none, and no state is
    /// deleted from such an archive.
    pub fn retention(&self) -> Result<Option<Duration>, BackupError> {
        retention::stored(&self.archive)
    }

    /// Plans to shorten the retention to the time of [`ArchivePlan::keep`], if it is longer.
    pub fn shorter_retention(
        &self,
        node: &BackupNode,
    ) -> Result<Option<ShorterRetention<'_>>, BackupError> {
        let Some(wanted) = self.retention.wanted else {
            return Ok(None);
        };
        self.check_writer(node)?;

        self.retention.settle(&self.archive)?;
        ShorterRetention::plan(&self.archive, wanted)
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
        self.archive.recipients.check(&self.folder)?;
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
        let archive = &self.archive;
        self.check_writer(node)?;
        let written = SnapshotScan {
            archive,
            node,
            records: &ChunkedRecords::fetch(node)?,
            log: LogPlace::first_of(node)?,
            start: Default::default(),
            keep: self.retention.settle(archive)?,
            observer,
        }
        .write();
        // A full storage needs pruning most. After other failures, the next run reuses the uploads.
        if written
            .as_ref()
            .err()
            .is_none_or(|it| it.kind == FailureKind::Refused)
            && let Err(error) = self.prune()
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
            retention_warning: self.retention.warning(),
        })
    }

    /// Saves all changes from now on, on threads of its own. Failures are logged and retried.
    pub fn follow(self, node: &BackupNode) -> Result<ArchiveFollower, BackupError> {
        self.archive.recipients.check(&self.folder)?;
        ArchiveFollower::start(node, self.signed()?)
    }

    /// Deletes the states beyond the retention. Returns `false` if it has given way to another writer.
    pub(super) fn prune(&self) -> Result<bool, BackupError> {
        self.retention.settle(&self.archive)?;
        prune(&self.archive)
    }

    /// Returns the reason why the archive keeps more data than expected. It sends no request.
    pub(super) fn warning(&self) -> Option<String> {
        let of_retention = self.retention.warning();
        of_retention.or_else(|| self.archive.storage.warning())
    }

    /// Also refuses the clone of a node.
    fn check_writer(&self, node: &BackupNode) -> Result<(), BackupError> {
        self.check(node)?;
        ArchiveWitness::of(node)?.advance(&self.archive, node)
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

/// Parses the time for which an archive keeps its states. The error continues the name of the option.
pub fn parse_retention(text: &str) -> Result<Duration, &'static str> {
    // Other backup programs mean months, and a retention of minutes would delete nearly all states.
    let number = text.trim().strip_suffix('m');
    if number.is_some_and(|it| it.trim().parse::<u64>().is_ok()) {
        return Err(
            "has the unit m, which may mean minutes or months; write it like 6min or 6months",
        );
    }
    humantime::parse_duration(text).or(Err("is not a time; write it like 30d"))
}
