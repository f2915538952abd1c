//! The takeover of a mesh by a new node, after all servers were lost.
//!
//! A backup contains [`SavedMembers`], from which the operator plans a [`Takeover`]. A node that
//! finds this plan in its empty store starts like a founder: it is the only replica and the only
//! voter, so it serves quorums at once.
//!
//! * **Lost members are removed** by policy records, which overrule the list of a returning member.
//!   Their certificates for the saved members stay valid, and so does the mesh key.
//! * **All other members count as expired** until they connect. The node dials them, and they are
//!   superseded, so their copies count only after a sync. If a returning member still lists one
//!   that sleeps, the entry expires at once; otherwise every backfill would wait for it.
//! * **The strong group begins the next era.** If members know a later group that is lost too, as
//!   after a second restore of the same backup, it moves on to an era after that one.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::{Member, MemberRole, NodeId, State, Time};
use meshwork_sync::{Batch, ReadStore, Space, Store, readable_records};
use serde::{Deserialize, Serialize};

use super::mesh_keys::{ValidMeshKey, mesh_keys};
use super::node::Node;

/// The members of a mesh in a backup. Restarts and failures of members do not change them.
///
/// The order of the fields is the stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedMembers {
    pub members: BTreeMap<NodeId, SavedMember>,
    /// The issuer of each valid certificate.
    issuers: BTreeMap<NodeId, NodeId>,
    /// The era of the strong group.
    pub era: u64,
    pub replication_factor: usize,
    /// Whether no valid mesh key can continue the mesh. Release 0.2.0 knows only the founder's key.
    pub is_key_revoked: bool,
}

/// A member in a backup. The order of the fields is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedMember {
    pub name: String,
    pub addresses: Vec<String>,
    pub is_server: bool,
    pub is_voter: bool,
    is_limited: bool,
}

/// The plan of a takeover, and its progress. The order of the fields is the stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Takeover {
    saved: SavedMembers,
    lost: BTreeSet<NodeId>,
    /// The time of the plan, in milliseconds since 1970.
    planned_ms: u64,
    stage: TakeoverStage,
    /// The members from before the takeover that have connected since.
    returned: BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum TakeoverStage {
    Planned,
    Waiting,
    /// The remaining members have to find this node by themselves.
    Over,
}

const RECORD: &[u8] = b"takeover";
/// How long absent members are dialled: 90 days.
const WAITS_MS: u64 = 90 * 24 * 3_600_000;

impl SavedMembers {
    /// Returns the servers and voters, which are lost unless the operator knows better.
    pub fn presumed_lost(&self) -> BTreeSet<NodeId> {
        let lost = self
            .members
            .iter()
            .filter(|(_, it)| it.is_server || it.is_voter);
        lost.map(|(id, _)| *id).collect()
    }

    /// Whether the old strong group can still commit without these members.
    pub fn has_majority_without(&self, lost: &BTreeSet<NodeId>) -> bool {
        let voters = || self.members.iter().filter(|(_, it)| it.is_voter);
        2 * voters().filter(|(id, _)| !lost.contains(id)).count() > voters().count()
    }

    /// Returns the machines that an issuer has admitted, and the members with an unknown issuer.
    fn admitted_by(&self, issuer: NodeId) -> BTreeSet<NodeId> {
        let all = self.issuers.keys().chain(self.members.keys()).copied();
        all.filter(|id| self.issuers.get(id).is_none_or(|by| *by == issuer))
            .collect()
    }
}

impl Takeover {
    pub const fn plan(saved: SavedMembers, lost: BTreeSet<NodeId>, wall_ms: u64) -> Self {
        Self {
            saved,
            lost,
            planned_ms: wall_ms,
            stage: TakeoverStage::Planned,
            returned: BTreeSet::new(),
        }
    }

    /// Adds the certificate chain of the new node, so that it outlasts the removal of its issuers.
    #[must_use]
    pub fn with_chain(mut self, chain: Vec<(NodeId, NodeId)>) -> Self {
        self.saved.issuers.extend(chain);
        self
    }

    /// Adds the plan to the first batch of an empty store. Its node must be a voter, and be opened
    /// with [`Origin::Founder`](meshwork_sync::Origin::Founder).
    pub fn write(&self, batch: &mut Batch) {
        batch.put(Space::Meta, RECORD, self.encode());
    }

    /// Makes a store that of an ordinary member.
    pub fn forget(batch: &mut Batch) {
        batch.delete(Space::Meta, RECORD);
    }

    /// Reads the takeover with which a store began.
    pub fn read(store: &dyn Store) -> Result<Option<Self>, ReadStore> {
        let record = readable_records(store, Space::Meta, RECORD)?.pop();
        Ok(record.and_then(|(_, bytes)| postcard::from_bytes(&bytes).ok()))
    }

    pub const fn saved(&self) -> &SavedMembers {
        &self.saved
    }

    /// Returns the members that the takeover removes.
    pub fn lost(&self) -> impl Iterator<Item = (&NodeId, &SavedMember)> {
        self.saved
            .members
            .iter()
            .filter(|(id, _)| self.lost.contains(id))
    }

    /// Returns the members that have yet to return.
    pub fn absent(&self) -> impl Iterator<Item = (&NodeId, &SavedMember)> {
        let members = self.saved.members.iter();
        members.filter(|(id, _)| !self.lost.contains(id) && !self.returned.contains(id))
    }

    fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("a vector can grow")
    }
}

