//! The replacement of the mesh key.
//!
//! The founder's key stays the root of all certificate chains. A later key is admitted like an
//! administrator that never starts, and revoked like a removed one. It therefore outlasts its
//! issuer, and sleeping members, leaves and earlier releases accept it without having heard of it.
//!
//! A replacement has two steps, so that a failure between them leaves the old key valid:
//! [`enrol_mesh_key`] precedes the certificate, and [`confirm_mesh_key`] follows the saved file.

use meshwork_membership::NodeId;
use meshwork_sync::StoreFailure;
use meshwork_sync::internals::{is_valid_issuer, issued_mesh_keys, note_mesh_key};

use super::clock::Clock;
use super::node::Node;

/// A mesh key that members accept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidMeshKey {
    pub id: NodeId,
    /// The administrator that has certified the key, or `None` for the founder's key.
    pub issuer: Option<NodeId>,
    /// When the key replaced the earlier ones, in milliseconds since 1970.
    pub confirmed_ms: Option<u64>,
    /// Removing or limiting one of these members revokes the key.
    pub revoked_with: Vec<NodeId>,
}

/// The mesh key was not replaced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplaceMeshKey {
    #[error("this node may not issue a mesh key: run this on a member without limits")]
    NotAllowed,
    #[error(
        "this node does not know the members of its mesh yet: run `meshwork connect HOST:PORT` first"
    )]
    Uninformed,
    #[error("this id belongs to a machine or an earlier key: generate a new key pair")]
    Taken,
    #[error("this mesh key is unknown or revoked: run `meshwork mesh-key new FILE` again")]
    Unknown,
    #[error("too many machines have a record: remove unused members")]
    Full,
    #[error(
        "the file node.key cannot be read: check the data folder, or run this on another member"
    )]
    NodeKey,
    #[error(transparent)]
    Store(#[from] StoreFailure),
}

impl ValidMeshKey {
    /// Whether the key is known to have reached its file.
    pub const fn is_saved(&self) -> bool {
        self.issuer.is_none() || self.confirmed_ms.is_some()
    }
}

/// Returns the valid keys. Replacements on both sides of a network partition leave several.
pub fn mesh_keys(node: &Node) -> Vec<ValidMeshKey> {
    let policies = node.replication.policies();
    let valid = node.known_mesh_keys();
    let valid = valid.filter(|id| is_valid_issuer(policies, *id, node.lineages.of(*id)));
    let described = valid.map(|id| {
        let members = node.all_members().map(|member| member.id);
        let holders = members.filter(|member| node.keys_of(*member).any(|key| key == id));
        ValidMeshKey {
            id,
            issuer: policies.issuer_of(&id),
            confirmed_ms: issued_mesh_keys(policies).get(&id).copied().flatten(),
            revoked_with: holders.collect(),
        }
    });
    described.collect()
}

/// Announces a key that this node is about to certify.
pub fn enrol_mesh_key(node: &mut Node, clock: Clock, key: NodeId) -> Result<(), ReplaceMeshKey> {
    node.may_replace_mesh_key()?;
    if node
        .lineages
        .issuers()
        .any(|(id, by)| id == key || by == key)
        || [node.me, node.lineages.mesh].contains(&key)
        || node.member(key).is_some()
        || node.replication.policies().issuer_of(&key).is_some()
        || !node.lets_in(key)
    {
        return Err(ReplaceMeshKey::Taken);
    }
    node.replication.look_at_clock(clock.now, clock.wall_ms);
    node.replication.administer().enrol(key, node.me);
    let enrolled = node.replication.policies().issuer_of(&key);
    enrolled.ok_or(ReplaceMeshKey::Full)?;
    note_mesh_key(&mut node.replication.administer(), key, None);
    node.enrol_member(clock, key);
    Ok(())
}

/// Makes an enrolled key the mesh key, and revokes all others. Their nodes stay members.
pub fn confirm_mesh_key(node: &mut Node, clock: Clock, key: NodeId) -> Result<(), ReplaceMeshKey> {
    node.may_replace_mesh_key()?;
    if !node.is_issued_mesh_key(key) || mesh_keys(node).iter().all(|it| it.id != key) {
        return Err(ReplaceMeshKey::Unknown);
    }
    node.replace_mesh_keys(clock, key);
    Ok(())
}

/// Confirms the key of a takeover if it is newer than the imported records.
pub fn adopt_mesh_key(node: &mut Node, clock: Clock) {
    let chain = Vec::from_iter(node.lineages.of(node.me).skip(1));
    let issued = issued_mesh_keys(node.replication.policies());
    if let Some(&(key, _)) = chain.first()
        && issued.get(&key).is_none_or(Option::is_none)
    {
        for (subject, issuer) in chain {
            node.replication.administer().enrol(subject, issuer);
        }
        node.replace_mesh_keys(clock, key);
    }
}

impl Node {
    pub(super) fn is_issued_mesh_key(&self, id: NodeId) -> bool {
        issued_mesh_keys(self.replication.policies()).contains_key(&id)
    }

    /// Whether a later key has replaced the founder's key.
    pub(super) fn is_root_replaced(&self) -> bool {
        let issued = issued_mesh_keys(self.replication.policies());
        issued.values().any(Option::is_some)
    }

    /// Renews the enrolments of the valid keys, and returns these keys.
    pub(super) fn renew_mesh_keys(&mut self) -> Vec<NodeId> {
        // Earlier releases accept the root again when they lift the limits of the founder.
        if self.is_root_replaced() && self.lets_in(self.lineages.mesh) {
            let wall_ms = self.replication.administer().wall_ms();
            self.close_door(wall_ms, self.lineages.mesh);
        }
        let keys = Vec::from_iter(mesh_keys(self).iter().map(|it| it.id));
        for key in &keys {
            self.replication.administer().renew_enrolment(*key);
        }
        keys
    }

    fn known_mesh_keys(&self) -> impl Iterator<Item = NodeId> {
        let issued = issued_mesh_keys(self.replication.policies()).keys();
        core::iter::once(self.lineages.mesh).chain(issued.copied())
    }

    fn may_replace_mesh_key(&self) -> Result<(), ReplaceMeshKey> {
        if !self.lets_in(self.me) {
            return Err(ReplaceMeshKey::NotAllowed);
        }
        // A revocation lists the nodes of the old key. A node from `init --mesh-key` that has met
        // no member would list only itself, and then refuse the whole mesh.
        let has_met_mesh = self.departures.founder != self.lineages.mesh
            || self.takeover.is_some()
            || self.members().next().is_some();
        let is_informed = has_met_mesh && self.membership.has_list();
        if !is_informed && !self.replication.policies().has_revoked_issuers() {
            return Err(ReplaceMeshKey::Uninformed);
        }
        self.store_failure()
            .map_or(Ok(()), |it| Err(it.clone().into()))
    }

    fn replace_mesh_keys(&mut self, clock: Clock, key: NodeId) {
        self.replication.look_at_clock(clock.now, clock.wall_ms);
        let others = self.known_mesh_keys().filter(|old| *old != key);
        for old in Vec::from_iter(others.filter(|old| !self.is_removed(*old))) {
            self.close_door(clock.wall_ms, old);
            // A key with a certificate could otherwise connect as a node itself.
            if old != self.lineages.mesh {
                self.replication.administer().shut_out(old);
            }
        }
        note_mesh_key(&mut self.replication.administer(), key, Some(clock.wall_ms));
        self.after(clock.now);
    }
}
