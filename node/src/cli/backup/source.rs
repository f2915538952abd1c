//! Reads the parts of a backup from a running node.

use std::io::Read;
use std::time::{Duration, SystemTime};

use data_encoding::{BASE64, HEXLOWER};
use meshwork::internals::ms_of;
use meshwork_crdt::{Limits, Merges, Object};
use meshwork_node::internals::backup::{BackupRequest, MeshRecords, decode, encode};
pub(crate) use meshwork_node::internals::backup::{
    ChangeCursor, ChangePage, ScanPosition, StatePage,
};
use meshwork_node::internals::files::files_in;
use meshwork_node::internals::values::{ValueReader, shown_values};
use meshwork_sync::{FILE_MARK, Item, Key};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json};

use super::saved::SavedContent;
use crate::cli::api_path::ApiPath;
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::key;

/// The time for one request. The node gives up on each member after a minute.
const PATIENCE: Duration = Duration::from_mins(10);

/// Sends a request to the node.
pub(crate) fn call<T: DeserializeOwned>(
    door: &NodeClient,
    request: &BackupRequest,
) -> Result<T, Failure> {
    let other_release = || {
        Failure::new(
            Exit::Failed,
            "the node runs another release than this program",
        )
        .hint("restart the node with this program")
    };
    let path = ApiPath::from("backup/state").patient(PATIENCE);
    match door.post_bytes(path, &encode(request)) {
        Err(failure) if failure.exit == Exit::NotFound => Err(other_release()),
        answer => decode(&answer?).ok_or_else(other_release),
    }
}

pub(crate) fn records(door: &NodeClient) -> Result<MeshRecords, Failure> {
    call(door, &BackupRequest::ExportRecords)
}

/// Returns the encoded records, which stay the same while nothing changes.
pub(crate) fn mesh_records(door: &NodeClient) -> Result<Vec<u8>, Failure> {
    Ok(encode(&records(door)?))
}

pub(crate) fn states(door: &NodeClient, from: &ScanPosition) -> Result<StatePage, Failure> {
    call(door, &BackupRequest::ExportStates(from.clone().into()))
}

pub(crate) fn changes(door: &NodeClient, since: &ChangeCursor) -> Result<ChangePage, Failure> {
    call(door, &BackupRequest::ExportChanges(since.clone()))
}

pub(super) fn content_path(content: SavedContent) -> ApiPath {
    ApiPath::from("backup/content")
        .with("hash", HEXLOWER.encode(&content.root))
        .with("bytes", content.bytes.to_string())
}

/// Opens a content. The node verifies each byte, and a reader fails if the content ends early.
pub(crate) fn content(
    door: &NodeClient,
    content: SavedContent,
) -> Result<impl Read + use<>, Failure> {
    door.stream(content_path(content))
}

pub(crate) fn object_of(item: &Item) -> Result<Object, Failure> {
    let object = Object::decode(&item.object, &Limits::LOCAL);
    object.map_err(|error| Failure::from_error(Exit::Refused, &error))
}

/// Returns the contents of the long files in a state or a delta.
pub(crate) fn contents_of(item: &Item) -> Vec<SavedContent> {
    let may_be_file = item
        .object
        .windows(FILE_MARK.len())
        .any(|it| it == FILE_MARK);
    let object = may_be_file.then(|| object_of(item).ok()).flatten();
    contents_in(&item.key, &object.unwrap_or_default()).collect()
}

pub(super) fn contents_in(
    key: &Key,
    object: &Object,
) -> impl Iterator<Item = SavedContent> + use<> {
    let files = files_in(key, object).into_iter();
    files.filter_map(|file| file.reference().map(|_| file.content_id()))
}

pub(super) fn has_expired(object: &Object) -> bool {
    object
        .expires_ms()
        .is_some_and(|at| at <= ms_of(SystemTime::now()).unsigned_abs())
}

/// Returns the values of a key in the form of the HTTP API, with the history of a document.
pub(super) fn line_of(key: &Key, object: &Object) -> Result<Json, Failure> {
    let merges = Merges::default();
    // Only the text form can hold the numbers of all counters. The brackets stand for the line, so
    // that a value is left out here if it is nested too deeply for the reader of the file.
    let values = serde_json::to_vec(&[shown_values(object, ValueReader::detached(&merges))])?;
    let [values]: [Json; 1] = serde_json::from_slice(&values).unwrap_or_default();
    let mut line = Map::from_iter([("key".into(), key::as_json(key)), ("values".into(), values)]);
    line.extend(
        object
            .expires_ms()
            .map(|at| ("expires_at_ms".into(), at.into())),
    );
    if let Some(document) = object.as_document() {
        let chunks = document.chunks().map(|(_, chunk)| BASE64.encode(chunk));
        line.insert("chunks".into(), chunks.collect());
    }
    Ok(line.into())
}
