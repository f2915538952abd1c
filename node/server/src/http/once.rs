//! `Idempotency-Key`: a repeated request is not carried out again, and receives the answer of the
//! first one.
//!
//! A client that received no answer cannot know whether its request arrived. The node completes a
//! request even if the client has disconnected, and stores the answer for a day in a
//! [record](record) that the nodes of the mesh share. If a node cannot ask the replicas of this
//! record, it refuses the request, because another node may have carried it out.

mod body_hash;
mod given;
mod identity;
mod record;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use body_hash::BodyHash;
use given::{GivenAnswer, StoredAnswer, other_request};
use identity::RequestIdentity;
use meshwork_base::locked::Locked;
use meshwork_node::Mesh;
use meshwork_node::internals::driver::PoolPermit;
use record::{Recorded, RequestAttempt, RequestRecord};
use tokio::sync::oneshot;

use super::dispatch::Next;
use super::headers::{IDEMPOTENCY_KEY, MESHWORK_ONCE};
use super::{Door, DoorFailure};
use crate::failure::FailureClass;

/// The requests in progress on this node and its latest answers, which all API servers of the node
/// share.
#[derive(Debug, Default)]
pub(super) struct GivenAnswers {
    kept: Locked<KeptAnswers>,
}

#[derive(Debug, Default)]
struct KeptAnswers {
    slots: BTreeMap<[u8; 32], Arc<SentOnce>>,
    /// The names in the order of their arrival, each with a hash of its user, or 0.
    order: VecDeque<([u8; 32], Instant, u64)>,
    /// The number of names of each user.
    counts: BTreeMap<u64, usize>,
}

/// Locked while a request is carried out, so that its repetitions wait.
type SentOnce = tokio::sync::Mutex<Option<GivenAnswer>>;

/// The nodes that together carry out a request only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AnswerScope {
    /// All nodes of the mesh.
    Mesh,
    /// The node that receives the request. The client sends every retry to the same node, which
    /// therefore needs no other node.
    Node,
    /// The node that receives the request, until it stops. The request is about this node itself.
    Run,
}

/// The result of looking for an earlier attempt of a request.
#[derive(Debug)]
enum RequestTurn {
    /// This node carries the request out. It has an attempt in the mesh, unless only its memory
    /// keeps the answer.
    First(Option<RequestAttempt>),
    Repeated(GivenAnswer),
}

/// The number of answers that are kept in memory.
const ANSWERS_MAX: usize = 16_384;
const ANSWERS_OF_USER_MAX: usize = ANSWERS_MAX / 16;
const KEPT_FOR: Duration = Duration::from_hours(24);
const KEY_BYTES_MAX: usize = 255;

impl KeptAnswers {
    fn remove(&mut self, at: usize) {
        let Some((name, _, user)) = self.order.remove(at) else {
            return;
        };
        self.slots.remove(&name);
        if let Some(count @ 2..) = self.counts.remove(&user) {
            self.counts.insert(user, count - 1);
        }
    }
}

impl GivenAnswers {
    pub(super) fn of(mesh: &Mesh) -> Arc<Self> {
        mesh.shared()
    }

    /// A user beyond its share displaces its own oldest answer.
    fn slot(&self, name: [u8; 32], user: Option<&str>) -> Arc<SentOnce> {
        let mut kept = self.kept.lock();
        while kept.order.len() >= ANSWERS_MAX
            || kept
                .order
                .front()
                .is_some_and(|it| it.1.elapsed() > KEPT_FOR)
        {
            kept.remove(0);
        }
        if let Some(slot) = kept.slots.get(&name) {
            return Arc::clone(slot);
        }
        let user = user.map_or(0, |it| xxhash_rust::xxh3::xxh3_64(it.as_bytes()));
        if user != 0
            && kept.counts.get(&user) >= Some(&ANSWERS_OF_USER_MAX)
            && let Some(oldest) = kept.order.iter().position(|it| it.2 == user)
        {
            kept.remove(oldest);
        }
        *kept.counts.entry(user).or_default() += 1;
        kept.order.push_back((name, Instant::now(), user));
        Arc::clone(kept.slots.entry(name).or_default())
    }
}

