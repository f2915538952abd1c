//! Links through another member, for two members that cannot reach each other, because both are
//! behind routers or in restricted networks.
//!
//! The protocol is version 2 of libp2p's circuit relay. A relayed link is encrypted between its two
//! ends like a direct one, and both ends verify each other's identity. The relay can only see which
//! members communicate, and how much. It serves only members of the mesh.
//!
//! A node makes reservations at a few members: of those that it has reached itself, the ones
//! nearest to its own id. To reach this node, others ask the members nearest to the same id. No
//! member therefore has to publish its reservations.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use libp2p::core::transport::ListenerId;
use libp2p::multiaddr::{Multiaddr, Protocol};
use libp2p::relay;
use libp2p::swarm::NetworkBehaviour;
use libp2p::swarm::behaviour::toggle::Toggle;
use meshwork_membership::{NodeId, Spared};
use tokio::time::Instant;

use super::address::{node_id, peer_id};
use super::behaviour::{Role, Streams};
use super::dialing::links;
use super::driver::NetDriver;
use super::link::LinkHandle;
use super::shared::NetShared;
use super::stats::{add, subtract};
use super::transport::{AT_ONCE, tcp_at};

/// The libp2p behaviour of a member: its own streams, its reservations at relays, and the links
/// that it relays for others.
#[derive(NetworkBehaviour)]
pub(super) struct Behaviour {
    pub(super) streams: Streams,
    circuits: relay::client::Behaviour,
    relay: Toggle<relay::Behaviour>,
}

/// A request to a relay to accept connections for this node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reservation {
    listener: ListenerId,
    asked: Instant,
    /// Whether the reservation was refused or has ended.
    is_over: bool,
}

impl Reservation {
    /// Whether the next request is due. This does not rely on libp2p, which renews reservations by
    /// the wall clock, because that may have been changed.
    fn is_due(&self, now: Instant) -> bool {
        let lasts = if self.is_over { ASK_AGAIN } else { RENEW_AFTER };
        now >= self.asked + lasts
    }
}

impl Behaviour {
    pub(super) fn new(
        me: NodeId,
        shared: &Arc<NetShared>,
        circuits: relay::client::Behaviour,
    ) -> Self {
        let limits = &shared.limits;
        let relay = peer_id(me).filter(|_| limits.relay).map(|me| {
            let mut relay = relay::Behaviour::new(me, config(shared));
            relay.set_status(Some(relay::Status::Enable));
            relay
        });
        Self {
            streams: Streams::new(Role::Member, limits.handshakes_max),
            circuits,
            relay: relay.into(),
        }
    }
}

/// Returns the settings of the relay. A relayed link may last as long as its members need it, and
/// shares the bandwidth like any other stream of the connection.
fn config(shared: &Arc<NetShared>) -> relay::Config {
    let members_only = || -> Box<dyn relay::RateLimiter> {
        let shared = Arc::clone(shared);
        Box::new(move |peer, _: &Multiaddr, _| {
            node_id(&peer).is_some_and(|peer| shared.is_member(peer))
        })
    };
    relay::Config {
        max_reservations: shared.limits.links_max,
        max_reservations_per_peer: 2,
        reservation_duration: RESERVED_FOR,
        reservation_rate_limiters: vec![members_only()],
        max_circuits: CIRCUITS_MAX,
        max_circuits_per_peer: CIRCUITS_OF_PEER_MAX,
        max_circuit_duration: Duration::from_hours(24 * 30),
        max_circuit_bytes: 0,
        circuit_src_rate_limiters: vec![members_only()],
    }
}

impl NetDriver {
    /// Requests missing reservations.
    pub(super) fn seek_reservations(&mut self) {
        let now = Instant::now();
        // A node usually requests reservations only from members that it has dialled. A node on
        // battery also requests them from members that have dialled it: others look for it through
        // its few links, and it cannot know whether all of them could dial it. An incoming
        // connection may have used a port that its router had opened only for an answer.
        let sleeps = self.shared.desired.lock().spared.is_everybody();
        let relays = self.relays_for(self.me, |link| link.peer.dialed || sleeps);
        for (relay, way) in relays.into_iter().take(RESERVATIONS) {
            let reservation = self.peers.get(&relay).and_then(|peer| peer.reservation);
            if reservation.is_some_and(|known| !known.is_due(now)) {
                continue;
            }
            // A listener of an earlier reservation at this relay ends by itself.
            match self.swarm.listen_on(way) {
                Ok(listener) => {
                    let reservation = Reservation {
                        listener,
                        asked: now,
                        is_over: false,
                    };
                    self.peer_mut(relay).reservation = Some(reservation);
                }
                Err(error) => {
                    tracing::debug!(%relay, %error, "a reservation at a relay could not be requested");
                }
            }
        }
    }

    /// Handles the end of a listener. If it belonged to a reservation, the member does not relay or
    /// has no room.
    pub(super) fn on_reservation_closed(&mut self, listener: ListenerId) {
        let known = self.peers.values_mut();
        let mut known = known.filter_map(|peer| peer.reservation.as_mut());
        if let Some(reservation) = known.find(|known| known.listener == listener) {
            reservation.is_over = true;
        }
    }

