//! Tracks the members that were the only server, until other members have their data.
//!
//! The only server acknowledges writes that no other member has. It publishes [`SOLE_FIELD`], and
//! only that server knows when the field may go:
//!
//! 1. Each further server publishes [`FILLED_FIELD`] at the end of its backfill.
//! 2. The sole server waits for all of them, and until its own changes have reached a quorum.

use std::collections::BTreeSet;

use meshwork_membership::{NodeId, State, Time};
use meshwork_sync::{ReadStore, Space, Store, readable_records};

use super::node::Node;

/// The prefix of the records, which the id of a sole server follows.
const RECORD: &[u8] = b"sole-server/";
/// The field in the metadata of a sole server, for members that join after its death.
const SOLE_FIELD: &str = "sole";
/// The field in the metadata of a server that has all of its partitions, while another one is sole.
const FILLED_FIELD: &str = "filled";

pub(super) fn restore(store: &dyn Store) -> Result<BTreeSet<NodeId>, ReadStore> {
    let records = readable_records(store, Space::Meta, RECORD)?;
    let ids = records
        .iter()
        .filter_map(|(key, _)| key.strip_prefix(RECORD)?.try_into().ok());
    Ok(ids.map(NodeId::from_bytes).collect())
}

impl Node {
    /// Records the only server of the present placement and the members that report having been one,
    /// and drops servers that are no longer members.
    pub(super) fn follow_sole_servers(&mut self) {
        let reported = self
            .members()
            .filter(|it| it.id != self.me && it.meta.field(SOLE_FIELD).is_some());
        let found: Vec<NodeId> = reported.map(|it| it.id).chain(self.only_server()).collect();

        for id in found {
            if self.last_copies.sole_servers.insert(id) {
                let key = [RECORD, id.as_bytes()].concat();
                self.replication
                    .put_record(Space::Meta, key, Some(Vec::new()));
            }
        }

        self.drop_sole_servers(|node, id| !node.present_members().any(|it| it.id == id));
    }

    /// Drops the sole servers that are relieved, and publishes the fields of this node.
    pub(super) fn review_sole_servers(&mut self, now: Time) {
        self.drop_sole_servers(Self::is_relieved);

        let sole_servers = &self.last_copies.sole_servers;
        let is_sole = sole_servers.contains(&self.me);
        let is_awaited = sole_servers.iter().any(|it| *it != self.me)
            && self.placement().servers().contains(&self.me);
        let is_filled = is_awaited && matches!(self.replication.moving(), (0, _));

        for (field, is_set) in [(SOLE_FIELD, is_sole), (FILLED_FIELD, is_filled)] {
            if is_set != self.meta().field(field).is_some() {
                self.publish_field(now, field, if is_set { "1" } else { "" });
            }
        }
    }

    fn only_server(&self) -> Option<NodeId> {
        let servers = self.placement().servers();
        let is_known = servers.len() == 1 && self.membership.has_list();
        servers.first().copied().filter(|_| is_known)
    }

    /// Whether other members have the data of a sole server.
    fn is_relieved(&self, id: NodeId) -> bool {
        if !self.membership.has_list() || self.only_server() == Some(id) {
            return false;
        }

        // The metadata of a member that is not alive may be outdated.
        let alive = |id: NodeId| self.member(id).filter(|it| it.state == State::Alive);
        if id != self.me {
            return alive(id).is_some_and(|it| it.meta.field(SOLE_FIELD).is_none());
        }

        let is_filled =
            |id: NodeId| alive(id).is_some_and(|it| it.meta.field(FILLED_FIELD).is_some());
        let mut servers = self.placement().servers().iter();
        servers.all(|it| *it == self.me || is_filled(*it)) && self.replication.has_arrived(None)
    }

    fn drop_sole_servers(&mut self, is_dropped: impl Fn(&Self, NodeId) -> bool) {
        let sole_servers = self.last_copies.sole_servers.iter().copied();
        let dropped: Vec<NodeId> = sole_servers.filter(|it| is_dropped(self, *it)).collect();

        for id in dropped {
            self.last_copies.sole_servers.remove(&id);
            let key = [RECORD, id.as_bytes()].concat();
            self.replication.put_record(Space::Meta, key, None);
        }
    }
}
