//! WebDAV (RFC 4918): file managers and other programs open the files of the mesh as a folder.
//!
//! The folder is at `/files/` in the API for applications, and the folders in it are namespaces.
//! The module translates between paths and keys:
//!
//! * A file `/files/photos/2026/cat.jpg` is the [file](meshwork_node::internals::files) under the key
//!   `photos/2026/cat.jpg`. Renaming and copying give the same content another key, and move no
//!   bytes.
//! * A folder exists while the mesh has keys below it. One of these keys can be a marker: an empty
//!   file with a slash at the end of its name, as in S3. New folders get a marker, and so do
//!   folders that would vanish because a client deletes or moves their last file.
//! * [Locks](locks) hold on this node alone.
//! * [Files of desktops](desktop), such as `.DS_Store`, stay out of the mesh.
//!
//! A request needs the same rights as one for `/v1/files`. Its token may be a password, because
//! these clients can only ask for a name and a password. A browser would also send a stored
//! password in the name of foreign pages. Such a page can change nothing, because the
//! [gate](super::gate) refuses its origin, and the header `Cross-Origin-Resource-Policy` keeps it
//! from embedding files.

mod client;
mod content;
mod desktop;
mod if_header;
mod listing;
mod lock_file;
mod locking;
mod locks;
mod members;
mod patch;
mod place;
mod properties;
mod seen;
mod seen_table;
mod tree;
mod xml;

use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use client::DavClient;
use meshwork_base::locked::Locked;
use meshwork_node::internals::access::Access;
use meshwork_node::internals::mesh::data_files;
use place::DavPlace;

use super::body::PacedBody;
use super::headers::{CROSS_ORIGIN_RESOURCE_POLICY, DAV, MS_AUTHOR_VIA};
use super::tally::RouteClass;
use super::{Door, DoorFailure};
use crate::failure::FailureClass;

/// The state that WebDAV clients of this API server share.
#[derive(Debug, Default)]
pub(super) struct DavState {
    locks: Locked<locks::LockTable>,
    lock_file: lock_file::LockFile,
    desktop: desktop::DesktopFiles,
    seen: seen_table::SeenFiles,
}

/// A refused request. The answer is complete, because some refusals have a reason in XML.
#[derive(Debug)]
struct DavRefusal(Box<Response>);

type DavResult = Result<Response, DavRefusal>;

const METHODS: HeaderValue = HeaderValue::from_static(
    "OPTIONS, GET, HEAD, PUT, DELETE, MKCOL, COPY, MOVE, PROPFIND, PROPPATCH, LOCK, UNLOCK",
);
const CHALLENGE: HeaderValue =
    HeaderValue::from_static("Basic realm=\"Meshwork\", charset=\"UTF-8\"");

impl<E: Into<DoorFailure>> From<E> for DavRefusal {
    fn from(failure: E) -> Self {
        Self(Box::new(failure.into().into_response()))
    }
}

impl DavRefusal {
    fn status(status: StatusCode) -> Self {
        Self(Box::new(status.into_response()))
    }

    /// Creates a refusal with the condition that is not met, in XML (RFC 4918, section 16).
    fn condition(status: StatusCode, condition: &str) -> Self {
        let declaration = xml::DECLARATION;
        let text = format!("{declaration}<D:error xmlns:D=\"DAV:\">{condition}</D:error>\n");
        Self(Box::new(xml::answer(status, text)))
    }
}

/// Whether a request needs no token. Clients ask for the supported methods before they ask their
/// user for a password.
pub(super) fn is_open(class: RouteClass, method: &Method) -> bool {
    class == RouteClass::WebDav && *method == Method::OPTIONS
}

/// Adds the header fields that each answer needs.
pub(super) fn complete(response: &mut Response) {
    let is_refused = response.status() == StatusCode::UNAUTHORIZED;
    let fields = response.headers_mut();
    let policy = HeaderValue::from_static("same-origin");
    fields.insert(CROSS_ORIGIN_RESOURCE_POLICY, policy);
    if is_refused {
        fields.insert(header::WWW_AUTHENTICATE, CHALLENGE);
    }
}

