//! The handle to the network.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use meshwork_base::address::Address;
use meshwork_base::admission::{ChainLinks, Credential, InviteRecord, RejectCredential};
use meshwork_base::internals::tasks::spawn;
use meshwork_base::locked::Locked;
use meshwork_membership::{NodeId, Spared};
use meshwork_protocol::node_clock::NodeClock;
use meshwork_sync::{LinkFlow, Terms};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::behaviour::RequestKind;
use super::config::{NetConfig, NetLimits};
use super::contacts::FailContact;
use super::content_stream::{ContentStream, WantedStream};
use super::driver;
use super::event::{self, Class, DialFailure, NetEvents};
use super::names::NamedPlace;
use super::path::LinkPath;
use super::shared::{Desired, NetShared};
use super::stats::NetStats;
use super::trial::{Transport, Trial};
use super::web::{LeafSocket, ReadCertificate};

/// A running network.
///
/// Clones are cheap and refer to the same network.
///
/// The network does not stop when all clones are dropped. Call [`shutdown`](Self::shutdown).
///
/// # Examples
/// ```
/// # use std::net::SocketAddr;
/// # use meshwork_base::admission::{CertificateRequest, Credential, Keypair};
/// use meshwork_net::{Net, NetConfig, NetLimits};
///
/// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
/// let (mesh, keypair) = (Keypair::generate()?, Keypair::generate()?);
/// let subject = keypair.node_id();
/// let request =
///     CertificateRequest { subject, name: "a".into(), issued_s: 0, expires_s: None, roles: 0 };
/// let credential = Credential::issue_by_mesh(&mesh, request)?;
/// let listen = vec![SocketAddr::from(([127, 0, 0, 1], 0))];
/// let limits = NetLimits::default();
/// let mesh = mesh.mesh_id();
/// let (net, mut events) =
///     Net::start(NetConfig { keypair, mesh, credential, instance: 7, listen, limits })?;
/// assert!(events.recv().await.is_some());
/// net.shutdown().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Debug, Clone)]
pub struct Net {
    shared: Arc<NetShared>,
    driver: Arc<Locked<Option<JoinHandle<()>>>>,
}

/// The network did not start.
///
/// No task is running and no socket is bound.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartNet {
    /// The address is unavailable. If another program uses it, choose another port.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The error of the system.
        #[source]
        source: io::Error,
    },
    /// The certificate chain of this node is invalid, so every peer would refuse it. Request a new
    /// one.
    #[error("this node's credential does not prove membership")]
    Credential(#[source] RejectCredential),
    /// The TLS certificate for networks that only allow web traffic cannot be used.
    #[error(transparent)]
    Certificate(ReadCertificate),
}

/// A frame was not queued or sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendFrame {
    /// There is no link to the peer. Wait for its [`Up`](super::NetEvent::Up).
    #[error("the peer is not connected")]
    NotConnected,
    /// The peer accepts frames of this class more slowly than they are sent. Try again later, or
    /// drop the frame.
    #[error("the peer's queue is full")]
    Full,
    /// The frame exceeds the limit, which is an error of the caller.
    #[error("the frame has {bytes} bytes, and the limit is {bytes_max}")]
    TooLarge {
        /// The size of the frame, in bytes.
        bytes: usize,
        /// The maximum size, in bytes.
        bytes_max: u32,
    },
}

impl Net {
    /// Binds the sockets and starts the network on the current tokio runtime.
    ///
    /// # Errors
    /// Any [`StartNet`].
    ///
    /// # Panics
    /// Outside of a tokio runtime with I/O and time enabled.
    pub fn start(config: NetConfig) -> Result<(Self, NetEvents), StartNet> {
        let limits = config.limits.clone();
        let (sender, events) = event::queue(limits.events_max, limits.events_bytes_max);
        let shared = Arc::new(NetShared::new(limits, config.credential.clone(), sender));
        let driver = driver::NetDriver::bind(config, shared)?;
        Ok((Self::run(driver), events))
    }

    pub(super) fn run(driver: driver::NetDriver) -> Self {
        let shared = Arc::clone(&driver.shared);
        let driver = Arc::new(Locked::new(Some(spawn(driver.run()))));
        Self { shared, driver }
    }

