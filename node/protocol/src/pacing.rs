//! Paces the dials to the neighbours of a node in a large mesh.
//!
//! The neighbours change with each member that joins or fails. If a node dialled all of them at
//! once, most connections would be obsolete a moment later, and the handshakes would delay probes
//! and cause further changes. Neighbours therefore take turns. Dials for requests are not paced.

use core::time::Duration;
use std::collections::BTreeMap;

use meshwork_membership::{NodeId, State, Time};

/// The neighbours that are not connected, and their turns to be dialled.
#[derive(Debug, Default)]
pub(super) struct DialPacer {
    waiting: BTreeMap<NodeId, State>,
    /// The start of the latest dial to each member that has not connected since.
    dialled: BTreeMap<NodeId, Time>,
    /// The start of the latest turn.
    latest: Option<Time>,
    /// The start of the latest turn of a suspect.
    latest_suspect: Option<Time>,
    /// The number of members at the last update.
    members: Option<usize>,
    /// The end of a surge, which is a period in which members join in quick succession.
    surge_until: Option<Time>,
    due: Option<Time>,
}

/// Time to establish a connection. Any reachable member answers sooner, also through a relay.
pub(super) const WAKES_WITHIN: Duration = Duration::from_secs(5);
/// Number of concurrent dials of a well-connected node.
const CONCURRENT: usize = 2;
/// Number of connections that a node may establish at once. It also applies to a node that has lost
/// most of its connections.
const BURST: usize = 8;
/// Minimum time between two dials to suspects. A live suspect dials its neighbours itself.
const SUSPECTS_APART: Duration = Duration::from_secs(10);

impl DialPacer {
    /// Records the number of members, and the number of live ones that are not connected.
    pub(super) fn count_members(&mut self, now: Time, members: usize, unconnected: usize) {
        self.surge_until.take_if(|until| *until <= now);
        let has_grown = self.members.replace(members).is_some_and(|it| it < members);
        if has_grown && unconnected > BURST {
            self.surge_until = Some(now + WAKES_WITHIN);
        }
    }

    pub(super) const fn is_surge(&self) -> bool {
        self.surge_until.is_some()
    }

    pub(super) fn is_waiting(&self, peer: NodeId) -> bool {
        self.waiting.contains_key(&peer)
    }

    pub(super) fn has_turn(&self, now: Time, peer: NodeId) -> bool {
        is_within(self.dialled.get(&peer).copied(), WAKES_WITHIN, now)
    }

    /// Ends the turn of a member that has connected. Returns whether the plan is outdated.
    pub(super) fn connected(&mut self, peer: NodeId) -> bool {
        self.dialled.remove(&peer).is_some() || self.is_waiting(peer)
    }

    /// Sets the members to dial, and returns those whose turn begins.
    pub(super) fn plan(
        &mut self,
        now: Time,
        waiting: BTreeMap<NodeId, State>,
        connections: usize,
    ) -> Vec<NodeId> {
        let runs = |at: &Time| *at + WAKES_WITHIN > now;
        self.dialled
            .retain(|peer, at| runs(at) || waiting.contains_key(peer));
        let running = self.dialled.values().filter(|at| runs(at)).count();
        let free = match self.is_surge() {
            true => usize::from(!is_within(self.latest, WAKES_WITHIN, now)),
            false => (BURST.saturating_sub(connections).max(CONCURRENT)).saturating_sub(running),
        };
        let next = waiting
            .iter()
            .filter(|(peer, _)| !self.has_turn(now, **peer));
        let mut next: Vec<_> = next
            .map(|(peer, state)| {
                (
                    *state != State::Alive,
                    self.dialled.get(peer).copied(),
                    *peer,
                )
            })
            .collect();
        next.sort_unstable();
        let mut begun = Vec::new();
        for (is_suspect, _, peer) in next.into_iter().take(free) {
            if is_suspect {
                if is_within(self.latest_suspect, SUSPECTS_APART, now) {
                    break;
                }
                self.latest_suspect = Some(now);
            }
            self.latest = Some(now);
            self.dialled.insert(peer, now);
            begun.push(peer);
        }
        let ends = self.dialled.values().chain(&self.latest);
        let ends = ends.map(|at| *at + WAKES_WITHIN);
        let ends = ends.chain(self.latest_suspect.map(|at| at + SUSPECTS_APART));
        self.due = ends.filter(|at| *at > now && !waiting.is_empty()).min();
        self.waiting = waiting;
        begun
    }

    pub(super) fn poll_timeout(&self) -> Option<Time> {
        self.due.into_iter().chain(self.surge_until).min()
    }
}

fn is_within(since: Option<Time>, period: Duration, now: Time) -> bool {
    since.is_some_and(|since| since + period > now)
}
