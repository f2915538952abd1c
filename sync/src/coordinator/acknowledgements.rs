//! Answers a write when enough replicas have acknowledged it, or when its time has ended.

use meshwork_crdt::Dot;
use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};

use crate::coordinator::Coordinator;
use crate::coordinator::pending::PendingWrite;
use crate::io::answers::not_stored;
use crate::io::journal::Due;
use crate::io::timers::Timer;
use crate::local_node::LocalNode;
use crate::output::Output;
use crate::request::{KeyChange, Level, RequestId, StoreFailure, WriteError, Written};

/// Number of requests in progress from which writes count as bulk work, and overtake nothing.
const URGENT_MAX: usize = 128;

impl Coordinator {
    pub(super) fn await_replicas(
        &mut self,
        id: RequestId,
        write: &KeyChange,
        dot: Dot,
        seq: Option<u64>,
        node: &mut LocalNode,
    ) {
        let position = write.key.position();
        let replicas = node.holdings.replicas(&position).len();
        let here = usize::from(node.holdings.is_replica(position.partition()));
        let (needed, patience) = match write.level {
            Level::Any => {
                let reaches = node.reaches_any(&position);
                (usize::from(reaches), node.io.config.patience)
            }
            Level::Auto => (node.quorum(&position), node.quorum_patience(&position)),
            Level::Local | Level::One | Level::Quorum | Level::All => {
                (write.level.needed(replicas.max(1)), write.timeout)
            }
        };
        if let Some(seq) = seq {
            let (io, holdings) = (&mut node.io, &node.holdings);
            node.delivery.defer(seq, write.level, io, holdings);
        }
        match seq {
            Some(seq) if needed > here => {
                if write.work.is_put() {
                    node.send_early(seq, position.partition());
                }
                if self.requests() < URGENT_MAX {
                    node.delivery.hurry(seq);
                }
                let deadline = node.io.now + patience.min(write.timeout);
                node.io.set_timer(deadline, Timer::Write(id));
                self.waiting_for.insert(seq, id);
                self.writes.insert(
                    id,
                    PendingWrite {
                        seq,
                        dot,
                        position,
                        here,
                        others: Vec::new(),
                        needed,
                        batch: node.io.journal.latest(),
                        deadline,
                        level: write.level,
                        has_conflict: false,
                        began: node.io.now,
                        answer_by: node.io.now + write.timeout,
                    },
                );
            }
            Some(_) | None => {
                let is_alone = seq.is_some() && !node.reaches_any(&position);
                let acknowledged = match is_alone && write.level < Level::One {
                    true => 0,
                    false => here,
                };
                let result = Ok(Written {
                    dot,
                    acknowledged,
                    has_conflict: false,
                });
                let needs = node.io.journal.latest();
                let deadline = node.io.now + write.timeout;
                let due = Due { deadline, needs };
                node.io.answer(needs, due, Output::Written { id, result });
            }
        }
        node.delivery.wake();
    }

    /// Handles the acknowledgement of the outbox entry `seq` by a replica. The entry may not be
    /// durable on this node yet, in which case the answer waits for the disk.
    pub(crate) fn write_acknowledged(&mut self, peer: NodeId, seq: u64, node: &mut LocalNode) {
        let Some(id) = self.waiting_for.get(&seq).copied() else {
            return;
        };
        let Some(pending) = self.writes.get_mut(&id) else {
            return;
        };
        // Planted bug: a replica that acknowledges the write twice, after a change of placement,
        // counts twice towards a quorum.
        if !pending.others.contains(&peer) || planted(Bug::AckCountedTwice) {
            pending.others.push(peer);
        }
        if pending.acknowledged() >= pending.needed {
            self.end_write(id, |pending| Ok(pending.written()), node);
        }
    }

    /// Handles the report of a replica that the outbox entry `seq` has left a concurrent value.
    pub(crate) fn write_has_conflict(&mut self, seq: u64) {
        let id = self.waiting_for.get(&seq);
        if let Some(pending) = id.and_then(|id| self.writes.get_mut(id)) {
            pending.has_conflict = true;
        }
    }

    pub(crate) fn write_timed_out(&mut self, id: RequestId, node: &mut LocalNode) {
        let late = self
            .writes
            .get(&id)
            .is_some_and(|pending| !pending.may_end_alone());
        node.io.counts.timeouts += u64::from(late);
        self.end_write(
            id,
            |pending| match pending.may_end_alone() {
                true => Ok(pending.written()),
                false => Err(WriteError::Timeout {
                    acknowledged: pending.acknowledged(),
                    needed: pending.needed,
                }),
            },
            node,
        );
    }

    fn end_write(
        &mut self,
        id: RequestId,
        result: impl FnOnce(&PendingWrite) -> Result<Written, WriteError>,
        node: &mut LocalNode,
    ) {
        if let Some(pending) = self.writes.remove(&id) {
            self.waiting_for.remove(&pending.seq);
            node.delivery.end_hurry(pending.seq);
            node.io.cancel_timer(pending.deadline, Timer::Write(id));
            // A write that has timed out is still reported as durable on this node, so its answer
            // waits for the disk.
            let result = result(&pending);
            let answer = Output::Written { id, result };
            let due = Due {
                deadline: pending.answer_by,
                needs: pending.batch,
            };
            node.io.answer(pending.batch, due, answer);
        }
    }

    /// Answers the writes that wait for replicas with the failure of the store, because their
    /// batches may never become durable.
    fn fail_pending_writes(&mut self, failure: &StoreFailure, node: &mut LocalNode) {
        let waiting: Vec<RequestId> = self
            .writes
            .iter()
            .filter(|(_, pending)| !node.io.journal.is_durable(pending.batch))
            .map(|(id, _)| *id)
            .collect();
        for id in waiting {
            if let Some(pending) = self.writes.remove(&id) {
                self.waiting_for.remove(&pending.seq);
                node.io.cancel_timer(pending.deadline, Timer::Write(id));
                let result = Err(not_stored(failure));
                node.io.output(Output::Written { id, result });
            }
        }
    }

    /// Answers all requests that wait for batches which may never become durable.
    pub(crate) fn give_up(&mut self, failure: &StoreFailure, node: &mut LocalNode) {
        let given_up = node.io.journal.take_answers(None);
        node.io.answer_without_disk(given_up, failure);
        self.fail_pending_writes(failure, node);
    }
}
