//! Joins a mesh with a ticket. This takes one request and one response, between two nodes whose
//! identities the transport has verified.

use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use libp2p::swarm::{ConnectionId, SwarmEvent};
use libp2p::{PeerId, Swarm};
use meshwork_base::admission::{
    Credential, Keypair, MeshId, RefuseTicket, RejectCredential, Ticket, name_is_fit,
};
use meshwork_base::wall_clock::{CERTIFICATES_FROM_S, Date, now_s};
use meshwork_membership::NodeId;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::address::peer_id;
use super::behaviour::{Protocol, Role, StreamChange, StreamEvent, Streams};
use super::config::NetLimits;
use super::event::NetEvent;
use super::handshake::{FailHandshake, Framed};
use super::search::Search;
use super::shared::NetShared;
use super::transport::streams_only;
use super::wire::{
    DecodeFrame, JOIN_BYTES_MAX, JoinGrant, JoinMessage, Kind, decode_join_answer,
    encode_join_answer,
};

/// The result of joining a mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joined {
    /// The mesh.
    pub mesh: MeshId,
    /// Its display name.
    pub mesh_name: String,
    /// The verified certificate chain of this node, which the caller must store.
    pub credential: Credential,
    /// The member that admitted this node.
    pub inviter: NodeId,
    /// The addresses of that member in the ticket.
    pub addresses: Vec<SocketAddr>,
}

