//! The replication engine: it owns all parts, routes events to them, and carries out their tasks.
//!
//! The parts import each other in one direction only. From the bottom to the top, these are `io`,
//! `policy`, `placement`, `storage`, `delivery`, `watch`, `history` and `rollback`, which
//! [`LocalNode`](crate::local_node::LocalNode) combines, and then `gc`, `anti_entropy`, `cache`,
//! `neighbours`, `coordinator` and `export`. A part calls the parts below it, and leaves
//! [tasks](crate::io::tasks) for the others.

mod backups;
pub(crate) mod bundles;
mod erasure;
pub(crate) mod figures;
pub(crate) mod members;
mod mirrors;
mod moves;
mod neighbours;
mod node;
pub(crate) mod quotas;
pub(crate) mod renewals;
mod requests;
pub(crate) mod rollback;
mod tasks;
pub(crate) mod watches;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshwork_crdt::Merges;
use meshwork_dht::{Partitions, View};
use meshwork_membership::planted::{Bug, planted};
use meshwork_membership::{NodeId, Time};

use crate::anti_entropy::AntiEntropy;
use crate::anti_entropy::audit::Audit;
use crate::cache::Cache;
use crate::config::Config;
use crate::coordinator::Coordinator;
use crate::coordinator::incoming::receive_push;
use crate::coordinator::reads::pending::Part;
use crate::coordinator::reads::receive_get;
use crate::delivery::forwarding::tell_neighbors;
use crate::delivery::pushes::{PushAck, offer_again};
use crate::export::Exports;
use crate::gc::tombstones::Tombstones;
use crate::identity::Identity;
use crate::io::timers::Timer;
use crate::local_node::LocalNode;
use crate::message::{Message, RejectMessage};
use crate::neighbours::Neighbours;
use crate::output::Output;
use crate::replication::erasure::ErasureProgress;
use crate::replication::moves::FileMoves;
use crate::request::StoreFailure;
use crate::rollback::RollbackRecord;
use crate::store::{ReadStore, Space, Store};
use crate::terms::Terms;

/// The replication engine of one node, a pure state machine.
///
/// Report each event with a `handle_*` method, or call a command. Then take outputs from
/// [`Replication::poll_output`] until there are none, and call [`Replication::handle_timeout`] at
/// the time that [`Replication::poll_timeout`] returns. The engine reads the store directly. It
/// writes with [`Output::Store`] batches, which have to be answered in order with
/// [`Replication::handle_stored`] or [`Replication::handle_store_failed`].
pub struct Replication {
    node: LocalNode,
    gc: Tombstones,
    anti_entropy: AntiEntropy,
    audit: Audit,
    cache: Cache,
    neighbours: Neighbours,
    coordinator: Coordinator,
    exports: Exports,
    erasure: ErasureProgress,
    usage: quotas::UsageExchange,
    moves: FileMoves,
    rollback: Option<RollbackRecord>,
    /// The connections that wait while the writes of a rolled-back store move.
    paused: Option<BTreeMap<NodeId, Terms>>,
}

impl Replication {
    /// Creates an engine that continues with the contents of the store.
    ///
    /// # Errors
    /// [`ReadStore`] if the engine's own records cannot be read.
    pub fn open(
        identity: &Identity,
        config: Config,
        merges: Merges,
        store: Arc<dyn Store + Send + Sync>,
        now: Time,
    ) -> Result<Self, ReadStore> {
        let rollback = RollbackRecord::read(&*store, identity.replica)?;
        let replica = rollback.as_ref().map_or(identity.replica, |it| it.writer);
        let node = LocalNode::open(
            &Identity {
                replica,
                ..*identity
            },
            config,
            store,
            now,
        )?;
        let mut engine = Self {
            gc: Tombstones::restore(node.io.store())?,
            anti_entropy: AntiEntropy::default(),
            audit: Audit::default(),
            cache: Cache::open(&node)?,
            neighbours: Neighbours::default(),
            coordinator: Coordinator::new(merges, now),
            exports: Exports::default(),
            erasure: ErasureProgress::default(),
            usage: quotas::UsageExchange::default(),
            moves: FileMoves::default(),
            rollback,
            paused: None,
            node,
        };
        engine.cache.doubt_seen(identity.origin, &mut engine.node);
        let mut engine = engine.begun();
        engine.carry_out();
        Ok(engine)
    }

