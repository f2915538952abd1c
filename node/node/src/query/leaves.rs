//! The table `leaves`, which a query of the namespace `meshwork.fleet` reads instead of a view.

use std::time::Instant;

use rusqlite::{Connection, params};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::answer::RowSet;
use super::definition::ViewDefinition;
use super::error::QueryError;
use super::local::blocking;
use super::reader::{ViewQuery, ViewReader, failure};
use crate::fleet::inventory::LeafInfo;
use crate::mesh::{Mesh, RequestError};

const TABLE: &str = "leaves";
const COLUMNS: &str = "id, name, labels, holds_name, ticket, release, member, heard_ms, waiting, \
    readings_waiting, readings_dropped, near_limits, revoked";

pub(super) async fn answer(mesh: &Mesh, query: ViewQuery) -> Result<RowSet, QueryError> {
    let namespace = query.namespace.clone();
    if query.scope.within.is_some() {
        return Err(QueryError::NotAllowed { namespace });
    }
    let listed = mesh.leaves("", "", usize::MAX).await;
    let leaves = match listed {
        Ok(leaves) => leaves,
        Err(RequestError::Stopped) => return Err(QueryError::Stopped),
        Err(reason) => {
            let reason = reason.to_string();
            return Err(QueryError::Stalled { namespace, reason });
        }
    };
    let cancelled = CancellationToken::new();
    let _cancel = cancelled.clone().drop_guard();
    blocking(move || {
        let reader = table_of(&leaves).map_err(|error| failure(&error, ""))?;
        reader.columns_of(&query)?;
        reader.select(&query, Instant::now() + query.timeout, cancelled)
    })
    .await
    .ok_or(QueryError::Stopped)?
}

fn table_of(leaves: &[LeafInfo]) -> rusqlite::Result<ViewReader> {
    let connection = Connection::open_in_memory()?;
    connection.execute_batch(&format!("CREATE TABLE {TABLE} ({COLUMNS}); BEGIN"))?;
    let places = vec!["?"; COLUMNS.split(',').count()].join(", ");
    let mut insert = connection.prepare(&format!("INSERT INTO {TABLE} VALUES ({places})"))?;
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    for leaf in leaves {
        insert.execute(params![
            leaf.id,
            leaf.name,
            json!(leaf.labels).to_string(),
            leaf.holds_name,
            leaf.ticket,
            leaf.release,
            leaf.member,
            signed(leaf.heard_ms),
            signed(leaf.waiting),
            signed(leaf.readings_waiting),
            signed(leaf.readings_dropped),
            json!(leaf.near_limits).to_string(),
            leaf.revoked,
        ])?;
    }
    drop(insert);
    connection.execute_batch("COMMIT")?;
    let reader = ViewReader::over(connection, TABLE, &ViewDefinition::new())?;
    Ok(reader.with_json(vec!["labels".into(), "near_limits".into()]))
}
