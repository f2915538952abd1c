//! Selects the peers to dial, and the times at which to dial them again.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use libp2p::multiaddr::Protocol;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError};
use libp2p::{Multiaddr, PeerId};
use meshwork_base::address::Address;
use meshwork_base::splitmix::{STEP, mix};
use meshwork_membership::NodeId;
use tokio::time::Instant;

use super::address::{node_id, peer_id, ways_elsewhere};
use super::admit::TaskReport;
use super::driver::{NetDriver, Timer};
use super::event::{DialFailure, NetEvent};
use super::link::LinkHandle;
use super::meeting::Meeting;
use super::names::NamedPlace;
use super::path::relay_of;
use super::relay::Reservation;
use super::silence::Silence;
use super::stats::add;
use super::transport::{AT_ONCE, ways_to};

/// Exponential backoff up to a maximum. Each pause is shortened by up to a half at random, so that
/// nodes do not dial in step.
#[derive(Debug, Clone)]
pub(super) struct Backoff {
    next: Duration,
    /// When the first dial failed.
    failing_since: Option<Instant>,
}

/// A portable random generator (SplitMix64) for jitter. It is not suited for secrets.
#[derive(Debug, Clone)]
pub(super) struct Jitter(u64);

/// The state of a peer that is wanted or linked.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) link: Option<LinkHandle>,
    pub(super) backoff: Backoff,
    pub(super) linked_at: Option<Instant>,
    /// Number of payload frames at the last check, and the time when it last changed.
    pub(super) used: (u64, Instant),
    pub(super) silence: Silence,
    pub(super) dial: Dial,
    /// The addresses of the last dial.
    ways: Vec<Multiaddr>,
    /// The reservation at this peer, if it is a relay for this node.
    pub(super) reservation: Option<Reservation>,
    pub(super) meeting: Meeting,
}

/// The state of dialling a peer or a contact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dial {
    /// There is no attempt.
    Idle,
    /// The next attempt starts at this time.
    At(Instant),
    /// The attempt starts when the names are resolved.
    Resolving,
    /// The attempt uses this connection, whose handshake is not finished.
    Under(ConnectionId),
}

