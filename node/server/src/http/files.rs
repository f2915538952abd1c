//! `/v1/files`: files of any size.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use futures::stream;
use http_body_util::BodyExt;
use meshwork_base::wall_clock;
use meshwork_node::internals::access::Access;
use meshwork_node::internals::files::{FileEntry, FileRule, FileUpload, FoundFile};
use meshwork_node::{FileError, FileInfo, FileReader, Mesh, NewFile};
use meshwork_sync::Key;
use serde::Deserialize;

use super::body::announced;
use super::conditions::{FileState, WantedPart, hash, rule};
use super::headers::MESHWORK_STALE;
use super::request::{is_one, options};
use super::session::SessionMesh;
use super::versions::version_id;
use super::{DoorFailure, Json, JsonResult, KeyPath, Parameters};
use crate::answers::files::{FileWritten, UploadState};
use crate::answers::keys::Acknowledged;
use crate::failure::FailureClass;

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct FileQuery {
    /// The BLAKE3 hash of the wanted version, for files with several concurrent ones. Browsers may
    /// cache this answer for ever.
    hash: Option<String>,
    /// An earlier version of the file, as listed by `GET /v1/versions`.
    #[cfg_attr(test, schemars(regex(pattern = "^[0-9a-f]{1,16}$")))]
    version: Option<String>,
    /// The time of the last change, in milliseconds since 1970. By default, the present time.
    modified_ms: Option<i64>,
    /// `1` marks the file as a program.
    #[cfg_attr(test, schemars(with = "Option<crate::forms::ZeroOrOne>"))]
    executable: Option<u8>,
    /// A name of the client for this upload, of 1 to 64 characters. If the connection is lost,
    /// `GET /v1/uploads/KEY` returns the number of bytes from which another request can continue,
    /// for a week.
    upload: Option<String>,
    /// The number of bytes that earlier requests of this upload have sent. The body has those
    /// behind them.
    from: Option<u64>,
    /// Makes `GET /v1/uploads/KEY` fail as an upload would, unless this number of bytes fits.
    bytes: Option<u64>,
    /// With `1`, `GET /v1/uploads/KEY` returns a number that grows while a request brings bytes.
    #[cfg_attr(test, schemars(with = "Option<crate::forms::ZeroOrOne>"))]
    progress: Option<u8>,
    level: Option<String>,
    timeout_ms: Option<u64>,
}

/// The longest pause of a client within a body.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// The longest name of an upload.
const UPLOAD_NAME_MAX: usize = 64;

/// The content may be a page with scripts. A browser must not run them in the origin of this API,
/// where they could read its tokens.
const POLICY: HeaderValue = HeaderValue::from_static("sandbox");
/// The file can be replaced at any time, so a cache has to ask again.
const ASK_AGAIN: HeaderValue = HeaderValue::from_static("private, no-cache");
/// The address has the hash of the content, which never changes.
const FOR_EVER: HeaderValue = HeaderValue::from_static("private, max-age=31536000, immutable");

impl FileQuery {
    /// Refuses a change that names an earlier version, which it would not apply to.
    fn check_change(&self) -> Result<(), DoorFailure> {
        let message = "only GET takes a version: restore one with POST /v1/undelete";
        match self.version {
            Some(_) => Err(DoorFailure::bad("bad_query", message)),
            None => Ok(()),
        }
    }

    fn entry(&self, mesh: Mesh, key: Key) -> Result<FileEntry, DoorFailure> {
        let options = options(self.level.as_deref(), self.timeout_ms)?;
        Ok(FileEntry::new(mesh, key, options))
    }

    fn properties(&self, headers: &HeaderMap) -> Result<NewFile, DoorFailure> {
        let content_type = headers.get(header::CONTENT_TYPE);
        let content_type = content_type.and_then(|it| it.to_str().ok());
        Ok(NewFile {
            modified: self.modified_ms.and_then(wall_clock::time_at),
            executable: is_one("executable", self.executable)?,
            content_type: content_type.unwrap_or_default().to_owned(),
        })
    }

    /// Returns the name of the upload on this node, which belongs to one key.
    fn upload(&self, key: &Key) -> Result<Option<Vec<u8>>, DoorFailure> {
        let Some(name) = &self.upload else {
            return Ok(None);
        };
        if !(1..=UPLOAD_NAME_MAX).contains(&name.len()) {
            let message = format!("upload must have 1 to {UPLOAD_NAME_MAX} characters");
            return Err(DoorFailure::bad("bad_query", message));
        }
        let name = [
            name.as_bytes(),
            b"/",
            key.namespace().as_bytes(),
            b"/",
            key.name(),
        ];
        Ok(Some(name.concat()))
    }
}

