//! The transports: QUIC, TCP for networks that block UDP, and WebSockets for networks that only
//! allow web traffic.
//!
//! Many networks that block UDP allow TCP. TCP is tried a moment after QUIC, so that QUIC wins if
//! it works, and a [WebSocket](super::web) is tried later still. If the clock of a machine is
//! earlier than the first day on which the certificates of QUIC are valid, the machine can only use
//! TCP. Noise, which proves the same identities there, does not depend on the time.

use std::io;
use std::net::SocketAddr;
use std::num::NonZeroU8;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::Either;
use futures::{AsyncRead, AsyncWrite};
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::{
    Boxed, DialOpts, ListenerId, Transport, TransportError, TransportEvent,
};
use libp2p::core::upgrade::Version;
use libp2p::multiaddr::{Multiaddr, Protocol};
use libp2p::swarm::NetworkBehaviour;
use libp2p::{PeerId, Swarm, SwarmBuilder, identity, noise, quic, relay, tcp, yamux};
use meshwork_base::admission::Keypair;
use meshwork_base::platform::notice_silence;
use meshwork_base::wall_clock::{CERTIFICATES_FROM_S, now_s};
use tokio::time::sleep;

use super::address::identity;
use super::behaviour::{Role, Streams};
use super::config::NetLimits;
use super::muxer::{BoundedMuxer, IsMember};
use super::names::NamedPlace;
use super::relay::{CIRCUITS_MAX, CIRCUITS_OF_PEER_MAX};
use super::web::{WEB_PORT, WebDialer, WebDoor, WebProxies, web_at};

/// Creates a swarm that does not take part in relaying, for a node that is not a member yet.
pub(super) fn streams_only(keypair: &Keypair, limits: &NetLimits, role: Role) -> Swarm<Streams> {
    let behaviour = |_| Streams::new(role, limits.handshakes_max);
    let nobody: IsMember = Arc::new(|_| false);
    swarm(keypair, limits, &WebDoor::default(), &nobody, behaviour)
}

/// Creates a swarm with all transports. `door` records which peers have connected by WebSocket.
pub(super) fn swarm<B: NetworkBehaviour>(
    keypair: &Keypair,
    limits: &NetLimits,
    door: &WebDoor,
    is_member: &IsMember,
    behaviour: impl FnOnce(relay::client::Behaviour) -> B,
) -> Swarm<B> {
    let millis = |wait: Duration| u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
    let quic = |mut quic: quic::Config| {
        quic.handshake_timeout = limits.handshake_timeout.min(DIAL_TIMEOUT);
        // These values apply to all connections. The links themselves ping silent members, some of
        // them more rarely than others.
        quic.max_idle_timeout = millis(limits.longest_silence());
        quic.keep_alive_interval = limits.longest_silence() * 2 / 3;
        quic.max_concurrent_stream_limit = u32::try_from(QUIC_STREAMS_MAX).unwrap_or(u32::MAX);
        quic.max_stream_data = limits.stream_window_bytes;
        quic.max_connection_data = limits.stream_window_bytes.saturating_mul(2);
        quic
    };
    let identity = identity(keypair);
    let (relayed, circuits) = relay::client::new(identity.public().to_peer_id());
    SwarmBuilder::with_existing_identity(identity)
        .with_tokio()
        .with_quic_config(quic)
        .with_other_transport(|key| Later::tcp(key, limits, is_member, door))
        .unwrap_or_else(|never| match never {})
        .with_other_transport(|key| Later::web(key, limits, is_member))
        .unwrap_or_else(|never| match never {})
        .with_other_transport(|key| Later::relayed(key, limits, is_member, relayed))
        .unwrap_or_else(|never| match never {})
        .with_behaviour(|_| behaviour(circuits))
        .unwrap_or_else(|never| match never {})
        .with_swarm_config(|swarm| {
            swarm
                .with_idle_connection_timeout(limits.handshake_timeout)
                .with_substream_upgrade_protocol_override(Version::V1Lazy)
        })
        .build()
}

/// Whether the clock of this machine allows QUIC.
pub(super) fn has_quic() -> bool {
    now_s() >= CERTIFICATES_FROM_S
}

/// Returns an address for QUIC version 1 over UDP.
pub(super) fn quic_at(address: SocketAddr) -> Multiaddr {
    Multiaddr::from(address.ip())
        .with(Protocol::Udp(address.port()))
        .with(Protocol::QuicV1)
}

pub(super) fn tcp_at(address: SocketAddr) -> Multiaddr {
    Multiaddr::from(address.ip()).with(Protocol::Tcp(address.port()))
}

/// Returns the addresses of a place for all transports. WebSockets are only used on the port of web
/// traffic, because only networks that restrict traffic to this port need them.
pub(super) fn ways_to(place: impl Into<NamedPlace>) -> impl Iterator<Item = Multiaddr> {
    let place = place.into();
    let is_known = !place.at.ip().is_unspecified();
    let quic = (is_known && has_quic()).then(|| quic_at(place.at));
    let tcp = is_known.then(|| tcp_at(place.at));
    let web = (place.at.port() == WEB_PORT).then(|| web_at(place));
    [quic, tcp, web].into_iter().flatten()
}

