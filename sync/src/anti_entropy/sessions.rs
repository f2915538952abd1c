//! The initiator's side of anti-entropy.
//!
//! Backfill and handoff of partitions use the same exchange.
//!
//! A node has at most one sync session with each peer, which processes a stack of partition sets.
//! If a set has more differences than the symbols in memory can show, it is halved instead of
//! scanned. The store is thus only read where the two nodes differ. After each set, the state of
//! the copies is updated ([`settling`](crate::anti_entropy::settling)).

use core::time::Duration;
use std::collections::BTreeMap;

use meshwork_dht::Partitions;
use meshwork_membership::{NodeId, Time};

use crate::anti_entropy::AntiEntropy;
use crate::anti_entropy::shipment::Shipment;
use crate::anti_entropy::synced_set::SyncedSet;
use crate::anti_entropy::turns::{Role, WAIT_MAX};
use crate::delivery::transit::PushPurpose;
use crate::gc::seen::{answer_seen, hear_seen};
use crate::gc::tombstones::Tombstones;
use crate::io::Io;
use crate::io::timers::Timer;
use crate::local_node::LocalNode;
use crate::message::{RejectMessage, Step};
use crate::partitions::PartitionSet;
use crate::reconcile::{
    Compared, Encoder, Initiator, Listing, Outcome, Progress, Reply, Request, Sketch, limits,
};

/// The sync sessions that this node has started.
#[derive(Debug, Default)]
pub(super) struct SyncSessions {
    open: BTreeMap<NodeId, Session>,
    /// The number of differences in the last session with each peer.
    pub(super) differences: BTreeMap<NodeId, u32>,
    /// The number of successive sessions with each peer that have made no progress, although
    /// something remained to be synced.
    pub(super) in_vain: BTreeMap<NodeId, u32>,
    /// When incomplete sessions are repeated next.
    retry_at: Time,
}

impl SyncSessions {
    /// The time until the next session after one without a complete result. It grows after repeated
    /// failures, because the sync may depend on a dead node.
    fn patience(&mut self, peer: NodeId) -> Duration {
        let in_vain = self.in_vain.entry(peer).or_default();
        *in_vain = in_vain.saturating_add(1);
        SYNC_AGAIN * (1 << in_vain.saturating_sub(AT_ONCE_MAX).min(DOUBLED_MAX))
    }

    /// Schedules the repetition of an incomplete session. All peers share one timer. Otherwise each
    /// sweep would begin another series of repetitions, and their rate would grow without bound.
    fn retry(&mut self, peer: NodeId, io: &mut Io) {
        let at = io.now + self.patience(peer);
        if self.retry_at > io.now {
            if self.retry_at <= at {
                return;
            }
            io.cancel_timer(self.retry_at, Timer::SyncAgain);
        }
        self.retry_at = at;
        io.set_timer(at, Timer::SyncAgain);
    }

    fn is_open(&self, peer: NodeId, id: u64) -> bool {
        self.open.get(&peer).is_some_and(|session| session.id == id)
    }
}

#[derive(Debug)]
struct Session {
    peer: NodeId,
    id: u64,
    todo: Vec<Partitions>,
    set: SyncedSet,
    phase: Phase,
    differences: u32,
    /// Whether a set of this session has to be synced again.
    unsettled: bool,
    /// Whether an object of an earlier set was not transferred, and will not be for some time. The
    /// next sweep syncs the set again.
    rests: bool,
    /// The time of the latest step.
    active: Time,
    /// The time without a backlog on the link, less the time with one, since the step is overdue.
    quiet: Duration,
    deadline: Time,
}

#[derive(Debug)]
enum Phase {
    Symbols(Box<Initiator>),
    Listing(Box<Listing>),
    /// Objects are transferred in both directions. The phase ends when both are complete.
    Objects {
        mine: Shipment,
        pushing: bool,
        receiving: bool,
        then: Then,
    },
}

/// The next step after the objects were transferred.
#[derive(Debug)]
enum Then {
    NextSet,
    NextPage(Box<Listing>),
}

/// Maximum number of expected differences for which the first flight consists of symbols in memory.
const EXPECTED_MAX: u32 = 150;

