//! The settings of namespaces, and the namespaces that a node mirrors.

use meshwork_protocol::GatheredStatus;
use serde::{Deserialize, Serialize};

/// The settings of a namespace.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Namespace"))]
pub struct NamespaceAnswer {
    /// The name of the namespace.
    pub namespace: String,
    /// Whether this is a strong namespace.
    pub strong: bool,
    /// The lifetime of a key after its last write; null: keys do not expire.
    pub expires_ms: Option<u64>,
    /// How long deleted and overwritten values can be restored; 0: not at all. Absent for the
    /// default of 30 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_ms: Option<u64>,
    /// The number of members that store the content of each file of more than 64 KiB. Absent for
    /// the default of two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_copies: Option<u8>,
    /// The members that store the namespace in addition to the replicas of its keys. Present only if
    /// `together` or `copies` is set.
    #[serde(flatten)]
    pub gathered: Option<NamespaceCopies>,
}

/// The members that store a namespace in addition to the replicas of its keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NamespaceCopies {
    /// Whether selected members mirror the whole namespace. Present only if `together` or `copies`
    /// is set.
    pub together: bool,
    /// The names of the members that mirror the namespace.
    pub kept_by: Vec<String>,
    /// The number of machines that store each key; null: the usual number of replicas. With
    /// `together`, a number below that of the replicas limits how many members mirror the namespace.
    #[cfg_attr(test, schemars(with = "crate::forms::OrNull<u8>"))]
    pub copies: Option<u8>,
    /// The number of machines that store the key with the fewest copies. It is lower than `copies`
    /// if too few members can hold copies.
    pub copies_least: usize,
}

impl From<GatheredStatus> for NamespaceCopies {
    fn from(of: GatheredStatus) -> Self {
        Self {
            together: of.together,
            kept_by: of.kept_by,
            copies: of.copies,
            copies_least: of.copies_least,
        }
    }
}

/// The namespaces that this node mirrors.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MirroredNamespaces {
    /// The namespaces.
    pub kept: Vec<MirroredNamespace>,
}

/// The namespaces and prefixes that this node mirrors.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(
    test,
    derive(schemars::JsonSchema),
    schemars(rename = "MirroredNamespaces")
)]
#[non_exhaustive]
pub struct MirrorsAnswer {
    /// The namespaces.
    pub kept: Vec<MirroredNamespace>,
    /// The mirrored prefixes, and whether all keys of each have arrived. Absent if there are none.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub prefixes: std::collections::BTreeMap<String, bool>,
    /// The mirrors that may lack writes from before their latest `PUT`, by their prefixes, such as
    /// `notes/`. Absent if there are none.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub behind: std::collections::BTreeMap<String, MirrorBehind>,
}

/// The progress of a mirror since its latest `PUT`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MirrorBehind {
    /// The number of partitions, of 4,096, that may lack writes.
    pub partitions: usize,
    /// The size of the values that have arrived. It is 0 for a part of a namespace.
    pub bytes: u64,
    /// The estimated size of the values that are known to be missing.
    pub bytes_left: u64,
}

/// A namespace that this node mirrors.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MirroredNamespace {
    /// The name of the namespace.
    pub namespace: String,
    /// The number of partitions, of 4,096, that may still lack keys on this node.
    pub missing: usize,
    /// True if the settings of the namespace selected this node as a mirror, without a request to
    /// this node. Otherwise absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub by_setting: bool,
    /// Whether the content of all files is on this node. Present only if the node mirrors the files
    /// as well.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<bool>,
}

/// The answer after a node has stopped mirroring a namespace.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MirrorEnded {
    /// Whether the node was asked to mirror the namespace before.
    pub was_kept: bool,
}
