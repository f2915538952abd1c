//! Pushes of items to connected peers, and the handling of acknowledgements.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshwork_crdt::CausalContext;
use meshwork_dht::Position;
use meshwork_membership::planted::{Bug, planted};
use meshwork_membership::{NodeId, Time};

use crate::delivery::Delivery;
use crate::delivery::forwarding::Share;
use crate::delivery::hinted_handoff::has_vote;
use crate::delivery::hints::TakenHint;
use crate::delivery::outbox::{AWAY_PART, PushLimits};
use crate::delivery::transit::{Lane, Push, PushPurpose, push_bytes};
use crate::io::Io;
use crate::io::tasks::Task;
use crate::io::timers::Timer;
use crate::key::Key;
use crate::message::{CONFLICT, Item, Message, Refusal, RejectMessage, SHORT_BYTES_MAX, TAKEN};
use crate::output::Refuser;
use crate::placement::holdings::Holdings;
use crate::storage::Storage;
use crate::storage::objects::CachedObject;
use crate::store::ReadStore;

/// The acknowledgement of a push.
pub(crate) struct PushAck<'a> {
    pub(crate) id: u64,
    /// The indexes of the items that the peer refused or comments on, each with the reason.
    pub(crate) refused: &'a [(u32, Refusal)],
}

/// Time after which a refused delta is offered again. It is short if only the disk of the receiver
/// has fallen behind.
const fn parked_for(refusal: Refusal) -> Duration {
    match refusal {
        Refusal::Storage => Duration::from_secs(1),
        Refusal::Malformed
        | Refusal::ClockAhead
        | Refusal::TooLarge
        | Refusal::Strong
        | Refusal::Release
        | Refusal::Deleted
        | Refusal::NotAllowed => Duration::from_secs(60),
    }
}

/// Time after which a peer with a full disk is offered refused changes again, unless it reports
/// free space before.
const FULL_FOR: Duration = Duration::from_secs(60);

/// Size up to which a short push goes to each replica directly, because a forwarder saves little.
const DIRECT_BYTES_MAX: usize = 1 << 10;

/// The part of an object that contains these dots, or the writes that have replaced them. `None` if
/// there is none.
fn lacking(entry: &CachedObject, dots: &CausalContext) -> Option<Item> {
    let mut seen = entry.object.version().clone();
    seen.subtract(dots);
    let delta = entry.object.delta_since(&seen)?;
    Some(Item {
        key: entry.key.clone(),
        object: delta.encode(),
    })
}

impl Delivery {
    /// Sends waiting changes to every connected peer, as far as its window allows. If too many
    /// deltas wait, they are replaced by hints.
    pub(crate) fn deliver_outbox(
        &mut self,
        awaited: impl Fn(u64) -> bool,
        io: &mut Io,
        storage: &mut Storage,
        holdings: &Holdings,
    ) {
        // The first peer that takes an entry becomes its forwarder.
        let mut peers = Vec::from_iter(self.outbox.peers());
        peers.sort_by_key(|peer| io.peers.flow(peer).round_trip);
        for peer in peers {
            let done = self
                .fold_outbox(peer, &awaited, io)
                .and_then(|()| self.deliver_to(peer, io, storage, holdings));
            if let Err(error) = done {
                io.store_broke(error);
                return;
            }
        }
    }

    fn fold_outbox(
        &mut self,
        peer: NodeId,
        awaited: impl Fn(u64) -> bool,
        io: &mut Io,
    ) -> Result<(), ReadStore> {
        // While the disk accepts nothing, there are no new deltas, and each replacement would only
        // wait in memory.
        if io.journal.failure().is_some() || io.journal.is_full() {
            return Ok(());
        }
        let entries_max = match io.is_connected(&peer) {
            true => io.config.outbox_entries_max,
            false => io.config.outbox_entries_max / AWAY_PART,
        };

        let (store, journal) = io.disk();
        self.outbox.fold(peer, entries_max, awaited, journal, store)
    }

