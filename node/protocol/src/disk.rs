//! Full, stalled and failed disks. A node reports the failure of its disk to the other members,
//! which then read from other replicas first.

use core::time::Duration;
use std::collections::BTreeSet;

use meshwork_membership::{Meta, NodeId, Time};
use meshwork_strong::{KeyOp, Request, StrongRequest};
use meshwork_sync::{StoreFailure, is_own};

use super::kinds::MemberKind;
use super::node::Node;
use super::stall::{STALLED, stalled_members};

/// Time without a refused write after which a disk no longer counts as full. A disk that is nearly
/// full accepts some writes and refuses others.
const SETTLED: Duration = Duration::from_secs(5);

impl Node {
    /// Returns the reason why writes are currently refused, if they are.
    #[must_use]
    pub fn store_failure(&self) -> Option<&StoreFailure> {
        self.replication.store_failure()
    }

    /// Publishes whether the disk of this node accepts writes.
    pub(super) fn say_disk(&mut self, now: Time) {
        let failure = match self.store_failure() {
            None => "",
            Some(StoreFailure::Full) => "full",
            Some(StoreFailure::Stalled) => STALLED,
            Some(_) => "failed",
        };
        if !failure.is_empty() {
            self.disk_failed_at = now;
        }
        let said = self.meta().field(Meta::DISK).unwrap_or_default();
        let is_settled = !failure.is_empty() || now >= self.disk_failed_at + SETTLED;
        if said == failure || !is_settled {
            return;
        }
        let mut meta = self.meta().clone();
        let told = meta.set_field(Meta::DISK, failure);
        // If the description has no room for this field, the next timeout tries again.
        if told.is_err() || self.membership.set_meta(now, meta).is_err() {
            return;
        }
        self.view_changed = true;
        match self.store_failure() {
            Some(failure) => tracing::error!(%failure, "this node refuses writes"),
            None => tracing::info!("this node accepts writes again"),
        }
    }

    /// Whether a request puts a client's value while no majority of the voters has room for it.
    pub(super) fn overfills_voters(&self, request: &StrongRequest) -> bool {
        let (StrongRequest::Do(Request::Transact(change))
        | StrongRequest::In(_, Request::Transact(change))) = request
        else {
            return false;
        };
        let is_put = |op: &KeyOp| matches!(op, KeyOp::Put { key, .. } if !is_own(key.namespace()));
        let mut short = self.short_of_room();
        short.extend(self.store_failure().map(|_| self.me));
        if short.is_empty() || !change.then.iter().chain(&change.otherwise).any(is_put) {
            return false;
        }

        // A stalled disk has room, so its request waits for the timeout.
        for (id, _) in stalled_members(self) {
            short.remove(&id);
        }
        let mut voters = self.strong.status().members;
        voters.retain(|it| it.role == "voter");
        let is_voter = |id: &&NodeId| voters.iter().any(|it| it.node == id.to_string());
        2 * short.iter().filter(is_voter).count() >= voters.len().max(1)
    }

    /// Returns the other members that report a full, stalled or failed disk.
    pub(super) fn short_of_room(&self) -> BTreeSet<NodeId> {
        let short = self.others_of(MemberKind::ShortOfRoom);
        short.map(|member| member.id).collect()
    }
}