/// The keys of a synced set are dropped in one call, during which the node answers no request.
const HANDOFF_KEYS_MAX: u64 = 8_192;

/// The ids of a listing are read in one call as well. A full page would block the node for a second.
const LISTED_KEYS_MAX: u64 = 4_096;

/// Time until a set is synced again after an incomplete session.
const SYNC_AGAIN: Duration = Duration::from_millis(500);

/// The number of failures after which this time begins to double, and the maximum number of
/// doublings.
const AT_ONCE_MAX: u32 = 10;

const DOUBLED_MAX: u32 = 5;

/// Time without a step or a backlog on the link after which a session is aborted.
const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval at which a session with an overdue step checks whether its link has a backlog.
const BACKLOG_SAMPLE: Duration = Duration::from_secs(2);

impl AntiEntropy {
    /// Syncs with every connected peer on which the backfill or handoff of a partition depends,
    /// for which there are hints of partitions, or that may have puts which this node has lost.
    pub(crate) fn sync_where_due(&mut self, node: &mut LocalNode, gc: &Tombstones) {
        for peer in self.idle_peers(node) {
            self.sync_what_is_due(peer, node, gc);
        }
    }

    /// Does the same for one peer, with which no sync is in progress.
    pub(crate) fn sync_what_is_due(&mut self, peer: NodeId, node: &mut LocalNode, gc: &Tombstones) {
        let mut due = node.holdings.due_with(peer);
        due |= &gc.due_with(&peer);

        // The other reasons concern only replicas, and most members of a large mesh are none.
        if !node.holdings.placement().partitions_of(peer).is_empty() {
            due |= &node.delivery.hinted(peer, &node.holdings);
            due |= &self.servers.due_with(peer, node);
            let reservations = node.storage.reservations();
            due |= &reservations.due_with(peer, &node.io, &node.holdings);
        }
        self.begin_session(peer, due, node, gc);
    }

    /// Syncs the shared partitions with every connected peer that is `meant`.
    pub(super) fn sync_with_all(
        &mut self,
        meant: impl Fn(&NodeId) -> bool,
        node: &mut LocalNode,
        gc: &Tombstones,
    ) {
        for peer in self.idle_peers(node).into_iter().filter(meant) {
            let shared = node.holdings.shared_with(peer);
            self.begin_session(peer, shared, node, gc);
        }
    }

    /// Whether this node has a sync session with a peer.
    pub(super) fn is_syncing(&self, peer: &NodeId) -> bool {
        self.sessions.open.contains_key(peer)
    }

    fn idle_peers(&self, node: &LocalNode) -> Vec<NodeId> {
        let idle = |peer: &&NodeId| !self.is_syncing(peer);
        node.io.peers.links.keys().filter(idle).copied().collect()
    }

    pub(super) fn begin_session(
        &mut self,
        peer: NodeId,
        partitions: Partitions,
        node: &mut LocalNode,
        gc: &Tombstones,
    ) {
        // No node relies on the copies of a limited member.
        let is_idle = partitions.is_empty() || node.policies.rights.are_limited(&peer);
        if is_idle || !node.storage.index.is_built() || node.io.store_failure().is_some() {
            return;
        }
        // A set with a refused key never completes, so its partition is synced last, and alone.
        let refused = &node.io.refused_with(&peer) & &partitions;
        let alone = refused.iter().map(|it| Partitions::from_iter([it]));
        let sets = alone.chain(split_handoff(&partitions - &refused, node));
        let session = Session {
            peer,
            id: node.io.next_id(),
            todo: sets.filter(|set| !set.is_empty()).collect(),
            set: SyncedSet::default(),
            phase: Phase::Listing(Box::default()),
            differences: 0,
            unsettled: false,
            rests: false,
            quiet: Duration::ZERO,
            active: node.io.now,
            deadline: node.io.now,
        };
        self.next_set(session, node, gc);
    }

