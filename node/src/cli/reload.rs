//! SIGHUP, with which a running node reads its settings again.

use std::io::{self, IsTerminal};
use std::sync::Arc;

use meshwork::internals::doors::http::{AppsConfig, Http, StartHttp};
use meshwork::internals::platform::ReloadSignal;
use meshwork::{Battery, Mesh, NetworkCost, Settings};
use meshwork_server::internals::close_port;
use tokio::sync::Notify;

use super::signals::Signals;

/// The requests to read the settings again. One that arrives during the start waits for the node.
pub(super) struct ReloadRequests(Arc<Notify>);

impl ReloadRequests {
    /// Has to be called within a tokio runtime.
    pub(super) fn listen() -> io::Result<Self> {
        let mut signal = ReloadSignal::listen()?;
        let requests = Arc::new(Notify::new());
        let requested = Arc::clone(&requests);

        let has_terminal = || io::stdout().is_terminal() || io::stderr().is_terminal();
        let had_terminal = has_terminal();
        tokio::spawn(async move {
            loop {
                signal.next().await;

                // A closed terminal sends the same signal, and its node must not stay behind unseen.
                if had_terminal && !has_terminal() {
                    return Signals::raise();
                }
                requested.notify_one();
            }
        });
        Ok(Self(requests))
    }

    pub(super) async fn next(&self) {
        self.0.notified().await;
    }
}

/// The API server for applications, with the configuration to which a failed change returns.
pub(super) struct AppsServer {
    pub(super) http: Http,
    config: AppsConfig,
}

impl AppsServer {
    pub(super) fn start(mesh: &Mesh, config: AppsConfig) -> Result<Self, StartHttp> {
        let http = Http::start_for_apps(mesh, config.clone())?;
        Ok(Self { http, config })
    }

    /// Replaces the server, which has to free its port first. After an error, the former one runs.
    pub(super) async fn replace(
        server: &mut Option<Self>,
        mesh: &Mesh,
        config: Option<AppsConfig>,
    ) -> Result<(), StartHttp> {
        let former = server.take();
        if let Some(former) = &former {
            close_port(&former.http).await;
        }

        let start = |config: Option<AppsConfig>| config.map(|it| Self::start(mesh, it)).transpose();
        let replaced = match start(config) {
            Ok(started) => {
                *server = started;
                Ok(())
            }
            Err(error) => {
                *server = start(former.as_ref().map(|it| it.config.clone()))?;
                Err(error)
            }
        };

        // The open requests of the former server end while the new one accepts connections.
        if let Some(former) = former {
            former.http.stop().await;
        }
        replaced
    }
}

/// Applies the settings about the power and the network of the machine.
pub(super) async fn apply_to_node(mesh: &Mesh, settings: &Settings) {
    let battery = if settings.battery {
        Battery::InUse
    } else {
        Battery::NotInUse
    };
    mesh.set_battery(battery).await;

    let cost = if settings.metered {
        NetworkCost::Metered
    } else {
        NetworkCost::Unmetered
    };
    mesh.set_network_cost(cost);
}
