//! The routes by which the program `meshwork` saves and restores the state of the mesh.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{Uri, header};
use axum::response::{IntoResponse, Response};
use data_encoding::HEXLOWER;
use futures::StreamExt;
use meshwork_node::internals::backup::{BackupRequest, begin_content, finish_content};
use meshwork_store::content::ContentId;
use serde::Deserialize;
use tokio::time::timeout;

use super::body::{Whole, too_slow};
use super::request::query;
use super::{Door, DoorFailure, Json, JsonResult};
use crate::answers::Done;

/// The address of a content.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct SavedContentQuery {
    /// The BLAKE3 hash in hexadecimal digits.
    hash: String,
    /// The length in bytes.
    bytes: u64,
}

/// How long a client may take to send the next bytes.
const BODY_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn call(door: Door, Whole(body): Whole) -> Result<Vec<u8>, DoorFailure> {
    let message = concat!(
        "the node runs release ",
        env!("CARGO_PKG_VERSION"),
        ", and the program another one: use the node's program, or restart the node with this one"
    );
    let request = BackupRequest::from_bytes(&body).ok_or(DoorFailure::bad("bad_body", message))?;
    Ok(request.answer(&door.mesh.without_session()).await?)
}

fn content_id(uri: &Uri) -> Result<ContentId, DoorFailure> {
    let SavedContentQuery { hash, bytes } = query(uri)?;
    let root = HEXLOWER.decode(hash.as_bytes()).ok();
    let id = root.and_then(|root| root.try_into().ok());
    let id = id.map(|root| ContentId { root, bytes });
    let message = "`hash` and `bytes` are not the address of a content";
    id.filter(ContentId::is_valid)
        .ok_or(DoorFailure::bad("bad_query", message))
}

pub(super) async fn export_content(door: Door, uri: Uri) -> Result<Response, DoorFailure> {
    let id = content_id(&uri)?;
    let pieces = meshwork_node::internals::backup::export_content(&door.mesh, id).await?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, id.bytes.to_string()),
    ];
    Ok((headers, Body::from_stream(pieces)).into_response())
}

pub(super) async fn import_content(door: Door, request: Request) -> JsonResult<Done> {
    let id = content_id(request.uri())?;
    let mut upload = begin_content(&door.mesh, id).await?;
    let mut body = request.into_body().into_data_stream();
    let late = |_| too_slow(BODY_TIMEOUT);
    while let Some(bytes) = timeout(BODY_TIMEOUT, body.next()).await.map_err(late)? {
        let bytes = bytes.map_err(|error| DoorFailure::bad("bad_body", error))?;
        upload.write(&bytes).await?;
    }
    match finish_content(&door.mesh, id, upload).await? {
        true => Ok(Json(Done {})),
        false => Err(DoorFailure::bad(
            "bad_backup",
            "the content is damaged: it has another hash",
        )),
    }
}
