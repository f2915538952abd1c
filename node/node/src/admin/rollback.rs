//! Reports of a rollback of this node, and the audit that finds the effects of an unnoticed one.

use meshwork_base::wall_clock;
use meshwork_sync::AuditProgress;

use crate::mesh::Mesh;

/// The time for which `status` and `doctor` report a rollback.
const REPORTED_S: u64 = 7 * 24 * 3_600;

/// Describes a recent rollback for the operator.
pub async fn describe_rollback(mesh: &Mesh) -> Option<String> {
    let found = mesh
        .call(|node, _| node.replication().rollback().cloned())
        .await??;
    let age_s = Some(wall_clock::now_s().saturating_sub(found.found_ms / 1_000))
        .filter(|it| *it < REPORTED_S)?;
    let mut text = format!(
        "this node was rolled back or cloned, and took a new replica id {} h {} min ago. If another copy of it still runs, stop that copy. Keys that it had written alone, and has kept: {}",
        age_s / 3_600,
        age_s / 60 % 60,
        found.moved_keys
    );
    if found.doubtful_keys > 0 {
        let named = Vec::from_iter(found.named.iter().map(ToString::to_string)).join(", ");
        text += &format!(
            ". Keys that may count a write twice or lack one: {} ({named}). The log names all of them: compare each with `meshwork history KEY`",
            found.doubtful_keys
        );
    }
    if mesh
        .call(|node, _| meshwork_claims::internals::awaits_votes(node.claims()))
        .await?
    {
        text += ". It decides no claims until it has the votes of a majority without it. If most voters were rolled back, run `meshwork strong recover --claims`";
    }
    Some(text)
}

/// Begins to compare the contents of this node's keys with their other replicas.
pub async fn begin_audit(mesh: &Mesh) -> Option<()> {
    mesh.call(|node, clock| node.replication_mut().begin_audit(clock.now))
        .await
}

/// Returns the state of that comparison.
pub async fn audit_progress(mesh: &Mesh) -> Option<AuditProgress> {
    mesh.call(|node, _| node.replication().audit()).await
}
