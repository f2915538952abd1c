//! Asks the router in front of this node to forward a port, by PCP or by its predecessor NAT-PMP.
//!
//! Only the default gateway is asked, with datagrams of a few bytes. UPnP is not supported, because
//! it would make the node fetch web pages from any machine that claims to be a router. If the
//! gateway does not answer, members use other ways to reach this node.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::num::NonZero;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crab_nat::{
    GatewayAddress, InternetProtocol, MappingFailure, PortMapping, PortMappingOptions,
    PortMappingType, TimeoutConfig, VersionCode, natpmp, pcp,
};
use meshwork_base::address::is_local;
use meshwork_base::admission::Keypair;
use meshwork_base::internals::tasks::spawn;
use meshwork_base::platform::{blocking, default_gateway};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::admit::{TaskReport, tell};
use super::driver::NetDriver;
use super::event::NetEvent;
use super::shared::NetShared;

/// The task that keeps the port mapping open, and the listening addresses of this node.
#[derive(Debug)]
pub(super) struct RouterTask {
    ports: watch::Sender<OwnPorts>,
    task: JoinHandle<()>,
}

/// Listening addresses that may be behind a router.
#[derive(Debug, Clone)]
struct OwnPorts {
    listening: Vec<SocketAddr>,
    /// Whether the node listens on these ports by TCP as well. Otherwise the TCP port may belong to
    /// an API server, which must not be reachable from outside.
    tcp: bool,
}

/// A requested port mapping and its router.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Place {
    gateway: Ipv4Addr,
    /// The listening address of this node in the network of the router.
    listens: SocketAddr,
    port: NonZero<u16>,
    tcp: bool,
}

/// Derives the nonces that identify the port mappings of this node to a PCP router. Such a router
/// lets only the holder of the nonce change an open mapping, so the nonces must be the same after a
/// crash.
#[derive(Clone, Copy)]
pub(super) struct MappingNames([u8; 32]);

impl MappingNames {
    pub(super) fn of(keypair: &Keypair) -> Self {
        let context = "meshwork 2026-12-22 nonces of port mappings";
        Self(blake3::derive_key(context, &keypair.secret()[..]))
    }

    fn nonce(self, protocol: InternetProtocol, port: NonZero<u16>) -> pcp::Nonce {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(&[protocol as u8]);
        hasher.update(&port.get().to_be_bytes());
        let hash = *hasher.finalize().as_bytes();
        let [a, b, c, d, e, f, g, h, i, j, k, l, ..] = hash;
        [[a, b, c, d], [e, f, g, h], [i, j, k, l]].map(u32::from_be_bytes)
    }
}

/// The ports that a router forwards to this node. The port for TCP is the same as for UDP, if the
/// router granted it.
struct OpenedPorts {
    place: Place,
    udp: PortMapping,
    tcp: Option<PortMapping>,
    /// The external address of this node, or `None` if it is unusable.
    address: Option<SocketAddr>,
}

impl NetDriver {
    /// Asks the router for a port mapping if this node is behind one, and again after each change
    /// of network. [`TaskReport::Opened`] contains the answer.
    pub(super) fn ask_router(&mut self) {
        if !self.shared.limits.port_mapping {
            return;
        }
        let is_behind = |address: &&SocketAddr| {
            address.is_ipv4() && is_local(address.ip()) && !address.ip().is_loopback()
        };
        let listening = self.shared.desired.lock().listening.clone();
        let own = OwnPorts {
            listening: listening.iter().filter(is_behind).copied().collect(),
            tcp: self.shared.limits.tcp,
        };
        match &self.router {
            Some(router) => drop(router.ports.send_replace(own)),
            None if !own.listening.is_empty() => {
                let (sender, asked) = watch::channel(own);
                let keeper = RouterKeeper {
                    names: self.mapping_names,
                    reports: self.reports.clone(),
                    shared: Arc::clone(&self.shared),
                    held: None,
                    opened_at: None,
                    misses: 0,
                };
                self.router = Some(RouterTask {
                    ports: sender,
                    task: spawn(keeper.run(asked)),
                });
            }
            None => {}
        }
    }

    /// Handles a new or closed port mapping.
    pub(super) fn on_opened(&self, address: Option<SocketAddr>) {
        let before = std::mem::replace(&mut self.shared.desired.lock().opened, address);
        if before != address {
            let ended = before.map(NetEvent::ListeningEnded);
            let opened = address.map(NetEvent::Listening);
            let news = [ended, opened].into_iter().flatten();
            news.for_each(|event| self.shared.events.offer(event));
        }
    }
}

impl RouterTask {
    /// Waits briefly until the port mapping is closed. The network must have been stopped before.
    pub(super) async fn end(mut self) {
        if timeout(3 * LAST_WORD, &mut self.task).await.is_err() {
            tracing::debug!("the router does not answer");
            self.task.abort();
        }
    }
}

