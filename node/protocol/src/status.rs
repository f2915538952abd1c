//! The status of a node and its mesh.

use core::time::Duration;

use meshwork_membership::{Counters, Meta, NodeId, State, Time};
use meshwork_strong::StrongStatus;
use meshwork_sync::{Counts, Grant, Lag, StoreFailure};
use serde::{Deserialize, Deserializer, Serialize};

use super::battery::uses_battery;
use super::node::Node;
use super::room::MemberRoom;
use super::stall::STALLED;
use super::writer::writer_of;

/// A member, as this node sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schemas",
    derive(schemars::JsonSchema),
    schemars(rename = "Member")
)]
pub struct MemberStatus {
    /// Its id, in hexadecimal.
    pub id: String,
    /// The replica id of its store. It identifies the member's own writes, and names it when rights
    /// on a bounded counter are transferred.
    pub replica: String,
    /// Its name.
    pub name: String,
    /// `alive`, `suspect`, `down`, `left`, or `removed` for good.
    #[serde(deserialize_with = "known_word")]
    #[cfg_attr(feature = "schemas", schemars(extend("enum" = ["alive", "suspect", "down", "left", "removed"])))]
    pub state: Word,
    /// Whether it is this node.
    pub me: bool,
    /// Its zone.
    pub zone: String,
    /// Its share of the data relative to other members.
    pub weight: u16,
    /// Whether it holds replicas.
    pub storage: bool,
    /// Number of partitions that are placed on it, of 4,096.
    pub partitions: usize,
    /// Whether its link is connected or rests.
    pub connected: bool,
    /// Whether its link rests, as most links do in a mesh of more than 32 members. The connection
    /// is opened again when there is a message to send.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub rests: bool,
    /// Whether it runs on battery, and is therefore woken rarely.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub battery: bool,
    /// The room that it offers for the content of files, in bytes, rounded down to a power of two.
    /// Absent if it cannot look after the content of others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub room_bytes: Option<u64>,
    /// Whether this room is used up.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub room_is_full: bool,
    /// The reason why its disk refuses writes, if the member reports one: `full` or `failed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schemars(extend("enum" = ["full", "failed"])))]
    pub disk: Option<String>,
    /// The path of its connection, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<LinkStatus>,
    /// The reason why the last connection attempt failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreached: Option<String>,
    /// Whether it reports that this node was removed from the mesh. The report of a single member
    /// is not believed.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub says_removed: bool,
    /// The round-trip time to it, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schemars(range(min = 0)))]
    pub round_trip_ms: Option<f64>,
    /// Its addresses.
    pub addresses: Vec<String>,
    /// The release that it runs. Members publish this since release 0.2.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
    /// Whether its workers support jobs in packs.
    #[serde(skip)]
    pub knows_packs: bool,
    /// Whether its API server stores records of requests that all members can read.
    #[serde(skip)]
    pub keeps_records: bool,
    /// The name of the member that has taken its place while it is down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced_by: Option<String>,
    /// Its grants, such as `write notes/`, if it is a limited member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub may: Option<Vec<String>>,
    /// Number of its changes that this node has refused since the start, because the member may not
    /// make them.
    #[serde(default, skip_serializing_if = "has_none")]
    #[cfg_attr(feature = "schemas", schemars(range(min = 1)))]
    pub refused_changes: u64,
    /// Time in seconds since this node first saw it in `state`.
    pub for_seconds: u64,
    /// Time in seconds since it last tried to return and was refused, if it was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_seconds_ago: Option<u64>,
    /// Number of deltas in the outbox for it, and of keys with a hint for it.
    pub lag_deltas: u64,
    /// Size of the deltas, in bytes.
    pub lag_bytes: u64,
    /// Number of partitions to sync with it, because it lacks writes of too many of their keys.
    #[serde(default)]
    pub lag_partitions: u64,
    /// Number of partitions on this node that do not count towards quorums until they have synced
    /// with it.
    #[serde(default, skip_serializing_if = "is_none")]
    pub holds_up: usize,
}

impl MemberStatus {
    /// Whether it has been down for three days. A report advises no removal of a member that only sleeps.
    #[must_use]
    pub fn may_be_gone(&self) -> bool {
        self.state == "down" && self.for_seconds >= 3 * 24 * 3_600
    }

    /// Whether it is another member, and has neither left nor been removed.
    fn belongs_to_others(&self) -> bool {
        !self.me && !matches!(self.state, "left" | "removed")
    }
}

const fn is_none(count: &usize) -> bool {
    *count == 0
}

const fn has_none(count: &u64) -> bool {
    *count == 0
}

