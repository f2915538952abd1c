//! Discovery on the local network: members find each other without any known address, for instance
//! behind a new router or without an internet connection.
//!
//! A node announces its id and its listening address by multicast from time to time, and more often
//! right after it has joined a network. Announcements are encrypted with a key that is derived from
//! the id of the mesh, so other machines learn nothing from them. A member that hears a node to
//! which it has no link dials the address. Both then prove their identities as usual, so a replayed
//! announcement causes no more than a dial.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::admission::{self, MeshId};
use meshwork_base::platform::{blocking, interface_of};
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
        // A link-local address is useless without its interface.
        let is_of_link = match address.ip() {
            IpAddr::V4(ip) => ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        if !self.shared.limits.nearby || address.ip().is_loopback() || is_of_link {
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

    /// Handles the announcement of a member, which is dialled if there is no link to it.
    pub(super) fn on_nearby(&mut self, peer: NodeId, address: SocketAddr) {
        let known = {
            let desired = self.shared.desired.lock();
            desired.addresses.contains_key(&peer) && desired.shuts_out(peer).is_none()
        };
        let now = Instant::now();
        let under_way = |at: &Instant| now.duration_since(*at) < DIAL_TIMEOUT;
        if known && !self.is_linked(peer) && !self.nearby.get(&peer).is_some_and(under_way) {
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
                    let (bytes, _) = received?;
                    let call = heard.get(..bytes).and_then(|bytes| Call::open(bytes, self.mesh));
                    if let Some(Call { peer, address }) = call
                        && peer != self.me
                    {
                        tell(&self.reports, TaskReport::Nearby { peer, address }).await;
                    }
                }
                () = sleep_until(next) => {
                    let call = Call { peer: self.me, address: self.address };
                    let salt = admission::random().map_err(io::Error::other)?;
                    let sealed = call.seal(self.mesh, *salt);
                    // The network may be down only for a moment.
                    if let Err(error) = socket.send_to(&sealed, group).await {
                        tracing::trace!(%error, "this node could not be announced in the local network");
                    }
                    let now = Instant::now();
                    if now >= fresh_until && self.is_spared() {
                        return Ok(());
                    }
                    next = now + if now < fresh_until { OFTEN } else { SELDOM };
                }
            }
        }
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

/// An announcement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Call {
    peer: NodeId,
    address: SocketAddr,
}

impl Call {
    const SALT: usize = 16;
    /// Size of the node id, the address in IPv6 form, and the port.
    const BODY: usize = NodeId::BYTES + 16 + 2;
    const TAG: usize = 16;
    const BYTES: usize = Self::SALT + Self::BODY + Self::TAG;

    fn seal(self, mesh: MeshId, salt: [u8; Self::SALT]) -> [u8; Self::BYTES] {
        let ip = match self.address.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        let port = self.address.port().to_be_bytes();
        let plain = [&self.peer.as_bytes()[..], &ip.octets(), &port].concat();
        let (pad, tag) = keys(mesh, salt, &plain);
        let body = plain.iter().zip(pad).map(|(byte, pad)| byte ^ pad);
        let sealed: Vec<u8> = salt.into_iter().chain(body).chain(tag).collect();
        sealed.try_into().expect("the parts have fixed lengths")
    }

    /// Decrypts an announcement. Returns `None` if it was not made by a member of this mesh.
    fn open(sealed: &[u8], mesh: MeshId) -> Option<Self> {
        let (salt, rest) = sealed.split_first_chunk::<{ Self::SALT }>()?;
        let (body, tag) = rest.split_first_chunk::<{ Self::BODY }>()?;
        let (pad, _) = keys(mesh, *salt, &[]);
        let plain: Vec<u8> = body.iter().zip(pad).map(|(byte, pad)| byte ^ pad).collect();
        let (_, expected) = keys(mesh, *salt, &plain);
        if !bool::from(subtle::ConstantTimeEq::ct_eq(tag, &expected[..])) {
            return None;
        }
        let (peer, rest) = plain.split_first_chunk::<{ NodeId::BYTES }>()?;
        let (ip, port) = rest.split_first_chunk::<16>()?;
        let ip = Ipv6Addr::from(*ip).to_canonical();
        let port = u16::from_be_bytes(port.try_into().ok()?);
        Some(Self {
            peer: NodeId::from_bytes(*peer),
            address: SocketAddr::new(ip, port),
        })
    }
}

/// Returns the key stream that encrypts an announcement, and the tag that authenticates it.
fn keys(mesh: MeshId, salt: [u8; Call::SALT], plain: &[u8]) -> ([u8; Call::BODY], [u8; Call::TAG]) {
    let key = blake3::derive_key(
        "meshwork 2026-12-18 calls to members nearby",
        mesh.as_bytes(),
    );
    let (mut pad, mut tag) = ([0; Call::BODY], [0; Call::TAG]);
    let hasher = |what: u8| {
        let mut hasher = blake3::Hasher::new_keyed(&key);
        hasher.update(&[what]).update(&salt);
        hasher
    };
    hasher(0).finalize_xof().fill(&mut pad);
    hasher(1).update(plain).finalize_xof().fill(&mut tag);
    (pad, tag)
}

/// The multicast groups: for IPv4 within an organisation, and for IPv6 on the local link.
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(239, 255, 71, 17);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff12, 0, 0, 0, 0, 0, 0, 0x7117);
const PORT: u16 = 7116;
/// Time after joining a network during which announcements are frequent, because other nodes may be
/// starting as well.
const FRESH: Duration = Duration::from_secs(60);
const OFTEN: Duration = Duration::from_secs(1);
const SELDOM: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_understood_by_members_alone() {
        let mesh = MeshId::from_bytes([7; 32]);
        for address in ["192.0.2.1:7117", "[2001:db8::1]:1"] {
            let call = Call {
                peer: NodeId::from_bytes([9; 32]),
                address: address.parse().unwrap(),
            };
            let sealed = call.seal(mesh, [3; 16]);
            assert_eq!(Call::open(&sealed, mesh), Some(call));
            assert_eq!(Call::open(&sealed, MeshId::from_bytes([8; 32])), None);
            for at in 0..sealed.len() {
                let mut damaged = sealed;
                damaged[at] ^= 1;
                assert_eq!(Call::open(&damaged, mesh), None, "byte {at}");
            }
            assert_eq!(Call::open(&sealed[1..], mesh), None);
            assert!(
                !sealed.windows(8).any(|bytes| bytes == [9; 8]),
                "it is hidden"
            );
        }
    }
}
