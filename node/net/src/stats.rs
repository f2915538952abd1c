//! Counters of the network.

use std::sync::atomic::{AtomicU64, Ordering};

use super::refusal::RefuseReason;

/// A snapshot of the counters since the start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetStats {
    /// Number of connected members.
    pub links: usize,
    /// Number of received bytes in payload frames and their headers.
    pub bytes_in: u64,
    /// Number of sent bytes in payload frames and their headers.
    pub bytes_out: u64,
    /// Number of received payload frames.
    pub frames_in: u64,
    /// Number of sent payload frames.
    pub frames_out: u64,
    /// Number of dials.
    pub dials: u64,
    /// Number of dials that failed or reached another node.
    pub dials_failed: u64,
    /// Number of links between other members that this node currently relays.
    pub relaying: u64,
    /// Number of links that this node has relayed.
    pub relayed: u64,
    /// Number of links that this node refused to relay, mostly because the peer had no reservation.
    pub relays_refused: u64,
    /// Number of unverified connections that were closed to make room for newer ones.
    pub handshakes_dropped: u64,
    /// Number of connections that this node refused, for each reason that occurred.
    pub refused: Vec<(RefuseReason, u64)>,
    /// Number of connections of this node that others refused, for each reason that occurred.
    pub refused_by_peers: Vec<(RefuseReason, u64)>,
}

/// The counters. Their memory ordering is relaxed, because no decision depends on them.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) bytes_in: AtomicU64,
    pub(super) bytes_out: AtomicU64,
    pub(super) frames_in: AtomicU64,
    pub(super) frames_out: AtomicU64,
    pub(super) dials: AtomicU64,
    pub(super) dials_failed: AtomicU64,
    pub(super) relaying: AtomicU64,
    pub(super) relayed: AtomicU64,
    pub(super) relays_refused: AtomicU64,
    pub(super) handshakes_dropped: AtomicU64,
    pub(super) refused: ByReason,
    pub(super) refused_by_peers: ByReason,
}

/// A counter for each reason.
#[derive(Debug, Default)]
pub(super) struct ByReason([AtomicU64; RefuseReason::ALL.len()]);

/// Increases a counter.
pub(super) fn add(counter: &AtomicU64, amount: usize) {
    counter.fetch_add(u64::try_from(amount).unwrap_or(u64::MAX), Ordering::Relaxed);
}

/// Decreases a counter of something that currently exists.
pub(super) fn subtract(counter: &AtomicU64, amount: u64) {
    counter.fetch_sub(amount, Ordering::Relaxed);
}

impl ByReason {
    pub(super) fn count(&self, reason: RefuseReason) {
        if let Some(counter) = self.0.get(usize::from(reason.code() - 1)) {
            add(counter, 1);
        }
    }

    fn snapshot(&self) -> Vec<(RefuseReason, u64)> {
        let counts = self.0.iter().map(|counter| counter.load(Ordering::Relaxed));
        RefuseReason::ALL
            .into_iter()
            .zip(counts)
            .filter(|(_, count)| *count > 0)
            .collect()
    }
}

impl Counters {
    pub(super) fn snapshot(&self, links: usize) -> NetStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        NetStats {
            links,
            bytes_in: read(&self.bytes_in),
            bytes_out: read(&self.bytes_out),
            frames_in: read(&self.frames_in),
            frames_out: read(&self.frames_out),
            dials: read(&self.dials),
            dials_failed: read(&self.dials_failed),
            relaying: read(&self.relaying),
            relayed: read(&self.relayed),
            relays_refused: read(&self.relays_refused),
            handshakes_dropped: read(&self.handshakes_dropped),
            refused: self.refused.snapshot(),
            refused_by_peers: self.refused_by_peers.snapshot(),
        }
    }
}
