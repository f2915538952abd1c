//! The members of the mesh, and the data that they lack.

use std::borrow::Cow;
use std::collections::BTreeMap;

use meshwork_node::Diagnosis;
use meshwork_node::internals::holders::FileLoss;
use meshwork_protocol::MemberStatus;
use meshwork_protocol::internals::{ZoneLoss, ZoneRisk};
use serde::{Deserialize, Serialize};

/// All members, including those that have left or were removed.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "MemberList"))]
pub struct MemberList<M = MemberStatus> {
    /// The members.
    pub members: Vec<M>,
}

/// A member by its id and name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NamedMember {
    /// The id.
    pub id: String,
    /// The name. Empty while it is not known.
    pub name: String,
}

/// The answer after a member was removed.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MemberRemoved {
    /// The id of the member.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Number of partitions, of 4,096, that have lost their last replica with it.
    #[serde(default)]
    pub lost_partitions: usize,
    /// Whether the member was the only server, so that writes may be lost in any partition.
    #[serde(default)]
    pub was_sole_server: bool,
    /// The files of which it had the last known copy. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_files: Option<FileLoss>,
}

/// The members of removed zones, and the cost of their loss.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ZonesRemoved {
    /// The members as they were before the request, without those that were removed earlier.
    pub members: Vec<MemberStatus>,
    /// The cost.
    pub loss: ZoneLoss,
    /// The files of which they had the last known copies. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_files: Option<FileLoss>,
}

/// The ways in which a node reaches the other members, and the risks of the zones.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Diagnosis"))]
pub struct DoctorReport {
    /// The connections, and advice.
    #[serde(flatten)]
    pub network: Diagnosis,
    /// The first 16 zones by name. Absent unless there are several.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub zones: BTreeMap<String, ZoneRisk>,
    /// The losses of machines that each part of the data survives.
    #[serde(default)]
    pub losses: Vec<super::node::LossAnswer>,
}

/// The state of the latest audit, which compares the contents of equal versions.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditReport {
    /// The number of partitions that are not finished. The audit has ended at 0.
    pub partitions_left: usize,
    /// The number of this node's keys that were read.
    pub keys: u64,
    /// The number of partitions in which a replica was unreachable, incomplete or too old.
    pub partitions_unchecked: usize,
    /// The first 100 keys that have differed.
    pub differing: Vec<String>,
}

/// The answer after the rights of a member were set.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MemberRights {
    /// The id of the member.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Rights such as `write notes/`; empty if the member has no limits.
    pub may: Vec<String>,
}

/// The answer after an address was removed.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AddressForgotten {
    /// Whether the node had this address.
    pub known: bool,
}

/// The delivery status of the writes that this node has accepted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeliveryStatus {
    /// Whether more than half of the replicas of each key have its changes. With a single server,
    /// that server and the reachable replicas are enough.
    pub synced: bool,
    /// The lowest number of replicas that have a change. Present only if the changes are synced
    /// without a quorum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies: Option<usize>,
    /// True if this node has joined and has not met another member since. Otherwise absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub alone: bool,
    /// Keys with changes that wait for other replicas.
    pub keys: u64,
    /// Files with content that waits for other members, once all keys have arrived. Only meshes with
    /// servers count them. Absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<usize>,
    /// The size of the changes of keys. With `files`, the size of the contents that are not safe.
    pub bytes: u64,
    /// Partitions to sync with other replicas first.
    pub partitions: u64,
    /// The members that lack changes.
    pub waits_for: Vec<ReplicaState>,
}

/// Whether the latest writes have left this node.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CopyStatus {
    /// True if a key has other replicas, and none of them has confirmed its latest write.
    pub only_here: bool,
}

/// The members that store a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyPlaces {
    /// The replicas of the key.
    pub replicas: Vec<ReplicaState>,
    /// Nodes that store the key and are not replicas: the members selected by the settings of its
    /// namespace, and this node if it mirrors the namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keepers: Vec<ReplicaState>,
    /// The number of machines that should store the key, if the namespace has such a setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
}

/// A member that stores a key, or lacks changes of it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReplicaState {
    /// The id of the member.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its state, as in `/v1/status`.
    pub state: Cow<'static, str>,
    /// How long it has been in this state.
    pub for_seconds: u64,
    /// Whether this node has a connection to it.
    pub connected: bool,
    /// Why the last attempt to connect failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreached: Option<String>,
    /// Keys and partitions that wait for this member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
    /// `whole`: the replica has everything that any of them has. `behind`: it lacks changes.
    /// `unknown`: it did not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("enum" = ["whole", "behind", "unknown"])))]
    pub copy: Option<Cow<'static, str>>,
}
