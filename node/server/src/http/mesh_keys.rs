//! `/v1/mesh-keys`: lists and replaces the mesh key.

use data_encoding::BASE64;
use meshwork_membership::NodeId;
use meshwork_node::internals::admin::{certify_mesh_key, confirm_mesh_key, mesh_keys};
use meshwork_protocol::internals::ReplaceMeshKey;
use serde::Deserialize;

use super::{Door, DoorFailure, Json, JsonResult, Parsed};
use crate::answers::mesh_keys::{ListedMeshKey, MeshKeyChain, MeshKeyList};

/// A new mesh key.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct NewMeshKey {
    /// The ed25519 public key, as 64 hexadecimal digits.
    id: String,
}

impl NewMeshKey {
    fn parse(&self) -> Result<NodeId, DoorFailure> {
        let id = self.id.parse::<NodeId>();
        id.map_err(|error| DoorFailure::bad("bad_mesh_key", error))
    }
}

pub(super) async fn list(door: Door) -> JsonResult<MeshKeyList> {
    let keys = mesh_keys(&door.mesh)
        .await
        .ok_or_else(DoorFailure::stopped)?;
    let keys = Vec::from_iter(keys.iter().map(|key| ListedMeshKey {
        id: key.id.to_string(),
        issuer: key.issuer.map(|id| id.to_string()),
        saved: key.is_saved(),
        confirmed_ms: key.confirmed_ms,
        revoked_with: key.revoked_with.iter().map(NodeId::to_string).collect(),
    }));
    Ok(Json(MeshKeyList { keys }))
}

pub(super) async fn certify(
    door: Door,
    Parsed(key): Parsed<NewMeshKey>,
) -> JsonResult<MeshKeyChain> {
    let chain = certify_mesh_key(&door.mesh, key.parse()?).await;
    let chain = BASE64.encode(&chain.ok_or_else(DoorFailure::stopped)??.encode());
    Ok(Json(MeshKeyChain { chain }))
}

pub(super) async fn confirm(
    door: Door,
    Parsed(key): Parsed<NewMeshKey>,
) -> JsonResult<MeshKeyList> {
    let confirmed = confirm_mesh_key(&door.mesh, key.parse()?).await;
    confirmed.ok_or_else(DoorFailure::stopped)??;
    list(door).await
}

impl From<ReplaceMeshKey> for DoorFailure {
    fn from(error: ReplaceMeshKey) -> Self {
        match error {
            ReplaceMeshKey::NotAllowed => Self::forbidden("may_not_admit", error),
            ReplaceMeshKey::Uninformed => Self::conflict("early", error),
            ReplaceMeshKey::Taken | ReplaceMeshKey::Unknown => {
                Self::conflict("bad_mesh_key", error)
            }
            ReplaceMeshKey::Full => Self::busy(error),
            ReplaceMeshKey::NodeKey => Self::internal(error),
            ReplaceMeshKey::Store(error) => error.into(),
        }
    }
}