pub(super) async fn get(
    SessionMesh(mesh): SessionMesh,
    Extension(access): Extension<Access>,
    KeyPath(key): KeyPath,
    Parameters(asked): Parameters<FileQuery>,
    method: Method,
    headers: HeaderMap,
) -> Result<Response, DoorFailure> {
    let entry = asked.entry(mesh.clone(), key)?;
    let found = match &asked.version {
        None => entry.read().await?.ok_or_else(DoorFailure::not_found)?,
        Some(version) => {
            let (id, timeout) = (
                version_id(version)?,
                options(None, asked.timeout_ms)?.timeout,
            );
            let past = access
                .past()
                .version(&mesh, entry.key(), id, timeout)
                .await?;
            let state = past.object().unwrap_or_default();
            FoundFile::within(entry.key(), &state).ok_or(FileError::NotAFile)?
        }
    };
    let file = match &asked.hash {
        None => found.latest(),
        Some(text) => {
            let version = hash(text).and_then(|hash| found.version(&hash));
            let message = "the file has no version with this hash";
            version.ok_or_else(|| DoorFailure::missing("no_version", message))?
        }
    };
    let info = FileInfo::of(file);
    let mut response = send(
        &info,
        FileState::of(&info),
        entry.open(file),
        &method,
        &headers,
    )
    .await?;
    let fields = response.headers_mut();
    if asked.hash.is_some() {
        fields.insert(header::CACHE_CONTROL, FOR_EVER);
    }
    if found.stale {
        fields.insert(MESHWORK_STALE, HeaderValue::from_static("true"));
    }
    Ok(response)
}

/// Answers a request for a file or a range of it, which may have conditions. `reader` is opened if
/// the client needs the content.
pub(super) async fn send(
    info: &FileInfo,
    state: FileState,
    reader: impl Future<Output = Result<FileReader, FileError>>,
    method: &Method,
    headers: &HeaderMap,
) -> Result<Response, DoorFailure> {
    if !state.is_expected(headers) {
        return Err(FileError::Changed.into());
    }
    let part = state.part(headers);
    let mut response = if state.is_known(headers) {
        StatusCode::NOT_MODIFIED.into_response()
    } else if part == WantedPart::Outside {
        outside(&state)
    } else {
        let (status, range) = match part {
            WantedPart::Range(range) => (StatusCode::PARTIAL_CONTENT, range),
            WantedPart::Whole | WantedPart::Outside => (StatusCode::OK, 0..info.bytes),
        };
        let length = range.end - range.start;
        let body = match *method == Method::HEAD {
            true => Body::empty(),
            false => content_of(reader.await?, &range).await?,
        };
        let mut response = (status, body).into_response();
        describe(info, response.headers_mut());
        let fields = response.headers_mut();
        fields.insert(header::CONTENT_LENGTH, length.into());
        if status == StatusCode::PARTIAL_CONTENT {
            let range = format!("bytes {}-{}/{}", range.start, range.end - 1, info.bytes);
            fields.insert(header::CONTENT_RANGE, field(&range));
        }
        response
    };
    let fields = response.headers_mut();
    fields.insert(header::ETAG, field(&state.tag()));
    fields.insert(header::LAST_MODIFIED, field(&state.last_modified()));
    fields.insert(header::CACHE_CONTROL, ASK_AGAIN);
    Ok(response)
}

pub(super) async fn put(
    SessionMesh(mesh): SessionMesh,
    KeyPath(key): KeyPath,
    Parameters(asked): Parameters<FileQuery>,
    headers: HeaderMap,
    body: Body,
) -> JsonResult<FileWritten> {
    asked.check_change()?;
    let (properties, rule) = (asked.properties(&headers)?, rule(&headers));
    let name = asked.upload(&key)?;
    let entry = asked.entry(mesh, key)?;
    // A client that waits for "100 Continue" sends no content that would be refused.
    let bytes = announced(&headers).unwrap_or_default();
    entry.check(&rule, bytes).await?;

    let upload = entry.upload()?.expecting(bytes);
    let (upload, body) = match name {
        Some(name) => {
            let body = counted(body, entry.arrivals(&name));
            let begun = asked.from.unwrap_or_default();
            (upload.named(name, begun).await?, body)
        }
        None => (upload, body),
    };
    let content = receive(upload, body).await?.finish().await?;
    let (info, written) = entry.put(content, &properties, rule).await?;
    Ok(Json(FileWritten {
        hash: HEXLOWER.encode(&info.hash),
        bytes: info.bytes,
        acknowledged: written.acknowledged,
    }))
}

/// Counts the bytes of a body while they arrive.
fn counted(body: Body, arrived: Arc<AtomicU64>) -> Body {
    Body::new(body.map_frame(move |frame| {
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        arrived.fetch_add(bytes as u64, Ordering::Relaxed);
        frame
    }))
}

