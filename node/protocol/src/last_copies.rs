//! Keeps dead members in the mesh while they may hold the last copy of some data.
//!
//! Once a member has expired, backfill no longer waits for it, and reads no longer miss it. If it
//! had the only copy of a key, the answer would change from "unreachable" to "not found". Such a
//! member is therefore renewed until it returns, or until an operator removes it.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::{NodeId, State, Time};
use meshwork_sync::{Level, ReadStore, Space, Store, readable_records};

use super::node::Node;
use super::sole_servers;

/// The partitions that only dead members hold.
#[derive(Debug, Default)]
pub(super) struct LastCopies {
    /// The replicas of these partitions at the time when the last of them went down. The present
    /// replicas may be other members, which wait for the data.
    pub(super) holders: BTreeMap<NodeId, Partitions>,
    /// The [members that were the only server](sole_servers), and may have writes that no other has.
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
        Ok(Self {
            holders: holders.collect(),
            sole_servers: sole_servers::restore(store)?,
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
/// How often an expiring member is examined.
const REVIEWS: u32 = 60;
/// A node that is awake handles a timeout more often than this, even on battery.
const SLEEP_MIN: Duration = Duration::from_secs(60);
