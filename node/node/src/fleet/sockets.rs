//! Carries the sessions of leaves over their WebSockets, within limits of time and memory.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use meshwork_base::admission::Keypair;
use meshwork_base::internals::tasks::{JoinSet, spawn};
use meshwork_base::platform::{descriptor_limit, memory_bytes};
use meshwork_leaf::channel::{Channel, HEARTBEAT_S, Handshake};
use meshwork_leaf::packing::pack;
use meshwork_leaf_core::internals::{FileRequest, MemberCapabilities};
use meshwork_leaf_core::{
    Denial, FromDevice, Greeting, Hello, LeafId, ToDevice, ToLeaf, ToMember, decode, decode_marked,
    encode, encode_marked,
};
use meshwork_net::{LeafSocket, Net};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::feeds::LeafHub;
use super::file_intake::{FileIntake, FileLink};
use super::session::LeafSession;
use crate::mesh::Mesh;

struct LeafServer {
    hub: Arc<LeafHub>,
    keypair: Keypair,
    net: Net,
    /// Permits for sessions that are opening. A longer queue would outlast the leaves' patience.
    arriving: Semaphore,
    /// Permits for the bytes of messages in transit, of all leaves together.
    bytes: Semaphore,
    files: Arc<FileIntake>,
}

/// The answer for a piece of a file, while the member reads it.
type FileRead = BoxFuture<'static, ToDevice>;

const HEARTBEAT: Duration = Duration::from_secs(HEARTBEAT_S);
/// The interval without a majority. A leaf sends its held changes again only after a heartbeat.
const HEARTBEAT_OFFLINE: Duration = Duration::from_secs(10);
/// The time for each round trip of the handshake, and again for opening the session.
const OPENS_WITHIN: Duration = Duration::from_secs(15);
/// The time for one piece of a message. A proxy before a slow line may hold many pieces.
const PIECE_WITHIN: Duration = Duration::from_secs(600);
/// The average time between the requests of a leaf, and the credit that an idle leaf saves.
const PACE: Duration = Duration::from_millis(10);
const BURST: Duration = Duration::from_secs(2);

/// Begins to serve leaves, to accept tickets with many uses, and to mirror prefixes.
pub(crate) fn start(mesh: &Mesh, keypair: Keypair) {
    let Some(net) = mesh.running.net.clone() else {
        return;
    };
    let (task, (hub, feeds)) = (mesh.running.background.begin(), LeafHub::new(mesh));
    LeafHub::slot(mesh).get_or_init(|| Arc::downgrade(&hub));
    let (arriving, bytes) = (Semaphore::new(1_024), Semaphore::new(128 << 20));
    let server = Arc::new(LeafServer {
        hub,
        keypair,
        net,
        arriving,
        bytes,
        files: Arc::new(FileIntake::new()),
    });
    spawn(async move {
        let (mesh, mut connections) = (&server.hub.mesh, JoinSet::new());
        tokio::select! {
            () = task.is_over() => {}
            () = mesh.running.stop.cancelled() => {}
            () = feeds => {}
            () = mesh.admit_members() => {}
            _ = mesh.carry_files() => {}
            _ = mesh.mirror_prefixes() => {}
            _ = mesh.mirror_sites() => {}
            _ = mesh.unbundle_for_old_members() => {}
            _ = server.accept(&mut connections) => {}
        }
        connections.shutdown().await;
        drop((server, task));
    });
}

/// Leaves get up to three quarters of the file descriptors, and a quarter of the memory.
fn connections_max() -> usize {
    let by_descriptors = descriptor_limit().map_or(u64::MAX, |it| it.saturating_sub(128) / 4 * 3);
    let by_memory = memory_bytes().unwrap_or(2 << 30) / 4 / 50_000;
    by_descriptors
        .min(by_memory)
        .try_into()
        .unwrap_or(usize::MAX)
}