pub(super) async fn delete(
    SessionMesh(mesh): SessionMesh,
    KeyPath(key): KeyPath,
    Parameters(asked): Parameters<FileQuery>,
    headers: HeaderMap,
) -> JsonResult<Acknowledged> {
    asked.check_change()?;
    let deleted = asked.entry(mesh, key)?.delete(rule(&headers)).await?;
    let written = deleted.ok_or_else(DoorFailure::not_found)?;
    Ok(Json(Acknowledged {
        acknowledged: written.acknowledged,
        ..Acknowledged::default()
    }))
}

/// Returns the progress of an interrupted upload.
pub(super) async fn upload(
    SessionMesh(mesh): SessionMesh,
    KeyPath(key): KeyPath,
    Parameters(asked): Parameters<FileQuery>,
) -> JsonResult<UploadState> {
    let Some(name) = asked.upload(&key)? else {
        let message = "name the upload: upload=NAME";
        return Err(DoorFailure::bad("bad_query", message));
    };
    let entry = asked.entry(mesh, key)?;
    if is_one("progress", asked.progress)? {
        let bytes = entry.arrivals(&name).load(Ordering::Relaxed);
        return Ok(Json(UploadState { bytes }));
    }
    if let Some(bytes) = asked.bytes {
        entry.check(&FileRule::None, bytes).await?;
    }

    let contents = entry.contents()?;
    let received = contents.received(name).await.map_err(FileError::from)?;
    Ok(Json(UploadState { bytes: received }))
}

/// Stores a body. If the client does not send the rest, an upload with a name can be continued.
pub(super) async fn receive(
    mut upload: FileUpload,
    mut body: Body,
) -> Result<FileUpload, DoorFailure> {
    while let Some(data) = next_data(&mut body).await? {
        upload.write(&data).await?;
    }
    Ok(upload)
}

/// Returns the next bytes of a body, or `None` at its end.
pub(super) async fn next_data(body: &mut Body) -> Result<Option<Bytes>, DoorFailure> {
    loop {
        let frame = tokio::time::timeout(IDLE_MAX, body.frame()).await;
        let frame = frame.map_err(|_late| {
            let message = format!("the client has sent nothing for {} s", IDLE_MAX.as_secs());
            DoorFailure::new(FailureClass::Slow, "slow_body", message)
        })?;
        let Some(frame) = frame else {
            return Ok(None);
        };
        let frame = frame.map_err(|error| {
            let message = format!("the request body ended early: {error}");
            DoorFailure::bad("bad_body", message)
        })?;
        if let Ok(data) = frame.into_data() {
            return Ok(Some(data));
        }
    }
}

/// Returns the body of an answer. The first bytes are read before the answer begins, so that a
/// client learns by the status if no member has them.
async fn content_of(mut reader: FileReader, range: &Range<u64>) -> Result<Body, DoorFailure> {
    reader.skip_to(range.start);
    let length = range.end - range.start;
    let first = next(&mut reader, length).await?;
    let left = length - first.len() as u64;
    if left == 0 {
        return Ok(Body::from(first));
    }
    let rest = stream::try_unfold(
        (Some(first), reader, left),
        |(first, mut reader, left)| async move {
            if let Some(first) = first {
                return Ok(Some((first, (None, reader, left))));
            }
            if left == 0 {
                return Ok::<_, FileError>(None);
            }
            let piece = next(&mut reader, left).await?;
            let left = left - piece.len() as u64;
            Ok(Some((piece, (None, reader, left))))
        },
    );
    Ok(Body::from_stream(rest))
}

/// Returns the next bytes of a file, at most `left`. An empty file has none.
async fn next(reader: &mut FileReader, left: u64) -> Result<Bytes, FileError> {
    let mut piece = reader.next().await?.unwrap_or_default();
    if piece.is_empty() && left > 0 {
        return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
    }
    piece.truncate(usize::try_from(left).unwrap_or(usize::MAX));
    Ok(piece)
}

/// Adds the header fields about the content.
fn describe(info: &FileInfo, fields: &mut HeaderMap) {
    let content_type = match info.content_type.as_str() {
        "" => "application/octet-stream",
        content_type => content_type,
    };
    fields.insert(header::CONTENT_TYPE, field(content_type));
    fields.insert(header::ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    fields.insert(header::CONTENT_SECURITY_POLICY, POLICY);
    let nosniff = HeaderValue::from_static("nosniff");
    fields.insert(header::X_CONTENT_TYPE_OPTIONS, nosniff);
}

/// Returns the refusal of a range that the file does not have.
fn outside(state: &FileState) -> Response {
    let message = format!("the file has {} bytes, and none of this range", state.bytes);
    let mut response = DoorFailure::bad("bad_range", message).into_response();
    *response.status_mut() = StatusCode::RANGE_NOT_SATISFIABLE;
    let range = field(&format!("bytes */{}", state.bytes));
    response.headers_mut().insert(header::CONTENT_RANGE, range);
    response
}

fn field(text: &str) -> HeaderValue {
    HeaderValue::from_str(text).unwrap_or_else(|_| HeaderValue::from_static(""))
}