/// Joining failed, so this node is not a member.
///
/// Unless stated otherwise, the ticket is still valid.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinMesh {
    /// The name is empty, longer than 64 bytes, or contains control characters. This is an error of
    /// the caller.
    #[error("a name must have 1 to 64 bytes, and no control characters")]
    Name,
    /// The ticket has no address, or the id of its issuer is not a valid key.
    #[error("the ticket has no address")]
    Nowhere,
    /// A host name in the ticket cannot be resolved.
    #[error("the host name in the ticket cannot be looked up")]
    NoSuchName(#[source] std::io::Error),
    /// No node answers at the addresses in the ticket. Check that its issuer is running and
    /// reachable.
    #[error("no node answers at {addresses:?}")]
    Unreachable {
        /// The addresses that were tried.
        addresses: Vec<SocketAddr>,
    },
    /// Another node answers at the address, because the issuer has moved or a proxy intercepts the
    /// connection.
    #[error("another node answers at the address in the ticket")]
    WrongPeer {
        /// The other node, if it has an ed25519 key.
        found: Option<NodeId>,
    },
    /// The member refused the ticket.
    #[error("the other node refused")]
    Refused(#[source] RefuseTicket),
    /// No node answers by TCP, and the clock of this machine is earlier than the first day on which
    /// the certificates of QUIC are valid. Set the clock, and try again.
    #[error("no node answers by TCP, and QUIC needs a clock after {}: this machine's clock says {}", Date(CERTIFICATES_FROM_S), Date(*.now_s))]
    Clock {
        /// The clock, in seconds since 1970.
        now_s: u64,
    },
    /// No node answers by TCP, and the issuer's clock was too early for QUIC when it created the
    /// ticket. Set that clock, and create a new ticket.
    #[error("no node answers by TCP, and QUIC needs a clock after {}: the clock of the machine that made the ticket says about {}", Date(CERTIFICATES_FROM_S), Date(*.expires_s))]
    InviterClock {
        /// The expiry time of the ticket by that clock, in seconds since 1970.
        expires_s: u64,
    },
    /// The member violated the protocol.
    #[error("the other node sent an invalid answer")]
    Malformed(#[source] DecodeFrame),
    /// The certificate from the member is invalid. Check the clocks. The ticket may be used up.
    #[error("the other node sent an invalid certificate")]
    Credential(#[source] RejectCredential),
    /// The connection broke. Try again: this node can still use the ticket, even if this attempt
    /// has used it up.
    #[error("the connection was closed")]
    Broken,
    /// Joining exceeded the deadline. Try again, as for [`Broken`](Self::Broken).
    #[error("joining took too long")]
    Timeout,
}

/// Joins a mesh with a ticket.
///
/// The node connects to the issuer or to another member in the ticket, proves to be the holder of
/// `keypair`, and receives a certificate for it.
///
/// This needs no [`Net`](super::Net), opens no port for others, and closes its connections. `name`
/// is the requested display name, which the member can change. Dropping the future cancels the
/// attempt. If the ticket was used by then, the same key pair can use it again until it expires.
///
/// # Errors
/// Any [`JoinMesh`].
///
/// # Panics
/// Outside of a tokio runtime with I/O and time enabled.
pub async fn join_mesh(
    keypair: &Keypair,
    ticket: &Ticket,
    name: &str,
    deadline: Duration,
) -> Result<Joined, JoinMesh> {
    if !name_is_fit(name) {
        return Err(JoinMesh::Name);
    }
    let mut swarm = streams_only(keypair, &NetLimits::default(), Role::Joiner);
    let asked = timeout(deadline, ask(&mut swarm, ticket, keypair.node_id(), name)).await;
    let asked = asked.unwrap_or(Err(JoinMesh::Timeout));
    take_leave(&mut swarm).await;
    let (inviter, grant) = asked.map_err(|error| {
        let clock = clock_to_blame(ticket, now_s());
        let refused = matches!(error, JoinMesh::Refused(_));
        clock.filter(|_| !refused).unwrap_or(error)
    })?;
    let JoinGrant {
        credential,
        mesh_name,
    } = grant;
    credential
        .verify_own(ticket.mesh, keypair.node_id(), now_s())
        .map_err(JoinMesh::Credential)?;
    let host = ticket.hosts().find(|host| host.node == inviter);
    Ok(Joined {
        mesh: ticket.mesh,
        mesh_name,
        credential,
        inviter,
        addresses: host.map_or_else(Vec::new, |host| host.addresses()),
    })
}

/// Closes all connections, including those to members that were not asked and would wait for a
/// message.
async fn take_leave(swarm: &mut Swarm<Streams>) {
    let peers: Vec<PeerId> = swarm.connected_peers().copied().collect();
    for peer in peers {
        // An error means that the peer has disconnected already.
        swarm.disconnect_peer_id(peer).unwrap_or_default();
    }
    let closed = async {
        while swarm.connected_peers().next().is_some() {
            swarm.select_next_some().await;
        }
    };
    if timeout(LEAVES_WITHIN, closed).await.is_err() {
        tracing::debug!("the connection to a member did not close in time");
    }
}

/// Returns the wrong clock that prevents a connection, if there is one. Each of the two machines
/// then refuses the certificate of the other without a reason.
fn clock_to_blame(ticket: &Ticket, now_s: u64) -> Option<JoinMesh> {
    let expires_s = ticket.expires_s;
    if now_s < CERTIFICATES_FROM_S {
        return Some(JoinMesh::Clock { now_s });
    }
    (expires_s < CERTIFICATES_FROM_S).then_some(JoinMesh::InviterClock { expires_s })
}

/// Presents the ticket to its issuer. If the issuer is unreachable or cannot admit a node, this
/// tries the other members in the ticket.
async fn ask(
    swarm: &mut Swarm<Streams>,
    ticket: &Ticket,
    subject: NodeId,
    name: &str,
) -> Result<(NodeId, JoinGrant), JoinMesh> {
    let mut search = Search::begin(swarm, ticket)?;
    while let Some((member, conn)) = search.next(swarm).await {
        let is_inviter = member == ticket.inviter;
        let message = JoinMessage {
            ticket: ticket.id,
            // Limited members also know the hash of a shared ticket, so a proof would not do.
            secret: match is_inviter || ticket.id.is_shared() {
                true => ticket.secret.clone(),
                false => ticket.secret.proof(subject, member),
            },
            name: name.into(),
        };
        // If other members remain, each one has only a limited time to answer, because its disk may
        // hang.
        let patience = match search.has_others() {
            true => TURN,
            false => Duration::MAX,
        };
        let asked = exchange(&mut search, swarm, member, conn, &message);
        let failure = match timeout(patience, asked).await {
            Ok(Ok(Ok(grant))) => return Ok((member, grant)),
            Ok(Ok(Err(refusal))) => JoinMesh::Refused(refusal),
            Ok(Err(failure)) => failure,
            Err(_late) => JoinMesh::Refused(RefuseTicket::Unavailable),
        };
        // The issuer knows the state of its ticket, so its refusal is final, unless it only cannot
        // admit a node itself.
        let is_final =
            matches!(&failure, JoinMesh::Refused(refusal) if *refusal != RefuseTicket::Unavailable);
        search.failed(member, failure);
        if is_inviter && is_final {
            break;
        }
    }
    Err(search.why())
}

/// Presents the ticket to a connected member.
async fn exchange(
    search: &mut Search,
    swarm: &mut Swarm<Streams>,
    member: NodeId,
    conn: ConnectionId,
    message: &JoinMessage,
) -> Result<Result<JoinGrant, RefuseTicket>, JoinMesh> {
    let peer = peer_id(member).ok_or(JoinMesh::Nowhere)?;
    swarm.behaviour_mut().open(peer, conn, Protocol::Join);
    let mut framed = opened(search, swarm, conn).await?;
    let exchange = async {
        framed.send(Kind::Join, &message.encode()).await?;
        framed.expect(Kind::JoinAnswer, JOIN_BYTES_MAX).await
    };
    let contents = tokio::select! {
        contents = exchange => contents.map_err(JoinMesh::from)?,
        () = drive(search, swarm, conn) => return Err(JoinMesh::Broken),
    };
    decode_join_answer(&contents).map_err(JoinMesh::Malformed)
}

/// Waits for the requested stream.
async fn opened(
    search: &mut Search,
    swarm: &mut Swarm<Streams>,
    on: ConnectionId,
) -> Result<Framed, JoinMesh> {
    loop {
        match search.event(swarm).await {
            Some(SwarmEvent::Behaviour(StreamEvent { conn, change })) if conn == on => match change
            {
                StreamChange::Outbound(_, stream) => {
                    return Ok(Framed::new(stream, NetLimits::default().progress_timeout));
                }
                StreamChange::Failed(_) => return Err(JoinMesh::Broken),
                StreamChange::Inbound(..) | StreamChange::Flood => {}
            },
            Some(SwarmEvent::ConnectionClosed { connection_id, .. }) if connection_id == on => {
                return Err(JoinMesh::Broken);
            }
            _ => {}
        }
    }
}

/// Serves all connections until this one closes.
async fn drive(search: &mut Search, swarm: &mut Swarm<Streams>, conn: ConnectionId) {
    while !matches!(
        search.event(swarm).await,
        Some(SwarmEvent::ConnectionClosed { connection_id, .. }) if connection_id == conn
    ) {}
}

const LEAVES_WITHIN: Duration = Duration::from_millis(500);
/// Maximum time that a member has to answer while there are others to ask.
const TURN: Duration = Duration::from_secs(6);

/// Receives a ticket on the member's side, and sends the answer of the application.
pub(super) async fn serve(mut framed: Framed, subject: NodeId, shared: &NetShared) {
    let patience = shared.limits.handshake_timeout;
    let asked = timeout(patience, framed.expect(Kind::Join, JOIN_BYTES_MAX)).await;
    let Ok(Ok(Ok(message))) = asked.map(|asked| asked.map(|bytes| JoinMessage::decode(&bytes)))
    else {
        tracing::debug!(peer = %subject, "a joining node sent no valid ticket");
        return;
    };
    let JoinMessage {
        ticket,
        secret,
        name,
    } = message;
    let (answer, answered) = oneshot::channel();
    let request = NetEvent::JoinRequest {
        ticket,
        secret,
        subject,
        name,
        answer,
    };
    let answered = async {
        shared.events.send(request).await;
        answered.await.ok()
    };
    // The whole connection is limited to `patience`, so the answer must exist before.
    let answer = timeout(patience / 2, answered).await.ok().flatten();
    let answer = answer.unwrap_or(Err(RefuseTicket::Unavailable));
    if let Err(refusal) = &answer {
        tracing::warn!(peer = %subject, %ticket, %refusal, "refused a ticket");
    }
    framed
        .send_last(Kind::JoinAnswer, &encode_join_answer(&answer))
        .await;
}

impl From<FailHandshake> for JoinMesh {
    fn from(error: FailHandshake) -> Self {
        match error {
            FailHandshake::Malformed(error) => Self::Malformed(error),
            FailHandshake::Timeout => Self::Timeout,
            FailHandshake::Io(_) | FailHandshake::Refused(_) => Self::Broken,
        }
    }
}
