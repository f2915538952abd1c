//! The task that owns the libp2p swarm with its connections, dials and timers.
//! [`admit`](super::admit) decides which peers are accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use libp2p::core::ConnectedPoint;
use libp2p::core::transport::TransportError;
use libp2p::swarm::{ConnectionId, SwarmEvent};
use libp2p::{PeerId, Stream, Swarm};
use meshwork_base::address::Address;
use meshwork_base::admission::MeshId;
use meshwork_base::internals::tasks::JoinSet;
use meshwork_base::wall_clock::now_s;
use meshwork_membership::NodeId;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};

use super::address::{node_id, socket_address};
use super::admit::TaskReport;
use super::behaviour::{Protocol, StreamChange, StreamEvent};
use super::config::NetConfig;
use super::contacts::{Contact, FailContact};
use super::content_stream::ContentStreams;
use super::dialing::{Backoff, Dial, Jitter, Peer, links};
use super::event::{Class, DialFailure, DownReason, NetEvent};
use super::handle::StartNet;
use super::handshake::Framed;
use super::listening::Listeners;
use super::moving::SleepWatch;
use super::muxer::IsMember;
use super::names::Resolver;
use super::path::{LinkPath, relay_of};
use super::port_mapping::{MappingNames, RouterTask};
use super::refusal::RefuseReason;
use super::relay::{Behaviour, BehaviourEvent};
use super::shared::NetShared;
use super::silence::{Care, Verdict};
use super::stats::add;
use super::transport::{has_quic, quic_at, swarm, tcp_at};
use super::web::WebDoor;

/// The task of the network.
pub(super) struct NetDriver {
    pub(super) swarm: Swarm<Behaviour>,
    door: WebDoor,
    pub(super) listeners: Listeners,
    pub(super) shared: Arc<NetShared>,
    pub(super) me: NodeId,
    pub(super) mesh: MeshId,
    pub(super) instance: u64,
    pub(super) conns: BTreeMap<ConnectionId, Conn>,
    pub(super) peers: BTreeMap<NodeId, Peer>,
    pub(super) tasks: JoinSet<()>,
    pub(super) reports: mpsc::Sender<TaskReport>,
    reported: mpsc::Receiver<TaskReport>,
    pub(super) timers: BTreeSet<(Instant, Timer)>,
    pub(super) jitter: Jitter,
    pub(super) contacts: BTreeMap<Address, Contact>,
    pub(super) resolver: Resolver,
    /// Tasks that listen for announcements on the local network, by listening address.
    pub(super) ears: BTreeMap<SocketAddr, AbortHandle>,
    /// Members that were dialled after an announcement on the local network, or at the address of
    /// another member, with the time of the dial.
    pub(super) nearby: BTreeMap<NodeId, Instant>,
    /// Members that were not wanted when their link ended, since this machine last changed its
    /// network. Their announcements cause no dial.
    pub(super) released: BTreeSet<NodeId>,
    pub(super) sleep_watch: SleepWatch,
    /// Dials in progress that both sides have started at the same time.
    pub(super) meetings: BTreeSet<ConnectionId>,
    /// The task that renews the port mapping of the router.
    pub(super) router: Option<RouterTask>,
    pub(super) mapping_names: MappingNames,
    /// Number of relayed links of each member that this node carries.
    pub(super) carried: BTreeMap<NodeId, usize>,
    pub(super) trials: BTreeMap<ConnectionId, oneshot::Sender<bool>>,
    pub(super) content_streams: ContentStreams,
}

/// An established connection.
#[derive(Debug)]
pub(super) struct Conn {
    pub(super) peer: NodeId,
    pub(super) path: LinkPath,
    pub(super) stage: Stage,
}

