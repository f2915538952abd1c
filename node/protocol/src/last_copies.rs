//! Keeps dead members in the mesh while they may hold the last copy of some data.
//!
//! Once a member has expired, backfill no longer waits for it, and reads no longer miss it. If it
//! had the only copy of a key, the answer would change from "unreachable" to "not found". Such a
//! member is therefore renewed until it returns, or until an operator removes it.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::{Member, NodeId, State, Time};
use meshwork_sync::{Level, ReadStore, Space, Store, readable_records};

use super::node::Node;

/// The partitions that only dead members hold.
#[derive(Debug, Default)]
pub(super) struct LastCopies {
    /// The replicas of these partitions at the time when the last of them went down. The present
    /// replicas may be other members, which wait for the data.
    pub(super) holders: BTreeMap<NodeId, Partitions>,
    /// Members that were the only server, and have not run beside another one since. Such a server
    /// acknowledges writes that no other member has.
    pub(super) sole_servers: BTreeSet<NodeId>,
    /// When this node last decided about expiring members.
    reviewed_at: Option<Time>,
}

impl LastCopies {
    pub(super) fn restore(store: &dyn Store) -> Result<Self, ReadStore> {
        let records = readable_records(store, Space::Meta, RECORD)?;
        let holders = records.iter().filter_map(|(key, bits)| {
            let id = key.strip_prefix(RECORD)?.try_into().ok()?;
            Some((NodeId::from_bytes(id), Partitions::from_bits(bits)))
        });
        let records = readable_records(store, Space::Meta, SOLE_SERVER)?;
        let ids = records
            .iter()
            .filter_map(|(key, _)| key.strip_prefix(SOLE_SERVER)?.try_into().ok());
        Ok(Self {
            holders: holders.collect(),
            sole_servers: ids.map(NodeId::from_bytes).collect(),
            reviewed_at: None,
        })
    }

    pub(super) fn partitions(&self) -> Partitions {
        union(self.holders.values())
    }
}

impl Node {
    /// Updates the last copies after a change of the members, before the placement changes.
    pub(super) fn follow_last_copies(&mut self) {
        let is_down = |id: &NodeId| self.member(*id).is_some_and(|it| it.state == State::Down);
        let (placement, before) = (self.placement(), &self.last_copies.holders);
        let holds = |id: &NodeId| !placement.partitions_of(*id).is_empty();
        let replicas = Vec::from_iter(placement.nodes().filter(holds));
        let running = replicas.iter().copied().filter(|id| self.is_running(*id));
        let served = union(running.map(|id| placement.held_by(id)));
        let returned = before.iter().filter(|(id, _)| self.is_running(**id));
        let returned = union(returned.map(|(_, held)| held));
        let known = &self.last_copies.partitions() - &returned;
        let mut holders: BTreeMap<NodeId, Partitions> = before
            .iter()
            .map(|(id, held)| (*id, held - &returned))
            .collect();
        for id in replicas.into_iter().filter(is_down) {
            *holders.entry(id).or_default() |= &(&(placement.held_by(id) - &served) - &known);
        }
        holders.retain(|id, held| is_down(id) && !held.is_empty());
        let partitions = (&known - &union(holders.values())).len();
        if partitions > 0 {
            tracing::warn!(
                partitions,
                "the last replica of some partitions is no longer a member: to get their keys back, let that machine join again, or restore a backup"
            );
        }
        let ids = before.keys().chain(holders.keys()).copied();
        let changed: BTreeSet<NodeId> =
            ids.filter(|id| before.get(id) != holders.get(id)).collect();
        for id in changed {
            let (key, bits) = ([RECORD, id.as_bytes()].concat(), holders.get(&id));
            self.replication
                .put_record(Space::Meta, key, bits.map(Partitions::to_bits));
        }
        self.last_copies.holders = holders;
    }

    /// Keeps the holders of last copies in the member list. Call this after the placement has changed.
    pub(super) fn pin_last_copies(&mut self) {
        self.follow_sole_servers();
        let needed = self
            .last_copies
            .holders
            .keys()
            .chain(&self.last_copies.sole_servers);
        self.membership.set_pinned(needed.copied().collect());
    }

    /// Records the only server of the present placement and the members that report having been one,
    /// and drops servers that are no longer members.
    fn follow_sole_servers(&mut self) {
        let servers = self.placement().servers();
        let sole = servers
            .first()
            .copied()
            .filter(|_| servers.len() == 1 && self.membership.has_list());
        let down = self.members().filter(|it| it.state == State::Down);
        let reported = down.filter(|it| it.meta.field(SOLE_FIELD).is_some());
        let found: Vec<NodeId> = reported.map(|it| it.id).chain(sole).collect();
        for id in found {
            if self.last_copies.sole_servers.insert(id) {
                let key = [SOLE_SERVER, id.as_bytes()].concat();
                self.replication
                    .put_record(Space::Meta, key, Some(Vec::new()));
            }
        }
        self.drop_sole_servers(|node, id| !node.present_members().any(|it| it.id == id));
    }

