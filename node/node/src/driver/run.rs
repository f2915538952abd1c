//! The event loop.
//!
//! It drains the outputs of the core, waits for the next event, passes it to the core, and repeats.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use meshwork_base::admission::Invites;
use meshwork_base::internals::tasks::spawn_blocking;
use meshwork_membership::{Event, NodeId, Time};
use meshwork_net::{
    Address, DownReason, FailContact, Net, NetEvent, NetEvents, RefuseReason, SendFrame,
};
use meshwork_protocol::node_clock::NodeClock;
use meshwork_protocol::{Class, HAND_OVER_TIMEOUT, Node, Output, Standing, Status, StoreStatus};
use meshwork_store as store;
use meshwork_store::{Committer, DataDir, Outcome, SubmitBatch};
use meshwork_sync::{Batch, Change, Output as Replicated, Refusal, Refuser, Space, StoreFailure};
use tokio::sync::{mpsc, oneshot, watch};

use super::admit::{Admit, Visitor};
use super::dispatcher::Dispatcher;
use super::doubt::{Doubt, sponsors};
use super::folder_marker::FolderMarker;
use super::leaving::Leaving;
use super::links::{LinkMeasurements, add_links};
use super::read_ahead::{DriverInput, ReadAhead, TimedStore};
use super::{Command, DriverCommand, Ended, SharedRunning, reply};
use crate::setup::listen::{KeptPort, worth_telling};
use crate::setup::standing::{self, Out};
use crate::setup::{Member, contacts, is_restoring};

/// The owner of the core, and of all resources through which the core acts.
#[derive(Debug)]
pub(crate) struct Driver {
    node: Node,
    member: Member,
    admit: Admit,
    running: SharedRunning,
    net: Net,
    links: LinkMeasurements,
    committer: Committer,
    read_ahead: ReadAhead,
    /// The inputs of the present burst that wait for their objects to be read.
    held: Vec<DriverInput>,
    /// The batches for the store, in their order.
    to_store: VecDeque<(u64, Arc<Batch>)>,
    /// Whether the store has refused the last batch. While a disk is full, the same batch is tried
    /// again each second.
    is_refused: bool,
    /// Whether a backup is still filling the node, so that it must not dial members.
    is_restoring: bool,
    marker: FolderMarker,
    folder: PathBuf,
    kept_port: Option<KeptPort>,
    clock: NodeClock,
    dispatcher: Dispatcher,
    /// Whether the node leaves because it was removed.
    dismissed: bool,
    doubted_since: Option<Instant>,
    doubt: Doubt,
    ended: Option<Ended>,
}

/// The parts of a driver.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) node: Node,
    pub(crate) member: Member,
    pub(crate) invites: Invites,
    pub(crate) running: SharedRunning,
    pub(crate) net: Net,
    pub(crate) committer: Committer,
    /// The store from which the core reads.
    pub(crate) store: Arc<TimedStore>,
    pub(crate) dir: DataDir,
    pub(crate) kept_port: Option<KeptPort>,
    pub(crate) clock: NodeClock,
}

/// The number of events and commands that the core receives before its outputs are drained. A
/// higher value makes larger batches. With a lower value, the disk receives the changes of the
/// first writers while the core still works on the others, so neither waits for the other.
const BURST: usize = 64;
/// The id of the batch that ends a run. It is greater than all ids that the core issues.
const LAST_BATCH: u64 = u64::MAX - 1;
/// A node is a duplicate if it has been refused as one for this long and has no connection.
const DOUBT_MAX: Duration = Duration::from_secs(8);

impl Driver {
    pub(crate) fn new(parts: Parts) -> Self {
        let Parts {
            node,
            member,
            invites,
            running,
            net,
            committer,
            store,
            dir,
            kept_port,
            clock,
        } = parts;
        let dispatcher = Dispatcher::new(&running);
        Self {
            node,
            doubt: Doubt::new(sponsors(&member.credential)),
            member,
            admit: Admit::new(invites, running.id, net.clone()),
            running,
            net,
            links: LinkMeasurements::default(),
            committer,
            read_ahead: ReadAhead::new(store),
            held: Vec::new(),
            to_store: VecDeque::new(),
            is_refused: false,
            is_restoring: is_restoring(dir.folder()),
            folder: dir.folder().to_path_buf(),
            marker: FolderMarker::new(dir, Instant::now()),
            kept_port,
            clock,
            dispatcher,
            dismissed: false,
            doubted_since: None,
            ended: None,
        }
    }

