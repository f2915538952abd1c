//! Turns a [rolled-back](crate::rollback) store into a new writer, while its node keeps serving.
//!
//! The engine leaves all links, and moves the writes behind the fork partition by partition. It
//! merges nothing from peers until then, so an interrupted walk continues after a restart.

use core::time::Duration;
use std::collections::BTreeMap;

use meshwork_crdt::{CausalContext, Dot, ReplicaId};
use meshwork_dht::{Partition, Position};
use meshwork_membership::{NodeId, Time};

use crate::identity::Origin;
use crate::io::tasks::Task;
use crate::io::timers::Timer;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::message::{Message, RejectMessage};
use crate::output::Output;
use crate::replication::Replication;
use crate::rollback::timeline::{Milestone, Timeline};
use crate::rollback::{Rollback, RollbackRecord};
use crate::store::ReadStore;
use crate::writer_verdict::WriterVerdict;

/// The number of keys and partitions in a step of the walk, and the pauses between the steps.
const AT_ONCE: usize = 512;
const PAUSE: Duration = Duration::from_millis(2);
const PAUSE_STUCK: Duration = Duration::from_secs(1);
const NAMED_MAX: usize = 100;

/// Handles the testimony of an archive. Returns the present position, and the batch that stores it,
/// or `None` while the writes of a copy are being moved.
pub fn hear_archive(
    engine: &mut Replication,
    now: Time,
    testimony: &[u8],
) -> Option<(Vec<u8>, u64)> {
    engine.paused.is_none().then_some(())?;
    let node = &mut engine.node;
    node.io.now = now;
    if let WriterVerdict::Forked(witnessed) = node.witnesses.timeline.as_ref()?.judge(testimony) {
        engine.begin_fork(&witnessed, None);
        return None;
    }
    node.witnesses
        .advance(node.storage.last_dot(), &mut node.io);
    let position = node.witnesses.timeline.as_mut()?.publish(&mut node.io);
    Some((position, node.io.journal.latest()))
}

/// Whether the store has a batch.
#[must_use]
pub fn is_durable(engine: &Replication, batch: u64) -> bool {
    engine.node.io.journal.is_durable(batch)
}

/// Takes a new replica id if a backup has a dot that this store has yet to draw. No write moves,
/// because a dot does not tell where the histories part. Returns the last dot of this store.
pub fn hear_saved_dot(engine: &mut Replication, now: Time, saved: Dot) -> u64 {
    let last_dot = engine.node.storage.last_dot();
    if saved.replica == engine.writer() && saved.counter > last_dot && engine.paused.is_none() {
        engine.node.io.now = now;
        engine.node.witnesses.advance(last_dot, &mut engine.node.io);
        engine.begin_fork(&Milestone::default(), None);
    }
    last_dot
}

impl Replication {
    /// Turns the detection of rollbacks on. `seed` must be new and secret for each run.
    ///
    /// The driver then has to report each connection with [`Replication::await_testimony`].
    pub fn watch_for_rollbacks(&mut self, seed: u64) {
        let store = self.rollback.as_ref().map_or(self.writer(), |it| it.store);
        self.node.witnesses.timeline = Some(Timeline::open(store, seed, &self.node.io));
    }

    /// Holds the messages of a new connection until the peer has returned this store's position.
    ///
    /// Call it right after [`Replication::handle_connected`], and when a resting link has woken.
    pub fn await_testimony(&mut self, now: Time, peer: NodeId) {
        self.node.io.now = now;
        match self.paused.is_some() {
            true => self.node.witnesses.testify(peer, &mut self.node.io),
            false => self.node.witnesses.meet(peer, &mut self.node.io),
        }
    }

    /// Takes back a message that has waited for its link to wake, so that it waits for the testimony.
    pub fn send_again(&mut self, to: NodeId, message: Message) {
        self.node.io.send(to, message);
    }

    /// The replica id in the dots of new writes. It is that of the store until a rollback.
    #[must_use]
    pub const fn writer(&self) -> ReplicaId {
        self.node.storage.replica_id()
    }