impl NetDriver {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the enum is foreign and may grow"
    )]
    pub(super) fn on_dial_error(
        &mut self,
        id: ConnectionId,
        peer_id: Option<PeerId>,
        error: &DialError,
    ) {
        if self.contact_unreached(id, error) || self.trial_failed(id) || self.meetings.remove(&id) {
            return;
        }
        let Some(peer) = peer_id.as_ref().and_then(node_id) else {
            return;
        };
        if let DialError::WrongPeerId { obtained, address } = error {
            self.dial_successor(*obtained, address);
        }
        if self.dial_elsewhere(peer, id, error) {
            return;
        }
        let reason = match error {
            DialError::WrongPeerId { obtained, .. } => DialFailure::WrongPeer {
                found: node_id(obtained),
            },
            _ => DialFailure::Unreachable,
        };
        tracing::debug!(peer = %peer, %error, "dial failed");
        self.dial_failed(peer, id, reason);
    }

    /// Dials an unknown node that has answered at the address of a member. It may have replaced this
    /// member, and be unable to reach this node. As with a contact, the handshake decides.
    fn dial_successor(&mut self, found: PeerId, address: &Multiaddr) {
        let Some(peer) = node_id(&found).filter(|_| relay_of(address).is_none()) else {
            return;
        };
        let is_known = {
            let desired = self.shared.desired.lock();
            desired.addresses.contains_key(&peer) || desired.shuts_out(peer).is_some()
        };
        self.nearby.retain(|_, at| at.elapsed() < SELDOM);
        if !is_known && !self.is_linked(peer) && !self.nearby.contains_key(&peer) {
            self.nearby.insert(peer, Instant::now());
            let way = address.iter().filter(|it| !matches!(it, Protocol::P2p(_)));
            self.dial_by(peer, found, vec![way.collect()]);
        }
    }

    /// Dials the remaining addresses of a peer if another node has answered at one of them.
    fn dial_elsewhere(&mut self, peer: NodeId, id: ConnectionId, error: &DialError) -> bool {
        let entry = self.peers.get_mut(&peer);
        let Some(entry) = entry.filter(|entry| entry.dial == Dial::Under(id)) else {
            return false;
        };
        let ways = ways_elsewhere(std::mem::take(&mut entry.ways), error);
        let Some(peer_id) = peer_id(peer).filter(|_| !ways.is_empty()) else {
            return false;
        };
        tracing::debug!(%peer, %error, "another node answers at this address: the other addresses are tried");
        self.dial_by(peer, peer_id, ways);
        true
    }

    pub(super) fn dial_failed(&mut self, peer: NodeId, id: ConnectionId, reason: DialFailure) {
        self.count_dial_failure(peer, reason);
        if let Some(entry) = self.peers.get_mut(&peer)
            && entry.dial == Dial::Under(id)
        {
            entry.dial = Dial::Idle;
            self.dial_later(peer);
        }
    }

    pub(super) fn count_dial_failure(&self, peer: NodeId, reason: DialFailure) {
        add(&self.shared.counters.dials_failed, 1);
        self.note_trouble(peer, reason);
        let failed = NetEvent::DialFailed { peer, reason };
        self.shared.events.offer(failed);
    }

    /// Records why there is no link to a peer.
    pub(super) fn note_trouble(&self, peer: NodeId, reason: DialFailure) {
        if !self.is_linked(peer) {
            self.shared.troubles.lock().insert(peer, reason);
        }
    }

    /// Returns the addresses of a peer. Returns `None` if the peer is not wanted, was cut off or
    /// removed, or has no known address.
    pub(super) fn wanted_addresses(&self, peer: NodeId) -> Option<Vec<Address>> {
        let desired = self.shared.desired.lock();
        let wanted = desired.wanted.contains(&peer) && desired.shuts_out(peer).is_none();
        wanted
            .then(|| desired.addresses.get(&peer).cloned())
            .flatten()
    }

    pub(super) fn peer_mut(&mut self, peer: NodeId) -> &mut Peer {
        if self.peers.is_empty() {
            self.sweep_soon();
        }
        let min = self.shared.limits.backoff_min;
        self.peers.entry(peer).or_insert_with(|| Peer {
            link: None,
            backoff: Backoff::new(min),
            linked_at: None,
            used: (0, Instant::now()),
            silence: Silence::new(),
            dial: Dial::Idle,
            ways: Vec::new(),
            reservation: None,
            meeting: Meeting::default(),
        })
    }

    /// Sets the longest pause before the next dial.
    pub(super) fn slow_down(&mut self, peer: NodeId) {
        let max = self.backoff_max();
        self.peer_mut(peer).backoff.slow_down(max);
    }

    fn backoff_max(&self) -> Duration {
        let usual = self.shared.limits.backoff_max;
        match self.shared.desired.lock().spared.is_everybody() {
            true => usual.max(SELDOM),
            false => usual,
        }
    }

    /// Returns the interval between attempts to reach a relayed peer directly.
    pub(super) fn direct_again(&self) -> Duration {
        match self.shared.desired.lock().spared.is_everybody() {
            true => 10 * DIRECT_AGAIN,
            false => DIRECT_AGAIN,
        }
    }

    /// Schedules the next dial if the peer is wanted and has no direct link.
    pub(super) fn dial_later(&mut self, peer: NodeId) {
        let (max, direct_again) = (self.backoff_max(), self.direct_again());
        let Some(entry) = self.peers.get_mut(&peer) else {
            return;
        };
        let wait = match &entry.link {
            None => entry
                .backoff
                .wait_for_peer(Instant::now(), max, &mut self.jitter),
            Some(link) if link.peer.path.through.is_some() => direct_again,
            Some(_) => return,
        };
        if entry.dial == Dial::Idle {
            self.dial_at(peer, Instant::now() + wait);
        }
    }

    pub(super) fn dial_at(&mut self, peer: NodeId, at: Instant) {
        self.peer_mut(peer).dial = Dial::At(at);
        self.timers.insert((at, Timer::Dial(peer)));
    }

    pub(super) fn dial(&mut self, peer: NodeId) {
        let Some(entry) = self.peers.get_mut(&peer) else {
            return;
        };
        entry.dial = Dial::Idle;
        if entry.is_linked_directly() || peer == self.me {
            return;
        }
        self.ask_to_meet(peer);
        let Some(addresses) = self.wanted_addresses(peer) else {
            return;
        };
        let known: Option<Vec<SocketAddr>> = addresses.iter().map(Address::ip).collect();
        if let Some(known) = known {
            return self.dial_known(peer, known);
        }
        self.peer_mut(peer).dial = Dial::Resolving;
        let resolver = self.resolver.clone();
        self.spawn(async move {
            let found = resolver.resolve(&addresses).await;
            TaskReport::Resolved { peer, found }
        });
    }

    /// Handles the resolved names of a peer.
    pub(super) fn on_resolved(&mut self, peer: NodeId, found: io::Result<Vec<NamedPlace>>) {
        let Some(entry) = self.peers.get_mut(&peer) else {
            return;
        };
        if entry.dial != Dial::Resolving {
            return;
        }
        entry.dial = Dial::Idle;
        let linked = entry.is_linked_directly();
        match found {
            _ if linked || self.wanted_addresses(peer).is_none() => {}
            Ok(addresses) => self.dial_known(peer, addresses),
            Err(error) => {
                tracing::debug!(peer = %peer, %error, "the host name of a peer cannot be looked up");
                self.count_dial_failure(peer, DialFailure::Unreachable);
                self.dial_later(peer);
            }
        }
    }

    pub(super) fn dial_known(&mut self, peer: NodeId, places: Vec<impl Into<NamedPlace>>) {
        let Some(peer_id) = peer_id(peer) else {
            let reason = DialFailure::NotAKey;
            let failed = NetEvent::DialFailed { peer, reason };
            return self.shared.events.offer(failed);
        };
        let mut ways: Vec<Multiaddr> = places.into_iter().flat_map(ways_to).collect();
        if !self.is_linked(peer) {
            ways.extend(self.ways_through_relays(peer));
        }
        self.dial_by(peer, peer_id, ways);
    }

    fn dial_by(&mut self, peer: NodeId, peer_id: PeerId, ways: Vec<Multiaddr>) {
        let options = by_all(peer_id, ways.clone());
        let id = options.connection_id();
        let entry = self.peer_mut(peer);
        entry.dial = Dial::Under(id);
        entry.ways = ways;
        add(&self.shared.counters.dials, 1);
        if let Err(error) = self.swarm.dial(options) {
            tracing::debug!(peer = %peer, %error, "dial refused");
            self.dial_failed(peer, id, DialFailure::Unreachable);
        }
    }

    /// Records that a dial has led to a link or to a refusal.
    pub(super) fn dial_done(&mut self, peer: NodeId, id: ConnectionId) {
        let entry = self.peer_mut(peer);
        if entry.dial == Dial::Under(id) {
            entry.dial = Dial::Idle;
        }
    }

    /// Schedules a dial after the end of a link. There is almost no pause if the link had lasted.
    pub(super) fn on_link_ended(&mut self, peer: NodeId, id: ConnectionId) {
        let min = self.shared.limits.backoff_min;
        if let Some(entry) = self.peers.get_mut(&peer)
            && entry.link.as_ref().is_some_and(|link| link.conn == id)
        {
            entry.link = None;
            entry.reservation = None;
            if matches!(entry.dial, Dial::At(_)) {
                // The scheduled attempt for a better link can wait. An attempt for any link at all
                // cannot.
                entry.dial = Dial::Idle;
            }
            self.shared.members.lock().remove(&peer);
            if entry.linked_at.is_some_and(|at| at.elapsed() > LASTING) {
                entry.backoff = Backoff::new(min);
            }
            self.note_release(peer);
            self.dial_later(peer);
        }
        self.drop_conn(id);
    }
}

