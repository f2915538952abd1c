//! The state of the strong group in a backup.

use std::borrow::Cow;

use meshwork_node::strong::Backup;

use crate::error::{BackupError, FailureKind};
use crate::observer::BackupObserver;
use crate::restore::{LeftOutKey, RestoredKeys};
use crate::saved::RestoreMode;
use crate::selection::{Selection, is_meant};
use crate::transport::BackupNode;

/// The part of the strong group to restore.
pub(crate) struct StrongPlan<'a> {
    pub(crate) only: &'a [Selection],
    pub(crate) mode: RestoreMode,
    /// The time of the backup, in milliseconds since 1970.
    pub(crate) saved_ms: u64,
    pub(crate) observer: &'a dyn BackupObserver,
}

/// Returns the state of the strong group, unless the mesh has no group or has never used it.
pub(crate) fn fetch(node: &BackupNode) -> Result<Option<Vec<u8>>, BackupError> {
    if !has_group(node)? {
        return Ok(None);
    }
    let bytes = node.transport.export_strong()?;
    let backup = Backup::decode_with(&bytes, |_| false).map_err(BackupError::unavailable)?;
    let is_unused =
        backup.namespaces.is_empty() && backup.sequences.is_empty() && backup.token.0 == 0;
    Ok((!is_unused).then_some(bytes))
}

/// Returns a value that changes with the result of [`fetch`], or `None` if the mesh has no group.
/// Unlike `fetch`, this does not wake a sleeping group. Call it first.
pub(crate) fn mark(node: &BackupNode) -> Result<Option<u64>, BackupError> {
    if !has_group(node)? {
        return Ok(None);
    }
    node.transport.strong_revision().map(Some)
}

/// Fails at once if the group is known to lack a majority.
fn has_group(node: &BackupNode) -> Result<bool, BackupError> {
    let status = node.transport.strong_status()?;
    match status.no_majority {
        Some(sentence) => Err(BackupError::new(FailureKind::Unavailable, sentence)),
        None => Ok(status.group.is_some()),
    }
}

/// Merges the selected keys into the strong group. Without a selection, this includes numbers, jobs
/// and sagas.
pub(crate) fn restore(
    node: &BackupNode,
    bytes: &[u8],
    plan: &StrongPlan<'_>,
    all: &mut RestoredKeys,
) -> Result<(), BackupError> {
    let mut bytes = Cow::from(bytes);
    let mut part = Backup::decode(&bytes).map_err(BackupError::failed)?;
    if !plan.only.is_empty() {
        part.keys.retain(|(key, _)| is_meant(plan.only, key));
        part.namespaces
            .retain(|name| plan.only.iter().any(|it| it.namespace() == name));
        if part.namespaces.is_empty() {
            return Ok(());
        }
        bytes = part.encode().into();
    }
    let saved_ms = plan.only.is_empty().then_some(plan.saved_ms);
    let merged = node.transport.merge_strong(&bytes, plan.mode, saved_ms)?;
    for name in merged
        .names
        .iter()
        .filter(|_| plan.mode == RestoreMode::Merge)
    {
        plan.observer.note(&format!("the strong key {name} has another value in the backup: to get it, restore this key without --merge"));
    }
    let is_moved = saved_ms.is_some()
        && plan.mode != RestoreMode::DryRun
        && node.transport.strong_status()?.group != Some(part.group.to_string());
    for it in meshwork_node::internals::strong::sequences_in(&part)
        .iter()
        .take(if is_moved { SEQUENCES_NAMED } else { 0 })
    {
        let (name, last) = (&it.sequence, it.last_known);
        plan.observer.note(&format!("the sequence {name} had reached {last}, and may have jumped far ahead: see `meshwork strong sequences`"));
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

const SEQUENCES_NAMED: usize = 20;