    /// Queues a frame for a connected peer.
    ///
    /// This never blocks. Frames of one class arrive in the order in which they were queued.
    ///
    /// # Errors
    /// Any [`SendFrame`].
    pub fn send(&self, peer: NodeId, class: Class, frame: Bytes) -> Result<(), SendFrame> {
        let route = self.shared.route(peer);
        let bytes_max = route.as_ref().map(|route| route.bytes_max);
        let bytes_max = bytes_max.unwrap_or(self.shared.limits.payload_bytes_max);
        let bytes = frame.len();
        if u32::try_from(bytes).map_or(true, |bytes| bytes > bytes_max) {
            return Err(SendFrame::TooLarge { bytes, bytes_max });
        }
        let route = route.ok_or(SendFrame::NotConnected)?;
        route.send(class, frame, &self.shared.limits)
    }

    /// Returns the terms of the link to a connected peer: the newest version that both nodes
    /// support, and the maximum size of a message.
    #[must_use]
    pub fn terms(&self, peer: NodeId) -> Terms {
        self.shared
            .route(peer)
            .map_or(Terms::NEWEST, |route| Terms {
                version: route.peer.version,
                message_bytes_max: usize::try_from(route.bytes_max).unwrap_or(usize::MAX),
            })
    }

    /// Returns the path of the link to a connected peer.
    #[must_use]
    pub fn path(&self, peer: NodeId) -> Option<LinkPath> {
        self.shared.route(peer).map(|route| route.peer.path)
    }

    /// Returns the measurements of the link to a connected peer, with times of `clock`.
    #[must_use]
    pub fn flow(&self, peer: NodeId, clock: &NodeClock) -> Option<LinkFlow> {
        Some(self.shared.route(peer)?.flow.estimate(clock))
    }

    /// Returns the round trip to a connected peer, once it is measured.
    #[must_use]
    pub fn round_trip(&self, peer: NodeId) -> Option<std::time::Duration> {
        self.shared.route(peer)?.flow.round_trip()
    }

    /// Returns the latest round trip, with its queues. Each new stream measures one.
    #[must_use]
    pub fn latest_round_trip(&self, peer: NodeId) -> Option<std::time::Duration> {
        self.shared.route(peer)?.flow.latest_round_trip()
    }

    /// Whether a connected peer can admit others to the mesh.
    #[must_use]
    pub fn may_admit(&self, peer: NodeId) -> bool {
        let route = self.shared.route(peer);
        route.is_some_and(|route| route.peer.may_admit)
    }

    /// Returns the members in the certificate chain of a connected peer, with their issuers.
    #[must_use]
    pub fn lineage(&self, peer: NodeId) -> Option<ChainLinks> {
        self.shared
            .route(peer)
            .map(|route| route.peer.lineage.clone())
    }

    /// Returns the reason why the last attempt to reach a peer failed, if there has been no link to
    /// it since.
    #[must_use]
    pub fn trouble(&self, peer: NodeId) -> Option<DialFailure> {
        self.shared.troubles.lock().get(&peer).copied()
    }

    /// Replaces the known addresses of a peer.
    ///
    /// The first 16 are used.
    pub fn set_addresses(&self, peer: NodeId, addresses: Vec<SocketAddr>) {
        self.set_places(peer, addresses.into_iter().map(Address::from).collect());
    }

    /// Replaces the known addresses of a peer, which may be names.
    ///
    /// Names are resolved for each dial.
    pub fn set_places(&self, peer: NodeId, mut addresses: Vec<Address>) {
        addresses.truncate(ADDRESSES_OF_PEER_MAX);
        self.shared.change(|desired| {
            match addresses.is_empty() {
                true => desired.addresses.remove(&peer),
                false => desired.addresses.insert(peer, addresses),
            };
            desired.fresh.insert(peer);
        });
    }

    /// Keeps a connection to the peer: the node dials it whenever there is no link and an address
    /// is known.
    pub fn want(&self, peer: NodeId) {
        self.shared.change(|desired| {
            desired.wanted.insert(peer);
            desired.fresh.insert(peer);
        });
    }

    /// Stops keeping a connection to the peer.
    ///
    /// An existing link stays open while the peer uses it.
    pub fn unwant(&self, peer: NodeId) {
        self.shared.change(|desired| {
            desired.wanted.remove(&peer);
            desired.fresh.insert(peer);
        });
    }

