//! The keys that can continue or restore the mesh.

use serde::{Deserialize, Serialize};

/// The mesh keys that this node accepts.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MeshKeyList {
    /// The valid keys. There is usually one.
    pub keys: Vec<ListedMeshKey>,
}

/// A valid mesh key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListedMeshKey {
    /// The public key.
    pub id: String,
    /// The id of the member that has certified the key. Absent for the founder's key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// False until the key is confirmed, because its file may not exist.
    pub saved: bool,
    /// When the key replaced the earlier ones, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed_ms: Option<u64>,
    /// Removing or limiting a member with one of these ids revokes the key.
    pub revoked_with: Vec<String>,
}

/// The proof that a new key belongs to the mesh.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MeshKeyChain {
    /// The certificate chain, in base64.
    pub chain: String,
}
