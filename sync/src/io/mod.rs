//! The inputs and outputs of the engine: time, the disk, connected peers, timers and answers.
//!
//! The engine is a state machine without any I/O of its own. All other parts use [`Io`] to read the
//! time and the store, to write batches, to send messages and to answer requests. The effects of a
//! call are collected here, and the driver takes them with `Replication::poll_output`.
//!
//! 1. A part adds changes to the open batch of the [`journal`].
//! 2. It queues an output. If the output promises durability, or contains a dot that a crash could
//!    undo, the journal holds it back until the batch is durable.
//! 3. Between two calls, the driver carries out the outputs and reports which batches are durable.
//!
//! **Invariant:** nothing leaves this node that a crash could make untrue. There are two
//! exceptions. At its deadline, a request is answered without the disk, and the answer says so. A
//! put may be pushed to replicas early if its dots are reserved, so that they are not drawn again.
//!
//! The parts call each other in one direction only. Work for a part above becomes a [task](tasks).

pub(crate) mod answers;
pub(crate) mod carriers;
pub(crate) mod clocks;
pub(crate) mod contact;
pub(crate) mod free_room;
pub(crate) mod gate;
pub(crate) mod journal;
pub(crate) mod pace;
pub(crate) mod peers;
pub(crate) mod refused_keys;
pub(crate) mod tasks;
pub(crate) mod timers;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use meshwork_crdt::{CausalContext, Hlc, HybridClock, Limits, Object};
use meshwork_membership::{NodeId, Time};

use crate::config::Config;
use crate::counts::Counts;
use crate::identity::Identity;
use crate::io::clocks::WallClocks;
use crate::io::journal::Journal;
use crate::io::peers::Peers;
use crate::io::tasks::Task;
use crate::io::timers::Timer;
use crate::message::{Message, RejectMessage, Step};
use crate::output::Output;
use crate::quota::ledger::Ledger;
use crate::store::{Space, Store};
use crate::version_limits::VersionLimits;

/// The connections of the engine to its environment.
pub(crate) struct Io {
    pub(crate) config: Config,
    pub(crate) me: NodeId,
    pub(crate) now: Time,
    /// The time on the wall clock when the driver last reported it, in milliseconds since 1970.
    wall_ms: u64,
    store: Arc<dyn Store + Send + Sync>,
    pub(crate) journal: Journal,
    pub(crate) peers: Peers,
    limits: Limits,
    clock: HybridClock,
    clocks: WallClocks,
    timers: BTreeSet<(Time, Timer)>,
    /// When the answers that wait for the disk are checked next.
    answers_due: Option<Time>,
    outputs: VecDeque<Output>,
    pub(crate) counts: Counts,
    pub(crate) ledger: Ledger,
    tasks: VecDeque<Task>,
    last_id: u64,
    /// False while this node hands off its data to leave the mesh.
    pub(crate) takes_writes: bool,
    /// The time until which the copies on this node may lack changes that it refused because of a
    /// full disk.
    lags_until: Option<Time>,
}

impl Io {
    pub(crate) fn new(
        identity: &Identity,
        config: Config,
        store: Arc<dyn Store + Send + Sync>,
        now: Time,
    ) -> Self {
        let drift_ms = u64::try_from(config.drift_max.as_millis()).unwrap_or(u64::MAX);
        Self {
            me: identity.node,
            now,
            wall_ms: 0,
            journal: Journal::new(),
            peers: Peers::default(),
            limits: VersionLimits::decoder(config.object_bytes_max),
            clock: HybridClock::new(Hlc::default(), drift_ms),
            clocks: WallClocks::default(),
            timers: BTreeSet::new(),
            answers_due: None,
            outputs: VecDeque::new(),
            counts: Counts::default(),
            ledger: Ledger::default(),
            tasks: VecDeque::new(),
            last_id: 0,
            takes_writes: true,
            lags_until: None,
            config,
            store,
        }
    }

    pub(crate) fn send_step(&mut self, peer: NodeId, session: u64, step: Step) {
        self.send(peer, Message::Reconcile { session, step });
    }

    /// Decodes an object from a peer, within the limits of this node.
    pub(crate) fn decode_object(&self, bytes: &[u8]) -> Option<Object> {
        Object::decode(bytes, &self.limits).ok()
    }

    /// Decodes a context from a peer, within the limits of this node.
    pub(crate) fn decode_context(&self, bytes: &[u8]) -> Result<CausalContext, RejectMessage> {
        let context = CausalContext::decode(bytes, &self.limits).ok();
        context.ok_or(RejectMessage::OverLimit { what: "context" })
    }

