//! The version vectors of the copies of a key.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::files::{FileProviders, FileTier};
use super::members::KeyPlaces;

/// The members that store a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "KeyPlaces"))]
#[non_exhaustive]
pub struct KeyCopies {
    /// The members that store a key.
    #[serde(flatten)]
    pub places: KeyPlaces,
    /// The copies of the members that have answered, and that of this node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<CopyVersion>,
    /// The names of the writers by their replica ids, if they are known and the token may see them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub writers: BTreeMap<String, String>,
    /// The places of the content, if the key is a file of more than 64 KiB in a mesh with cold storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<FileTier>,
    /// The copies of the content, if the key is a file of more than 64 KiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_copies: Option<super::files::FileCopies>,
    /// The sources of the content, if the key is a file of more than 64 KiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub providers: Option<FileProviders>,
}

/// The version of one copy of a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CopyVersion {
    /// The id of the member with this copy.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The relation to the other copies, unless no other has answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("enum" = ["equal", "behind", "ahead", "concurrent"])))]
    pub relation: Option<String>,
    /// The counter of the latest write of each writer, by its replica id.
    pub vector: BTreeMap<String, u64>,
    /// The writers of which this copy lacks an earlier write that another copy has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<String>,
}
