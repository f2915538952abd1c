//! The part of a backup that describes the mesh: settings, schemas, quotas, tokens and rights.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_base::internals::MeshKey;
use meshwork_crdt::ReplicaId;
use meshwork_protocol::internals::{SavedMembers, adopt_mesh_key};
use meshwork_sync::internals::{SavedRule, replaces_setting, was_valid_issuer};
use meshwork_sync::{Policy, is_own};
use serde::{Deserialize, Serialize};

use super::import::RestoreMode;
use crate::driver::schemas::MeshSchema;
use crate::mesh::Mesh;
use crate::setup::is_restoring;

/// The records that every node knows. Backups store their encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshRecords {
    /// The id of the mesh.
    pub mesh: [u8; 32],
    pub mesh_name: String,
    /// Whether these are all records, and not only those of some namespaces.
    pub is_whole: bool,
    /// The stores of the members.
    pub stores: BTreeSet<ReplicaId>,
    pub policies: Vec<(String, Policy)>,
    pub members: SavedMembers,
}

/// The result of restoring [`MeshRecords`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ImportedRecords {
    /// Whether the records belong to this mesh. Another mesh takes no credentials or members.
    pub is_same_mesh: bool,
    /// The namespaces and patterns with settings that were refused, each with the reason.
    pub refused: Vec<(String, String)>,
}

impl MeshRecords {
    /// Returns the records of the namespaces of applications.
    pub fn namespaces(&self) -> impl Iterator<Item = &(String, Policy)> {
        self.policies.iter().filter(|(name, _)| !is_own(name))
    }

    /// Whether these records revoke a key of their mesh. A key that is newer than them is valid.
    #[must_use]
    pub fn revokes(&self, key: &MeshKey) -> bool {
        !was_valid_issuer(&self.policies, key.id(), key.links().into_iter())
    }

    /// Whether a prefix was ever erased.
    pub fn has_erasures(&self) -> bool {
        self.policies
            .iter()
            .any(|it| it.0.starts_with("meshwork.z."))
    }

    /// Merges the policies that another member has saved. The list of members stays.
    #[must_use]
    pub fn joined(mut self, other: Self) -> Self {
        let mut all = BTreeMap::<String, Policy>::new();
        for (name, record) in self.policies.into_iter().chain(other.policies) {
            meshwork_sync::internals::merge_policy(all.entry(name).or_default(), record);
        }
        self.policies = Vec::from_iter(all);
        self.stores.extend(other.stores);
        self
    }

    /// Returns the namespaces and patterns with settings that going back to these records replaces.
    #[must_use]
    pub fn replaced_settings(&self, present: &Self) -> BTreeSet<String> {
        let known = BTreeMap::from_iter(present.policies.iter().map(|(name, it)| (name, it)));
        let replaces = |name, saved| {
            known
                .get(name)
                .is_some_and(|it| replaces_setting(saved, it))
        };

        let replaced = self.policies.iter().filter(|it| replaces(&it.0, &it.1));
        replaced
            .filter_map(|(name, saved)| subject_of(name, saved))
            .collect()
    }

    /// Keeps only the settings, schemas and quotas of some namespaces.
    pub fn select(&mut self, is_wanted: impl Fn(&str) -> bool) {
        self.is_whole = false;
        self.members = SavedMembers::default();
        self.policies.retain(|(name, record)| {
            subject_of(name, record).is_some_and(|it| it.split('/').next().is_some_and(&is_wanted))
        });
    }
}

/// Returns the namespace or the pattern to which a record applies, if it concerns the keys of
/// applications.
fn subject_of(name: &str, record: &Policy) -> Option<String> {
    if !is_own(name) {
        return Some(name.to_owned());
    }
    match SavedRule::of(name, record)? {
        SavedRule::Schema(definition) => MeshSchema::pattern_in(definition),
        SavedRule::Quota(pattern) | SavedRule::Owner(pattern) => Some(pattern),
    }
}

/// Returns the records for a backup, or `None` if the node has stopped.
pub async fn export_records(mesh: &Mesh) -> Option<MeshRecords> {
    let (key, mesh_name) = (mesh.running.mesh_key, mesh.mesh_name().to_owned());
    mesh.call(move |node, _| {
        let records = node.replication().policies().records();
        MeshRecords {
            mesh: key,
            mesh_name,
            is_whole: true,
            members: node.saved_members(),
            stores: node.replication().member_stores(),
            policies: records
                .map(|(name, it)| (name.clone(), it.clone()))
                .collect(),
        }
    })
    .await
}

/// Merges the records of a backup. This must precede the import of its objects.
pub async fn import_records(
    mesh: &Mesh,
    saved: MeshRecords,
    mode: RestoreMode,
) -> Option<ImportedRecords> {
    // The node of a drill has a throwaway mesh key.
    let takes_over = mesh.running.files.iter().any(|it| is_restoring(&it.folder));
    let mut imported = ImportedRecords {
        is_same_mesh: takes_over || saved.mesh == mesh.running.mesh_key,
        refused: Vec::new(),
    };
    if mode == RestoreMode::DryRun {
        return Some(imported);
    }
    mesh.call(move |node, clock| {
        // A member that is down may be removed later, and its store is then lost, too.
        let lost = &saved.stores - &node.replication().connected_stores();
        let mut policies = node.replication_mut().administer();
        policies.note_lost_stores(&lost);
        for (name, record) in &saved.policies {
            if imported.is_same_mesh {
                policies.merge_record(name, record.clone());
            } else if subject_of(name, record).is_some() {
                policies.merge_settings(name, record.clone());
            }
        }
        for (name, record) in &saved.policies {
            if mode == RestoreMode::GoBack
                && let Some(subject) = subject_of(name, record)
                && let Err(error) = policies.revert_settings(name, record)
            {
                imported.refused.push((subject, error.to_string()));
            }
        }
        if takes_over {
            adopt_mesh_key(node, clock);
        }
        imported
    })
    .await
}
