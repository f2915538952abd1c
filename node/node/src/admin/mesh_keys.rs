//! The replacement of the mesh key. The node sees only the public half of a new key.
//!
//! Each function returns `None` if the node has stopped.

use meshwork_base::admission::{CertificateRequest, Credential, MAY_ADMIT};
use meshwork_base::wall_clock;
use meshwork_membership::NodeId;
use meshwork_protocol::internals::{self as protocol, ReplaceMeshKey, ValidMeshKey};
use meshwork_sync::StoreFailure;

use crate::mesh::Mesh;
use crate::setup::key_files::node_key;

/// Returns the mesh keys that this node accepts.
pub async fn mesh_keys(mesh: &Mesh) -> Option<Vec<ValidMeshKey>> {
    mesh.call(|node, _| protocol::mesh_keys(node)).await
}

/// Returns the certificate chain for a new key, once its enrolment is durable.
pub async fn certify_mesh_key(
    mesh: &Mesh,
    key: NodeId,
) -> Option<Result<Credential, ReplaceMeshKey>> {
    let Ok(keypair) = node_key(mesh.running.files.as_ref()?) else {
        return Some(Err(ReplaceMeshKey::NodeKey));
    };
    let request = CertificateRequest {
        subject: key,
        name: "mesh key".into(),
        issued_s: wall_clock::now_s(),
        expires_s: None,
        roles: MAY_ADMIT,
    };
    let own = mesh.running.net.as_ref()?.credential();
    let Ok(chain) = own.issue_by_node(&keypair, request) else {
        return Some(Err(ReplaceMeshKey::NotAllowed));
    };
    let enrolled = mesh.call(move |node, clock| protocol::enrol_mesh_key(node, clock, key));
    Some(flush(mesh, enrolled.await?).await.map(|()| chain))
}

/// Revokes all mesh keys except a certified one, and waits until this is durable.
pub async fn confirm_mesh_key(mesh: &Mesh, key: NodeId) -> Option<Result<(), ReplaceMeshKey>> {
    let confirmed = mesh.call(move |node, clock| protocol::confirm_mesh_key(node, clock, key));
    Some(flush(mesh, confirmed.await?).await)
}

async fn flush(mesh: &Mesh, change: Result<(), ReplaceMeshKey>) -> Result<(), ReplaceMeshKey> {
    change?;
    mesh.flush_tickets()
        .await
        .or(Err(StoreFailure::Late.into()))
}
