//! Turns: a sync with a distant peer waits while its objects may already be on their way.
//!
//! A sync that finds differences waits while the line holds up earlier pushes to the peer. A node
//! also syncs with one distant peer at a time, and not while it receives bulk, because each peer
//! would send it the same objects. A server has many distant peers with lines of their own, so it
//! takes turns only during a backfill.

use core::time::Duration;
use std::collections::BTreeMap;

use meshwork_membership::{NodeId, Time};

use crate::io::timers::Timer;
use crate::local_node::LocalNode;
use crate::message::Step;

/// The role of this node in a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Initiator,
    Responder,
}

/// The sync that has the turn, and those that wait for it.
#[derive(Debug, Default)]
pub(super) struct SyncTurns {
    /// The sync that was admitted last, and the time of its latest step.
    holder: Option<((NodeId, Role), Time)>,
    /// The latest admitted sessions. They never wait again.
    admitted: BTreeMap<(NodeId, Role), u64>,
    /// Each waiting session, the start of its wait, and the question if this node has to answer.
    waiting: BTreeMap<(NodeId, Role), (u64, Time, Option<Step>)>,
}

/// The silence after which a turn ends, beyond two round trips.
const PAUSE: Duration = Duration::from_millis(300);

/// Time after which a sync begins even on a line that never rests.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(600);

impl SyncTurns {
    /// Whether a session may exchange objects now. If so, it takes the turn.
    pub(super) fn admit(&mut self, sync: (NodeId, Role), session: u64, node: &LocalNode) -> bool {
        let (io, (peer, _)) = (&node.io, sync);
        let is_exempt =
            |peer| !io.peers.is_distant(peer) || node.policies.rights.are_limited(&peer);
        if is_exempt(peer) || self.admitted.get(&sync) == Some(&session) {
            self.waiting.remove(&sync);
            return true;
        }
        let lasts = |peer, at: Time| io.now < at + (PAUSE + io.peers.flow(&peer).round_trip * 2);
        let is_taken = self
            .holder
            .is_some_and(|(it, at)| it != sync && lasts(it.0, at));
        let mut links = io.peers.links.iter().filter(|(it, _)| !is_exempt(**it));
        let receives = links.any(|(it, link)| lasts(*it, link.flow.receiving_at));
        let [filling, _] = node.holdings.moving();
        let shares = !filling.is_empty() || !node.holdings.placement().servers().contains(&io.me);
        let waits = node.delivery.is_held_up(peer, io) || (shares && (is_taken || receives));
        let waiting = self.waiting.get(&sync);
        if waits && waiting.is_none_or(|(_, since, _)| io.now < *since + WAIT_MAX) {
            return false;
        }
        self.waiting.remove(&sync);
        self.admitted.insert(sync, session);
        self.holder = Some((sync, io.now));
        true
    }

    /// Lets a session wait that was not admitted.
    pub(super) fn wait(
        &mut self,
        sync: (NodeId, Role),
        id: u64,
        ask: Option<Step>,
        node: &mut LocalNode,
    ) {
        if self.waiting.is_empty() {
            node.io.set_timer_in(PAUSE / 3, Timer::Turn);
        }
        let since = self.waiting.get(&sync).map_or(node.io.now, |it| it.1);
        self.waiting.insert(sync, (id, since, ask));
    }

    pub(super) fn is_waiting(&self, sync: (NodeId, Role)) -> bool {
        self.waiting.contains_key(&sync)
    }

    /// Extends the turn of a sync that has made progress.
    pub(super) fn extend(&mut self, sync: (NodeId, Role), now: Time) {
        if let Some((_, at)) = self.holder.as_mut().filter(|(it, _)| *it == sync) {
            *at = now;
        }
    }

    pub(super) fn end(&mut self, sync: (NodeId, Role)) {
        self.holder.take_if(|(it, _)| *it == sync);
        self.admitted.remove(&sync);
        self.waiting.remove(&sync);
    }

    /// Returns the waiting sessions that may begin now, the oldest first.
    pub(super) fn take_admitted(
        &mut self,
        node: &mut LocalNode,
    ) -> Vec<(NodeId, u64, Option<Step>)> {
        let mut waiting = Vec::from_iter(self.waiting.clone());
        waiting.sort_by_key(|(_, (_, since, _))| *since);
        waiting.retain(|(sync, (session, ..))| self.admit(*sync, *session, node));
        if !self.waiting.is_empty() {
            node.io.set_timer_in(PAUSE / 3, Timer::Turn);
        }
        Vec::from_iter(
            waiting
                .into_iter()
                .map(|((peer, _), (id, _, ask))| (peer, id, ask)),
        )
    }
}