    /// Continues with the next set of a session, or ends the session.
    fn next_set(&mut self, mut session: Session, node: &mut LocalNode, gc: &Tombstones) {
        let peer = session.peer;
        if let Some(set) = session.todo.pop() {
            // The first request asks for no more symbols than the peer has in memory.
            let expected = self.sessions.differences.get(&peer).copied().unwrap_or(0);
            let root = node.storage.sketch_of(&set).root();
            let (initiator, request) = Initiator::new(root, expected.min(EXPECTED_MAX));
            session.set = SyncedSet {
                last_hint: node.delivery.last_hint(),
                seen: gc.ask_seen(peer, session.id, &set, node),
                partitions: set,
                began: node.io.now,
                // If a set was halved, the peer's earlier statements about it remain.
                ..session.set
            };
            session.phase = Phase::Symbols(Box::new(initiator));
            return self.ask_partitions(session, &request, node);
        }
        self.turns.end((peer, Role::Initiator));
        node.io.counts.comparisons += 1;
        self.sessions.differences.insert(peer, session.differences);
        // The set has changed during the sync, or objects were refused. It is synced again after a
        // pause, but before the next sweep.
        if session.unsettled {
            return self.sessions.retry(peer, &mut node.io);
        }
        self.sessions.in_vain.remove(&peer);
        if !session.rests {
            self.sync_where_due(node, gc);
        }
    }

    /// Compares the present set again, after the session has waited for its turn.
    pub(super) fn repeat_set(
        &mut self,
        peer: NodeId,
        id: u64,
        node: &mut LocalNode,
        gc: &Tombstones,
    ) {
        if self.sessions.is_open(peer, id)
            && let Some(mut session) = self.take_session(peer, node)
        {
            session
                .todo
                .push(core::mem::take(&mut session.set).partitions);
            self.next_set(session, node, gc);
        }
    }

    fn ask_partitions(&mut self, session: Session, request: &Request, node: &mut LocalNode) {
        ask(&session, request, node);
        self.keep_session(session, node);
    }

    fn keep_session(&mut self, mut session: Session, node: &mut LocalNode) {
        let timer = Timer::Session(session.peer, session.id);
        (session.active, session.quiet) = (node.io.now, Duration::ZERO);
        self.turns
            .extend((session.peer, Role::Initiator), session.id, node.io.now);
        session.deadline = node.io.set_timer_in(SESSION_TIMEOUT, timer);
        self.sessions.open.insert(session.peer, session);
    }

    fn take_session(&mut self, peer: NodeId, node: &mut LocalNode) -> Option<Session> {
        let session = self.sessions.open.remove(&peer)?;
        let timer = Timer::Session(peer, session.id);
        node.io.cancel_timer(session.deadline, timer);
        Some(session)
    }

    /// Aborts a session. Its partitions still have to be synced.
    pub(crate) fn end_session(&mut self, peer: NodeId, node: &mut LocalNode) {
        self.sessions.in_vain.remove(&peer);
        self.take_session(peer, node);
        self.turns.end((peer, Role::Initiator));
        if let Some(link) = node.io.peers.links.get_mut(&peer) {
            link.refused.otherwise_synced = Partitions::new();
        }
    }

    pub(crate) fn end_sessions(&mut self, node: &mut LocalNode) {
        for peer in node.io.peers.links.keys().copied().collect::<Vec<_>>() {
            self.end_session(peer, node);
        }
    }

    pub(crate) fn session_timed_out(
        &mut self,
        peer: NodeId,
        id: u64,
        node: &mut LocalNode,
        gc: &Tombstones,
    ) {
        let Some(session) = self.sessions.open.get_mut(&peer).filter(|it| it.id == id) else {
            return;
        };
        if self.turns.is_waiting((peer, Role::Initiator)) {
            (session.active, session.quiet) = (node.io.now, Duration::ZERO);
        }
        // Any long frame is a brief backlog on a thin line, also one of the peer's regular syncs.
        // Only a line that is busy most of the time explains an overdue step.
        let flow = node.io.peers.flow(&peer);
        session.quiet = match flow.silent_at(session.active, BACKLOG_SAMPLE) > node.io.now {
            true => session.quiet.saturating_sub(BACKLOG_SAMPLE),
            false => session.quiet + BACKLOG_SAMPLE,
        };
        let silent_at = flow.silent_at(session.active, SESSION_TIMEOUT);
        session.deadline = silent_at.min(node.io.now + BACKLOG_SAMPLE);
        // A lost step must not hold the session for ever on a link that never rests.
        let is_moving = matches!(session.phase, Phase::Objects { .. })
            || node.io.now < session.active + WAIT_MAX;
        if session.deadline > node.io.now && is_moving && session.quiet < SESSION_TIMEOUT {
            return node
                .io
                .set_timer(session.deadline, Timer::Session(peer, id));
        }
        self.end_session(peer, node);
        self.sync_where_due(node, gc);
    }

