//! The streams of a link: reading, writing, and control frames.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::io::{ReadHalf, WriteHalf};
use libp2p::Stream;
use libp2p::swarm::ConnectionId;
use meshwork_base::locked::Locked;
use meshwork_membership::NodeId;
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;

use super::admit::{TaskReport, tell};
use super::bypass::Bypass;
use super::event::{Class, DownReason, NetEvent};
use super::flow::FlowControl;
use super::frames::{FrameReader, FrameWriter, ReadFrame, WriteFrame};
use super::fused::Fused;
use super::large::{Arriving, LeavingPayloads, PIECE_BYTES};
use super::refusal::RefuseReason;
use super::shared::{LaneEnd, NetShared};
use super::silence::Usage;
use super::stats::add;
use super::wire::{DecodeFrame, FlowReport, Kind, Whereabouts, decode_invites};

/// The activity of a link, and the control frames that each stream has to send.
#[derive(Debug)]
pub(super) struct Pulse {
    pub(super) flow: Arc<FlowControl>,
    pub(super) bypass: Bypass,
    /// Counts the reads that returned data.
    heard: Arc<AtomicU64>,
    /// Counts payload frames in both directions.
    used: AtomicU64,
    /// Number of received frames that wait for the application.
    waiting: AtomicU64,
    pub(super) usage: Usage,
    lanes: [LaneControl; 3],
    /// Messages of the driver to the driver of the peer, which are sent on the gossip stream.
    told: Locked<Vec<(Kind, Vec<u8>)>>,
}

/// Control frames that a writer sends before its next payload.
#[derive(Debug, Default)]
struct LaneControl {
    ping: AtomicBool,
    pong: AtomicBool,
    /// This node has room for the payload that the peer announced.
    room: AtomicBool,
    /// The peer has room for the payload that was announced to it.
    room_there: AtomicBool,
    due: Notify,
}

impl Pulse {
    pub(super) fn new(flow: FlowControl) -> Self {
        Self {
            flow: Arc::new(flow),
            bypass: Bypass::default(),
            heard: Arc::default(),
            used: AtomicU64::new(0),
            waiting: AtomicU64::new(0),
            usage: Usage::default(),
            lanes: Default::default(),
            told: Locked::default(),
        }
    }

    /// Whether the peer answers a ping within `patience` and two round trips. If frames wait for
    /// this node's own application, the link counts as alive, because the answer may be behind them.
    pub(super) async fn is_alive(&self, patience: Duration) -> bool {
        let patience = patience + self.flow.round_trip().unwrap_or_default() * 2;
        let before = self.heard.load(Ordering::Relaxed);
        self.request_ping(Class::Gossip);
        let heard = async {
            while self.heard.load(Ordering::Relaxed) == before {
                tokio::time::sleep(patience / 64).await;
            }
        };
        timeout(patience, heard).await.is_ok() || self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Sends a message to the driver of the peer.
    pub(super) fn tell(&self, kind: Kind, contents: Vec<u8>) {
        let mut told = self.told.lock();
        if told.len() < TOLD_MAX {
            told.push((kind, contents));
            self.lane(Class::Gossip).due.notify_one();
        }
    }

    /// Returns a counter that grows with received data. It also grows while frames wait for this
    /// node's own application, because the answer of the peer may be behind them.
    pub(super) fn heard(&self) -> u64 {
        if self.waiting.load(Ordering::Relaxed) > 0 {
            self.heard.fetch_add(1, Ordering::Relaxed);
        }
        self.heard.load(Ordering::Relaxed)
    }

    /// Sends a ping to the peer.
    pub(super) fn ask(&self) {
        self.request_ping(Class::Gossip);
    }

    /// Returns the counter of received data, for streams beside those of the link.
    pub(super) fn hearing(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.heard)
    }

    /// Records that a payload was sent or received.
    pub(super) fn note_use(&self) {
        self.used.fetch_add(1, Ordering::Relaxed);
        self.usage.note();
    }

    /// Returns the number of payload frames in both directions.
    pub(super) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    pub(super) fn request_ping(&self, class: Class) {
        self.request(class, |lane| &lane.ping);
    }

    fn request(&self, class: Class, what: impl FnOnce(&LaneControl) -> &AtomicBool) {
        let lane = self.lane(class);
        what(lane).store(true, Ordering::Release);
        lane.due.notify_one();
    }

    fn lane(&self, class: Class) -> &LaneControl {
        let [gossip, data, bulk] = &self.lanes;
        match class {
            Class::Gossip => gossip,
            Class::Data => data,
            Class::Bulk => bulk,
        }
    }
}

/// The state that the reader and the writer of a stream share.
#[derive(Debug, Clone)]
pub(super) struct LaneTask {
    pub(super) peer: NodeId,
    pub(super) class: Class,
    pub(super) conn: ConnectionId,
    pub(super) pulse: Arc<Pulse>,
    pub(super) shared: Arc<NetShared>,
    pub(super) reports: mpsc::Sender<TaskReport>,
}

