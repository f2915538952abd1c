//! The state that all requests share.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use meshwork_base::wall_clock;
use meshwork_node::Mesh;
use meshwork_node::internals::driver::Limits;
use meshwork_node::internals::mesh::{
    Departure, LastCopies, StaysMember, client_limits, depart, user_of,
};
use meshwork_node::internals::sagas::CallRunner;
use meshwork_node::internals::settings::SagaSettings;
use meshwork_node::strong::Ids;
use meshwork_protocol::Status;
use tokio::sync::{Mutex, Semaphore, oneshot};
use tokio_util::sync::CancellationToken;

use super::clients::ClientActivity;
use super::feed_turns::FeedTurns;
use super::gate::Gate;
use super::once::GivenAnswers;
use super::plain_watch::LINGERING_MAX;
use super::queues::JobsAtWork;
use super::saga_work::StepsAtWork;
use super::spans::OwnTraces;
use super::tally::RequestTally;
use super::usage::UsageHistory;
use super::webdav::DavState;
use crate::automerge::OpenDocuments;
use crate::failure::DoorFailure;
use crate::shown_tokens::ShownTokens;
use crate::sign_in::IssuerProblem;
use crate::sign_in::SignInConfig;
use crate::tasks::DoorTasks;
use crate::token::Token;
use crate::users::UserActivity;

/// A handle on the state of an API server, which every request receives.
#[derive(Clone, Debug)]
pub(super) struct Door {
    state: Arc<DoorState>,
    /// The node, with the user of the request.
    pub(super) mesh: Mesh,
}

/// The state of an API server.
#[derive(Debug)]
pub(super) struct DoorState {
    pub(super) tokens: ShownTokens,
    /// The URL of the server.
    pub(super) url: String,
    /// Whether clients may simulate broken connections.
    pub(super) faults: bool,
    /// When the server started, in seconds since 1970.
    pub(super) started_s: u64,
    /// The permits for subscriptions that outlast their streams.
    pub(super) lingering: Semaphore,
    pub(super) feed_turns: FeedTurns,
    pub(super) tally: RequestTally,
    pub(super) clients: Arc<ClientActivity>,
    pub(super) users: Arc<UserActivity>,
    pub(super) traces: OwnTraces,
    /// The source of ids, opened by the first request for an id.
    pub(super) ids: Mutex<Option<Ids>>,
    pub(super) stop: CancellationToken,
    pub(super) tasks: DoorTasks,
    pub(super) gate: Gate,
    /// The documents that clients with their own automerge have open.
    pub(super) documents: Arc<OpenDocuments>,
    pub(super) history: Arc<UsageHistory>,
    /// Shared, so that the API without sign-in reports it, too.
    pub(super) issuer_problem: Arc<IssuerProblem>,
    /// Keeps the reports of followers, which the node drops if no caller holds them.
    _archives: Arc<meshwork_node::internals::backup::ArchiveReports>,
    pub(super) answers: Arc<GivenAnswers>,
    /// The locks of WebDAV clients, and the files that stay out of the mesh.
    pub(super) webdav: DavState,
    pub(super) jobs: JobsAtWork,
    pub(super) steps: StepsAtWork,
    /// Continues the sagas that nodes carry out by themselves.
    pub(super) calls: CallRunner,
    leaving: AtomicBool,
}

/// The parts with which an API server is opened.
#[derive(Debug)]
pub(super) struct DoorPlan {
    pub(super) token: Token,
    /// The URL of the server.
    pub(super) url: String,
    pub(super) faults: bool,
    pub(super) gate: Gate,
    pub(super) sign_in: Option<SignInConfig>,
    /// The address on which the server listens.
    pub(super) address: SocketAddr,
    pub(super) sagas: SagaSettings,
    pub(super) tasks: DoorTasks,
    pub(super) stop: CancellationToken,
}

impl Deref for Door {
    type Target = DoorState;

