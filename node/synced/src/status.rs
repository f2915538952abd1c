//! The state of a folder, as users see it.

use std::time::Duration;

use meshwork_folder::OldFilesQuestion;
use serde::{Deserialize, Serialize};

use super::hidden_moves::STRAY;
use super::list::ListedFolder;
use super::open::OpenFolder;
use super::problem::FolderFailure;
use super::state::{FolderState, FolderTotals};

/// A synced folder.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schemas",
    derive(schemars::JsonSchema),
    schemars(rename = "SyncedFolder")
)]
pub struct FolderStatus {
    /// The path on the machine of the node.
    pub folder: String,
    /// The files in the mesh, such as `photos/album/`.
    pub target: String,
    /// The state of the sync.
    pub state: SyncState,
    /// The reason why nothing is synced, with the state `failed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The number of files with their content, and the length of all of them.
    pub files: u64,
    /// The length of these files.
    pub bytes: u64,
    /// The number of placeholders.
    pub placeholders: u64,
    /// The number of files that are still to be sent, fetched or changed.
    pub left: u64,
    /// The number of bytes that are still to be read or fetched for this.
    pub left_bytes: u64,
    /// Whether new files from the mesh become placeholders.
    pub on_demand: bool,
    /// The length of all files with content above which those that were not used for longest become
    /// placeholders.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
    /// If present, all other subfolders are left out on this machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub only: Vec<String>,
    /// The subfolders that are left out on this machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without: Vec<String>,
    /// Whether the system reports changed files. Otherwise only scans find them.
    pub watched: bool,
    /// The interval between two scans of the whole folder.
    #[serde(default)]
    pub scan_seconds: u64,
    /// With the state `waiting`: the folder agrees with this node, but some of its files are not
    /// safe yet, or no server is reachable. A file is safe on a server. In a mesh without servers, it
    /// is safe on any other member.
    #[serde(default)]
    pub undelivered: bool,
    /// With `undelivered`: the bytes that have yet to arrive.
    #[serde(default)]
    pub undelivered_bytes: u64,
    /// With `undelivered`: the names of the members that the folder waits for, each followed by
    /// `(offline)` or `(no room)` if that applies. Absent if any member will do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<String>,
    /// Whether the node had no room for a copy of the latest files that it edited or wrote offline. A version
    /// that is replaced before another member has fetched it is lost.
    #[serde(default)]
    pub without_copies: bool,
    /// Whether the node has found a restored backup within the last day, and has kept the newer files.
    #[serde(default)]
    pub restored: bool,
    /// A large part of the folder was deleted. Its user has to confirm this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted: Option<DeletedFiles>,
    /// The folder has old files that differ from the mesh. Its user has to confirm or discard them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_files: Option<OldFiles>,
    /// The first hundred files with concurrent versions.
    pub conflicts: Vec<String>,
    /// The first hundred files that are not in sync, with the reasons.
    pub problems: Vec<FileProblem>,
    /// The number of all files that are not in sync.
    pub problem_count: u64,
}

/// The state of the sync of a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SyncState {
    /// The folder and the mesh agree, and all files are safe.
    Synced,
    /// Files are being compared, sent or fetched.
    Working,
    /// The node has to reach other members first, to learn which files exist or to deliver changes.
    Waiting,
    /// The folder has old files, or a large part of it was deleted. Its user has to decide.
    Asking,
    /// A user has paused the sync.
    Paused,
    /// Nothing is synced, for example because the disk is not mounted.
    Failed,
}

/// Files that were deleted in a folder, and still exist in the mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct DeletedFiles {
    /// Their number.
    pub count: u64,
    /// The number of files that the folder had.
    pub of: u64,
    /// The first hundred paths.
    pub files: Vec<String>,
}

/// Files from a backup, or files of a joining folder that the mesh may have deleted long ago.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct OldFiles {
    /// Their number.
    pub count: u64,
    /// The first hundred paths.
    pub files: Vec<String>,
    /// The number of files that the folder has lost meanwhile, and that a confirmation deletes.
    pub missing_count: u64,
    /// The first hundred of their paths.
    pub missing: Vec<String>,
}

impl OldFiles {
    fn of(question: &OldFilesQuestion) -> Option<Self> {
        let files = question.files.iter().take(LISTED_MAX);
        let missing = question.missing.iter().take(LISTED_MAX);
        (!question.is_empty()).then(|| Self {
            count: question.files.len() as u64,
            files: files.map(|it| it.0.to_string()).collect(),
            missing_count: question.missing.len() as u64,
            missing: missing.map(ToString::to_string).collect(),
        })
    }
}

/// A file that is not in sync.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct FileProblem {
    /// The path in the folder.
    pub file: String,
    /// The reason.
    pub reason: String,
}