impl Node {
    /// Returns the members for a backup, including those that are absent since a takeover.
    #[doc(hidden)]
    pub fn saved_members(&self) -> SavedMembers {
        let (policies, voters) = (self.replication.policies(), self.strong.voter_nodes());
        let saved = |member: &Member| SavedMember {
            name: member.meta.name.clone(),
            addresses: member.meta.places().cloned().collect(),
            is_server: member.meta.role() == MemberRole::Server,
            is_voter: false,
            is_limited: false,
        };
        let lasting = self
            .present_members()
            .filter(|it| it.meta.role() != MemberRole::Ephemeral);
        let mut members = self.absent_members();
        members.extend(lasting.map(|member| (member.id, saved(member))));
        for (id, member) in &mut members {
            member.is_limited = policies.grants_of(id).is_some();
            member.is_server &= !member.is_limited;
            member.is_voter = voters.values().any(|voter| voter == id);
        }
        let issuers = self.lineages.issuers();
        SavedMembers {
            members,
            issuers: issuers
                .filter(|(id, by)| policies.has_let_in(by, id))
                .collect(),
            era: self.strong.roster_stamp().map_or(0, |stamp| stamp.era),
            replication_factor: self.replication.replication_factor(),
            is_key_revoked: !mesh_keys(self).iter().any(ValidMeshKey::is_saved),
        }
    }

    fn absent_members(&self) -> BTreeMap<NodeId, SavedMember> {
        let absent = self.takeover.iter().flat_map(Takeover::absent);
        let absent = absent.filter(|(id, _)| !self.is_removed(**id));
        absent.map(|(id, member)| (*id, member.clone())).collect()
    }

    /// Carries out the takeover in the store, or continues it after a restart.
    pub(super) fn open_takeover(&mut self, now: Time) {
        let Some(takeover) = self.takeover.clone() else {
            return;
        };
        self.strong.take_over(now, takeover.saved.era);
        if takeover.stage == TakeoverStage::Planned {
            self.replace_members(now, &takeover);
            self.change_takeover(|takeover| {
                takeover.stage = TakeoverStage::Waiting;
                takeover.saved.issuers.clear();
            });
        }
        for (id, member) in self.absent_members() {
            self.seeds.insert(id);
            self.want(id, member.addresses);
        }
        self.follow_members(now);
    }

    fn replace_members(&mut self, now: Time, takeover: &Takeover) {
        let (saved, wall_ms) = (&takeover.saved, takeover.planned_ms);
        self.replication.look_at_clock(now, wall_ms);
        self.note_lineage(wall_ms, Vec::from_iter(saved.issuers.clone()).iter());
        let mut records = self.replication.administer();
        let key = saved.issuers.get(&self.me).unwrap_or(&self.lineages.mesh);
        records.enrol(self.me, *key);
        for (id, member) in takeover.lost() {
            // Unlike other removals, this one spares the mesh key, which the next takeover needs. A
            // limited member keeps the earlier end of its right to admit others.
            if !member.is_limited {
                records.close_door(wall_ms, *id, &saved.admitted_by(*id));
            }
            records.shut_out(*id);
        }
        let replicas = takeover.absent().filter(|(_, member)| !member.is_limited);
        let superseded = replicas.map(|(id, _)| *id).collect();
        let alone = self.places(&superseded);
        self.replication.handle_members(now, alone, &superseded);
    }

    /// Whether a machine was admitted before the takeover, and has not connected since. If it joined
    /// after the backup, its certificate chain has only issuers that have not connected either.
    fn is_absent(&self, id: NodeId) -> bool {
        let waiting = self.takeover.as_ref();
        let Some(takeover) = waiting.filter(|it| it.stage == TakeoverStage::Waiting) else {
            return false;
        };
        let is_here = |id| id == self.me || takeover.returned.contains(&id);
        // The issuer of a mesh key takes no part in the admissions by that key.
        let is_machine = |(id, _): &(NodeId, NodeId)| !self.is_issued_mesh_key(*id);
        let mut chain = self.lineages.of(id).take_while(is_machine).peekable();
        let is_older = chain.peek().is_some() && !chain.any(|(_, by)| is_here(by));
        !is_here(id) && (is_older || takeover.saved.members.contains_key(&id))
    }

    pub(super) fn note_return(&mut self, peer: NodeId) {
        if self.is_absent(peer) {
            self.change_takeover(|takeover| takeover.returned.extend([peer]));
        }
    }

    /// Overrules the outdated replicas and strong groups that returning members report.
    pub(super) fn review_takeover(&mut self, now: Time) {
        let waiting = self.takeover.as_ref();
        let Some(takeover) = waiting.filter(|it| it.stage == TakeoverStage::Waiting) else {
            return;
        };
        if self.replication.administer().wall_ms() > takeover.planned_ms.saturating_add(WAITS_MS) {
            for id in self.absent_members().keys() {
                self.seeds.remove(id);
            }
            return self.change_takeover(|takeover| {
                (takeover.stage, takeover.saved.members) = (TakeoverStage::Over, BTreeMap::new());
            });
        }
        let down = self
            .members()
            .filter(|it| it.state == State::Down)
            .map(|it| it.id);
        let stale = down.filter(|id| self.placement().knows(*id) && self.is_absent(*id));
        for id in stale.collect::<Vec<_>>() {
            self.membership.expire_early(now, id);
        }
        let rivals = self.strong.rivals();
        let is_lost = |id: &NodeId| self.is_absent(*id) && !self.is_running(*id);
        if !rivals.is_empty() && rivals.iter().all(is_lost) {
            self.strong.outbid_rivals(now);
        }
    }

    fn change_takeover(&mut self, change: impl FnOnce(&mut Takeover)) {
        if let Some(takeover) = &mut self.takeover {
            change(takeover);
            let record = Some(takeover.encode());
            self.replication
                .put_record(Space::Meta, RECORD.to_vec(), record);
        }
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(takeovers, meshwork_sync::Terms::NEWEST.version, [Takeover]);