impl LeafServer {
    async fn accept(self: &Arc<Self>, connections: &mut JoinSet<Option<()>>) -> Option<()> {
        let (mut sockets, limit) = (self.net.accept_leaves(), connections_max());
        loop {
            let socket = tokio::select! {
                Some(_) = connections.join_next() => continue,
                socket = sockets.recv() => socket?,
            };
            if connections.len() < limit && self.arriving.available_permits() > 0 {
                connections.spawn(Arc::clone(self).serve(socket));
            } else if (self.hub.counts.overloaded.fetch_add(1, Relaxed) + 1).is_power_of_two() {
                tracing::warn!(
                    connected = connections.len(),
                    limit,
                    "a leaf has to try again or elsewhere: too many are connected, or are connecting at once"
                );
            }
        }
    }

    // Rare steps are boxed, because the memory of an idle leaf is the size of this future.
    async fn serve(self: Arc<Self>, mut socket: LeafSocket) -> Option<()> {
        let (mut channel, (id, hello, greeting)) =
            Box::pin(timeout(2 * OPENS_WITHIN, self.authenticate(&mut socket)))
                .await
                .ok()??;
        let arriving = self.arriving.try_acquire().ok()?;
        let opened = Box::pin(timeout(
            OPENS_WITHIN,
            LeafSession::open(&self.hub, id, hello, greeting),
        ))
        .await;
        drop(arriving);
        let mut session = opened.unwrap_or(Err(Denial::Unavailable));
        let denial = match &mut session {
            Ok(session) => {
                let denial = self.carry(&mut socket, &mut channel, session).await;
                denial.map(|it| session.readable(it))
            }
            Err(denial) => Some(*denial),
        };
        if let Some(denial) = denial {
            self.hub.counts.denied.fetch_add(1, Relaxed);
            tracing::debug!(leaf = %id, %denial, "a leaf was denied");
            self.send(&mut socket, &mut channel, encode(&ToLeaf::Denied(denial)))
                .await;
        }
        drop(socket);
        Box::pin(session.ok()?.close()).await
    }

    async fn authenticate(
        &self,
        socket: &mut LeafSocket,
    ) -> Option<(Channel, (LeafId, Hello, Option<Greeting>))> {
        let first = timeout(OPENS_WITHIN, socket.receive()).await.ok()??;
        let (mut channel, answer) = Handshake::answer(&first)?;
        socket.send(answer).await?;
        let proof = channel.prove_member(&self.keypair.secret(), &self.net.credential().encode());
        self.send(socket, &mut channel, proof).await?;
        let proof = channel.open(&socket.receive().await?).ok()??;
        channel.check_leaf(&proof).map(|leaf| (channel, leaf))
    }

