//! Decides which addresses a saga may call from this node.
//!
//! The author of a saga chooses its addresses and headers, and reads the answers. The API of the node
//! and the metadata service of a cloud trust the machine, so a saga must not reach them by default.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Weak};

use hyper::http::Uri;
use meshwork_base::locked::Locked;

use crate::mesh::Mesh;
use crate::setup::settings::sagas::SagaSettings;

/// The addresses that the sagas of one API server may call.
#[derive(Clone, Debug)]
pub(super) struct SagaReach {
    settings: SagaSettings,
    apis: Arc<OwnApis>,
    /// Keeps the address of this server in the list.
    _api: Arc<SocketAddr>,
}

/// The addresses on which the API servers of a node listen.
#[derive(Debug, Default)]
struct OwnApis(Locked<Vec<Weak<SocketAddr>>>);

/// The metadata services of AWS, Google Cloud and Alibaba Cloud outside of the link-local ranges.
const METADATA: [IpAddr; 3] = [
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
];

impl SagaReach {
    pub(super) fn new(mesh: &Mesh, api: SocketAddr, settings: SagaSettings) -> Self {
        let (apis, api) = (mesh.shared::<OwnApis>(), Arc::new(api));
        let mut known = apis.0.lock();
        known.retain(|it| it.strong_count() > 0);
        known.push(Arc::downgrade(&api));
        drop(known);
        Self {
            settings,
            apis,
            _api: api,
        }
    }

    /// Returns those addresses of a service that a saga may call, or the reason for a refusal.
    pub(super) fn admit(&self, addresses: Vec<SocketAddr>) -> Result<Vec<SocketAddr>, String> {
        let apis: Vec<_> = self
            .apis
            .0
            .lock()
            .iter()
            .filter_map(|it| Some(*it.upgrade()?))
            .collect();
        admit(addresses, &apis, self.settings)
    }
}

/// Returns the addresses of the server in a URL.
pub(super) async fn resolve(url: &Uri) -> io::Result<Vec<SocketAddr>> {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let usual_port = if url.scheme_str() == Some("https") {
        443
    } else {
        80
    };
    let found = tokio::net::lookup_host((host, url.port_u16().unwrap_or(usual_port)));
    Ok(found.await?.collect())
}

fn admit(
    mut addresses: Vec<SocketAddr>,
    apis: &[SocketAddr],
    settings: SagaSettings,
) -> Result<Vec<SocketAddr>, String> {
    let refusal = |address: SocketAddr, kind: &str, setting: &str| {
        format!(
            "{address} is {kind}: to let sagas call it, set `{setting} = true` in the settings of the node"
        )
    };

    let is_own = |address: &&SocketAddr| apis.iter().any(|api| leads_to(**address, *api));
    if !settings.calls_own_api
        && let Some(own) = addresses.iter().find(is_own)
    {
        return Err(refusal(*own, "the node's own API", "sagas_call_own_api"));
    }

    // The name of a machine in the local network often has a link-local address beside its others.
    let is_refused = |it: &mut SocketAddr| !settings.calls_link_local && is_link_local(it.ip());
    let refused = addresses.extract_if(.., is_refused).last();
    match refused.filter(|_| addresses.is_empty()) {
        Some(it) => Err(refusal(
            it,
            "a link-local or metadata address",
            "sagas_call_link_local",
        )),
        None => Ok(addresses),
    }
}

/// Whether a connection to an address may arrive at a listener of this machine.
fn leads_to(address: SocketAddr, listener: SocketAddr) -> bool {
    let (ip, own) = (address.ip().to_canonical(), listener.ip().to_canonical());
    // The system takes the unspecified address for loopback.
    address.port() == listener.port()
        && (ip == own || ip.is_unspecified() || own.is_unspecified() && is_of_machine(address))
}

/// Whether this machine has an address. Only then can a socket be bound to it.
fn is_of_machine(mut address: SocketAddr) -> bool {
    address.set_ip(address.ip().to_canonical());
    address.set_port(0);
    !UdpSocket::bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

fn is_link_local(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    METADATA.contains(&ip)
        || match ip {
            IpAddr::V4(ip) => ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Vec<SocketAddr> {
        text.split(' ').map(|it| it.parse().unwrap()).collect()
    }

    #[test]
    fn link_local_addresses_need_their_setting() {
        let closed = SagaSettings::default();
        let open = SagaSettings {
            calls_link_local: true,
            ..closed
        };
        let refused = "169.254.7.7:80 [::ffff:169.254.7.7]:80 [fe80::7]:443 [fd00:ec2::254]:80";
        for address in list(refused) {
            let why = admit(vec![address], &[], closed).unwrap_err();
            assert!(why.contains("sagas_call_link_local"), "{why}");
            assert_eq!(admit(vec![address], &[], open), Ok(vec![address]));
        }

        let mixed = list("[fe80::7]:80 192.0.2.7:80 169.254.7.7:80 [fd00::7]:80");
        assert_eq!(
            admit(mixed, &[], closed),
            Ok(list("192.0.2.7:80 [fd00::7]:80"))
        );
    }

    #[test]
    fn an_api_is_recognized_by_each_address_that_leads_to_it() {
        let apis = list("127.0.0.1:7118 0.0.0.0:7119");
        let admits = |address| admit(vec![address], &apis, SagaSettings::default()).is_ok();
        for own in list("127.0.0.1:7118 0.0.0.0:7118 [::ffff:127.0.0.1]:7118 127.0.0.1:7119") {
            assert!(!admits(own), "{own}");
        }
        for other in list("127.0.0.1:8080 127.0.0.2:7118 192.0.2.7:7118") {
            assert!(admits(other), "{other}");
        }
    }
}