/// A word of a fixed set. `serde` cannot read a field whose type is written as a reference.
pub type Word = &'static str;

/// Reads such a word. A word of a later release is `unknown`.
pub fn known_word<'de, D: Deserializer<'de>>(from: D) -> Result<Word, D::Error> {
    let read = String::deserialize(from)?;
    let states = ["alive", "suspect", "down", "left", "removed"];
    let mut words = states.into_iter().chain(["quic", "tcp", "web"]);
    Ok(words.find(|word| *word == read).unwrap_or("unknown"))
}

/// The path of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct LinkStatus {
    /// `quic`, `tcp` for networks that block UDP, or `web` for networks that only allow web
    /// traffic.
    #[serde(deserialize_with = "known_word")]
    #[cfg_attr(feature = "schemas", schemars(extend("enum" = ["quic", "tcp", "web"])))]
    pub transport: Word,
    /// The address at which the member is seen. On a relayed link, this is the address of the
    /// relay.
    pub address: String,
    /// The name of the relay, if the two members cannot reach each other directly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub through: Option<String>,
}

/// The state of the storage engine.
///
/// All values are zero in a simulated mesh.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct StoreStatus {
    /// Memory for the cache and for records that are not in a table yet, in bytes.
    pub memory_bytes: u64,
    /// Size of the journals on disk, in bytes. After a crash, the next start reads them.
    pub journal_bytes: u64,
    /// Time that the oldest records that are due for a table have waited, in milliseconds, or 0 if
    /// there are none.
    pub flush_age_ms: u64,
    /// While the disk is full: the free space at which writes are accepted again, in bytes.
    pub bytes_needed: Option<u64>,
}

/// The contents of long files on a node.
///
/// All values are zero in a simulated mesh.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct FilesStatus {
    /// Number of contents on this node. Content of up to 64 KiB is part of a key, and does not
    /// count.
    pub contents: u64,
    /// Size of the contents that the mesh stores on this node, in bytes.
    pub kept_bytes: u64,
    /// Size of other contents, which were written or read on this node, in bytes. The node deletes
    /// them when it needs the space and enough other members keep them.
    pub cached_bytes: u64,
    /// Space on this node for the contents that the mesh stores on it, in bytes.
    pub room_bytes: u64,
    /// Number of contents on this node that fewer members keep than should.
    pub short: u64,
    /// Number of those that only this node has.
    pub alone: u64,
    /// Their size, in bytes.
    pub alone_bytes: u64,
    /// Size of content that was sent to other members since the start, in bytes.
    pub sent_bytes: u64,
    /// Size of content that was received from other members since the start, in bytes.
    pub received_bytes: u64,
    /// Number of contents that were deleted since the start, because other members keep them.
    pub freed: u64,
    /// Number of contents that were deleted since the start, because no file refers to them.
    pub collected: u64,
}

/// A namespace whose settings request mirrors or additional copies on selected members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct GatheredStatus {
    /// Its name.
    pub namespace: String,
    /// Whether selected members should mirror the whole namespace.
    pub together: bool,
    /// The names of these members.
    pub kept_by: Vec<String>,
    /// The requested number of copies of each key, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
    /// The number of copies of the key that has the fewest. It can be lower than requested, because
    /// some members cannot be selected.
    pub copies_least: usize,
}

/// The status of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schemas",
    derive(schemars::JsonSchema),
    schemars(rename = "MeshStatus")
)]
pub struct Status {
    /// This node first, then the other members by id.
    pub members: Vec<MemberStatus>,
    /// Whether this node still waits for the list of members, as in the first moments after it
    /// joined.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub seeks_members: bool,
    /// Whether this node reaches no other member although there are some. Its answers then come
    /// from its own copies, and may be outdated.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub isolated: bool,
    /// Namespaces with mirrors or additional copies on selected members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gathered: Vec<GatheredStatus>,
    /// Number of partitions on this node that must sync further before they count towards quorums.
    pub partitions_filling: usize,
    /// Number of partitions that this node is handing off.
    pub partitions_leaving: usize,
    /// Number of objects on this node.
    pub objects: usize,
    /// Whether objects are still being counted, as in the first seconds after a start. There are
    /// then more than [`Self::objects`].
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub counting: bool,
    /// Number of deltas in the outbox, and of keys with a hint.
    pub outbox_deltas: u64,
    /// Size of the deltas, in bytes.
    pub outbox_bytes: u64,
    /// Number of partitions to sync with peers that were offline, counted once for each peer.
    #[serde(default)]
    pub outbox_partitions: u64,
    /// Number of crashes after which other members may still have puts that this node has lost.
    #[serde(default)]
    pub open_gaps: usize,
    /// Whether this node holds nothing that other nodes still need.
    pub handed_over: bool,
    /// The strong group, as this node sees it.
    pub strong: StrongStatus,
    /// The reason why writes are currently refused.
    pub store_failure: Option<String>,
    /// The state of the storage engine.
    #[serde(default)]
    pub store: StoreStatus,
    /// The contents of long files.
    #[serde(default)]
    pub files: FilesStatus,
    /// Number of this node's writes since the start with timestamps that were ahead of a peer's
    /// clock.
    pub clock_ahead_by_peers: u64,
    /// Whether this node's clock is ahead, according to most of the peers that received its writes.
    #[serde(default)]
    pub clock_is_ahead: bool,
    /// Number of frames from members since the start that were invalid or answered no request.
    pub frames_refused: u64,
    /// Counters of the replication engine since the start.
    #[serde(skip)]
    pub counts: Counts,
    /// Counters of the member list since the start.
    #[serde(skip)]
    pub member_counts: Counters,
}

