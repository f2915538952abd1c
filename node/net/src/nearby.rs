//! Discovery on the local network: members find each other without any known address, for instance
//! behind a new router or without an internet connection.
//!
//! A node announces its id and its listening address by multicast from time to time, and more often
//! right after it has joined a network. Announcements are encrypted with a key that is derived from
//! the id of the mesh, so other machines learn nothing from them. A member that hears a node to
//! which it has no link dials the address. Both then prove their identities as usual, so a replayed
//! announcement causes no more than a dial. A leaf that asks for this node gets an announcement.
//!
//! In a large mesh, most links rest. An announcement does not reopen a link that this node has let
//! go, because the members of one network would otherwise all stay connected.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::admission::{self, MeshId};
use meshwork_base::platform::{blocking, interface_of};
use meshwork_leaf::nearby::{Call, CallKey, GROUP_V4, GROUP_V6, PORT};
use meshwork_membership::NodeId;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::admit::{TaskReport, tell};
use super::driver::NetDriver;
use super::shared::NetShared;
use super::transport::DIAL_TIMEOUT;
use meshwork_base::platform::share_port;

/// Sends and receives announcements on one network interface.
struct Ear {
    mesh: MeshId,
    me: NodeId,
    /// The listening address of this node on this interface.
    address: SocketAddr,
    reports: mpsc::Sender<TaskReport>,
    shared: Arc<NetShared>,
}

impl NetDriver {
    /// Starts announcements for a new listening address.
    pub(super) fn listen_nearby(&mut self, address: SocketAddr) {
        // Two laptops on a cable have only link-local addresses. One of IPv6 is useless without the
        // name of its interface, which an address of libp2p lacks.
        let needs_interface = matches!(address.ip(), IpAddr::V6(ip) if ip.is_unicast_link_local());
        if !self.shared.limits.nearby || address.ip().is_loopback() || needs_interface {
            return;
        }
        let ear = Ear {
            mesh: self.mesh,
            me: self.me,
            address,
            reports: self.reports.clone(),
            shared: Arc::clone(&self.shared),
        };
        let task = self.tasks.spawn(ear.run());
        if let Some(before) = self.ears.insert(address, task) {
            before.abort();
        }
    }

    pub(super) fn leave_nearby(&mut self, address: SocketAddr) {
        if let Some(ear) = self.ears.remove(&address) {
            ear.abort();
        }
    }

    /// Records whether this node has let go of a link that has ended.
    pub(super) fn note_release(&mut self, peer: NodeId) {
        let desired = self.shared.desired.lock();
        match desired.addresses.contains_key(&peer) && !desired.wanted.contains(&peer) {
            true => self.released.insert(peer),
            false => self.released.remove(&peer),
        };
    }

    /// Handles the announcement of a member, which is dialled if there is no link to it, unless its
    /// link rests.
    pub(super) fn on_nearby(&mut self, peer: NodeId, address: SocketAddr) {
        let is_sought = {
            let desired = self.shared.desired.lock();
            let rests = self.released.contains(&peer) && !desired.wanted.contains(&peer);
            desired.addresses.contains_key(&peer) && desired.shuts_out(peer).is_none() && !rests
        };
        let now = Instant::now();
        let under_way = |at: &Instant| now.duration_since(*at) < DIAL_TIMEOUT;
        if is_sought && !self.is_linked(peer) && !self.nearby.get(&peer).is_some_and(under_way) {
            tracing::debug!(%peer, %address, "a member was found in the local network");
            self.nearby.insert(peer, now);
            // A dial to the previous address may be in progress. This one is additional.
            self.dial_known(peer, vec![address]);
        }
    }
}

impl Ear {
    /// Runs until it is aborted. Without multicast, members depend on known addresses.
    async fn run(self) {
        loop {
            if let Err(error) = self.hear_and_tell().await {
                tracing::debug!(address = %self.address, %error, "members in the local network cannot be found from this address");
            }
            sleep(SELDOM).await;
            while self.is_spared() {
                sleep(SELDOM).await;
            }
        }
    }

