//! `/v1/query` and `/v1/views`: SQL over mirrored namespaces.

use std::collections::BTreeMap;

use axum::Extension;
use axum::http::Extensions;
use axum::response::{IntoResponse, Response};
use hyper::body::Body as HttpBody;
use meshwork_node::internals::access::Access;
use meshwork_node::internals::query::{
    Cell, LiveRows, QueryScope, RowSet, RowSplice, ShownRow, TIMEOUT, ViewQuery, differences, run,
};
use meshwork_node::{QueryError, SetView, ViewDefinition};
use meshwork_sync::{Grant, Right};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::answer::{taken_by, until_sent};
use super::events::{event, feed, place};
use super::request::timeout;
use super::session::SessionMesh;
use super::watch::parse;
use super::{Door, DoorFailure, Json, JsonResult, Parameters, Parsed, Path};
use crate::answers::Done;
use crate::answers::queries::{ChangedRows, QueryAnswer, SplicedRows, ViewList};

/// A query.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct AskedRows {
    /// The namespace. Its view is a table with the same name.
    namespace: String,
    /// A single `SELECT`.
    sql: String,
    /// The values for the question marks in the query. Bytes are written as `{"base64": "…"}`.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Vec<serde_json::Value>"))]
    parameters: Vec<Box<RawValue>>,
    /// How long the query may run, and how long it may wait for the view.
    #[cfg_attr(test, schemars(range(max = 60_000), extend("default" = 10_000)))]
    timeout_ms: Option<u64>,
    /// Whether booleans, lists and objects are returned as such, instead of as 1, 0 and text.
    #[serde(default)]
    typed: bool,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct LiveParameters {
    /// A single `SELECT`. The view is a table with the name of the namespace.
    sql: String,
    /// The values for the question marks in the query, as an array in JSON.
    parameters: Option<String>,
    timeout_ms: Option<u64>,
    /// Whether booleans, lists and objects are returned as such, instead of as 1, 0 and text.
    #[serde(default)]
    typed: bool,
}

/// The definition of an SQL view.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct WantedView {
    /// The columns with the paths of their fields in the value, such as `$.due`.
    columns: BTreeMap<String, String>,
    /// The indexes, each as a list of columns. A column that is not defined is the field with the
    /// same name.
    indexes: Vec<Vec<String>>,
    /// The columns with a full-text index. `value` stands for all texts in the value.
    search: Vec<String>,
}

/// Answers a query once.
pub(super) async fn once(
    door: Door,
    SessionMesh(mesh): SessionMesh,
    Extension(access): Extension<Access>,
    extensions: Extensions,
    Parsed(asked): Parsed<AskedRows>,
) -> Result<Response, DoorFailure> {
    let query = query(&access, asked)?;
    let place = door
        .limits()
        .queries
        .take_within(door.user(), 1, query.timeout)
        .await;
    let _place = place.map_err(|it| DoorFailure::no_permit(it, "queries"))?;
    let rows = run(&mesh, query).await?;
    let response = Json(shown(&rows)).into_response();
    let bytes = response.body().size_hint().lower();
    let taken = taken_by(&extensions);
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    taken.take(bytes, TIMEOUT).await?;
    Ok(until_sent(taken, response))
}

/// Streams the answers to a query, which runs again after changes.
pub(super) async fn live(
    door: Door,
    SessionMesh(mesh): SessionMesh,
    Extension(access): Extension<Access>,
    Path(namespace): Path<String>,
    Parameters(asked): Parameters<LiveParameters>,
) -> Result<Response, DoorFailure> {
    let place = place(&door)?;
    let parameters: Vec<Box<RawValue>> = match &asked.parameters {
        Some(parameters) => serde_json::from_str(parameters).map_err(|error| {
            let message = format!("`parameters` is no array in JSON: {error}");
            DoorFailure::bad("bad_query", message)
        })?,
        None => Vec::new(),
    };
    let query = query(
        &access,
        AskedRows {
            namespace,
            sql: asked.sql,
            parameters,
            timeout_ms: asked.timeout_ms,
            typed: asked.typed,
        },
    )?;
    let mut live = LiveRows::new(&mesh, query);
    // The status of the answer is that of the first run.
    let first = live.next().await.ok_or_else(DoorFailure::stopped)??;
    Ok(feed(&door, place, |events| async move {
        let rows = event("rows", &shown(&first));
        events.send(rows).await;
        let mut last = first;
        while let Some(answer) = live.next().await {
            let event = match answer {
                Ok(rows) => {
                    let event = match rows.columns == last.columns {
                        true => {
                            let splices = differences(&last.rows, &rows.rows);
                            event("changed", &changed(&splices, &rows))
                        }
                        false => event("rows", &shown(&rows)),
                    };
                    last = rows;
                    event
                }
                Err(error) if error.may_pass() => event("paused", &DoorFailure::from(error).body()),
                Err(error) => return events.fail(error).await,
            };
            events.send(event).await;
        }
    }))
}

