//! The node: its state, its traffic, and its place in the mesh.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use meshwork_node::RoomReport;
pub use meshwork_node::internals::backup::{ArchiveProgress, ArchiveStatus, LossAnswer};
use meshwork_node::sagas::FailingService;
use meshwork_protocol::internals::ZoneBacklog;
use meshwork_protocol::{Availability, Status};
use serde::{Deserialize, Serialize};

use super::members::NamedMember;

/// The answer to `GET /health`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Liveness {
    /// `ok`.
    #[cfg_attr(test, schemars(extend("const" = "ok")))]
    pub status: String,
}

/// Whether the node accepts writes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Ready"))]
pub struct Readiness {
    /// Whether it accepts them, and has the services in `need`.
    pub ready: bool,
    /// The services in `need` that it lacks. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<String>,
    /// Partitions that this node still syncs with other replicas.
    pub filling: usize,
    /// `ok`, or the reason why the node refuses writes.
    pub store: String,
    /// Present only while no majority of the voters answers: how many answer, and the members for
    /// which strong keys and locks wait. The node accepts other writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strong: Option<String>,
}

/// A node, and the mesh as it sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Status"))]
pub struct NodeReport {
    /// The id of the node.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The name of its mesh.
    pub mesh: String,
    /// The release that it runs.
    pub version: String,
    /// The commit of which its program was built. Absent if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The id of its process.
    pub pid: u32,
    /// The addresses at which it listens for members.
    pub listen: Vec<SocketAddr>,
    /// The address of this API.
    pub http: String,
    /// Members, partitions, objects and the outbox.
    pub status: Status,
    /// The roles of the members, and the share of the keys that running members hold.
    #[serde(default)]
    pub availability: Availability,
    /// Traffic to and from other members.
    pub net: NetTraffic,
    /// Services that steps of sagas call and that do not work. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing_services: Vec<FailingService>,
    /// The continuous backups that have reported to this node since its start. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub archives: Vec<ArchiveStatus>,
    /// The links from other meshes. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mesh_links: Vec<super::links::MeshLinkStatus>,
    /// The rates of the links that have carried a transfer, by the ids of the members.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub link_rates: BTreeMap<String, LinkRates>,
    /// The backlog on this node for each zone. Absent unless several zones hold replicas.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub zones: BTreeMap<String, ZoneBacklog>,
    /// The ids of the connected members that mirror the same keys, and whether each is in sync with this node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub neighbours: BTreeMap<String, bool>,
    /// The number of keys with own or carried changes that no replica is known to have.
    #[serde(default)]
    pub unreplicated: usize,
    /// The size of the contents on this node and in its synced folders that no server has yet. In a
    /// mesh without servers, those that no other member has.
    #[serde(default)]
    pub undelivered_bytes: u64,
    /// A readable report, for a week after this node has turned out to be an old snapshot or a clone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<String>,
    /// A readable report, for a week after a renewed key has lost its older parts to an expiry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_renewals: Option<String>,
    /// The losses of machines that each part of the data survives.
    #[serde(default)]
    pub losses: Vec<LossAnswer>,
    /// With `room=1`: the used and the free room of the members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub room: Option<RoomReport>,
    /// The parts for which the node waits in vain. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hanging: Vec<HangingPart>,
}

/// A disk, a folder or a service that does not answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HangingPart {
    /// `store`, `contents`, `member` for the disk of another member, `peer` for a member that
    /// answers only probes, `folder`, `dns`, `sign_in` or `log`. Later releases may add others.
    pub part: String,
    /// The length of the wait, if this node knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// A sentence with the next step.
    pub text: String,
}

/// The bytes per second of the latest transfers on a link, after compression.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LinkRates {
    /// The rate to the member, or 0 before the first transfer.
    pub up: u64,
    /// The rate from the member, or 0 before the first transfer.
    pub down: u64,
}

