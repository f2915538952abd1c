//! The pushes in transit: their windows, and the detection of their loss.
//!
//! A link is reliable, so a late push is usually only slow. Its timer stands still while the line
//! has a backlog. If the line is silent although much is in transit, an empty push follows as a
//! probe. The earlier pushes count as lost only if the probe is acknowledged and they are not.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::Position;
use meshwork_membership::{NodeId, Time};

use crate::delivery::Delivery;
use crate::io::Io;
use crate::io::tasks::Task;
use crate::io::timers::Timer;
use crate::key::Key;
use crate::message::{Exchange, ForwardTargets, Message, SHORT_BYTES_MAX};

/// A key of which a peer lacks writes, and the number of the hint that was sent.
pub(crate) type OwedKey = (Position, u64);

/// The reason for a push.
#[derive(Clone, Debug)]
pub(crate) enum PushPurpose {
    /// To deliver entries of the outbox, in the order of the items.
    Deliver(Vec<u64>),
    /// To deliver keys for which there are hints instead of deltas. Contains the hints that were
    /// taken, in the order of the items.
    Owed(Vec<OwedKey>),
    /// To send objects in a sync session that this node began.
    Repair(u64),
    /// To send the objects that the peer has asked for in a sync session that it began.
    Serve(u64),
    /// To update a replica that is known to be outdated. If the push is lost, a later read or sync
    /// repeats the repair.
    ReadRepair,
    /// To pass on the push with this origin and number.
    Forward(NodeId, u64),
    /// To find out whether earlier pushes are lost. The push is empty.
    Probe,
}

impl PushPurpose {
    /// Whether the push comes from the outbox, and therefore counts towards the window of the peer.
    pub(crate) const fn is_delivery(&self) -> bool {
        matches!(self, Self::Deliver(_) | Self::Owed(_))
    }
}

/// The stream of a link on which a push travels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    Short,
    Bulk,
}

/// A push that the peer has not acknowledged yet.
#[derive(Debug)]
pub(super) struct Push {
    pub(super) purpose: PushPurpose,
    /// The keys of the items, unless they come from the outbox.
    pub(super) keys: Vec<Key>,
    /// The size of the items, or 0 if a forwarder sends them.
    pub(super) bytes: usize,
    pub(super) lane: Lane,
    /// The receiver of the message: the peer itself, or a forwarder.
    pub(super) via: NodeId,
    sent: Time,
    pub(super) timer: Time,
    fate: Fate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Unknown,
    Probed,
    /// A later probe was acknowledged.
    Overtaken,
    /// The connection had no room for the push.
    Unsent,
}

/// The pushes to one peer that it has not acknowledged yet.
#[derive(Debug, Default)]
pub(super) struct InTransit {
    pub(super) pushes: BTreeMap<u64, Push>,
    /// The latest pushes that count as lost. Their acknowledgements are still accepted.
    pub(super) given_up: BTreeMap<u64, Push>,
    pub(super) routes: Routes,
}

/// The state of forwarding with one peer.
#[derive(Debug, Default)]
pub(super) struct Routes {
    pub(super) asked: Option<Time>,
    /// The end of the wait for a round trip that was unknown at the time of the answer.
    pub(super) measured_by: Time,
    /// The round trips from the peer to its neighbors. `None` until it has answered.
    pub(super) neighbors: Option<BTreeMap<NodeId, Duration>>,
    /// The pushes that the peer has announced for forwarding, and that have not arrived yet.
    pub(super) announced: BTreeMap<u64, ForwardTargets>,
}

/// Limits of the window to a distant peer. They stay below those of the queue of its link.
pub(super) const PUSHES_MAX: usize = 256;
pub(super) const WINDOW_BYTES_MAX: usize = 3 << 20;

impl Push {
    pub(super) const fn new(purpose: PushPurpose, lane: Lane, via: NodeId, now: Time) -> Self {
        Self {
            purpose,
            keys: Vec::new(),
            bytes: 0,
            lane,
            via,
            sent: now,
            timer: now,
            fate: Fate::Unknown,
        }
    }

    fn check_at(&mut self, at: Time, fate: Fate, timer: Timer, io: &mut Io) {
        io.cancel_timer(self.timer, timer);
        io.set_timer(at, timer);
        (self.timer, self.fate) = (at, fate);
    }
}

impl InTransit {
    pub(super) fn bytes(&self) -> usize {
        self.pushes.values().map(|push| push.bytes).sum()
    }
}

