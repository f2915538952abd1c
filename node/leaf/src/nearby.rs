//! The datagrams with which members and leaves search the local network.
//!
//! They are encrypted with a key that is derived from the id of the mesh. A leaf asks for each of its
//! gateways by multicast, and the gateway answers it with an announcement of the same size.
#![allow(missing_docs, reason = "for members")]

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use meshwork_leaf_core::Gateways;

use crate::channel::random;

/// The announcement of a member, or a question for it with the address of the leaf.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Call {
    pub peer: [u8; 32],
    pub address: SocketAddr,
}

/// Questions have a key of their own, so that members before 0.3.0 ignore them.
#[derive(Debug, Clone, Copy)]
pub struct CallKey([u8; 32]);

impl CallKey {
    pub fn of_announcements(mesh: &[u8; 32]) -> Self {
        Self(blake3::derive_key(
            "meshwork 2026-12-18 calls to members nearby",
            mesh,
        ))
    }

    pub fn of_questions(mesh: &[u8; 32]) -> Self {
        Self(blake3::derive_key(
            "meshwork 2027-01-01 questions for gateways",
            mesh,
        ))
    }
}

impl Call {
    const SALT: usize = 16;
    /// Size of the node id, the address in IPv6 form, and the port.
    const BODY: usize = 32 + 16 + 2;
    const TAG: usize = 16;
    const BYTES: usize = Self::SALT + Self::BODY + Self::TAG;

    pub fn seal(self, key: CallKey, salt: [u8; Self::SALT]) -> Vec<u8> {
        let ip = match self.address.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        let port = self.address.port().to_be_bytes();
        let plain = [&self.peer[..], &ip.octets(), &port].concat();
        let (pad, tag) = keys(key, salt, &plain);
        let body = plain.iter().zip(pad).map(|(byte, pad)| byte ^ pad);
        salt.into_iter().chain(body).chain(tag).collect()
    }

    /// Decrypts a call. Returns `None` if it was not made with this key.
    pub fn open(sealed: &[u8], key: CallKey) -> Option<Self> {
        let (salt, rest) = sealed.split_first_chunk::<{ Self::SALT }>()?;
        let (body, tag) = rest.split_first_chunk::<{ Self::BODY }>()?;
        let (pad, _) = keys(key, *salt, &[]);
        let plain: Vec<u8> = body.iter().zip(pad).map(|(byte, pad)| byte ^ pad).collect();
        let (_, expected) = keys(key, *salt, &plain);
        // Hashes are compared in constant time.
        if blake3::hash(tag) != blake3::hash(&expected) {
            return None;
        }
        let (peer, rest) = plain.split_first_chunk::<32>()?;
        let (ip, port) = rest.split_first_chunk::<16>()?;
        let ip = Ipv6Addr::from(*ip).to_canonical();
        let port = u16::from_be_bytes(port.try_into().ok()?);
        Some(Self {
            peer: *peer,
            address: SocketAddr::new(ip, port),
        })
    }
}

/// Returns the key stream that encrypts a call, and the tag that authenticates it.
fn keys(key: CallKey, salt: [u8; Call::SALT], plain: &[u8]) -> ([u8; Call::BODY], [u8; Call::TAG]) {
    let (mut pad, mut tag) = ([0; Call::BODY], [0; Call::TAG]);
    let hasher = |what: u8| {
        let mut hasher = blake3::Hasher::new_keyed(&key.0);
        hasher.update(&[what]).update(&salt);
        hasher
    };
    hasher(0).finalize_xof().fill(&mut pad);
    hasher(1).update(plain).finalize_xof().fill(&mut tag);
    (pad, tag)
}

/// The multicast groups: for IPv4 within an organisation, and for IPv6 on the local link.
pub const GROUP_V4: Ipv4Addr = Ipv4Addr::new(239, 255, 71, 17);
pub const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff12, 0, 0, 0, 0, 0, 0, 0x7117);
pub const PORT: u16 = 7116;
const ANSWERS_WITHIN: Duration = Duration::from_millis(300);

/// Returns the present addresses of the gateways that answer on the local network.
pub(crate) fn find_gateways(mesh: [u8; 32], gateways: &Gateways) -> Vec<String> {
    let known = gateways.addresses.iter().filter_map(|it| it.parse().ok());
    let interfaces = BTreeSet::from_iter(known.filter_map(interface_towards));
    let (mut missing, mut found) = (gateways.members.clone(), Vec::new());
    for interface in interfaces {
        // Without multicast, the leaf depends on the known addresses.
        drop(ask(interface, mesh, &mut missing, &mut found));
    }
    found
}

/// Returns the address from which this machine reaches another one. This sends nothing.
fn interface_towards(other: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match other {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(other).ok()?;
    Some(socket.local_addr().ok()?.ip()).filter(|it| !it.is_loopback())
}

fn ask(
    interface: IpAddr,
    mesh: [u8; 32],
    missing: &mut Vec<[u8; 32]>,
    found: &mut Vec<String>,
) -> io::Result<()> {
    let socket = UdpSocket::bind((interface, 0))?;
    let address = socket.local_addr()?;
    let group: IpAddr = match interface {
        IpAddr::V4(_) => GROUP_V4.into(),
        IpAddr::V6(_) => GROUP_V6.into(),
    };
    for &peer in &*missing {
        let question = Call { peer, address }.seal(CallKey::of_questions(&mesh), random()?);
        socket.send_to(&question, (group, PORT))?;
    }
    let (end, mut heard) = (Instant::now() + ANSWERS_WITHIN, [0; Call::BYTES]);
    while !missing.is_empty()
        && let Some(left) = end.checked_duration_since(Instant::now())
    {
        socket.set_read_timeout(Some(left))?;
        let from = match socket.recv_from(&mut heard) {
            // The system never restarts a read with a timeout after a signal.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            received => received?.1,
        };
        // A gateway also answers with its addresses on other networks.
        if let Some(call) = Call::open(&heard, CallKey::of_announcements(&mesh))
            && call.address.ip() == from.ip()
            && missing.contains(&call.peer)
        {
            missing.retain(|it| *it != call.peer);
            found.push(call.address.to_string());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_on_loopback_causes_no_search() {
        for address in ["127.0.0.1:7117", "[::1]:7117"] {
            assert_eq!(interface_towards(address.parse().unwrap()), None);
        }
    }

    #[test]
    fn a_call_is_understood_by_members_alone() {
        let mesh = CallKey::of_announcements(&[7; 32]);
        for address in ["192.0.2.1:7117", "[2001:db8::1]:1"] {
            let call = Call {
                peer: [9; 32],
                address: address.parse().unwrap(),
            };
            let sealed = call.seal(mesh, [3; 16]);
            assert_eq!(Call::open(&sealed, mesh), Some(call));
            assert_eq!(
                Call::open(&sealed, CallKey::of_announcements(&[8; 32])),
                None
            );
            assert_eq!(Call::open(&sealed, CallKey::of_questions(&[7; 32])), None);
            for at in 0..sealed.len() {
                let mut damaged = sealed.clone();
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
