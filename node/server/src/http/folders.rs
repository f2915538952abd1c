//! `/v1/folders`: folders of this machine that are in sync with files in the mesh.
//!
//! These routes give access to the files of the node's user. They therefore accept only `door.token`,
//! and only on the API for programs on this machine.

use std::path::PathBuf;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use meshwork_node::internals::files::FileRewind;
use meshwork_sync::{InvalidKey, Key};
use serde::Deserialize;

use super::conditions::hash;
use super::versions::version_id;
use super::{Door, DoorFailure, Json, JsonResult, Parameters, Parsed, Path};
use crate::answers::bytes::Bytes;
use crate::answers::folders::{
    AppliedRewind, FolderRewind, FolderStatus, RewindAction, RewoundFile, SyncedFolderList,
    UnrewoundFile,
};
use meshwork_synced::{FolderChange, FolderFailure, NewFolder, RewindChanges, SyncedFolders};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FolderToSync"))]
#[serde(deny_unknown_fields)]
pub(super) struct FolderBody {
    /// The full path of the folder. Its last part is created if it does not exist.
    folder: PathBuf,
    /// The files in the mesh: a namespace such as `photos`, or a folder in it such as
    /// `photos/album`.
    target: String,
    /// Let new files from the mesh become placeholders.
    #[serde(default)]
    on_demand: bool,
    /// The length of all files with content above which those that were not used for longest become
    /// placeholders.
    quota_bytes: Option<u64>,
    /// Leave all other subfolders out on this machine. Each is a path in the folder, such as `2026/raw`.
    #[serde(default)]
    only: Vec<String>,
    /// Leave these subfolders out on this machine. Their files leave its disk, and stay in the mesh.
    #[serde(default)]
    without: Vec<String>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FolderChange"))]
#[serde(deny_unknown_fields)]
pub(super) struct ChangeBody {
    /// The full path of the folder.
    folder: PathBuf,
    /// The paths of files or folders in it, for `fetch` and `free`; an empty path stands for all.
    /// For `resolve`, the versions to keep.
    #[serde(default)]
    files: Vec<String>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct RewindQuery {
    /// The full path of the folder.
    folder: PathBuf,
    /// The path of a file or folder in it. By default, all files count.
    #[serde(default)]
    file: String,
    /// The time, in milliseconds since 1970.
    at_ms: u64,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RewindToApply"))]
#[serde(deny_unknown_fields)]
pub(super) struct RewindBody {
    /// The full path of the folder.
    folder: PathBuf,
    /// The `files` of `GET /v1/folders/rewind`, or some of them.
    files: Vec<RewoundFile>,
}

const STATE_UNKNOWN: &str = "the history does not show its state at that time";
const HAS_PATTERNS: &str = "its earlier patterns might send ignored files to all machines: to accept this, rewind this file by its name";
const MOVED_IN: &str = "it was moved here: rewind the whole folder to return it to its old name";

/// The last parts of the paths of changes.
pub(super) const CHANGES: &[&str] = &[
    "pause", "resume", "stop", "confirm", "undo", "fetch", "free", "resolve", "scan",
];

/// Refuses a request for any route of folders, unless it shows the token in the data folder.
pub(super) fn check_token(door: &Door, path: &str, shown: Option<&str>) -> Result<(), DoorFailure> {
    let is_owner = || shown.is_some_and(|it| door.tokens.is_of_data_folder(it));
    if !path.starts_with("/v1/folders") || door.gate.has_page() || is_owner() {
        return Ok(());
    }
    let message = "only the token in the data folder's file door.token controls synced folders: run `meshwork folder` on the machine of the node";
    Err(DoorFailure::forbidden("not_granted", message))
}

pub(super) async fn list(door: Door) -> JsonResult<SyncedFolderList> {
    let folders = folders_of(&door)?.list(&door.mesh).await?;
    Ok(Json(SyncedFolderList { folders }))
}

pub(super) async fn sync(door: Door, Parsed(body): Parsed<FolderBody>) -> JsonResult<FolderStatus> {
    if body.quota_bytes.is_some() && !body.on_demand {
        let message = "`quota_bytes` needs `on_demand`, because other folders have all files";
        return Err(DoorFailure::bad("bad_body", message));
    }
    let new = NewFolder {
        path: body.folder,
        target: body.target,
        on_demand: body.on_demand,
        quota_bytes: body.quota_bytes,
        only: body.only,
        without: body.without,
    };
    let synced = folders_of(&door)?.sync(&door.mesh, new).await?;
    Ok(Json(synced))
}

pub(super) async fn change(
    door: Door,
    Path(word): Path<String>,
    Parsed(body): Parsed<ChangeBody>,
) -> JsonResult<FolderStatus> {
    let change = match word.as_str() {
        "pause" => FolderChange::Pause,
        "resume" => FolderChange::Resume,
        "stop" => FolderChange::Stop,
        "confirm" => FolderChange::Confirm,
        "undo" => FolderChange::Undo,
        "fetch" => FolderChange::Fetch,
        "free" => FolderChange::Free,
        "resolve" => FolderChange::Resolve,
        "scan" => FolderChange::Scan,
        _ => {
            let message = format!("the path must end in one of: {}", CHANGES.join(", "));
            return Err(DoorFailure::missing("no_such_route", message));
        }
    };
    let folders = folders_of(&door)?;
    let changed = folders.change(&door.mesh, &body.folder, change, &body.files);
    Ok(Json(changed.await?))
}

pub(super) async fn rewind(
    door: Door,
    Parameters(asked): Parameters<RewindQuery>,
) -> JsonResult<FolderRewind> {
    let folders = folders_of(&door)?;
    let plan = folders.rewind(&door.mesh, &asked.folder, &asked.file, asked.at_ms);
    let plan = plan.await?;

    let (mut files, mut kept) = (Vec::new(), Vec::new());
    for (key, finding) in plan.files {
        let rewound = |action, version: Option<u64>| RewoundFile {
            key: bytes_of(&key),
            action,
            version: version.map(|id| format!("{id:016x}")),
            replaced_ms: finding.replaced_ms,
            hashes: None,
        };
        match finding.change {
            FileRewind::Stays => {}
            FileRewind::Replace(id) => files.push(rewound(RewindAction::Replace, Some(id))),
            FileRewind::Restore(id) => files.push(rewound(RewindAction::Restore, Some(id))),
            FileRewind::Delete => files.push(rewound(RewindAction::Delete, None)),
            FileRewind::Resolve => files.push(RewoundFile {
                hashes: Some(
                    finding
                        .contents
                        .iter()
                        .map(|it| HEXLOWER.encode(it))
                        .collect(),
                ),
                ..rewound(RewindAction::Resolve, None)
            }),
            FileRewind::Patterns => kept.push(unrewound(&key, HAS_PATTERNS)),
            FileRewind::Unknown => kept.push(unrewound(&key, STATE_UNKNOWN)),
            FileRewind::MovedIn => kept.push(unrewound(&key, MOVED_IN)),
        }
    }

    Ok(Json(FolderRewind {
        files,
        kept,
        complete_since_ms: plan.complete_since_ms,
    }))
}

pub(super) async fn apply_rewind(
    door: Door,
    Parsed(body): Parsed<RewindBody>,
) -> JsonResult<AppliedRewind> {
    let folders = folders_of(&door)?;

    let mut changes = RewindChanges::default();
    for file in body.files {
        let key = key_of(&file.key)?;
        match file.action {
            RewindAction::Delete => changes.deletions.push(key),
            RewindAction::Resolve => {
                let roots: Option<_> = file.hashes.iter().flatten().map(|it| hash(it)).collect();
                let wrong = || DoorFailure::bad("bad_version", "a hash has 64 hexadecimal digits");
                changes.resolutions.push((key, roots.ok_or_else(wrong)?));
            }
            RewindAction::Replace | RewindAction::Restore => {
                let id = version_id(&file.version.unwrap_or_default())?;
                changes.restores.push((key, id));
            }
        }
    }

    let failed = folders
        .apply_rewind(&door.mesh, &body.folder, changes)
        .await?;
    let kept = failed.iter().map(|(key, reason)| unrewound(key, reason));
    Ok(Json(AppliedRewind {
        kept: kept.collect(),
    }))
}

fn unrewound(key: &Key, reason: &str) -> UnrewoundFile {
    UnrewoundFile {
        key: bytes_of(key),
        reason: reason.to_owned(),
    }
}

fn bytes_of(key: &Key) -> Bytes<'static> {
    Bytes(
        [key.namespace().as_bytes(), b"/", key.name()]
            .concat()
            .into(),
    )
}

fn key_of(Bytes(bytes): &Bytes<'_>) -> Result<Key, InvalidKey> {
    let mut parts = bytes.splitn(2, |byte| *byte == b'/');
    let namespace = String::from_utf8_lossy(parts.next().unwrap_or_default());
    Key::new(&namespace, parts.next().unwrap_or_default())
}

fn folders_of(door: &Door) -> Result<Arc<SyncedFolders>, DoorFailure> {
    match door.gate.has_page() {
        false => Ok(SyncedFolders::of(&door.mesh)),
        true => {
            let message = "only programs on the machine of the node may sync its folders";
            Err(DoorFailure::forbidden("only_here", message))
        }
    }
}

impl From<FolderFailure> for DoorFailure {
    fn from(error: FolderFailure) -> Self {
        match error {
            FolderFailure::Target(error) => error.into(),
            FolderFailure::Namespace(error) => error.into(),
            FolderFailure::Stopped => Self::stopped(),
            FolderFailure::NotAPath(_) | FolderFailure::NoSubfolder(_) => {
                Self::bad("bad_folder", error)
            }
            FolderFailure::OtherFolder(_) => Self::bad("bad_body", error),
            FolderFailure::Missing(_) | FolderFailure::Unknown(_) => {
                Self::missing("no_such_folder", error)
            }
            FolderFailure::NoMarker => Self::conflict("no_marker", error),
            FolderFailure::InUse => Self::conflict("folder_in_use", error),
            FolderFailure::OtherTarget { .. } | FolderFailure::OtherMesh => {
                Self::conflict("other_target", error)
            }
            FolderFailure::Nested(_) | FolderFailure::DataFolder(_) => {
                Self::conflict("nested_folder", error)
            }
            FolderFailure::NoQuestion
            | FolderFailure::NoConflict(_)
            | FolderFailure::HasAllFiles => Self::conflict("nothing_to_do", error),
            FolderFailure::Closed | FolderFailure::BeforeHistory(_) | FolderFailure::NoHistory => {
                Self::conflict("no_history", error)
            }
            FolderFailure::Io(_) | FolderFailure::Replaced => Self::internal(error),
        }
    }
}