    /// Sets the first timers, and resumes the watches for mirrored namespaces.
    fn begun(mut self) -> Self {
        let Self { node, cache, .. } = &mut self;
        let period = node.io.config.anti_entropy_period;
        node.io.set_timer_in(period, Timer::AntiEntropy);
        node.io.set_timer_in(SWEEP_PERIOD, Timer::Sweep);
        node.record_complete();
        if !node.storage.is_named() {
            cache.record_all_kept(node);
        }
        node.storage.record_since(&mut node.io);
        node.watch.lapse(&mut node.io);
        cache.watch_kept(node);
        node.begin_index();
        node.policies.fill_ledger(&mut node.io.ledger);
        self.begin_erasure();
        if self.rollback.as_ref().is_some_and(|it| it.next.is_some()) {
            self.pause_links();
        }
        self
    }

    /// Handles a change of the members.
    ///
    /// The members in `view` have a place, and other nodes have taken over the places of those in
    /// `away`.
    pub fn handle_members(&mut self, now: Time, view: View, away: &BTreeSet<NodeId>) {
        self.node.holdings.set_away(away);
        self.handle_view(now, view);
        let node = &mut self.node;
        if node.holdings.forget_gone() {
            node.record_complete();
            self.anti_entropy.sync_where_due(node, &self.gc);
        }
        let (io, holdings) = (&mut node.io, &node.holdings);
        node.superseded.note_replaced(away, io, holdings);
        self.carry_out();
    }

    /// Handles a change of the members that have a place.
    pub fn handle_view(&mut self, now: Time, view: View) {
        let (node, cache) = (&mut self.node, &mut self.cache);
        node.io.now = now;
        let held = node.storage.index.partitions();
        let held: Partitions = held.filter(|at| node.holdings.is_replica(*at)).collect();
        let complete = held.iter().filter(|at| node.holdings.is_complete(*at));
        let complete = complete.collect();
        let Some(before) = node.holdings.set_view(view) else {
            return;
        };
        node.watch.lapse(&mut node.io);
        node.watch
            .follow_placement(node.holdings.placement(), &mut node.io);
        self.gc.give_up_round();
        let (io, holdings) = (&mut node.io, &node.holdings);
        node.superseded.note_displaced(&before, io, holdings);
        cache.place_copies(&complete, node);
        let (io, holdings) = (&mut node.io, &node.holdings);
        node.storage.note_left(&complete, io, holdings);
        // Writes from the time when this node was a replica may exist nowhere else, even if its
        // copy was incomplete. A node that has just joined believes that it is the whole mesh until
        // it learns of the other members.
        for partition in &held {
            node.holdings.leave_at_rest(partition);
        }
        node.delivery.retarget(&mut node.io, &node.holdings);
        node.record_complete();
        cache.survey_moved(&before, node);
        cache.assign_mirrors(node);
        cache.check_carried_soon(&mut node.io);
        self.neighbours.handle_placement(node, cache);
        // A sync session is only valid under the view in which it began.
        self.anti_entropy.end_sessions(node);
        self.anti_entropy.sync_where_due(node, &self.gc);
        self.anti_entropy.seek_contact(node);
        node.delivery.wake();
        self.review_usage();
        self.carry_out();
    }