impl LaneTask {
    pub(super) async fn read(self, mut reader: FrameReader<ReadHalf<Fused<Stream>>>) -> DownReason {
        let mut arriving = Arriving::default();
        reader.count_in(Arc::clone(&self.pulse.heard));
        loop {
            let deadline = arriving.deadline();
            let read = tokio::select! {
                biased;
                read = reader.next(self.shared.limits.frame_bytes_max) => read,
                () = arriving.find_room() => {
                    self.pulse.request(self.class, |lane| &lane.room);
                    continue;
                }
                () = Arriving::late(deadline) => match arriving.progress(reader.position()) {
                    Ok(()) => continue,
                    Err(_stalled) => return DownReason::Violation,
                },
            };
            let (kind, bytes) = match read {
                Ok(Some(frame)) => frame,
                Ok(None) => return DownReason::Closed,
                Err(error) => return read_failure(&error),
            };
            let taken = match kind {
                Kind::Payload => self.deliver(bytes).await,
                Kind::Pong => Ok(()),
                Kind::Ping => {
                    self.pulse.request(self.class, |lane| &lane.pong);
                    Ok(())
                }
                Kind::Refused => Err(refused(&bytes)),
                Kind::Announce | Kind::Room | Kind::Piece => {
                    self.take_long(kind, &bytes, &mut arriving).await
                }
                Kind::Whereabouts if self.is_control() => self.hear_of_ways(&bytes).await,
                Kind::Invites if self.is_control() => self.hear_of_invites(&bytes).await,
                Kind::Report if self.is_control() => FlowReport::decode(&bytes)
                    .map(|report| self.pulse.flow.handle_report(&report))
                    .map_err(|_malformed| DownReason::Violation),
                Kind::Stream
                | Kind::Packed
                | Kind::Report
                | Kind::Hello
                | Kind::Reply
                | Kind::Join
                | Kind::JoinAnswer
                | Kind::Whereabouts
                | Kind::Invites => Err(DownReason::Violation),
            };
            if let Err(reason) = taken {
                return reason;
            }
        }
    }

    /// Handles a frame that belongs to a payload longer than one frame.
    async fn take_long(
        &self,
        kind: Kind,
        bytes: &Bytes,
        arriving: &mut Arriving,
    ) -> Result<(), DownReason> {
        let violation = |_misused| DownReason::Violation;
        match (kind, bytes.as_array()) {
            (Kind::Announce, Some(length)) => {
                let bytes = u32::from_le_bytes(*length);
                if bytes > self.shared.limits.payload_bytes_max {
                    return Err(DownReason::TooLarge { bytes });
                }
                let announced = arriving.announce(bytes, &self.shared.large);
                announced.map_err(violation)
            }
            (Kind::Piece, _) => {
                let Some((whole, _room)) = arriving.add(bytes).map_err(violation)? else {
                    return Ok(());
                };
                self.deliver(whole).await
            }
            (Kind::Room, _) => {
                self.pulse.request(self.class, |lane| &lane.room_there);
                Ok(())
            }
            _ => Err(DownReason::Violation),
        }
    }

    /// Whether this stream also carries reports, and the messages between drivers.
    fn is_control(&self) -> bool {
        self.class == Class::Gossip
    }

    async fn hear_of_invites(&self, bytes: &[u8]) -> Result<(), DownReason> {
        let records = decode_invites(bytes).map_err(|_malformed| DownReason::Violation)?;
        let peer = self.peer;
        let told = NetEvent::Invites { peer, records };
        let taken = self.shared.events.send(told).await;
        taken.then_some(()).ok_or(DownReason::Shutdown)
    }

    async fn hear_of_ways(&self, bytes: &[u8]) -> Result<(), DownReason> {
        let told = Whereabouts::decode(bytes).map_err(|_malformed| DownReason::Violation)?;
        let (id, peer) = (self.conn, self.peer);
        tell(&self.reports, TaskReport::Whereabouts { id, peer, told }).await;
        Ok(())
    }

    async fn deliver(&self, bytes: Bytes) -> Result<(), DownReason> {
        let counters = &self.shared.counters;
        add(&counters.frames_in, 1);
        add(&counters.bytes_in, bytes.len() + super::wire::Header::BYTES);
        self.pulse.note_use();
        self.pulse.waiting.fetch_add(1, Ordering::Relaxed);
        let events = &self.shared.events;
        let taken = events.send_frame(self.peer, self.class, bytes).await;
        self.pulse.waiting.fetch_sub(1, Ordering::Relaxed);
        taken.then_some(()).ok_or(DownReason::Shutdown)
    }