    /// Simulates an interrupted network to exactly these peers, for tests and demonstrations of
    /// partitions.
    pub fn set_cut(&self, peers: BTreeSet<NodeId>) {
        self.replace(|desired| &mut desired.cut, peers);
    }

    /// Refuses exactly these nodes, which were removed from the mesh, and closes the links to them.
    pub fn set_barred(&self, peers: BTreeSet<NodeId>) {
        self.replace(|desired| &mut desired.barred, peers);
    }

    /// Refuses exactly these nodes, whose issuers were no longer allowed to admit others, and
    /// closes the links to them.
    pub fn set_unadmitted(&self, peers: BTreeSet<NodeId>) {
        self.replace(|desired| &mut desired.unadmitted, peers);
    }

    /// Replaces a set of peers, and makes the driver handle those that it gains or loses.
    fn replace(
        &self,
        set: impl Fn(&mut Desired) -> &mut BTreeSet<NodeId>,
        peers: BTreeSet<NodeId>,
    ) {
        self.shared.change(|desired| {
            let before = std::mem::take(set(desired));
            desired.fresh.extend(before.symmetric_difference(&peers));
            *set(desired) = peers;
        });
    }

    /// Sets the members on battery.
    ///
    /// Their links are pinged rarely, and closed soon after their last use.
    pub fn spare(&self, spared: Spared) {
        self.shared.desired.lock().spared = spared;
    }

    /// Adds a contact: an address at which the node looks for any member of this mesh, now and
    /// whenever that member is not connected.
    ///
    /// There are at most 16 contacts, and a new one replaces the oldest.
    ///
    /// The receiver returns the result of the first attempt.
    /// [`NetEvent::Found`](super::NetEvent::Found) reports each success.
    pub fn look_at(&self, address: Address) -> oneshot::Receiver<Result<NodeId, FailContact>> {
        let (answer, answered) = oneshot::channel();
        self.shared.change(|desired| {
            desired.contacts.retain(|known| *known != address);
            if desired.contacts.len() >= CONTACTS_MAX {
                desired.contacts.remove(0);
            }
            desired.contacts.push(address.clone());
            desired.asked.push((address, answer));
        });
        answered
    }

    /// Sends all open invites to a member that has connected.
    ///
    /// They are sufficient to admit a node, so the caller first has to verify that the peer is a
    /// member.
    pub fn trust(&self, peer: NodeId) {
        self.shared.desired.lock().trusted.insert(peer);
        self.shared.changed.notify_one();
    }

    /// Shares these invites with all members, now and when they connect, so that any of them can
    /// accept the ticket.
    ///
    ///
    pub fn share_invites(&self, mut records: Vec<InviteRecord>) {
        // Only the issuer knows the limits of a future member, so such invites are not shared.
        records.retain(|record| record.limits().is_none());
        self.shared.change(|desired| {
            desired.remember_invites(&records);
            desired.fresh_invites.extend(records);
        });
    }

    /// Forwards an invite that another member has reported, to a few members now and to the others
    /// when they connect.
    pub fn pass_on_invite(&self, record: InviteRecord) {
        self.shared.change(|desired| {
            desired.remember_invites(std::slice::from_ref(&record));
            desired.passed_invites.push(record);
        });
    }

    /// Removes a contact.
    ///
    /// An existing link to the member stays open.
    pub fn look_no_more_at(&self, address: &Address) {
        let is_other = |known: &Address| known != address;
        self.shared
            .change(|desired| desired.contacts.retain(is_other));
    }

    /// Accepts the cut chain of one member without an anchor.
    pub fn anchor_at(&self, member: NodeId) {
        *self.shared.trusted.lock() = Some(member);
    }

    /// Sets the known members with their issuers, at which the cut chain of a peer can end.
    pub fn set_anchors(&self, anchors: BTreeMap<NodeId, NodeId>) {
        *self.shared.anchors.lock() = anchors;
    }

    /// Sets the certificate chain that this node presents on new connections.
    #[deprecated(since = "0.2.0", note = "pass the credential in `NetConfig`")]
    pub fn set_credential(&self, credential: Credential) {
        *self.shared.credential.lock() = credential;
    }

    pub fn limits(&self) -> &NetLimits {
        &self.shared.limits
    }

