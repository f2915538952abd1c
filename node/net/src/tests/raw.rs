//! A peer that sends protocol messages from the test.

use super::*;

/// A peer that supports QUIC and the protocol names of Meshwork, and sends arbitrary data.
pub(super) struct Raw {
    pub(super) swarm: Swarm<Streams>,
    pub(super) connection: Option<ConnectionId>,
    pub(super) kept: Vec<Stream>,
}

impl Raw {
    pub(super) async fn open(keypair: &Keypair, to: &Node, protocol: Protocol) -> (Self, Stream) {
        let way = transport::quic_at(to.addr);
        Self::open_by(way, keypair, to, protocol).await
    }

    pub(super) async fn open_by(
        way: Multiaddr,
        keypair: &Keypair,
        to: &Node,
        protocol: Protocol,
    ) -> (Self, Stream) {
        let swarm = streams_only(keypair, &NetLimits::default(), Role::Member);
        let mut raw = Self {
            swarm,
            connection: None,
            kept: Vec::new(),
        };
        let peer = address::peer_id(to.id).unwrap();
        let options = DialOpts::peer_id(peer).addresses(vec![way]).build();
        raw.swarm.dial(options).unwrap();
        let stream = timeout(DEADLINE, raw.opened(protocol)).await.unwrap();
        (raw, stream)
    }

    pub(super) async fn opened(&mut self, protocol: Protocol) -> Stream {
        loop {
            match self.swarm.select_next_some().await {
                SwarmEvent::ConnectionEstablished {
                    peer_id,
                    connection_id,
                    ..
                } => {
                    self.connection = Some(connection_id);
                    self.swarm
                        .behaviour_mut()
                        .open(peer_id, connection_id, protocol);
                }
                SwarmEvent::Behaviour(StreamEvent {
                    change: StreamChange::Outbound(_, stream),
                    ..
                }) => return stream,
                SwarmEvent::OutgoingConnectionError { error, .. } => panic!("{error}"),
                _ => {}
            }
        }
    }

    /// Keeps the connection open in the background.
    pub(super) fn drive(self) -> JoinHandle<()> {
        let Self {
            mut swarm, kept, ..
        } = self;
        tokio::spawn(async move {
            let _kept = kept;
            loop {
                swarm.select_next_some().await;
            }
        })
    }
}

/// Sends bytes to a peer.
pub(super) async fn speak(stream: &mut Stream, said: &[u8]) {
    stream.write_all(said).await.unwrap();
    stream.flush().await.unwrap();
}

/// Connects a member of the oldest supported release. The test controls everything after the handshake.
pub(super) async fn raw_member(home: &mut Node, keypair: &Keypair) -> (JoinHandle<()>, Stream) {
    raw_member_of(home, keypair, 5).await
}

/// Connects a member of a release with `version_max` as its newest protocol version.
pub(super) async fn raw_member_of(
    home: &mut Node,
    keypair: &Keypair,
    version_max: u16,
) -> (JoinHandle<()>, Stream) {
    let way = transport::quic_at(home.addr);
    raw_member_by(way, home, keypair, version_max).await
}

/// Connects such a member over this address.
pub(super) async fn raw_member_by(
    way: Multiaddr,
    home: &mut Node,
    keypair: &Keypair,
    version_max: u16,
) -> (JoinHandle<()>, Stream) {
    let (raw, mut gossip) = Raw::open_by(way, keypair, home, GOSSIP).await;
    say_hello(&mut gossip, keypair, version_max).await;
    (open_lanes(home, keypair, raw).await, gossip)
}

/// Sends a hello, and returns after the node has accepted it.
pub(super) async fn say_hello(gossip: &mut Stream, keypair: &Keypair, version_max: u16) {
    let hello = Hello {
        version_min: 1,
        version_max,
        instance: 77,
        credential: certify(&key(100), keypair, None),
    };
    speak(gossip, &framed(Kind::Hello, &hello.encode())).await;
    let mut header = [0; Header::BYTES];
    gossip.read_exact(&mut header).await.unwrap();
    let header = Header::decode(header, 4_096).unwrap();
    assert_eq!(header.kind, Kind::Reply);
    let mut reply = vec![0; usize::try_from(header.bytes).unwrap()];
    gossip.read_exact(&mut reply).await.unwrap();
    assert!(matches!(Reply::decode(&reply), Ok(Reply::Welcome(_))));
}

/// Opens the other streams of a link, after which the link is up.
pub(super) async fn open_lanes(home: &mut Node, keypair: &Keypair, mut raw: Raw) -> JoinHandle<()> {
    let peer = address::peer_id(home.id).unwrap();
    let conn = raw.connection.expect("established");
    for class in [Class::Data, Class::Bulk] {
        raw.swarm
            .behaviour_mut()
            .open(peer, conn, Protocol::Member(class));
        let mut stream = raw.opened(Protocol::Member(class)).await;
        speak(&mut stream, &framed(Kind::Ping, &[])).await;
        raw.kept.push(stream);
    }
    let raw = raw.drive();
    home.up(keypair.node_id()).await;
    raw
}
