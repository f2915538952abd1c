//! Contacts: addresses at which this node looks for any member. The handshake proves the id of the
//! node that answers, and this node must present a certificate of this mesh like every other
//! member. A contact can therefore not admit a node that would not be admitted otherwise. If the
//! node is not a member, it sees the certificate of this node, which is not secret.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use libp2p::Multiaddr;
use libp2p::swarm::dial_opts::DialOpts;
use libp2p::swarm::{ConnectionId, DialError};
use meshwork_base::address::Address;
use meshwork_membership::NodeId;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::address::socket_address;
use super::admit::TaskReport;
use super::dialing::{Backoff, Dial};
use super::driver::NetDriver;
use super::event::NetEvent;
use super::names::NamedPlace;
use super::refusal::RefuseReason;
use super::stats::add;
use super::transport::ways_to;

/// No member was found at an address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FailContact {
    /// The name cannot be resolved, because it has a typing error or the name server is
    /// unreachable. The node tries again.
    #[error("the name cannot be looked up: {reason}")]
    NoSuchName {
        /// The error of the system.
        reason: String,
    },
    /// No node answers at the address. This node tries again.
    #[error(
        "no node answers there: check that `meshwork up` runs there, and that its firewall allows UDP"
    )]
    Unreachable,
    /// A program answers at the address, but the connection failed. This node tries again.
    #[error("the connection was closed: check that the address is that of a Meshwork node")]
    Broken,
    /// The address belongs to this node itself.
    #[error("this is the address of this node")]
    Myself,
    /// The node at the address is not a member of this mesh.
    #[error("the node there is not a member of this mesh: {0}")]
    NotAMember(RefuseReason),
    /// The member at the address refuses this node.
    #[error("the member there refuses this node: {0}")]
    Refused(RefuseReason),
}

impl FailContact {
    /// Whether a later attempt may succeed.
    #[must_use]
    pub const fn may_pass(&self) -> bool {
        match self {
            Self::NoSuchName { .. } | Self::Unreachable | Self::Broken => true,
            Self::Refused(reason) => matches!(reason, RefuseReason::Busy | RefuseReason::Timeout),
            Self::Myself | Self::NotAMember(_) => false,
        }
    }
}

/// The result of an attempt.
pub(super) type LookOutcome = Result<NodeId, FailContact>;

/// A contact and the state of the search.
#[derive(Debug)]
pub(super) struct Contact {
    /// [`Dial::Idle`] while the member is connected, and for a moment after that.
    dial: Dial,
    backoff: Backoff,
    /// The member that was last found there.
    peer: Option<NodeId>,
    /// The resolved addresses that were not tried yet.
    ways: VecDeque<Multiaddr>,
    waiting: Vec<oneshot::Sender<LookOutcome>>,
}

impl NetDriver {
    /// Updates the contacts: drops those that were removed, and immediately tries those that were
    /// requested.
    pub(super) fn on_contacts(&mut self) {
        let (wanted, asked) = {
            let mut desired = self.shared.desired.lock();
            let asked = std::mem::take(&mut desired.asked);
            (desired.contacts.clone(), asked)
        };
        self.contacts.retain(|address, _| wanted.contains(address));
        if !asked.is_empty() {
            self.sweep_soon();
        }
        for (address, answer) in asked {
            if !wanted.contains(&address) {
                continue;
            }
            let contact = self.contacts.entry(address.clone()).or_insert(Contact {
                dial: Dial::Idle,
                backoff: Backoff::new(BACKOFF_MIN),
                peer: None,
                ways: VecDeque::new(),
                waiting: Vec::new(),
            });
            contact.waiting.push(answer);
            if matches!(contact.dial, Dial::Idle | Dial::At(_)) {
                contact.backoff = Backoff::new(BACKOFF_MIN);
                self.look(&address);
            }
        }
    }

    /// Tries due contacts again if their member is not connected.
    pub(super) fn sweep_contacts(&mut self, now: Instant) {
        let mut due = Vec::new();
        // A node on battery lets most links rest, and needs contacts only once it has none.
        let is_spared = self.shared.desired.lock().spared.is_everybody();
        let rests = is_spared && !self.shared.connected().is_empty();
        for (address, contact) in &mut self.contacts {
            let peer = contact.peer.and_then(|peer| self.peers.get(&peer));
            let here = rests || peer.is_some_and(|peer| peer.link.is_some());
            match contact.dial {
                Dial::At(_) if here => contact.dial = Dial::Idle,
                Dial::At(at) if at <= now => due.push(address.clone()),
                Dial::Idle if !here => {
                    let wait = contact.backoff.wait(BACKOFF_MAX, &mut self.jitter);
                    contact.dial = Dial::At(now + wait);
                }
                Dial::At(_) | Dial::Idle | Dial::Resolving | Dial::Under(_) => {}
            }
        }
        due.iter().for_each(|address| self.look(address));
    }