    /// Whether announcements pause. A node on battery neither sends nor receives any while it has a
    /// link, because received ones also wake its radio.
    fn is_spared(&self) -> bool {
        self.shared.desired.lock().spared.is_everybody() && !self.shared.connected().is_empty()
    }

    async fn hear_and_tell(&self) -> io::Result<()> {
        let interface = self.address.ip();
        let (socket, group) = blocking(move || open(interface)).await??;
        // On Windows, a datagram that is longer than the buffer is an error.
        let mut heard = vec![0; 1 << 16];
        let mut next = Instant::now();
        let fresh_until = next + FRESH;
        loop {
            tokio::select! {
                received = socket.recv_from(&mut heard) => {
                    let (bytes, from) = match received {
                        // Windows reports here that a leaf has closed its port before the answer.
                        Err(error) if error.kind() == io::ErrorKind::ConnectionReset => continue,
                        received => received?,
                    };
                    self.hear(&socket, heard.get(..bytes).unwrap_or_default(), from).await?;
                }
                () = sleep_until(next) => {
                    self.announce(&socket, group).await?;
                    let now = Instant::now();
                    if now >= fresh_until && self.is_spared() {
                        return Ok(());
                    }
                    next = now + if now < fresh_until { OFTEN } else { SELDOM };
                }
            }
        }
    }

    async fn hear(&self, socket: &UdpSocket, heard: &[u8], from: SocketAddr) -> io::Result<()> {
        let (mesh, me) = (self.mesh.as_bytes(), *self.me.as_bytes());
        if let Some(Call { peer, address }) = Call::open(heard, CallKey::of_announcements(mesh))
            && peer != me
        {
            let peer = NodeId::from_bytes(peer);
            tell(&self.reports, TaskReport::Nearby { peer, address }).await;
        } else if Call::open(heard, CallKey::of_questions(mesh))
            .is_some_and(|it| it.peer == me && it.address.ip() == from.ip())
        {
            self.announce(socket, from).await?;
        }
        Ok(())
    }

    async fn announce(&self, socket: &UdpSocket, to: SocketAddr) -> io::Result<()> {
        let (peer, address) = (*self.me.as_bytes(), self.address);
        let salt = admission::random().map_err(io::Error::other)?;
        let key = CallKey::of_announcements(self.mesh.as_bytes());
        let sealed = Call { peer, address }.seal(key, *salt);
        // The network may be down only for a moment.
        if let Err(error) = socket.send_to(&sealed, to).await {
            tracing::trace!(%error, "this node could not be announced in the local network");
        }
        Ok(())
    }
}

/// Joins the multicast group on the interface with this address. Several nodes on a machine share
/// the port.
fn open(interface: IpAddr) -> io::Result<(UdpSocket, SocketAddr)> {
    let (domain, any, group): (Domain, IpAddr, IpAddr) = match interface {
        IpAddr::V4(_) => (Domain::IPV4, Ipv4Addr::UNSPECIFIED.into(), GROUP_V4.into()),
        IpAddr::V6(_) => (Domain::IPV6, Ipv6Addr::UNSPECIFIED.into(), GROUP_V6.into()),
    };
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    share_port(&socket)?;
    match interface {
        IpAddr::V4(interface) => {
            socket.set_multicast_if_v4(&interface)?;
            socket.join_multicast_v4(&GROUP_V4, &interface)?;
        }
        IpAddr::V6(address) => {
            let interface = interface_of(address);
            socket.set_only_v6(true)?;
            socket.set_multicast_if_v6(interface)?;
            socket.join_multicast_v6(&GROUP_V6, interface)?;
        }
    }
    socket.set_nonblocking(true)?;
    socket.bind(&SocketAddr::new(any, PORT).into())?;
    Ok((
        UdpSocket::from_std(socket.into())?,
        SocketAddr::new(group, PORT),
    ))
}

/// Time after joining a network during which announcements are frequent, because other nodes may be
/// starting as well.
const FRESH: Duration = Duration::from_secs(60);
const OFTEN: Duration = Duration::from_secs(1);
const SELDOM: Duration = Duration::from_secs(30);
