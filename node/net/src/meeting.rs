//! Hole punching: a direct connection between two members that are both behind routers.
//!
//! A router accepts packets from addresses to which its machine has sent packets before. The two
//! members, which are linked through a relay, therefore exchange the addresses at which others see
//! them, and dial each other there at the same moment. To each router, the incoming packets look
//! like an answer. This fails if a router uses a different port for each destination. The relayed
//! link then stays, and the attempt is repeated from time to time.

use std::net::SocketAddr;
use std::time::Duration;

use libp2p::swarm::ConnectionId;
use meshwork_membership::NodeId;
use tokio::time::Instant;

use super::address::peer_id;
use super::dialing::by_all;
use super::driver::{NetDriver, Timer};
use super::link::LinkHandle;
use super::stats::add;
use super::transport::quic_at;
use super::wire::{Kind, Whereabouts};

/// The state of hole punching with a peer.
#[derive(Debug, Default)]
pub(super) struct Meeting {
    /// The time when this node sent its request.
    asked: Option<Instant>,
    /// The external addresses of the peer.
    there: Vec<SocketAddr>,
    /// The time of the last dial to these addresses.
    dialed: Option<Instant>,
}

impl NetDriver {
    /// Returns the addresses at which a peer should dial this node. The list is empty if hole
    /// punching is disabled, so that no peer tries.
    fn own_places(&self) -> Vec<SocketAddr> {
        let wanted = self.shared.limits.hole_punching;
        let seen_at = self.shared.desired.lock().seen_at.clone();
        if wanted { seen_at } else { Vec::new() }
    }

    /// Starts hole punching with a peer, if this node has dialled the relayed link. The other
    /// member waits for the request.
    pub(super) fn ask_to_meet(&mut self, peer: NodeId) {
        let seen_at = self.own_places();
        let Some(entry) = self.peers.get_mut(&peer) else {
            return;
        };
        let relayed = entry.link.as_ref().filter(|link| is_relayed(link));
        if let Some(link) = relayed.filter(|link| link.peer.dialed && !seen_at.is_empty()) {
            say(link, &Whereabouts::Ask(seen_at));
            entry.meeting.asked = Some(Instant::now());
        }
    }

    /// Handles a message about addresses.
    pub(super) fn on_whereabouts(&mut self, id: ConnectionId, peer: NodeId, told: Whereabouts) {
        let seen_at = self.own_places();
        let Some(entry) = self.peers.get_mut(&peer) else {
            return;
        };
        let Some(link) = entry.link.as_ref().filter(|link| link.conn == id) else {
            return;
        };
        match told {
            Whereabouts::SeenAt(address) => self.on_seen_at(address),
            Whereabouts::Ask(there) if is_relayed(link) => {
                entry.meeting.there = there;
                say(link, &Whereabouts::Answer(seen_at));
            }
            Whereabouts::Answer(there) if is_relayed(link) => {
                if let Some(asked) = entry.meeting.asked.take() {
                    say(link, &Whereabouts::Now);
                    entry.meeting.there = there;
                    // The message arrives after half of the round trip that was just measured.
                    let at = Instant::now() + asked.elapsed().min(ROUND_TRIP_MAX) / 2;
                    self.timers.insert((at, Timer::Meet(peer)));
                }
            }
            Whereabouts::Now if is_relayed(link) => self.meet(peer),
            // There is a direct link by now.
            Whereabouts::Ask(_) | Whereabouts::Answer(_) | Whereabouts::Now => {}
        }
    }

    fn on_seen_at(&mut self, address: SocketAddr) {
        let is_new = {
            let seen_at = &mut self.shared.desired.lock().seen_at;
            // A router that uses a different port for each link provides no new information.
            let is_new = !seen_at.iter().any(|known| known.ip() == address.ip());
            seen_at.retain(|known| *known != address);
            seen_at.insert(0, address);
            seen_at.truncate(Whereabouts::ADDRESSES_MAX);
            is_new
        };
        if is_new {
            let peers: Vec<NodeId> = self.peers.keys().copied().collect();
            peers.into_iter().for_each(|peer| self.ask_to_meet(peer));
        }
    }

    /// Dials a peer at its external addresses, at the same time as the peer dials this node.
    pub(super) fn meet(&mut self, peer: NodeId) {
        let Some(entry) = self.peers.get_mut(&peer) else {
            return;
        };
        let there = std::mem::take(&mut entry.meeting.there);
        let dialed = entry.meeting.dialed;
        if dialed.is_some_and(|at| at.elapsed() < DIALED_APART_MIN) {
            return;
        }
        let relayed = entry.link.as_ref().is_some_and(is_relayed);
        let wanted = relayed && self.shared.limits.hole_punching;
        let Some(id) = peer_id(peer).filter(|_| wanted && !there.is_empty()) else {
            return;
        };
        tracing::debug!(%peer, ?there, "both nodes try a direct connection");
        let options = by_all(id, there.into_iter().map(quic_at).collect());
        let conn = options.connection_id();
        add(&self.shared.counters.dials, 1);
        match self.swarm.dial(options) {
            Ok(()) => {
                self.meetings.insert(conn);
                self.peer_mut(peer).meeting.dialed = Some(Instant::now());
            }
            Err(error) => tracing::debug!(%peer, %error, "a direct connection could not be tried"),
        }
    }
}

fn say(link: &LinkHandle, word: &Whereabouts) {
    link.pulse.tell(Kind::Whereabouts, word.encode());
}

fn is_relayed(link: &LinkHandle) -> bool {
    link.peer.path.through.is_some()
}

/// Minimum time between two attempts, which is longer than one takes.
const DIALED_APART_MIN: Duration = Duration::from_secs(10);
/// Maximum delay of the dial. On slower networks, the two members cannot agree on a moment.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);