    /// Sends the waiting changes for one peer. A long backlog for a distant peer travels as bulk,
    /// and urgent entries overtake it.
    fn deliver_to(
        &mut self,
        peer: NodeId,
        io: &mut Io,
        storage: &mut Storage,
        holdings: &Holdings,
    ) -> Result<(), ReadStore> {
        let (bytes, is_distant) = (self.outbox.lag(&peer).bytes, io.peers.is_distant(peer));
        let (keys, partitions) = self.outbox.hints.len_of(&peer);
        let is_long = bytes > SHORT_BYTES_MAX as u64 || keys > 0;
        let explores =
            (is_long || partitions > 0 || (is_distant && bytes > DIRECT_BYTES_MAX as u64))
                && io.is_connected(&peer)
                && !io.peers.is_local(peer);
        let is_explored = !explores || self.explore(peer, io);
        let all_in = match is_long && (is_distant || !is_explored) {
            true => Lane::Bulk,
            false => Lane::Short,
        };
        let bulk = (all_in == Lane::Bulk && is_explored).then_some(Lane::Bulk);
        for lane in [Lane::Short].into_iter().chain(bulk) {
            let others = self.reached_through(peer, lane, io, holdings);
            while self.has_window(peer, lane, PushPurpose::is_delivery, io) {
                // Hints are older than the remaining deltas.
                if lane == all_in {
                    let owed = self.take_owed(peer, io, storage)?;
                    if !owed.is_empty() {
                        self.push_owed(peer, owed, &others, io);
                        continue;
                    }
                }
                let early = storage.reservations().early_partitions(peer, io);
                let limits = PushLimits {
                    bytes_max: match lane == all_in {
                        true => push_bytes(peer, io),
                        false => SHORT_BYTES_MAX,
                    },
                    item_bytes_max: io.peers.item_bytes_max(peer),
                    // Only durable entries are forwarded.
                    early: early.filter(|_| lane == Lane::Short || others.is_empty()),
                    deferred: self.deferrals.first(peer),
                    only_urgent: lane != all_in,
                };
                let (store, journal) = io.disk();
                let taken = self.outbox.take(peer, limits, journal, store)?;
                set_aside(peer, &taken.too_long, io);
                if taken.items.is_empty() {
                    break;
                }
                self.push_deltas(peer, lane, taken.items, &others, io);
            }
        }
        Ok(())
    }

    /// Pushes entries of the outbox to `peer`, which forwards them to the `others` that lack them.
    fn push_deltas(
        &mut self,
        peer: NodeId,
        lane: Lane,
        deltas: Vec<(u64, Item)>,
        others: &[NodeId],
        io: &mut Io,
    ) {
        let (seqs, items): (Vec<u64>, Vec<Item>) = deltas.into_iter().unzip();
        let (id, bytes) = (io.next_id(), items.iter().map(Item::bytes).sum());
        let lane = lane.max(lane_by_size(peer, bytes, io));
        let mut push = Push::new(PushPurpose::Deliver(seqs.clone()), lane, peer, io.now);
        push.bytes = bytes;
        self.track(peer, id, push, io);
        self.deferrals.pace(peer).asked(id, io.now);
        let is_forwarded = lane == Lane::Bulk || bytes > DIRECT_BYTES_MAX;
        let shares = others.iter().filter(|_| is_forwarded).map(|other| {
            let all = seqs.iter().copied().enumerate();
            let taken =
                all.filter(|(_, seq)| self.outbox.take_forwarded(*other, *seq, &io.journal));
            let (indexes, seqs) = taken.unzip();
            (*other, indexes, PushPurpose::Deliver(seqs))
        });
        let shares = shares.collect();
        if let Some(forward) = self.announce(peer, id, lane, shares, io) {
            io.send(peer, forward);
        }
        io.send(peer, Message::Push { id, items });
    }

