//! Finds a member that accepts a ticket. All members in the ticket are dialled at once, and its
//! issuer is preferred.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use libp2p::swarm::dial_opts::DialOpts;
use libp2p::swarm::{ConnectionId, DialError, SwarmEvent};
use libp2p::{Multiaddr, Swarm};
use meshwork_base::admission::{RefuseTicket, Ticket};
use meshwork_base::internals::tasks::JoinSet;
use meshwork_membership::NodeId;
use tokio::time::{Instant, sleep_until};

use super::address::{node_id, peer_id, ways_elsewhere};
use super::behaviour::{StreamEvent, Streams};
use super::join::JoinMesh;
use super::names::{NamedPlace, Resolver};
use super::transport::{AT_ONCE, ways_to};

/// The members in a ticket, and the state of reaching them.
#[derive(Debug)]
pub(super) struct Search {
    inviter: NodeId,
    /// The addresses that were tried.
    addresses: Vec<SocketAddr>,
    /// Names that are being resolved.
    names: JoinSet<(NodeId, io::Result<Vec<NamedPlace>>)>,
    dialing: BTreeMap<ConnectionId, DialedHost>,
    /// Connected members that were not asked yet, in the order in which they connected.
    here: Vec<(NodeId, ConnectionId)>,
    /// The time until which connected members wait for the issuer.
    preferred_until: Option<Instant>,
    /// The most informative failure so far, with its rank.
    failure: Option<(u8, JoinMesh)>,
}

/// A member that is being dialled, with its addresses.
#[derive(Debug)]
struct DialedHost {
    member: NodeId,
    ways: Vec<Multiaddr>,
}

impl Search {
    /// Dials all members in the ticket.
    pub(super) fn begin(swarm: &mut Swarm<Streams>, ticket: &Ticket) -> Result<Self, JoinMesh> {
        let mut search = Self {
            inviter: ticket.inviter,
            addresses: Vec::new(),
            names: JoinSet::new(),
            dialing: BTreeMap::new(),
            here: Vec::new(),
            preferred_until: None,
            failure: None,
        };
        let resolver = Resolver::default();
        for host in ticket.hosts() {
            let known = host.addresses().into_iter().map(NamedPlace::from);
            search.dial(swarm, host.node, known.collect());
            // Names are resolved in the background, because a name server may not answer.
            let names = host.names();
            if !names.is_empty() {
                let (node, resolver) = (host.node, resolver.clone());
                let look_up = async move { (node, resolver.resolve(&names).await) };
                search.names.spawn(look_up);
            }
        }
        let is_lost = search.dialing.is_empty() && search.names.is_empty();
        if is_lost {
            Err(JoinMesh::Nowhere)
        } else {
            Ok(search)
        }
    }

    fn dial(&mut self, swarm: &mut Swarm<Streams>, member: NodeId, found: Vec<NamedPlace>) {
        self.addresses.extend(found.iter().map(|place| place.at));
        let ways = found.into_iter().flat_map(ways_to).collect();
        self.dial_by(swarm, DialedHost { member, ways });
    }

    fn dial_by(&mut self, swarm: &mut Swarm<Streams>, host: DialedHost) {
        let Some(peer) = peer_id(host.member).filter(|_| !host.ways.is_empty()) else {
            return;
        };
        let options = DialOpts::peer_id(peer)
            .addresses(host.ways.clone())
            .override_dial_concurrency_factor(AT_ONCE)
            .build();
        let conn = options.connection_id();
        match swarm.dial(options) {
            Ok(()) => {
                self.dialing.insert(conn, host);
            }
            Err(error) => tracing::debug!(member = %host.member, %error, "not dialled"),
        }
    }

    /// Whether there are members besides the one that is being asked.
    pub(super) fn has_others(&self) -> bool {
        !(self.here.is_empty() && self.dialing.is_empty() && self.names.is_empty())
    }

