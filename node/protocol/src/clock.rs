//! The clocks of a machine.

use meshwork_membership::Time;

/// The readings of a machine's two clocks at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clock {
    /// The time since the start of the node, which determines timeouts.
    pub now: Time,
    /// The time of day in milliseconds since 1970, which determines when keys expire.
    pub wall_ms: u64,
}