    /// Does the same for keys with hints.
    fn push_owed(
        &mut self,
        peer: NodeId,
        owed: Vec<(TakenHint, Item)>,
        others: &[NodeId],
        io: &mut Io,
    ) {
        let (hints, items): (Vec<_>, _) = owed.into_iter().unzip();
        let shares = others.iter().map(|other| {
            let taken = hints.iter().enumerate().filter_map(|(at, hint)| {
                let marked = self.outbox.hints.take_covered(*other, hint)?;
                Some((at, (hint.position, marked)))
            });
            let (indexes, keys) = taken.unzip();
            (*other, indexes, PushPurpose::Owed(keys))
        });
        let shares = shares.collect();
        let keys = hints.iter().map(|it| (it.position, it.marked)).collect();
        self.push_shared(peer, PushPurpose::Owed(keys), items, shares, io);
    }

    /// The changes that the next push brings to `peer` for keys with hints.
    fn take_owed(
        &mut self,
        peer: NodeId,
        io: &mut Io,
        storage: &mut Storage,
    ) -> Result<Vec<(TakenHint, Item)>, ReadStore> {
        let (mut taken, mut bytes) = (Vec::new(), 0);
        if io.journal.failure().is_some() {
            return Ok(taken);
        }
        let bytes_max = io.config.push_bytes_max;
        while bytes < push_bytes(peer, io)
            && let Some(hint) = self.outbox.hints.take(peer)
        {
            let position = hint.position;
            let item = match storage.load(&position, io) {
                Ok(found) => found.and_then(|entry| lacking(entry, &hint.dots)),
                Err(error @ ReadStore::Engine { .. }) => {
                    self.outbox.hints.again(peer, position);
                    return Err(error);
                }
                Err(damaged @ ReadStore::Damaged { .. }) => {
                    io.store_broke(damaged);
                    self.sync_instead(peer, position, io);
                    continue;
                }
            };
            match item {
                Some(item) if item.object.len() > bytes_max => {
                    self.sync_instead(peer, position, io)
                }
                Some(item) => {
                    bytes += item.object.len();
                    taken.push((hint, item));
                }
                None => {
                    let journal = &mut io.journal;
                    let hints = &mut self.outbox.hints;
                    hints.delivered(peer, &position, hint.marked, journal);
                }
            }
        }
        Ok(taken)
    }

    /// Leaves a change that cannot be sent as one item to anti-entropy.
    fn sync_instead(&mut self, peer: NodeId, position: Position, io: &mut Io) {
        let partition = position.partition();
        let journal = &mut io.journal;
        self.outbox.hints.date(peer, Some(io.now));
        self.outbox.hints.owe_partition(peer, partition, journal);
        io.set_timer(io.now, Timer::SyncAgain);
    }

    /// Whether a long push for a sync is still in transit to a peer. Its contents must not be sent
    /// again during this time.
    pub(crate) fn ships_long(&self, peer: NodeId, io: &Io) -> bool {
        let long = |push: &Push| {
            let ships = matches!(push.purpose, PushPurpose::Repair(_) | PushPurpose::Serve(_));
            ships && push.bytes > 2 * io.config.push_bytes_max
        };
        let in_transit = self.in_transit.get(&peer);
        in_transit.is_some_and(|in_transit| in_transit.pushes.values().any(long))
    }

    pub(crate) fn push(
        &mut self,
        peer: NodeId,
        purpose: PushPurpose,
        items: Vec<Item>,
        io: &mut Io,
    ) {
        self.push_shared(peer, purpose, items, Vec::new(), io);
    }

    /// Pushes items to `peer`, which forwards the `shares` of other replicas.
    pub(crate) fn push_shared(
        &mut self,
        peer: NodeId,
        purpose: PushPurpose,
        items: Vec<Item>,
        shares: Vec<Share>,
        io: &mut Io,
    ) {
        let (id, bytes) = (io.next_id(), items.iter().map(Item::bytes).sum());
        let is_queued = |item: &Item| {
            let mut deltas = self.outbox.waiting_at(item.key.position());
            deltas.any(|it| it.bytes > DIRECT_BYTES_MAX as u64 && it.waiting.contains(&peer))
        };
        let is_distant = io.peers.is_distant(peer);
        let is_repair = matches!(purpose, PushPurpose::ReadRepair);
        if !io.is_connected(&peer) || (is_distant && is_repair && items.iter().all(is_queued)) {
            return;
        }
        let lane = match is_distant && !is_repair {
            true => Lane::Bulk,
            false => lane_by_size(peer, bytes, io),
        };
        let mut push = Push::new(purpose, lane, peer, io.now);
        push.bytes = bytes;
        if !push.purpose.is_delivery() {
            push.keys = items.iter().map(|item| item.key.clone()).collect();
        }
        self.track(peer, id, push, io);
        if let Some(forward) = self.announce(peer, id, lane, shares, io) {
            io.send_durable(peer, forward);
        }
        // These items come from memory, which is ahead of the disk. A dot that a crash undoes is
        // drawn again, so no other node may see it before it is durable.
        io.send_durable(peer, Message::Push { id, items });
    }