    /// Handles a new connection to a peer.
    pub fn handle_connected(&mut self, now: Time, peer: NodeId, terms: Terms) {
        self.node.io.now = now;
        if let Some(paused) = &mut self.paused {
            paused.insert(peer, terms);
            return;
        }
        if self.node.io.is_connected(&peer) {
            // The end of the old connection was not noticed. Everything that was in transit on it
            // is lost.
            self.end_link(peer);
        }
        let (node, cache) = (&mut self.node, &mut self.cache);
        node.io.peers.connect(peer, terms, now);
        node.policies.send_reopened(peer, &mut node.io);
        self.coordinator.note_link(now);
        // The peer may accept changes that it refused before, because it may have another release
        // or another disk.
        offer_again(peer, &mut node.io);
        cache.catch_up_with(peer, node);
        self.neighbours.review_soon(&mut node.io);
        node.watch.report_lost_subscription(peer, &mut node.io);
        node.watch.send_subscription(peer, &mut node.io);
        if node.io.peers.is_near(&peer) {
            node.policies.compare_policies(peer, &mut node.io);
        }
        node.delivery.lend_to(peer, &node.io, &node.holdings);
        self.anti_entropy.sync_what_is_due(peer, node, &self.gc);
        self.anti_entropy.sync_soon(peer, node);
        self.anti_entropy.seek_contact(node);
        self.gc.collect_soon();
        node.delivery.wake();
        self.review_usage();
        self.carry_out();
    }

    /// Handles the end of a connection.
    ///
    /// Everything that was in transit to the peer waits for the next connection.
    pub fn handle_disconnected(&mut self, now: Time, peer: NodeId) {
        self.node.io.now = now;
        if let Some(paused) = &mut self.paused {
            paused.remove(&peer);
        }
        self.end_link(peer);
        let node = &mut self.node;
        node.witnesses
            .forget_peer(&peer, node.storage.last_dot(), &mut node.io);
    }

    fn end_link(&mut self, peer: NodeId) {
        let (now, node, cache) = (self.node.io.now, &mut self.node, &mut self.cache);
        if node.io.peers.disconnect(&peer) {
            self.coordinator.note_link(now);
            node.delivery.drop_pushes(peer, &mut node.io);
        }
        let (io, holdings) = (&mut node.io, &node.holdings);
        node.delivery.lend_instead_of(peer, io, holdings);
        node.io.journal.forget_peer(peer);
        node.watch.forget_peer(&peer, &node.io);
        self.anti_entropy.forget_peer(peer, node);
        self.coordinator.ask_instead_of(peer, node, cache);
        self.coordinator.list_without(peer, node, cache);
        cache.survey_without(peer, node);
        self.neighbours.forget_peer(peer, &mut node.io);
        self.coordinator.ask_history_without(peer, node);
        self.exports.forget_peer(peer, &mut node.io);
        self.forget_usage(peer);
        self.carry_out();
    }

    /// Handles a message from a connected peer.
    ///
    /// `wall_ms` is the time on the wall clock, in milliseconds since 1970.
    ///
    /// # Errors
    /// [`RejectMessage`] if the message is refused.
    pub fn handle_message(
        &mut self,
        now: Time,
        wall_ms: u64,
        from: NodeId,
        bytes: &[u8],
    ) -> Result<(), RejectMessage> {
        self.node.io.look_at_clock(now, wall_ms);
        self.node.io.note_heard(from);
        let message = Message::decode(bytes).inspect_err(|_| self.node.io.counts.malformed += 1)?;
        if !self.holds(&from, &message) {
            return self.receive(from, message);
        }
        if self.paused.as_ref().is_none_or(|it| it.contains_key(&from)) {
            self.node
                .witnesses
                .hold_incoming(from, message, bytes.len());
        }
        Ok(())
    }

    fn receive(&mut self, from: NodeId, message: Message) -> Result<(), RejectMessage> {
        if !self.node.policies.heeds(&from, &message)? {
            return Ok(());
        }
        let is_work = !matches!(
            message,
            Message::Witness(_) | Message::Testimony(_) | Message::AskTestimony
        );
        let handled = self.route(from, message);
        self.carry_out();
        if is_work {
            let node = &mut self.node;
            node.witnesses
                .hear(from, node.storage.last_dot(), &mut node.io);
        }
        handled
    }

