//! Files.

use meshwork_node::ContentTier;
use meshwork_node::internals::holders::CopyState;
use serde::{Deserialize, Serialize};

use super::bytes::Bytes;

/// The answer after a file was written.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FileWritten {
    /// The BLAKE3 hash of the content, in hexadecimal digits.
    pub hash: String,
    /// The length of the content.
    pub bytes: u64,
    /// The number of replicas that have the name and the hash on their disks. The content is on this
    /// node, or on another member if this node has no room.
    pub acknowledged: usize,
}

/// The state of an upload that was interrupted.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UploadState {
    /// The number of bytes that this node has. Send those behind them.
    pub bytes: u64,
}

/// A page of files.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FilesPage {
    /// The files, in the order of their names. Keys with other values are left out.
    pub files: Vec<ListedFile>,
    /// The key after which the next page begins. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<Bytes<'static>>,
    /// Some files may be missing or outdated, because too few replicas are reachable.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub stale: bool,
}

/// A file in a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListedFile {
    /// The key, as `namespace/name`.
    pub key: Bytes<'static>,
    /// The length of the content.
    pub bytes: u64,
    /// The BLAKE3 hash of the content, in hexadecimal digits.
    pub hash: String,
    /// The time of the last change, in milliseconds since 1970.
    pub modified_ms: i64,
    /// Whether the file is a program.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub executable: bool,
    /// The media type, if it is known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub content_type: String,
    /// The hashes of other versions, which were written at the same time as this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<String>,
    /// The places of the content, if the request asked for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub places: Option<FilePlaces>,
}

/// The places of the content of a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FilePlaces {
    /// The content is short and part of the value, so each replica of the key has it.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub in_key: bool,
    /// The number of bytes on this node.
    pub here_bytes: u64,
    /// The number of other connected members that have the whole content.
    pub members: usize,
}

/// A member with the whole content of a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ContentCopy {
    /// The id of the member.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The tier of its copy.
    pub tier: ContentTier,
}

/// The tier of a file, and the copies of its content.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct FileTier {
    /// The hottest tier that has the whole content. It is `cold` if no connected member has it.
    pub tier: ContentTier,
    /// The copies on this node and on connected members.
    pub copies: Vec<ContentCopy>,
}

/// The verdict on the copies of a file, by their records and the answers of their holders.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct FileCopies {
    /// Whether the copies suffice.
    pub state: CopyState,
    /// The members with a copy, also those that are offline.
    pub holders: Vec<FileHolder>,
}

/// A member with a copy of a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct FileHolder {
    /// The id of the member.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Whether the copy is a file in a synced folder. Otherwise it is in the data folder.
    pub in_folder: bool,
}

/// The members from which this node can fetch the content of a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct FileProviders {
    /// The providers, as far as they were found in time.
    pub members: Vec<FileProvider>,
    /// The hops of the longest lookup. It is absent if the mesh is too small to need lookups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hops: Option<u32>,
}

/// A member that has the content of a file, or has announced a folder with it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct FileProvider {
    /// The id of the member.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The evidence: its own answer, its record of the content, or its mirror of a folder.
    #[cfg_attr(test, schemars(extend("enum" = ["answer", "record", "mirror"])))]
    pub known_by: String,
    /// Whether its record names the network of this node.
    pub nearby: bool,
}

/// Unfinished uploads on one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct UploadList {
    /// The uploads, the largest first.
    pub uploads: Vec<ListedUpload>,
}

/// An upload that has begun and not ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ListedUpload {
    /// The key of the file. It is absent if an earlier release has begun the upload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The number of received bytes.
    pub bytes: u64,
    /// When the last bytes arrived, in milliseconds since 1970.
    pub changed_ms: u64,
    /// Whether a request is sending more bytes.
    pub running: bool,
}
