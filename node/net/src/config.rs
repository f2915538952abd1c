//! Configuration of the network.

use std::net::SocketAddr;
use std::time::Duration;

use meshwork_base::admission::{Credential, Keypair, MeshId};

use super::web::WebCertificate;

/// The identity of this node, and the addresses on which it listens.
#[derive(Debug, Clone)]
pub struct NetConfig {
    /// The key pair of the node.
    pub keypair: Keypair,
    /// The mesh. Only its members are accepted.
    pub mesh: MeshId,
    /// The certificate chain of this node.
    pub credential: Credential,
    /// A random number of this process. It distinguishes a restarted node from a copy that runs
    /// elsewhere.
    pub instance: u64,
    /// The addresses to listen on, by UDP and TCP. With port 0 the system chooses the port, and an
    /// unspecified address stands for all interfaces. The list is empty for a node that only dials.
    pub listen: Vec<SocketAddr>,
    /// Limits and timeouts.
    pub limits: NetLimits,
}

/// Limits on the resources that peers can use, and timeouts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetLimits {
    /// Maximum size of a frame in both directions, in bytes; 1 MiB by default. All members should
    /// use the same value, because a link ends when a larger frame arrives.
    pub frame_bytes_max: u32,
    /// Maximum size of a payload, in bytes; 24 MiB by default, which is enough for the largest
    /// value with its metadata. A payload that is longer than a frame is sent in pieces. All
    /// members should use the same value, because a link ends when a larger payload is announced.
    pub payload_bytes_max: u32,
    /// Memory for incoming long payloads of all peers together, in bytes; 64 MiB by default.
    /// Further payloads wait at their senders.
    pub large_bytes_max: u32,
    /// Maximum number of frames in the send queue for one peer and class; 4,096 by default. A
    /// higher value absorbs longer bursts, but delays the frames behind them.
    pub queue_frames_max: usize,
    /// Maximum size of these frames, in bytes; 8 MiB by default.
    pub queue_bytes_max: usize,
    /// Maximum number of events that the application has not received yet; 1,024 by default.
    pub events_max: usize,
    /// Maximum size of the frames in these events, in bytes; 32 MiB by default. At the limit, the
    /// node stops reading from its links, so that backpressure reaches the senders.
    pub events_bytes_max: u32,
    /// Maximum number of connected members; 1,024 by default. Further ones are refused as busy.
    pub links_max: usize,
    /// Maximum number of connections that have not proved membership; 256 by default. At the limit,
    /// the oldest is closed.
    pub handshakes_max: usize,
    /// Maximum number of connections with one peer, including the link; 4 by default.
    pub connections_of_peer_max: usize,
    /// Maximum time to prove membership, and maximum lifetime of a connection without streams; 10 s
    /// by default.
    pub handshake_timeout: Duration,
    /// Time without any traffic after which a peer is pinged; 5 s by default. A lower value detects
    /// lost peers and expired NAT bindings sooner, but sends more packets.
    pub keep_alive: Duration,
    /// Time without any traffic after which a link counts as lost; 12 s by default. It should be at
    /// least twice `keep_alive`.
    pub idle_timeout: Duration,
    /// The same as `keep_alive` for links of a node on battery; 30 s by default. The node's own
    /// messages to other members are more frequent, and keep the mapping in its router open.
    pub keep_alive_on_battery: Duration,
    /// The same as `idle_timeout` for links of a node on battery; 60 s by default.
    pub idle_timeout_on_battery: Duration,
    /// Maximum time for a peer to accept 64 KiB before its link is closed; 10 s by default.
    pub progress_timeout: Duration,
    /// Maximum time for a link to answer a ping when another process of the same node tries to
    /// replace it; 1.5 s by default.
    pub liveness_timeout: Duration,
    /// Time after which an unused link is closed if this node does not want it; 60 s by default.
    pub unwanted_idle: Duration,
    /// First pause before a peer is dialled again; 50 ms by default. It doubles each time, with
    /// jitter.
    pub backoff_min: Duration,
    /// Maximum length of this pause; 5 s by default. For a peer that stays away, the pause grows
    /// further to an eighth of its absence, up to a minute.
    pub backoff_max: Duration,
    /// Whether to listen on the same port by TCP as well, for members whose network blocks UDP;
    /// true by default.
    pub tcp: bool,
    /// Whether to announce this node to members on the local network by multicast, and to listen
    /// for such announcements; false by default.
    pub nearby: bool,
    /// Whether this node relays links between members that cannot reach each other; true by
    /// default.
    pub relay: bool,
    /// Whether to ask the router in front of this node to forward a port; false by default.
    pub port_mapping: bool,
    /// Whether to replace relayed links by direct ones through hole punching, in which both members
    /// dial each other at the same time; true by default.
    pub hole_punching: bool,
    /// The TLS certificate for members whose network only allows web traffic, and may inspect it.
    /// By default, the node creates one itself.
    pub certificate: Option<WebCertificate>,
    /// Maximum number of unacknowledged bytes on one stream, which a peer can make this node
    /// buffer; 4 MiB by default. At a round trip of 200 ms, this allows 20 MB/s.
    pub stream_window_bytes: u32,
}

impl NetLimits {
    /// Returns the longest time without traffic after which any connection ends.
    pub(super) fn longest_silence(&self) -> Duration {
        self.idle_timeout.max(self.idle_timeout_on_battery)
    }

    /// The default limits.
    pub const DEFAULT: Self = Self {
        frame_bytes_max: 1 << 20,
        payload_bytes_max: 24 << 20,
        large_bytes_max: 64 << 20,
        queue_frames_max: 4_096,
        queue_bytes_max: 8 << 20,
        events_max: 1_024,
        events_bytes_max: 32 << 20,
        links_max: 1_024,
        handshakes_max: 256,
        connections_of_peer_max: 4,
        handshake_timeout: Duration::from_secs(10),
        keep_alive: Duration::from_secs(5),
        idle_timeout: Duration::from_secs(12),
        keep_alive_on_battery: Duration::from_secs(30),
        idle_timeout_on_battery: Duration::from_secs(60),
        progress_timeout: Duration::from_secs(10),
        liveness_timeout: Duration::from_millis(1_500),
        unwanted_idle: Duration::from_secs(60),
        backoff_min: Duration::from_millis(50),
        backoff_max: Duration::from_secs(5),
        tcp: true,
        nearby: false,
        relay: true,
        port_mapping: false,
        hole_punching: true,
        certificate: None,
        stream_window_bytes: 4 << 20,
    };
}

impl Default for NetLimits {
    fn default() -> Self {
        Self::DEFAULT
    }
}
