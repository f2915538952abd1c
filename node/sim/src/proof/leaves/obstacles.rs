//! A full account: the changes of a leaf wait, others pass them, and none is refused or doubled.

use std::time::Duration;

use meshwork_base::admission::TicketId;
use meshwork_crdt::Op;
use meshwork_node::Mesh;
use meshwork_node::internals::quotas::{quota_rules, set_quota};
use meshwork_sync::Right;
use meshwork_sync::internals::QuotaRule;
use rand::RngExt;

use super::{HONEST, LEAVES, LeafBook, SECOND, SimLeaf, grants, key};
use crate::violation::Violation;
use crate::world::random_stream;

/// More passing changes and restarts than a member remembers tags and runs of.
const PASSING: i128 = 80;

async fn limit(mesh: &Mesh, bytes: Option<u64>) {
    if let Some(mut rule) = QuotaRule::parse(&format!("{LEAVES}/0/")) {
        rule.limits.bytes = bytes;
        drop(set_quota(mesh, rule).await);
    }
}

impl LeafBook {
    /// In half of the runs, fills and frees the account of half of the counters at random.
    pub(super) async fn vary_quota(&self, until: Duration, round: u64) {
        let mut rng = random_stream(self.seed, 300 + round);
        while matches!(self.seed / 16 % 4, 1 | 2) && self.world.now() < until {
            if let Some(mesh) = self.any_member() {
                limit(&mesh, rng.random_bool(0.6).then_some(1)).await;
            }
            self.world.sleep(rng.random_range(SECOND..6 * SECOND)).await;
        }
    }

    /// Removes the quota on each member that has it.
    pub(super) async fn lift_quota(&self) {
        let members = self.world.members().into_iter();
        for mesh in members.filter_map(|it| self.world.mesh(it)) {
            if quota_rules(&mesh).await.is_some_and(|it| !it.is_empty()) {
                limit(&mesh, None).await;
            }
        }
    }

    pub(super) async fn check_obstacles(&self) -> Result<(), Violation> {
        let [blocked, deleted, passing] = ["0/blocked", "0/unwanted", "1/passing"].map(key);
        let Some(mesh) = self.any_member() else {
            return Ok(());
        };
        let (ticket, all) = (TicketId::from_bytes(HONEST), grants(Right::Write));
        drop(
            mesh.limit_leaves(&ticket.to_string(), Some(all), None, None)
                .await,
        );
        self.world.sleep(10 * SECOND).await;

        let mut device = self.new_device(40, HONEST);
        device
            .leaf
            .write(&self.world, deleted.clone(), Op::Put(vec![1]));
        self.settle(std::slice::from_mut(&mut device)).await?;
        limit(&mesh, Some(1)).await;
        self.world.sleep(10 * SECOND).await;

        let leaf = &mut device.leaf;
        leaf.loss = 0.05;
        leaf.write(&self.world, deleted.clone(), Op::Put(vec![1; 70_000]));
        for round in 0..PASSING {
            leaf.write(&self.world, blocked.clone(), Op::Add(1));
            leaf.write(&self.world, passing.clone(), Op::Add(1));
            self.sync_until_stuck(leaf).await;
            if round % 2 == 0 {
                leaf.save();
                leaf.crash();
            }
        }
        leaf.write(&self.world, deleted.clone(), Op::Delete);
        self.sync_until_stuck(leaf).await;

        let replica = &leaf.core.replica;
        let shown = replica.get(&blocked).and_then(|it| it.as_counter());
        let shown = shown.map_or(0, |it| it.value());
        let waiting = (shown, replica.obstacle().is_some());
        let is_deleted = self.read(&deleted).await.is_some_and(|it| !it.has_value());
        let sums = [self.sum(&blocked).await, self.sum(&passing).await];
        if (waiting, is_deleted, sums) != ((PASSING, true), true, [0, PASSING]) {
            let wrong = format!("a leaf in a full account: {waiting:?}, {is_deleted}, {sums:?}");
            return Err(Violation::Client(wrong));
        }

        self.settle(std::slice::from_mut(&mut device)).await?;
        let is_deleted = self.read(&deleted).await.is_some_and(|it| !it.has_value());
        match (self.sum(&blocked).await, is_deleted) {
            (PASSING, true) => Ok(()),
            found => Err(Violation::Client(format!(
                "a leaf has lost or doubled its blocked changes: {found:?}"
            ))),
        }
    }

    async fn sync_until_stuck(&self, leaf: &mut SimLeaf) {
        for _ in 0..600 {
            self.world.sleep(SECOND).await;
            leaf.sync(&self.world, &self.hubs).await;
            if leaf.core.is_stuck() {
                return;
            }
        }
    }
}