/// The size of a push. On a thin line it takes a quarter of a second, so a cut loses little.
pub(crate) fn push_bytes(peer: NodeId, io: &Io) -> usize {
    let bytes = usize::try_from(io.peers.flow(&peer).send_rate / 4).ok();
    let bytes = bytes.filter(|_| io.peers.is_distant(peer));
    let bytes = bytes.map_or(usize::MAX, |bytes| bytes.max(SHORT_BYTES_MAX));
    bytes.min(io.config.push_bytes_max)
}

impl Delivery {
    fn pushes_to(&self, peer: NodeId) -> impl Iterator<Item = &Push> {
        let in_transit = self.in_transit.get(&peer).into_iter();
        in_transit.flat_map(|it| it.pushes.values())
    }

    /// Whether another push may be sent before the earlier ones are acknowledged. The outbox and
    /// the syncs each count their own pushes, so that neither starves the other.
    pub(crate) fn has_window(
        &self,
        peer: NodeId,
        lane: Lane,
        counts: fn(&PushPurpose) -> bool,
        io: &Io,
    ) -> bool {
        let is_distant = io.peers.is_distant(peer);
        let usual = io.config.pushes_in_flight_max * io.config.push_bytes_max;
        let measured = io.peers.flow(&peer).send_window().min(WINDOW_BYTES_MAX);
        let (pushes_max, bytes_max) = match (is_distant, lane) {
            (false, _) => (io.config.pushes_in_flight_max, usual),
            (true, Lane::Short) => (PUSHES_MAX, 2 * SHORT_BYTES_MAX),
            (true, Lane::Bulk) => (PUSHES_MAX, usual.max(measured)),
        };
        let counted = self
            .pushes_to(peer)
            .filter(|it| it.via == peer && counts(&it.purpose) && (it.lane == lane || !is_distant));
        let (pushes, bytes) = counted.fold((0, 0), |(n, sum), push| (n + 1, sum + push.bytes));
        io.is_connected(&peer) && pushes < pushes_max && bytes < bytes_max
    }

    /// Whether bulk for a peer has been in transit `since` about this time, or for longer than on
    /// a free line. A new connection had no time to show this, so any bulk counts there.
    pub(crate) fn is_held_up(&self, peer: NodeId, since: Time, io: &Io) -> bool {
        let link = io.peers.links.get(&peer);
        let is_new = link.is_some_and(|link| io.now < link.since + io.config.push_timeout);
        let usual = io.config.patience / 2 + io.peers.flow(&peer).round_trip * 2;
        let mut bulk = self.pushes_to(peer).filter(|push| push.lane == Lane::Bulk);
        bulk.any(|push| is_new || push.sent <= since + usual || push.sent + usual < io.now)
    }

    /// The replicas that still have to acknowledge a change, and their forwarders.
    pub(crate) fn carriers(&self, seq: u64) -> BTreeSet<NodeId> {
        let lacking = self
            .outbox
            .waiting(seq)
            .into_iter()
            .flat_map(|(_, peers)| peers);
        lacking
            .flat_map(|peer| self.pushes_to(*peer).map(|push| push.via).chain([*peer]))
            .collect()
    }

    pub(crate) fn lane_of(&self, peer: NodeId, id: u64) -> Option<Lane> {
        Some(self.in_transit.get(&peer)?.pushes.get(&id)?.lane)
    }

    /// The time from which a push counts as unanswered. A silent forwarder is replaced early,
    /// because it holds up a quorum.
    fn silent_at(&self, peer: NodeId, id: u64, push: &Push, io: &Io) -> Time {
        let mut patience = io.config.push_timeout;
        if push.via != peer && self.lane_of(push.via, id).is_some() {
            patience = patience.min(io.config.patience);
        }
        io.peers.flow(&push.via).silent_at(push.sent, patience)
    }

    pub(super) fn track(&mut self, peer: NodeId, id: u64, mut push: Push, io: &mut Io) {
        push.timer = self.silent_at(peer, id, &push, io);
        io.set_timer(push.timer, Timer::Push(peer, id));
        let in_transit = self.in_transit.entry(peer).or_default();
        in_transit.pushes.insert(id, push);
    }

    fn push_mut(&mut self, peer: NodeId, id: u64) -> Option<&mut Push> {
        self.in_transit.get_mut(&peer)?.pushes.get_mut(&id)
    }

    pub(crate) fn handle_unsent(&mut self, now: Time, peer: NodeId, message: &[u8], io: &mut Io) {
        io.now = now;
        if let Some(Exchange::Push(id)) = Message::exchange(message)
            && let Some(push) = self.push_mut(peer, id)
        {
            push.check_at(now + SEND_AGAIN, Fate::Unsent, Timer::Push(peer, id), io);
        }
    }

