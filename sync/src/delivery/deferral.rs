//! Deferred pushes: replicas that a quorum does not need receive a stream of writes in batches.
//!
//! Each push costs packets, a flush and several wake-ups, however few writes it carries. A write
//! therefore leaves at once only for the fastest replicas, as many as its consistency level needs
//! and at least a majority. Each other replica receives one push per [`INTERVAL`]. A write after a
//! pause leaves for all replicas at once.
//!
//! If a chosen replica stalls, the others receive the write with their next push. A wrong choice
//! thus delays the answer by at most one interval.
//!
//! Source: the thrifty mode in Moraru et al., "There Is More Consensus in Egalitarian Parliaments"
//! (SOSP 2013). Where we differ: all replicas still receive each write without having to ask.

use core::time::Duration;
use std::collections::BTreeMap;

use meshwork_membership::{NodeId, Time};

use crate::io::Io;
use crate::io::pace::Pace;
use crate::io::timers::Timer;

/// Maximum time for which a write is deferred.
const INTERVAL: Duration = Duration::from_millis(5);

/// The deferred writes of all connected peers.
#[derive(Debug, Default)]
pub(super) struct Deferrals {
    peers: BTreeMap<NodeId, Deferral>,
}

/// The writes that wait for the next push to a peer.
#[derive(Debug, Default)]
struct Deferral {
    /// The first deferred entry of the outbox. All later ones wait behind it.
    first: Option<u64>,
    /// The time from which the peer may again receive a write that no quorum needs there.
    until: Time,
    /// The time that the peer takes to store a push and to acknowledge it.
    pace: Pace,
}

impl Deferral {
    /// Lets all entries leave, and begins the next interval.
    fn release(&mut self, now: Time) {
        (self.first, self.until) = (None, now + INTERVAL);
    }
}

impl Deferrals {
    /// Releases the latest entry of the outbox for the `needed` fastest of the connected replicas,
    /// and defers it for the others.
    pub(super) fn defer(&mut self, seq: u64, replicas: &[NodeId], needed: usize, io: &mut Io) {
        let takes = |peer: &&NodeId| {
            let deferral = self.peers.get(peer);
            deferral.map_or(Duration::ZERO, |it| it.pace.expected(io.now))
        };
        let mut peers: Vec<&NodeId> = replicas.iter().filter(|it| io.is_connected(it)).collect();
        peers.sort_by_key(takes);
        for (rank, peer) in peers.into_iter().enumerate() {
            let deferral = self.peers.entry(*peer).or_default();
            if rank < needed {
                deferral.first = None;
            } else if deferral.until <= io.now {
                deferral.release(io.now);
            } else if deferral.first.is_none() {
                deferral.first = Some(seq);
                io.set_timer(deferral.until, Timer::Deferred(*peer));
            }
        }
    }

    /// The first entry of the outbox that may not be pushed to a peer yet.
    pub(super) fn first(&self, peer: NodeId) -> Option<u64> {
        self.peers.get(&peer)?.first
    }

    /// Lets the deferred entries for a peer leave. Returns whether there were any.
    pub(super) fn release(&mut self, peer: NodeId, now: Time) -> bool {
        let waiting = self.peers.get_mut(&peer).filter(|it| it.first.is_some());
        waiting.map(|deferral| deferral.release(now)).is_some()
    }

    /// The response time of a connected peer for pushes from the outbox.
    pub(super) fn pace(&mut self, peer: NodeId) -> &mut Pace {
        &mut self.peers.entry(peer).or_default().pace
    }

    /// Handles the end of a connection.
    pub(super) fn forget_peer(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
    }
}
