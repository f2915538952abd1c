//! Postpones the timers of requests while the links to their replicas deliver.
//!
//! An explicit timeout ends a request in any case. A timeout of [`Silence`] does not.

use core::time::Duration;

use meshwork_membership::Time;

use crate::coordinator::Coordinator;
use crate::io::Io;
use crate::io::timers::Timer;
use crate::local_node::LocalNode;
use crate::output::Output;
use crate::request::silence::Silence;
use crate::request::{Level, RequestId};

impl Coordinator {
    /// Records a request with a timeout of silence. Returns the timeout without this mark.
    pub(crate) fn begin_request(&mut self, id: RequestId, timeout: Duration, io: &Io) -> Duration {
        if !Silence::is_limited_by(timeout) {
            return timeout;
        }
        let patience = Duration::from_secs(timeout.as_secs());
        self.open_ended.insert(id, (io.now, patience));
        patience
    }

    /// Forgets the request that an output answers.
    pub(crate) fn end_request(&mut self, output: &Output) {
        if let Output::Written { id, .. }
        | Output::Found { id, .. }
        | Output::Listed { id, .. }
        | Output::Located { id, .. }
        | Output::History { id, .. } = output
        {
            self.open_ended.remove(id);
            self.authors.remove(id);
        }
    }

    /// Returns the later time for which a due timer has to be set again.
    #[expect(clippy::wildcard_enum_match_arm, reason = "other parts own the rest")]
    pub(crate) fn postpone(&mut self, timer: Timer, node: &LocalNode) -> Option<Time> {
        let io = &node.io;
        match timer {
            Timer::Write(id) => {
                let write = self.writes.get_mut(&id)?;
                if write.level == Level::Auto {
                    // A laptop behind a busy line must not slow down the clients of a server.
                    return None;
                }

                let carriers = node.delivery.carriers(write.seq);
                let at = if write.may_end_alone() {
                    let at = io.silent_later(&carriers, write.began, io.config.patience)?;
                    at.min(write.answer_by)
                } else {
                    let may_succeed = node.reachable(&write.position) >= write.needed;
                    let (since, patience) = *self.open_ended.get(&id).filter(|_| may_succeed)?;
                    write.answer_by = io.silent_later(&carriers, since, patience)?;
                    write.answer_by
                };
                write.deadline = at;
                (at > io.now).then_some(at)
            }
            Timer::List(id) => {
                let list = self.lists.get_mut(&id)?;
                let mut at = io.silent_later(list.waiting.keys(), list.asked_at, list.patience)?;
                if !self.open_ended.contains_key(&list.request) {
                    at = at.min(list.answer_by);
                }
                list.deadline = at;
                (at > io.now).then_some(at)
            }
            Timer::Relist(id) => {
                let list = self.lists.get(&id)?;
                io.silent_later(list.waiting.keys(), list.asked_at, io.config.patience / 2)
            }
            Timer::Read(id) => self.postpone_read(id, io),
            Timer::Hedge(id) => self.postpone_hedge(id, io),
            Timer::Asked(id) => self.postpone_history(id, io),
            _ => None,
        }
    }
}
