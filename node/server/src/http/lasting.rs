//! Long answers and streams end with the token of their request, and count as its connections.
//!
//! All routes answer through [`end_with_token`], so a stream needs no check of its own. When the
//! token ends, the body of the answer is dropped at once, whether or not its client reads, and the
//! stream releases its lock, lease or job.

use std::future::pending;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use hyper::body::Body as HttpBody;
use meshwork_node::internals::access::{Access, Authority};
use meshwork_sync::{Grant, Right};
use tokio_util::sync::CancellationToken;

use super::answer::{AnswerBody, LastFrame};
use super::clients::OpenConnection;
use super::routes::ApiRoute;
use super::{Door, DoorFailure};

/// Records a request, and lets the handler of its route answer it. Refuses a read if its token ends
/// while the read waits, and ends the body of a long answer. A change that has begun is completed.
pub(super) async fn end_with_token(door: Door, route: &ApiRoute, request: Request) -> Response {
    let access = request.extensions().get::<Access>().cloned();
    if let Some(access) = &access {
        door.clients.note(access);
    }
    let uri = request.uri().clone();
    let authority = || {
        let access = access.clone()?;
        let need = route.need(&uri).ok().flatten();
        // A limited member may report on itself, and wait for all its own writes, although it may
        // not read all keys.
        let is_own_matter = |it: &Grant| {
            let only_waits = it.right == Right::Read || uri.path() == "/v1/sync";
            it.within.is_none() && only_waits && matches!(route.need_of_node(&uri), Ok(None))
        };
        let need = need.filter(|it| !is_own_matter(it));
        Some(Authority::new(access, need, &door.mesh))
    };
    let response = tokio::select! {
        biased;
        response = super::lifetimes::reported((route.answer)(request, door.clone())) => response,
        ended = ended_while_reading(authority) => return ended.into_response(),
    };
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    match authority() {
        Some(authority) => {
            let open = access.as_ref().and_then(|access| door.clients.open(access));
            Box::pin(bounded(&door, authority, open, response)).await
        }
        None => response,
    }
}

/// Completes when the token of a slow read ends.
async fn ended_while_reading(authority: impl FnOnce() -> Option<Authority>) -> DoorFailure {
    tokio::time::sleep(SHORT).await;
    match authority().filter(Authority::is_for_reading) {
        Some(authority) => Box::pin(authority.ended()).await.into(),
        None => pending().await,
    }
}

/// Most requests are answered within this time and need no further check.
const SHORT: Duration = Duration::from_secs(1);

/// Returns the same answer with a body that ends when the token does. The connection is `open`
/// until then.
async fn bounded(
    door: &Door,
    authority: Authority,
    open: Option<OpenConnection>,
    response: Response,
) -> Response {
    let content = response.headers().get(header::CONTENT_TYPE);
    let is_events = content.is_some_and(|it| it.as_bytes().starts_with(b"text/event-stream"));
    let (last, authority) = match is_events {
        true => (LastFrame::Event, authority.following_gains()),
        false => (LastFrame::Broken, authority),
    };
    let closed = CancellationToken::new();
    let (parts, body) = response.into_parts();
    let mut body = AnswerBody::new(body, (closed.clone().drop_guard(), open));
    let end = body.early_end(last);
    let begun = door.tasks.begin(async move {
        tokio::select! {
            () = closed.cancelled() => {}
            why = authority.ended() => end.end(why.into()),
        }
    });
    match begun.await {
        true => Response::from_parts(parts, Body::new(body)),
        false => DoorFailure::stopping().into_response(),
    }
}
