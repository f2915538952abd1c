//! Answers to requests that wait for the disk.
//!
//! Each of them has a deadline, so a disk that hangs or has failed blocks no client for ever.

use meshwork_crdt::Object;
use meshwork_membership::Time;
use meshwork_membership::planted::{Bug, planted};

use crate::io::Io;
use crate::io::journal::Due;
use crate::io::timers::Timer;
use crate::output::Output;
use crate::request::{ReadError, StoreFailure, WriteError};

/// The error for a write that this node has merged but the disk has not taken.
pub(crate) fn not_stored(failure: &StoreFailure) -> WriteError {
    let failure = failure.clone();
    // Planted bug: the client is told that the write was refused, but the next batch makes it
    // durable.
    if failure == StoreFailure::Late || planted(Bug::RefusedWriteKept) {
        return WriteError::Store(failure);
    }
    WriteError::Unknown { failure }
}

/// Turns an answer into the same answer with a failure of the store as its result.
fn failed(answer: Output, failure: &StoreFailure) -> Output {
    match answer {
        Output::Written { id, .. } => Output::Written {
            id,
            result: Err(not_stored(failure)),
        },
        Output::Found { id, .. } => Output::Found {
            id,
            result: Err(ReadError::Store(failure.clone())),
        },
        Output::History { id, .. } => Output::History {
            id,
            result: Err(ReadError::Store(failure.clone())),
        },
        other @ (Output::Listed { .. }
        | Output::Located { .. }
        | Output::Versions { .. }
        | Output::Exported { .. }
        | Output::Send { .. }
        | Output::Store { .. }
        | Output::Kept { .. }
        | Output::LateRenewal { .. }
        | Output::LifetimeEnded { .. }
        | Output::RolledBack { .. }
        | Output::Differed { .. }
        | Output::DoubtfulKey { .. }
        | Output::Refused { .. }
        | Output::Changed { .. }
        | Output::Published(_)) => other,
    }
}

impl Io {
    /// Answers a request once `batch` is durable, and at its deadline at the latest.
    pub(crate) fn answer(&mut self, batch: u64, due: Due, answer: Output) {
        let answer = self.hide_expired(answer);
        if !self.journal.is_durable(batch) {
            if let Some(failure) = self.journal.failure_or_stall().cloned() {
                return self.answer_without_disk(vec![(due.needs, answer)], &failure);
            }
            if self.answers_due.is_none_or(|next| due.deadline < next) {
                self.look_at_answers(Some(due.deadline));
            }
        }
        self.journal.hold_answer(batch, due, answer);
    }

    /// Sends the answers that have waited for the disk until their deadline.
    pub(crate) fn answer_overdue(&mut self) {
        let overdue = self.journal.take_answers(Some(self.now));
        self.counts.timeouts += overdue.len() as u64;
        self.answer_without_disk(overdue, &StoreFailure::Late);
        let next = self.journal.next_deadline();
        self.look_at_answers(next);
    }

    /// Sets the timer for the earliest deadline. One timer is enough for all answers, because none
    /// is left when it fires as long as the disk keeps up.
    fn look_at_answers(&mut self, at: Option<Time>) {
        if let Some(before) = self.answers_due {
            self.timers.remove(&(before, Timer::Answers));
        }
        self.answers_due = at;
        self.timers.extend(at.map(|at| (at, Timer::Answers)));
    }

    /// Sends each answer as it is if the batch that it needs is durable, and as a failure of the
    /// store otherwise.
    pub(crate) fn answer_without_disk(
        &mut self,
        answers: Vec<(u64, Output)>,
        failure: &StoreFailure,
    ) {
        for (needs, answer) in answers {
            self.outputs
                .push_back(match self.journal.is_durable(needs) {
                    true => answer,
                    false => failed(answer, failure),
                });
        }
    }

    /// Removes an expired object from an answer.
    fn hide_expired(&self, mut answer: Output) -> Output {
        if let Output::Found {
            result: Ok(found), ..
        } = &mut answer
            && self.is_expired(&found.object)
        {
            found.object = Object::new();
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::{Dot, ReplicaId};

    use super::*;
    use crate::request::Written;
    use crate::tests::TestNode;

    #[test]
    fn an_answer_that_the_disk_holds_up_is_given_at_its_deadline_and_says_so() {
        let mut here = TestNode::new(1, 1..=1);
        let answer = |result| Output::Written { id: 7, result };
        let done = Written {
            dot: Dot::new(ReplicaId::from_bytes([1; 8]), 1),
            acknowledged: 1,
            has_conflict: false,
        };
        for is_late in [false, true] {
            let io = &mut here.node.io;
            let needs = io.put_meta(b"record", vec![1]);
            let deadline = Time(io.now.0 + 1_000_000);
            io.answer(needs, Due { deadline, needs }, answer(Ok(done.clone())));
            assert_eq!(io.next_output(), None, "a crash could undo it");
            let mut expected = answer(Ok(done.clone()));
            if is_late {
                io.now = deadline;
                io.answer_overdue();
                expected = answer(Err(WriteError::Store(StoreFailure::Late)));
            }
            assert_eq!(here.outputs(), [expected]);
        }
    }
}
