//! Timers for the wall clock.

use std::time::Duration;

use crate::wall_clock::{now_ms, until};

/// Waits until the clock of this machine shows a time, in milliseconds since 1970.
///
/// The clock is read every few seconds, because it may be set, and timers stop while a machine
/// sleeps. The function waits for a moment even if the time has passed, so that a surrounding loop
/// does not spin. Dropping the future has no effect.
pub async fn reach(ms: u64) {
    loop {
        tokio::time::sleep(until(ms).min(READ_EVERY)).await;
        if now_ms() >= ms {
            return;
        }
    }
}

/// Maximum delay after which a change of the clock is noticed.
const READ_EVERY: Duration = Duration::from_secs(5);
