//! Measures a link, and paces its streams.
//!
//! The receiver of a stream reports how much of it has arrived. The sender keeps the unreported
//! bytes of all streams within a [window], and probes the round trip while it sends. Reports and
//! probes travel on the gossip stream, which is not paced. This works above the transport, so it
//! also covers TCP, WebSockets and relays.

mod meter;
mod state;
#[cfg(test)]
mod tests;
mod window;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use flate2::Compression;
use meshwork_base::locked::Locked;
use meshwork_base::wall_clock::now_ms;
use meshwork_membership::Time;
use meshwork_protocol::node_clock::NodeClock;
use meshwork_sync::LinkFlow;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use self::meter::{Demand, HELD_UP};
pub(crate) use self::state::StreamUse;
use self::state::{FlowState, REPORT_BYTES_MIN};
use self::window::SendWindow;
pub(crate) use self::window::scaled;
use super::config::NetLimits;
use super::wire::FlowReport;

/// The flow control that all streams of a link share.
#[derive(Debug)]
pub(crate) struct FlowControl {
    state: Locked<FlowState>,
    clock: NodeClock,
    has_ended: AtomicBool,
    frame_bytes_max: u32,
    /// Wakes the writers that wait for the window.
    room: Notify,
    /// Wakes the writer of reports.
    report: Notify,
}

/// The account of the sending half of a stream.
#[derive(Debug)]
pub(crate) struct Outflow {
    link: Arc<FlowControl>,
    pub(crate) id: u64,
}

/// The account of the receiving half of a stream.
#[derive(Debug)]
pub(crate) struct Inflow {
    pub(crate) link: Arc<FlowControl>,
    id: u64,
    /// The number by which the peer knows the stream.
    pub(crate) peer_id: Option<u64>,
    usage: StreamUse,
    /// The position at the last call, and the latest reported one.
    positions: (u64, u64),
    demand: Demand,
}

impl FlowControl {
    pub(crate) fn new(limits: &NetLimits) -> Self {
        let bytes_max = 2 * u64::from(limits.stream_window_bytes);
        let window = SendWindow::new(bytes_max, now_ms().wrapping_mul(1_000));
        Self {
            state: Locked::new(FlowState::new(window)),
            clock: NodeClock::start(),
            has_ended: AtomicBool::new(false),
            frame_bytes_max: limits.frame_bytes_max,
            room: Notify::new(),
            report: Notify::new(),
        }
    }

    /// Opens the accounts of a stream on which nothing was sent or received yet.
    pub(crate) fn open(self: &Arc<Self>, usage: StreamUse) -> (Inflow, Outflow) {
        let (link, id) = (Arc::clone(self), self.change(|state, _| state.open(usage)));
        let outflow = Outflow {
            link: Arc::clone(self),
            id,
        };
        let inflow = Inflow {
            link,
            id,
            peer_id: None,
            usage,
            positions: (0, 0),
            demand: Demand::Met,
        };
        (inflow, outflow)
    }

    /// Ends the pacing, because no more reports may arrive.
    pub(crate) fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
        self.room.notify_waiters();
    }

    pub(crate) fn round_trip(&self) -> Option<Duration> {
        self.state.lock().window.base()
    }

    pub(crate) fn latest_round_trip(&self) -> Option<Duration> {
        self.state.lock().window.latest_round_trip()
    }

    /// Returns the present estimate, with times of `clock`.
    pub(crate) fn estimate(&self, clock: &NodeClock) -> LinkFlow {
        let mut flow = self.state.lock().estimate(self.clock.now());
        for at in [
            &mut flow.sending_at,
            &mut flow.receiving_at,
            &mut flow.delivered_at,
        ] {
            if *at > Time::ZERO {
                *at = clock.convert(*at, &self.clock);
            }
        }
        flow
    }

    /// Waits for the time of the next report.
    pub(crate) async fn report_due(&self) {
        loop {
            let at = self.state.lock().report_at();
            let wait = at.map(|at| at.since(self.clock.now()));
            match wait {
                Some(Duration::ZERO) => return,
                Some(wait) => tokio::select! {
                    () = sleep(wait) => return,
                    () = self.report.notified() => {}
                },
                None => self.report.notified().await,
            }
        }
    }

    pub(crate) fn take_report(&self) -> Option<FlowReport> {
        self.state.lock().take_report(self.clock.now())
    }

    pub(crate) fn handle_report(&self, report: &FlowReport) {
        self.change(|state, now| state.handle_report(now, report));
        self.room.notify_waiters();
    }

    fn change<T>(&self, change: impl FnOnce(&mut FlowState, Time) -> T) -> T {
        let mut state = self.state.lock();
        let before = state.report_at();
        let result = change(&mut state, self.clock.now());
        if state.report_at() != before {
            self.report.notify_one();
        }
        result
    }
}

impl Outflow {
    /// Waits up to `patience` for room in the window, and returns how many of the `wanted` bytes
    /// to send.
    pub(crate) async fn admit(&self, wanted: usize, patience: Duration) -> usize {
        let link = &self.link;
        let admitted = async {
            loop {
                let room = link.room.notified();
                if link.has_ended.load(Ordering::Acquire) {
                    return wanted as u64;
                }
                match link.change(|state, now| state.admit(now, self.id, wanted as u64)) {
                    0 => room.await,
                    bytes => return bytes,
                }
            }
        };
        let admitted = timeout(patience, admitted).await;
        let bytes = admitted.unwrap_or_else(|_| link.state.lock().force(self.id, wanted as u64));
        usize::try_from(bytes).unwrap_or(wanted)
    }

    /// The positions of the bytes that were sent and still await a report.
    pub(crate) fn unreported(&self) -> Range<u64> {
        self.link.state.lock().unreported(self.id)
    }

    /// The strongest compression that keeps up with the line, and the limit for a packed frame.
    pub(crate) fn compression(&self) -> Option<(Compression, u32)> {
        let state = self.link.state.lock();
        let level = match state.sent.rate {
            _ if state.window.is_local() => return None,
            ..2_000_000 => 6,
            2_000_000..20_000_000 => 2,
            _ => return None,
        };
        Some((Compression::new(level), self.link.frame_bytes_max))
    }
}

impl Drop for Outflow {
    fn drop(&mut self) {
        self.link.state.lock().close(self.id);
    }
}

impl Inflow {
    /// Records that the stream was read up to `position`, where `partial` bytes of a frame wait
    /// for the rest.
    pub(crate) fn note(&mut self, position: u64, partial: usize) {
        if std::mem::replace(&mut self.positions.0, position) == position {
            return;
        }
        let demand = if partial > 0 {
            Demand::Waiting
        } else {
            Demand::Met
        };
        let before = std::mem::replace(&mut self.demand, demand);
        let bytes = position - self.positions.1;
        if bytes < REPORT_BYTES_MIN && (before, demand) == (Demand::Met, Demand::Met) {
            return;
        }
        self.link.change(|state, now| {
            let round_trip = state.round_trip();
            match (self.usage, demand) {
                (StreamUse::Frames, Demand::Waiting) => {
                    state.received.hold(now, self.id, now + HELD_UP, round_trip)
                }
                (StreamUse::Frames, Demand::Met) => state.received.clear(now, self.id),
                (StreamUse::Content, _) => {}
            }
            if bytes >= REPORT_BYTES_MIN {
                self.positions.1 = position;
                state.received.count(now, bytes, before, round_trip);
                if let Some(stream) = self.peer_id {
                    state.confirm(stream, position, bytes);
                }
            }
        });
    }
}
