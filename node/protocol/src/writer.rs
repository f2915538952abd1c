//! The replica id in the writes of a member. After a rollback it differs from the id of its store,
//! by which the strong group knows a voter.

use meshwork_crdt::ReplicaId;
use meshwork_membership::{Member, Time};

use super::node::Node;

/// The field of a member's metadata with this id.
pub const WRITER_FIELD: &str = "writer";

impl Node {
    pub(super) fn watch_for_rollbacks(&mut self, now: Time, seed: u64) {
        self.replication.watch_for_rollbacks(seed);
        self.publish_writer(now);
    }

    pub(super) fn publish_writer(&mut self, now: Time) {
        let writer = self.replication.writer();
        if writer != writer_of(self.membership.me()) {
            self.publish_field(now, WRITER_FIELD, &writer.to_string());
        }
    }

    /// Sets a field of this member's description. If that has no room, the next timeout tries again.
    pub(super) fn publish_field(&mut self, now: Time, field: &str, value: &str) {
        let mut meta = self.meta().clone();
        let set = meta.set_field(field, value);
        self.view_changed |= set
            .and_then(|()| self.membership.set_meta(now, meta))
            .is_ok();
    }
}

pub(super) fn writer_of(member: &Member) -> ReplicaId {
    let published = member
        .meta
        .field(WRITER_FIELD)
        .and_then(|it| it.parse().ok());
    published.unwrap_or(ReplicaId::from_bytes(member.meta.replica))
}

/// Whether a replica id is that of a member's store, or of its present writes.
pub(super) fn has_replica(member: &Member, replica: ReplicaId) -> bool {
    member.meta.replica == replica.to_bytes() || writer_of(member) == replica
}
