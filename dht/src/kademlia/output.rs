//! Outputs and counters.

use meshwork_membership::NodeId;
use serde::{Deserialize, Serialize};

/// An action for the driver, or a result for the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Output {
    /// A message for another node.
    Send {
        /// The receiver.
        to: NodeId,
        /// At most [`MESSAGE_BYTES_MAX`](super::MESSAGE_BYTES_MAX) bytes.
        message: Vec<u8>,
        /// The routers and providers in an answer, so that the driver can add their addresses.
        named: Vec<NodeId>,
    },
    /// A lookup has found providers that it had not reported yet.
    Found {
        /// The lookup, which continues.
        lookup: LookupId,
        /// The new providers.
        providers: Vec<Provider>,
    },
    /// A lookup has ended. This is its last output.
    Finished {
        /// The lookup.
        lookup: LookupId,
        /// All its findings.
        result: LookupResult,
    },
}

/// Identifies a lookup among those of one [`Kademlia`](super::Kademlia).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LookupId(pub(super) u64);

/// A node that has announced a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Provider {
    /// The node.
    pub id: NodeId,
    /// An opaque tag of the provider's location, or 0 if the location is unknown.
    pub network: u64,
}

/// The findings of a lookup. They never contain the own node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LookupResult {
    /// The `k` nearest routers that have answered, the nearest first.
    pub nearest: Vec<NodeId>,
    /// All reported providers, those of the own network first.
    pub providers: Vec<Provider>,
    /// The longest chain of answers that led to a router in `nearest`, with its own answer.
    ///
    /// It is 1 if all these routers were contacts, and 0 if no router has answered.
    pub hops: u32,
    /// The number of requests that the lookup has sent.
    pub requests: u32,
}

/// Totals since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Started lookups, with those for announcements and refreshes.
    pub lookups: u64,
    /// Lookups that have reached [`Config::lookup_timeout`](super::Config::lookup_timeout).
    pub lookups_timed_out: u64,
    /// Requests of this node.
    pub requests_sent: u64,
    /// Requests of this node that got no answer.
    pub requests_failed: u64,
    /// Requests of this node that the receiver has refused.
    pub refusals_received: u64,
    /// Requests of other nodes that this node has served.
    pub requests_served: u64,
    /// Requests of other nodes that this node has refused, at a bound or as a client.
    pub refusals_sent: u64,
    /// Messages that ended in a [`RejectMessage`](super::RejectMessage).
    pub messages_rejected: u64,
}
