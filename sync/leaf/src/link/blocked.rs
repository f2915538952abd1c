//! Changes for which the mesh has no room. They stay in the queue, and other changes pass them.
//!
//! 1. A member records the dots of a change, and answers with an [obstacle](Refusal::is_obstacle).
//!    The change is now *blocked*. It is sent again like a held one, so it needs no further proof.
//! 2. The later changes of its key build on it, and wait *behind* it, except for a deletion. Dots
//!    are recorded in their order, so these changes are sent without content before another one passes.
//! 3. All blocked changes are sent again after a welcome, on request, and after a pause.

use std::collections::BTreeMap;

use meshwork_crdt::Op;
use meshwork_sync::Key;

use super::{LeafCore, Request};
use crate::message::{Outcome, Refusal};
use crate::record::{QueuedChange, Record, StoredOp};

/// A change of the next uploads, with the obstacle behind which it waits.
pub(super) type Unsent<'a> = (&'a QueuedChange, Option<Refusal>);

/// The pause before a retry. It grows by a second for each 2 kB, to spare mobile lines. A member
/// reports room earlier, unless it runs release 0.3.0.
const PAUSE_MS: u64 = 60_000;

impl LeafCore {
    /// Sends the blocked changes again at once.
    pub fn retry_blocked(&mut self) {
        self.link.retry_at_ms = self.link.retry_at_ms.and(Some(0));
    }

    /// Whether changes are blocked, and this member has answered all changes that can pass them.
    pub fn is_stuck(&self) -> bool {
        self.link.retry_at_ms.is_some_and(|it| it > 0)
            && !matches!(self.link.asked, Some(Request::Upload(_)))
            && self.unsent().next().is_none()
    }

    /// Returns the changes after a number that wait for room, once the leaf [is stuck](Self::is_stuck).
    pub fn blocked_after(&self, number: u64) -> impl Iterator<Item = (u64, Refusal)> {
        let first = self.replica.obstacle().filter(|_| self.is_stuck());
        first.into_iter().flat_map(move |first| {
            let later = self.replica.queue.range(number + 1..).map(|it| it.1);
            let waiting = later.filter(|it| !it.is_held && !it.operations.is_empty());
            waiting.map(move |it| (it.first, it.obstacle.unwrap_or(first)))
        })
    }

    /// Returns the changes to send. Those behind an obstacle stay unsent while none passes them,
    /// so that they can still be folded.
    pub(super) fn unsent(&self) -> impl Iterator<Item = Unsent<'_>> {
        let has_passing = self.with_obstacles().any(|it| it.1.is_none());
        let all = self.with_obstacles().take_while(move |_| has_passing);
        all.filter(|(change, behind)| behind.is_none() || !change.is_recorded())
    }

    fn with_obstacles(&self) -> impl Iterator<Item = Unsent<'_>> {
        let mut keys = BTreeMap::<&Key, Refusal>::new();
        let mut unit = (0, None);

        self.unanswered().map(move |change| {
            if self.link.retry_at_ms.is_some() && change.first > unit.0 {
                let numbers = self.replica.unit_of(change.first);
                let together = self.replica.queue.range(numbers.clone()).map(|it| it.1);
                let mut dependent = together.clone().filter(|it| !is_deletion(it));
                let behind = dependent.find_map(|it| {
                    let known = keys.get(&it.key).copied();
                    known.or_else(|| self.obstacle_before(it))
                });

                unit = (*numbers.end(), behind);
                if let Some(reason) = behind {
                    let written = together.filter(|it| !it.operations.is_empty());
                    keys.extend(written.map(|it| (&it.key, reason)));
                }
            }
            (change, unit.1)
        })
    }

    /// Returns the obstacle of the last answered change with the same key.
    fn obstacle_before(&self, change: &QueuedChange) -> Option<Refusal> {
        let entry = self.replica.entries.get(&change.key)?;
        let previous = entry.pending.range(..=self.link.answered).next_back()?;
        self.replica.queue.get(previous)?.obstacle
    }

    /// Returns the obstacle for which a change stays in the queue after an upload.
    pub(super) fn obstacle_in(
        &self,
        number: u64,
        outcomes: &BTreeMap<u64, Outcome>,
    ) -> Option<Refusal> {
        let unit = self.replica.unit_of(number);
        let mut together = self.replica.queue.range(unit.clone());
        if together.all(|it| it.1.operations.is_empty()) {
            return None;
        }

        let mut obstacle = self.link.behind.get(&number).copied();
        for (_, outcome) in outcomes.range(unit) {
            match *outcome {
                Outcome::Refused(reason) if reason.is_obstacle() => obstacle = Some(reason),
                Outcome::Saved | Outcome::Held | Outcome::Refused(Refusal::EarlierRefused) => {}
                Outcome::Refused(_)
                | Outcome::Later { .. }
                | Outcome::Forked
                | Outcome::Ambiguous
                | Outcome::Cloned => return None,
            }
        }
        obstacle
    }

    pub(super) fn block(&mut self, now_ms: u64, number: u64, reason: Refusal) {
        let Some(change) = self.replica.queue.get(&number) else {
            return;
        };
        let bytes: usize = change.operations.iter().map(|it| it.0.bytes()).sum();
        if change.obstacle != Some(reason) {
            self.replica.record(Record::Blocked(number, reason));
        }

        let at_ms = self.link.retry_at_ms.get_or_insert(now_ms + PAUSE_MS);
        if *at_ms > 0 {
            *at_ms += bytes as u64 / 2;
        }
        // A later race with another tab gets its second attempt again.
        self.unproven = 0;
        if reason == Refusal::DiskFull {
            self.degrade(now_ms);
        }
    }

    /// Handles a saved deletion, after which the blocked changes of its key need no room.
    pub(super) fn review_deleted(&mut self, number: u64) {
        let change = self.replica.queue.get(&number).filter(|it| is_deletion(it));
        if change.is_some_and(|it| self.obstacle_before(it).is_some()) {
            self.retry_blocked();
        }
    }

    /// Goes back to the first blocked change if their retry is due. No upload may be open.
    pub(super) fn begin_retry(&mut self, now_ms: u64) {
        if self.link.retry_at_ms.take_if(|it| *it <= now_ms).is_some()
            && let Some(first) = self.replica.queued().find(|it| it.obstacle.is_some())
        {
            self.link.answered = self.link.answered.min(first.first - 1);
        }
    }
}

/// A deletion removes the dots of the blocked changes of its key, so it can arrive before them.
fn is_deletion(change: &QueuedChange) -> bool {
    matches!(*change.operations, [StoredOp(Op::Delete)])
}