    pub(crate) fn receive_step(
        &mut self,
        from: NodeId,
        id: u64,
        step: Step,
        node: &mut LocalNode,
        gc: &mut Tombstones,
    ) -> Result<(), RejectMessage> {
        match &step {
            Step::Ask {
                partitions,
                request,
            } => return self.answer_ask(from, id, partitions, request, node),
            Step::AskSeen { partitions } => {
                answer_seen(from, id, partitions, node);
                return Ok(());
            }
            Step::Reply { .. } | Step::Sent | Step::Stop | Step::Seen { .. } => {}
        }
        // A step of an aborted session is late, which is not an error.
        let session = self
            .sessions
            .is_open(from, id)
            .then(|| self.take_session(from, node));
        let Some(mut session) = session.flatten() else {
            return Ok(());
        };
        match step {
            Step::Reply { reply, strays } => {
                let what = "reconciliation reply";
                let reply = Reply::from_bytes(&reply).ok();
                let reply = reply.ok_or(RejectMessage::OverLimit { what })?;
                let sync = (from, Role::Initiator);
                let begins = matches!(&session.phase, Phase::Symbols(it) if it.round_trips() == 0);
                if begins && reply != Reply::Same && !self.turns.admit(sync, id, node) {
                    self.turns.wait(sync, id, None, node);
                    self.keep_session(session, node);
                    return Ok(());
                }
                session.set.strays.extend(strays.first_half());
                session.set.counting = strays.second_half();
                session.set.elsewhere.extend(strays.third_part());
                return self.receive_reply(session, reply, node, gc);
            }
            Step::Sent => self.received_all(session, node, gc),
            Step::Stop => self.stopped(session, node, gc),
            Step::Seen { records, last } => {
                let heard = hear_seen(&mut session.set.seen, &records, node);
                // Without these records, an old copy could bring a deleted key back.
                session.set.short |= heard.is_err();
                session.set.seen.is_told |= last;
                self.keep_session(session, node);
                return heard;
            }
            Step::Ask { .. } | Step::AskSeen { .. } => {}
        }
        Ok(())
    }

    fn receive_reply(
        &mut self,
        mut session: Session,
        reply: Reply,
        node: &mut LocalNode,
        gc: &mut Tombstones,
    ) -> Result<(), RejectMessage> {
        let before = core::mem::replace(&mut session.phase, Phase::Listing(Box::default()));
        match before {
            Phase::Symbols(mut initiator) => {
                let sketch = node.storage.sketch_of(&session.set.partitions);
                let is_long = is_long_listing(&session, &sketch, &reply, &node.io);
                let progress = initiator.handle_reply(reply, &sketch).ok();
                let progress = progress.ok_or(RejectMessage::Unasked)?;
                session.phase = Phase::Symbols(initiator);
                match is_long && matches!(progress, Progress::Fallback(_)) {
                    true => self.halve(session, node, gc),
                    false => self.go_on(session, progress, node, gc),
                }
            }
            Phase::Listing(mut listing) => {
                let compared = listing.handle_reply(reply).ok();
                match compared.ok_or(RejectMessage::Unasked)? {
                    Compared::More(outcome) => {
                        self.exchange(session, &outcome, Then::NextPage(listing), node, gc);
                    }
                    Compared::Done(outcome) => {
                        self.exchange(session, &outcome, Then::NextSet, node, gc);
                    }
                }
            }
            Phase::Objects { .. } => return Err(RejectMessage::Unasked),
        }
        Ok(())
    }

