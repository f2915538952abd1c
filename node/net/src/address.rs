//! Converts ids and addresses between their forms in Meshwork and in libp2p.

use std::net::{IpAddr, SocketAddr};

use libp2p::multiaddr::{Multiaddr, Protocol};
use libp2p::swarm::DialError;
use libp2p::{PeerId, identity};
use meshwork_base::admission::Keypair;
use meshwork_membership::NodeId;

/// Returns the IP address and port of an address, or `None` for any transport that Meshwork does
/// not use.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "multiaddr knows 35 protocols"
)]
pub(super) fn socket_address(address: &Multiaddr) -> Option<SocketAddr> {
    let mut parts = address.iter();
    let ip = match parts.next()? {
        Protocol::Ip4(ip) => IpAddr::V4(ip),
        Protocol::Ip6(ip) => IpAddr::V6(ip),
        _ => return None,
    };
    match (parts.next()?, parts.next()) {
        (Protocol::Udp(port), Some(Protocol::QuicV1))
        | (Protocol::Tcp(port), None | Some(Protocol::P2p(_) | Protocol::Tls)) => {
            Some(SocketAddr::new(ip, port))
        }
        _ => None,
    }
}

/// Returns the remaining addresses after another node has answered at one of them. A dial ends with
/// the first answer, and the same private address belongs to different machines in different
/// networks. The result is empty if the dial failed for another reason.
pub(super) fn ways_elsewhere(mut ways: Vec<Multiaddr>, error: &DialError) -> Vec<Multiaddr> {
    let (DialError::WrongPeerId { address, .. } | DialError::LocalPeerId { address }) = error
    else {
        return Vec::new();
    };
    let stranger = socket_address(address);
    let carried = |way: &Multiaddr| way.iter().any(|part| part == Protocol::P2pCircuit);
    let before = ways.len();
    ways.retain(|way| carried(way) || socket_address(way) != stranger);
    if ways.len() == before {
        ways.clear();
    }
    ways
}

/// Returns the libp2p id of a node, or `None` if its 32 bytes are not a point on the curve, so that
/// no peer can prove to be it.
pub(super) fn peer_id(node: NodeId) -> Option<PeerId> {
    let key = identity::ed25519::PublicKey::try_from_bytes(node.as_bytes()).ok()?;
    Some(identity::PublicKey::from(key).to_peer_id())
}

/// Returns the id that a peer has proved, or `None` if its key is not ed25519.
pub(super) fn node_id(peer: &PeerId) -> Option<NodeId> {
    let key = identity::PublicKey::try_decode_protobuf(peer.as_ref().digest()).ok()?;
    Some(NodeId::from_bytes(key.try_into_ed25519().ok()?.to_bytes()))
}

/// Converts a key pair to the type with which libp2p signs.
pub(super) fn identity(keypair: &Keypair) -> identity::Keypair {
    let mut secret = keypair.secret();
    identity::Keypair::ed25519_from_bytes(secret.as_mut_slice())
        .expect("any 32 bytes are an ed25519 secret")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::NamedPlace;
    use crate::transport::ways_to;

    #[test]
    fn node_and_peer_ids_convert_both_ways() {
        let keypair = Keypair::from_secret(&[5; 32]);
        let peer = identity(&keypair).public().to_peer_id();
        assert_eq!(node_id(&peer), Some(keypair.node_id()));
        assert_eq!(peer_id(keypair.node_id()), Some(peer));
        assert_eq!(node_id(&PeerId::random()), None);
    }

    #[test]
    fn who_answers_instead_of_a_peer_stands_in_the_way_of_one_address_alone() {
        let [home, cloud]: [SocketAddr; 2] =
            ["192.168.1.5:7117", "198.51.100.1:7117"].map(|text| text.parse().unwrap());
        let ways: Vec<Multiaddr> = [home, cloud].into_iter().flat_map(ways_to).collect();
        let answered = |at: SocketAddr| DialError::WrongPeerId {
            obtained: PeerId::random(),
            address: ways_to(at).next().unwrap(),
        };
        let left = ways_elsewhere(ways, &answered(home));
        assert_eq!(left, ways_to(cloud).collect::<Vec<_>>());
        assert!(ways_elsewhere(left.clone(), &answered(cloud)).is_empty());
        assert!(
            ways_elsewhere(left.clone(), &answered(home)).is_empty(),
            "it ends"
        );
        assert!(ways_elsewhere(left, &DialError::Aborted).is_empty());
    }

    #[test]
    fn the_web_way_is_tried_last_and_at_its_port_alone() {
        let ways = |at: &str, name: Option<&str>| -> Vec<String> {
            let (at, name) = (at.parse().unwrap(), name.map(str::to_owned));
            let ways = ways_to(NamedPlace { at, name });
            ways.map(|way| way.to_string()).collect()
        };
        let [quic, tcp] = ["udp/443/quic-v1", "tcp/443"].map(|way| format!("/ip4/192.0.2.1/{way}"));
        let web = "/ip4/192.0.2.1/tcp/443/tls/sni/cloud.example/ws".into();
        assert_eq!(
            ways("192.0.2.1:443", Some("cloud.example")),
            [quic, tcp, web]
        );
        assert_eq!(ways("192.0.2.1:7117", Some("cloud.example")).len(), 2);
        // Only a proxy can resolve this name.
        let by_name = ways("0.0.0.0:443", Some("cloud.example"));
        assert_eq!(by_name, ["/ip4/0.0.0.0/tcp/443/tls/sni/cloud.example/ws"]);
    }

    #[test]
    fn addresses_convert_both_ways() {
        for text in ["192.0.2.1:4001", "[2001:db8::1]:65535", "192.0.2.1:443"] {
            let address: SocketAddr = text.parse().unwrap();
            for way in ways_to(address) {
                assert_eq!(socket_address(&way), Some(address));
            }
        }
        let other = "/ip4/192.0.2.1/tcp/1/ws".parse().unwrap();
        assert_eq!(socket_address(&other), None);
    }
}
