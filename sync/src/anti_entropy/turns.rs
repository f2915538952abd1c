//! Turns: a sync with a distant peer waits while its objects may already be on their way.
//!
//! A sync that finds differences waits while the line holds up earlier pushes to the peer. A node
//! also syncs with one distant peer at a time, and not while it receives bulk, because each peer
//! would send it the same objects. A server has many distant peers with lines of their own, so it
//! takes turns only during a backfill.

use core::time::Duration;
use std::collections::BTreeMap;

use meshwork_membership::{NodeId, Time};

use crate::io::peers::Link;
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
        let [filling, _] = node.holdings.moving();
        // A backfill begins with its connections, before their round trips are measured.
        let may_be_distant = |peer| {
            let is_new = |link: &Link| io.now < link.since + io.config.push_timeout;
            !filling.is_empty()
                && io.peers.links.get(&peer).is_some_and(is_new)
                && !io.peers.is_local(peer)
        };
        let is_exempt = |peer| {
            !(io.peers.is_distant(peer) || may_be_distant(peer))
                || node.policies.rights.are_limited(&peer)
        };
        // Until the peer has answered, its distance is unknown, and the backlog has not left.
        let is_early = node.delivery.is_exploring(peer, io);
        if (is_exempt(peer) && !is_early) || self.admitted.get(&sync) == Some(&session) {
            self.waiting.remove(&sync);
            return true;
        }
        let pause = |peer| PAUSE + io.peers.flow(&peer).round_trip * 2;
        // The holder may begin another session at once, unless other syncs wait.
        let is_contested = self.waiting.keys().any(|it| *it != sync);
        let is_taken = self.holder.is_some_and(|(it, at)| {
            // An initiator ends its turn itself, so it keeps the turn through a slow step.
            let grace = match it.1 {
                Role::Initiator => io.config.push_timeout,
                Role::Responder => Duration::ZERO,
            };
            (it != sync || is_contested) && io.now < at + grace + pause(it.0)
        });
        let mut links = io.peers.links.iter().filter(|(it, _)| !is_exempt(**it));
        // Bulk arrives without gaps at any distance. Single frames that the peer's own line has
        // held up must not add up to an endless transfer.
        let receives = links
            .any(|(it, link)| io.now < link.flow.receiving_at + pause(*it).min(io.config.patience));
        let shares = !filling.is_empty() || !node.holdings.placement().servers().contains(&io.me);
        let since = self.waiting.get(&sync).map_or(io.now, |it| it.1);
        let is_held_up = node.delivery.is_held_up(peer, since, io);
        let waits = is_early || is_held_up || (shares && (is_taken || receives));
        if waits && io.now < since + WAIT_MAX {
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

    /// Extends the turn of a sync that has made progress. Later sessions with the same peer do not
    /// extend it, because they may repeat until a waiting sync has ended.
    pub(super) fn extend(&mut self, sync: (NodeId, Role), session: u64, now: Time) {
        let is_admitted = self.admitted.get(&sync) == Some(&session);
        if let Some((_, at)) = self
            .holder
            .as_mut()
            .filter(|(it, _)| is_admitted && *it == sync)
        {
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
