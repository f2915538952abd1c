//! Saga steps that are HTTP requests to a service.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::http::{Method, Request, StatusCode, Uri, header};
use meshwork_net::web_client::{FailAsk, WebAnswer, WebClient};
use tokio::time::{Instant, timeout_at};

use super::definition::{StepAction, StepCall};
use super::plan::{StepEnd, StepWay};
use super::reach::{SagaReach, resolve};
use super::run::StepHands;
use super::services::{CalledServices, ServiceHealth};
use super::step::{RESULT_BYTES_MAX, StepRun, as_result};

/// Calls services over HTTP, with or without TLS. It does not follow redirects, and reads no more
/// of a response than is stored.
#[derive(Clone, Debug)]
pub struct ServiceCaller {
    web: WebClient,
    services: CalledServices,
    reach: SagaReach,
}

/// Maximum number of characters of an error response that are reported.
const SAID_CHARS_MAX: usize = 200;

impl StepHands for ServiceCaller {
    fn can(&self, _step: &str, _way: StepWay, action: &StepAction) -> bool {
        matches!(action, StepAction::Call(_))
    }

    fn carry_out(&self, run: StepRun) -> BoxFuture<'static, StepEnd> {
        let caller = self.clone();
        async move {
            match run.action().cloned() {
                Some(StepAction::Call(call)) => caller.call(&call, &run).await,
                Some(_) | None => {
                    StepEnd::NotDone("a node can only call URLs, and not run commands".into())
                }
            }
        }
        .boxed()
    }
}

impl ServiceCaller {
    pub(super) fn new(reach: SagaReach) -> Self {
        Self {
            web: WebClient::default(),
            services: CalledServices::default(),
            reach,
        }
    }

    async fn call(&self, call: &StepCall, run: &StepRun) -> StepEnd {
        let patience = run.definition().timeout();
        let wrong = |error| StepEnd::Refused(format!("the request is not valid: {error}"));
        let (url, request) = match request(call, run) {
            Ok(asked) => asked,
            Err(error) => return wrong(error),
        };
        let place = url.authority().map_or("", |place| place.as_str());
        let entered = self.services.enter(place, Instant::now() + patience);
        let service = match entered.await {
            Ok(service) => service,
            Err(why) => return StepEnd::NotDone(why),
        };
        let deadline = Instant::now() + patience;
        let resolved = timeout_at(deadline, resolve(&url)).await;
        let asked = match resolved.unwrap_or_else(|late| Err(late.into())) {
            Ok(addresses) => match self.reach.admit(addresses).map(|it| self.web.at(it)) {
                // One further byte shows that an answer is too long.
                Ok(web) => {
                    web.ask((&url, request), deadline, RESULT_BYTES_MAX + 1)
                        .await
                }
                Err(why) => return StepEnd::Refused(why),
            },
            Err(error) => Err(FailAsk::Unreached(format!(
                "{url} cannot be reached: {error}"
            ))),
        };
        let (end, health) = match asked {
            Ok(answer) => (judge(&answer, run), health(&answer)),
            Err(FailAsk::Unreached(why)) => {
                (StepEnd::NotDone(why.clone()), ServiceHealth::Fails(why))
            }
            Err(FailAsk::Unanswered(why)) => {
                (StepEnd::Unclear(why.clone()), ServiceHealth::Fails(why))
            }
            Err(FailAsk::Late) => (
                StepEnd::late(patience),
                ServiceHealth::Fails("it does not answer in time".into()),
            ),
        };
        service.ended(health);
        end
    }

    /// Returns the failing services and the call counters.
    pub const fn services(&self) -> &CalledServices {
        &self.services
    }
}

fn request(
    call: &StepCall,
    run: &StepRun,
) -> Result<(Uri, Request<Full<Bytes>>), hyper::http::Error> {
    let url: Uri = call.url.parse()?;
    let method = Method::from_bytes(call.method.as_bytes())?;
    let place = url.path_and_query().map_or("/", |place| place.as_str());
    let host = url.authority().map_or("", |host| host.as_str());
    let mut request = Request::builder()
        .method(&method)
        .uri(place)
        .header(header::HOST, host)
        .header(header::CONNECTION, "close")
        .header("idempotency-key", run.key())
        .header("fencing-token", run.fencing_token().0);
    for (name, value) in &call.headers {
        request = request.header(name, value);
    }
    if matches!(method, Method::GET | Method::HEAD) {
        return Ok((url, request.body(Full::default())?));
    }
    let told = run.told().to_string();
    let request = request
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::from(told))?;
    Ok((url, request))
}

/// Returns the health of a service according to its response. A service that fails one request with
/// another status may still handle others.
fn health(answer: &WebAnswer) -> ServiceHealth {
    let said = || format!("it answers {}", answer.status);
    match (answer.status, answer.pause) {
        (StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS, Some(pause)) => {
            ServiceHealth::Busy(said(), pause)
        }
        (
            StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::TOO_MANY_REQUESTS
            | StatusCode::BAD_GATEWAY
            | StatusCode::GATEWAY_TIMEOUT,
            _,
        ) => ServiceHealth::Fails(said()),
        _ => ServiceHealth::Works,
    }
}

/// Returns the outcome of the step according to the response.
fn judge(answer: &WebAnswer, run: &StepRun) -> StepEnd {
    let WebAnswer { status, body, .. } = answer;
    let (status, answer) = (*status, body.as_slice());
    if status.is_success() {
        return StepEnd::Done(as_result(answer));
    }
    let said = String::from_utf8_lossy(answer);
    let said: String = said.trim().chars().take(SAID_CHARS_MAX).collect();
    let problem = format!("the answer was {status}: {said}");
    let problem = problem.trim_end_matches([':', ' ']).to_owned();
    match status {
        // The undone step may never have been done, so there may be nothing to undo.
        StatusCode::GONE if run.way() == StepWay::Undo => StepEnd::Done(as_result(answer)),
        StatusCode::TOO_EARLY | StatusCode::TOO_MANY_REQUESTS => StepEnd::NotDone(problem),
        // The service may still be processing an earlier attempt.
        StatusCode::CONFLICT if run.is_doubtful => StepEnd::Unclear(problem),
        StatusCode::REQUEST_TIMEOUT => StepEnd::Unclear(problem),
        status if status.is_server_error() => StepEnd::Unclear(problem),
        status if status.is_redirection() => StepEnd::Refused(format!(
            "{problem} (redirects are not followed: write the final address)"
        )),
        _ => StepEnd::Refused(problem),
    }
}

impl StepEnd {
    /// The step did not finish within its timeout.
    pub fn late(patience: Duration) -> Self {
        let patience = humantime::format_duration(patience);
        Self::Unclear(format!("it was not done within {patience}"))
    }
}