    /// The latest rollback of this store.
    #[must_use]
    pub fn rollback(&self) -> Option<&Rollback> {
        self.rollback.as_ref().map(|it| &it.report)
    }

    /// Takes the ambiguous dots out of a version that a client has seen, perhaps before they moved.
    pub(super) fn drop_moved(&self, seen: &mut CausalContext) {
        if let Some(rollback) = self.rollback.as_ref().filter(|it| it.report.moved_keys > 0) {
            seen.subtract(&rollback.fork().moved_dots());
        }
    }

    /// Whether a message has to wait for a testimony, or for the end of the walk.
    pub(super) fn holds(&self, peer: &NodeId, message: &Message) -> bool {
        (self.paused.is_some() || self.node.witnesses.awaits(peer))
            && !matches!(message, Message::Testimony(_) | Message::AskTestimony)
    }

    pub(super) fn receive_testimony(
        &mut self,
        from: NodeId,
        position: &[u8],
    ) -> Result<(), RejectMessage> {
        let witnesses = &mut self.node.witnesses;
        if self.paused.is_some() || !witnesses.awaits(&from) {
            return Ok(());
        }

        let Some(timeline) = &witnesses.timeline else {
            return self.release(from);
        };
        match timeline.judge(position) {
            WriterVerdict::Forked(witnessed) => {
                self.begin_fork(&witnessed, Some(from));
                Ok(())
            }
            // A member cannot wait for a peer that has witnessed it, which may never return.
            WriterVerdict::Continues | WriterVerdict::Retries | WriterVerdict::Unknown(()) => {
                self.release(from)
            }
        }
    }

    fn release(&mut self, peer: NodeId) -> Result<(), RejectMessage> {
        let held = self.node.witnesses.release(&peer);
        if held.is_incomplete {
            // Reports of changes are never repeated, so the watches cannot rely on their cursors.
            self.node.watch.begin_all_anew(&mut self.node.io);
            self.node.io.add_task(Task::SyncSoon(peer));
            self.node.io.add_task(Task::PullFromReplicas);
        }
        for message in held.outgoing.into_iter().rev() {
            self.node.io.put_back(Output::Send { to: peer, message });
        }
        let mut handled = Ok(());
        for message in held.incoming {
            handled = handled.and(self.receive(peer, message));
        }
        handled
    }

    fn begin_fork(&mut self, theirs: &Milestone, witness: Option<NodeId>) {
        let (retired, node) = (self.writer(), &mut self.node);
        let (io, last_dot) = (&mut node.io, node.storage.last_dot());
        let Some(timeline) = &mut node.witnesses.timeline else {
            return;
        };
        let point = timeline.leave(theirs, last_dot, io);
        let [moved, writer] = [(); 2].map(|()| ReplicaId::from_bytes(timeline.draw(io)));
        let rollback = RollbackRecord {
            store: timeline.store(),
            retired,
            moved,
            writer,
            point,
            next: (point.unsure.0 <= last_dot).then_some(0),
            report: Rollback {
                found_ms: io.day_ms(),
                by_peer: witness.is_some(),
                ..Rollback::default()
            },
        };
        rollback.record(io);
        node.witnesses.bases.record(io);
        node.storage.become_writer(writer, io);
        node.delivery.set_writer(writer);
        io.output(Output::RolledBack { writer });
        // Like a restored store, this one may lack writes that it has acknowledged.
        for partition in Partition::all() {
            node.holdings.doubt(partition);
        }
        node.record_complete();
        self.cache.doubt_seen(Origin::Restored, node);
        self.rollback = Some(rollback);
        self.pause_links();
    }

    /// Leaves all links, and begins the walk.
    pub(super) fn pause_links(&mut self) {
        let mut links = BTreeMap::new();
        while let Some((&peer, link)) = self.node.io.peers.links.first_key_value() {
            links.insert(peer, link.terms);
            self.end_link(peer);
        }
        self.paused = Some(links);
        self.node.witnesses.drop_outgoing();
        self.node
            .io
            .set_timer_in(PAUSE, Timer::Fork(self.node.io.journal.latest()));
    }