/// Begins a request, unless a node has carried it out already, or may have.
async fn begin(
    mesh: &Mesh,
    identity: &RequestIdentity,
    scope: AnswerScope,
) -> Result<RequestTurn, DoorFailure> {
    // A limited member cannot write records, so it remembers requests only in memory, until it stops.
    if scope == AnswerScope::Run || (scope == AnswerScope::Node && is_limited(mesh).await) {
        return Ok(RequestTurn::First(None));
    }

    let record = RequestRecord::of(mesh, identity, scope);
    match record.begin(identity).await.map_err(unreached)? {
        Recorded::New(attempt) => Ok(RequestTurn::First(Some(attempt))),
        Recorded::Given(given) => Ok(RequestTurn::Repeated(given)),
        Recorded::Other => Err(other_request("method or address")),
        Recorded::UnderWay => {
            let message = "another node is carrying this request out: send it again in a moment";
            Err(DoorFailure::new(FailureClass::Busy, "under_way", message))
        }
        Recorded::Unknown => Err(DoorFailure::conflict(
            "outcome_unknown",
            "a node began this request and recorded no answer: check whether it was carried out, and if not, send it with another Idempotency-Key",
        )),
    }
}

async fn is_limited(mesh: &Mesh) -> bool {
    let status = mesh.status().await.unwrap_or_default();
    let mut members = status.members.iter();
    members.any(|member| member.me && member.may.is_some())
}

fn unreached(error: String) -> DoorFailure {
    let message = format!(
        "nothing was done: another node may have carried this request out, and its record cannot be read ({error}). Send it again when more nodes can be reached; \
         a client that sends every retry to this node can add the header `{MESHWORK_ONCE}: node`"
    );
    DoorFailure::new(FailureClass::Unavailable, "record_unreachable", message)
}

/// The paths of requests with a body that change nothing.
pub(super) const ONLY_READ: [&str; 2] = ["/v1/keys", "/v1/query"];

/// The paths of answers with a secret. Records are in backups, so these answers stay in memory.
const WITH_SECRET: [&str; 4] = [
    "/v1/projects/invitations",
    "/v1/tokens",
    "/v1/invites",
    "/v1/dashboard",
];

/// Carries out a request once, however often it is sent with the same idempotency key.
pub(super) async fn once(door: Door, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let is_change =
        !matches!(*request.method(), Method::GET | Method::HEAD) && !ONLY_READ.contains(&path);
    let Some(key) = request.headers().get(IDEMPOTENCY_KEY).filter(|_| is_change) else {
        return next.run(request).await;
    };
    let scope = match scope(path, request.headers()) {
        Ok(scope) => scope,
        Err(refused) => return refused.into_response(),
    };
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        let message = format!("an Idempotency-Key must have 1 to {KEY_BYTES_MAX} characters");
        return DoorFailure::bad("bad_idempotency_key", message).into_response();
    }
    let identity = RequestIdentity::of(&door.mesh, &request, key, scope);
    let has_secret = WITH_SECRET.contains(&path);
    let slot = door.answers.slot(identity.name, door.user());
    let open = request.extensions().get::<Arc<PoolPermit>>().cloned();
    let (answer, answered) = oneshot::channel();
    let here = door.clone();
    // The task continues if the client disconnects.
    let begun = door.tasks.begin(async move {
        let (mut known, _open) = (slot.lock().await, open);
        let (request, body) = BodyHash::of(request);
        let turn = match known.clone() {
            Some(given) => Ok(RequestTurn::Repeated(given)),
            None => begin(&here.mesh, &identity, scope).await,
        };
        let attempt = match turn {
            Ok(RequestTurn::First(attempt)) => attempt,
            Ok(RequestTurn::Repeated(given)) => {
                *known = Some(given.clone());
                drop((known, request));
                let body = match given.request == identity.request {
                    true => body.of_all().await,
                    false => None,
                };
                return drop(answer.send(given.again(&identity, body)));
            }
            Err(refused) => return drop(answer.send(refused.into_response())),
        };
        let (response, given) = keep(next.run(request).await, &identity, body).await;
        if let (None, Some(attempt)) = (&given, &attempt) {
            // The attempt is removed before the client receives the answer and can repeat the
            // request.
            attempt.take_back().await;
        }
        known.clone_from(&given);
        drop(known);
        // A client that has disconnected repeats the request.
        drop(answer.send(response));
        if let (Some(mut given), Some(attempt)) = (given, attempt) {
            given.answer.take_if(|_| has_secret);
            attempt.end(given).await;
        }
    });
    if !begun.await {
        return DoorFailure::stopping().into_response();
    }
    let gone = |_| DoorFailure::stopping().into_response();
    answered.await.unwrap_or_else(gone)
}