    /// Passes a message to the part that handles it.
    #[expect(clippy::too_many_lines, reason = "one arm for each message")]
    fn route(&mut self, from: NodeId, message: Message) -> Result<(), RejectMessage> {
        let (node, cache) = (&mut self.node, &mut self.cache);
        match message {
            Message::Push { id, items } => receive_push(from, id, items, node),
            Message::PushAck { id, refused } => {
                let refused = &refused;
                let (io, storage) = (&mut node.io, &mut node.storage);
                let ack = PushAck { id, refused };
                return node
                    .delivery
                    .receive_push_ack(from, ack, io, storage, &node.holdings);
            }
            Message::AskNeighbors => tell_neighbors(from, &mut node.io, &node.holdings),
            Message::Neighbors(found) => node.delivery.receive_neighbors(from, found, &mut node.io),
            Message::Forward { id, to } => node.delivery.receive_forward(from, id, to),
            Message::Forwarded { id, to } | Message::NotForwarded { id, to }
                if !node.delivery.is_left_to(from, to, id) => {}
            Message::Forwarded { id, to } => {
                let refused = Vec::new();
                return self.route(to, Message::PushAck { id, refused });
            }
            Message::NotForwarded { id, to } => node.delivery.give_up(to, id, &mut node.io),
            Message::Get { id, key, have } => {
                return receive_get(from, id, &key, &have, node, cache);
            }
            Message::Got {
                id,
                complete,
                last,
                object,
                version,
            } => {
                let part = Part {
                    complete,
                    last,
                    object,
                    version,
                };
                return self.coordinator.receive_got(from, id, &part, node, cache);
            }
            Message::Reconcile { session, step } => {
                let gc = &mut self.gc;
                return self
                    .anti_entropy
                    .receive_step(from, session, step, node, gc);
            }
            Message::Subscribe { prefixes } => {
                return node
                    .watch
                    .receive_subscription(from, prefixes, &mut node.io);
            }
            Message::Subscribed { prefixes } => node.watch.receive_subscribed(from, &prefixes),
            Message::SubscriptionLost => {
                if node.watch.receive_subscription_lost(from, &mut node.io) {
                    cache.catch_up_with(from, node);
                }
            }
            Message::Witness(position) => node.witnesses.witness(from, position, &mut node.io),
            Message::Testimony(position) => return self.receive_testimony(from, &position),
            Message::AskTestimony => node.witnesses.testify(from, &mut node.io),
            Message::Usage(step) => self.receive_usage(from, step.0),
            Message::Audit(step) => drop(self.audit.receive(from, step.0, node)),
            Message::Mirror(step) => self.neighbours.receive(from, *step.0, node, cache),
            Message::Changed { key, digest } if digest.starts_with(&bundles::BUNDLED) => {
                self.receive_entry(from, &key, digest);
            }
            // A neighbour announces the same change, which the replicas may not have yet.
            Message::Changed { key, .. }
                if self.neighbours.takes(&from, &key)
                    && !node.holdings.replicas(&key.position()).contains(&from) => {}
            Message::Changed { key, digest } => cache.receive_changed(from, key, digest, node),
            Message::Expired { key } => cache.receive_expired(from, key, node),
            Message::SameNamespaces { digest, wall_ms } => {
                let io = &mut node.io;
                node.policies
                    .receive_policies_digest(from, digest, wall_ms, io);
            }
            Message::Published(published) => {
                node.watch
                    .receive_published(from, published, &mut node.io, &node.policies);
            }
            Message::Namespaces { records } => {
                node.policies.receive_policies(from, records, &mut node.io);
            }
            Message::List(question) => self.coordinator.receive_list(from, question, node, cache),
            Message::Names(answer) => {
                return self.coordinator.receive_names(from, answer, node, cache);
            }
            Message::Survey(question) => cache.receive_survey(from, &question, node),
            Message::Surveyed(answer) => return cache.receive_surveyed(from, answer, node),
            Message::Held { records } => return self.gc.receive_held(from, &records, node),
            Message::Forgotten { id, seen } => {
                return self
                    .coordinator
                    .receive_forgotten(from, id, &seen, node, cache);
            }
            Message::Outdated { id } => self.coordinator.receive_outdated(from, id),
            Message::AllKnowDeleted(known) => self.gc.receive_known_deleted(from, &known, node),
            Message::Displaced { displacement } => {
                return node.receive_superseded(from, &displacement);
            }
            Message::DisplacementKnown => {
                node.superseded.displacement_known(from, &mut node.io);
            }
            Message::AskHistory(question) => {
                return self
                    .coordinator
                    .receive_history_question(from, question, node);
            }
            Message::AskExport { id, question } => {
                return self.exports.answer(from, id, &question, node);
            }
            Message::Exported { id, page } => self.exports.receive(from, id, page, &mut node.io),
            Message::History(_) | Message::DeletedKeys { .. } => {
                return self.coordinator.receive_history(from, message, node);
            }
            Message::Abridged(abridged) => return self.receive_abridged(from, &abridged),
            Message::AskOriginal { id } => self.moves.send_original(from, id, node),
        }
        Ok(())
    }

