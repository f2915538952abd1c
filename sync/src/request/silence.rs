//! Timeouts that limit the silence of replicas, and not the total time of a request.

use core::time::Duration;

/// Creates and recognizes such timeouts. The released types of requests hold a plain `Duration`,
/// so whole seconds and one nanosecond are the mark. The cores count microseconds.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct Silence;

impl Silence {
    /// The default timeout of requests.
    pub const DEFAULT: Duration = Self::of_secs(5);

    /// The longest wait on a busy link. The largest object takes 70 minutes at 64 kbit/s.
    pub const TOTAL_MAX: Duration = Duration::from_hours(2);

    #[must_use]
    pub const fn of_secs(seconds: u64) -> Duration {
        Duration::new(seconds, 1)
    }

    #[must_use]
    pub const fn is_limited_by(timeout: Duration) -> bool {
        timeout.subsec_nanos() == 1 && timeout.as_secs() > 0
    }
}
