//! The driver's knowledge about other nodes.

use meshwork_membership::NodeId;

use super::key::RecordKey;

/// The driver's knowledge about other nodes. By default, every method returns `true`.
pub trait PeerRules {
    /// Returns whether a node may serve as a router.
    ///
    /// Any other node gets no request, is not named as a router, and does not enter a bucket by
    /// its messages.
    fn may_route(&self, _id: NodeId) -> bool {
        true
    }

    /// Returns whether a node runs, or `true` if its state is unknown.
    ///
    /// Any other node is left out of answers, and no lookup starts with it.
    fn is_running(&self, _id: NodeId) -> bool {
        true
    }

    /// Returns whether `asker` may learn that `provider` has announced `key`.
    fn may_learn(&self, _asker: NodeId, _provider: NodeId, _key: RecordKey) -> bool {
        true
    }
}

/// The rules of a driver that trusts all nodes, and knows nothing about their state.
#[derive(Clone, Copy, Debug, Default)]
pub struct AnyPeer;

impl PeerRules for AnyPeer {}
