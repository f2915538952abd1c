//! The mesh keys that administrators have issued.
//!
//! Such a key has the record of a member, with one further field. Earlier releases pass this field
//! on, and treat the key as a machine that has never started.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::NodeId;

use crate::message::policy::Policy;
use crate::policy::namespaces::Namespaces;
use crate::policy::rights::{Rights, record_of};
use crate::policy::{Administration, Policies};

/// Returns the issued keys, including revoked ones, each with the time of its confirmation.
#[must_use]
pub const fn issued_mesh_keys(policies: &Policies) -> &BTreeMap<NodeId, Option<u64>> {
    &policies.rights.mesh_keys
}

/// Marks an enrolled id as a mesh key on all nodes.
pub fn note_mesh_key(records: &mut Administration<'_>, key: NodeId, confirmed_ms: Option<u64>) {
    let (name, now) = (record_of(&key), records.io.next_stamp());
    let value = confirmed_ms.into_iter().flat_map(u64::to_be_bytes);
    let known = records.policies.policy(&name);
    let record = known.with(Policy::MESH_KEY, now, value.collect());
    records.policies.say(name, record, records.io);
}

/// Whether members accept new certificates of a key with this chain of subjects and issuers.
pub fn is_valid_issuer(
    policies: &Policies,
    key: NodeId,
    mut chain: impl Iterator<Item = (NodeId, NodeId)>,
) -> bool {
    policies.door_closed_ms(&key).is_none()
        && !policies.is_shut_out(&key)
        && chain.all(|(subject, issuer)| policies.has_let_in(&issuer, &subject))
}

/// The same as [`is_valid_issuer`], according to the records in a backup.
pub fn was_valid_issuer(
    saved: &[(String, Policy)],
    key: NodeId,
    chain: impl Iterator<Item = (NodeId, NodeId)>,
) -> bool {
    let (mut rights, namespaces) = (Rights::default(), Namespaces::default());
    for (name, record) in saved {
        rights.learn(name, record);
    }
    is_valid_issuer(
        &Policies {
            namespaces,
            rights,
            changed: BTreeSet::new(),
        },
        key,
        chain,
    )
}
