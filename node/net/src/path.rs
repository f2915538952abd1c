//! The path of a link.

use std::net::SocketAddr;

use libp2p::core::ConnectedPoint;
use libp2p::multiaddr::{Multiaddr, Protocol};
use meshwork_membership::NodeId;

use super::address::{node_id, socket_address};

/// The path over which a peer is connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkPath {
    /// The address at which the peer is seen. On a relayed link, this is the address of the relay.
    pub address: SocketAddr,
    /// The relay, if the two members cannot reach each other directly.
    pub through: Option<NodeId>,
    /// Whether the link uses TCP, because UDP is blocked.
    pub tcp: bool,
    /// Whether the link uses a WebSocket, because only web traffic is allowed.
    pub web: bool,
}

impl LinkPath {
    /// Returns the path of a connection, or `None` for a transport that Meshwork does not use. An
    /// incoming WebSocket is not recognised here.
    pub(super) fn of(endpoint: &ConnectedPoint) -> Option<Self> {
        let place = match endpoint {
            ConnectedPoint::Dialer { address, .. } => address,
            ConnectedPoint::Listener { local_addr, .. } if endpoint.is_relayed() => local_addr,
            ConnectedPoint::Listener { send_back_addr, .. } => send_back_addr,
        };
        let through = match endpoint.is_relayed() {
            true => Some(relay_of(place)?),
            false => None,
        };
        Some(Self {
            address: socket_address(place)?,
            through,
            tcp: place.iter().any(|part| matches!(part, Protocol::Tcp(_))),
            web: place.iter().any(|part| matches!(part, Protocol::Ws(_))),
        })
    }

    /// Whether a connection over the other path would be no improvement over this one.
    pub(super) const fn is_as_good_as(&self, other: &Self) -> bool {
        self.through.is_none() || other.through.is_some()
    }
}

/// Returns the relay in the address of a relayed connection.
pub(super) fn relay_of(address: &Multiaddr) -> Option<NodeId> {
    let mut relay = None;
    for part in address {
        if part == Protocol::P2pCircuit {
            return relay;
        }
        if let Protocol::P2p(peer) = part {
            relay = node_id(&peer);
        }
    }
    None
}