/// Keeps a port mapping open while the node runs.
struct RouterKeeper {
    names: MappingNames,
    reports: mpsc::Sender<TaskReport>,
    shared: Arc<NetShared>,
    held: Option<OpenedPorts>,
    /// The router that last opened a port.
    opened_at: Option<Ipv4Addr>,
    /// Number of failed attempts in a row to open or renew a port.
    misses: u32,
}

impl RouterKeeper {
    async fn run(mut self, mut asked: watch::Receiver<OwnPorts>) {
        let stop = self.shared.stop.clone();
        loop {
            let own = asked.borrow_and_update().clone();
            let place = blocking(move || Place::find(&own)).await.ok().flatten();
            // A port mapping of another network is useless in this one.
            let known = self.held.as_ref();
            let known = known.filter(|ports| Some(ports.place) == place);
            let address = known.and_then(|ports| ports.address);
            tell(&self.reports, TaskReport::Opened { address }).await;
            let mut is_open = false;
            if let Some(place) = place {
                is_open = tokio::select! {
                    is_open = OpenedPorts::keep(&mut self.held, place, self.names) => is_open,
                    () = stop.cancelled() => break,
                };
                if is_open {
                    self.opened_at = Some(place.gateway);
                }
                let address = self.held.as_ref().and_then(|ports| ports.address);
                tell(&self.reports, TaskReport::Opened { address }).await;
            }
            self.misses = if is_open { 0 } else { self.misses + 1 };
            // While a router restarts, there may be no route to it.
            let gateway = place.map_or(self.opened_at, |place| Some(place.gateway));
            let has_opened = gateway.is_some() && self.opened_at == gateway;
            tokio::select! {
                () = sleep(self.next_look(if has_opened { LOOK_AGAIN } else { ASK_AGAIN })) => {}
                moved = asked.changed() => match moved {
                    Ok(()) => self.misses = 0,
                    Err(_) => break,
                },
                () = stop.cancelled() => break,
            }
        }
        if let Some(ports) = self.held {
            ports.close().await;
        }
    }

    /// Returns the pause before the next request. Renewals are sent long before a mapping expires,
    /// because a router loses its mappings in a restart and may get another address.
    fn next_look(&self, longest: Duration) -> Duration {
        let left = self.held.as_ref().map(|ports| {
            let ends = ports.udp.expiration();
            ends.saturating_duration_since(Instant::now()) / 2
        });
        let is_spared = self.shared.desired.lock().spared.is_everybody();
        match left {
            Some(left) if self.misses == 0 && is_spared => left.max(LOOK_AGAIN),
            Some(left) if self.misses == 0 => left.clamp(ASKED_APART_MIN, LOOK_AGAIN),
            _ if is_spared => wait_after(self.misses, ASK_AGAIN),
            _ => wait_after(self.misses, longest),
        }
    }
}

/// Returns the pause after this many failures in a row. A router that has opened a port before will
/// probably do so again, so its caller passes a shorter maximum.
fn wait_after(misses: u32, longest: Duration) -> Duration {
    let doubled = 2_u32.saturating_pow(misses.saturating_sub(1));
    ASKED_APART_MIN.saturating_mul(doubled).min(longest)
}

impl Place {
    fn find(own: &OwnPorts) -> Option<Self> {
        let gateway = default_gateway()?;
        let client = address_towards(gateway)?;
        let listens = own
            .listening
            .iter()
            .find(|address| address.ip() == client)?;
        Some(Self {
            gateway,
            listens: *listens,
            port: NonZero::new(listens.port())?,
            tcp: own.tcp,
        })
    }

    /// Requests a mapping by PCP, or by NAT-PMP if the router only supports that.
    async fn ask(
        self,
        protocol: InternetProtocol,
        outside: NonZero<u16>,
        names: MappingNames,
    ) -> Result<PortMapping, MappingFailure> {
        let options = PortMappingOptions {
            external_port: Some(outside),
            lifetime_seconds: Some(LIFETIME_S),
            timeout_config: Some(TIMEOUTS),
        };
        let (gateway, client) = (self.gateway.into(), self.listens.ip());
        let request = pcp::BaseMapRequest::new(gateway, client, protocol, self.port);
        let nonce = names.nonce(protocol, self.port);
        match pcp::port_mapping(request, Some(nonce), None, options).await {
            Err(pcp::Failure::UnsupportedVersion(VersionCode::NatPmp)) => {
                let mapped = natpmp::port_mapping(gateway, protocol, self.port, options);
                Ok(mapped.await?)
            }
            answer => Ok(answer?),
        }
    }
}

impl OpenedPorts {
    /// Renews the port mapping, or opens a new one. Returns whether the router has confirmed an
    /// open port. If the router does not answer, the request is repeated with the same nonce,
    /// because some routers reserve a port until its mapping expires.
    async fn keep(held: &mut Option<Self>, place: Place, names: MappingNames) -> bool {
        if let Some(ports) = held.as_mut().filter(|ports| ports.place == place) {
            match ports.udp.renew().await {
                Ok(()) => {
                    ports.complete(names).await;
                    return true;
                }
                Err(_) if ports.udp.expiration() > Instant::now() => return false,
                Err(error) => tracing::debug!(%error, "the router no longer forwards the UDP port"),
            }
        }
        if let Some(other) = held.take() {
            other.close().await;
        }
        match place.ask(InternetProtocol::Udp, place.port, names).await {
            Ok(udp) => {
                let ports = held.insert(Self {
                    place,
                    udp,
                    tcp: None,
                    address: None,
                });
                ports.complete(names).await;
                true
            }
            Err(error) => {
                tracing::debug!(gateway = %place.gateway, %error, "the router did not open a port");
                false
            }
        }
    }

