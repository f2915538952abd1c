//! Listens by QUIC, and on the same port by TCP for members in networks that block UDP.

use std::io;
use std::net::{SocketAddr, TcpListener};

use libp2p::Multiaddr;
use libp2p::core::transport::ListenerId;

use super::address::socket_address;
use super::driver::NetDriver;
use super::event::NetEvent;
use super::transport::{has_quic, quic_at, tcp_at};

/// Listeners that are not open yet.
#[derive(Debug, Default)]
pub(super) struct Listeners {
    /// QUIC listeners without a known port yet, with the requested address.
    opening: Vec<(ListenerId, SocketAddr)>,
    /// Addresses with a TCP port that another program uses.
    taken: Vec<SocketAddr>,
}

impl Listeners {
    pub(super) fn opened(&mut self, listener: ListenerId, asked: SocketAddr) {
        self.opening.push((listener, asked));
    }

    fn known(&mut self, listener: ListenerId) -> Option<SocketAddr> {
        let at = self.opening.iter().position(|(id, _)| *id == listener)?;
        Some(self.opening.swap_remove(at).1)
    }
}

impl NetDriver {
    pub(super) fn on_listening(&mut self, listener: ListenerId, at: Multiaddr) {
        let address = socket_address(&at);
        if let Some((asked, address)) = self.listeners.known(listener).zip(address) {
            let by_tcp = SocketAddr::new(asked.ip(), address.port());
            if let Err(error) = self.listen_by_tcp(by_tcp) {
                let was_chosen = asked.port() == 0 && !asked.ip().is_unspecified();
                if was_chosen && let Ok(another) = self.swarm.listen_on(quic_at(asked)) {
                    // The system chose a port that is only free for UDP. No other node knows this
                    // port yet, so another one is requested.
                    self.listeners.opened(another, asked);
                    self.swarm.remove_listener(listener);
                    return;
                }
                tracing::warn!(address = %by_tcp, %error, "this node cannot listen by TCP yet, and tries again: until then, members in networks that block UDP cannot reach it");
                self.listeners.taken.push(by_tcp);
            }
        }
        // A relay needs an external address, which it reports to nodes with a reservation.
        self.swarm.add_external_address(at);
        let Some(address) = address else { return };
        let is_new = self.shared.desired.lock().listening.insert(address);
        if is_new {
            self.listen_nearby(address);
            self.on_moved();
            self.shared.events.offer(NetEvent::Listening(address));
        }
    }

    /// Listens by TCP on the port of QUIC, which may be in use by another program.
    fn listen_by_tcp(&mut self, address: SocketAddr) -> io::Result<()> {
        if !has_quic() || !self.shared.limits.tcp {
            return Ok(());
        }
        let opened = self.swarm.listen_on(tcp_at(address));
        opened.map(drop).map_err(|error| {
            // The error of libp2p hides that of the system.
            let again = TcpListener::bind(address).err();
            again.unwrap_or_else(|| io::Error::other(error))
        })
    }

    /// Tries again to listen by TCP. The port may have been in use only briefly, by a connection of
    /// another program.
    pub(super) fn listen_by_tcp_again(&mut self) {
        let swarm = &mut self.swarm;
        self.listeners.taken.retain(|address| {
            let opened = swarm.listen_on(tcp_at(*address)).is_ok();
            if opened {
                tracing::info!(%address, "the TCP port is free now, and this node listens on it");
            }
            !opened
        });
    }
}