/// A text does not identify exactly one member.
///
/// This is an error of the caller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FindMember {
    /// No member has this name or id.
    #[error("no member has the name or id {text:?}")]
    None {
        /// The text.
        text: String,
    },
    /// Several members have this name, or an id with this beginning.
    #[error("{text:?} matches several members ({}): write more digits of the id", .ids.join(", "))]
    Several {
        /// The text.
        text: String,
        /// The beginnings of their ids.
        ids: Vec<String>,
    },
}

impl Status {
    /// Returns the member with this id or name, or the only one whose id has this beginning.
    ///
    /// Present members take precedence over members that have left or were removed.
    ///
    /// # Errors
    /// [`FindMember`].
    pub fn find(&self, text: &str) -> Result<&MemberStatus, FindMember> {
        let is_gone = |member: &MemberStatus| matches!(member.state, "left" | "removed");
        let by_name = |member: &&MemberStatus| member.name == text;
        let begins = text.to_ascii_lowercase();
        let by_id = |member: &&MemberStatus| !text.is_empty() && member.id.starts_with(&begins);
        let mut found: Vec<&MemberStatus> = self.members.iter().filter(by_name).collect();
        if found.is_empty() {
            found = self.members.iter().filter(by_id).collect();
        }
        if found.iter().any(|member| !is_gone(member)) {
            found.retain(|member| !is_gone(member));
        }
        match found.as_slice() {
            [member] => Ok(member),
            [] => Err(FindMember::None { text: text.into() }),
            _ => Err(FindMember::Several {
                text: text.into(),
                ids: found
                    .iter()
                    .take(NAMED_MAX)
                    .map(|member| member.id.chars().take(SHORT_ID).collect())
                    .collect(),
            }),
        }
    }
}

fn in_words(grants: &[Grant]) -> Vec<String> {
    grants.iter().map(Grant::to_string).collect()
}

impl Node {
    /// Returns the status of this node and its mesh.
    #[must_use]
    pub fn status(&self, now: Time) -> Status {
        let members = self.member_statuses(now);
        let (filling, leaving) = self.replication.moving();
        let outbox = self.replication.outbox();
        let store_failure = self.replication.store_failure();
        let mut others = members.iter().filter(|member| member.belongs_to_others());
        let isolated = others.clone().next().is_some() && !others.any(|member| member.connected);
        Status {
            members,
            isolated,
            seeks_members: !self.membership.has_list(),
            gathered: self.gathered(),
            partitions_filling: filling,
            partitions_leaving: leaving,
            objects: self.replication.objects_len(),
            counting: self.replication.is_counting(),
            outbox_deltas: outbox.entries,
            outbox_bytes: outbox.bytes,
            outbox_partitions: outbox.partitions,
            open_gaps: self.replication.open_gaps(),
            handed_over: self.is_handed_over(),
            strong: self.strong_status(),
            store_failure: store_failure.map(StoreFailure::to_string),
            store: StoreStatus::default(),
            files: FilesStatus::default(),
            clock_ahead_by_peers: self.replication.counts().clock_ahead_by_peers,
            clock_is_ahead: self.replication.is_clock_ahead(),
            frames_refused: self.frames_refused,
            counts: self.replication.counts(),
            member_counts: self.membership.counters(),
        }
    }

