//! `/v1/logs`: event logs.

use meshwork_node::internals::event_log::PAGE_MAX;
use meshwork_node::{Appended, EventLog, LogCursor};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::request::{KeyRequest, options};
use super::session::SessionMesh;
use super::{DoorFailure, Json, JsonBody, JsonResult, KeyPath, Parameters};
use crate::answers::logs::{AppendedEntry, EntriesPage, ListedEntry};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct EntriesQuery {
    /// The `cursor` of an earlier answer, or the id of an entry. By default `start`.
    from: Option<String>,
    /// The largest number of entries.
    #[cfg_attr(test, schemars(range(min = 1, max = PAGE_MAX), extend("default" = PAGE_MAX)))]
    limit: Option<usize>,
    level: Option<String>,
    timeout_ms: Option<u64>,
}

pub(super) async fn append(asked: KeyRequest, body: JsonBody) -> JsonResult<AppendedEntry> {
    if body.bytes().is_empty() {
        let message = "the body is empty: send the entry as JSON";
        return Err(DoorFailure::bad("bad_json", message));
    }
    let value: Box<RawValue> = body.parse()?;
    let Appended {
        id, acknowledged, ..
    } = asked.append(value).await?;
    let id = id.to_string();
    Ok(Json(AppendedEntry { id, acknowledged }))
}

pub(super) async fn read(
    SessionMesh(mesh): SessionMesh,
    KeyPath(stream): KeyPath,
    Parameters(asked): Parameters<EntriesQuery>,
) -> JsonResult<EntriesPage<ListedEntry>> {
    let from = asked.from.as_deref().map(str::parse::<LogCursor>);
    let from = from.transpose();
    let from = from.map_err(|error| DoorFailure::bad("bad_cursor", error))?;
    if asked.limit == Some(0) {
        return Err(DoorFailure::bad("bad_query", "limit must be at least 1"));
    }
    let limit = asked.limit.unwrap_or(PAGE_MAX).min(PAGE_MAX);
    let options = options(asked.level.as_deref(), asked.timeout_ms)?;
    let log = EventLog::new(mesh, &stream)?.with(options);
    let page = log.read_page(from.unwrap_or_default(), limit).await?;
    let entries = page.entries.into_iter().map(|entry| ListedEntry {
        id: entry.id.to_string(),
        at_ms: entry.id.at_ms(),
        late: entry.late,
        estimated: entry.estimated,
        expires_at_ms: entry.expires_ms,
        value: entry.json,
    });
    Ok(Json(EntriesPage {
        entries: entries.collect(),
        cursor: page.cursor.to_string(),
        more: page.more,
        late_unknown: page.late_unknown.map(|reason| reason.to_string()),
        missing: page.missing,
        stale: page.stale,
    }))
}