/// Counters of the traffic to and from other members since the start.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NetTraffic {
    /// Connected members.
    pub links: usize,
    /// Received bytes in payload frames and their headers.
    pub bytes_in: u64,
    /// Sent bytes in payload frames and their headers.
    pub bytes_out: u64,
    /// Received payload frames.
    pub frames_in: u64,
    /// Sent payload frames.
    pub frames_out: u64,
    /// Attempts to connect.
    pub dials: u64,
    /// Attempts to connect that failed or reached another node.
    pub dials_failed: u64,
    /// Links between other members that this node relays.
    #[serde(default)]
    pub relaying: u64,
    /// Links that this node has relayed.
    #[serde(default)]
    pub relayed: u64,
    /// Links that this node refused to relay.
    #[serde(default)]
    pub relays_refused: u64,
    /// Unverified connections that were closed to make room for newer ones.
    pub handshakes_dropped: u64,
    /// Connections that this node refused, by reason.
    pub refused: BTreeMap<String, u64>,
    /// Connections of this node that others refused, by reason.
    pub refused_by_peers: BTreeMap<String, u64>,
}

/// A ticket that admits a new node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct InviteAnswer {
    /// The ticket.
    pub ticket: String,
    /// When the ticket expires, in seconds since 1970.
    pub expires_s: u64,
}

/// The answer after a node has left its mesh.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeLeft {
    /// Whether the other members have all data of this node.
    pub handed_over: bool,
    /// The number of contents of files that no other member is known to have. They stay in the data
    /// folder.
    #[serde(default)]
    pub files_left: usize,
}

/// The answer to a request to stay in the mesh.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeStays {
    /// False if the node was not leaving, or has already said goodbye.
    pub stays: bool,
}

/// The members that hold each partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PlacementAnswer {
    /// The members that hold partitions.
    pub members: Vec<NamedMember>,
    /// The replicas of each partition, as indices into `members`.
    pub replicas: Vec<Vec<usize>>,
    /// Partitions that are being backfilled on this node.
    pub filling: Vec<u16>,
    /// Partitions that this node hands over.
    pub leaving: Vec<u16>,
}

/// Memory, disk and keys of this node over the last hour.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UsageAnswer {
    /// The interval of the samples.
    pub every_ms: u64,
    /// The samples, the oldest first.
    pub samples: VecDeque<UsageSample>,
}

/// The usage of a node at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UsageSample {
    /// The time, in milliseconds since 1970.
    pub at_ms: u64,
    /// The resident memory of the process.
    pub memory_bytes: u64,
    /// The size of the data folder.
    pub disk_bytes: u64,
    /// The number of keys on the node.
    pub keys: usize,
    /// Whether the node has started since the previous sample.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub started: bool,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_report_of_a_node_of_the_first_release_is_read() {
        let member = json!({
            "id": "aa", "replica": "bb", "name": "cellar", "state": "alive", "me": true, "zone": "",
            "weight": 1, "storage": true, "partitions": 4096, "connected": false, "addresses": [],
            "for_seconds": 7, "lag_deltas": 0, "lag_bytes": 0,
        });
        let voter = json!({"node": "aa", "role": "voter", "lag": 0, "heard": null});
        let report = json!({
            "id": "aa", "name": "cellar", "mesh": "home", "version": "0.1.0", "pid": 1,
            "listen": ["127.0.0.1:7117"], "http": "http://127.0.0.1:7118",
            "status": {
                "members": [member], "partitions_filling": 0, "partitions_leaving": 0, "objects": 3,
                "outbox_deltas": 0, "outbox_bytes": 0, "handed_over": true, "store_failure": null,
                "clock_ahead_by_peers": 0, "frames_refused": 0,
                "strong": {
                    "group": "cc", "role": "voter", "out": null, "leader": "aa", "term": 2,
                    "applied": 5, "revision": 4, "log_bytes": 100, "snapshot_index": 0,
                    "snapshot_bytes": 0, "members": [voter], "namespaces": ["bank"],
                },
            },
            "net": {
                "links": 0, "bytes_in": 0, "bytes_out": 0, "frames_in": 0, "frames_out": 0,
                "dials": 0, "dials_failed": 0, "handshakes_dropped": 0, "refused": {},
                "refused_by_peers": {"busy": 1},
            },
        });
        let NodeReport { status, .. } = serde_json::from_value(report).unwrap();
        assert_eq!(status.members[0].state, "alive");
        assert_eq!(status.strong.members[0].role, "voter");
    }
}
