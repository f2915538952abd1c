//! Events of the network for its user.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use meshwork_base::admission::{ChainLinks, InviteRecord, RefuseTicket, TicketId, TicketSecret};
use meshwork_membership::NodeId;
pub use meshwork_protocol::Class;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::refusal::RefuseReason;
use super::wire::JoinGrant;

/// An event of the network.
///
/// For each link, the order is [`Up`](Self::Up), its [`Frame`](Self::Frame)s, [`Down`](Self::Down).
#[derive(Debug)]
#[non_exhaustive]
pub enum NetEvent {
    /// This node is reachable at this address. A listener on all interfaces reports each of them.
    /// [`Net::listening`](super::Net::listening) returns all current addresses.
    Listening(SocketAddr),
    /// The node is no longer reachable at this address.
    ListeningEnded(SocketAddr),
    /// A member is connected.
    Up {
        /// The member.
        peer: NodeId,
        /// The address at which it is seen. It is a listening address only if this node dialled it.
        addr: SocketAddr,
        /// The number of its process.
        instance: u64,
        /// The display name from its certificate, without control characters.
        name: String,
        /// The members in its certificate chain, with their issuers.
        lineage: ChainLinks,
        /// Whether its certificate lets it admit others. A ticket with limits gives no such right.
        may_admit: bool,
    },
    /// A member is no longer connected. Frames that were queued or in transit may be lost.
    Down {
        /// The member.
        peer: NodeId,
        /// The reason.
        reason: DownReason,
    },
    /// A member sent a frame.
    Frame {
        /// The member.
        peer: NodeId,
        /// The stream. Frames of one class arrive in the order in which they were sent.
        class: Class,
        /// The contents. They are a slice of a larger buffer, so copy them before keeping them for
        /// long.
        bytes: Bytes,
    },
    /// A node presents a ticket in order to join.
    JoinRequest {
        /// The id of the ticket.
        ticket: TicketId,
        /// The secret, or a proof for this node that the peer knows it.
        secret: TicketSecret,
        /// The id of the node, which the transport has verified.
        subject: NodeId,
        /// The requested display name: 1 to 64 bytes without control characters.
        name: String,
        /// The channel for the answer. If it is dropped, the node is refused as unavailable. Answer
        /// within the handshake timeout.
        answer: oneshot::Sender<JoinAnswer>,
    },
    /// A member reports invites that are open or were used. See
    /// [`Net::share_invites`](super::Net::share_invites).
    Invites {
        /// The member.
        peer: NodeId,
        /// The invites.
        records: Vec<InviteRecord>,
    },
    /// This node refused a connection. The event is dropped if the queue of events is full, but
    /// [`NetStats`](super::NetStats) counts all refusals.
    RefusedPeer {
        /// The refused peer.
        peer: NodeId,
        /// Its address.
        addr: SocketAddr,
        /// The reason.
        reason: RefuseReason,
    },
    /// Another node refused this one. The event is dropped if the queue of events is full, but is
    /// counted.
    RefusedByPeer {
        /// The other node.
        peer: NodeId,
        /// The address at which it was reached.
        addr: SocketAddr,
        /// Its reason.
        reason: RefuseReason,
    },
    /// A member was found at a contact address. The event is dropped if the queue of events is
    /// full.
    Found {
        /// The member.
        peer: NodeId,
    },
    /// A wanted peer was not reached, and will be dialled again. The event is dropped if the queue
    /// of events is full, but is counted.
    DialFailed {
        /// The peer.
        peer: NodeId,
        /// The reason.
        reason: DialFailure,
    },
}

/// The answer to a ticket.
pub type JoinAnswer = Result<JoinGrant, RefuseTicket>;

/// The reason for the end of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DownReason {
    /// The peer closed the link.
    Closed,
    /// The peer no longer answers or was restarted, so the transport gave up.
    Lost,
    /// The peer accepted no data for the progress timeout.
    NotReading,
    /// The peer announced a frame that exceeds the limit.
    TooLarge {
        /// The announced size, in bytes.
        bytes: u32,
    },
    /// The peer violated the protocol.
    Violation,
    /// The peer refused the certificate of this node.
    RefusedByPeer(RefuseReason),
    /// A new connection of the same node replaced the link, and is reported by the next
    /// [`Up`](NetEvent::Up).
    Replaced,
    /// A certificate of the peer has expired.
    Expired,
    /// The link was unused, and this node does not want it.
    Idle,
    /// [`Net::set_cut`](super::Net::set_cut) cut the link.
    Cut,
    /// The peer was removed from the mesh.
    Removed,
    /// The issuer of the peer's certificate was no longer allowed to admit others.
    Unadmitted,
    /// This node is shutting down.
    Shutdown,
}