    fn go_on(
        &mut self,
        session: Session,
        progress: Progress,
        node: &mut LocalNode,
        gc: &mut Tombstones,
    ) {
        let is_single = session.set.partitions.len() == 1;
        match progress {
            Progress::Done(outcome) => self.exchange(session, &outcome, Then::NextSet, node, gc),
            Progress::Send(request) if in_memory(&request) || is_single => {
                self.ask_partitions(session, &request, node);
            }
            Progress::Encode(range) if is_single => {
                let mut encoder = Encoder::new(range);
                let (set, io) = (&session.set.partitions, &mut node.io);
                let ids = node.storage.ids_after(set, None, usize::MAX, io);
                ids.into_iter().for_each(|(_, id)| encoder.insert(id));
                if let Phase::Symbols(initiator) = &session.phase {
                    let progress = initiator.handle_encoded(&encoder);
                    self.go_on(session, progress, node, gc);
                }
            }
            // There are more differences than the symbols in memory can show.
            Progress::Send(_) | Progress::Encode(_) => self.halve(session, node, gc),
            Progress::Fallback(_) => {
                node.io.counts.listings += 1;
                self.next_page(session, Box::default(), node);
            }
        }
    }

    /// Syncs each half of the present set separately.
    fn halve(&mut self, mut session: Session, node: &mut LocalNode, gc: &Tombstones) {
        let whole = core::mem::take(&mut session.set.partitions);
        let first: Partitions = whole.iter().take(whole.len() / 2).collect();
        session.todo.extend([&whole - &first, first]);
        self.next_set(session, node, gc);
    }

    fn next_page(&mut self, mut session: Session, mut listing: Box<Listing>, node: &mut LocalNode) {
        let (set, io) = (&session.set.partitions, &mut node.io);
        let own = node
            .storage
            .ids_after(set, listing.after(), limits::IDS_MAX, io);
        let request = listing.request(own);
        session.phase = Phase::Listing(listing);
        self.ask_partitions(session, &request, node);
    }

    /// Pushes the objects that only this node has, and requests those that only the peer has.
    fn exchange(
        &mut self,
        mut session: Session,
        outcome: &Outcome,
        then: Then,
        node: &mut LocalNode,
        gc: &mut Tombstones,
    ) {
        if outcome.theirs.len() > limits::IDS_MAX {
            // There are more ids than a request may contain, so the set is listed page by page.
            return self.next_page(session, Box::default(), node);
        }
        session.differences = session.differences.saturating_add(outcome.differences());
        node.io.counts.differences += u64::from(outcome.differences());
        // This node accepts no objects in partitions that it hands off.
        let mut wanted = outcome.theirs.clone();
        wanted.retain(|id| node.holdings.is_replica(id.partition()));
        session.set.wanted += wanted.len();
        // A peer on which the partition is not placed, as far as this node knows, needs no objects
        // of it.
        let mut given = outcome.mine.clone();
        given.retain(|id| {
            node.holdings
                .placement()
                .holds(session.peer, id.partition())
        });
        let positions = node.storage.positions_of(&given, &mut node.io);
        // An object that has changed since it was listed has another version, so that it is not
        // found.
        session.set.short |= positions.len() < given.len();
        for request in Request::wants(&wanted) {
            ask(&session, &request, node);
        }
        session.phase = Phase::Objects {
            mine: Shipment::new(positions),
            pushing: true,
            receiving: !wanted.is_empty(),
            then,
        };
        self.push_next(session, node, gc);
    }

    /// Handles the acknowledgement of a push by the peer, which has refused `refused` of its items.
    pub(crate) fn push_acknowledged(
        &mut self,
        peer: NodeId,
        id: u64,
        refused: usize,
        node: &mut LocalNode,
        gc: &mut Tombstones,
    ) {
        if self.sessions.is_open(peer, id)
            && let Some(mut session) = self.take_session(peer, node)
        {
            session.set.short |= refused > 0;
            if let Phase::Objects { mine, .. } = &mut session.phase {
                mine.in_transit = mine.in_transit.saturating_sub(1);
            }
            self.push_next(session, node, gc);
        }
    }

