//! The measured state of a link, from which deadlines and windows follow.
//!
//! A link is a reliable stream, so a frame that waits in it is not lost. A link has a *backlog*
//! while its line holds up frames, and still delivers bytes. Deadlines stand still during this time.

use core::time::Duration;

use meshwork_membership::Time;

/// The round trip, the rates and the backlog of a link. The default stands for a link without delay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkFlow {
    /// The round trip of a short frame, without the time that the peer needs for a request.
    pub round_trip: Duration,
    /// The bytes per second that reached the peer in the latest transfer, or 0 before the first one.
    pub send_rate: u64,
    /// The same for the bytes from the peer.
    pub receive_rate: u64,
    /// The latest time with a backlog of frames to the peer.
    pub sending_at: Time,
    /// The latest time with a backlog of frames from the peer.
    pub receiving_at: Time,
    /// The latest time at which bytes of a transfer arrived at either end.
    pub delivered_at: Time,
}

impl LinkFlow {
    /// The round trip below which both ends count as being on the same local network.
    pub const LOCAL: Duration = Duration::from_millis(3);

    /// The latest time with a backlog in either direction.
    #[must_use]
    pub fn busy_at(&self) -> Time {
        self.sending_at.max(self.receiving_at)
    }

    /// The time at which a request that was sent at `since` counts as unanswered, if the peer
    /// needs up to `patience` for it. A backlog postpones this time, so a timer checks it again
    /// when it fires.
    #[must_use]
    pub fn silent_at(&self, since: Time, patience: Duration) -> Time {
        since.max(self.busy_at()) + patience.saturating_add(self.round_trip.saturating_mul(2))
    }

    /// The unacknowledged bytes that keep the line to the peer full, and let its rate grow.
    #[must_use]
    pub fn send_window(&self) -> usize {
        self.window(self.send_rate)
    }

    /// The requested bytes that keep the line from the peer full, and let its rate grow.
    #[must_use]
    pub fn receive_window(&self) -> usize {
        self.window(self.receive_rate)
    }

    fn window(&self, rate: u64) -> usize {
        let bytes = u128::from(rate).saturating_mul(self.round_trip.as_micros() * 4) / 1_000_000;
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }
}
