//! `GET`, `HEAD` and `PUT`: the content of files.

use std::path::Path;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use meshwork_base::wall_clock;
use meshwork_node::internals::files::{FileRule, NewVersion, content_type_of};
use meshwork_node::{FileError, FileInfo, NewFile};
use meshwork_store::file_value::FileValue;

use super::client::{DavClient, DavTarget};
use super::desktop::{DESKTOP_FILE_BYTES_MAX, desktop_file};
use super::locks::DavChange;
use super::place::DavPlace;
use super::seen::SeenFile;
use super::{DavResult, short_body};
use crate::failure::{DoorFailure, FailureClass};
use crate::http::body::announced;
use crate::http::conditions::{FileState, rule};
use crate::http::files::{receive, send};
use crate::http::headers::{X_EXPECTED_ENTITY_LENGTH, X_OC_MTIME};

/// The answer to a browser that opens a folder.
const ABOUT_FOLDERS: &str = "This is a folder for WebDAV clients. Connect a file manager or rclone to this address, or open the dashboard at / in a browser.\n";

pub(super) async fn get(
    client: &DavClient,
    place: &DavPlace,
    method: &Method,
    headers: &HeaderMap,
) -> DavResult {
    client.check_sight(place)?;
    let file = match client.find(place).await? {
        DavTarget::File(file) => file,
        DavTarget::Folder => return Ok(ABOUT_FOLDERS.into_response()),
        DavTarget::Missing | DavTarget::Value => return Err(DoorFailure::not_found().into()),
    };
    let reader = client.open(place, &file);
    let info = FileInfo::of(&file);
    let answer = send(&info, FileState::for_webdav(&info), reader, method, headers).await?;
    if *method == Method::GET && !answer.status().is_client_error() {
        client.note_seen(place, SeenFile::Content(file.root));
    }
    Ok(answer)
}

pub(super) async fn put(
    client: &DavClient,
    place: &DavPlace,
    headers: &HeaderMap,
    body: Body,
) -> DavResult {
    if headers.contains_key(header::CONTENT_RANGE) {
        let message = "send the whole file: parts of it cannot be written";
        return Err(DoorFailure::bad("partial_put", message).into());
    }
    client.check_write(place)?;
    let shown = client.shown_locks(place, headers).await?;
    let (before, change) = match client.find(place).await? {
        DavTarget::File(file) => (Some(file), DavChange::Content),
        DavTarget::Missing => {
            client.check_parent(place).await?;
            (None, DavChange::Member)
        }
        DavTarget::Value => return Err(FileError::NotAFile.into()),
        DavTarget::Folder => {
            let message = "there is a folder with this name";
            return Err(DoorFailure::new(FailureClass::WrongWay, "folder", message).into());
        }
    };
    client.check_locks(place, change, &shown)?;
    // The client may expect the version that was just read.
    let rule = match &before {
        Some(file) if shown.has_version => FileRule::OneOf(vec![file.root]),
        Some(_) | None => rule(headers),
    };
    let replaced = before.as_ref().and_then(|file| match rule.names_version() {
        true => Some(file.root),
        false => client.seen(place, file, &shown).root(),
    });
    let status = match before {
        Some(_) => StatusCode::NO_CONTENT,
        None => StatusCode::CREATED,
    };
    let info = match place.is_of_desktop() {
        true => {
            let file = desktop_file(short_body(body, DESKTOP_FILE_BYTES_MAX).await?);
            let info = FileInfo::of(&file);
            client
                .door
                .webdav
                .desktop
                .write(place, file, client.door.user());
            info
        }
        false => {
            if !rule.allows(before.as_ref()) {
                return Err(FileError::Changed.into());
            }
            let version = store(client, place, headers, body, before).await?;
            // Another client may have locked the file during a long upload.
            client.check_locks(place, change, &shown)?;
            let entry = client.entry(DavClient::file_key(place)?);
            let (info, _) = entry.write(version, rule.over(replaced)).await?;
            client.note_written(place, info.hash);
            info
        }
    };
    Ok(written(status, &info, headers))
}

/// Stores the content of a file, and returns the new version, which keeps the properties of the
/// version `before`.
async fn store(
    client: &DavClient,
    place: &DavPlace,
    headers: &HeaderMap,
    body: Body,
    before: Option<FileValue>,
) -> Result<NewVersion, DoorFailure> {
    let entry = client.entry(DavClient::file_key(place)?);
    // Finder sends its bodies in chunks of unknown number, and their length in a field of its own.
    let length = headers.get(X_EXPECTED_ENTITY_LENGTH);
    let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
    let length = announced(headers).or(length).unwrap_or_default();
    entry.check(&FileRule::None, length).await?;
    let upload = entry.upload()?.expecting(length);
    let content = receive(upload, body).await?.finish().await?;
    let mut version = entry.version(content, &properties(place, headers));
    if let Some(before) = before {
        version.file.executable = before.executable;
        version.file.properties = before.properties;
    }
    Ok(version)
}

/// Writes a file with content that is in memory.
pub(super) async fn write_bytes(
    client: &DavClient,
    place: &DavPlace,
    content: Vec<u8>,
    rule: FileRule,
) -> Result<(), DoorFailure> {
    if place.is_of_desktop() {
        let file = desktop_file(content);
        client
            .door
            .webdav
            .desktop
            .write(place, file, client.door.user());
        return Ok(());
    }
    let entry = client.entry(DavClient::file_key(place)?);
    entry.check(&FileRule::None, content.len() as u64).await?;
    let mut upload = entry.upload()?;
    upload.write(&content).await?;
    let properties = NewFile {
        content_type: type_of(place).to_owned(),
        ..NewFile::default()
    };
    entry.put(upload.finish().await?, &properties, rule).await?;
    Ok(())
}

/// Returns the properties of a file from the fields of its upload.
fn properties(place: &DavPlace, headers: &HeaderMap) -> NewFile {
    let content_type = headers.get(header::CONTENT_TYPE);
    let content_type = content_type.and_then(|it| it.to_str().ok());
    let content_type = content_type.filter(|it| *it != "application/octet-stream");
    NewFile {
        modified: modified_s(headers).and_then(|s| wall_clock::time_at(s.checked_mul(1_000)?)),
        executable: false,
        content_type: content_type.unwrap_or(type_of(place)).to_owned(),
    }
}

/// Returns the media type that the name of a file suggests.
pub(super) fn type_of(place: &DavPlace) -> &'static str {
    content_type_of(Path::new(place.last()))
}

/// Returns the time of the last change that a client such as rclone sends with a file.
fn modified_s(headers: &HeaderMap) -> Option<i64> {
    let seconds = headers.get(X_OC_MTIME)?.to_str().ok()?;
    // Some clients add a fraction.
    seconds.split('.').next()?.parse().ok()
}

/// Returns the answer after a file was written.
fn written(status: StatusCode, info: &FileInfo, headers: &HeaderMap) -> Response {
    let mut response = status.into_response();
    let fields = response.headers_mut();
    if let Ok(tag) = HeaderValue::try_from(FileState::for_webdav(info).tag()) {
        fields.insert(header::ETAG, tag);
    }
    if modified_s(headers).is_some() {
        fields.insert(X_OC_MTIME, HeaderValue::from_static("accepted"));
    }
    response
}