    pub(crate) fn push_timed_out(&mut self, peer: NodeId, id: u64, io: &mut Io) {
        let in_transit = self.in_transit.get(&peer);
        let Some((all, push)) = in_transit.and_then(|all| Some((all, all.pushes.get(&id)?))) else {
            return;
        };
        let (silent_at, lane) = (self.silent_at(peer, id, push, io), push.lane);
        let is_probe = |push: &Push| matches!(push.purpose, PushPurpose::Probe);
        let is_costly = !is_probe(push) && (push.via != peer || all.bytes() > SHORT_BYTES_MAX);
        let (at, fate) = match push.fate {
            Fate::Unsent => {
                // The copies that the peer had to forward have the same number.
                for to in Vec::from_iter(self.in_transit.keys().copied()) {
                    self.give_up(to, id, io);
                }
                return;
            }
            Fate::Unknown | Fate::Probed | Fate::Overtaken if silent_at > io.now => {
                (silent_at, Fate::Unknown)
            }
            Fate::Unknown | Fate::Probed if is_costly && io.is_connected(&peer) => {
                (io.now + SEND_AGAIN, Fate::Probed)
            }
            Fate::Unknown | Fate::Probed | Fate::Overtaken => return self.give_up(peer, id, io),
        };
        if fate == Fate::Probed
            && !self
                .pushes_to(peer)
                .any(|it| is_probe(it) && it.lane == lane)
        {
            let (id, items) = (io.next_id(), Vec::new());
            self.track(
                peer,
                id,
                Push::new(PushPurpose::Probe, lane, peer, io.now),
                io,
            );
            io.send(peer, Message::Push { id, items });
        }
        if let Some(push) = self.push_mut(peer, id) {
            push.check_at(at, fate, Timer::Push(peer, id), io);
        }
    }

    /// Handles the acknowledgement of a probe. Earlier pushes may still wait for the peer's disk.
    pub(super) fn probe_answered(&mut self, peer: NodeId, probe: u64, lane: Lane, io: &mut Io) {
        let in_transit = self.in_transit.entry(peer).or_default();
        for (id, push) in in_transit.pushes.range_mut(..probe) {
            if push.fate == Fate::Probed && push.lane == lane {
                let timer = Timer::Push(peer, *id);
                push.check_at(io.now + SEND_AGAIN, Fate::Overtaken, timer, io);
            }
        }
    }

    /// Counts a push as lost, and no longer uses its forwarder for this peer.
    pub(crate) fn give_up(&mut self, peer: NodeId, id: u64, io: &mut Io) {
        let in_transit = self.in_transit.get_mut(&peer);
        let Some(push) = in_transit.and_then(|it| it.pushes.remove(&id)) else {
            return;
        };
        io.cancel_timer(push.timer, Timer::Push(peer, id));
        self.push_lost(peer, &push, io);
        let forwarder = self.in_transit.get_mut(&push.via);
        if let Some(neighbors) = forwarder.and_then(|it| it.routes.neighbors.as_mut()) {
            neighbors.remove(&peer);
        }
        // A sync counts a lost push as refused, and compares its set again.
        if let PushPurpose::Repair(session) = push.purpose {
            return io.add_task(Task::RepairPushed(peer, session, 1));
        } else if let PushPurpose::Serve(session) = push.purpose {
            return io.add_task(Task::ServedPushed(peer, session, 1));
        }
        let given_up = &mut self.in_transit.entry(peer).or_default().given_up;
        given_up.insert(id, push);
        if given_up.len() > PUSHES_MAX {
            given_up.pop_first();
        }
    }

    /// Ends the forwarding through a peer and for it, because its connection is gone. Its next run
    /// would apply a late report to another push with the same number.
    pub(super) fn end_forwarding(&mut self, peer: NodeId, io: &mut Io) {
        let mut lost = Vec::new();
        for (to, all) in &mut self.in_transit {
            for (id, push) in all.pushes.iter_mut().chain(&mut all.given_up) {
                if matches!(push.purpose, PushPurpose::Forward(origin, _) if origin == peer) {
                    push.purpose = PushPurpose::ReadRepair;
                }
                lost.extend((push.via == peer).then_some((*to, *id)));
            }
        }
        for (to, id) in lost {
            self.give_up(to, id, io);
        }
        self.in_transit
            .retain(|to, all| io.is_connected(to) || !all.pushes.is_empty());
    }
}

/// Time after which a push is sent again that was overtaken, or found no room on the connection.
const SEND_AGAIN: Duration = Duration::from_secs(1);