/// The progress of a connection.
#[derive(Debug)]
pub(super) enum Stage {
    /// This node dialled. The map contains the streams that are open so far.
    Opening(BTreeMap<Class, Stream>),
    /// This node dialled, and waits for the answer to its hello.
    Greeting,
    /// The peer dialled, and has opened no stream yet.
    Waiting,
    /// A task reads the first frame of the peer, refuses it, or handles a ticket.
    Busy,
    /// There is a link, which receives further streams.
    Member(Option<mpsc::Sender<(Class, Stream)>>),
}

/// A scheduled check. An outdated timer has no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    Dial(NodeId),
    Handshake(ConnectionId),
    /// Dial the peer at its external address, at the same time as the peer dials this node.
    Meet(NodeId),
    /// This machine has changed its network or address.
    Moved,
    Sweep,
}

impl NetDriver {
    /// Binds the sockets.
    pub(super) fn bind(config: NetConfig, shared: Arc<NetShared>) -> Result<Self, StartNet> {
        let NetConfig {
            keypair,
            mesh,
            credential,
            instance,
            listen,
            limits,
        } = config;
        let me = keypair.node_id();
        credential
            .verify_own(mesh, me, now_s())
            .map_err(StartNet::Credential)?;
        let mut door = WebDoor::new(limits.certificate.clone()).map_err(StartNet::Certificate)?;
        door.leaves = Arc::clone(&shared.leaves);
        door.bypasses = Arc::clone(&shared.bypasses);
        let is_member: IsMember = {
            let shared = Arc::clone(&shared);
            Arc::new(move |peer| node_id(peer).is_some_and(|peer| shared.is_member(peer)))
        };
        let mut swarm = swarm(&keypair, &limits, &door, &is_member, |circuits| {
            Behaviour::new(me, &shared, circuits)
        });
        let mut listeners = Listeners::default();
        for address in listen {
            let way = if has_quic() {
                quic_at(address)
            } else {
                tcp_at(address)
            };
            let listener = swarm.listen_on(way).map_err(|error| StartNet::Listen {
                address,
                source: why_not(address, error),
            })?;
            listeners.opened(listener, address);
        }
        let (reports, reported) = mpsc::channel(REPORTS_MAX);
        let timers = BTreeSet::from([(Instant::now() + SWEEP_EVERY, Timer::Sweep)]);
        Ok(Self {
            swarm,
            door,
            listeners,
            shared,
            me,
            mesh,
            instance,
            conns: BTreeMap::new(),
            peers: BTreeMap::new(),
            tasks: JoinSet::new(),
            reports,
            reported,
            timers,
            jitter: Jitter::new(instance),
            contacts: BTreeMap::new(),
            resolver: Resolver::default(),
            ears: BTreeMap::new(),
            nearby: BTreeMap::new(),
            released: BTreeSet::new(),
            sleep_watch: SleepWatch::new(),
            meetings: BTreeSet::new(),
            router: None,
            mapping_names: MappingNames::of(&keypair),
            carried: BTreeMap::new(),
            trials: BTreeMap::new(),
            content_streams: ContentStreams::default(),
        })
    }

