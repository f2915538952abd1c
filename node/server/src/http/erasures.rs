//! `/v1/erasures`: erases keys and prefixes on all nodes.

use std::time::Duration;

use meshwork_node::RequestError;
use meshwork_node::internals::admin::{erasures, pending_erasers, reopen_erased};
use meshwork_protocol::internals::ErasureDelay;
use meshwork_sync::{ErasureState, Prefix, RefuseErasure};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::request::options;
use super::{Door, DoorFailure, Json, JsonResult, Parsed};
use crate::answers::erasures::ErasureReport;

/// The subject of an erasure.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct ErasedPaths {
    /// Prefixes that end with a slash, such as `app/ann/`, or single keys.
    prefixes: Vec<String>,
    /// How long to wait for the confirmations of reachable members.
    timeout_ms: Option<u64>,
}

const LOOK_EVERY: Duration = Duration::from_millis(50);

const REMAINS: [&str; 7] = [
    "backups, archives, and the disks of former members",
    "claims, strong keys, and the data of jobs and sagas",
    "the names of the erased prefixes and keys",
    "stored answers to requests with an Idempotency-Key, for a day",
    "copies on leaves and in browsers until they connect, and their refused edits until dismissed",
    "files in paused folders until they resume, and files that were never synced",
    "old bytes that storage engines have not compacted yet, or that disks have not overwritten",
];

impl ErasedPaths {
    /// Checks the request, and returns its deadline.
    fn check(&self) -> Result<Instant, DoorFailure> {
        for path in &self.prefixes {
            Prefix::parse(path)?;
        }
        Ok(Instant::now() + options(None, self.timeout_ms)?.timeout)
    }
}

pub(super) async fn list(door: Door) -> JsonResult<ErasureReport> {
    let erasures = erasures(&door.mesh)
        .await
        .ok_or_else(DoorFailure::stopped)?;
    let mut report = confirmations(&door, Instant::now()).await?;
    for state in [ErasureState::Erased, ErasureState::Reopening] {
        report.erased.extend(erasures.paths(state).cloned());
    }
    Ok(Json(report))
}

pub(super) async fn erase(
    door: Door,
    Parsed(asked): Parsed<ErasedPaths>,
) -> JsonResult<ErasureReport> {
    let (until, mut erased, mut refused) = (asked.check()?, Vec::new(), Vec::new());
    for path in asked.prefixes {
        match meshwork_node::internals::admin::erase(&door.mesh, path.clone()).await {
            Ok(()) => erased.push(path),
            Err(RequestError::Refused(reason)) if reason != RefuseErasure::NotAllowed => {
                refused.push((path, reason.to_string()));
            }
            Err(error) => return Err(error.into()),
        }
    }
    if Box::pin(meshwork_node::internals::quotas::prune_shares(&door.mesh))
        .await
        .is_err()
    {
        let reason = "the names of deleted strong keys may remain, because too few replicas or voters answered: repeat the command";
        refused.push(("meshwork.fleet/share/".into(), reason.into()));
    }
    Ok(Json(ErasureReport {
        erased,
        refused: refused.into_iter().collect(),
        remains: REMAINS.map(String::from).into(),
        ..confirmations(&door, until).await?
    }))
}

pub(super) async fn reopen(
    door: Door,
    Parsed(asked): Parsed<ErasedPaths>,
) -> JsonResult<ErasureReport> {
    let until = asked.check()?;
    loop {
        let are_open = reopen_erased(&door.mesh, asked.prefixes.clone()).await?;
        let report = confirmations(&door, until).await?;
        if are_open {
            return Ok(Json(report));
        }
        let names = [report.working, report.away, report.old_release].concat();
        if !names.is_empty() {
            let message = format!(
                "reopening needs the confirmation of {}: start, upgrade or remove these members, and try again",
                names.join(", ")
            );
            return Err(DoorFailure::unavailable("unavailable", message));
        }
    }
}

/// Waits for the reachable members, and reports all that have not confirmed the erasures.
async fn confirmations(door: &Door, until: Instant) -> Result<ErasureReport, DoorFailure> {
    loop {
        let mut report = ErasureReport::default();
        for (name, delay) in pending_erasers(&door.mesh)
            .await
            .ok_or_else(DoorFailure::stopped)?
        {
            match delay {
                ErasureDelay::Working => report.working.push(name),
                ErasureDelay::Away => report.away.push(name),
                ErasureDelay::OldRelease => report.old_release.push(name),
            }
        }
        if report.working.is_empty() || Instant::now() >= until {
            return Ok(report);
        }
        sleep(LOOK_EVERY).await;
    }
}

impl From<RefuseErasure> for DoorFailure {
    fn from(error: RefuseErasure) -> Self {
        if let RefuseErasure::Store(failure) = error {
            return failure.into();
        }
        match error == RefuseErasure::NotAllowed {
            true => Self::not_allowed(error),
            false => Self::conflict("erased", error),
        }
    }
}