    /// Handles the report that a batch is durable.
    pub fn handle_stored(&mut self, id: u64) {
        let node = &mut self.node;
        node.stored(id);
        self.cache.stored(&node.io);
        self.neighbours.advance(node, &mut self.cache);
        self.exports.release(&mut node.io);
        self.coordinator.answer_lists(node, &self.cache);
        self.coordinator.answer_histories(node);
    }

    /// Handles the report that a batch, and therefore every later one, could not be made durable.
    ///
    /// Writes are refused until the store accepts batches again. If the disk was full, the engine
    /// tries again every second.
    pub fn handle_store_failed(&mut self, now: Time, id: u64, failure: StoreFailure) {
        // Planted bug: writes that the disk did not take are acknowledged, and are lost with a
        // restart.
        if planted(Bug::FailedBatchStored) {
            return self.handle_stored(id);
        }
        let node = &mut self.node;
        node.io.now = now;
        node.io.journal.failed(id, failure.clone());
        self.coordinator.give_up(&failure, node);
        self.exports.release(&mut node.io);
        self.coordinator.answer_lists(node, &self.cache);
        self.coordinator.answer_histories(node);
        if failure == StoreFailure::Full {
            node.io.set_timer_in(STORE_RETRY, Timer::RetryStore);
        }
        self.carry_out();
    }

    /// Carries out everything that is due.
    ///
    /// An extra call does nothing.
    pub fn handle_timeout(&mut self, now: Time) {
        self.node.io.now = now;
        self.node.io.look_at_lag();
        // A timer that is set for `now` during this call waits for the next one, so that long tasks
        // work in steps.
        for (at, timer) in self.node.io.due_timers() {
            if self.node.io.cancel_timer(at, timer) {
                self.fire(timer);
                self.carry_out();
            }
        }
    }

