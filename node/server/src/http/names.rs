//! `/v1/names`: lists keys or namespaces.

use axum::http::Uri;
use meshwork_sync::{Key, List, Listed, Prefix};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::many::{KEYS_MAX, values};
use super::request::{is_one, options};
use super::watch::parse;
use super::{Door, DoorFailure, Json, JsonResult, Parameters};
use crate::answers::bytes::Bytes;
use crate::answers::keys::NamesPage;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct NamesQuery {
    /// `namespace/` and the first characters of names. Without it, the answer lists the namespaces.
    prefix: Option<String>,
    /// List only names after this one: `next` of the previous answer, or any key of the namespace.
    #[serde(rename = "after")]
    _after: Option<String>,
    /// The maximum number of names. An answer with fewer names, or none, may still have `next`, to
    /// continue.
    #[cfg_attr(test, schemars(range(min = 1), extend("default" = 1000)))]
    limit: Option<usize>,
    level: Option<String>,
    timeout_ms: Option<u64>,
    /// `1` adds `found`, with the value of each key in the form of `POST /v1/keys`. A page then has
    /// at most 200 names.
    #[cfg_attr(test, schemars(with = "Option<crate::forms::ZeroOrOne>"))]
    values: Option<u8>,
}

pub(super) async fn list(
    door: Door,
    uri: Uri,
    Parameters(asked): Parameters<NamesQuery>,
) -> JsonResult<NamesPage<'static, Box<RawValue>>> {
    let prefix = asked.prefix.as_deref().map(parse).transpose()?;
    if asked.limit == Some(0) {
        return Err(DoorFailure::bad("bad_query", "limit must be at least 1"));
    }
    let with_values = is_one("values", asked.values)?;
    if with_values && prefix.is_none() {
        let message = "values=1 needs a prefix, such as prefix=notes/";
        return Err(DoorFailure::bad("bad_query", message));
    }
    let names_max = match with_values {
        true => KEYS_MAX,
        false => usize::MAX,
    };
    let after = after(&uri).map(|after| behind(prefix.as_ref(), after));
    let options = options(asked.level.as_deref(), asked.timeout_ms)?;
    let list = List {
        prefix,
        after: after.transpose()?,
        names_max: asked.limit.unwrap_or(1_000).min(names_max),
        level: options.level,
        timeout: options.timeout,
    };
    let namespace = list.prefix.as_ref().map(|prefix| prefix.namespace.clone());
    let Listed {
        names,
        next,
        missing,
        stale,
    } = door.mesh.list(list).await?;
    let whole = |name: Vec<u8>| match &namespace {
        Some(namespace) => Bytes([namespace.as_bytes(), b"/", &*name].concat().into()),
        None => Bytes(name.into()),
    };
    let found = match namespace.as_ref().filter(|_| with_values) {
        Some(namespace) => {
            let keys = names.iter().map(|name| Key::new(namespace, name));
            let keys = keys.collect::<Result<Vec<_>, _>>()?;
            Some(values(&door.mesh, keys).await?)
        }
        None => None,
    };
    Ok(Json(NamesPage {
        names: names.into_iter().map(whole).collect(),
        found,
        next: next.map(whole),
        missing,
        stale,
    }))
}

/// Returns the bytes of `after`, which need not be valid UTF-8.
pub(super) fn after(uri: &Uri) -> Option<Vec<u8>> {
    let mut pairs = uri.query()?.split('&');
    let after = pairs.find_map(|pair| pair.strip_prefix("after="))?;
    Some(percent_decode_str(&after.replace('+', " ")).collect())
}

/// Returns the name of a key that is given with its namespace, in the form of an answer; or the
/// name of a namespace.
pub(super) fn behind(prefix: Option<&Prefix>, after: Vec<u8>) -> Result<Vec<u8>, DoorFailure> {
    let Some(Prefix { namespace, .. }) = prefix else {
        return Ok(after);
    };
    let name = after.strip_prefix(namespace.as_bytes());
    let name = name.and_then(|name| name.strip_prefix(b"/"));
    let name = name.ok_or_else(|| {
        let message = format!("after must be a key of the same namespace, such as {namespace}/a");
        DoorFailure::bad("bad_query", message)
    })?;
    if name.len() > Key::NAME_BYTES_MAX {
        return Err(DoorFailure::bad("bad_query", "after is too long for a key"));
    }
    Ok(name.to_vec())
}
