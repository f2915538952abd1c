//! The report of renewals that could not keep their whole value.

use meshwork_sync::internals::late_renewals;

use crate::mesh::Mesh;

/// Names the keys of the last week for the operator.
pub async fn describe_late_renewals(mesh: &Mesh) -> Option<String> {
    let keys = mesh.call(|node, _| late_renewals(node.replication())).await;
    let keys = Vec::from_iter(keys?.iter().map(ToString::to_string)).join(", ");
    (!keys.is_empty()).then(|| format!(
        "keys that were renewed too late for another node or a linked mesh, and may lack their older parts: {keys}. On this node, compare each with `meshwork history KEY`"
    ))
}
