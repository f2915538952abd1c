//! Checks that a node does not claim to have seen a put that it sent early and lost in a crash.
//!
//! A replica treats a dot that a peer has seen, and of which the peer has no value, as deleted. The
//! checks at the end of a run rarely notice such a loss, because a later write usually hides it.

use meshwork_crdt::{CausalContext, Dot, DotStore, Limits, Object};
use meshwork_sync::{Item, Key, Message, SeenRecord, Step, stored_object, stored_writes};

use super::violation::Violation;
use super::world::Inner;

/// A put that left its coordinator before it was durable there.
#[derive(Debug)]
pub(crate) struct EarlyPut {
    machine: usize,
    dot: Dot,
    key: Key,
    /// Whether the coordinator was started again without it.
    is_lost: bool,
}

impl EarlyPut {
    /// Whether the version of an encoded object contains the put.
    fn is_in(&self, object: &[u8]) -> bool {
        let object = Object::decode(object, &Limits::LOCAL);
        object.is_ok_and(|object| object.version().contains(self.dot))
    }

    /// Whether a message says that its sender has seen the put.
    fn is_covered_by(&self, message: &Message) -> bool {
        let in_item = |item: &Item| item.key == self.key && self.is_in(&item.object);
        let in_record = |record: &SeenRecord| {
            let context = CausalContext::decode(&record.context, &Limits::LOCAL);
            record.partition == self.key.position().partition().number()
                && context.is_ok_and(|context| context.contains(self.dot))
        };
        if let Message::Push { items, .. } = message {
            items.iter().any(in_item)
        } else if let Message::Held { records }
        | Message::Reconcile {
            step: Step::Seen { records, .. },
            ..
        } = message
        {
            records.iter().any(in_record)
        } else {
            false
        }
    }
}

impl Inner {
    /// Records a put that a machine sends before it is durable.
    pub(super) fn note_sent_early(&mut self, machine: usize, dot: Dot, key: &Key) {
        let durable = stored_writes(&*self.store(machine)).unwrap_or(u64::MAX);
        let is_durable =
            |put: &EarlyPut| put.machine == machine && !put.is_lost && put.dot.counter <= durable;
        self.early_puts
            .retain(|put| put.dot != dot && !is_durable(put));
        self.early_puts.push(EarlyPut {
            machine,
            dot,
            key: key.clone(),
            is_lost: false,
        });
    }

    /// Finds the puts that a machine has lost, before its node is started again.
    pub(super) fn note_lost_puts(&mut self, machine: usize) {
        let durable = stored_writes(&*self.store(machine)).unwrap_or(u64::MAX);
        let replica = self.machines[machine].replica;
        self.early_puts.retain_mut(|put| {
            if put.machine != machine {
                return true;
            }
            put.is_lost |= put.dot.counter > durable;
            put.is_lost && put.dot.replica == replica
        });
    }

    /// Records the lost puts that a machine receives back, or of whose removal it learns.
    pub(super) fn note_returned_puts(&mut self, machine: usize, message: &Message) {
        let is_read =
            |put: &EarlyPut| matches!(message, Message::Got { object, .. } if put.is_in(object));
        self.early_puts.retain(|put| {
            let is_meant = put.machine == machine && put.is_lost;
            !(is_meant && (put.is_covered_by(message) || is_read(put)))
        });
    }

    /// Checks that a message covers no lost put that another machine still has as a value.
    pub(super) fn judge_lost_puts(&mut self, machine: usize, message: &Message) {
        let puts = self.early_puts.iter();
        let lost = puts.filter(|put| put.machine == machine && put.is_lost);
        let mut covered = lost.filter(|put| put.is_covered_by(message));
        let violation = covered.find_map(|put| {
            let mut members = (0..self.machines.len()).filter(|n| !self.machines[*n].retired);
            Some(Violation::LostPutCovered {
                holder: members.find(|other| self.has_as_value(*other, put))?,
                machine,
                key: put.key.clone(),
                dot: put.dot,
            })
        });
        if let Some(violation) = violation {
            self.violate(violation);
        }
    }

    fn has_as_value(&self, machine: usize, put: &EarlyPut) -> bool {
        let found = stored_object(&*self.store(machine), &put.key.position());
        let mut has = false;
        if let Ok(Some((_, object))) = found {
            let values = object.values();
            values.for_each(|value| value.visit(&mut |dot| has |= dot == put.dot));
        }
        has
    }
}