pub(super) async fn views(door: Door) -> JsonResult<ViewList> {
    let views = door.mesh.views().await;
    let views = views.ok_or_else(DoorFailure::stopped)?;
    Ok(Json(ViewList { views }))
}

pub(super) async fn define(
    door: Door,
    Path(namespace): Path<String>,
    Parsed(wanted): Parsed<WantedView>,
) -> JsonResult<Done> {
    let mut definition = ViewDefinition::new();
    definition.columns = wanted.columns;
    definition.indexes = wanted.indexes;
    definition.search = wanted.search;
    door.mesh.set_view(&namespace, Some(definition)).await?;
    Ok(Json(Done {}))
}

pub(super) async fn remove(door: Door, Path(namespace): Path<String>) -> JsonResult<Done> {
    door.mesh.set_view(&namespace, None).await?;
    Ok(Json(Done {}))
}

/// Returns the query over those rows that the client may read.
fn query(access: &Access, asked: AskedRows) -> Result<ViewQuery, DoorFailure> {
    let within = Some(parse(&format!("{}/", asked.namespace))?);
    let within = match (
        access.check(&Some(Grant {
            right: Right::Read,
            within,
        })),
        access,
    ) {
        (Ok(()), _) => None,
        (Err(refused), Access::Granted(_, token) | Access::SignedIn(_, token, ..)) => {
            let keys = token
                .grants
                .iter()
                .filter_map(|grant| grant.within.as_ref());
            let keys = keys.filter(|it| {
                it.namespace == asked.namespace && token.allows(Right::Read, Some(it))
            });
            let names: Vec<Vec<u8>> = keys.map(|it| it.name.clone()).collect();
            if names.is_empty() {
                return Err(refused.into());
            }
            Some(names)
        }
        (Err(refused), Access::Everything | Access::Nobody(_)) => return Err(refused.into()),
    };

    let parameters = asked.parameters.iter().map(|it| Cell::raw_parameter(it));
    let parameters = parameters
        .collect::<Result<Vec<Cell>, _>>()
        .map_err(|error| {
            DoorFailure::bad("bad_json", format!("a parameter is not valid: {error}"))
        })?;
    Ok(ViewQuery {
        namespace: asked.namespace,
        sql: asked.sql,
        parameters,
        timeout: timeout(asked.timeout_ms)?.unwrap_or(TIMEOUT),
        scope: QueryScope {
            client: access.client().to_owned(),
            within,
            is_typed: asked.typed,
        },
    })
}

fn shown(rows: &RowSet) -> QueryAnswer<ShownRow<'_>> {
    QueryAnswer {
        columns: rows.columns.clone(),
        rows: rows.shown(),
        more: rows.more,
        age: rows.age.clone(),
    }
}

/// Returns the event for an answer that differs from the previous one by these splices.
fn changed<'a>(splices: &'a [RowSplice], rows: &'a RowSet) -> ChangedRows<ShownRow<'a>> {
    let splices = splices.iter().map(|splice| SplicedRows {
        at: splice.at,
        removed: splice.removed,
        rows: splice
            .rows
            .iter()
            .map(|cells| rows.shown_row(cells))
            .collect(),
    });
    ChangedRows {
        splices: splices.collect(),
        more: rows.more,
        age: rows.age.clone(),
    }
}

impl From<QueryError> for DoorFailure {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Stopped => Self::stopped(),
            QueryError::Sql { .. } => Self::bad("bad_sql", error),
            QueryError::Writes => Self::bad("only_reads", error),
            QueryError::Parameters { .. } | QueryError::Type { .. } => {
                Self::bad("bad_parameters", error)
            }
            QueryError::Slow { .. } => Self::late("slow_query", error),
            QueryError::TooLarge => Self::too_large(error),
            QueryError::NoView { .. } | QueryError::NotCombined { .. } => {
                Self::missing("no_view", error)
            }
            QueryError::Filling { .. } => Self::unavailable("filling", error),
            QueryError::Behind { .. } => Self::unavailable("behind", error),
            QueryError::Stalled { .. } => Self::unavailable("stalled", error),
            QueryError::NotAllowed { .. } => Self::not_allowed(error),
            QueryError::Busy => Self::busy(error),
            QueryError::Disconnected => Self::unavailable("unreachable", error),
            _ => Self::internal(error),
        }
    }
}

impl From<SetView> for DoorFailure {
    fn from(error: SetView) -> Self {
        match error {
            SetView::Definition(_) | SetView::Reserved { .. } => Self::bad("bad_view", error),
            SetView::Namespace(error) => error.into(),
            SetView::Mirror(error) => error.into(),
            _ => Self::internal(error),
        }
    }
}
