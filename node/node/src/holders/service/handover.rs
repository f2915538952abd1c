//! Hands the contents of a node over to other members, before it leaves the mesh.

use std::time::Duration;

use meshwork_protocol::MemberRoom;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{HolderService, SURVEY_PAUSE};
use crate::driver::reply;

/// The handover of a node that is about to leave the mesh.
#[derive(Debug)]
pub(super) struct HandOver {
    until: Instant,
    /// Absent after the answer. The node stops soon, or else offers room again.
    answer: Option<oneshot::Sender<usize>>,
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
    pub(super) fn leave(&mut self, patience: Duration, answer: oneshot::Sender<usize>) {
        let now = Instant::now();
        self.leaving = Some(HandOver {
            until: now + patience,
            answer: Some(answer),
        });
        self.room.offered = MemberRoom::default();
        self.plan.leave();
        if let Some(survey) = &self.survey {
            let map = self.map_of(survey);
            self.plan.set_map(map);
            self.schedule.note_others(&self.plan);
        }
        self.schedule.leave(now);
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
        reply(answer, self.schedule.left().max(is_unknown.into()));
    }

    /// Offers room again, because the node has not left the mesh.
    pub(super) fn stay(&mut self) {
        self.leaving = None;
        self.plan.stay();
        self.schedule.stay(Instant::now());
        self.count_soon();
    }
}
