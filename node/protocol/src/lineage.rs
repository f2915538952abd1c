//! Certificate chains: which member admitted which, and which of these admissions are valid.
//!
//! A certificate does not expire when its issuer is limited or removed. Honest certificates should
//! remain valid, but anyone who holds the issuer's key can still sign new ones. Each node therefore
//! remembers which certificates were presented or enrolled, and since when. A record that all
//! nodes merge states since when a member may not admit others, and each node adds the nodes that
//! it knew by then (`sync/src/policy/revoked_issuers.rs`). Any other node with a certificate of
//! this issuer is refused. If it is a member already, it is removed: it was admitted by nodes that
//! had not heard of the record, for instance in the other half of a split mesh.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_base::admission::Credential;
use meshwork_membership::{NodeId, State, Time};
use meshwork_sync::{ReadStore, Space, Store, readable_records};

use super::clock::Clock;
use super::node::{Node, Output};

/// The issuer of each member, as far as certificates were presented to this node or enrolled.
#[derive(Debug)]
pub(super) struct Lineages {
    /// The mesh key, which is the issuer of the founder.
    pub(super) mesh: NodeId,
    came: BTreeMap<NodeId, Came>,
    /// Whether [`Node::take_anchors`] has news.
    has_new_anchors: bool,
    /// Peers that were admitted with limits, whose certificates count only together with grants.
    need_grants: BTreeSet<NodeId>,
    /// The certificate chains of nodes that were refused. Other members may still vouch that they
    /// knew these nodes in time.
    refused: BTreeMap<NodeId, Vec<(NodeId, NodeId)>>,
    /// For each member that may not admit others: since when this node knows this.
    heard: BTreeMap<NodeId, Time>,
    /// The nodes that the driver was told to refuse because their admission is void.
    pub(super) unadmitted: BTreeSet<NodeId>,
    /// When this node next searches for members that were admitted too late.
    look_at: Time,
}

/// The admission of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Came {
    by: NodeId,
    /// When this node first saw the certificate, in milliseconds since 1970.
    seen_ms: u64,
    /// Whether the entry was in use during this run. Other entries are kept, because they may be the
    /// only trace of a sleeping machine that an earlier release has admitted.
    was_used: bool,
}

/// The result of checking the certificate chain of a connected node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The node is a member.
    Good,
    /// A certificate in the chain was issued by a member that may no longer admit others, or the
    /// membership of the node has ended.
    Void,
}

/// Prefix of the records in the store that hold, under the id of a member, its issuer and the time
/// when the certificate was first seen.
const RECORD: &[u8] = b"came/";

/// Maximum number of members with a remembered issuer. It exceeds the number of enrolments.
const CAME_MAX: usize = 65_536;

/// Maximum number of remembered nodes that were refused.
const REFUSED_MAX: usize = 256;

/// Tolerated difference between the clocks of two members.
const CLOCKS_DIFFER: Duration = Duration::from_secs(60);

/// Interval between searches for members that were admitted too late.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Time for other members to vouch for the nodes that they knew in time.
const OTHERS_SPEAK: Duration = Duration::from_secs(60);

impl Lineages {
    pub(super) fn restore(store: &dyn Store, mesh: [u8; 32]) -> Result<Self, ReadStore> {
        let read = |(key, value): &(Vec<u8>, Vec<u8>)| {
            let subject = key.strip_prefix(RECORD)?.try_into().ok()?;
            Some((NodeId::from_bytes(subject), Came::decode(value)?))
        };
        // A damaged record is replaced when the member presents its certificate again.
        let records = readable_records(store, Space::Meta, RECORD)?;
        Ok(Self {
            came: records.iter().filter_map(read).collect(),
            mesh: NodeId::from_bytes(mesh),
            has_new_anchors: true,
            need_grants: BTreeSet::new(),
            refused: BTreeMap::new(),
            heard: BTreeMap::new(),
            unadmitted: BTreeSet::new(),
            look_at: Time::ZERO,
        })
    }

    /// Whether other members have had the time to report the nodes that `by` had admitted.
    fn have_spoken_of(&self, by: &NodeId, now: Time) -> bool {
        let heard = self.heard.get(by);
        heard.is_some_and(|at| *at + OTHERS_SPEAK <= now)
    }