    fn fire(&mut self, timer: Timer) {
        let (node, cache) = (&mut self.node, &mut self.cache);
        if let Some(later) = self.coordinator.postpone(timer, node) {
            return node.io.set_timer(later, timer);
        }
        match timer {
            Timer::Write(id) => self.coordinator.write_timed_out(id, node),
            Timer::Read(id) => self.coordinator.read_timed_out(id, node, cache),
            Timer::Hedge(id) => self.coordinator.hedge(id, node, cache),
            Timer::List(id) => self.coordinator.end_list(id, node, cache),
            Timer::Relist(id) => self.coordinator.list_otherwise(id, node, cache),
            Timer::Survey => cache.survey(node),
            Timer::Surveyed(id) => cache.survey_timed_out(id, node),
            Timer::Push(peer, id) => node.delivery.push_timed_out(peer, id, &mut node.io),
            Timer::Deferred(peer) => node.delivery.release_deferred(peer, node.io.now),
            Timer::Deliver => node.delivery.wake(),
            Timer::Turn => self.anti_entropy.next_turn(node, &mut self.gc),
            Timer::Unpark(peer, seq) => node.delivery.offer(peer, seq),
            Timer::Session(peer, session) => self
                .anti_entropy
                .session_timed_out(peer, session, node, &self.gc),
            Timer::Offer(peer, position) => node.delivery.offer_key(peer, position),
            Timer::AntiEntropy => self.anti_entropy.begin_round(node, &mut self.gc),
            Timer::Arrival => self.anti_entropy.sync_with_arrived(node, &self.gc),
            Timer::SyncAgain => self.anti_entropy.sync_where_due(node, &self.gc),
            Timer::Contact => self.anti_entropy.make_contact(node, &self.gc),
            Timer::Waiting => self.coordinator.try_waiting(node, cache),
            Timer::Sweep => {
                node.io.set_timer_in(SWEEP_PERIOD, Timer::Sweep);
                self.sweep();
            }
            Timer::Expire => self.gc.expire_more(node),
            Timer::Deadline => node.watch.report_deadlines(&mut node.io),
            Timer::Answers => node.io.answer_overdue(),
            Timer::RetryStore => {
                node.io.journal.retry();
                cache.survey_later(node);
            }
            Timer::Collect => self.gc.begin_collection(node),
            Timer::Handoff => cache.continue_handoff(node),
            Timer::Adopt => cache.adopt_copies(node),
            Timer::History => node.history.collect_history(&mut node.io, &node.policies),
            Timer::PendingStates => node.history.store_paused(&mut node.io, &node.policies),
            Timer::Asked(id) => self.coordinator.end_history(id, node),
            Timer::Export(id) => self.exports.timed_out(id, &mut node.io),
            Timer::Usage => self.continue_usage(),
            Timer::Erase => self.continue_erasure(),
            Timer::Neighbours => self.neighbours.review(node, cache),
            Timer::Announce => self.neighbours.send_announcements(node),
            Timer::Catalogue => self.neighbours.walk(node, cache),
            Timer::PullFromReplicas => self.neighbours.pull_from_replicas(node, cache),
            Timer::Carried => cache.check_carried(node),
            Timer::Testimony => node.witnesses.ask_again(&mut node.io),
            Timer::Witness => node.witnesses.tell(&mut node.io),
            Timer::Fork(batch) => self.continue_fork(batch),
            Timer::Audit => self.audit.step(node),
            Timer::Index => node.index_more(),
        }
    }

    /// The time of the next call of [`Replication::handle_timeout`].
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Time> {
        self.node.io.next_timer()
    }

    /// Returns the next output.
    ///
    /// After every other call, call this method until it returns `None`.
    pub fn poll_output(&mut self) -> Option<Output> {
        loop {
            self.carry_out();
            self.plan_usage();
            match self.node.io.next_output() {
                Some(Output::Send { to, message }) if self.holds(&to, &message) => {
                    if self.paused.is_none() {
                        self.node.witnesses.hold_outgoing(to, message);
                    }
                    continue;
                }
                Some(Output::Send { to, message }) => {
                    let message = self.moves.abridge(to, message, &self.node);
                    return Some(Output::Send { to, message });
                }
                Some(output) => {
                    self.coordinator.end_request(&output);
                    return Some(output);
                }
                None => {}
            }
            let node = &mut self.node;
            if node.delivery.take_due() {
                let (io, holdings) = (&mut node.io, &node.holdings);
                node.superseded.tell_displaced(io, holdings, &node.policies);
                let is_awaited = |seq| self.coordinator.awaits(seq);
                node.delivery
                    .deliver_outbox(is_awaited, io, &mut node.storage, holdings);
                continue;
            }
            node.history.log.flush(&mut node.io);
            node.storage.record_dots(&mut node.io);
            return self.node.io.journal.next_batch();
        }
    }