    /// Serves a leaf until its connection breaks, or it is denied.
    async fn carry(
        &self,
        socket: &mut LeafSocket,
        channel: &mut Channel,
        session: &mut LeafSession,
    ) -> Option<Denial> {
        let (mut heartbeat, mut paid_until) = (pin!(sleep(HEARTBEAT)), Instant::now());
        let (mut received, mut received_at): (Vec<SemaphorePermit<'_>>, _) =
            (Vec::new(), Instant::now());
        let mut piece: Option<FileRead> = None;
        let mut files = FileLink::default();
        loop {
            if session.reports_no_majority() {
                let soon = heartbeat.deadline().min(Instant::now() + HEARTBEAT_OFFLINE);
                heartbeat.as_mut().reset(soon);
            }
            while let Some(message) = next_message(session) {
                self.send(socket, channel, message).await?;
            }
            let handled = tokio::select! {
                () = session.news() => session.handle_news().await,
                () = &mut heartbeat => {
                    (received.is_empty() || received_at.elapsed() < PIECE_WITHIN).then_some(())?;
                    heartbeat.as_mut().reset(Instant::now() + HEARTBEAT);
                    files.handle_heartbeat();
                    Box::pin(session.handle_heartbeat()).await
                }
                Some(answer) = OptionFuture::from(piece.as_mut()) => {
                    piece = None;
                    self.send(socket, channel, encode_marked(&answer)).await?;
                    Ok(())
                }
                Some(answer) = files.answer() => {
                    self.send(socket, channel, answer.encode()).await?;
                    Ok(())
                }
                frame = socket.receive() => {
                    let frame = frame?;
                    received_at = Instant::now();
                    let Some(message) = channel.open(&frame).ok()? else {
                        received.push(self.reserve(frame.len())?);
                        continue;
                    };
                    paid_until = paid_until.max(received_at) + PACE;
                    if paid_until > received_at + BURST {
                        Box::pin(sleep_until(paid_until - BURST)).await;
                    }
                    let _received = std::mem::take(&mut received);
                    if let Some(request) = FileRequest::decode(&message) {
                        Box::pin(self.handle_file(session, &mut files, request)).await
                    } else {
                        let handled = Box::pin(handle(session, &mut piece, message)).await;
                        handled.map(|cost| paid_until += cost)
                    }
                }
            };
            if let Err(denial) = handled {
                return Some(denial);
            }
        }
    }

    async fn handle_file(
        &self,
        session: &mut LeafSession,
        files: &mut FileLink,
        request: FileRequest,
    ) -> Result<(), Denial> {
        // A device has one request open at most. Further ones would pile up in memory.
        if files.is_busy() {
            return Err(Denial::Malformed);
        }

        let receiver = session.file_receiver(&request).await?;
        files.begin(&self.files, receiver, request);
        Ok(())
    }

    fn reserve(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let permit = self.bytes.try_acquire_many(bytes.try_into().ok()?);
        permit
            .inspect_err(|_| {
                self.hub.counts.overloaded.fetch_add(1, Relaxed);
            })
            .ok()
    }

    async fn send(
        &self,
        socket: &mut LeafSocket,
        channel: &mut Channel,
        mut message: Vec<u8>,
    ) -> Option<()> {
        if channel.peer_unpacks {
            message = pack(message);
        }
        // A short message gets through while long ones have taken all room.
        let _reserved = self.reserve(message.len().saturating_sub(8 << 10))?;
        for frame in channel.seal(&message) {
            timeout(PIECE_WITHIN, socket.send(frame)).await.ok()??;
        }
        Some(())
    }
}

fn next_message(session: &mut LeafSession) -> Option<Vec<u8>> {
    if let Some(notice) = session.poll_notice() {
        return Some(notice.encode());
    }
    let for_device = session.poll_device_message().map(encode_for_device);
    for_device.or_else(|| {
        let message = session.poll_message()?;
        // The mark follows the message, where a leaf before release 0.5.0 skips it.
        let is_marked = session.has_too_many_keys && matches!(message, ToLeaf::Compared { .. });
        Some(if is_marked {
            encode(&(message, true))
        } else {
            encode(&message)
        })
    })
}

/// The capabilities follow the terms, where a leaf of release 0.3.0 skips them.
fn encode_for_device(message: ToDevice) -> Vec<u8> {
    match matches!(message, ToDevice::Terms(_)) {
        true => encode_marked(&(message, MemberCapabilities { takes_files: true })),
        false => encode_marked(&message),
    }
}

/// Handles a request, and returns the time that it costs the leaf beyond the usual pace.
async fn handle(
    session: &mut LeafSession,
    piece: &mut Option<FileRead>,
    message: Vec<u8>,
) -> Result<Duration, Denial> {
    match decode_marked(&message) {
        Some(FromDevice::Readings(batch)) => session.handle_readings(batch).await?,
        Some(FromDevice::Report(report)) => session.handle_report(report).await?,
        Some(FromDevice::ReadFile(_)) if piece.is_some() => return Err(Denial::Malformed),
        Some(FromDevice::ReadFile(range)) => *piece = Some(Box::pin(session.read_file(range))),
        None => {
            let message = decode(&message).ok_or(Denial::Malformed)?;
            let reads_many = matches!(message, ToMember::Compare(_) | ToMember::Resume(_));
            let begun = Instant::now();
            session.handle_message(message).await?;
            if reads_many {
                return Ok(OPENS_WITHIN.min(2 * begun.elapsed()));
            }
        }
    }
    Ok(Duration::ZERO)
}