    /// Returns this node first, then the other members by id.
    fn member_statuses(&self, now: Time) -> Vec<MemberStatus> {
        let placement = self.replication.placement();
        let held_up_by = self.replication.held_up_by();
        self.all_members()
            .map(|member| {
                let id: NodeId = member.id;
                let lag: Lag = self.replication.lag(&id);
                let room = MemberRoom::of(&member.meta);
                MemberStatus {
                    id: id.to_string(),
                    replica: writer_of(member).to_string(),
                    name: member.meta.name.clone(),
                    state: if self.is_removed(id) {
                        "removed"
                    } else {
                        state_name(member.state)
                    },
                    me: id == self.me,
                    zone: member.meta.zone.clone(),
                    weight: member.meta.weight,
                    storage: member.meta.roles & super::roles::STORAGE != 0,
                    partitions: placement.partitions_of(id).len(),
                    connected: self.links.is_up(id) || self.links.rests(id),
                    rests: self.links.rests(id),
                    battery: uses_battery(member),
                    room_bytes: room.map(|room| room.mib.saturating_mul(1 << 20)),
                    room_is_full: room.is_some_and(|room| room.is_full),
                    disk: refusing_disk(&member.meta),
                    round_trip_ms: self.round_trip_ms(id),
                    addresses: member.meta.places().cloned().collect(),
                    release: member.meta.field(Meta::RELEASE).map(str::to_owned),
                    knows_packs: member.meta.field(Meta::PACKS).is_some(),
                    keeps_records: member.meta.field(Meta::PROTOCOL).is_some(),
                    replaced_by: self.successor(member).map(str::to_owned),
                    may: self.replication.grants_of(&id).map(in_words),
                    refused_changes: self.replication.refused_of(&id),
                    for_seconds: now.since(member.since).as_secs(),
                    refused_seconds_ago: self.knocks.get(&id).map(|at| now.since(*at).as_secs()),
                    lag_deltas: lag.entries,
                    lag_bytes: lag.bytes,
                    lag_partitions: lag.partitions,
                    holds_up: held_up_by.get(&id).copied().unwrap_or_default(),
                    ..MemberStatus::default()
                }
            })
            .collect()
    }
}

impl Node {
    fn gathered(&self) -> Vec<GatheredStatus> {
        let name = |id: &NodeId| {
            let others = self.membership.member(*id);
            let member = others.unwrap_or_else(|| self.membership.me());
            member.meta.name.clone()
        };
        let gathered = self.replication.gathered().into_iter();
        let gathered = gathered.map(|of| GatheredStatus {
            together: self.replication.policy(&of.name).is_together(),
            namespace: of.name,
            kept_by: of.keepers.iter().map(name).collect(),
            copies: of.copies,
            copies_least: of.copies_least,
        });
        gathered.collect()
    }

    fn round_trip_ms(&self, id: NodeId) -> Option<f64> {
        let in_reach = self.links.is_up(id) || self.links.rests(id);
        let took = in_reach.then(|| self.membership.distance(id))??;
        // Rounded to tenths, because measurements are not more precise.
        Some((took.as_secs_f64() * 10_000.0).round() / 10.0)
    }
}

/// Programs know only two words for a disk, so a stalled disk is reported in another place.
fn refusing_disk(meta: &Meta) -> Option<String> {
    let word = meta.field(Meta::DISK).filter(|word| *word != STALLED);
    word.map(str::to_owned)
}

const fn state_name(state: State) -> &'static str {
    match state {
        State::Alive => "alive",
        State::Suspect => "suspect",
        State::Down => "down",
        State::Left => "left",
    }
}

/// Maximum number of members that an error names.
const NAMED_MAX: usize = 5;
/// Number of digits of an id in messages.
const SHORT_ID: usize = 12;

/// Time that a leaving node waits for its handoff to complete before it leaves anyway.
pub const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: &str, name: &str, state: &'static str) -> MemberStatus {
        MemberStatus {
            id: id.into(),
            name: name.into(),
            state,
            ..MemberStatus::default()
        }
    }

    #[test]
    fn a_member_is_found_by_its_name_or_the_beginning_of_its_id_if_that_is_one() {
        let status = Status {
            members: vec![
                member("aa11", "cellar", "alive"),
                member("aa22", "attic", "removed"),
                member("bb33", "attic", "down"),
                member("cc44", "twin", "down"),
                member("cc55", "twin", "alive"),
            ],
            ..Status::default()
        };
        let id = |text| status.find(text).map(|member| member.id.as_str());
        assert_eq!(id("cellar"), Ok("aa11"));
        assert_eq!(id("attic"), Ok("bb33"), "who is gone gives way");
        assert_eq!(id("AA2"), Ok("aa22"));
        assert_eq!(id("aa"), Ok("aa11"));
        assert!(
            matches!(id("twin"), Err(FindMember::Several { ids, .. }) if ids == ["cc44", "cc55"])
        );
        for text in ["", "nobody", "dd"] {
            assert!(matches!(id(text), Err(FindMember::None { .. })), "{text}");
        }
    }
}