/// Returns the options for a dial at all these addresses at once, even if the peer is connected.
pub(super) fn by_all(peer: PeerId, ways: Vec<Multiaddr>) -> DialOpts {
    DialOpts::peer_id(peer)
        .condition(PeerCondition::Always)
        .addresses(ways)
        .override_dial_concurrency_factor(AT_ONCE)
        .build()
}

/// Returns the linked peers and their links.
pub(super) fn links(peers: &BTreeMap<NodeId, Peer>) -> impl Iterator<Item = (NodeId, &LinkHandle)> {
    let links = peers.iter();
    links.filter_map(|(peer, known)| Some((*peer, known.link.as_ref()?)))
}

impl Peer {
    /// Whether there is a direct link, which cannot be improved.
    fn is_linked_directly(&self) -> bool {
        let link = self.link.as_ref();
        link.is_some_and(|link| link.peer.path.through.is_none())
    }
}

impl Backoff {
    pub(super) const fn new(min: Duration) -> Self {
        Self {
            next: min,
            failing_since: None,
        }
    }

    /// Returns the next pause.
    pub(super) fn wait(&mut self, max: Duration, jitter: &mut Jitter) -> Duration {
        let whole = self.next.min(max);
        self.next = (whole * 2).min(max);
        whole - whole.mul_f64(jitter.fraction() / 2.0)
    }