    pub(crate) fn receive_push_ack(
        &mut self,
        from: NodeId,
        PushAck { id, refused }: PushAck<'_>,
        io: &mut Io,
        storage: &mut Storage,
        holdings: &Holdings,
    ) -> Result<(), RejectMessage> {
        let Some(push) = self.take_push(from, id, io) else {
            // The acknowledgement came long after its push was given up, or there was no such push.
            return match io.was_drawn(id) {
                true => Ok(()),
                false => Err(RejectMessage::Unasked),
            };
        };
        // Pushes of every purpose take room in the window.
        self.is_due = true;
        if let PushPurpose::Deliver(seqs) = &push.purpose
            && push.via == from
        {
            self.compare_clocks(from, seqs, refused, io, storage);
            note_conflicts(seqs, refused, io);
        }
        self.note_covered(&push, refused, io, holdings);
        let deleted = refused.iter().filter(|(_, why)| *why == Refusal::Deleted);
        let deleted = deleted.count();
        let refused = refused.iter().copied().filter(|(at, _)| at & TAKEN == 0);
        let refused: BTreeMap<u32, Refusal> = refused.collect();
        // A refusal is fast, but completes no quorum.
        if refused.is_empty() {
            self.deferrals.pace(from).answered(id, io.now);
        }
        note_refusals(from, push.keys, &refused, io);
        match push.purpose {
            PushPurpose::Deliver(seqs) => {
                for (at, seq) in (0u32..).zip(seqs) {
                    let position = self.outbox.position_of(seq);
                    let voted = position.filter(|position| has_vote(from, position, holdings));
                    // Planted bug: a change counts as delivered although the peer had no room for
                    // it.
                    if let Some(refusal) = refused.get(&at)
                        && !planted(Bug::RefusalTakenForDelivery)
                    {
                        delivery_refused(from, seq, *refusal, io);
                    } else if self.outbox.acknowledge(from, seq, &mut io.journal)
                        && let Some(position) = voted
                    {
                        self.outbox.vote(seq);
                        let acknowledged = Task::Acknowledged(from, seq, position);
                        io.add_task(acknowledged);
                    }
                }
            }
            PushPurpose::Owed(hints) => {
                for (at, (position, marked)) in (0u32..).zip(hints) {
                    // There may be a newer hint by now, even one that names the same dots.
                    if self.outbox.hints.has_more(from, &position, marked) {
                        self.outbox.hints.again(from, position);
                    } else if let Some(refusal) = refused.get(&at) {
                        let again = offered_again(&from, *refusal, io);
                        io.set_timer(again, Timer::Offer(from, position));
                    } else {
                        let journal = &mut io.journal;
                        let hints = &mut self.outbox.hints;
                        hints.delivered(from, &position, marked, journal);
                    }
                }
            }
            PushPurpose::Repair(session) => {
                let pushed = Task::RepairPushed(from, session, refused.len() + deleted);
                io.add_task(pushed);
            }
            PushPurpose::Serve(session) => {
                let pushed = Task::ServedPushed(from, session, refused.len() + deleted);
                io.add_task(pushed);
            }
            PushPurpose::Forward(origin, id) => match refused.is_empty() {
                true => io.send(origin, Message::Forwarded { id, to: from }),
                false => io.send(origin, Message::NotForwarded { id, to: from }),
            },
            PushPurpose::Probe => self.probe_answered(from, id, push.lane, io),
            PushPurpose::ReadRepair => {}
        }
        Ok(())
    }