    /// Returns the next member to ask, or `None` if there are no more.
    pub(super) async fn next(
        &mut self,
        swarm: &mut Swarm<Streams>,
    ) -> Option<(NodeId, ConnectionId)> {
        loop {
            let inviter = self.here.iter().position(|(node, _)| *node == self.inviter);
            let mut dialed = self.dialing.values();
            let expected = dialed.any(|host| host.member == self.inviter);
            let patient = self.preferred_until.filter(|at| Instant::now() < *at);
            match inviter {
                Some(at) => return Some(self.here.remove(at)),
                None if !(self.here.is_empty() || expected && patient.is_some()) => {
                    return Some(self.here.remove(0));
                }
                None if !self.has_others() => return None,
                None => {}
            }
            let patience = async {
                match patient {
                    Some(at) => sleep_until(at).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                _ = self.event(swarm) => {}
                () = patience => {}
            }
        }
    }

    /// Returns the next event of the swarm after recording it, or `None` after a name was resolved.
    pub(super) async fn event(
        &mut self,
        swarm: &mut Swarm<Streams>,
    ) -> Option<SwarmEvent<StreamEvent>> {
        tokio::select! {
            event = swarm.select_next_some() => {
                self.note(swarm, &event);
                Some(event)
            }
            Some(looked_up) = self.names.join_next() => {
                match looked_up {
                    Ok((member, Ok(found))) => self.dial(swarm, member, found),
                    Ok((member, Err(error))) => self.failed(member, JoinMesh::NoSuchName(error)),
                    Err(error) => tracing::debug!(%error, "a name was not looked up"),
                }
                None
            }
        }
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the enum is foreign and may grow"
    )]
    fn note(&mut self, swarm: &mut Swarm<Streams>, event: &SwarmEvent<StreamEvent>) {
        match event {
            SwarmEvent::ConnectionEstablished { connection_id, .. } => {
                if let Some(host) = self.dialing.remove(connection_id) {
                    self.here.push((host.member, *connection_id));
                    self.preferred_until.get_or_insert(Instant::now() + START);
                }
            }
            SwarmEvent::ConnectionClosed { connection_id, .. } => {
                self.here.retain(|(_, conn)| conn != connection_id);
            }
            SwarmEvent::OutgoingConnectionError {
                connection_id,
                error,
                ..
            } => {
                let Some(DialedHost { member, ways }) = self.dialing.remove(connection_id) else {
                    return;
                };
                if let DialError::WrongPeerId { obtained, .. } = error {
                    let found = node_id(obtained);
                    self.failed(member, JoinMesh::WrongPeer { found });
                }
                let ways = ways_elsewhere(ways, error);
                self.dial_by(swarm, DialedHost { member, ways });
            }
            _ => {}
        }
    }

    /// Records that a member did not admit this node.
    pub(super) fn failed(&mut self, member: NodeId, failure: JoinMesh) {
        let worth = worth(&failure, member == self.inviter);
        if worth > self.failure.as_ref().map_or(0, |(known, _)| *known) {
            self.failure = Some((worth, failure));
        }
    }

    /// Returns the reason why no member admitted this node.
    pub(super) fn why(self) -> JoinMesh {
        let unreachable = JoinMesh::Unreachable {
            addresses: self.addresses,
        };
        self.failure.map_or(unreachable, |(_, failure)| failure)
    }
}

/// Returns the rank of a failure by its information. A statement about the ticket ranks highest. If
/// a member other than the issuer does not know the ticket or was not reached under its address,
/// this says nothing.
#[expect(
    clippy::wildcard_enum_match_arm,
    clippy::fn_params_excessive_bools,
    reason = "most failures tell the same, and whose it is says the rest"
)]
const fn worth(failure: &JoinMesh, by_inviter: bool) -> u8 {
    match failure {
        JoinMesh::Refused(RefuseTicket::Unavailable) => 3,
        JoinMesh::Refused(RefuseTicket::Unknown | RefuseTicket::WrongSecret) if !by_inviter => 0,
        JoinMesh::Refused(_) => 4,
        JoinMesh::WrongPeer { .. } | JoinMesh::NoSuchName(_) => by_inviter as u8,
        _ => 2,
    }
}

/// Time for the issuer to connect after the first member, because only the issuer is certain to
/// know the ticket.
const START: Duration = Duration::from_millis(500);
