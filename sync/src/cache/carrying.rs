//! The delivery of [carried](super::carried) changes to the replicas that lack them.

use core::time::Duration;

use meshwork_crdt::{CausalContext, Dot, Hlc, Merges, Object, Op, ReplicaId, Stamp};
use meshwork_membership::NodeId;

use crate::cache::Cache;
use crate::cache::carried::Parcel;
use crate::cache::last_copies::may_send;
use crate::io::Io;
use crate::io::timers::Timer;
use crate::key::{Key, Prefix};
use crate::local_node::LocalNode;
use crate::message::Item;
use crate::planted::NeighbourBug;

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Maximum number of keys that a check compares with the replicas.
const CHECKED_MAX: usize = 4_096;

impl Cache {
    pub(crate) fn carries(&self, key: &Key) -> bool {
        self.carried.keys.contains_key(key)
    }

    pub(crate) fn carried_keys(&self) -> impl Iterator<Item = &Key> {
        self.carried.keys.keys()
    }

    /// The carried keys under a prefix for which this node cannot rely on their giver.
    pub(crate) fn owed_keys(
        &self,
        prefix: Option<&Prefix>,
        node: &LocalNode,
    ) -> impl Iterator<Item = &Key> {
        let keys = self.carried_keys();
        keys.filter(move |key| prefix.is_none_or(|it| it.covers(key)) && self.owes(key, node))
    }

    pub(crate) fn owes(&self, key: &Key, node: &LocalNode) -> bool {
        let is_left = |it: &Parcel| !it.has_giver(&node.io) || !node.reaches_any(&key.position());
        self.carried.keys.get(key).is_some_and(is_left) && may_send(key, node)
    }

    /// Stops relying on the givers of the present changes. Later changes are left to their givers.
    pub(crate) fn adopt_carried(&mut self, prefix: Option<&Prefix>) {
        for (key, parcel) in &mut self.carried.keys {
            parcel
                .giver
                .take_if(|_| prefix.is_none_or(|it| it.covers(key)));
        }
    }

    /// Marks a key with the open batch.
    pub(crate) fn carry(&mut self, key: &Key, giver: Option<NodeId>, io: &mut Io) {
        self.carried.begin(key, giver, io);
        self.check_carried_soon(io);
    }

    pub(crate) fn check_carried_soon(&mut self, io: &mut Io) {
        if !self.carried.keys.is_empty() && !core::mem::replace(&mut self.carried.is_timed, true) {
            io.set_timer_in(CHECK_EVERY, Timer::Carried);
        }
    }

    /// Asks the replicas for their versions of the keys that are due.
    pub(crate) fn check_carried(&mut self, node: &mut LocalNode) {
        self.carried.is_timed = false;
        let reached = node.reached_partitions(|_| true);
        let mut reachable = self
            .carried
            .keys
            .iter()
            .filter(|it| reached.contains(it.0.position().partition()))
            .peekable();
        if reached.is_empty() || reachable.peek().is_none() {
            return;
        }
        let is_whole = |key: &Key| node.holdings.is_whole(key.position().partition());
        let due =
            reachable.filter(|(key, it)| is_whole(key) || self.carried.is_due(key, **it, node));
        for key in Vec::from_iter(due.take(CHECKED_MAX).map(|it| it.0.clone())) {
            if node.holdings.is_whole(key.position().partition()) {
                self.deliver_whole(&key, node);
            } else {
                self.check_kept(key, node);
            }
        }
        self.check_carried_soon(&mut node.io);
    }

    /// Handles a replica's report of a carried key. Returns whether it has this node's version.
    pub(super) fn confirm_carried(
        &mut self,
        key: &Key,
        digest: &[u8; 32],
        node: &mut LocalNode,
    ) -> bool {
        self.carried.reported_at = node.io.now;
        let is_same = self.copy_digest(key, node).as_ref() == Some(digest);
        if is_same {
            self.carried.end(key, &mut node.io);
        }
        is_same
    }

    /// Compares a carried key with the writes that a complete replica has seen.
    pub(crate) fn settle_carried(
        &mut self,
        key: &Key,
        known: &CausalContext,
        node: &mut LocalNode,
    ) {
        if known.has_writes_of(&self.version_here(key, node)) {
            self.carried.end(key, &mut node.io);
        } else if self
            .carried
            .keys
            .get(key)
            .is_some_and(|it| self.carried.is_due(key, *it, node))
            && !node.io.journal.is_full()
        {
            self.deliver_carried(key, known, node);
        }
    }

    /// Moves carried keys to the outbox, because their mirror or this node is about to end.
    pub(crate) fn unload(&mut self, node: &mut LocalNode) {
        let ends = |key: &&Key| !node.io.takes_writes || !self.keeps(key);
        for key in Vec::from_iter(self.carried_keys().filter(ends).cloned()) {
            self.deliver_whole(&key, node);
        }
    }

    /// Queues the state of a key for its replicas, which ends its carrying.
    fn deliver_whole(&mut self, key: &Key, node: &mut LocalNode) {
        self.deliver_carried(key, &CausalContext::new(), node);
    }

    /// Queues the writes of a key that are not `known`, which ends its carrying.
    pub(crate) fn deliver_carried(
        &mut self,
        key: &Key,
        known: &CausalContext,
        node: &mut LocalNode,
    ) {
        let position = key.position();
        if may_send(key, node) {
            if self.wake_copy(&position, node).is_err() {
                return;
            }
            let entry = node.storage.entry(&position, &node.io);
            let delta = entry.and_then(|it| it.object.delta_since(known));
            node.storage.index.touch(position.partition(), node.io.now);
            let parts = delta.map(|it| it.split(node.io.config.value_bytes_max));
            for part in parts.unwrap_or_default() {
                let object = doubled(&part, &node.io).unwrap_or(part).encode();
                node.queue_for_replicas(Item {
                    key: key.clone(),
                    object,
                });
            }
        }
        self.carried.end(key, &mut node.io);
    }
}

/// Planted bug: a carried sum gets a new dot.
fn doubled(delta: &Object, io: &Io) -> Option<Object> {
    let sum = delta
        .as_counter()
        .filter(|_| NeighbourBug::SumDoubled.is_planted())?;
    let dot = Dot::new(
        ReplicaId::from_bytes(*io.me.as_bytes().first_chunk()?),
        io.now.0,
    );
    let stamp = Stamp {
        dot,
        claim_after: None,
        hlc: Hlc::default(),
    };
    let add = Op::Add(sum.value().try_into().ok()?);
    Object::new().apply(&stamp, &add, &Merges::default()).ok()
}
