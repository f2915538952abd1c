//! Anti-entropy: two nodes find the versions in which they differ, and exchange the objects.
//!
//! 1. The initiator selects partitions that it shares with a peer: after a connection, at regular
//!    intervals ([`rounds`]), or because a backfill, a handoff, a hint or a tombstone depends on
//!    it.
//! 2. It sends the checksum of these partitions, and a few symbols of their
//!    [sketch](crate::reconcile). From these, the two nodes compute the differences.
//! 3. If there are more differences than the symbols can show, the set of partitions is halved. The
//!    store is only read where the two nodes differ.
//! 4. Each side pushes the objects that the other side lacks ([`sessions`], [`serve`]).
//! 5. After a complete sync, the initiator [updates](settling) the state of its copies, and is in
//!    [contact] with the peer.
//!
//! **Invariant:** a sync counts as complete only if every object was transferred and is durable. If
//! an object has changed in the meantime, was refused or is too long for the peer, the set is
//! synced again.

pub(crate) mod audit;
pub(crate) mod contact;
pub(crate) mod rounds;
pub(crate) mod serve;
pub(crate) mod servers;
pub(crate) mod sessions;
pub(crate) mod settling;
pub(crate) mod shipment;
mod synced_set;
mod turns;

use std::collections::BTreeMap;

use meshwork_membership::{NodeId, Time};

use crate::anti_entropy::rounds::Rounds;
use crate::anti_entropy::servers::ServerComparisons;
use crate::anti_entropy::sessions::SyncSessions;
use crate::anti_entropy::shipment::Served;
use crate::anti_entropy::turns::{Role, SyncTurns};
use crate::local_node::LocalNode;

/// The sync sessions with all peers, and their schedule.
#[derive(Debug, Default)]
pub(crate) struct AntiEntropy {
    sessions: SyncSessions,
    /// The peers that have started a sync session since they were connected.
    served: BTreeMap<NodeId, Served>,
    rounds: Rounds,
    turns: SyncTurns,
    pub(crate) servers: ServerComparisons,
    /// When copies that are not current are synced next.
    contact_due: Option<Time>,
    /// The number of such syncs since the members, the connections or the contact last changed.
    contact_attempts: u32,
}

impl AntiEntropy {
    /// Handles the end of a connection.
    pub(crate) fn forget_peer(&mut self, peer: NodeId, node: &mut LocalNode) {
        self.end_session(peer, node);
        self.turns.end((peer, Role::Responder));
        self.served.remove(&peer);
    }
}
