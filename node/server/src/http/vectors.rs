//! Turns the versions of the copies of a key into version vectors with the names of their writers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_crdt::{CausalContext, Causality, Dot, ReplicaId};
use meshwork_node::Mesh;
use meshwork_node::internals::access::Access;
use meshwork_node::internals::fleet::leaf_writers;
use meshwork_protocol::Status;
use meshwork_sync::{Grant, Right};

use crate::answers::vectors::{CopyVersion, KeyCopies};

/// The time after which leaves stay unnamed, because their records may be unreachable.
const NAMING_MAX: Duration = Duration::from_secs(2);

/// Describes `version`, which is among `all` and belongs to the member with this id and name.
pub(super) fn describe(
    (id, name): (String, String),
    version: &CausalContext,
    all: &[&CausalContext],
) -> CopyVersion {
    let mut lacks = CausalContext::new();
    all.iter().for_each(|other| lacks.join(other));
    lacks.subtract(version);
    let gaps = writers(version).filter(|it| lacks.overlaps(it.replica, &(0..=it.counter)));
    let is = |relation| all.iter().any(|other| version.compare(other) == relation);
    let relation = if is(Causality::Before) {
        "behind"
    } else if is(Causality::Concurrent) {
        "concurrent"
    } else if is(Causality::After) {
        "ahead"
    } else {
        "equal"
    };
    CopyVersion {
        id,
        name,
        relation: (all.len() > 1).then(|| relation.into()),
        vector: writers(version)
            .map(|it| (it.replica.to_string(), it.counter))
            .collect(),
        gaps: gaps.map(|it| it.replica.to_string()).collect(),
    }
}

/// The last dot of each writer. The receipts of counters have the form of dots, but are no writes.
fn writers(version: &CausalContext) -> impl Iterator<Item = Dot> {
    let last = version
        .replicas()
        .map(|it| Dot::new(it, version.max_of(it)));
    last.filter(|dot| !CausalContext::new().has_writes_of(&CausalContext::from_dots([*dot])))
}

/// Names the writers of the copies. A token that may not list members and leaves gets only the
/// names of the members in the answer.
pub(super) async fn writer_names(
    copies: &KeyCopies,
    status: &Status,
    access: &Access,
    mesh: &Mesh,
) -> BTreeMap<String, String> {
    let (right, within) = (Right::Read, None);
    let may_list = access.check(&Some(Grant { right, within })).is_ok();
    let placed = copies.places.replicas.iter().chain(&copies.places.keepers);
    let mut shown = BTreeSet::from_iter(placed.map(|it| &it.id));
    shown.extend(copies.versions.iter().map(|it| &it.id));
    let mut unnamed = BTreeSet::from_iter(copies.versions.iter().flat_map(|it| it.vector.keys()));
    let mut names = BTreeMap::new();
    for member in &status.members {
        if (may_list || shown.contains(&member.id)) && unnamed.remove(&member.replica) {
            let name = match status
                .members
                .iter()
                .any(|it| it.name == member.name && it.id != member.id)
            {
                true => format!("{}#{:.6}", member.name, member.id),
                false => member.name.clone(),
            };
            names.insert(member.replica.clone(), name);
        }
    }
    let unnamed: BTreeSet<ReplicaId> = unnamed.iter().filter_map(|it| it.parse().ok()).collect();
    if may_list && !unnamed.is_empty() {
        let leaves = tokio::time::timeout(NAMING_MAX, Box::pin(leaf_writers(mesh, &unnamed)));
        for (replica, name) in leaves.await.unwrap_or_default() {
            // A leaf chooses its own name, so it must not pass for a member.
            names.insert(replica.to_string(), format!("leaf/{name}"));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(copies: &[&[(u8, u64)]]) -> Vec<CopyVersion> {
        let dot = |it: &(u8, u64)| Dot::new(ReplicaId::from_bytes([it.0; 8]), it.1);
        let all = copies
            .iter()
            .map(|it| CausalContext::from_dots(it.iter().map(dot)));
        let all = Vec::from_iter(all);
        let one = |it| describe(Default::default(), it, &Vec::from_iter(&all));
        all.iter().map(one).collect()
    }

    #[test]
    fn each_copy_is_compared_with_all_others() {
        let relations = |copies: &[&[(u8, u64)]]| {
            Vec::from_iter(described(copies).into_iter().filter_map(|it| it.relation)).join(" ")
        };
        let (a, b) = ((1, 1), (2, 1));
        assert_eq!(relations(&[&[a]]), "");
        assert_eq!(relations(&[&[a], &[a]]), "equal equal");
        assert_eq!(
            relations(&[&[a], &[b], &[]]),
            "concurrent concurrent behind"
        );
        assert_eq!(relations(&[&[a], &[b], &[a, b]]), "behind behind ahead");
    }

    #[test]
    fn a_gap_explains_different_copies_with_equal_vectors() {
        let copies = described(&[&[(1, 5)], &[(1, 2), (1, 5)]]);
        assert_eq!(copies[0].vector, copies[1].vector);
        assert_eq!([copies[0].gaps.len(), copies[1].gaps.len()], [1, 0]);
    }
}
