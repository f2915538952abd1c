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
    /// `1` lists the keys with a further slash after the prefix as folders, such as `notes/2026/`.
    /// The node skips the keys within a folder. Continue only with `next`.
    #[cfg_attr(test, schemars(with = "Option<crate::forms::ZeroOrOne>"))]
    folders: Option<u8>,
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
    let as_folders = is_one("folders", asked.folders)?;
    if as_folders && with_values {
        let message = "folders have no values: leave out folders=1 or values=1";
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
    } = match as_folders {
        true => list_folders(&door, list).await?,
        false => door.mesh.list(list).await?,
    };
    let whole = |name: Vec<u8>| match &namespace {
        Some(namespace) => Bytes([namespace.as_bytes(), b"/", &*name].concat().into()),
        None => Bytes(name.into()),
    };
    let found = match namespace.as_ref().filter(|_| with_values) {
        Some(namespace) => {
            let keys = names.iter().map(|name| Key::new(namespace, name));
            let keys = keys.collect::<Result<Vec<_>, _>>()?;
            Some(values(&door.mesh, keys, options).await?)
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

/// Lists keys and folders. The listing seeks past each folder, so its cost follows the page.
async fn list_folders(door: &Door, mut list: List) -> Result<Listed, DoorFailure> {
    const SEEKS_MAX: usize = 32;
    const NAMES_PER_SEEK: usize = 16;
    let depth = list.prefix.as_ref().map_or(0, |it| it.name.len());
    let names_max = std::mem::replace(&mut list.names_max, NAMES_PER_SEEK).min(1_000);
    let (mut names, mut missing, mut stale) = (Vec::new(), 0, false);

    // The name of a folder stands for the place behind all of its keys.
    if let Some(after) = &mut list.after
        && folder_of(after, depth).is_some_and(|it| it.len() == after.len())
    {
        after.resize(Key::NAME_BYTES_MAX, u8::MAX);
    }

    'page: for _ in 0..SEEKS_MAX {
        let (part, before) = (door.mesh.list(list.clone()).await?, names.len());
        (missing, stale) = (part.missing.max(missing), stale || part.stale);
        for mut name in part.names {
            if list.after.as_ref().is_some_and(|after| name <= *after) {
                continue;
            }
            if names.len() == names_max {
                break 'page;
            }
            let folder = folder_of(&name, depth).map(Vec::from);
            names.push(folder.as_ref().unwrap_or(&name).clone());
            if let Some(folder) = folder {
                name = folder;
                name.resize(Key::NAME_BYTES_MAX, u8::MAX);
            }
            list.after = Some(name);
        }
        list.after = part.next.and_then(|next| list.after.take().max(Some(next)));
        if list.after.is_none() {
            break;
        }
        list.names_max = NAMES_PER_SEEK + 2 * (names.len() - before);
    }

    let next = list.after.map(|after| match folder_of(&after, depth) {
        Some(folder) if after.ends_with(&[u8::MAX]) => folder.into(),
        Some(_) | None => after,
    });
    Ok(Listed {
        names,
        next,
        missing,
        stale,
    })
}

/// Returns a name up to its first slash after `depth` bytes. A folder has to be UTF-8, because no
/// `prefix` could open it otherwise.
fn folder_of(name: &[u8], depth: usize) -> Option<&str> {
    let slash = name.iter().skip(depth).position(|it| *it == b'/')?;
    str::from_utf8(name.get(..=depth + slash)?).ok()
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