/// Returns the supported methods. Windows and Office also ask for those of `/`.
pub(super) async fn options() -> Response {
    let fields = [
        (DAV, HeaderValue::from_static("1, 2")),
        (MS_AUTHOR_VIA, HeaderValue::from_static("DAV")),
        (header::ALLOW, METHODS),
        (header::ACCEPT_RANGES, HeaderValue::from_static("bytes")),
    ];
    (fields, Body::empty()).into_response()
}

/// Answers a request of any method.
pub(super) async fn answer(door: Door, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let access = parts.extensions.get::<Access>().cloned();
    let access = access.unwrap_or_else(|| Access::Nobody("the request has no token".into()));
    let program = seen::program_of(&parts);
    let client = DavClient {
        door,
        access,
        program,
    };
    let (state, folder) = (&client.door.webdav, data_files(client.mesh()));
    if let Some(folder) = folder {
        state.lock_file.restore(folder, &state.locks).await;
        state.seen.restore(folder).await;
    }
    let answered = carry_out(&client, &parts, body).await;
    if let Some(folder) = folder {
        state.lock_file.save(folder, &state.locks).await;
    }
    // After a restart, the client could otherwise replace a later version that it has not read.
    if let Err(error) = state.seen.save(folder).await
        && [Method::GET, Method::PUT].contains(&parts.method)
        && answered.is_ok()
    {
        let message = format!(
            "the node cannot record which version this client has: {error}; make its data folder writable, and try again"
        );
        return DoorFailure::full("store_full", message).into_response();
    }
    answered.unwrap_or_else(|refusal| *refusal.0)
}

async fn carry_out(client: &DavClient, parts: &Parts, body: Body) -> DavResult {
    let (method, headers) = (&parts.method, &parts.headers);
    if *method == Method::OPTIONS {
        return Ok(options().await);
    }
    let place = client.settled(DavPlace::of_path(parts.uri.path())?).await?;
    if !method.is_safe() {
        client.drop_ended_locks(&place).await;
    }
    match method.as_str() {
        "GET" | "HEAD" => content::get(client, &place, method, headers).await,
        "PUT" => Box::pin(content::put(client, &place, headers, body)).await,
        "PROPFIND" => listing::find(client, &place, headers, body).await,
        "PROPPATCH" => Box::pin(patch::patch(client, &place, headers, body)).await,
        "MKCOL" => tree::create_folder(client, &place, headers, body).await,
        "DELETE" => tree::delete(client, &place, headers).await,
        "COPY" => Box::pin(tree::copy(client, &place, headers)).await,
        "MOVE" => Box::pin(tree::rename(client, &place, headers)).await,
        "LOCK" => Box::pin(locking::lock(client, &place, headers, body)).await,
        "UNLOCK" => locking::unlock(client, &place, headers),
        _ => {
            let message = format!("{method} is not supported for files and folders");
            let refused = DoorFailure::new(FailureClass::WrongWay, "wrong_method", message);
            Ok(([(header::ALLOW, METHODS)], refused).into_response())
        }
    }
}

/// Reads a body of limited length.
async fn short_body(body: Body, bytes_max: usize) -> Result<Vec<u8>, DoorFailure> {
    let (mut body, mut whole) = (PacedBody::new(body), Vec::new());
    while let Some(data) = body.next().await? {
        whole.extend_from_slice(&data);
        if whole.len() > bytes_max {
            let message = format!("this body can have at most {bytes_max} bytes");
            return Err(DoorFailure::too_large(message));
        }
    }
    Ok(whole)
}

/// Returns a body in XML as text.
fn text_of(body: Vec<u8>) -> Result<String, DoorFailure> {
    String::from_utf8(body).map_err(|_other| xml::bad("it must be in UTF-8"))
}