    /// Returns relayed addresses of a peer, through members at which it may have a reservation.
    pub(super) fn ways_through_relays(&self, peer: NodeId) -> Vec<Multiaddr> {
        let Some(id) = peer_id(peer) else {
            return Vec::new();
        };
        let relays = self.relays_for(peer, |_| true).into_iter();
        // A peer on battery has only few reservations.
        let tried = match self.shared.desired.lock().spared.speaks_first(&peer) {
            true => usize::from(AT_ONCE.get()),
            false => RELAYS_TRIED,
        };
        let ways = relays.take(tried);
        ways.map(|(_, way)| way.with(Protocol::P2p(id))).collect()
    }

    /// Returns the directly connected members that may relay for `peer`, in the order in which that
    /// peer requests reservations.
    fn relays_for(
        &self,
        peer: NodeId,
        fits: impl Fn(&LinkHandle) -> bool,
    ) -> Vec<(NodeId, Multiaddr)> {
        let (spared, wanted) = {
            let desired = self.shared.desired.lock();
            (desired.spared.clone(), desired.wanted.clone())
        };
        // If this node or the relay is on battery, their link may be closed soon, which would end
        // the relayed links as well.
        let stays = |relay: &NodeId| match &spared {
            Spared::Everybody => wanted.contains(relay),
            Spared::Members(sleep) => !sleep.contains(relay),
        };
        let direct = links(&self.peers).filter_map(|(relay, link)| {
            let relays = link.peer.path.through.is_none() && stays(&relay) && relay != peer;
            (relays && fits(link)).then_some((relay, link.peer.path.address))
        });
        let mut relays: Vec<_> = direct.collect();
        relays.sort_by_key(|(relay, _)| relay.distance(&peer));
        // The existing link to the relay is used, regardless of its transport. libp2p only requires
        // some address.
        let way = |(relay, address)| {
            let circuit = tcp_at(address).with(Protocol::P2p(peer_id(relay)?));
            Some((relay, circuit.with(Protocol::P2pCircuit)))
        };
        relays.into_iter().filter_map(way).collect()
    }

    /// Returns the members to which links must stay open, because relayed links depend on them.
    /// Either this node relays links of such a member, or the member relays links of this node.
    pub(super) fn carriers(&self) -> BTreeSet<NodeId> {
        let own = links(&self.peers).filter_map(|(_, link)| link.peer.path.through);
        own.chain(self.carried.keys().copied()).collect()
    }

    /// Counts the links that this node relays.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the enum is foreign and may grow"
    )]
    pub(super) fn on_relay(&mut self, event: &relay::Event) {
        let counters = &self.shared.counters;
        match event {
            relay::Event::CircuitReqAccepted {
                src_peer_id,
                dst_peer_id,
            } => {
                let ends = [src_peer_id, dst_peer_id].into_iter().filter_map(node_id);
                ends.for_each(|end| *self.carried.entry(end).or_default() += 1);
                add(&counters.relayed, 1);
                add(&counters.relaying, 1);
            }
            relay::Event::CircuitClosed {
                src_peer_id,
                dst_peer_id,
                ..
            } => {
                for end in [src_peer_id, dst_peer_id].into_iter().filter_map(node_id) {
                    if let Some(count) = self.carried.get_mut(&end) {
                        *count = count.saturating_sub(1);
                    }
                    self.carried.retain(|_, count| *count > 0);
                }
                subtract(&counters.relaying, 1);
            }
            relay::Event::CircuitReqDenied { .. } => add(&counters.relays_refused, 1),
            _ => {}
        }
    }
}

/// Number of relays at which a node has a reservation. Some of them may fail.
const RESERVATIONS: usize = 3;
/// Number of relays through which a peer is tried, because different nodes have reached different
/// members.
const RELAYS_TRIED: usize = 5;
/// Lifetime of a reservation at its relay.
const RESERVED_FOR: Duration = Duration::from_hours(1);
/// Time after which a reservation is renewed. libp2p does so after three quarters of an hour of the
/// wall clock.
const RENEW_AFTER: Duration = Duration::from_mins(40);
/// Time after which a member that refused is asked again.
const ASK_AGAIN: Duration = Duration::from_secs(60);
/// Maximum number of links that a node relays. Each takes a stream on the connection with either
/// end, see the limits in `transport.rs`.
pub(super) const CIRCUITS_MAX: usize = 1_024;
/// Maximum number of relayed links for one member.
pub(super) const CIRCUITS_OF_PEER_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_is_renewed_before_its_relay_drops_it() {
        let mut known = Reservation {
            listener: ListenerId::next(),
            asked: Instant::now(),
            is_over: false,
        };
        assert!(!known.is_due(known.asked + RESERVED_FOR / 2));
        assert!(known.is_due(known.asked + RESERVED_FOR * 3 / 4));
        known.is_over = true;
        assert!(!known.is_due(known.asked));
        assert!(known.is_due(known.asked + ASK_AGAIN));
    }
}
