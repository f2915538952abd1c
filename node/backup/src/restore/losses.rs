//! The plan of a restore: the present values and settings that going back would replace.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_node::strong::Backup;
use meshwork_sync::is_own;

use super::{BackupSource, Restoring, has_settings};
use crate::error::BackupError;
use crate::observer::{BackupObserver, Progress};
use crate::saved::RestoreMode;
use crate::selection::{Selection, is_meant};
use crate::transport::BackupNode;
use crate::{source, strong};

/// The changes since a backup that [`RestoreMode::GoBack`] would replace.
///
/// Keys without a present value are not listed, because they lose nothing.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct RestoreLosses {
    /// The keys with a later value.
    pub keys: BTreeSet<String>,
    /// The namespaces and patterns with later settings, schemas or quotas.
    pub settings: BTreeSet<String>,
    /// The keys and other parts that cannot be read, and thus may have later values.
    pub unknown: BTreeSet<String>,
}

impl BackupSource {
    /// Compares the selected keys with the mesh, or everything without a selection. Nothing changes.
    pub fn losses(
        &self,
        node: &BackupNode,
        only: &[Selection],
        observer: &dyn BackupObserver,
    ) -> Result<RestoreLosses, BackupError> {
        let mut restoring = Restoring::begin(node, observer, &*self.0, only, RestoreMode::DryRun)?;
        restoring.keys.losses = Some(RestoreLosses::default());
        restoring.ordinary_keys(&Progress::of_keys(observer, None))?;
        restoring.keys.flush_files(&BTreeSet::new())?;
        let mut losses = restoring.keys.losses.unwrap_or_default();

        if let Some(mut records) = self.0.head().records()? {
            records.select(|name| has_settings(only, name));
            losses.settings = records.replaced_settings(&source::records(node)?);
        }

        if let Some(saved) = self.strong()? {
            match replaced_strong_keys(node, &saved, only) {
                Ok(keys) => losses.keys.extend(keys),
                Err(_) => losses.unknown.extend(["the strong keys".to_owned()]),
            }
        }
        Ok(losses)
    }
}

impl RestoreLosses {
    /// Whether the restore is known to replace nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.settings.is_empty() && self.unknown.is_empty()
    }
}

/// Returns the selected strong keys of applications that have another value now than in a backup.
fn replaced_strong_keys(
    node: &BackupNode,
    saved: &Backup,
    only: &[Selection],
) -> Result<Vec<String>, BackupError> {
    let keys = saved.keys.iter().map(|(key, it)| (key, &it.value));
    let selected = keys.filter(|(key, _)| is_meant(only, key) && !is_own(key.namespace()));
    let selected = BTreeMap::from_iter(selected);
    if selected.is_empty() {
        return Ok(Vec::new());
    }
    let Some(bytes) = strong::fetch(node)? else {
        return Ok(Vec::new());
    };

    let present = Backup::decode(&bytes).map_err(BackupError::unavailable)?;
    let replaced = present
        .keys
        .iter()
        .filter(|(key, now)| selected.get(key).is_some_and(|it| **it != now.value));
    Ok(replaced.map(|(key, _)| key.to_string()).collect())
}