    /// Takes the next step of the walk, if `batch` has made the last one durable.
    pub(super) fn continue_fork(&mut self, mut batch: u64) {
        let Some(mut rollback) = self.rollback.take() else {
            return;
        };
        let journal = &self.node.io.journal;
        let (is_stuck, is_durable) = (journal.is_stuck(), journal.is_durable(batch));
        let is_over = rollback.next.is_none();
        if is_durable && !is_over && !is_stuck {
            if let Err(error) = self.move_some(&mut rollback) {
                self.node.io.store_broke(error);
            }
            rollback.record(&mut self.node.io);
            batch = self.node.io.journal.latest();
        }
        self.rollback = Some(rollback);
        if is_durable && is_over {
            return self.resume_links();
        }
        self.node.io.set_timer_in(
            if is_stuck { PAUSE_STUCK } else { PAUSE },
            Timer::Fork(batch),
        );
    }

    fn resume_links(&mut self) {
        self.node.witnesses.bases.clear(&mut self.node.io);
        // The cursors of watches may stem from the lost history.
        self.node.watch.begin_all_anew(&mut self.node.io);
        for (peer, terms) in self.paused.take().unwrap_or_default() {
            self.handle_connected(self.node.io.now, peer, terms);
            self.node.io.counts.malformed += u64::from(self.release(peer).is_err());
        }
    }

    fn move_some(&mut self, rollback: &mut RollbackRecord) -> Result<(), ReadStore> {
        let mut examined = 0;
        while let Some(partition) = rollback
            .next
            .and_then(Partition::new)
            .filter(|_| examined < AT_ONCE)
        {
            let positions = self.node.storage.positions_in(partition, &self.node.io)?;
            examined += 1 + positions.len();
            for position in positions {
                if self.node.io.journal.is_full() {
                    return Ok(());
                }
                self.move_writes(position, rollback)?;
            }
            rollback.next = Partition::new(partition.number() + 1).map(Partition::number);
        }
        Ok(())
    }

    fn move_writes(
        &mut self,
        position: Position,
        rollback: &mut RollbackRecord,
    ) -> Result<(), ReadStore> {
        let (node, report) = (&mut self.node, &rollback.report);
        let entry = match node.storage.load(&position, &node.io) {
            Ok(Some(entry)) => entry,
            // A damaged object cannot be sent, and its repair replaces it.
            Ok(None) | Err(ReadStore::Damaged { .. }) => return Ok(()),
            Err(error) => return Err(error),
        };
        let (key, object, (first, last)) = (
            entry.key.clone(),
            entry.object.clone(),
            rollback.point.unsure,
        );
        let bases = node.witnesses.bases.behind(position, rollback.point.after);
        let moved = rollback.fork().apply(&object, &bases);
        let is_unsure =
            first <= last && object.version().overlaps(rollback.retired, &(first..=last));
        if (is_unsure || moved.as_ref().is_some_and(|it| !it.1)) && !report.named.contains(&key) {
            node.doubt_key(key.clone());
            rollback.report.doubtful_keys += 1;
            if rollback.report.named.len() < NAMED_MAX && !node.policies.is_erased(&key) {
                rollback.report.named.push(key.clone());
            }
        }
        if let Some((moved, _)) = moved {
            rollback.report.moved_keys += 1;
            node.storage.remove(&position, &mut node.io)?;
            // The object was just removed, so this merge reads nothing that could fail.
            drop(node.merge(Arrival::new(&key, &moved, DeltaOrigin::Correction)));
            node.delivery
                .send_anew(position, moved.version(), &mut node.io, &node.holdings);
            self.carry_out();
            self.cache
                .found_damaged(position.partition(), &mut self.node);
        }
        Ok(())
    }
}

/// Reports a key that two copies of a leaf have written under the same dots. Returns whether the
/// report is new.
pub fn note_reused_dots(engine: &mut Replication, key: &crate::Key) -> bool {
    !engine.node.differing.contains(key) && engine.node.note_reused_dots(key)
}
