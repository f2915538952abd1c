//! Sagas that consist of HTTP requests. Nodes run them by themselves.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

use std::net::SocketAddr;
use std::time::Duration;

use meshwork_base::wall_clock;
use meshwork_sync::Right;
use serde_json::Value as Json;
use tokio::sync::{Mutex, Notify};
use tokio::time::sleep;

use super::call::ServiceCaller;
use super::definition::SagaDefinition;
use super::handle::{NewSaga, SagaError, Sagas};
use super::reach::SagaReach;
use super::records::{NAMESPACE, SagaId, calls_lane};
use super::worker::{SagaChoice, SagaWorker, TTL};
use crate::mesh::Mesh;
use crate::setup::settings::sagas::SagaSettings;
use crate::strong::{Lease, StrongFailure};

/// Runs sagas that were started through an API server of this node. On a voter, which stays on, it
/// also continues the sagas of failed nodes.
#[derive(Debug)]
pub struct CallRunner {
    sagas: Sagas,
    caller: ServiceCaller,
    /// The lease under which this node holds all its sagas.
    lease: Mutex<Option<Lease>>,
    wanted: Notify,
}

/// Number and interval of the checks whether this node is a voter and any sagas exist. They are
/// frequent after a start, and rare later.
const LOOKS: [(u32, Duration); 2] = [
    (30, Duration::from_secs(2)),
    (u32::MAX, Duration::from_secs(30)),
];
const AGAIN: Duration = Duration::from_secs(1);

impl CallRunner {
    /// Returns the runner of the API server that listens on `api`.
    pub fn new(mesh: &Mesh, api: SocketAddr, settings: SagaSettings) -> Self {
        Self {
            sagas: mesh.sagas(),
            caller: ServiceCaller::new(SagaReach::new(mesh, api, settings)),
            lease: Mutex::default(),
            wanted: Notify::new(),
        }
    }

    /// Returns the client that calls services and knows which of them work.
    pub const fn caller(&self) -> &ServiceCaller {
        &self.caller
    }

    /// Starts a saga. If it consists of HTTP requests, this node runs it, or a voter for a
    /// limited member.
    pub async fn begin(
        &self,
        definition: SagaDefinition,
        input: &Json,
        run: Option<&str>,
    ) -> Result<SagaId, SagaError> {
        let is_own = definition.is_calls_alone() && self.sagas.covers_all(Right::Write).await;
        let new = NewSaga::new(definition, input, run)?;
        let lease = match is_own {
            true => Some(self.lease().await?),
            false => None,
        };
        let begun = self
            .sagas
            .begin_with(&new, lease.as_ref(), wall_clock::now_ms());
        let begun = begun.await?;
        if is_own {
            self.wanted.notify_one();
        }
        Ok(begun)
    }

    /// Runs sagas from the first notification until the node has stopped.
    pub async fn work(&self) {
        self.wanted.notified().await;
        let lane = calls_lane();
        loop {
            let ended = match self.lease().await {
                Ok(lease) => {
                    let mut worker = SagaWorker::with(&self.sagas, &lane, &SagaChoice::All, lease);
                    worker.work(&self.caller).await
                }
                Err(error) => error.into(),
            };
            if ended.is_stopped() {
                return;
            } else if !ended.is_lost() {
                tracing::debug!(error = %ended, "sagas were interrupted, and continue later");
                sleep(AGAIN).await;
            }
        }
    }

    /// Starts to continue the sagas of other nodes once this node is a voter and any sagas exist.
    pub async fn watch_for_others(&self) {
        for (looks, pause) in LOOKS {
            for _ in 0..looks {
                let Some(status) = self.sagas.strong.mesh.status().await else {
                    return;
                };
                let strong = status.strong;
                if strong.role == "voter" && strong.namespaces.iter().any(|name| name == NAMESPACE)
                {
                    self.wanted.notify_one();
                    // The workers of limited members cannot delete old sagas.
                    let has_limited = status.members.iter().any(|it| it.may.is_some());
                    while has_limited && self.sagas.tidy(wall_clock::now_ms()).await {}
                }
                sleep(pause).await;
            }
        }
    }

    async fn lease(&self) -> Result<Lease, StrongFailure> {
        let mut lease = self.lease.lock().await;
        match &*lease {
            Some(lease) if !lease.is_lost() => Ok(lease.clone()),
            _ => {
                let new = self.sagas.strong.mesh.lease(TTL).await?;
                Ok(lease.insert(new).clone())
            }
        }
    }
}
