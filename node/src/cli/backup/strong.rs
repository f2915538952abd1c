//! The state of the strong group in a backup.

use meshwork::internals::doors::answers::strong::StrongValue;
use meshwork::internals::protocol::EPOCH_NAMESPACE;
use meshwork::strong::{Backup, StrongStatus};
use serde_json::Value as Json;
use ureq::http::Method;

use super::saved::RestoreMode;
use super::{REACH, is_meant};
use crate::cli::api_path::ApiPath;
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::restored::RestoredKeys;
use crate::cli::selection::Selection;
use crate::cli::strong_backup;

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

/// Returns the state of the strong group, if it has any.
pub(crate) fn fetch(door: &NodeClient) -> Result<Option<Vec<u8>>, Failure> {
    match strong_namespaces(door)?.is_empty() {
        true => Ok(None),
        false => Ok(Some(strong_backup::fetch(door)?.0)),
    }
}

/// Restores the strong group as a whole if it is empty, and otherwise key by key.
pub(super) fn restore(
    door: &NodeClient,
    bytes: &[u8],
    plan: &StrongPlan<'_>,
    all: &mut RestoredKeys,
) -> Result<(), Failure> {
    let (backup, is_dry) = (Backup::decode(bytes)?, plan.mode == RestoreMode::DryRun);
    let mut there = strong_namespaces(door)?;
    // After a reset the group is empty, although the mesh still lists its namespaces.
    if plan.only.is_empty() && !is_dry {
        match door.upload::<Json>("strong/restore", bytes, bytes.len() as u64) {
            Ok(_) => {
                all.restored += backup
                    .keys
                    .iter()
                    .filter(|(key, _)| key.namespace() != EPOCH_NAMESPACE)
                    .count();
                return Ok(());
            }
            // The group is not empty: it has, for example, a lock.
            Err(failure) if failure.exit == Exit::Refused => there = strong_namespaces(door)?,
            Err(failure) => return Err(failure),
        }
    }
    let keys = backup.keys.iter();
    let keys: Vec<_> = keys
        .filter(|(key, _)| is_meant(plan.only, key) && key.namespace() != EPOCH_NAMESPACE)
        .collect();
    all.restore(&keys, |(key, _)| key, |(key, then)| {
            let namespace = key.namespace();
            if !there.iter().any(|name| name == namespace) {
                let why = format!(
                    "its namespace is not strong here. Create it: `meshwork namespace create {namespace} --strong`"
                );
                return Err(Failure::new(Exit::Refused, why));
            }
            let path = ApiPath::of("strong/keys", key).within(REACH.timeout);
            let differs = match door.get::<StrongValue<'_>>(path.clone()) {
                Err(failure) if failure.exit == Exit::NotFound => true,
                now => *now?.value.0 != *then.value,
            };
            if differs && !is_dry {
                door.send::<Json>(Method::PUT, path, &then.value)?;
            }
            Ok(differs)
        })
}