    fn deref(&self) -> &DoorState {
        &self.state
    }
}

impl FromRequestParts<Self> for Door {
    type Rejection = Infallible;

    async fn from_request_parts(_: &mut Parts, door: &Self) -> Result<Self, Infallible> {
        Ok(door.clone())
    }
}

impl Door {
    pub(super) fn new(mesh: &Mesh, plan: DoorPlan) -> Self {
        let mesh = mesh.without_session();
        let documents = OpenDocuments::new(mesh.clone(), plan.tasks.clone(), plan.stop.clone());
        let state = Arc::new(DoorState {
            tokens: ShownTokens::new(plan.token, plan.sign_in, &mesh),
            url: plan.url,
            faults: plan.faults,
            started_s: wall_clock::now_s(),
            lingering: Semaphore::new(LINGERING_MAX),
            feed_turns: FeedTurns::new(),
            tally: RequestTally::default(),
            clients: Arc::default(),
            users: mesh.shared(),
            traces: OwnTraces::default(),
            ids: Mutex::new(None),
            stop: plan.stop,
            tasks: plan.tasks,
            gate: plan.gate,
            documents: Arc::new(documents),
            history: mesh.shared(),
            issuer_problem: mesh.shared(),
            _archives: mesh.shared(),
            answers: GivenAnswers::of(&mesh),
            webdav: DavState::default(),
            jobs: JobsAtWork::default(),
            steps: StepsAtWork::default(),
            calls: CallRunner::new(&mesh, plan.address, plan.sagas),
            leaving: AtomicBool::new(false),
        });
        Self { state, mesh }
    }

    /// Returns the user of the request, if shares apply to it.
    pub(super) fn user(&self) -> Option<&str> {
        user_of(&self.mesh)
    }

    /// Returns the status of the node.
    pub(super) async fn status(&self) -> Result<Status, DoorFailure> {
        self.mesh.status().await.ok_or_else(DoorFailure::stopped)
    }

    /// Stops the node after the answer was sent.
    pub(super) fn begin_stop(&self) -> Result<(), DoorFailure> {
        let mesh = self.mesh.clone();
        match self.tasks.try_begin(async move { mesh.stop().await }) {
            true => Ok(()),
            false => Err(DoorFailure::stopping()),
        }
    }

    /// Leaves the mesh, at most once. This continues if the client disconnects.
    pub(super) async fn leave(
        &self,
        patience: Duration,
        last_copies: LastCopies,
    ) -> Result<Departure, DoorFailure> {
        if self.leaving.swap(true, Ordering::AcqRel) {
            let message = "the node is already leaving the mesh";
            return Err(DoorFailure::conflict("leaving", message));
        }
        let (answer, answered) = oneshot::channel();
        let mesh = self.mesh.clone();
        let begun = self.tasks.try_begin(async move {
            let departure = depart(&mesh, patience, last_copies).await;
            if answer.send(departure).is_err() {
                tracing::debug!("the client disconnected before this node had left the mesh");
            }
        });
        if !begun {
            self.leaving.store(false, Ordering::Release);
            return Err(DoorFailure::stopping());
        }
        let stays = match answered.await.unwrap_or(Err(StaysMember::Cancelled)) {
            Ok(departure) => return Ok(departure),
            Err(stays) => stays,
        };

        self.leaving.store(false, Ordering::Release);
        if let StaysMember::HasLastCopies(loss) = stays {
            let message = format!("the node stays in the mesh, because {loss}");
            return Err(DoorFailure::conflict("last_copies", message));
        }
        match self.mesh.status().await {
            Some(_) => {
                let message = "leaving was cancelled: the node stays in the mesh";
                Err(DoorFailure::conflict("called_off", message))
            }
            None => Err(DoorFailure::stopped()),
        }
    }

    /// Returns the limits that all API servers of the node share.
    pub(super) fn limits(&self) -> &Limits {
        client_limits(&self.mesh)
    }
}