    /// Publishes whether this node is a sole server, for members that join after its death.
    pub(super) fn publish_sole_server(&mut self, now: Time) {
        let is_sole = self.last_copies.sole_servers.contains(&self.me);
        if is_sole != self.meta().field(SOLE_FIELD).is_some() {
            self.publish_field(now, SOLE_FIELD, if is_sole { "1" } else { "" });
        }
    }

    fn drop_sole_servers(&mut self, is_dropped: impl Fn(&Self, NodeId) -> bool) {
        for id in self.last_copies.sole_servers.clone() {
            if is_dropped(self, id) {
                self.last_copies.sole_servers.remove(&id);
                let key = [SOLE_SERVER, id.as_bytes()].concat();
                self.replication.put_record(Space::Meta, key, None);
            }
        }
    }

    /// Whether a member is alive beside another server that has had the time to sync with it.
    fn has_second_server(&self, now: Time, id: NodeId) -> bool {
        let is_settled =
            |it: &Member| it.state == State::Alive && it.since + SERVERS_SYNC_WITHIN <= now;
        let servers = self.placement().servers();
        let mut others = self
            .all_members()
            .filter(|it| it.id != id && servers.contains(&it.id));
        self.all_members().any(|it| it.id == id && is_settled(it))
            && (servers.is_empty() || others.any(is_settled))
    }

    /// Renews the dead members that are about to expire and are still needed.
    pub(super) fn review_expiry(&mut self, now: Time) {
        let notice = self.membership.expiry_notice();
        let pause = self.last_copies.reviewed_at.map(|at| now.since(at));
        let is_due = self
            .membership
            .expiring(now)
            .next()
            .is_some_and(|(_, at)| at <= now);
        if !is_due && pause.is_some_and(|pause| pause < notice / REVIEWS) {
            return;
        }
        self.last_copies.reviewed_at = Some(now);
        // After a start or a sleep, the member list is outdated.
        let has_slept = pause.is_none_or(|pause| pause > notice.max(SLEEP_MIN));
        if !has_slept {
            self.drop_sole_servers(|node, id| node.has_second_server(now, id));
        }
        let expiring: Vec<(NodeId, Time)> = self.membership.expiring(now).collect();
        for (id, _) in expiring {
            if has_slept {
                self.membership.postpone(now, id);
            } else if self.must_keep(now, id) {
                let has_peers = self.members().any(|peer| peer.state == State::Alive);
                match has_peers {
                    true => self.membership.renew(now, id),
                    false => self.membership.postpone(now, id),
                }
            }
        }
    }

    /// Whether a dead member may hold acknowledged writes that no remaining replica has.
    pub(super) fn must_keep(&self, now: Time, id: NodeId) -> bool {
        // Earlier releases drop the member in any case, and all members must agree on the placement.
        if self.runs_earlier_release() {
            return false;
        }
        let placement = self.placement();
        let is_at_risk = |partition: &Partition| {
            let replicas = placement.replicas(*partition);
            let absent = replicas
                .iter()
                .filter(|it| self.membership.is_long_down(now, **it));
            absent.count() >= Level::Quorum.needed(replicas.len())
        };

        let servers = placement.servers();
        let is_last_server =
            servers.contains(&id) && !servers.iter().any(|it| self.is_running(*it));
        is_last_server
            || self.last_copies.sole_servers.contains(&id)
            || self.last_copies.holders.contains_key(&id)
            || self.replication.held_up_by().contains_key(&id)
            || placement.partitions_of(id).iter().any(is_at_risk)
    }

    pub(super) fn is_running(&self, id: NodeId) -> bool {
        id == self.me || self.member(id).is_some_and(|it| it.state.is_live())
    }
}

fn union<'a>(sets: impl Iterator<Item = &'a Partitions>) -> Partitions {
    sets.fold(Partitions::new(), |all, set| &all | set)
}

/// The prefix of the records, which the id of a holder follows.
const RECORD: &[u8] = b"sole-copies/";
/// The same for a sole server.
const SOLE_SERVER: &[u8] = b"sole-server/";
/// The field in the metadata of a sole server.
const SOLE_FIELD: &str = "sole";
/// Several rounds of anti-entropy.
const SERVERS_SYNC_WITHIN: Duration = Duration::from_secs(5 * 60);
/// How often an expiring member is examined.
const REVIEWS: u32 = 60;
/// A node that is awake handles a timeout more often than this, even on battery.
const SLEEP_MIN: Duration = Duration::from_secs(60);