    /// Tests a single address and transport of a peer, regardless of existing links. Returns
    /// whether the peer answers. There is no other effect.
    pub fn try_way(
        &self,
        peer: NodeId,
        place: NamedPlace,
        transport: Transport,
    ) -> oneshot::Receiver<bool> {
        let (answer, answered) = oneshot::channel();
        let trial = Trial {
            peer,
            place,
            transport,
            answer,
        };
        self.shared.change(|desired| desired.trials.push(trial));
        answered
    }

    /// Returns a token that is cancelled when the network stops.
    pub fn stopping(&self) -> CancellationToken {
        self.shared.stop.clone()
    }

    /// Opens a stream for content to a connected member. The channel is closed without an answer if
    /// there is no link, or if the member does not support such streams.
    pub fn open_content_stream(&self, peer: NodeId) -> oneshot::Receiver<ContentStream> {
        self.open_stream(peer, RequestKind::Content)
    }

    /// Opens a stream for a query to a connected member, under the same conditions.
    #[cfg(feature = "query")]
    pub fn open_query_stream(&self, peer: NodeId) -> oneshot::Receiver<ContentStream> {
        self.open_stream(peer, RequestKind::Query)
    }

    fn open_stream(&self, peer: NodeId, kind: RequestKind) -> oneshot::Receiver<ContentStream> {
        let (answer, answered) = oneshot::channel();
        let stream = WantedStream { peer, kind, answer };
        self.shared.change(|desired| desired.streams.push(stream));
        answered
    }

    /// Returns the connections that leaves open from now on.
    pub fn accept_leaves(&self) -> mpsc::Receiver<LeafSocket> {
        let (sender, sockets) = mpsc::channel(self.shared.limits.handshakes_max.max(1));
        *self.shared.leaves.lock() = Some(sender);
        sockets
    }

    /// Returns the certificate chain of this node.
    pub fn credential(&self) -> Credential {
        self.shared.credential.lock().clone()
    }

    /// Returns the streams for content that members open, once.
    pub fn take_content_requests(&self) -> Option<mpsc::Receiver<ContentStream>> {
        self.shared.requests(RequestKind::Content).take()
    }

    /// Returns the streams for queries that members open, once.
    #[cfg(feature = "query")]
    pub fn take_query_requests(&self) -> Option<mpsc::Receiver<ContentStream>> {
        self.shared.requests(RequestKind::Query).take()
    }

    /// Returns the addresses at which other members see this node, the latest first.
    ///
    /// They may be those of a router.
    #[must_use]
    pub fn seen_at(&self) -> Vec<SocketAddr> {
        self.shared.desired.lock().seen_at.clone()
    }

    /// Returns the external address that the router forwards to this node, if it was requested and
    /// granted.
    #[must_use]
    pub fn opened(&self) -> Option<SocketAddr> {
        self.shared.desired.lock().opened
    }

    /// Waits until the system has reported the listening addresses, for at most a second, because
    /// the machine may have no network.
    pub async fn placed(&self) {
        self.shared.placed.wait().await;
    }

    /// Returns the listening addresses that the system has reported.
    #[must_use]
    pub fn listening(&self) -> Vec<SocketAddr> {
        let desired = self.shared.desired.lock();
        desired.listening.iter().copied().collect()
    }

    /// Returns the connected members.
    #[must_use]
    pub fn connected(&self) -> Vec<NodeId> {
        self.shared.connected()
    }

    /// Returns the counters.
    #[must_use]
    pub fn stats(&self) -> NetStats {
        self.shared.counters.snapshot(self.shared.connected().len())
    }

    /// Sends all queued frames, closes all links, and waits until every task has ended, for at most
    /// three seconds.
    ///
    /// The system frees the ports a little later, after QUIC has drained the closed connections.
    ///
    /// Dropping the future does not cancel the shutdown. A second call returns at once or when the
    /// first one is done. Continue to receive events meanwhile, or drop the receiver.
    pub async fn shutdown(&self) {
        self.shared.stop.cancel();
        let driver = self.driver.lock().take();
        if let Some(driver) = driver
            && let Err(error) = driver.await
            && let Ok(panic) = error.try_into_panic()
        {
            std::panic::resume_unwind(panic);
        }
    }
}

/// Maximum number of addresses of a peer. It is more than a node has, and limits the dials that the
/// metadata of one member can cause.
const ADDRESSES_OF_PEER_MAX: usize = 16;

/// Maximum number of contacts, which is more than a user enters.
pub const CONTACTS_MAX: usize = 16;
