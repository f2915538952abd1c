//! The link to one connected member: its start, its end, and its replacement by another connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use libp2p::Stream;
use libp2p::swarm::ConnectionId;
use meshwork_base::admission::ChainLinks;
use meshwork_base::internals::tasks::JoinSet;
use meshwork_membership::NodeId;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::admit::TaskReport;
use super::event::{Class, DownReason, NetEvent};
use super::flow::{FlowControl, StreamUse};
use super::handshake::{Framed, LAST_WORDS_TIMEOUT};
use super::lanes::{LaneTask, Pulse};
use super::path::LinkPath;
use super::refusal::RefuseReason;
use super::shared::{LaneEnd, NetShared};
use super::wire::Kind;

/// The part of a link that the driver keeps.
#[derive(Debug)]
pub(super) struct LinkHandle {
    pub(super) conn: ConnectionId,
    pub(super) peer: Arc<LinkPeer>,
    pub(super) pulse: Arc<Pulse>,
    end: watch::Sender<Option<DownReason>>,
    leaves: Arc<Leaves>,
}

/// State that a link shares with its replacement.
#[derive(Debug, Default)]
struct Leaves {
    /// Another connection replaces the link, and reports its end.
    is_followed: AtomicBool,
    /// The link has ended without a report, so the application still considers it up.
    is_up: AtomicBool,
    ended: CancellationToken,
}

/// The link to a member whose handshake succeeded.
#[derive(Debug)]
pub(super) struct MemberLink {
    conn: ConnectionId,
    peer: Arc<LinkPeer>,
    pulse: Arc<Pulse>,
    shared: Arc<NetShared>,
    reports: mpsc::Sender<TaskReport>,
    end: watch::Receiver<Option<DownReason>>,
    leaves: Arc<Leaves>,
}

/// The streams of a link, by class.
pub(super) type Lanes = [Framed; 3];

impl LinkHandle {
    /// Creates a handle and the link that it controls.
    pub(super) fn new(
        conn: ConnectionId,
        shared: &Arc<NetShared>,
        reports: mpsc::Sender<TaskReport>,
        peer: LinkPeer,
    ) -> (Self, MemberLink) {
        let (end, ends) = watch::channel(None);
        let handle = Self {
            conn,
            pulse: Arc::new(Pulse::new(FlowControl::new(&shared.limits))),
            peer: Arc::new(peer),
            end,
            leaves: Arc::default(),
        };
        let link = MemberLink {
            conn,
            peer: Arc::clone(&handle.peer),
            pulse: Arc::clone(&handle.pulse),
            shared: Arc::clone(shared),
            reports,
            end: ends,
            leaves: Arc::clone(&handle.leaves),
        };
        (handle, link)
    }

    /// Asks the link to end. Only the first reason counts.
    pub(super) fn end(&self, reason: DownReason) {
        self.end.send_if_modified(|end| {
            let first = end.is_none();
            end.get_or_insert(reason);
            first
        });
    }

    /// Announces that another connection will replace this link. The link continues until the other
    /// one is ready, so that the application always has a connection.
    pub(super) fn give_way(self) -> Self {
        self.leaves.is_followed.store(true, Ordering::Release);
        self
    }
}

/// Facts about the peer of a link.
#[derive(Debug)]
pub(super) struct LinkPeer {
    pub(super) id: NodeId,
    pub(super) path: LinkPath,
    pub(super) instance: u64,
    pub(super) name: String,
    /// The earliest expiry time in the certificate chain of the peer, in seconds since 1970.
    pub(super) expires_s: Option<u64>,
    /// Whether the peer can admit others.
    pub(super) may_admit: bool,
    /// The members in the certificate chain of the peer, with their issuers.
    pub(super) lineage: ChainLinks,
    /// The protocol version of the link.
    pub(super) version: u16,
    /// Whether this node dialled the peer.
    pub(super) dialed: bool,
}

impl MemberLink {
    /// Runs the link on the side that dialled. All streams are open, but the peer notices them only
    /// after data was sent on them.
    pub(super) async fn run_dialed(self, lanes: Lanes, after: Option<LinkHandle>) {
        self.pulse.request_ping(Class::Data);
        self.pulse.request_ping(Class::Bulk);
        self.run(lanes, after).await;
    }

    /// Runs the link on the side that was dialled. It welcomes the peer, and waits for the streams
    /// that the peer opens.
    pub(super) async fn run_accepted(
        self,
        mut gossip: Framed,
        welcome: Vec<u8>,
        mut opened: mpsc::Receiver<(Class, Stream)>,
        after: Option<LinkHandle>,
    ) {
        let limits = &self.shared.limits;
        let (patience, progress) = (limits.handshake_timeout, limits.progress_timeout);
        let rest = async {
            gossip.send(Kind::Reply, &welcome).await.ok()?;
            let (mut data, mut bulk) = (None, None);
            while data.is_none() || bulk.is_none() {
                let (class, stream) = opened.recv().await?;
                let framed = Framed::new(stream, progress);
                match class {
                    Class::Gossip => return None,
                    Class::Data => data = Some(framed),
                    Class::Bulk => bulk = Some(framed),
                }
            }
            data.zip(bulk)
        };
        let mut end = self.end.clone();
        let opened = tokio::select! {
            rest = timeout(patience, rest) => rest.ok().flatten(),
            _ = end.wait_for(Option::is_some) => None,
        };
        match opened {
            Some((data, bulk)) => self.run([gossip, data, bulk], after).await,
            None => {
                self.shared.counters.refused.count(RefuseReason::Timeout);
                if take_over(after).await {
                    self.tell_end(DownReason::Lost).await;
                }
            }
        }
    }

