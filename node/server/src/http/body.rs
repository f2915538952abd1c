//! Request bodies, read as a whole, with limits for their size and duration.

use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, header};
use http_body_util::BodyExt;
use meshwork_node::internals::driver::{FREE_BYTES, Taken};
use serde::de::DeserializeOwned;

use super::answer::taken_by;
use super::{request, text};
use crate::failure::{DoorFailure, FailureClass};

/// The longest body in bytes: the largest value, as base64 within JSON.
pub(super) const BODY_BYTES_MAX: usize = 24 << 20;
/// How long a client may take to send a body, and how much more time it has for each
/// [`FREE_BYTES`].
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const MORE_TIMEOUT: Duration = Duration::from_secs(1);

/// The bytes of a body.
pub(super) struct Whole(pub(super) Vec<u8>);

/// A body in JSON with any `Content-Type`. An empty body is the same as `{}`.
pub(super) struct Parsed<T>(pub(super) T);

impl<S: Sync> FromRequest<S> for Whole {
    type Rejection = DoorFailure;

    async fn from_request(request: Request, _: &S) -> Result<Self, DoorFailure> {
        let (parts, body) = request.into_parts();
        let announced = announced(&parts.headers);
        // The length is checked before any byte is read, so that a client that waits for "100
        // Continue" never sends the body.
        if let Some(bytes) = announced.filter(|bytes| *bytes > BODY_BYTES_MAX as u64) {
            return Err(too_large(&format!("has {bytes} bytes")));
        }
        let bytes = announced.and_then(|bytes| usize::try_from(bytes).ok());
        let taken = taken_by(&parts.extensions);
        let for_room = request::patience(&parts.uri);
        taken.take(bytes.unwrap_or_default(), for_room).await?;
        let for_body = patience(bytes.unwrap_or(BODY_BYTES_MAX));
        match tokio::time::timeout(for_body, collect(body, bytes, &taken, for_room)).await {
            Ok(body) => body.map(Self),
            Err(_) => Err(too_slow(for_body)),
        }
    }
}

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for Parsed<T> {
    type Rejection = DoorFailure;

    async fn from_request(request: Request, state: &S) -> Result<Self, DoorFailure> {
        let Whole(body) = Whole::from_request(request, state).await?;
        text::parse(&body).map(Self)
    }
}

/// Returns the length of the body, if the client announces it.
pub(super) fn announced(headers: &HeaderMap) -> Option<u64> {
    headers
        .get(header::CONTENT_LENGTH)?
        .to_str()
        .ok()?
        .parse()
        .ok()
}

fn patience(bytes: usize) -> Duration {
    let more = u32::try_from(bytes / FREE_BYTES).unwrap_or(u32::MAX);
    BODY_TIMEOUT + MORE_TIMEOUT * more
}

/// Reads a body. The memory for its `announced` length has already been taken.
async fn collect(
    mut body: Body,
    announced: Option<usize>,
    taken: &Taken,
    for_room: Duration,
) -> Result<Vec<u8>, DoorFailure> {
    let mut room = announced.unwrap_or(FREE_BYTES);
    let mut whole = Vec::with_capacity(announced.unwrap_or_default());
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| {
            let message = format!("the request body ended early: {error}");
            DoorFailure::bad("bad_body", message)
        })?;
        let Ok(data) = frame.into_data() else {
            continue;
        };
        let bytes = whole.len() + data.len();
        if bytes > BODY_BYTES_MAX {
            return Err(too_large("is longer"));
        }
        if bytes > room {
            // A body of unknown length may grow up to the limit, so memory for the limit is taken.
            taken.take(BODY_BYTES_MAX, for_room).await?;
            room = BODY_BYTES_MAX;
        }
        whole.extend_from_slice(&data);
    }
    Ok(whole)
}

fn too_large(this_one: &str) -> DoorFailure {
    DoorFailure::too_large(format!(
        "a request body can have at most {BODY_BYTES_MAX} bytes, and this one {this_one}: send it in parts. For files of any size, use /v1/files"
    ))
}

/// The failure if a body did not arrive in time.
pub(super) fn too_slow(patience: Duration) -> DoorFailure {
    let seconds = patience.as_secs();
    let message = format!(
        "the body did not arrive within {seconds} s: send it in smaller parts, or use a faster connection"
    );
    DoorFailure::new(FailureClass::Slow, "slow_body", message)
}
