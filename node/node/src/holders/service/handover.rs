//! Hands the contents of a node over to other members, before it leaves the mesh.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{HolderService, SURVEY_PAUSE};
use crate::driver::reply;
use crate::holders::plan::HolderAim;
use crate::transfer::LeftContents;

/// The handover of a node that is about to leave the mesh.
#[derive(Debug)]
pub(super) struct HandOver {
    until: Instant,
    /// Absent after the answer. The node stops soon, or else offers room again.
    answer: Option<oneshot::Sender<LeftContents>>,
}

/// The time in which a node stops after it has handed over its contents. Later, it counts as
/// staying.
const STOPS_WITHIN: Duration = Duration::from_mins(5);

impl HandOver {
    /// Returns when the service has to look at the handover again.
    pub(super) fn due_at(&self) -> Instant {
        match self.answer {
            // The caller may cancel the handover.
            Some(_) => self.until.min(Instant::now() + SURVEY_PAUSE),
            None => self.until,
        }
    }
}

impl HolderService {
    /// Hands over all contents, because the node is about to leave the mesh.
    pub(super) fn leave(&mut self, patience: Duration, answer: oneshot::Sender<LeftContents>) {
        let now = Instant::now();
        self.leaving = Some(HandOver {
            until: now + patience,
            answer: Some(answer),
        });
        self.follow_ledger(now);
        self.plan.leave();
        if let Some(survey) = &self.survey {
            self.plan.set_map(survey.map(Some(self.me)));
            self.schedule.note_others(&self.plan);
        }
        self.schedule.leave(now);
        for id in self.tools.contents.loans().lent() {
            self.schedule.add(now, id, HolderAim::Repair);
        }
        self.survey_at = now;
    }

    /// Ends a handover when it is complete, cancelled or overdue.
    pub(super) fn end_handover(&mut self) {
        let now = Instant::now();
        let Some(leaving) = &mut self.leaving else {
            return;
        };
        let is_over = leaving.until <= now;
        let Some(answer) = leaving
            .answer
            .take_if(|answer| is_over || answer.is_closed() || self.schedule.is_handed_over())
        else {
            if is_over {
                self.stay();
            }
            return;
        };
        if answer.is_closed() {
            return self.stay();
        }
        leaving.until = now + STOPS_WITHIN;
        let has_any = !self.room.is_counted() || self.plan.ledger.contents() > 0;
        let is_unknown = has_any && !self.schedule.is_examined();
        let known = self.schedule.left();
        let count = known.len().max(is_unknown.into());
        reply(answer, LeftContents { count, known });
    }

    /// Offers room again, because the node has not left the mesh.
    pub(super) fn stay(&mut self) {
        self.leaving = None;
        self.plan.stay();
        self.schedule.stay(Instant::now());
        self.count_soon();
    }
}