    /// Reports the link as up, transfers frames until the link ends, and reports the reason.
    async fn run(self, lanes: Lanes, after: Option<LinkHandle>) {
        if take_over(after).await {
            self.tell_down(DownReason::Replaced).await;
        }
        let Self { peer, shared, .. } = &self;
        let up = NetEvent::Up {
            peer: peer.id,
            addr: peer.path.address,
            instance: peer.instance,
            name: peer.name.clone(),
            lineage: peer.lineage.clone(),
            may_admit: peer.may_admit,
        };
        // The route must exist before the event is sent, so that the application can answer to
        // `Up`.
        let limits = &shared.limits;
        let bytes_max = limits.payload_bytes_max.max(limits.frame_bytes_max);
        let ends = shared.open_route(Arc::clone(peer), bytes_max, Arc::clone(&self.pulse.flow));
        let reason = match shared.events.send(up).await {
            true => self.carry(lanes, ends).await,
            false => DownReason::Shutdown,
        };
        let reason = match reason == DownReason::Closed && self.pulse.usage.is_over() {
            true => DownReason::Idle,
            false => reason,
        };
        shared.close_route(peer.id);
        self.tell_end(reason).await;
    }

    /// Reports the end of the link, unless the replacing connection does so.
    async fn tell_end(&self, reason: DownReason) {
        match self.leaves.is_followed.load(Ordering::Acquire) {
            true => self.leaves.is_up.store(true, Ordering::Release),
            false => self.tell_down(reason).await,
        }
    }

    async fn tell_down(&self, reason: DownReason) {
        let peer = self.peer.id;
        tracing::debug!(%peer, ?reason, "link down");
        let down = NetEvent::Down { peer, reason };
        if !self.shared.events.send(down).await {
            tracing::debug!("an event was not delivered, because its receiver has stopped");
        }
    }

    async fn carry(&self, lanes: Lanes, ends: [LaneEnd; 3]) -> DownReason {
        let (mut readers, mut writers) = (JoinSet::new(), JoinSet::new());
        for (framed, end) in lanes.into_iter().zip(ends) {
            let Framed { reader, writer } = match end.class {
                Class::Gossip => framed,
                Class::Data | Class::Bulk => framed.paced(&self.pulse.flow, StreamUse::Frames),
            };
            let lane = LaneTask {
                peer: self.peer.id,
                class: end.class,
                conn: self.conn,
                pulse: Arc::clone(&self.pulse),
                shared: Arc::clone(&self.shared),
                reports: self.reports.clone(),
            };
            readers.spawn(lane.clone().read(reader));
            writers.spawn(lane.write(writer, end));
        }
        let mut end = self.end.clone();
        let reason = tokio::select! {
            Some(read) = readers.join_next() => read.unwrap_or_else(resume),
            Some(written) = writers.join_next() => written.unwrap_or_else(resume),
            reason = end.wait_for(Option::is_some) => {
                reason.ok().and_then(|reason| *reason).unwrap_or(DownReason::Shutdown)
            }
        };
        self.pulse.flow.end();
        match reason {
            DownReason::Closed => self.drain(LastWords::Reading, readers, writers).await,
            DownReason::Shutdown | DownReason::Idle | DownReason::Expired => {
                self.drain(LastWords::Writing, readers, writers).await;
            }
            DownReason::Lost
            | DownReason::NotReading
            | DownReason::TooLarge { .. }
            | DownReason::Violation
            | DownReason::RefusedByPeer(_)
            | DownReason::Replaced
            | DownReason::Cut
            | DownReason::Removed
            | DownReason::Unadmitted => {}
        }
        reason
    }

    /// Closes the streams in order. The closing side sends its queued frames, and then reads until
    /// the peer has closed its streams. The peer reads all streams to their end before it closes
    /// its own, which confirms that all frames have arrived.
    async fn drain(
        &self,
        last: LastWords,
        mut readers: JoinSet<DownReason>,
        mut writers: JoinSet<DownReason>,
    ) {
        let drained = async {
            if last == LastWords::Reading {
                while readers.join_next().await.is_some() {}
            }
            self.shared.close_route(self.peer.id);
            while writers.join_next().await.is_some() {}
            while readers.join_next().await.is_some() {}
        };
        if timeout(LAST_WORDS_TIMEOUT, drained).await.is_err() {
            tracing::debug!(peer = %self.peer.id, "frames may have been lost at the end");
        }
    }
}

/// The first step of an orderly end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastWords {
    /// Read all streams to their end, because the peer has closed the link.
    Reading,
    /// Write the queued frames, because this node closes the link.
    Writing,
}

impl Drop for MemberLink {
    fn drop(&mut self) {
        self.leaves.ended.cancel();
    }
}

/// Ends the link that is being replaced. Returns whether the application still considers it up.
async fn take_over(earlier: Option<LinkHandle>) -> bool {
    let Some(earlier) = earlier else {
        return false;
    };
    earlier.end(DownReason::Replaced);
    earlier.leaves.ended.cancelled().await;
    earlier.leaves.is_up.load(Ordering::Acquire)
}

/// Propagates the panic of a task.
fn resume(error: tokio::task::JoinError) -> DownReason {
    match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_cancelled) => DownReason::Shutdown,
    }
}