    /// Runs until the network is stopped, and then closes all connections.
    pub(super) async fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        tokio::select! {
            () = shared.stop.cancelled() => {}
            () = self.find_places() => {}
            () = sleep(PLACED_WITHIN) => {}
        }
        shared.placed.set(()).expect("nobody else sets it");
        loop {
            let next = self.timers.first().map_or_else(far_away, |(at, _)| *at);
            tokio::select! {
                () = shared.stop.cancelled() => break,
                event = self.swarm.select_next_some() => self.on_swarm(event),
                Some(report) = self.reported.recv() => self.on_report(report),
                Some(ended) = self.tasks.join_next() => resume(ended),
                () = shared.changed.notified() => self.on_desired(),
                () = sleep_until(next) => self.on_timers(),
            }
        }
        self.close().await;
    }

    /// Processes events until the sockets have addresses. The system reports all of them at once.
    async fn find_places(&mut self) {
        loop {
            let event = self.swarm.select_next_some().await;
            self.on_swarm(event);
            while let Some(event) = self.swarm.select_next_some().now_or_never() {
                self.on_swarm(event);
            }
            if !self.shared.desired.lock().listening.is_empty() {
                return;
            }
        }
    }

    async fn close(mut self) {
        for (_, link) in links(&self.peers) {
            link.end(DownReason::Shutdown);
        }
        let conns: Vec<_> = self.conns.keys().copied().collect();
        let deadline = sleep_until(Instant::now() + SHUTDOWN_TIMEOUT);
        tokio::pin!(deadline);
        // The links are drained first, while the swarm still serves their streams. Then the
        // connections are closed. No new ones are accepted.
        while self.peers.values().any(|peer| peer.link.is_some()) {
            tokio::select! {
                () = &mut deadline => break,
                Some(report) = self.reported.recv() => {
                    if let TaskReport::LinkEnded { id, peer } = report {
                        self.on_link_ended(peer, id);
                    }
                }
                Some(ended) = self.tasks.join_next() => resume(ended),
                event = self.swarm.select_next_some() => drop(event),
            }
        }
        for conn in conns {
            self.swarm.close_connection(conn);
        }
        while self.swarm.connected_peers().next().is_some() {
            tokio::select! {
                () = &mut deadline => break,
                event = self.swarm.select_next_some() => drop(event),
            }
        }
        if let Some(router) = self.router.take() {
            router.end().await;
        }
        self.tasks.shutdown().await;
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the enum is foreign and may grow"
    )]
    fn on_swarm(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::Behaviour(BehaviourEvent::Streams(event)) => self.on_stream(event),
            SwarmEvent::Behaviour(BehaviourEvent::Relay(event)) => self.on_relay(&event),
            SwarmEvent::ListenerClosed { listener_id, .. } => {
                self.on_reservation_closed(listener_id)
            }
            // These are the addresses of relays for this node, and not its own.
            SwarmEvent::NewListenAddr { address, .. }
            | SwarmEvent::ExpiredListenAddr { address, .. }
                if relay_of(&address).is_some() =>
            {
                tracing::debug!(%address, "a reservation at a relay has changed");
            }
            SwarmEvent::ConnectionEstablished {
                peer_id,
                connection_id,
                endpoint,
                ..
            } => {
                self.on_established(peer_id, connection_id, &endpoint);
            }
            SwarmEvent::ConnectionClosed {
                connection_id,
                cause,
                ..
            } => {
                tracing::debug!(?cause, "connection closed");
                self.on_closed(connection_id);
            }
            SwarmEvent::OutgoingConnectionError {
                connection_id,
                peer_id,
                error,
            } => {
                self.on_dial_error(connection_id, peer_id, &error);
            }
            SwarmEvent::NewListenAddr {
                address,
                listener_id,
            } => self.on_listening(listener_id, address),
            SwarmEvent::ExpiredListenAddr { address, .. } => {
                if let Some(address) = socket_address(&address)
                    && self.shared.desired.lock().listening.remove(&address)
                {
                    self.leave_nearby(address);
                    self.on_moved();
                    self.shared.events.offer(NetEvent::ListeningEnded(address));
                }
            }
            _ => {}
        }
    }

    fn on_established(&mut self, peer_id: PeerId, id: ConnectionId, endpoint: &ConnectedPoint) {
        if self.trial_succeeded(id) {
            return;
        }
        let dialed = endpoint.is_dialer();
        let Some((peer, mut path)) = node_id(&peer_id).zip(LinkPath::of(endpoint)) else {
            tracing::debug!(%peer_id, ?endpoint, "closed a connection, because its transport is unknown");
            self.swarm.close_connection(id);
            return;
        };
        let came_in = !dialed && path.through.is_none();
        path.web |= came_in && self.door.has_let_in(path.address);
        let of_peer = self.conns.values().filter(|conn| conn.peer == peer).count();
        let linked = self.is_linked_as_well(peer, &path);
        let stage = match dialed {
            true => Stage::Opening(BTreeMap::new()),
            false => Stage::Waiting,
        };
        self.conns.insert(id, Conn { peer, path, stage });
        let unwelcome = self.is_shut_out(peer)
            || (dialed && linked)
            || of_peer >= self.shared.limits.connections_of_peer_max;
        if unwelcome {
            self.drop_conn(id);
            return;
        }
        self.set_timer(self.shared.limits.handshake_timeout, Timer::Handshake(id));
        if dialed {
            for class in Class::ALL {
                self.swarm
                    .behaviour_mut()
                    .streams
                    .open(peer_id, id, Protocol::Member(class));
            }
        } else {
            self.make_room_at_the_door();
        }
    }

    /// Closes the oldest unverified connection if there are too many of them.
    fn make_room_at_the_door(&mut self) {
        let unproved = |conn: &Conn| matches!(conn.stage, Stage::Waiting | Stage::Busy);
        let unproved = self.conns.iter().filter(|(_, conn)| unproved(conn));
        let unproved: Vec<_> = unproved.map(|(id, _)| *id).collect();
        if unproved.len() > self.shared.limits.handshakes_max
            && let Some(oldest) = unproved.first()
        {
            add(&self.shared.counters.handshakes_dropped, 1);
            self.drop_conn(*oldest);
        }
    }

    fn on_stream(&mut self, StreamEvent { conn: id, change }: StreamEvent) {
        match change {
            StreamChange::Outbound(Protocol::Member(class), stream) => {
                if let Some(conn) = self.conns.get_mut(&id)
                    && let Stage::Opening(streams) = &mut conn.stage
                {
                    streams.insert(class, stream);
                    if streams.len() == Class::ALL.len() {
                        self.greet(id);
                    }
                }
            }
            StreamChange::Outbound(Protocol::Request(kind), stream) => {
                self.on_request_stream(id, kind, Some(stream));
            }
            StreamChange::Failed(Protocol::Request(kind)) => {
                self.on_request_stream(id, kind, None);
            }
            StreamChange::Inbound(Protocol::Request(kind), stream) => {
                self.on_request(id, kind, stream);
            }
            StreamChange::Inbound(Protocol::Bypass, stream)
            | StreamChange::Outbound(Protocol::Bypass, stream) => self.on_bypass(id, stream),
            StreamChange::Failed(Protocol::Bypass) => {}
            StreamChange::Inbound(protocol, stream) => self.on_inbound(id, protocol, stream),
            StreamChange::Outbound(Protocol::Join, _)
            | StreamChange::Failed(Protocol::Member(_) | Protocol::Join)
            | StreamChange::Flood => self.drop_conn(id),
        }
    }

    fn on_inbound(&mut self, id: ConnectionId, protocol: Protocol, stream: Stream) {
        let progress = self.shared.limits.progress_timeout;
        let Some(conn) = self.conns.get_mut(&id) else {
            return;
        };
        match (&mut conn.stage, protocol) {
            (Stage::Waiting, Protocol::Member(Class::Gossip)) => {
                conn.stage = Stage::Busy;
                self.hear(id, Framed::new(stream, progress));
            }
            (Stage::Waiting, Protocol::Join) => {
                conn.stage = Stage::Busy;
                self.serve_join(id, Framed::new(stream, progress));
            }
            (Stage::Member(Some(link)), Protocol::Member(class))
                if link.try_send((class, stream)).is_ok() => {}
            _ => self.drop_conn(id),
        }
    }

    /// Closes a connection, and ends its link if there is one.
    pub(super) fn drop_conn(&mut self, id: ConnectionId) {
        self.swarm.close_connection(id);
        self.on_closed(id);
    }

    fn on_closed(&mut self, id: ConnectionId) {
        self.meetings.remove(&id);
        self.content_streams.close(id);
        let Some(conn) = self.conns.remove(&id) else {
            return;
        };
        let linked = self.is_linked(conn.peer);
        self.contact_settled(id, || {
            linked.then_some(conn.peer).ok_or(FailContact::Broken)
        });
        let Some(peer) = self.peers.get_mut(&conn.peer) else {
            return;
        };
        if let Some(link) = &peer.link
            && link.conn == id
        {
            link.end(DownReason::Lost);
        }
        if peer.dial == Dial::Under(id) {
            peer.dial = Dial::Idle;
            self.dial_later(conn.peer);
        }
    }

    /// Updates the peers whose desired state has changed.
    fn on_desired(&mut self) {
        self.on_contacts();
        self.on_trials();
        self.on_invites();
        self.open_content_streams();
        self.open_bypasses();
        let fresh: Vec<(NodeId, Option<DownReason>)> = {
            let mut desired = self.shared.desired.lock();
            let fresh = std::mem::take(&mut desired.fresh).into_iter();
            fresh.map(|peer| (peer, desired.shuts_out(peer))).collect()
        };
        for (peer, shut_out) in fresh {
            if let Some(reason) = shut_out {
                self.cut(peer, reason);
            }
            let min = self.shared.limits.backoff_min;
            if self.wanted_addresses(peer).is_some() {
                let entry = self.peer_mut(peer);
                entry.backoff = Backoff::new(min);
                if matches!(entry.dial, Dial::Idle | Dial::At(_)) {
                    self.dial_at(peer, Instant::now());
                }
            }
        }
    }

    fn cut(&mut self, peer: NodeId, reason: DownReason) {
        if let Some(link) = self.peers.get(&peer).and_then(|peer| peer.link.as_ref()) {
            link.end(reason);
        }
        let linked = |conn: &Conn| matches!(conn.stage, Stage::Member(_));
        let conns = self.conns.iter();
        let of_peer = conns.filter(|(_, conn)| conn.peer == peer && !linked(conn));
        let ids: Vec<_> = of_peer.map(|(id, _)| *id).collect();
        ids.into_iter().for_each(|id| self.drop_conn(id));
    }

    pub(super) fn is_linked(&self, peer: NodeId) -> bool {
        let peer = self.peers.get(&peer);
        peer.is_some_and(|peer| peer.link.is_some())
    }

    /// Whether there is a link that a connection over this path would not improve.
    pub(super) fn is_linked_as_well(&self, peer: NodeId, path: &LinkPath) -> bool {
        let link = self.peers.get(&peer).and_then(|peer| peer.link.as_ref());
        link.is_some_and(|link| link.peer.path.is_as_good_as(path))
    }

    /// Whether all connections with a peer are refused without an answer, as if the network was
    /// cut. A removed peer is not among these, because it should receive the reason of its refusal.
    fn is_shut_out(&self, peer: NodeId) -> bool {
        self.shared.desired.lock().cut.contains(&peer)
    }

    /// Whether this node is waiting for the answer to its hello to a peer.
    pub(super) fn greeting(&self, peer: NodeId) -> bool {
        self.conns
            .values()
            .any(|conn| conn.peer == peer && matches!(conn.stage, Stage::Greeting))
    }

    fn set_timer(&mut self, wait: Duration, timer: Timer) {
        self.timers.insert((Instant::now() + wait, timer));
    }

    /// Schedules the next sweep soon, because there is a new peer or contact.
    pub(super) fn sweep_soon(&mut self) {
        let soon = Instant::now() + SWEEP_EVERY;
        let is_late = |(at, timer): &(Instant, Timer)| *timer == Timer::Sweep && *at > soon;
        if self.timers.extract_if(.., is_late).count() > 0 {
            self.timers.insert((soon, Timer::Sweep));
        }
    }

    fn on_timers(&mut self) {
        let now = Instant::now();
        while let Some((at, timer)) = self.timers.first().copied()
            && at <= now
        {
            self.timers.pop_first();
            match timer {
                Timer::Dial(peer) => {
                    let known = self.peers.get(&peer);
                    if known.is_some_and(|known| known.dial == Dial::At(at)) {
                        self.dial(peer);
                    }
                }
                Timer::Handshake(id) => self.on_handshake_timeout(id),
                Timer::Meet(peer) => self.meet(peer),
                Timer::Moved => self.find_all_again(),
                Timer::Sweep => self.sweep(now),
            }
        }
    }

    fn on_handshake_timeout(&mut self, id: ConnectionId) {
        match self.conns.get(&id) {
            Some(Conn {
                stage: Stage::Member(_),
                ..
            })
            | None => {}
            Some(Conn {
                stage: Stage::Opening(_) | Stage::Greeting,
                peer,
                ..
            }) => {
                self.count_dial_failure(*peer, DialFailure::Unreachable);
                self.drop_conn(id);
            }
            Some(Conn {
                stage: Stage::Waiting | Stage::Busy,
                peer,
                path,
            }) => {
                let (peer, remote) = (*peer, path.address);
                self.count_refusal(peer, remote, RefuseReason::Timeout);
                self.drop_conn(id);
            }
        }
    }

    /// Closes expired and unused links, and drops peers that are neither wanted nor linked.
    fn sweep(&mut self, now: Instant) {
        let (wanted, spared) = {
            let desired = self.shared.desired.lock();
            (desired.wanted.clone(), desired.spared.clone())
        };
        let is_alone = self.peers.is_empty() && self.contacts.is_empty();
        let again = match is_alone || spared.is_everybody() {
            true => SWEEP_SELDOM,
            false => SWEEP_EVERY,
        };
        self.set_timer(again, Timer::Sweep);
        self.look_for_sleep();
        self.listen_by_tcp_again();
        self.sweep_contacts(now);
        self.seek_reservations();
        let (now_s, carriers) = (now_s(), self.carriers());
        for (id, peer) in &mut self.peers {
            let Some(link) = &peer.link else { continue };
            if link
                .peer
                .expires_s
                .is_some_and(|expires_s| expires_s <= now_s)
            {
                link.end(DownReason::Expired);
            }
            if peer.used.0 != link.pulse.used() {
                peer.used = (link.pulse.used(), now);
            }
            let care = Care::of(*id, &spared, &self.shared.limits);
            let unused = now.duration_since(peer.used.1);
            // Half of the limit, because the peer may measure slightly shorter times.
            link.pulse.usage.set_long(care.unwanted / 2);
            if unused > care.unwanted && !wanted.contains(id) && !carriers.contains(id) {
                link.end(DownReason::Idle);
            }
            match peer.silence.look(now, link.pulse.heard(), care) {
                Verdict::Fine => {}
                Verdict::Ask => link.pulse.ask(),
                Verdict::Gone => link.end(DownReason::Lost),
            }
        }
        self.peers.retain(|id, peer| {
            peer.link.is_some() || peer.dial != Dial::Idle || wanted.contains(id)
        });
        let mut troubles = self.shared.troubles.lock();
        troubles.retain(|id, _| wanted.contains(id));
    }
}

/// Binds the address once more to get the error of the system, because libp2p hides its kind.
fn why_not(address: SocketAddr, error: TransportError<io::Error>) -> io::Error {
    match (UdpSocket::bind(address), error) {
        (Err(refused), _) => refused,
        (Ok(_), TransportError::Other(error)) => error,
        (Ok(_), TransportError::MultiaddrNotSupported(_)) => io::ErrorKind::Unsupported.into(),
    }
}

fn far_away() -> Instant {
    Instant::now() + Duration::from_secs(3_600)
}

/// Propagates the panic of a task.
fn resume(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended
        && let Ok(panic) = error.try_into_panic()
    {
        std::panic::resume_unwind(panic);
    }
}

/// Maximum time that the start waits for the listening addresses of the system.
const PLACED_WITHIN: Duration = Duration::from_secs(1);
/// Each task sends only a few reports. At the limit, it waits.
const REPORTS_MAX: usize = 256;
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// Interval between sweeps on battery, and if there are no peers.
const SWEEP_SELDOM: Duration = Duration::from_secs(10);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