/// The reason why a peer was not reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DialFailure {
    /// The id of the peer is not a valid key, so no node can prove to have it.
    #[error("its id is invalid")]
    NotAKey,
    /// Another node answers at the address.
    #[error("another node answers at its addresses")]
    WrongPeer {
        /// The other node, if it has an ed25519 key.
        found: Option<NodeId>,
    },
    /// No node answers at any address of the peer, and no relay can reach it.
    #[error("unreachable")]
    Unreachable,
    /// The peer answers, and refuses this node.
    #[error("refuses this node: {0}")]
    Refused(RefuseReason),
}

/// The receiving end of the event queue, which is limited in number and bytes.
#[derive(Debug)]
pub struct NetEvents {
    receiver: mpsc::Receiver<NetEvent>,
    credit: Credit,
}

/// The sending end of the event queue, for links and the driver.
#[derive(Debug, Clone)]
pub(super) struct EventSender {
    sender: mpsc::Sender<NetEvent>,
    credit: Credit,
}

/// The limit on the size of undelivered frames, in permits.
#[derive(Debug, Clone)]
struct Credit {
    permits: Arc<Semaphore>,
    permits_max: u32,
}

/// Creates a bounded queue of events.
pub(super) fn queue(events_max: usize, bytes_max: u32) -> (EventSender, NetEvents) {
    let (sender, receiver) = mpsc::channel(events_max.max(1));
    let permits_max = bytes_max.max(1);
    let permits = Arc::new(Semaphore::new(
        usize::try_from(permits_max).unwrap_or(usize::MAX),
    ));
    let credit = Credit {
        permits,
        permits_max,
    };
    (
        EventSender {
            sender,
            credit: credit.clone(),
        },
        NetEvents { receiver, credit },
    )
}

impl NetEvents {
    /// Returns the next event, or `None` after a shutdown when all events were received.
    ///
    /// Dropping the future loses nothing.
    pub async fn recv(&mut self) -> Option<NetEvent> {
        let event = self.receiver.recv().await?;
        self.release(&event);
        Some(event)
    }

    /// Returns the next event if there is one.
    pub fn try_recv(&mut self) -> Option<NetEvent> {
        let event = self.receiver.try_recv().ok()?;
        self.release(&event);
        Some(event)
    }

    fn release(&self, event: &NetEvent) {
        if let NetEvent::Frame { bytes, .. } = event {
            let permits = usize::try_from(self.credit.cost(bytes)).unwrap_or(usize::MAX);
            self.credit.permits.add_permits(permits);
        }
    }
}

impl EventSender {
    /// Waits for room in the queue. Returns `false` if the receiver was dropped.
    pub(super) async fn send(&self, event: NetEvent) -> bool {
        self.sender.send(event).await.is_ok()
    }

    /// Waits for room in the queue, including the size limit. Returns `false` if the receiver was
    /// dropped.
    pub(super) async fn send_frame(&self, peer: NodeId, class: Class, bytes: Bytes) -> bool {
        let Credit { permits, .. } = &self.credit;
        match permits.acquire_many(self.credit.cost(&bytes)).await {
            Ok(permits) => permits.forget(),
            Err(_closed) => return false,
        }
        self.send(NetEvent::Frame { peer, class, bytes }).await
    }

    /// Drops the event if the queue is full.
    pub(super) fn offer(&self, event: NetEvent) {
        if self.sender.try_send(event).is_err() {
            tracing::debug!(
                "the event queue is full: an event was dropped, but is included in the counters"
            );
        }
    }
}

impl Credit {
    fn cost(&self, bytes: &Bytes) -> u32 {
        u32::try_from(bytes.len())
            .unwrap_or(u32::MAX)
            .min(self.permits_max)
    }
}