    /// Has the keys examined in which a delivered value was deleted before its arrival.
    fn note_covered(
        &self,
        push: &Push,
        answer: &[(u32, Refusal)],
        io: &mut Io,
        holdings: &Holdings,
    ) {
        let covered = answer
            .iter()
            .filter(|(at, why)| at & TAKEN != 0 && *why == Refusal::NotAllowed);
        let positions = covered.filter_map(|(at, _)| {
            let at = (at & !TAKEN) as usize;
            match &push.purpose {
                PushPurpose::Deliver(seqs) => self.outbox.position_of(*seqs.get(at)?),
                PushPurpose::Owed(hints) => Some(hints.get(at)?.0),
                // A replica gets the deletion in the same sync, but a handoff only drops its copy.
                PushPurpose::Repair(_) | PushPurpose::Serve(_) => {
                    Some(push.keys.get(at)?.position())
                        .filter(|it| !holdings.is_replica(it.partition()))
                }
                PushPurpose::Forward(..) | PushPurpose::Probe | PushPurpose::ReadRepair => None,
            }
        });
        for position in BTreeSet::from_iter(positions) {
            // A value that another replica has acknowledged may well have been overwritten since.
            match self.outbox.waiting_at(position).map(|it| it.votes).max() {
                Some(0) => io.add_task(Task::DoubtCovered(position)),
                None => io.add_task(Task::KeepCovered(position)),
                Some(_) => {}
            }
            io.add_task(Task::FetchCovered(position));
        }
    }

    /// Queues everything again that was in transit to a peer, because its connection is gone.
    pub(crate) fn drop_pushes(&mut self, peer: NodeId, io: &mut Io) {
        self.deferrals.forget_peer(peer);
        let in_transit = self.in_transit.remove(&peer);
        for (id, push) in in_transit.unwrap_or_default().pushes {
            io.cancel_timer(push.timer, Timer::Push(peer, id));
            // Planted bug: the changes in transit on a broken connection count as delivered, and
            // may be lost.
            if planted(Bug::OutboxDroppedOnReconnect)
                && let PushPurpose::Deliver(seqs) = &push.purpose
            {
                for seq in seqs {
                    self.outbox.acknowledge(peer, *seq, &mut io.journal);
                }
            }
            self.push_lost(peer, &push, io);
        }
        self.end_forwarding(peer, io);
    }

    pub(super) fn push_lost(&mut self, peer: NodeId, push: &Push, io: &mut Io) {
        self.is_due = true;
        match &push.purpose {
            PushPurpose::Deliver(seqs) => self.outbox.again(peer, seqs.iter().copied()),
            PushPurpose::Owed(hints) => {
                for (position, _) in hints {
                    self.outbox.hints.again(peer, *position);
                }
            }
            &PushPurpose::Forward(origin, id) => {
                io.send(origin, Message::NotForwarded { id, to: peer });
            }
            // A later sync or read repeats the repair.
            PushPurpose::Repair(_)
            | PushPurpose::Serve(_)
            | PushPurpose::ReadRepair
            | PushPurpose::Probe => {}
        }
    }

    fn take_push(&mut self, peer: NodeId, id: u64, io: &mut Io) -> Option<Push> {
        let all = self.in_transit.get_mut(&peer)?;
        let push = all
            .pushes
            .remove(&id)
            .or_else(|| all.given_up.remove(&id))?;
        io.cancel_timer(push.timer, Timer::Push(peer, id));
        Some(push)
    }
}

/// The lane for a message of this size.
pub(crate) fn lane_by_size(peer: NodeId, bytes: usize, io: &Io) -> Lane {
    let factor = if io.peers.is_distant(peer) { 1 } else { 4 };
    match bytes > factor * SHORT_BYTES_MAX {
        true => Lane::Bulk,
        false => Lane::Short,
    }
}