    fn push_next(&mut self, mut session: Session, node: &mut LocalNode, gc: &mut Tombstones) {
        let peer = session.peer;
        let Phase::Objects { mine, pushing, .. } = &mut session.phase else {
            return self.keep_session(session, node);
        };
        // While a long push of an earlier session is in transit, nothing is sent. The whole set is
        // synced again after it has arrived.
        let waits = mine.in_transit == 0 && node.delivery.ships_long(peer, &node.io);
        if !waits {
            mine.send(peer, &PushPurpose::Repair(session.id), node);
        }
        session.set.later |= waits || mine.left_out;
        *pushing = mine.in_transit > 0;
        self.exchanged(session, node, gc);
    }

    /// Handles the end of the requested objects, all of which the peer has sent.
    fn received_all(&mut self, mut session: Session, node: &mut LocalNode, gc: &mut Tombstones) {
        if let Phase::Objects { receiving, .. } = &mut session.phase {
            *receiving = false;
        }
        self.exchanged(session, node, gc);
    }

    /// Handles the report of the peer that it cannot go on.
    fn stopped(&mut self, mut session: Session, node: &mut LocalNode, gc: &mut Tombstones) {
        if !matches!(session.phase, Phase::Objects { .. }) {
            self.turns.end((session.peer, Role::Initiator));
            return self.sync_soon(session.peer, node);
        }
        session.set.short = true;
        session.set.stopped = true;
        self.received_all(session, node, gc);
    }

    /// Continues the session after the objects were transferred in both directions.
    fn exchanged(&mut self, mut session: Session, node: &mut LocalNode, gc: &mut Tombstones) {
        let Phase::Objects {
            pushing: false,
            receiving: false,
            then,
            ..
        } = session.phase
        else {
            return self.keep_session(session, node);
        };
        session.phase = Phase::Listing(Box::default());
        if let Then::NextPage(listing) = then {
            return self.next_page(session, listing, node);
        }
        let set = core::mem::take(&mut session.set);
        session.rests |= set.later;
        session.unsettled |= !self.settle(session.peer, set, node, gc);
        self.next_set(session, node, gc);
    }
}

/// Splits a set, so that no part hands off more than [`HANDOFF_KEYS_MAX`] keys or one partition.
fn split_handoff(mut rest: Partitions, node: &LocalNode) -> Vec<Partitions> {
    let [_, leaving] = node.holdings.moving();
    let (mut sets, mut set, mut keys) = (Vec::new(), Partitions::new(), 0);
    for partition in &(&rest & leaving) {
        let count = node.storage.index.sketch(partition).map_or(0, Sketch::len);
        if keys + count > HANDOFF_KEYS_MAX {
            rest = &rest - &set;
            sets.push(core::mem::take(&mut set));
            keys = 0;
        }
        set.insert(partition);
        keys += count;
    }
    sets.push(rest);
    sets
}

/// Whether a set is to be halved instead of listed. Distant peers save the round trips.
fn is_long_listing(session: &Session, own: &Sketch, reply: &Reply, io: &Io) -> bool {
    let (Reply::Symbols { root, .. } | Reply::TooDifferent { root }) = reply else {
        return false;
    };
    own.len().max(root.len()) > LISTED_KEYS_MAX
        && session.set.partitions.len() > 1
        && !io.peers.is_distant(session.peer)
}

/// Asks the peer about the set that is being synced.
fn ask(session: &Session, request: &Request, node: &mut LocalNode) {
    let step = Step::Ask {
        partitions: PartitionSet::of(&session.set.partitions),
        request: request.to_bytes(),
    };
    node.io.send_step(session.peer, session.id, step);
}

/// Whether the peer has the requested symbols in memory.
const fn in_memory(request: &Request) -> bool {
    match request {
        Request::More { from, symbols, .. } => from.saturating_add(*symbols) <= limits::PREFIX,
        Request::Probe { .. } | Request::Want { .. } | Request::List { .. } => true,
    }
}

#[cfg(test)]
mod tests;
