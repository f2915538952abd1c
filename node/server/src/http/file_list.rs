//! `GET /v1/files`: lists files.

use axum::http::Uri;
use data_encoding::HEXLOWER;
use futures::{StreamExt, stream};
use meshwork_node::internals::files::{FileEntry, FoundFile};
use meshwork_node::internals::mesh::file_contents;
use meshwork_node::{FileError, Mesh, Options};
use meshwork_sync::{Key, List, Listed};
use serde::Deserialize;

use super::many::KEYS_MAX;
use super::names::{after, behind};
use super::request::{is_one, options};
use super::session::SessionMesh;
use super::watch::parse;
use super::{DoorFailure, Json, JsonResult, Parameters};
use crate::answers::bytes::Bytes;
use crate::answers::files::{FilePlaces, FilesPage, ListedFile};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct FilesQuery {
    /// `namespace/` and the first characters of names.
    prefix: String,
    /// List only files after this key: `next` of the previous answer.
    #[serde(rename = "after")]
    _after: Option<String>,
    /// The maximum number of keys that are looked at.
    #[cfg_attr(test, schemars(range(min = 1, max = KEYS_MAX), extend("default" = KEYS_MAX)))]
    limit: Option<usize>,
    /// `1` adds the places of the contents, for which this node asks the connected members.
    #[cfg_attr(test, schemars(with = "Option<crate::forms::ZeroOrOne>"))]
    places: Option<u8>,
    level: Option<String>,
    timeout_ms: Option<u64>,
}

/// The number of keys that are read concurrently in a local network.
const AT_ONCE: usize = 16;

pub(super) async fn list(
    SessionMesh(mesh): SessionMesh,
    uri: Uri,
    Parameters(asked): Parameters<FilesQuery>,
) -> JsonResult<FilesPage> {
    let prefix = parse(&asked.prefix)?;
    let with_places = is_one("places", asked.places)?;
    let options = options(asked.level.as_deref(), asked.timeout_ms)?;
    let after = after(&uri).map(|after| behind(Some(&prefix), after));
    let namespace = prefix.namespace.clone();
    let list = List {
        prefix: Some(prefix),
        after: after.transpose()?,
        names_max: asked.limit.unwrap_or(KEYS_MAX).clamp(1, KEYS_MAX),
        level: options.level,
        timeout: options.timeout,
    };
    let Listed {
        names,
        next,
        missing,
        stale,
    } = mesh.list(list).await?;
    let keys = names.iter().map(|name| Key::new(&namespace, name));
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    let at_once = mesh.reads_at_once(AT_ONCE).await;
    let mut described = FoundFile::describe(&mesh, &keys, options).await;
    let read = stream::iter(keys).map(|key| read(&mesh, described.remove(&key), key, options));
    let read: Vec<_> = read.buffered(at_once).collect().await;
    let mut found = Vec::with_capacity(read.len());
    for file in read {
        found.extend(file?);
    }
    let mut page = FilesPage {
        stale: stale || missing > 0 || found.iter().any(|(_, file)| file.stale),
        next: next.map(|name| whole(&namespace, &name)),
        files: found.iter().map(|(key, file)| listed(key, file)).collect(),
    };
    if with_places {
        add_places(&mesh, &found, &mut page.files).await?;
    }
    Ok(Json(page))
}

/// Reads a file. Keys with other values are left out.
async fn read(
    mesh: &Mesh,
    described: Option<FoundFile>,
    key: Key,
    options: Options,
) -> Result<Option<(Key, FoundFile)>, DoorFailure> {
    if let Some(found) = described {
        return Ok(Some((key, found)));
    }
    let entry = FileEntry::new(mesh.clone(), key, options);
    match entry.read().await {
        Ok(found) => Ok(found.map(|found| (entry.key().clone(), found))),
        Err(FileError::NotAFile | FileError::LaterRelease) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn listed(key: &Key, found: &FoundFile) -> ListedFile {
    let file = found.latest();
    let others = found.versions().iter().skip(1);
    ListedFile {
        key: whole(key.namespace(), key.name()),
        bytes: file.bytes,
        hash: HEXLOWER.encode(&file.root),
        modified_ms: file.modified_ms,
        executable: file.executable,
        content_type: file.content_type.clone(),
        others: others.map(|file| HEXLOWER.encode(&file.root)).collect(),
        places: None,
    }
}

async fn add_places(
    mesh: &Mesh,
    found: &[(Key, FoundFile)],
    files: &mut [ListedFile],
) -> Result<(), DoorFailure> {
    let contents = file_contents(mesh);
    let contents = contents.ok_or(FileError::Simulated)?;
    let is_stored = |file: &FoundFile| file.latest().reference().is_some();
    let stored = found.iter().filter(|(_, file)| is_stored(file));
    let ids: Vec<_> = stored.map(|(_, file)| file.latest().content_id()).collect();
    let mut places = contents.places(&ids).await.into_iter();
    for ((_, file), listed) in found.iter().zip(files) {
        listed.places = Some(match is_stored(file) {
            false => FilePlaces {
                in_key: true,
                here_bytes: listed.bytes,
                members: 0,
            },
            true => {
                let place = places.next().unwrap_or_default();
                FilePlaces {
                    in_key: false,
                    here_bytes: match contents.loans().has(file.latest().content_id()) {
                        true => listed.bytes,
                        false => place.here_bytes,
                    },
                    members: place.others,
                }
            }
        });
    }
    Ok(())
}

fn whole(namespace: &str, name: &[u8]) -> Bytes<'static> {
    Bytes([namespace.as_bytes(), b"/", name].concat().into())
}
