//! Lets only a few streams of events run in each round of the scheduler.
//!
//! One change can wake thousands of watchers. The scheduler runs its tasks in order, so each step of
//! a heartbeat would wait for all of them, and the voters would elect another leader.

use std::sync::Arc;
use std::task::{Poll, ready};

use futures::{Stream, StreamExt, stream};
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, yield_now};
use tokio_util::sync::PollSemaphore;

/// The turns that the streams of an API server share.
#[derive(Debug)]
pub(super) struct FeedTurns(Arc<Semaphore>);

/// The number of streams in a round. A lower value makes smaller batches for the driver.
const TURNS: usize = 32;

impl FeedTurns {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(TURNS)))
    }

    /// Returns a stream that polls `events` only during a turn. A free turn causes no delay.
    pub(super) fn pace<S: Stream + Unpin>(
        &self,
        mut events: S,
    ) -> impl Stream<Item = S::Item> + use<S> {
        let mut turns = PollSemaphore::new(Arc::clone(&self.0));
        let mut turn: Option<JoinHandle<()>> = None;

        stream::poll_fn(move |context| {
            if turn.as_ref().is_none_or(JoinHandle::is_finished) {
                let Some(permit) = ready!(turns.poll_acquire(context)) else {
                    return Poll::Ready(None);
                };

                // A task of its own ends the turn, so a client that does not read cannot keep it.
                turn = Some(tokio::spawn(async move {
                    yield_now().await;
                    drop(permit);
                }));
            }
            events.poll_next_unpin(context)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn another_task_runs_after_a_few_of_many_woken_streams() {
        const STREAMS: usize = 2_000;
        let turns = FeedTurns::new();
        let polled = Arc::new(AtomicUsize::new(0));

        let watchers = Vec::from_iter((0..STREAMS).map(|_| {
            let polled = Arc::clone(&polled);
            let event = stream::repeat_with(move || polled.fetch_add(1, Ordering::Relaxed));
            tokio::spawn(turns.pace(event.take(1)).count())
        }));
        let heartbeat = tokio::spawn(async move { polled.load(Ordering::Relaxed) });

        assert!(heartbeat.await.unwrap() <= TURNS);
        for watcher in watchers {
            assert_eq!(watcher.await.unwrap(), 1);
        }
    }
}