/// Counts and reports the items of a push that a peer has refused.
fn note_refusals(peer: NodeId, keys: Vec<Key>, refused: &BTreeMap<u32, Refusal>, io: &mut Io) {
    io.counts.items_refused_by_peers += refused.len() as u64;
    io.tell_refusals(peer, Refuser::Peer, refused.values().copied());
    for (at, key) in (0u32..).zip(keys) {
        if let Some(reason) = refused.get(&at) {
            io.note_refused(peer, key, Refuser::Peer, *reason);
        }
    }
}

/// Postpones deltas that the peer cannot accept, until it may run a later release.
fn set_aside(peer: NodeId, too_long: &[u64], io: &mut Io) {
    let again = io.now + parked_for(Refusal::Release);
    for seq in too_long {
        io.set_timer(again, Timer::Unpark(peer, *seq));
    }
    if !too_long.is_empty() {
        io.tell_refusals(peer, Refuser::Peer, [Refusal::Release]);
    }
}

/// Postpones a delta that `peer` has refused.
fn delivery_refused(peer: NodeId, seq: u64, refusal: Refusal, io: &mut Io) {
    let again = offered_again(&peer, refusal, io);
    io.set_timer(again, Timer::Unpark(peer, seq));
}

/// The time at which a peer is offered a refused change again. A peer that reports a full disk
/// also reports when it has room.
fn offered_again(peer: &NodeId, refusal: Refusal, io: &Io) -> Time {
    let is_full = refusal == Refusal::Storage && io.peers.is_short_of_room(peer);
    io.now
        + if is_full {
            FULL_FOR
        } else {
            parked_for(refusal)
        }
}

/// Offers a peer at once all changes that it has refused.
pub(crate) fn offer_again(peer: NodeId, io: &mut Io) {
    io.fire_now(|timer| matches!(timer, Timer::Unpark(of, _) | Timer::Offer(of, _) if *of == peer));
}

/// Reports the delivered entries of the outbox that have left a concurrent value on a replica.
fn note_conflicts(delivered: &[u64], answer: &[(u32, Refusal)], io: &mut Io) {
    for (at, reason) in answer {
        if at & TAKEN != 0
            && *reason == CONFLICT
            && let Some(seq) = delivered.get((at & !TAKEN) as usize)
        {
            io.add_task(Task::Conflict(*seq));
        }
    }
}

impl Delivery {
    /// Records whether `peer` found the timestamps of these outbox entries ahead of its own clock.
    fn compare_clocks(
        &self,
        peer: NodeId,
        delivered: &[u64],
        answer: &[(u32, Refusal)],
        io: &mut Io,
        storage: &mut Storage,
    ) {
        let ahead = answer
            .iter()
            .filter(|(_, reason)| *reason == Refusal::ClockAhead);
        let ahead = ahead.filter_map(|(at, _)| delivered.get(usize::try_from(at & !TAKEN).ok()?));
        let ahead = ahead
            .filter(|seq| self.is_right(**seq, io, storage))
            .count() as u64;
        io.counts.clock_ahead_by_peers += ahead;
        if ahead > 0 {
            io.tell_refusals(peer, Refuser::Peer, [Refusal::ClockAhead]);
        }
        if let Some(link) = io.peers.links.get_mut(&peer) {
            link.finds_ahead = Some(ahead > 0);
        }
    }

    /// Whether an outbox entry has no timestamp that is ahead of this node's own clock. An entry
    /// from before this clock was corrected has one, and says nothing about the present clock.
    fn is_right(&self, seq: u64, io: &mut Io, storage: &mut Storage) -> bool {
        let position = self.outbox.position_of(seq);
        let entry = position.and_then(|position| storage.entry(&position, io));
        let object = entry.map(|entry| Arc::clone(&entry.object));
        object.is_some_and(|object| !io.observe_timestamps(&object))
    }
}

pub(crate) fn handle_short_of_room(now: Time, members: BTreeSet<NodeId>, io: &mut Io) {
    io.now = now;
    let before = core::mem::replace(&mut io.peers.short, members);
    for peer in &before - &io.peers.short {
        offer_again(peer, io);
    }
}
