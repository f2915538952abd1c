//! Tests a single address and transport of a member, regardless of existing links. This shows which
//! traffic the network allows.

use libp2p::swarm::ConnectionId;
use meshwork_membership::NodeId;
use tokio::sync::oneshot;

use super::address::peer_id;
use super::dialing::by_all;
use super::driver::NetDriver;
use super::names::NamedPlace;
use super::transport::{has_quic, quic_at, tcp_at};
use super::web::web_at;

/// The transport of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// QUIC, which uses UDP.
    Quic,
    /// TCP.
    Tcp,
    /// A WebSocket in TLS.
    Web,
}

/// An address to test, and the channel for the result.
#[derive(Debug)]
pub(super) struct Trial {
    pub(super) peer: NodeId,
    pub(super) place: NamedPlace,
    pub(super) transport: Transport,
    pub(super) answer: oneshot::Sender<bool>,
}

impl NetDriver {
    pub(super) fn on_trials(&mut self) {
        let trials = std::mem::take(&mut self.shared.desired.lock().trials);
        for trial in trials {
            let (way, can) = match trial.transport {
                Transport::Quic => (quic_at(trial.place.at), has_quic()),
                Transport::Tcp => (tcp_at(trial.place.at), true),
                Transport::Web => (web_at(trial.place), true),
            };
            let Some(peer) = peer_id(trial.peer).filter(|_| can) else {
                continue;
            };
            let options = by_all(peer, vec![way]);
            let conn = options.connection_id();
            match self.swarm.dial(options) {
                Ok(()) => {
                    self.trials.insert(conn, trial.answer);
                }
                Err(error) => {
                    tracing::debug!(peer = %trial.peer, %error, "a test connection could not be opened");
                }
            }
        }
    }

    /// Handles an established connection. Returns whether it was only a test.
    pub(super) fn trial_succeeded(&mut self, conn: ConnectionId) -> bool {
        let Some(answer) = self.trials.remove(&conn) else {
            return false;
        };
        if answer.send(true).is_err() {
            tracing::trace!("a test connection succeeded, but its result is no longer needed");
        }
        self.swarm.close_connection(conn);
        true
    }

    /// Handles a failed connection attempt. Returns whether it was only a test. In this case, the
    /// closed channel reports the failure.
    pub(super) fn trial_failed(&mut self, conn: ConnectionId) -> bool {
        self.trials.remove(&conn).is_some()
    }
}
