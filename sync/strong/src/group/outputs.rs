//! The outputs of the Raft core: entries and votes for the disk, and messages for the others.

use std::sync::Arc;

use meshwork_membership::{NodeId, Time};
use meshwork_sync::Batch;
use raft::eraftpb::MessageType;
use raft::{Ready, StateRole};

use super::{Effect, Group, Standing};
use crate::records::VoterId;
use crate::wire::{Kind, RaftMessage};

impl Group {
    /// Returns the number that the open batch will have.
    pub(super) fn open_id(&self) -> u64 {
        self.gate.open() + self.ahead.len() as u64
    }

    /// Processes all outputs of raft.
    pub(super) fn pump(&mut self, now: Time) {
        self.ran = now;
        while self.halted.is_none() && self.raft.has_ready() {
            let ready = self.raft.ready();
            self.take(now, ready);
            self.keep_timeout();
        }
        self.note_standing();
        self.note_catching_up();
        self.compare_disks(now);
        self.fresh.applied(self.applied);
        self.make_snapshot();
        self.flush();
    }

    fn take(&mut self, now: Time, mut ready: Ready) {
        let number = ready.number();
        if !ready.snapshot().is_empty() {
            self.install();
        }
        let entries = ready.take_entries();
        self.raft.mut_store().append(entries, &mut self.open);
        if let Some(hard) = ready.hs().filter(|_| ready.must_sync()) {
            self.raft.mut_store().set_hard(hard, &mut self.open);
            // A sole voter leads before its term is durable. After a crash it would use the term
            // again, with other entries than its learners have received.
            if hard.term != self.stood.term && self.raft.raft.state == StateRole::Leader {
                self.barrier = self.open_id();
            }
        }
        for state in ready.take_read_states() {
            if let Ok(id) = state.request_ctx.as_slice().try_into() {
                self.reads.insert(u64::from_be_bytes(id), state.index);
            }
        }
        let at_once = ready.take_messages();
        let after = ready.take_persisted_messages();
        let committed = ready.take_committed_entries();
        self.raft.advance_append_async(ready);
        self.apply(committed);
        let latest = self.note_ready(number);
        for message in at_once {
            self.send(now, self.barrier, message);
        }
        for message in after {
            // The answer to a heartbeat promises nothing about the disk. If it waited for a slow
            // flush, the leader would miss its majority, and step down.
            if message.get_msg_type() != MessageType::MsgHeartbeatResponse {
                self.send(now, latest, message);
            } else if !self.disk.is_stalled(now) {
                self.send(now, self.barrier, message);
            }
        }
    }

    /// Returns the batch that makes a `Ready` durable: the open batch if it contains changes,
    /// otherwise the last one that is being written.
    fn note_ready(&mut self, number: u64) -> u64 {
        if !self.open.is_empty() {
            self.open_ready = number;
            return self.open_id();
        }
        if let Some((batch, ready)) = self.gate.last_under_way() {
            *ready = number;
            return batch;
        }
        self.raft.on_persist_ready(number);
        // Everything is durable already.
        0
    }

    fn send(&mut self, now: Time, after: u64, message: raft::eraftpb::Message) {
        let log = self.raft.store();
        let Some(node) = self.address_of(message.to) else {
            return;
        };
        let Some(mut message) = RaftMessage::from_raft(message, log) else {
            return;
        };
        if message.kind == Kind::Heartbeat {
            message.index = self.raft.raft.raft_log.committed;
        }
        if message.kind == Kind::Snapshot {
            self.fetching.insert(message.to, now);
        }
        if let Some(lane) = self.route(node, &mut message) {
            message.seal = Some(self.seal(&message));
            self.after(after, Effect::Send(node, lane, Box::new(message)));
        }
    }

    fn address_of(&self, id: VoterId) -> Option<NodeId> {
        let offered = self
            .incoming
            .as_ref()
            .and_then(|incoming| incoming.offer.snapshot.as_ref());
        let configs = [Some(self.log().config()), offered.map(|head| &head.config)];
        let mut nodes = configs
            .into_iter()
            .flatten()
            .filter_map(|config| config.nodes.get(&id));
        nodes.next().or_else(|| self.answering.get(&id)).copied()
    }

    pub(super) fn after(&mut self, batch: u64, effect: Effect) {
        if self.gate.is_durable(batch) {
            self.effects.push_back(effect);
        } else {
            self.gate.hold(batch, effect);
        }
    }

    fn note_standing(&mut self) {
        let raft = &self.raft.raft;
        let leads = raft.state == StateRole::Leader && raft.apply_to_current_term();
        let standing = Standing {
            term: raft.term,
            leader: (raft.leader_id != 0).then_some(raft.leader_id),
            leads,
        };
        if standing != self.stood {
            if self.asleep {
                self.continue_ticks(self.ran);
            }
            self.stood = standing;
            self.timeout = self.draw_timeout();
            self.keep_timeout();
            if !leads {
                self.reads.clear();
                self.proposed.clear();
                self.sent.clear();
            }
            self.after(self.barrier, Effect::Turned);
        }
    }

    /// Handles a change of the voters, which is in the open batch. Effects that depend on it wait
    /// until this batch is durable.
    pub(super) fn note_reconfigured(&mut self) {
        self.timeout = self.draw_timeout();
        self.barrier = self.open_id();
        self.after(self.barrier, Effect::Reconfigured);
    }

    /// Reports to raft how far the log was applied. The report covers only durable and committed
    /// entries.
    pub(super) fn advance(&mut self) {
        let log = &self.raft.raft.raft_log;
        let upto = self.applied.min(log.persisted).min(log.committed);
        if upto > log.applied() {
            self.raft.advance_apply_to(upto);
        }
    }

    fn flush(&mut self) {
        while self.gate.is_free()
            && let Some((batch, ready)) = self.next_to_store()
        {
            let id = self.gate.hand_over(ready);
            self.disk.note_handed_over(self.ran);
            self.effects.push_back(Effect::Store(id, Arc::new(batch)));
            // Parts of a snapshot are written after urgent records.
            self.make_snapshot();
        }
    }

    /// Stores the commit index while the disk is idle. Raft stores it only with the next entry, and
    /// there may be none.
    pub(super) fn note_commit(&mut self) {
        if self.open.is_empty() && self.gate.last_under_way().is_none() {
            let applied = self.applied;
            self.raft.mut_store().set_commit(applied, &mut self.open);
        }
    }

    /// Returns the next batch for the disk, and the number of the last `Ready` in it.
    fn next_to_store(&mut self) -> Option<(Batch, u64)> {
        if let Some(parts) = self.ahead.pop_front() {
            return Some((parts, 0));
        }
        if self.open.is_empty() {
            return None;
        }
        self.note_written();
        self.open_has_parts = false;
        Some((core::mem::take(&mut self.open), self.open_ready))
    }
}