    /// The same for a peer. During a long absence, the pause grows beyond `max` to an eighth of this
    /// absence, because a machine that wakes or moves dials by itself. On battery and on metered
    /// networks, it grows faster and further.
    fn wait_for_peer(&mut self, now: Instant, max: Duration, jitter: &mut Jitter) -> Duration {
        let absent = now - *self.failing_since.get_or_insert(now);
        let grown = match max < SELDOM {
            true => (absent / 8).min(SELDOM),
            false => absent.min(SPARED_MAX),
        };
        self.wait(max.max(grown), jitter)
    }

    /// Selects the maximum pause, because a peer that has refused this node will probably do so
    /// again.
    pub(super) const fn slow_down(&mut self, max: Duration) {
        self.next = max;
    }
}

impl Jitter {
    pub(super) const fn new(seed: u64) -> Self {
        Self(seed)
    }

    fn fraction(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(STEP);
        let high = u32::try_from(mix(self.0) >> 32).unwrap_or(u32::MAX);
        f64::from(high) / f64::from(u32::MAX)
    }
}

const DIRECT_AGAIN: Duration = Duration::from_secs(60);
/// Minimum pause between dials to an unreachable peer on a machine on battery, and the longest
/// pause on other machines.
const SELDOM: Duration = Duration::from_secs(60);
/// The longest pause on battery and on metered networks.
const SPARED_MAX: Duration = Duration::from_mins(10);
/// Lifetime after which the end of a link is not attributed to the cause of earlier failures.
const LASTING: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_sleeps_for_an_hour_is_dialled_seldom() {
        for (max, expected) in [(Duration::from_secs(5), 60..130), (SELDOM, 10..30)] {
            let (mut backoff, mut jitter) =
                (Backoff::new(Duration::from_millis(50)), Jitter::new(1));
            let begun = Instant::now();
            let dials = std::iter::successors(Some(begun), |at| {
                Some(*at + backoff.wait_for_peer(*at, max, &mut jitter))
            });
            let dials = dials
                .take_while(|at| *at < begun + Duration::from_hours(1))
                .count();
            assert!(expected.contains(&dials), "{dials}");
        }
    }

    #[test]
    fn waits_double_from_min_to_max_and_keep_at_least_half() {
        let (min, max) = (Duration::from_millis(50), Duration::from_secs(5));
        let (mut backoff, mut jitter) = (Backoff::new(min), Jitter::new(1));
        let mut whole = min;
        for _ in 0..20 {
            let wait = backoff.wait(max, &mut jitter);
            assert!(wait <= whole && wait >= whole / 2, "{wait:?} of {whole:?}");
            whole = (whole * 2).min(max);
        }
        assert_eq!(whole, max);
    }
}