    /// Determines the external address of the UDP port, and opens the same port for TCP, because
    /// members try both under one number.
    async fn complete(&mut self, names: MappingNames) {
        let before = self.address;
        self.address = outside(&self.udp, self.place.gateway).await;
        if self.address.is_some() && self.address != before {
            tracing::info!(address = ?self.address, "the router forwards a port to this node");
        }
        if !self.place.tcp {
            return;
        }
        let outside = self.udp.external_port();
        // A stop of the node cancels this call. The mapping stays in `self` meanwhile, so that the
        // node still closes it.
        let renewed = match self.tcp.clone() {
            Some(mut tcp) if tcp.external_port() == outside => tcp.renew().await.map(|()| tcp),
            Some(_) | None => self.place.ask(InternetProtocol::Tcp, outside, names).await,
        };
        self.tcp = None;
        match renewed {
            Ok(tcp) if tcp.external_port() == outside => self.tcp = Some(tcp),
            Ok(other) => close(other).await,
            Err(error) => tracing::debug!(%error, "the router did not open the TCP port"),
        }
    }

    async fn close(self) {
        close(self.udp).await;
        if let Some(tcp) = self.tcp {
            close(tcp).await;
        }
    }
}

async fn close(port: PortMapping) {
    if !matches!(timeout(LAST_WORD, port.try_drop()).await, Ok(Ok(()))) {
        tracing::debug!(
            "the router did not confirm that a port is closed: it closes the port by itself later"
        );
    }
}

/// Returns the external address of an open port. Returns `None` if the router is itself behind
/// another one, or has no internet connection.
async fn outside(udp: &PortMapping, gateway: Ipv4Addr) -> Option<SocketAddr> {
    let ip = match udp.mapping_type() {
        PortMappingType::Pcp { external_ip, .. } => external_ip.to_canonical(),
        PortMappingType::NatPmp => {
            let asked =
                natpmp::external_address(GatewayAddress::from(gateway), Some(TIMEOUTS)).await;
            asked.ok()?.into()
        }
    };
    let address = SocketAddr::new(ip, udp.external_port().get());
    let serves = !is_local(ip) && !ip.is_unspecified();
    if !serves {
        tracing::debug!(%address, "the port of the router cannot be reached from the internet: the router is behind another one");
    }
    serves.then_some(address)
}

/// Returns the address of this machine in the network of the router.
fn address_towards(gateway: Ipv4Addr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    // This sends no packet. The system only selects the address that it would use.
    socket.connect((gateway, crab_nat::GATEWAY_PORT)).ok()?;
    socket.local_addr().ok().map(|address| address.ip())
}

/// Requested lifetime of a mapping, in seconds. A router may grant less. After a crash, the port
/// stays open for this long.
const LIFETIME_S: u32 = 3_600;
/// Minimum pause between requests, even if a router grants shorter lifetimes.
const ASKED_APART_MIN: Duration = Duration::from_secs(15);
/// Maximum pause between renewals, so that the port is open again within a minute after a restart
/// of the router. Each renewal takes a few datagrams on the local network.
const LOOK_AGAIN: Duration = Duration::from_secs(30);
/// Timeouts of a request. They are short, because the router is on the local network.
const TIMEOUTS: TimeoutConfig = TimeoutConfig {
    initial_timeout: Duration::from_millis(250),
    max_retries: 3,
    max_retry_timeout: None,
};
/// Pause between requests to a router that has never opened a port. Its settings may change.
const ASK_AGAIN: Duration = Duration::from_secs(900);
/// Maximum time to wait for each answer of the router when the node stops.
const LAST_WORD: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_router_that_opened_a_port_before_is_asked_often_until_it_answers() {
        let waits = |longest| [1, 2, 3, 20].map(|misses| wait_after(misses, longest).as_secs());
        assert_eq!(waits(LOOK_AGAIN), [15, 30, 30, 30]);
        assert_eq!(waits(ASK_AGAIN), [15, 30, 60, 900]);
    }

    #[test]
    fn the_names_of_port_mappings_outlast_a_restart() {
        let names = |seed| MappingNames::of(&Keypair::from_secret(&[seed; 32]));
        let port = NonZero::new(7117).unwrap();
        let udp = names(1).nonce(InternetProtocol::Udp, port);
        assert_eq!(names(1).nonce(InternetProtocol::Udp, port), udp);
        assert_ne!(names(1).nonce(InternetProtocol::Tcp, port), udp);
        assert_ne!(names(2).nonce(InternetProtocol::Udp, port), udp);
    }
}
