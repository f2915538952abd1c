//! Deleted and overwritten values.

use serde::{Deserialize, Serialize};

use super::bytes::Bytes;
use super::keys::KeyValue;
use super::members::NamedMember;

/// A page of the earlier values of a key, the latest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "VersionsPage"))]
pub struct VersionsPage<V = KeyVersion> {
    /// The earlier values.
    pub versions: Vec<V>,
    /// Present if there are older versions: request them with this `before_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before_ms: Option<u64>,
    /// Replicas that did not answer or could not be asked. They may have more.
    pub silent: Vec<NamedMember>,
}

/// An earlier value of a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "KeyVersion"))]
pub struct KeyVersion<V = Vec<KeyValue<'static>>> {
    /// The id of the version.
    #[cfg_attr(test, schemars(regex(pattern = "^[0-9a-f]{1,16}$")))]
    pub version: String,
    /// When the value was superseded, in milliseconds since 1970.
    pub until_ms: u64,
    /// True if the key was deleted at that time; otherwise it was overwritten or edited.
    pub deleted: bool,
    /// The size of the value.
    pub bytes: u64,
    /// The values. Absent for a value of more than 16 KiB, unless `version` names it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub values: Option<V>,
}

/// A page of deleted keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "DeletedPage"))]
pub struct DeletedPage<K = DeletedKey> {
    /// The keys.
    pub deleted: Vec<K>,
    /// The key after which the next page begins. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<Bytes<'static>>,
    /// Keys of the namespace that were deleted until this time may be missing, because the history
    /// had no room for them. In milliseconds since 1970. Otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_until_ms: Option<u64>,
    /// Replicas that did not answer or could not be asked. They may have more.
    pub silent: Vec<NamedMember>,
}

/// A deleted key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeletedKey {
    /// The key: `namespace/name`.
    pub key: Bytes<'static>,
    /// When the key was deleted, in milliseconds since 1970.
    pub at_ms: u64,
}

/// The answer after an earlier value was restored.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RestoredVersion {
    /// The id of the restored version.
    #[cfg_attr(test, schemars(regex(pattern = "^[0-9a-f]{1,16}$")))]
    pub version: String,
    /// When the restored value had been superseded, in milliseconds since 1970.
    pub until_ms: u64,
    /// As in the answer to a write.
    pub acknowledged: usize,
}

/// The answer after the earlier values of a key were erased.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PurgedVersions {
    /// The number of erased values.
    pub purged: u64,
    /// Replicas that did not answer. They still have the values: purge again later.
    pub silent: Vec<NamedMember>,
}
