//! `/v1/consumers`: readers of logs whose position is stored in the mesh.

use std::time::Duration;

use axum::Extension;
use meshwork_node::internals::access::{Access, check_node};
use meshwork_node::internals::event_log::{ConsumerPosition, PAGE_MAX, log_consumer};
use meshwork_node::{BatchReceipt, ConsumedBatch, LogConsumer, LogError};
use meshwork_sync::{Grant, Right};
use serde::Deserialize;
use tokio::time::timeout;

use super::request::options;
use super::watch::parse;
use super::{Door, DoorFailure, Json, JsonResult, KeyPath, Parameters, Parsed};
use crate::answers::Done;
use crate::answers::logs::{UnconfirmedEntries, UnconfirmedEntry};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct ConsumerQuery {
    /// `namespace/` and the first characters of the names of the logs.
    prefix: String,
    /// The largest number of entries.
    #[cfg_attr(test, schemars(range(min = 1, max = PAGE_MAX), extend("default" = PAGE_MAX)))]
    limit: Option<usize>,
    /// The time for which the node waits for an entry if there is none.
    #[cfg_attr(test, schemars(range(max = WAIT_MS_MAX)))]
    wait_ms: Option<u64>,
    /// A new consumer skips the entries before this time, in milliseconds since 1970. A consumer
    /// that has run before skips nothing further.
    since_ms: Option<u64>,
    level: Option<String>,
    timeout_ms: Option<u64>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct ConfirmationQuery {
    level: Option<String>,
    timeout_ms: Option<u64>,
}

/// The entries that a consumer has processed.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct Confirmation {
    /// The `receipt` of the answer that had the entries.
    receipt: String,
}

const WAIT_MS_MAX: u64 = 60_000;

pub(super) async fn read(
    door: Door,
    Extension(access): Extension<Access>,
    KeyPath(name): KeyPath,
    Parameters(asked): Parameters<ConsumerQuery>,
) -> JsonResult<UnconfirmedEntries> {
    // The route has only checked the right to write the position.
    let logs = parse(&asked.prefix)?;
    let need = Grant {
        right: Right::Read,
        within: Some(logs.clone()),
    };
    access.check(&Some(need.clone()))?;
    check_node(&door.mesh, &need).await?;

    if asked.limit == Some(0) {
        return Err(DoorFailure::bad("bad_query", "limit must be at least 1"));
    }
    let options = options(asked.level.as_deref(), asked.timeout_ms)?;
    let consumer = log_consumer(door.mesh.clone(), name, logs)?.with(options);
    let mut consumer = consumer.limit(asked.limit.unwrap_or(PAGE_MAX));
    if let Some(since_ms) = asked.since_ms {
        consumer = consumer.since(since_ms);
    }

    let wait = Duration::from_millis(asked.wait_ms.unwrap_or(0).min(WAIT_MS_MAX));
    let batch = next_batch(consumer, wait).await?;

    let entries = batch.entries.into_iter();
    let entries = entries.map(|(log, entry)| UnconfirmedEntry {
        log: log.to_string(),
        id: entry.id.to_string(),
        at_ms: entry.id.at_ms(),
        estimated: entry.estimated,
        value: entry.json,
    });
    Ok(Json(UnconfirmedEntries {
        entries: entries.collect(),
        receipt: batch.receipt.to_string(),
        more: batch.more,
        missing: batch.missing,
        stale: batch.stale,
        since_ms: Some(batch.since_ms).filter(|at_ms| *at_ms > 0),
        expired_since_ms: batch.expired_since_ms,
    }))
}

/// The first read has no deadline, because a scan that is always cut short would never end.
async fn next_batch(mut consumer: LogConsumer, wait: Duration) -> Result<ConsumedBatch, LogError> {
    let batch = consumer.read().await?;
    if wait.is_zero() || batch.more || !batch.entries.is_empty() {
        return Ok(batch);
    }

    timeout(wait, consumer.next()).await.unwrap_or(Ok(batch))
}

pub(super) async fn confirm(
    door: Door,
    KeyPath(name): KeyPath,
    Parameters(asked): Parameters<ConfirmationQuery>,
    Parsed(Confirmation { receipt }): Parsed<Confirmation>,
) -> JsonResult<Done> {
    let receipt = receipt.parse::<BatchReceipt>();
    let receipt = receipt.map_err(|error| DoorFailure::bad("bad_cursor", error))?;
    let options = options(asked.level.as_deref(), asked.timeout_ms)?;

    let position = ConsumerPosition::new(name)?;
    position.confirm(&door.mesh, &receipt, options).await?;
    Ok(Json(Done::default()))
}