/// A transport that starts its dials with a delay, so that faster transports can succeed first.
struct Later {
    transport: Boxed<(PeerId, StreamMuxerBox)>,
    start: fn() -> Duration,
}

impl Later {
    /// Creates the TCP transport. Its port also accepts WebSockets.
    fn tcp(
        key: &identity::Keypair,
        limits: &NetLimits,
        is_member: &IsMember,
        door: &WebDoor,
    ) -> Self {
        let (door, all) = (door.clone(), limits.clone());
        let tcp = tcp::tokio::Transport::new(tcp::Config::default());
        let tcp = tcp.and_then(move |stream, endpoint| async move {
            notice_silence(&stream.0, all.longest_silence());
            match endpoint.is_dialer() {
                true => Ok(Either::Left(stream)),
                false => door.open(stream.0).await,
            }
        });
        let start = || if has_quic() { START } else { Duration::ZERO };
        Self::secured(tcp, key, limits, is_member, start)
    }

    fn web(key: &identity::Keypair, limits: &NetLimits, is_member: &IsMember) -> Self {
        WebProxies::warn_of_unsupported();
        let web = WebDialer::new(limits, WebProxies::of_environment());
        Self::secured(web, key, limits, is_member, || START_WEB)
    }

    /// Creates the transport for relayed links, which both ends encrypt as they do over TCP.
    fn relayed(
        key: &identity::Keypair,
        limits: &NetLimits,
        is_member: &IsMember,
        relayed: relay::client::Transport,
    ) -> Self {
        Self::secured(relayed, key, limits, is_member, || START_RELAYED)
    }

    fn secured<T>(
        plain: T,
        key: &identity::Keypair,
        limits: &NetLimits,
        is_member: &IsMember,
        start: fn() -> Duration,
    ) -> Self
    where
        T: Transport<Output: AsyncRead + AsyncWrite + Unpin + Send, Error: Send + Sync + 'static>
            + Send
            + Unpin
            + 'static,
        T::Dial: Send,
        T::ListenerUpgrade: Send,
    {
        let mut streams = yamux::Config::default();
        streams.set_max_num_streams(YAMUX_STREAMS_MAX);
        let noise = noise::Config::new(key).expect("an ed25519 key signs");
        let secured = plain
            .upgrade(Version::V1Lazy)
            .authenticate(noise)
            .multiplex(streams)
            .outbound_timeout(limits.handshake_timeout.min(DIAL_TIMEOUT))
            // The TLS handshake of a leaf may have a round trip of several seconds.
            .inbound_timeout(limits.handshake_timeout);
        let is_member = Arc::clone(is_member);
        let boxed = secured.map(move |(peer, muxer), _| {
            let bounded = BoundedMuxer::new(muxer, peer, Arc::clone(&is_member));
            (peer, StreamMuxerBox::new(bounded))
        });
        Self {
            transport: boxed.boxed(),
            start,
        }
    }
}

impl Transport for Later {
    type Output = (PeerId, StreamMuxerBox);
    type Error = io::Error;
    type ListenerUpgrade = <Boxed<(PeerId, StreamMuxerBox)> as Transport>::ListenerUpgrade;
    type Dial = Pin<Box<dyn Future<Output = io::Result<Self::Output>> + Send>>;

    fn listen_on(
        &mut self,
        id: ListenerId,
        address: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        self.transport.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.transport.remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        let dial = self.transport.dial(address, options)?;
        let wait = (self.start)();
        Ok(Box::pin(async move {
            sleep(wait).await;
            dial.await
        }))
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut self.transport).poll(cx)
    }
}

/// Maximum duration of a handshake. A longer one will not succeed.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay of TCP. QUIC connects within this time even over slow links, and users accept the delay.
const START: Duration = Duration::from_millis(400);
/// Delay of WebSockets. TCP needs fewer round trips, and connects within this time.
const START_WEB: Duration = Duration::from_millis(800);
/// Delay of relayed links. A direct connection succeeds within this time, also by TCP.
const START_RELAYED: Duration = Duration::from_millis(1_000);
/// Maximum number of addresses that are dialled at the same time, which includes all that a peer
/// probably has.
pub(super) const AT_ONCE: NonZeroU8 = NonZeroU8::new(32).unwrap();
/// Maximum number of streams of a connection that do not belong to relayed links. A link has three,
/// and each side may open 128 for content.
const OWN_STREAMS: usize = 260;
/// Maximum number of streams that one side of a QUIC connection may open. Further ones wait. The
/// data in flight of all streams together are limited.
const QUIC_STREAMS_MAX: usize = OWN_STREAMS + CIRCUITS_OF_PEER_MAX;
/// Maximum number of streams of both sides of a yamux connection, which closes if there are more.
/// All links that a relay carries may lead to the same member, and as many requests may be in
/// progress. [`BoundedMuxer`] allows far fewer streams to a peer that has not proved membership.
const YAMUX_STREAMS_MAX: usize = OWN_STREAMS + 2 * CIRCUITS_MAX;