    /// Takes the next output if it is a message to `peer`.
    #[doc(hidden)]
    #[expect(clippy::wildcard_enum_match_arm, reason = "other outputs stay")]
    pub fn poll_continuation(&mut self, peer: NodeId) -> Option<Message> {
        match self.node.io.next_output()? {
            Output::Send { to, message } if to == peer => {
                return Some(self.moves.abridge(to, message, &self.node));
            }
            other => self.node.io.put_back(other),
        }
        None
    }

    /// Hands over every copy that is not placed on this node, even if it is in use.
    ///
    /// This is for a node that is about to leave.
    pub fn hand_over(&mut self, now: Time) {
        self.node.io.now = now;
        let node = &mut self.node;
        self.cache.unload(node);
        for partition in &node.storage.index.resting(now, Duration::ZERO) {
            node.holdings.leave_at_rest(partition);
        }
        self.anti_entropy.sync_where_due(node, &self.gc);
        self.carry_out();
    }

    /// Stores a record beside those of the engine, with the next batch.
    ///
    /// `None` deletes the record. There is no answer.
    pub fn put_record(&mut self, space: Space, key: Vec<u8>, value: Option<Vec<u8>>) {
        self.node.io.put_record(space, key, value)
    }

    /// Stores a record like [`Replication::put_record`], and answers with [`Output::Kept`] once it
    /// is durable.
    pub fn keep(&mut self, id: u64, space: Space, key: Vec<u8>, value: Vec<u8>) {
        self.node.io.keep(id, space, key, value)
    }

    /// Does the periodic work. Among other things, this ends subscriptions that were not renewed,
    /// and hands over copies that are not placed on this node and no longer in use.
    fn sweep(&mut self) {
        let (node, cache) = (&mut self.node, &mut self.cache);
        #[cfg(feature = "planted")]
        node.storage.forget_tombstones(&mut node.io);
        let change_log = &mut node.storage.change_log;
        change_log.take_if(|log| log.is_idle(node.io.now));
        change_log.iter_mut().for_each(|log| log.trim(node.io.now));
        node.policies.forget_old_tokens(&mut node.io);
        node.io.review_carriers();
        node.io.ledger.age_shared(node.io.now);
        node.witnesses.sweep(&mut node.io);
        node.storage.reservations_mut().end_unused_reservation();
        let (io, holdings) = (&mut node.io, &node.holdings);
        node.superseded.repeat_displaced(io, holdings);
        node.watch.renew_subscriptions(io);
        cache.settle_renewals(node);
        cache.make_copies_whole(node);
        cache.check_copies(node);
        cache.refresh_copies(node);
        cache.pack_at_rest(node);
        self.neighbours.sweep(node, cache);
        node.history.collect_history(&mut node.io, &node.policies);
        let idle = node.io.config.stray_idle;
        let mut resting = node.storage.index.resting(node.io.now, idle);
        if node.holdings.placement().nodes().next().is_some() {
            resting.extend(node.storage.index.take_earlier());
        }
        cache.begin_handoff(&resting, node);
        self.anti_entropy.sync_where_due(node, &self.gc);
        self.gc.sweep_expired(node);
        self.audit.sweep(node);
        self.moves.sweep(node.io.now);
    }
}

impl core::fmt::Debug for Replication {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Replication")
            .field("me", &self.node.io.me)
            .field("outbox", &self.outbox())
            .field("counts", &self.node.io.counts)
            .finish_non_exhaustive()
    }
}

/// Time after which a full disk is tried again.
const STORE_RETRY: Duration = Duration::from_secs(1);

/// Time between two rounds of periodic work.
const SWEEP_PERIOD: Duration = Duration::from_secs(20);