/// Returns the nodes that together carry out a request only once.
fn scope(path: &str, headers: &HeaderMap) -> Result<AnswerScope, DoorFailure> {
    if holds_stream(path) {
        let message = "this request lasts as long as its connection, and ends with it: send it without an Idempotency-Key";
        return Err(DoorFailure::bad("not_once", message));
    }
    match headers.get(MESHWORK_ONCE).map(HeaderValue::as_bytes) {
        _ if concerns_node(path) => Ok(AnswerScope::Run),
        None | Some(b"mesh") => Ok(AnswerScope::Mesh),
        Some(b"node") => Ok(AnswerScope::Node),
        Some(_) => {
            let message = format!("{MESHWORK_ONCE} must be mesh or node");
            Err(DoorFailure::bad("bad_idempotency_key", message))
        }
    }
}

/// Whether the answer to a request is a stream, as for a held lock or the worker of a queue.
pub(super) fn holds_stream(path: &str) -> bool {
    let works = path.starts_with("/v1/queues/") || path.starts_with("/v1/sagas/");
    path == "/v1/strong/leases"
        || path.starts_with("/v1/strong/locks/")
        || (works && path.ends_with("/work"))
}

/// Whether a request is about the node that receives it, so that the same request at another node
/// is a different one.
pub(super) fn concerns_node(path: &str) -> bool {
    let about = path.strip_prefix("/v1/").unwrap_or_default();
    let about = about.split('/').next().unwrap_or_default();
    matches!(
        about,
        "stop" | "leave" | "connect" | "disconnect" | "faults" | "kept" | "views" | "folders"
    ) || matches!(
        path,
        "/v1/strong/reset" | "/v1/strong/resume" | "/v1/strong/recover"
    )
}

/// Returns the answer, and the copy to store. There is no copy if the request was not carried out
/// and may be tried again.
async fn keep(
    response: Response,
    identity: &RequestIdentity,
    body: BodyHash,
) -> (Response, Option<GivenAnswer>) {
    if !may_have_changed_something(response.status()) {
        return (response, None);
    }
    let body = body.of_all().await;
    let (response, answer) = match StoredAnswer::copy(response).await {
        Ok(copied) => copied,
        Err(error) => {
            let failure = DoorFailure::internal(error);
            (failure.into_response(), None)
        }
    };
    let request = identity.request;
    let given = GivenAnswer {
        request,
        body,
        answer,
    };
    (response, Some(given))
}

/// Whether a status leaves open that something has changed. A 504 means that too few replicas had
/// the change in time. All statuses other than these mean that nothing was changed.
fn may_have_changed_something(status: StatusCode) -> bool {
    status.is_success()
        || matches!(
            status,
            StatusCode::INTERNAL_SERVER_ERROR | StatusCode::GATEWAY_TIMEOUT
        )
}