    /// Drives the node until it is stopped, then closes everything in order.
    pub(crate) async fn run(
        mut self,
        mut commands: mpsc::Receiver<Command>,
        mut events: NetEvents,
        mut outcomes: mpsc::Receiver<Outcome>,
        report: watch::Sender<Option<Ended>>,
    ) {
        let stop = self.running.stop.clone();
        // Both futures are used in every turn, and registering them anew would take locks.
        let mut stopped = pin!(stop.cancelled());
        let mut timer = pin!(tokio::time::sleep_until(self.wake_at().into()));
        self.advertise();
        while self.ended.is_none() {
            self.act().await;
            timer.as_mut().reset(self.wake_at().into());
            tokio::select! {
                biased;
                () = &mut stopped => self.ended = Some(Ended::Stopped),
                outcome = outcomes.recv() => match outcome {
                    Some(outcome) => self.handle_outcome(outcome),
                    None => self.ended = Some(Ended::Store("the storage thread has ended".into())),
                },
                event = events.recv() => match event {
                    Some(event) => self.take(DriverInput::Event(event)),
                    None => self.ended = Some(Ended::Stopped),
                },
                command = commands.recv() => match command {
                    Some(command) => self.take(DriverInput::Command(command)),
                    None => self.ended = Some(Ended::Stopped),
                },
                () = &mut timer => self.handle_timeout(),
            }
            // Events that are ready by this time go into the same batch.
            for _ in 0..BURST {
                let mut idle = true;
                if let Ok(outcome) = outcomes.try_recv() {
                    self.handle_outcome(outcome);
                    idle = false;
                }
                if let Some(event) = events.try_recv() {
                    self.take(DriverInput::Event(event));
                    idle = false;
                }
                if let Ok(command) = commands.try_recv() {
                    self.take(DriverInput::Command(command));
                    idle = false;
                }
                if idle {
                    break;
                }
            }
            if !self.held.is_empty() {
                self.release_held().await;
            }
        }
        Box::pin(self.close(commands, events, outcomes, &report)).await;
    }

    /// Passes an input to the core, or holds it until the end of the burst if the disk is slow.
    fn take(&mut self, input: DriverInput) {
        match self.read_ahead.pays() || !self.held.is_empty() {
            true => self.held.push(input),
            false => self.handle(input),
        }
    }

    /// Reads the objects of the held inputs in parallel, and passes the inputs to the core.
    async fn release_held(&mut self) {
        let replication = self.node.replication();
        let keys = self.held.iter().flat_map(DriverInput::keys);
        let records = keys.filter_map(|key| replication.record_to_read(&key));
        self.read_ahead.read(records.collect()).await;
        for input in std::mem::take(&mut self.held) {
            self.handle(input);
        }
    }

    fn handle(&mut self, input: DriverInput) {
        match input {
            DriverInput::Event(event) => self.handle_event(event),
            DriverInput::Command(command) => self.handle_command(command),
        }
    }

