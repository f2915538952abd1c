//! Closes a leaf, after a last attempt to deliver its waiting data.

use std::sync::Arc;
use std::time::Duration;

use crate::error::LeafError;
use crate::leaf::{Leaf, delay_of};
use crate::state::{LastAttempt, Shared, State};

/// Closes the leaf when its last handle is dropped.
#[derive(Debug)]
pub(crate) struct Opened(pub(crate) Arc<Shared>);

/// A whole connection over a mobile line fits into this time. Docker kills a program 10 s after it
/// has asked the program to stop.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

impl Leaf {
    /// Delivers the waiting changes, readings and uploads for up to 5 s, and then closes the leaf
    /// for all its clones.
    ///
    /// The call does not wait if nothing is left to deliver, or once an attempt has reached no
    /// member. It releases the folder. Waiting calls of other threads then return, and later writes
    /// fail with [`LeafError::Closed`]. A second call does nothing.
    ///
    /// # Errors
    /// The leaf is closed in any case. [`LeafError::NotSynced`] counts the data that stays on the
    /// device until the next start. [`LeafError::Refused`] counts the [refused](Self::refused)
    /// changes.
    pub fn close(&self) -> Result<(), LeafError> {
        self.close_within(CLOSE_TIMEOUT)
    }

    /// Does the same as [`close`](Self::close) with another timeout, which may be zero.
    ///
    /// # Errors
    /// The same as for [`close`](Self::close).
    pub fn close_within(&self, timeout: Duration) -> Result<(), LeafError> {
        self.shared.close(timeout)
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        drop(self.0.close(CLOSE_TIMEOUT));
    }
}

impl Shared {
    /// Also logs its error, because a drop has no result, and programs in C often ignore it.
    fn close(&self, timeout: Duration) -> Result<(), LeafError> {
        let mut state = self.lock();
        if !timeout.is_zero() && state.can_deliver_more() {
            state.contact.last_attempt = LastAttempt::Due;
            state.contact.callers += 1;
            drop(state);
            self.wake();

            state = self.wait(timeout, |it| {
                !it.can_deliver_more() || it.contact.last_attempt == LastAttempt::Failed
            });
        }
        if state.store.is_none() {
            return Ok(());
        }

        let delivered = state.check_delivered();
        state.look_at_clock();
        state.save_confirmations();
        state.store = None;
        drop(state);

        self.wake();
        delivered
            .inspect_err(|error| tracing::warn!(%error, "the leaf has closed with unsent data"))
    }
}

impl State {
    /// Whether data waits that the members have neither refused nor blocked.
    fn can_deliver_more(&self) -> bool {
        let has_changes = self.core.replica.waiting().next().is_some() && !self.core.is_stuck();
        let readings = &self.device.readings;
        let has_uploads = self.device.uploads.awaited(u64::MAX).is_some();
        has_changes || !readings.has_sent(&readings.ends()) || has_uploads
    }

    /// Fails if the device has data that no member has.
    fn check_delivered(&self) -> Result<(), LeafError> {
        let uploads = self.device.uploads.list();
        let counts = [
            (self.core.replica.waiting().count() as u64, "change"),
            (self.report().readings_waiting, "reading"),
            (
                uploads.iter().filter(|it| !it.is_held).count() as u64,
                "upload",
            ),
        ];

        let left = counts.iter().filter(|(count, _)| *count > 0);
        let left = Vec::from_iter(left.map(|(count, noun)| match count {
            1 => format!("1 {noun}"),
            _ => format!("{count} {noun}s"),
        }));
        if !left.is_empty() {
            let left = left.join(", ");
            let reason = self.closing_delay();
            let message = format!("the next start sends the rest ({left}); {reason}");
            return Err(LeafError::NotSynced(message));
        }

        match self.core.replica.refused().len() {
            0 => Ok(()),
            refused => Err(LeafError::Refused(refused)),
        }
    }

    /// Returns the first reason why data stays on the device.
    fn closing_delay(&self) -> String {
        let (readings, uploads) = (&self.device.readings, &self.device.uploads);
        if let Some(refusal) = self.core.replica.obstacle() {
            refusal.to_string()
        } else if self.core.replica.waiting().next().is_some() {
            delay_of(self)
        } else if let Some(log) = readings.refused().next() {
            format!("the leaf has no right to the log {log}")
        } else if let Some((key, refusal)) = uploads.refused() {
            format!("the upload of {key} waits because {refusal}")
        } else if let Some(key) = uploads.awaited(u64::MAX) {
            self.upload_delay(key)
        } else {
            self.device_delay()
        }
    }
}