    /// The limits within which all members can decode a version.
    pub(crate) const fn version_limits(&self) -> VersionLimits {
        VersionLimits::of(self.peers.common)
    }

    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Whether [`Replication::next_id`] has ever returned this id.
    pub(crate) fn was_drawn(&self, id: u64) -> bool {
        id >= 1 && id <= self.last_id
    }

    /// The store with everything that the driver has applied so far.
    pub(crate) fn store(&self) -> &(dyn Store + Send + Sync) {
        &*self.store
    }

    /// The store, and the journal with the changes on their way to it.
    pub(crate) fn disk(&mut self) -> (&dyn Store, &mut Journal) {
        (&*self.store, &mut self.journal)
    }

    /// Leaves work to a part that this one does not import.
    pub(crate) fn add_task(&mut self, task: Task) {
        self.tasks.push_back(task);
    }

    pub(crate) fn next_task(&mut self) -> Option<Task> {
        self.tasks.pop_front()
    }

    /// Hands an output to the driver, which does not depend on the disk.
    pub(crate) fn output(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    pub(crate) fn put_back(&mut self, output: Output) {
        self.outputs.push_front(output);
    }

    /// The next output that may leave this node.
    pub(crate) fn next_output(&mut self) -> Option<Output> {
        loop {
            let next = self.outputs.pop_front();
            let next = next.or_else(|| self.journal.release())?;
            // While a message waited for the disk, its receiver may have restarted with an older
            // release, which would refuse the whole frame.
            let is_unreadable = |to, message| !self.peers.can_read(to, message);
            if !matches!(&next, Output::Send { to, message } if is_unreadable(*to, message)) {
                if let Output::Send {
                    to,
                    message: Message::Get { .. } | Message::Push { .. } | Message::List(_),
                } = &next
                    && let Some(link) = self.peers.links.get_mut(to)
                {
                    link.awaited_since.get_or_insert(self.now);
                }
                return Some(next);
            }
        }
    }

    /// Sends a message once all changes so far are durable, so that a crash cannot make it untrue.
    pub(crate) fn send_durable(&mut self, to: NodeId, message: Message) {
        self.journal.hold(Output::Send { to, message });
    }

    /// Sends a message once `batch` is durable.
    pub(crate) fn send_after(&mut self, batch: u64, to: NodeId, message: Message) {
        self.journal.hold_until(batch, Output::Send { to, message });
    }

    /// Writes one of the engine's own records with the open batch. Returns the number of this batch.
    pub(crate) fn put_meta(&mut self, key: impl Into<Vec<u8>>, value: Vec<u8>) -> u64 {
        self.journal.put(Space::Meta, key.into(), value)
    }

    pub(crate) fn delete_meta(&mut self, key: Vec<u8>) -> u64 {
        self.journal.delete(Space::Meta, key)
    }

    pub(crate) fn put_record(&mut self, space: Space, key: Vec<u8>, value: Option<Vec<u8>>) {
        match value {
            Some(value) => self.journal.put(space, key, value),
            None => self.journal.delete(space, key),
        };
    }

    pub(crate) fn keep(&mut self, id: u64, space: Space, key: Vec<u8>, value: Vec<u8>) {
        self.journal.put(space, key, value);
        self.journal.hold(Output::Kept { id });
    }

    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        self.outputs.push_back(Output::Send { to, message });
    }

    pub(crate) fn is_stored(&self) -> bool {
        self.journal.failure().is_some() || self.journal.is_durable(self.journal.latest())
    }
}

#[cfg(test)]
mod tests {
    use crate::message::Message;
    use crate::tests::{TestNode, id};
    use crate::{Output, Terms};

    #[test]
    fn a_peer_that_returns_with_an_older_release_gets_no_message_that_it_cannot_read() {
        for (terms, arrives) in [(Terms::NEWEST, true), (Terms::of_version(Terms::V5), false)] {
            let mut here = TestNode::new(1, 1..=3);
            here.connect(2);
            let io = &mut here.node.io;
            io.put_meta(*b"held", Vec::new());
            io.send_durable(id(2), Message::AskTestimony);
            io.peers.connect(id(2), terms, io.now);
            assert_eq!(here.sent_to(2) == [Message::AskTestimony], arrives);
            here.node.io.output(Output::Kept { id: 1 });
            assert_eq!(here.outputs().len(), 1);
        }
    }
}
