//! The exchange of positions with the peers, and the messages that wait for a testimony.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::internals::replaced_sums;
use meshwork_crdt::{Dot, Object};
use meshwork_dht::Position;
use meshwork_membership::{NodeId, Time};

use crate::io::Io;
use crate::io::timers::Timer;
use crate::message::Message;
use crate::records::meta;
use crate::rollback::bases::SumBases;
use crate::rollback::timeline::Timeline;
use crate::store::{ReadStore, Space, Store, readable_records};
use crate::terms::Terms;

#[derive(Debug, Default)]
pub(crate) struct Witnesses {
    /// `None` unless the driver reports its connections.
    pub(crate) timeline: Option<Timeline>,
    pub(crate) bases: SumBases,
    /// The latest position of each peer, which only that peer can read.
    positions: BTreeMap<NodeId, Vec<u8>>,
    /// The connections on which the peer has not testified yet.
    awaited: BTreeMap<NodeId, HeldMessages>,
    ask_at: Option<Time>,
    /// The tick that each peer has received on its connection, and the peers that lack a later one.
    told: BTreeMap<NodeId, u64>,
    due: BTreeSet<NodeId>,
    /// The latest tick with own writes.
    written: u64,
    told_at: Option<Time>,
    tell_at: Option<Time>,
}

#[derive(Debug, Default)]
pub(crate) struct HeldMessages {
    pub(crate) outgoing: Vec<Message>,
    pub(crate) incoming: Vec<Message>,
    bytes: usize,
    /// Whether incoming messages have exceeded a limit.
    pub(crate) is_incomplete: bool,
}

/// Further messages of a connection are lost, and repeated like others.
const HELD_MAX: usize = 4_096;
const HELD_BYTES_MAX: usize = 32 << 20;
const FORMER_MAX: usize = 64;
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// The least time between two positions, after own writes and after received ones.
const PACE: Duration = Duration::from_secs(1);
const PACE_RECEIVED: Duration = Duration::from_secs(10);

impl Witnesses {
    pub(crate) fn restore(store: &dyn Store) -> Result<Self, ReadStore> {
        let mut witnesses = Self {
            bases: SumBases::restore(store)?,
            ..Self::default()
        };
        for (key, position) in readable_records(store, Space::Meta, meta::WITNESSED)? {
            witnesses.positions.extend(
                key.last_chunk()
                    .map(|it| (NodeId::from_bytes(*it), position)),
            );
        }
        Ok(witnesses)
    }

    /// Testifies on a new connection, and holds its messages until the peer has done the same.
    pub(crate) fn meet(&mut self, peer: NodeId, io: &mut Io) {
        if self.timeline.is_some() && io.peers.speaks(peer, Terms::V6) {
            self.awaited.entry(peer).or_default();
            self.testify(peer, io);
            io.advance_timer(&mut self.ask_at, ASK_AGAIN, Timer::Testimony);
        }
    }

    pub(crate) fn testify(&self, peer: NodeId, io: &mut Io) {
        io.send(
            peer,
            Message::Testimony(self.positions.get(&peer).cloned().unwrap_or_default()),
        );
    }

    pub(crate) fn ask_again(&mut self, io: &mut Io) {
        self.ask_at = None;
        for peer in self.awaited.keys() {
            io.send(*peer, Message::AskTestimony);
            io.advance_timer(&mut self.ask_at, ASK_AGAIN, Timer::Testimony);
        }
    }

    pub(crate) fn awaits(&self, peer: &NodeId) -> bool {
        self.awaited.contains_key(peer)
    }

    pub(crate) fn hold_outgoing(&mut self, peer: NodeId, message: Message) {
        if let Some(held) = self
            .awaited
            .get_mut(&peer)
            .filter(|it| it.outgoing.len() < HELD_MAX)
        {
            held.outgoing.push(message);
        }
    }

    pub(crate) fn hold_incoming(&mut self, peer: NodeId, message: Message, bytes: usize) {
        let held = self.awaited.entry(peer).or_default();
        held.bytes = held.bytes.saturating_add(bytes);
        if held.incoming.len() < HELD_MAX && held.bytes <= HELD_BYTES_MAX {
            held.incoming.push(message);
        } else {
            held.is_incomplete = true;
        }
    }

    pub(crate) fn release(&mut self, peer: &NodeId) -> HeldMessages {
        self.awaited.remove(peer).unwrap_or_default()
    }