/// Maximum number of paths in each list.
const LISTED_MAX: usize = 100;
/// Maximum number of changed paths that are searched for conflicts. A first sync has more.
const EXAMINED_MAX: usize = 20_000;
/// The time for which the status reports a restore.
const RESTORE_SHOWN: Duration = Duration::from_hours(24);

impl FolderStatus {
    /// Describes a folder that is not open.
    pub(super) fn closed(
        folder: String,
        listed: &ListedFolder,
        failure: Option<&FolderFailure>,
    ) -> Self {
        Self {
            folder,
            target: listed.target.clone(),
            state: match (listed.paused, failure) {
                (true, _) => SyncState::Paused,
                (false, Some(_)) => SyncState::Failed,
                (false, None) => SyncState::Working,
            },
            problem: failure.filter(|_| !listed.paused).map(ToString::to_string),
            files: 0,
            bytes: 0,
            placeholders: 0,
            left: 0,
            left_bytes: 0,
            on_demand: listed.on_demand,
            quota_bytes: listed.quota_bytes,
            only: listed.only.clone(),
            without: listed.without.clone(),
            watched: false,
            scan_seconds: 0,
            undelivered: false,
            undelivered_bytes: 0,
            waits_for: Vec::new(),
            without_copies: false,
            restored: false,
            deleted: None,
            old_files: None,
            conflicts: Vec::new(),
            problems: Vec::new(),
            problem_count: 0,
        }
    }

    /// Adds the state of an open folder.
    pub(super) fn with(self, open: &OpenFolder) -> Self {
        let failure = open.check().err();
        let state = open.state.lock();
        let FolderTotals {
            files,
            bytes,
            placeholders,
        } = state.totals;
        let differing = state
            .differing
            .iter()
            .take(EXAMINED_MAX)
            .filter_map(|name| state.mesh.get_key_value(name));
        let conflicts = differing.filter(|(_, versions)| {
            let mut contents = versions.iter().map(|version| version.content);
            let first = contents.next();
            contents.any(|content| Some(content) != first)
        });
        let conflicts = conflicts.map(|(name, _)| name.to_string());
        let failed = state.failed.iter();
        let failed = failed.chain(state.uncleared.iter().map(|it| (&it.0, &it.1)));
        let failed = failed.map(|(path, reason)| (path, reason.as_str()));
        let left_out = state.left_out.iter();
        let left_out = left_out.map(|(path, reason)| (path, *reason));
        let unsupplied = state.undelivered.iter();
        let unsupplied = unsupplied.filter_map(|(path, reason)| Some((path, reason.as_deref()?)));
        let stray = state.stray.iter().map(|path| (path, STRAY));
        let problems = failed.chain(stray).chain(unsupplied).chain(left_out);
        let problem_count = problems.clone().count() as u64;
        let problems = problems.map(|(path, reason)| FileProblem {
            file: path.to_string(),
            reason: reason.to_owned(),
        });
        Self {
            state: match failure {
                Some(_) => SyncState::Failed,
                None => state_of(&state),
            },
            problem: failure.map(|failure| failure.to_string()),
            files,
            bytes,
            placeholders,
            scan_seconds: state.scans_every.as_secs(),
            left: state.progress.files as u64,
            left_bytes: state.progress.bytes - arrived_bytes(&state),
            watched: state.is_watched,
            without_copies: state.lacks_room,
            restored: state
                .restored_at
                .is_some_and(|at| at.elapsed().is_ok_and(|past| past < RESTORE_SHOWN)),
            deleted: state.question.as_ref().map(|question| DeletedFiles {
                count: question.deleted.len() as u64,
                of: question.of as u64,
                files: {
                    let deleted = question.deleted.iter().take(LISTED_MAX);
                    deleted.map(ToString::to_string).collect()
                },
            }),
            old_files: OldFiles::of(&state.old_files),
            conflicts: conflicts.take(LISTED_MAX).collect(),
            problems: problems.take(LISTED_MAX).collect(),
            problem_count,
            ..self
        }
    }
}

fn state_of(state: &FolderState) -> SyncState {
    if state.question.is_some() || !state.old_files.is_empty() {
        return SyncState::Asking;
    }
    if !state.is_mesh_complete || state.progress.waiting > 0 || state.has_unread {
        return SyncState::Waiting;
    }
    match agrees_with_node(state) && !state.progress.is_checking {
        true => SyncState::Synced,
        false => SyncState::Working,
    }
}

/// Whether no file is left to compare, send or fetch.
pub(super) const fn agrees_with_node(state: &FolderState) -> bool {
    state.progress.is_at_rest && !state.is_reading
}

/// Returns the number of bytes that have arrived of files that are being fetched.
fn arrived_bytes(state: &FolderState) -> u64 {
    let arrived = state.fetched.values().sum::<u64>();
    arrived.min(state.progress.bytes)
}
