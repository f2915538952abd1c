//! State that all users of a queue on one node share.

use std::sync::{Arc, MutexGuard};

use meshwork_base::locked::Locked;
use meshwork_base::wall_clock;
use tokio::sync::Notify;

use super::bound::QueueRoom;
use super::handle::{JobQueue, QueueError};
use super::handout::{FreeJob, Handout};
use super::lookout::Lookout;
use super::packing::{Packing, PushCount};
use super::records::JobRecord;

/// The shared state of one queue on a node.
#[derive(Debug, Default)]
pub(super) struct SharedQueue {
    /// The lock of the worker that searches for all others.
    pub(super) lookout: tokio::sync::Mutex<Lookout>,
    handout: Locked<Handout>,
    /// Notifies the searching worker that a job was handed out and not taken, and has to be found
    /// again.
    pub(super) again: Notify,
    pub(super) room: tokio::sync::Mutex<QueueRoom>,
    pub(super) packing: tokio::sync::Mutex<Packing>,
    pub(super) pushes: PushCount,
    /// The pack that was read last. Its jobs are restored in several steps.
    opened: Locked<Option<OpenedPack>>,
}

/// The name of a pack, and its jobs.
type OpenedPack = (String, Arc<Vec<JobRecord>>);

impl SharedQueue {
    pub(super) fn handout(&self) -> MutexGuard<'_, Handout> {
        self.handout.lock()
    }

    /// Returns the next job, unless a search is due.
    pub(super) fn ready(&self, now_ms: u64) -> Option<FreeJob> {
        let mut handout = self.handout();
        let wants_look = handout.wants_look(now_ms);
        (!wants_look).then(|| handout.next()).flatten()
    }

    /// Waits for a free job. The workers of the node share one search.
    pub(super) async fn wait_free(&self, queue: &JobQueue) -> Result<FreeJob, QueueError> {
        if let Some(job) = self.ready(wall_clock::now_ms()) {
            return Ok(job);
        }
        let mut lookout = match self.lookout.try_lock() {
            Ok(lookout) => lookout,
            // Another worker is searching already.
            Err(_) => {
                let job = self.handout().next();
                match job {
                    Some(job) => return Ok(job),
                    None => self.lookout.lock().await,
                }
            }
        };
        loop {
            let now_ms = wall_clock::now_ms();
            let wants_look = self.handout().wants_look(now_ms);
            if wants_look {
                lookout.look(queue, now_ms).await?;
            }
            let job = self.handout().next();
            if let Some(job) = job {
                return Ok(job);
            }
            // All jobs that were found may have been handed out meanwhile, although there are more.
            let wants_look = self.handout().wants_look(now_ms);
            if !wants_look {
                lookout.wait(queue, &self.again).await;
                self.handout().expire();
            }
        }
    }

    /// Returns the next free job, if there is one.
    pub(super) async fn find(
        &self,
        queue: &JobQueue,
        now_ms: u64,
    ) -> Result<Option<FreeJob>, QueueError> {
        let mut lookout = self.lookout.lock().await;
        let wants_look = {
            let handout = self.handout();
            handout.is_empty() || handout.wants_look(now_ms)
        };
        if wants_look {
            lookout.look(queue, now_ms).await?;
        }
        Ok(self.handout().next())
    }

    pub(super) fn opened(&self, name: &str) -> Option<Arc<Vec<JobRecord>>> {
        let opened = self.opened.lock();
        let same = opened.as_ref().filter(|(opened, _)| opened == name);
        same.map(|(_, jobs)| Arc::clone(jobs))
    }

    pub(super) fn close(&self, name: &str) {
        let mut opened = self.opened.lock();
        opened.take_if(|(opened, _)| opened == name);
    }

    pub(super) fn keep_open(&self, name: &str, jobs: &Arc<Vec<JobRecord>>) {
        let mut opened = self.opened.lock();
        *opened = Some((name.to_owned(), Arc::clone(jobs)));
    }
}