    fn look(&mut self, address: &Address) {
        if let Some(contact) = self.contacts.get_mut(address) {
            contact.dial = Dial::Resolving;
            let (resolver, address) = (self.resolver.clone(), address.clone());
            self.spawn(async move {
                let found = resolver.resolve(std::slice::from_ref(&address)).await;
                TaskReport::Located { address, found }
            });
        }
    }

    pub(super) fn on_located(&mut self, address: &Address, found: io::Result<Vec<NamedPlace>>) {
        let Some(contact) = self.contacts.get_mut(address) else {
            return;
        };
        match found {
            Ok(mut ways) => {
                // The addresses are tried one after the other, IPv4 first. If there is no IPv4
                // network, this fails at once.
                ways.sort_by_key(|place| place.at.is_ipv6());
                contact.ways = ways.into_iter().flat_map(ways_to).collect();
                self.try_next_way(address, FailContact::Unreachable);
            }
            Err(error) => {
                let reason = error.to_string();
                self.give_up(address, &FailContact::NoSuchName { reason });
            }
        }
    }

    fn try_next_way(&mut self, address: &Address, mut failure: FailContact) {
        while let Some(contact) = self.contacts.get_mut(address) {
            let Some(way) = contact.ways.pop_front() else {
                return self.give_up(address, &failure);
            };
            let place = socket_address(&way);
            if place.is_some_and(|place| self.shared.desired.lock().listening.contains(&place)) {
                failure = FailContact::Myself;
                continue;
            }
            let options = DialOpts::unknown_peer_id().address(way).build();
            contact.dial = Dial::Under(options.connection_id());
            add(&self.shared.counters.dials, 1);
            match self.swarm.dial(options) {
                Ok(()) => return,
                Err(error) => failure = why_not(&error),
            }
        }
    }

    fn give_up(&mut self, address: &Address, failure: &FailContact) {
        let Some(contact) = self.contacts.get_mut(address) else {
            return;
        };
        tracing::debug!(%address, %failure, "no member was found at an address");
        let wait = contact.backoff.wait(BACKOFF_MAX, &mut self.jitter);
        contact.dial = Dial::At(Instant::now() + wait);
        answer(&mut contact.waiting, &Err(failure.clone()));
    }

    /// Handles a failed connection attempt. Returns whether it belonged to a contact.
    pub(super) fn contact_unreached(&mut self, id: ConnectionId, error: &DialError) -> bool {
        self.contact_settled(id, || Err(why_not(error)))
    }

    /// Handles the result of a connection. Returns whether it belonged to a contact.
    pub(super) fn contact_settled(
        &mut self,
        id: ConnectionId,
        outcome: impl FnOnce() -> LookOutcome,
    ) -> bool {
        let mut contacts = self.contacts.iter_mut();
        let Some((address, contact)) =
            contacts.find(|(_, contact)| contact.dial == Dial::Under(id))
        else {
            return false;
        };
        let address = address.clone();
        match outcome() {
            Ok(peer) => {
                contact.dial = Dial::Idle;
                contact.backoff = Backoff::new(BACKOFF_MIN);
                contact.peer = Some(peer);
                answer(&mut contact.waiting, &Ok(peer));
                tracing::info!(%address, %peer, "a member was found by its address");
                self.shared.events.offer(NetEvent::Found { peer });
            }
            Err(failure) => self.try_next_way(&address, failure),
        }
        true
    }
}

fn answer(waiting: &mut Vec<oneshot::Sender<LookOutcome>>, outcome: &LookOutcome) {
    for waits in waiting.drain(..) {
        // The requesting task may have ended, or may not need the result.
        drop(waits.send(outcome.clone()));
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the enum is foreign and may grow"
)]
const fn why_not(error: &DialError) -> FailContact {
    match error {
        DialError::LocalPeerId { .. } => FailContact::Myself,
        _ => FailContact::Unreachable,
    }
}

const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
