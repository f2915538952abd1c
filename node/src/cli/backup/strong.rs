//! The state of the strong group in a backup.

use std::borrow::Cow;

use meshwork::internals::doors::answers::strong::AgreedRevision;
use meshwork::strong::{Backup, STRONG_TIMEOUT, StrongStatus};
use meshwork_node::internals::strong::MergedStrong;

use super::is_meant;
use super::saved::RestoreMode;
use crate::cli::api_path::ApiPath;
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::restored::{LeftOutKey, RestoredKeys};
use crate::cli::selection::Selection;
use crate::cli::{output, strong_backup};

/// The part of the strong group to restore.
pub(super) struct StrongPlan<'a> {
    pub(super) only: &'a [Selection],
    pub(super) mode: RestoreMode,
    /// The time of the backup, in milliseconds since 1970.
    pub(super) saved_ms: u64,
}

/// The names of the strong namespaces.
pub(super) fn strong_namespaces(door: &NodeClient) -> Result<Vec<String>, Failure> {
    let StrongStatus { namespaces, .. } = door.get("strong/status")?;
    Ok(namespaces)
}

/// Returns the state of the strong group, unless the mesh has no group or has never used it.
pub(crate) fn fetch(door: &NodeClient) -> Result<Option<Vec<u8>>, Failure> {
    if !has_group(door)? {
        return Ok(None);
    }
    let (bytes, backup) = strong_backup::fetch(door)?;
    let is_unused =
        backup.namespaces.is_empty() && backup.sequences.is_empty() && backup.token.0 == 0;
    Ok((!is_unused).then_some(bytes))
}

/// Returns a value that changes with the result of [`fetch`], or `None` if the mesh has no group.
/// Unlike `fetch`, this does not wake a sleeping group. Call it first.
pub(crate) fn mark(door: &NodeClient) -> Result<Option<u64>, Failure> {
    if !has_group(door)? {
        return Ok(None);
    }
    let AgreedRevision { revision } =
        door.get(ApiPath::from("strong/revision").patient(STRONG_TIMEOUT))?;
    Ok(Some(revision))
}

/// Fails at once if the group is known to lack a majority.
fn has_group(door: &NodeClient) -> Result<bool, Failure> {
    let status: StrongStatus = door.get("strong/status")?;
    match status.no_majority {
        Some(sentence) => Err(Failure::new(Exit::Unavailable, sentence)),
        None => Ok(status.group.is_some()),
    }
}

/// Merges the selected keys into the strong group. Without a selection, this includes numbers, jobs
/// and sagas.
pub(super) fn restore(
    door: &NodeClient,
    bytes: &[u8],
    plan: &StrongPlan<'_>,
    all: &mut RestoredKeys,
) -> Result<(), Failure> {
    let mode = match plan.mode {
        RestoreMode::DryRun => "dry_run",
        RestoreMode::Merge => "add",
        RestoreMode::GoBack => "replace",
    };
    let (mut path, mut bytes) = (
        ApiPath::from("strong/merge").with("mode", mode),
        Cow::from(bytes),
    );
    if plan.only.is_empty() {
        path = path.with("saved_ms", plan.saved_ms.to_string());
    } else {
        let mut part = Backup::decode(&bytes)?;
        part.keys.retain(|(key, _)| is_meant(plan.only, key));
        part.namespaces
            .retain(|name| plan.only.iter().any(|it| it.namespace() == name));
        if part.namespaces.is_empty() {
            return Ok(());
        }
        bytes = part.encode().into();
    }
    let merged: MergedStrong = door.upload(path, &*bytes, bytes.len() as u64)?;
    if plan.mode == RestoreMode::Merge && merged.same > 0 {
        let path = ApiPath::from("strong/merge").with("mode", "dry_run");
        let differing: MergedStrong = door.upload(path, &*bytes, bytes.len() as u64)?;
        for name in &differing.names {
            output::note(format_args!(
                "# the strong key {} has another value in the backup: to get it, restore this key without --merge",
                output::one_line(name)
            ));
        }
    }
    all.restored += merged.restored;
    all.same += merged.same;
    if let Some(names) = &mut all.names {
        names.extend(merged.names);
    }
    let left_out = merged.left_out.into_iter();
    all.left_out
        .extend(left_out.map(|(key, why)| LeftOutKey { key, why }));
    Ok(())
}
