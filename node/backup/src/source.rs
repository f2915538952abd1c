//! Reads the parts of a backup from a running node.

use std::time::SystemTime;

use data_encoding::BASE64;
use meshwork_base::wall_clock::ms_of;
use meshwork_crdt::{Limits, Merges, Object};
use meshwork_node::internals::backup::{BackupRequest, MeshRecords, decode, encode};
pub(crate) use meshwork_node::internals::backup::{
    ChangeCursor, ChangePage, ScanPosition, StatePage,
};
use meshwork_node::internals::files::files_in;
use meshwork_node::internals::values::{ValueReader, bytes::Bytes, shown_values};
use meshwork_sync::{FILE_MARK, Item, Key};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json};

use crate::error::{BackupError, FailureKind};
use crate::saved::SavedContent;
use crate::transport::BackupNode;

/// Sends a request to the node.
pub(crate) fn call<T: DeserializeOwned>(
    node: &BackupNode,
    request: BackupRequest,
) -> Result<T, BackupError> {
    let other_release = || {
        BackupError::new(
            FailureKind::Failed,
            "the node runs another release than this program",
        )
        .hint("restart the node with this program")
    };
    decode(&node.transport.call(request)?).ok_or_else(other_release)
}

/// Tells the node of a complete backup, for its report of losses. A node of 0.2.0 has none.
pub(crate) fn note_saved(node: &BackupNode, saved_ms: u64) {
    drop(call::<()>(node, BackupRequest::NoteSaved(saved_ms)));
}

/// Decodes a text, or binary data in the form of the HTTP API.
pub(crate) fn from_json(json: &Json) -> Option<Vec<u8>> {
    Some(
        <Bytes<'_> as serde::Deserialize>::deserialize(json)
            .ok()?
            .0
            .into_owned(),
    )
}

pub(crate) fn key_of(line: &Json) -> Option<Key> {
    let path = from_json(line.get("key")?)?;
    let mut parts = path.splitn(2, |byte| *byte == b'/');
    Key::new(str::from_utf8(parts.next()?).ok()?, parts.next()?).ok()
}

pub(crate) fn records(node: &BackupNode) -> Result<MeshRecords, BackupError> {
    call(node, BackupRequest::ExportRecords)
}

/// Returns the encoded records, which stay the same while nothing changes.
pub(crate) fn mesh_records(node: &BackupNode) -> Result<Vec<u8>, BackupError> {
    Ok(encode(&records(node)?))
}

pub(crate) fn states(node: &BackupNode, from: &ScanPosition) -> Result<StatePage, BackupError> {
    call(node, BackupRequest::ExportStates(from.clone().into()))
}

pub(crate) fn changes(node: &BackupNode, since: &ChangeCursor) -> Result<ChangePage, BackupError> {
    call(node, BackupRequest::ExportChanges(since.clone()))
}

pub(crate) fn object_of(item: &Item) -> Result<Object, BackupError> {
    let object = Object::decode(&item.object, &Limits::LOCAL);
    object.map_err(|error| BackupError::from_error(FailureKind::Refused, &error))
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

pub(crate) fn contents_in(
    key: &Key,
    object: &Object,
) -> impl Iterator<Item = SavedContent> + use<> {
    let files = files_in(key, object).into_iter();
    files.filter_map(|file| file.reference().map(|_| file.content_id()))
}

pub(crate) fn has_expired(object: &Object) -> bool {
    object
        .expires_ms()
        .is_some_and(|at| at <= ms_of(SystemTime::now()).unsigned_abs())
}

/// Returns the values of a key in the form of the HTTP API, with the history of a document.
pub(crate) fn line_of(key: &Key, object: &Object) -> Result<Json, BackupError> {
    let merges = Merges::default();
    // Only the text form can hold the numbers of all counters. The brackets stand for the line, so
    // that a value is left out here if it is nested too deeply for the reader of the file.
    let values = serde_json::to_vec(&[shown_values(object, ValueReader::detached(&merges))])?;
    let [mut values]: [Json; 1] = serde_json::from_slice(&values).unwrap_or_default();
    drop_lone_siblings(&mut values);
    let path = Bytes(
        [key.namespace().as_bytes(), b"/", key.name()]
            .concat()
            .into(),
    );
    let mut line = Map::from_iter([
        ("key".into(), serde_json::to_value(path)?),
        ("values".into(), values),
    ]);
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

/// Removes the lists of siblings that only repeat their value.
pub(crate) fn drop_lone_siblings(shown: &mut Json) {
    match shown {
        Json::Array(values) => values.iter_mut().for_each(drop_lone_siblings),
        Json::Object(fields) => {
            let siblings = fields.get("siblings").and_then(Json::as_array);
            if fields.get("kind").is_some_and(|it| it == "register")
                && siblings.is_some_and(|it| it.iter().eq(fields.get("value")))
            {
                fields.remove("siblings");
            }
            fields.values_mut().for_each(drop_lone_siblings);
        }
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}