    /// Writes queued frames. Ends with [`DownReason::Shutdown`] when the route is closed and all
    /// queued frames were sent.
    pub(super) async fn write(
        self,
        mut writer: FrameWriter<WriteHalf<Fused<Stream>>>,
        mut end: LaneEnd,
    ) -> DownReason {
        let (mut frames, mut leaving, mut open) = (Vec::new(), LeavingPayloads::default(), true);
        loop {
            let control = self.pulse.lane(self.class);
            tokio::select! {
                biased;
                () = control.due.notified() => {}
                count = end.frames.recv_many(&mut frames, BATCH_FRAMES_MAX), if open => {
                    open = count > 0;
                }
                () = self.pulse.flow.report_due(), if self.is_control() => {}
            }
            let done = !open && leaving.is_empty() && frames.is_empty();
            let written = match done {
                false => {
                    self.write_some(&mut writer, &mut frames, &mut leaving, &end)
                        .await
                }
                true => writer.close().await,
            };
            match written {
                Ok(()) if !done => {}
                Ok(()) => return DownReason::Shutdown,
                Err(WriteFrame::NotReading) => return DownReason::NotReading,
                Err(WriteFrame::Io(error)) => return lost(&error),
            }
        }
    }

    async fn write_some(
        &self,
        writer: &mut FrameWriter<WriteHalf<Fused<Stream>>>,
        frames: &mut Vec<Bytes>,
        leaving: &mut LeavingPayloads,
        end: &LaneEnd,
    ) -> Result<(), WriteFrame> {
        self.write_control(writer).await?;
        let frame_bytes_max = self.shared.limits.frame_bytes_max;
        for frame in frames.drain(..) {
            if u32::try_from(frame.len()).map_or(true, |bytes| bytes > frame_bytes_max) {
                leaving.add(frame);
                continue;
            }
            writer.put(Kind::Payload, &frame).await?;
            self.written(&frame, end);
        }
        let control = self.pulse.lane(self.class);
        if control.room_there.swap(false, Ordering::AcqRel)
            && let Some(payload) = leaving.take()
        {
            let piece_bytes_max = usize::try_from(frame_bytes_max).unwrap_or(usize::MAX);
            for piece in payload.chunks(PIECE_BYTES.min(piece_bytes_max).max(1)) {
                writer.put(Kind::Piece, piece).await?;
                self.write_control(writer).await?;
            }
            self.written(&payload, end);
        }
        if let Some(bytes) = leaving.announce() {
            writer.put(Kind::Announce, &bytes.to_le_bytes()).await?;
        }
        writer.flush().await
    }

    async fn write_control(
        &self,
        writer: &mut FrameWriter<WriteHalf<Fused<Stream>>>,
    ) -> Result<(), WriteFrame> {
        let control = self.pulse.lane(self.class);
        let due = [
            (&control.ping, Kind::Ping),
            (&control.pong, Kind::Pong),
            (&control.room, Kind::Room),
        ];
        for (due, kind) in due {
            if due.swap(false, Ordering::AcqRel) {
                writer.put(kind, &[]).await?;
            }
        }
        if self.is_control()
            && let Some(report) = self.pulse.flow.take_report()
        {
            writer.put(Kind::Report, &report.encode()).await?;
        }
        if self.class == Class::Gossip {
            let told = std::mem::take(&mut *self.pulse.told.lock());
            for (kind, contents) in told {
                writer.put(kind, &contents).await?;
            }
        }
        Ok(())
    }

    /// Records that a payload was written.
    fn written(&self, payload: &Bytes, end: &LaneEnd) {
        end.queued_bytes.fetch_sub(payload.len(), Ordering::Relaxed);
        self.pulse.note_use();
        let counters = &self.shared.counters;
        add(&counters.frames_out, 1);
        let bytes = payload.len() + super::wire::Header::BYTES;
        add(&counters.bytes_out, bytes);
    }
}

fn read_failure(error: &ReadFrame) -> DownReason {
    match error {
        ReadFrame::Io(error) => lost(error),
        ReadFrame::Decode(DecodeFrame::TooLarge { bytes, .. }) => {
            DownReason::TooLarge { bytes: *bytes }
        }
        ReadFrame::Decode(_) => DownReason::Violation,
    }
}

fn lost(error: &std::io::Error) -> DownReason {
    tracing::debug!(%error, "stream broke");
    DownReason::Lost
}

fn refused(contents: &[u8]) -> DownReason {
    match contents {
        [code] => {
            RefuseReason::from_code(*code).map_or(DownReason::Violation, DownReason::RefusedByPeer)
        }
        _ => DownReason::Violation,
    }
}

/// Maximum number of queued messages of the driver, which is more than it sends before a writer
/// handles them.
const TOLD_MAX: usize = 64;
/// Maximum number of frames in a batch. It fills a few packets, but does not delay control frames
/// for long.
const BATCH_FRAMES_MAX: usize = 256;