    /// Drops the outgoing messages, because they name dots that are about to move.
    pub(crate) fn drop_outgoing(&mut self) {
        self.awaited.values_mut().for_each(|it| it.outgoing.clear());
    }

    pub(crate) fn forget_peer(&mut self, peer: &NodeId, last_dot: u64, io: &mut Io) {
        self.awaited.remove(peer);
        self.told.remove(peer);
        self.due.remove(peer);
        self.record_if_alone(last_dot, io);
    }

    /// Stores the position of a peer.
    pub(crate) fn witness(&mut self, peer: NodeId, position: Vec<u8>, io: &mut Io) {
        if !io.journal.is_stuck() && !io.journal.is_full() {
            io.put_meta(record_key(&peer), position.clone());
        }
        self.positions.insert(peer, position);
    }

    /// Limits the positions of former members. Some stay, because an expired member may return.
    pub(crate) fn sweep(&mut self, io: &mut Io) {
        let stores = &io.peers.stores;
        let former = self
            .positions
            .keys()
            .filter(|it| !stores.is_empty() && !stores.contains_key(it));
        for peer in Vec::from_iter(former.skip(FORMER_MAX).copied()) {
            self.positions.remove(&peer);
            io.delete_meta(record_key(&peer));
        }
    }

    /// Handles a message of a peer that has testified. Positions follow such messages, so an idle
    /// link stays idle.
    pub(crate) fn hear(&mut self, peer: NodeId, last_dot: u64, io: &mut Io) {
        let Some(tick) = io
            .is_connected(&peer)
            .then(|| self.advance(last_dot, io))
            .flatten()
        else {
            return;
        };
        let told = self.told.get(&peer).copied().unwrap_or(0);
        if told < tick && io.peers.speaks(peer, Terms::V6) {
            let pace = if told < self.written {
                PACE
            } else {
                PACE_RECEIVED
            };
            let wait = self
                .told_at
                .map_or(Duration::ZERO, |at| (at + pace).since(io.now));
            self.due.insert(peer);
            io.advance_timer(&mut self.tell_at, wait, Timer::Witness);
        }
    }

    /// Records that a witness has been heard after `last_dot`, and returns the tick.
    pub(crate) fn advance(&mut self, last_dot: u64, io: &mut Io) -> Option<u64> {
        let timeline = self.timeline.as_mut()?;
        if timeline.hear(last_dot, io) {
            self.written = timeline.tick();
            self.bases.clear(io);
        }
        Some(timeline.tick())
    }

    /// Sends the present position to the peers that lack it.
    pub(crate) fn tell(&mut self, io: &mut Io) {
        self.tell_at = None;
        let is_due = !self.due.is_empty() && !io.journal.is_stuck();
        let Some(timeline) = self.timeline.as_mut().filter(|_| is_due) else {
            return;
        };
        let position = timeline.publish(io);
        self.told_at = Some(io.now);
        for peer in core::mem::take(&mut self.due) {
            self.told.insert(peer, timeline.tick());
            io.send_durable(peer, Message::Witness(position.clone()));
        }
    }

    /// Handles an own write with the last dot `dot`, before it is merged into its object.
    pub(crate) fn note_write(
        &mut self,
        position: Position,
        [object, delta]: [&Object; 2],
        dot: Dot,
        io: &mut Io,
    ) {
        let fork = self.timeline.as_ref().and_then(Timeline::last_fork);
        if let Some(base) =
            fork.and_then(|it| replaced_sums(object, delta, Dot::new(dot.replica, it)))
        {
            self.bases.add(position, dot.counter, base);
        }
        self.record_if_alone(dot.counter, io);
    }

    fn record_if_alone(&mut self, last_dot: u64, io: &mut Io) {
        if let Some(timeline) = self
            .timeline
            .as_mut()
            .filter(|_| io.peers.links.len() <= self.awaited.len())
        {
            timeline.note_alone(last_dot, io);
            self.bases.record(io);
        }
    }

    pub(crate) fn stop(&mut self, last_dot: u64, io: &mut Io) {
        self.tell(io);
        self.bases.record(io);
        if let Some(timeline) = &mut self.timeline {
            timeline.stop(last_dot, io);
        }
    }
}

fn record_key(peer: &NodeId) -> Vec<u8> {
    [meta::WITNESSED, peer.as_bytes()].concat()
}