    async fn close(
        mut self,
        commands: mpsc::Receiver<Command>,
        events: NetEvents,
        mut outcomes: mpsc::Receiver<Outcome>,
        report: &watch::Sender<Option<Ended>>,
    ) {
        self.node.handle_stop(self.now());
        self.act().await;
        drop((commands, events));
        self.net.shutdown().await;
        // These are batches for which the store had no room yet, and those that the core held back
        // meanwhile.
        while !(self.to_store.is_empty() && self.node.replication().is_stored())
            && let Some(outcome) = outcomes.recv().await
        {
            self.handle_outcome(outcome);
            self.drain();
            self.submit();
        }
        let dir = self.marker.end().await;
        let last = self
            .committer
            .submit(LAST_BATCH, dir.lock().next_generation());
        let committer = self.committer;
        let closing = spawn_blocking(move || committer.close());
        // The storage thread reports each batch that it still stores. If its reports were not
        // received, it would wait for ever.
        let mut ended = None;
        while let Some(outcome) = outcomes.recv().await {
            ended = Some(outcome);
        }
        match closing.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the store did not close cleanly"),
            Err(error) => tracing::warn!(%error, "closing the store was interrupted"),
        }
        // With this marker the node recognizes an earlier state of this run that is restored into
        // the folder.
        if last.is_ok()
            && ended == Some(Outcome::Stored { id: LAST_BATCH })
            && let Err(error) = dir.lock().confirm()
        {
            tracing::warn!(%error, "writing the marker of the data folder failed");
        }
        drop(self.node);
        drop(dir);
        report.send_replace(self.ended.or(Some(Ended::Stopped)));
    }

    fn now(&self) -> Time {
        self.clock.now()
    }

    fn wake_at(&self) -> Instant {
        let due = self.dispatcher.poll_timeout(&self.node);
        self.clock.instant_of(due.unwrap_or(Time(u64::MAX)))
    }

    fn handle_timeout(&mut self) {
        self.links.report(&self.net, &self.clock, &mut self.node);
        let clock = self.clock.read();
        let (folder, id) = (&self.folder, self.running.id);
        let out = match self.dismissed {
            true => Out::Removed,
            false => Out::Left,
        };
        self.dispatcher
            .handle_timeout(&mut self.node, clock, |node| {
                // A node without other members does not record that it has left, because no member
                // could admit it again. An ephemeral member leaves at each stop, and may start again.
                if node.others() > 0 && (out == Out::Removed || !node.is_ephemeral()) {
                    mark_out(folder, id, out);
                }
            });
        if self.dismissed && self.dispatcher.has_left() {
            self.ended = Some(Ended::Removed);
        }
    }

    /// Carries out the outputs of the core. Messages are sent before the disk of this node starts
    /// to write: a leader waits for the disks of a majority, and those of the other voters are
    /// further away.
    async fn act(&mut self) {
        self.links.report(&self.net, &self.clock, &mut self.node);
        if let Some(anchors) = self.node.take_anchors() {
            self.net.set_anchors(anchors);
        }
        let sent = self.drain();
        self.dispatcher.tell_followers(&self.node);
        if sent && !self.to_store.is_empty() {
            tokio::task::yield_now().await;
        }
        self.submit();
    }

    /// Carries out the outputs of the core, and queues its batches for the store. Returns whether a
    /// message was sent.
    fn drain(&mut self) -> bool {
        let mut sent = false;
        while let Some(output) = self.node.poll_output() {
            let Some(output) = self.dispatcher.answer(output) else {
                continue;
            };
            match output {
                Output::Send {
                    to,
                    class,
                    mut frame,
                } => {
                    if class != Class::Gossip {
                        self.dispatcher.spans.sends(to, &mut frame);
                    }
                    let frame = Bytes::from(frame);
                    // A frame that cannot be sent is lost, and the cores repeat it.
                    if let Err(error) = self.net.send(to, class, frame.clone()) {
                        tracing::trace!(peer = %to, %error, "a frame was not sent");
                        if error == SendFrame::Full {
                            let now = self.now();
                            self.node.handle_unsent(now, to, class, &frame);
                        }
                    }
                    sent = true;
                }
                Output::Store { id, batch } => {
                    self.to_store.push_back((id, batch));
                    self.marker.written(Instant::now(), &mut self.node);
                }
                Output::Replication(Replicated::Kept { id }) => {
                    self.admit.kept(id, &self.member);
                    self.marker.kept(id);
                }
                Output::Replication(Replicated::Refused { peer, by, reason }) => {
                    note_refusal(peer, by, reason);
                }
                Output::Replication(Replicated::LifetimeEnded { dot }) => {
                    self.running.ended_lifetimes.note(dot)
                }
                Output::Replication(Replicated::RolledBack { writer }) => {
                    self.running.note_rollback(writer)
                }
                Output::Want { .. } if self.is_restoring => {}
                Output::Want { peer, addresses } => {
                    let places = addresses.iter().filter_map(|address| address.parse().ok());
                    self.net.set_places(peer, places.collect());
                    self.net.want(peer);
                }
                Output::Unwant { peer } => self.net.unwant(peer),
                Output::Barred(peers) => self.net.set_barred(peers),
                Output::Unadmitted(peers) => self.net.set_unadmitted(peers),
                Output::Spare(spared) => self.net.spare(spared),
                Output::Member(event) => self.note_member(event),
                Output::Replication(_)
                | Output::Claim { .. }
                | Output::Strong { .. }
                | Output::SessionLost(_) => {
                    unreachable!("the dispatcher takes answers")
                }
                _ => unreachable!("the layers have the same version"),
            }
        }
        if let Some(contents) = &self.running.contents {
            contents.note_own_meta(self.node.meta());
        }
        sent
    }

    /// Passes the batches to the store in their order. A batch for which the store has no room
    /// waits for the next outcome. Each core limits its batches in progress, so changes accumulate
    /// in the cores behind a slow disk, and the cores apply backpressure to writers.
    fn submit(&mut self) {
        while let Some((id, batch)) = self.to_store.pop_front() {
            // Ordinary changes were admitted while there was room. The strong group writes without
            // such a check.
            let is_strong = |change: &Change| {
                let (Change::Put { space, .. } | Change::Delete { space, .. }) = change;
                *space == Space::Strong
            };
            let submitted = match batch.changes.iter().any(is_strong) {
                true => self.committer.submit_strong(id, batch),
                false => self.committer.submit_admitted(id, batch),
            };
            match submitted {
                Ok(()) => {}
                Err(SubmitBatch::Busy { batch }) => {
                    self.to_store.push_front((id, batch));
                    break;
                }
                Err(error) => {
                    self.ended = Some(Ended::Store(error.to_string()));
                    break;
                }
            }
        }
    }

    fn status(&self) -> Status {
        let mut status = self.node.status(self.now());
        let load = self.committer.load();
        let is_full = self.node.store_failure() == Some(&StoreFailure::Full);
        let bytes_needed = is_full.then(|| self.committer.bytes_least());
        status.store = StoreStatus {
            memory_bytes: load.memory_bytes,
            journal_bytes: load.journal_bytes,
            flush_age_ms: u64::try_from(load.flush_age.as_millis()).unwrap_or(u64::MAX),
            bytes_needed,
        };
        if let Some(contents) = &self.running.contents {
            status.files = contents.figures().status();
        }
        add_links(&self.net, &mut status);
        if let (Some(failure), Some(bytes)) = (&mut status.store_failure, bytes_needed) {
            let megabytes = bytes.div_ceil(1_000_000);
            failure.push_str(&format!(" ({megabytes} MB must be free)"));
        }
        status
    }

    fn handle_outcome(&mut self, outcome: Outcome) {
        let now = self.now();
        match outcome {
            Outcome::Stored { id } => {
                if std::mem::take(&mut self.is_refused) {
                    tracing::info!("the store accepts batches again");
                }
                self.node.handle_stored(now, id);
            }
            Outcome::StoreFailed { id, reason } => {
                match std::mem::replace(&mut self.is_refused, true) {
                    false => tracing::error!(%reason, "the store did not accept a batch"),
                    true => tracing::debug!(%reason, "the store did not accept a batch"),
                }
                if !matches!(reason, store::StoreFailure::Skipped { .. }) {
                    // The cores submit the subsequent batches again.
                    self.to_store.clear();
                }
                match reason {
                    // The failure of the preceding batch has been handled already.
                    store::StoreFailure::Skipped { .. } => {}
                    store::StoreFailure::Full { .. } | store::StoreFailure::NotRecovered { .. } => {
                        self.node.handle_store_failed(now, id, StoreFailure::Full);
                        self.committer.resume_after(id);
                    }
                    store::StoreFailure::ReadOnly { reason } => {
                        let failure = StoreFailure::Broken { reason };
                        self.node.handle_store_failed(now, id, failure);
                    }
                    _ => unreachable!("the layers have the same version"),
                }
            }
        }
    }

    fn handle_event(&mut self, event: NetEvent) {
        let now = self.now();
        match event {
            NetEvent::Listening(_) | NetEvent::ListeningEnded(_) => self.advertise(),
            NetEvent::Up {
                peer,
                addr,
                instance,
                lineage,
                may_admit,
                ..
            } => {
                let clock = self.clock.read();
                let standing = match self.node.look_at_lineage(clock, peer, lineage.iter()) {
                    Standing::Good if !may_admit => self.node.look_at_grants(clock.now, peer),
                    standing @ (Standing::Good | Standing::Void) => standing,
                };
                self.connected(peer, addr, instance, standing);
            }
            NetEvent::Down { peer, reason } => {
                tracing::debug!(%peer, ?reason, "disconnected");
                if reason == DownReason::Idle {
                    self.node.handle_idle(now, peer);
                } else if reason != DownReason::Replaced {
                    self.node.handle_disconnected(now, peer);
                }
            }
            NetEvent::Frame { peer, class, bytes } => self.handle_frame(peer, class, &bytes),
            NetEvent::JoinRequest {
                ticket,
                secret,
                subject,
                name,
                answer,
            } => {
                let visitor = Visitor {
                    ticket,
                    secret,
                    subject,
                    name,
                    answer,
                };
                let clock = self.clock.read();
                self.admit
                    .visit(&mut self.node, clock, &self.member, visitor);
            }
            NetEvent::Invites { peer, records } => self.admit.learn(&mut self.node, peer, records),
            NetEvent::RefusedPeer {
                peer,
                addr,
                reason: RefuseReason::Removed,
            } => {
                tracing::warn!(%peer, %addr, "a removed node tried to connect, and was refused: it can join again with a new ticket");
                self.node.handle_knock(now, peer);
            }
            NetEvent::Found { peer } => self.node.handle_found(now, peer),
            NetEvent::RefusedPeer { peer, addr, reason } => {
                tracing::warn!(%peer, %addr, ?reason, "a connection was refused: {reason}");
            }
            NetEvent::RefusedByPeer { peer, addr, reason } => self.refused(peer, addr, reason),
            NetEvent::DialFailed { peer, reason } => {
                tracing::trace!(%peer, ?reason, "a member was not reached");
            }
            _ => unreachable!("the layers have the same version"),
        }
    }

    /// Handles the first connection to a member, or one that replaces another.
    fn connected(&mut self, peer: NodeId, addr: SocketAddr, instance: u64, standing: Standing) {
        tracing::debug!(%peer, %addr, "connected");
        let now = self.now();
        if standing == Standing::Void {
            tracing::warn!(%peer, %addr, "a node was refused: its limits have not arrived here yet, its issuer had been limited or removed before, or it is no longer a member. If this lasts, it needs a new ticket");
            return self.node.handle_disconnected(now, peer);
        }
        self.net.trust(peer);
        self.doubted_since = None;
        self.doubt.clear();
        self.node
            .handle_connected(now, peer, self.net.terms(peer), instance);
    }

    fn handle_frame(&mut self, peer: NodeId, class: Class, bytes: &Bytes) {
        if class != Class::Gossip {
            self.dispatcher.spans.receives(peer, bytes);
        }
        let clock = self.clock.read();
        if let Err(error) = self.node.handle_frame(clock, peer, class, bytes) {
            tracing::debug!(%peer, %error, "a frame was refused");
        }
    }

    /// Advertises the addresses on which this node listens, unless its settings name others.
    fn advertise(&mut self) {
        let listening = self.net.listening();
        if let Some(port) = &mut self.kept_port {
            port.keep(&listening);
        }
        if self.member.settings.told().next().is_some() {
            return;
        }
        let mut meta = self.node.meta().clone();
        // There is not always room for all addresses. Those that members can reach from everywhere
        // come first.
        let opened = self.net.opened().into_iter();
        let places = opened.chain(worth_telling(listening));
        meta.set_places(places.map(|address| address.to_string()));
        let now = self.now();
        if let Err(error) = self.node.set_meta(now, meta) {
            tracing::warn!(%error, "this node cannot announce its addresses to other members");
        }
    }

    fn refused(&mut self, peer: NodeId, addr: SocketAddr, reason: RefuseReason) {
        match reason == RefuseReason::Removed {
            true => {
                tracing::warn!(%peer, %addr, "a member refused this node as removed: to return, join with a new ticket, after `meshwork leave` if the node keeps running")
            }
            false => tracing::warn!(%peer, %addr, ?reason, "a member refused this node: {reason}"),
        }
        if reason == RefuseReason::DuplicateIdentity {
            let since = *self.doubted_since.get_or_insert_with(Instant::now);
            if since.elapsed() > DOUBT_MAX && self.net.connected().is_empty() {
                self.ended = Some(Ended::Impostor);
            }
        }
        // After a failover, a handoff would only keep the old site and its strong group running.
        let at_once = self.dispatcher.leaving.is_none() && self.node.is_standby(peer);
        if reason == RefuseReason::Removed
            && (at_once || self.doubt.is_removed(peer, self.node.others()))
        {
            if at_once || self.net.connected().is_empty() {
                mark_out(&self.folder, self.running.id, Out::Removed);
                self.ended = Some(Ended::Removed);
            } else {
                self.go(peer);
            }
        }
    }

    /// Starts to leave, because this node was removed and still reaches other members. It hands
    /// over its data to them first.
    fn go(&mut self, by: NodeId) {
        if self.dispatcher.leaving.is_none() {
            tracing::warn!(%by, "this node was removed from the mesh: it hands over its data, and leaves");
            // No caller waits for the departure. The driver itself checks whether it is complete.
            let (answer, _) = oneshot::channel();
            let now = self.now();
            self.dispatcher.leaving = Some(Leaving::begin(
                &mut self.node,
                now,
                HAND_OVER_TIMEOUT,
                answer,
            ));
            self.dismissed = true;
        }
    }

    fn note_member(&mut self, event: Event) {
        if let Some(contents) = &self.running.contents {
            contents.note_member();
        }
        if let Event::Impostor { instance } = event {
            tracing::error!(instance, "another process runs with this node's identity");
            self.ended = Some(Ended::Impostor);
        } else if let Event::Dismissed { by } = event {
            self.go(by);
        } else {
            tracing::info!("{}", self.node.describe(event));
        }
    }

    /// Looks for a member at an address, at once and after each restart.
    fn look_at(&self, address: Address) -> oneshot::Receiver<Result<NodeId, FailContact>> {
        // This blocks only for a few bytes, and only when an operator runs a command.
        if let Err(error) = contacts::remember(&self.folder, &address) {
            tracing::warn!(%error, "the address could not be saved: after a restart this node does not try it");
        }
        self.net.look_at(address)
    }

    /// Stops looking at an address. Returns whether the address was known.
    fn look_no_more_at(&self, address: &Address) -> bool {
        self.net.look_no_more_at(address);
        let forgotten = contacts::forget(&self.folder, address);
        if let Err(error) = &forgotten {
            tracing::warn!(%error, "the address could not be deleted: after a restart this node tries it again");
        }
        forgotten.unwrap_or(true)
    }

    fn handle_command(&mut self, command: Command) {
        let clock = self.clock.read();
        match self.dispatcher.dispatch(&mut self.node, clock, command) {
            Some(DriverCommand::Status { answer }) => reply(answer, self.status()),
            Some(DriverCommand::Invite { wanted, answer }) => {
                self.admit
                    .invite(&mut self.node, &self.member, wanted, answer);
            }
            Some(DriverCommand::Admit(command)) => {
                self.admit
                    .handle(&mut self.node, clock, &self.member, command)
            }
            Some(DriverCommand::Connect { address, answer }) => {
                reply(answer, self.look_at(address));
            }
            Some(DriverCommand::Disconnect { address, answer }) => {
                reply(answer, self.look_no_more_at(&address));
            }
            None => {}
        }
    }
}

/// Records that this node is no longer in its mesh, so that it does not return when it is started
/// again.
pub(crate) fn mark_out(folder: &Path, id: NodeId, out: Out) {
    if let Err(error) = standing::mark(folder, id, out) {
        tracing::error!(%error, "this node is no longer a member of the mesh, but cannot save this: do not start it again in this folder without a new ticket");
    }
}

fn note_refusal(peer: NodeId, by: Refuser, reason: Refusal) {
    match (by, reason) {
        (Refuser::Us, Refusal::ClockAhead) => tracing::warn!(
            %peer,
            "the timestamps of a member are ahead of this node's clock: one of the two clocks is wrong. No data is lost"
        ),
        (Refuser::Us, _) => tracing::warn!(%peer, %reason, "data of a member was refused"),
        (Refuser::Peer, Refusal::ClockAhead) => tracing::warn!(
            %peer,
            "a member reports that this node's clock is ahead: one of the two clocks is wrong. If most members report this, `meshwork status` shows a warning"
        ),
        (Refuser::Peer, _) => tracing::warn!(%peer, %reason, "a member refused data of this node"),
    }
}