    /// Returns the known machines with their issuers.
    pub(super) fn issuers(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        self.came.iter().map(|(id, came)| (*id, came.by))
    }

    /// Returns the certificate chain of a node, as pairs of a member and its issuer.
    pub(super) fn of(&self, node: NodeId) -> impl Iterator<Item = (NodeId, NodeId)> {
        let pair = |subject: NodeId| Some((subject, self.came.get(&subject)?.by));
        let above = core::iter::successors(pair(node), move |(_, by)| pair(*by));
        above.take(CHAIN_MAX)
    }
}

pub(super) const CHAIN_MAX: usize = Credential::CERTIFICATES_MAX;

impl Came {
    fn encode(self) -> Vec<u8> {
        [&self.by.as_bytes()[..], &self.seen_ms.to_be_bytes()].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (by, seen_ms) = bytes.split_first_chunk::<32>()?;
        Some(Self {
            by: NodeId::from_bytes(*by),
            seen_ms: u64::from_be_bytes(seen_ms.try_into().ok()?),
            was_used: false,
        })
    }
}

impl Node {
    /// Checks the certificate chain that a connected node has presented, as pairs of a member and
    /// its issuer.
    ///
    /// If the chain is void, the driver refuses the node from then on ([`Output::Unadmitted`]), and
    /// the caller must not treat it as a member.
    pub fn look_at_lineage<'a>(
        &mut self,
        clock: Clock,
        peer: NodeId,
        lineage: impl Iterator<Item = &'a (NodeId, NodeId)>,
    ) -> Standing {
        let mut lineage: Vec<(NodeId, NodeId)> = lineage.copied().collect();
        // A chain that was cut must not hide a void certificate above its end.
        let policies = self.replication.policies();
        let top = lineage.last().map(|(_, issuer)| *issuer);
        let above = top.into_iter().flat_map(|top| self.lineages.of(top));
        lineage.extend(above.filter(|(_, by)| policies.door_closed_ms(by).is_some()));
        let is_known = self.membership.member(peer);
        let is_known = is_known.is_some_and(|member| member.state != State::Left);
        // If the node is in the member list, another member may have known it in time.
        let may_count = |by: &NodeId| is_known && !self.lineages.have_spoken_of(by, clock.now);
        let is_void = |(subject, by): &(NodeId, NodeId)| {
            !self.replication.policies().has_let_in(by, subject) && !may_count(by)
        };
        if lineage.iter().any(is_void) || policies.is_shut_out(&peer) {
            let refused = &mut self.lineages.refused;
            if refused.len() >= REFUSED_MAX {
                refused.pop_first();
            }
            refused.insert(peer, lineage);
            self.tell_unadmitted(clock.now);
            return Standing::Void;
        }
        self.note_lineage(clock.wall_ms, lineage.iter());
        Standing::Good
    }

    /// Checks a connected node whose certificate shows that it was admitted with limits.
    ///
    /// The result has the same meaning as that of [`Node::look_at_lineage`].
    pub fn look_at_grants(&mut self, now: Time, peer: NodeId) -> Standing {
        self.lineages.need_grants.insert(peer);
        if self.lacks_grants(&peer) {
            self.tell_unadmitted(now);
            return Standing::Void;
        }

        // Until its grants arrive, the peer may be one with a partial list.
        if self.grants_of(peer).is_none() {
            self.follow_partial(now);
        }
        Standing::Good
    }

    /// Returns the peers whose certificates show that they were admitted with limits.
    pub(super) fn peers_with_limits(&self) -> impl Iterator<Item = NodeId> {
        self.lineages.need_grants.iter().copied()
    }

    /// Returns the known members with their issuers, if these have changed since the last call.
    ///
    /// A chain that does not reach the mesh key must contain one of these certificates.
    pub fn take_anchors(&mut self) -> Option<BTreeMap<NodeId, NodeId>> {
        let anchors = self.lineages.came.iter().map(|(id, came)| (*id, came.by));
        core::mem::take(&mut self.lineages.has_new_anchors).then(|| anchors.collect())
    }

    /// Treats new enrolments like presented certificates. The time of their arrival counts, because
    /// an issuer could backdate them.
    pub(super) fn note_enrolments(&mut self, now: Time) {
        let mut has_news = false;
        for (subject, by) in self.replication.administer().take_new_enrolments() {
            let by = self.lineages.came.get(&subject).map_or(by, |came| came.by);
            let wall_ms = self.replication.administer().wall_ms();
            self.note_lineage(wall_ms, [(subject, by)].iter());
            self.view_changed |= !self.replication.policies().has_let_in(&by, &subject)
                || self.lineages.unadmitted.contains(&subject);
            has_news = true;
        }
        if has_news {
            self.follow_founder(now);
        }
    }

    /// Forgets the issuers of machines that are gone and appear in no chain of another machine.
    pub(super) fn collect_lineages(&mut self) {
        let listed = self.all_members().map(|member| member.id);
        let listed = listed.filter(|id| !self.is_removed(*id));
        let known = self.lineages.came.keys().copied();
        let connected = known.filter(|id| self.links.is_up(*id));
        let chains = listed.chain(connected).flat_map(|id| self.lineages.of(id));
        let enrolled = self.replication.policies().enrolled();
        let used: BTreeSet<NodeId> = chains.map(|(id, _)| id).chain(enrolled).collect();
        let lineages = &mut self.lineages;
        lineages.need_grants.retain(|id| used.contains(id));
        let is_full = lineages.came.len() >= CAME_MAX;
        let is_over = |id: &NodeId, came: &mut Came| {
            came.was_used |= used.contains(id);
            !used.contains(id) && (came.was_used || is_full)
        };
        for (id, _) in lineages.came.extract_if(.., is_over) {
            let key = [RECORD, id.as_bytes()].concat();
            self.replication.put_record(Space::Meta, key, None);
            lineages.has_new_anchors = true;
        }
    }

    /// Remembers the issuers of members, unless they are known already.
    pub fn note_lineage<'a>(
        &mut self,
        wall_ms: u64,
        lineage: impl Iterator<Item = &'a (NodeId, NodeId)>,
    ) {
        for (subject, by) in lineage {
            let came = Came {
                by: *by,
                seen_ms: wall_ms,
                was_used: true,
            };
            let known = self.lineages.came.get_mut(subject);
            if let Some(known) = known.filter(|known| known.by == *by) {
                known.was_used = true;
            } else if self.lineages.came.len() < CAME_MAX {
                self.lineages.has_new_anchors = true;
                self.lineages.came.insert(*subject, came);
                let key = [RECORD, subject.as_bytes()].concat();
                self.replication
                    .put_record(Space::Meta, key, Some(came.encode()));
            }
        }
    }

    /// Whether a member may admit others, according to the records that all members share.
    #[must_use]
    pub fn lets_in(&self, id: NodeId) -> bool {
        let is_closed = self.replication.policies().door_closed_ms(&id).is_some();
        let is_out = self.is_removed(id) || self.lineages.unadmitted.contains(&id);
        !is_closed && !is_out && self.grants_of(id).is_none()
    }

    /// Makes all nodes reject further certificates of a member. Those that it has issued so far
    /// stay valid.
    pub(super) fn close_door(&mut self, wall_ms: u64, id: NodeId) {
        for by in self.keys_of(id) {
            let came = self.lineages.came.iter();
            let let_in = came.filter(|(_, came)| came.by == by);
            let mut let_in: BTreeSet<NodeId> = let_in.map(|(subject, _)| *subject).collect();
            // Earlier releases enrol no machines. A member with an unknown issuer therefore counts
            // as admitted by this one. A new member has admitted no other.
            if self.membership.member(id).is_some() || id == self.lineages.mesh {
                let policies = self.replication.policies();
                let listed = self.membership.members().map(|member| member.id);
                let others = listed.chain(policies.limited_members());
                let others =
                    others.filter(|id| policies.issuer_of(id).is_none() && !self.is_removed(*id));
                let_in.extend(others.filter(|other| !self.lineages.came.contains_key(other)));
            }
            self.replication
                .administer()
                .close_door(wall_ms, by, &let_in);
        }
    }

    /// Makes all nodes accept the certificates of a member again. A replaced mesh key stays revoked.
    pub(super) fn open_door(&mut self, wall_ms: u64, id: NodeId) {
        for by in self.keys_of(id) {
            if by == id || !self.is_root_replaced() {
                self.replication.administer().open_door(wall_ms, by);
            }
        }
    }

    /// Returns the keys with which a member can sign certificates: its own and, if it founded the
    /// mesh, the mesh key, which is on its disk.
    pub(super) fn keys_of(&self, id: NodeId) -> impl Iterator<Item = NodeId> + use<> {
        let by = self.lineages.came.get(&id).map(|came| came.by);
        core::iter::once(id).chain(by.filter(|by| *by == self.lineages.mesh))
    }

    /// Vouches for the nodes that this node knew in time, for each issuer that may no longer admit
    /// others.
    pub(super) fn speak_for_known(&mut self, now: Time) {
        // Other nodes ignore this statement of a limited member.
        if !self.is_limited() {
            self.vouch_for_known(now);
        }
        let policies = self.replication.policies();
        let is_void = |(subject, by): &(NodeId, NodeId)| !policies.has_let_in(by, subject);
        let refused = &mut self.lineages.refused;
        refused.retain(|peer, lineage| lineage.iter().any(is_void) || policies.is_shut_out(peer));
        self.tell_unadmitted(now);
    }

    fn vouch_for_known(&mut self, now: Time) {
        let (policies, heard) = (self.replication.policies(), &mut self.lineages.heard);
        heard.retain(|by, _| policies.door_closed_ms(by).is_some());
        for by in policies.closed_doors() {
            heard.entry(by).or_insert(now);
        }
        let slack_ms = u64::try_from(CLOCKS_DIFFER.as_millis()).unwrap_or_default();
        let mut known: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();
        for (subject, came) in &self.lineages.came {
            let since_ms = policies.door_closed_ms(&came.by);
            let in_time = since_ms.is_some_and(|since_ms| came.seen_ms <= since_ms + slack_ms);
            if in_time && !policies.has_let_in(&came.by, subject) {
                known.entry(came.by).or_default().insert(*subject);
            }
        }
        for (by, known) in known {
            self.replication.administer().vouch(&by, &known);
        }
    }

    /// Returns the members that were admitted too late, by nodes that had not heard of the limit
    /// yet. The result is empty until other members have had the time to vouch for them.
    fn late(&self, now: Time) -> BTreeSet<NodeId> {
        let lineages = &self.lineages;
        let policies = self.replication.policies();
        let is_late = |(subject, by): (NodeId, NodeId)| {
            // An issuer on a revocation list has no record to which a member could add.
            let is_final =
                || lineages.have_spoken_of(&by, now) || policies.door_closed_ms(&by).is_none();
            !policies.has_let_in(&by, &subject) && is_final()
        };
        let mut certificates = lineages.came.iter().map(|(id, came)| (*id, came.by));
        if !policies.has_revoked_issuers() || !certificates.any(is_late) {
            return BTreeSet::new();
        }
        let came = lineages.came.keys().copied();
        came.filter(|node| *node != self.me && lineages.of(*node).any(is_late))
            .collect()
    }

    /// Refuses members that were admitted too late. Once they are down, it removes them from the
    /// member list, because they have no place.
    pub(super) fn refuse_late(&mut self, now: Time) {
        if now < self.lineages.look_at {
            return;
        }
        self.lineages.look_at = now + LOOK_EVERY;
        for id in self.late(now) {
            // A member that is alive cannot be removed. It is refused first.
            self.view_changed |=
                self.membership.remove(now, id).is_ok() && !self.barred.contains(&id);
        }
        self.tell_unadmitted(now);
    }

    /// Informs the driver when the set of nodes with a void admission has changed.
    fn tell_unadmitted(&mut self, now: Time) {
        let refused = self.lineages.refused.keys().copied();
        let refused = refused.chain(self.peers_with_limits().filter(|id| self.lacks_grants(id)));
        let unadmitted: BTreeSet<NodeId> = refused.chain(self.late(now)).collect();
        if unadmitted != self.lineages.unadmitted {
            self.lineages.unadmitted.clone_from(&unadmitted);
            self.outputs.push_back(Output::Unadmitted(unadmitted));
        }
    }
}
