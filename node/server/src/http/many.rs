//! `POST /v1/keys`: reads several keys in one request.

use axum::Extension;
use futures::{StreamExt, stream};
use meshwork_node::internals::access::{Access, with_key};
use meshwork_node::{Mesh, Options};
use meshwork_sync::{Key, Right};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::ops::Data;
use super::request::options;
use super::session::SessionMesh;
use super::strong_txn::parse;
use super::{DoorFailure, Json, JsonResult, Parameters, Parsed, follow};
use crate::answers::keys::FoundKeys;

/// The largest number of keys in one request.
pub(super) const KEYS_MAX: usize = 200;
/// The number of keys that are read concurrently in a local network.
const AT_ONCE: usize = 16;

/// The keys to read.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct WantedKeys {
    /// The keys, each as `namespace/name`.
    #[cfg_attr(test, schemars(length(max = KEYS_MAX)))]
    keys: Vec<Data>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct ManyQuery {
    level: Option<String>,
    timeout_ms: Option<u64>,
}

pub(super) async fn read(
    SessionMesh(mesh): SessionMesh,
    Extension(access): Extension<Access>,
    Parameters(asked): Parameters<ManyQuery>,
    Parsed(wanted): Parsed<WantedKeys>,
) -> JsonResult<FoundKeys<Box<RawValue>>> {
    let options = options(asked.level.as_deref(), asked.timeout_ms)?;
    if wanted.keys.len() > KEYS_MAX {
        let message = format!("a request can read at most {KEYS_MAX} keys");
        return Err(DoorFailure::too_large(message));
    }
    let mut keys = Vec::with_capacity(wanted.keys.len());
    for name in &wanted.keys {
        let key = parse(name)?;
        access.check(&with_key(Right::Read, &key))?;
        keys.push(key);
    }
    let found = values(&mesh, keys, options).await?;
    Ok(Json(FoundKeys { found }))
}

/// Returns the value of each key, in the same form as the events of a watch.
pub(super) async fn values(
    mesh: &Mesh,
    keys: Vec<Key>,
    options: Options,
) -> Result<Vec<Box<RawValue>>, DoorFailure> {
    let at_once = mesh.reads_at_once(AT_ONCE).await;
    let read =
        stream::iter(keys).map(|key| async move { follow::value(mesh, &key, None, options).await });
    let read: Vec<Option<_>> = read.buffered(at_once).collect().await;
    let read: Option<Vec<_>> = read.into_iter().collect();
    read.ok_or_else(DoorFailure::stopped)
}
