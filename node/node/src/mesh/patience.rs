//! Repeats requests that a busy node refuses, until their deadline.
//!
//! The cores refuse a request at once if too many are in progress, or if too much data waits for
//! the disk. Such a refusal changes nothing. The task of the caller repeats the request, and holds
//! its value meanwhile. Waiting requests therefore take no memory of the driver, and the API
//! servers limit their number and size. Embedded nodes, API servers and the command line all wait
//! in this way.

use std::time::Duration;

use meshwork_crdt::CausalContext;
use meshwork_strong::StrongError;
use meshwork_sync::{KeyChange, ReadError, Silence, WriteError, Written};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::Mesh;
use crate::driver::NodeRequest;

/// A refusal that may be due to load.
pub(crate) trait Refused {
    /// Returns whether the node was too busy. Nothing has changed then, and the same request may be
    /// sent again.
    fn is_busy(&self) -> bool;
}

impl Refused for WriteError {
    fn is_busy(&self) -> bool {
        *self == Self::Busy
    }
}

impl Refused for ReadError {
    fn is_busy(&self) -> bool {
        *self == Self::Busy
    }
}

impl Refused for meshwork_claims::ClaimError {
    fn is_busy(&self) -> bool {
        *self == Self::Busy
    }
}

impl Refused for StrongError {
    fn is_busy(&self) -> bool {
        *self == Self::Busy
    }
}

/// Pause before the second attempt. It doubles for each further attempt, up to the maximum.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

impl Mesh {
    /// Returns the number of keys to read concurrently: `local`, or more if replicas are distant.
    #[doc(hidden)]
    pub async fn reads_at_once(&self, local: usize) -> usize {
        let distant = self.call(|node, _| node.replication().distant_reads_max());
        distant.await.flatten().unwrap_or(local)
    }

    /// Changes a key for a client that has already `seen` a version of it.
    pub(crate) async fn change_in_time(
        &self,
        change: KeyChange,
        seen: &CausalContext,
    ) -> Option<Result<Written, WriteError>> {
        let write = |timeout, answer| NodeRequest::Write {
            change: KeyChange {
                timeout,
                ..change.clone()
            },
            seen: seen.clone(),
            author: self.author_of(&change.key),
            answer,
        };
        loop {
            let written = self.ask_patiently(change.timeout, &write).await?;
            match &written {
                Err(error) if self.make_room(&change.key, error).await => {}
                Ok(_) | Err(_) => return Some(written),
            }
        }
    }

    /// Sends a request, and repeats it while the node is too busy, until `timeout` ends. Returns
    /// `None` if the node has stopped.
    ///
    /// `request` creates the request for the remaining time. For simulated nodes, the first answer
    /// counts, because their time is not that of this machine.
    pub(crate) async fn ask_patiently<T, E: Refused>(
        &self,
        timeout: Duration,
        request: impl Fn(Duration, oneshot::Sender<Result<T, E>>) -> NodeRequest,
    ) -> Option<Result<T, E>> {
        let deadline = Instant::now() + timeout;
        let (mut left, mut pause) = (timeout, FIRST_PAUSE);
        loop {
            let answer = self.request(|answer| request(left, answer)).await?;
            let answer = answer.await.ok()?;
            let is_busy = answer.as_ref().is_err_and(E::is_busy);
            left = deadline.saturating_duration_since(Instant::now());
            if !is_busy || left.is_zero() || self.running.net.is_none() {
                return Some(answer);
            }
            sleep(pause.min(left)).await;
            pause = (2 * pause).min(LONGEST_PAUSE);
            left = match Silence::is_limited_by(timeout) {
                true => timeout,
                false => deadline.saturating_duration_since(Instant::now()),
            };
        }
    }
}
