//! Request bodies, read as a whole, with limits for their size and pace.

use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use meshwork_node::internals::driver::{FREE_BYTES, Taken};
use tokio::time::{Instant, timeout};

use super::answer::taken_by;
use super::files::next_data;
use super::request;
use crate::failure::{DoorFailure, FailureClass};

/// The longest body in bytes: the largest value, as base64 within JSON.
pub(super) const BODY_BYTES_MAX: usize = 24 << 20;
/// How long a client may pause in a body.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The time that each byte earns. A client below 4 kbit/s must not hold memory for ever.
const BYTE_TIME: Duration = Duration::from_millis(2);

/// A body that may take any time, as long as it keeps arriving.
pub(super) struct PacedBody {
    body: Body,
    credit: Duration,
}

impl PacedBody {
    pub(super) const fn new(body: Body) -> Self {
        let credit = PAUSE_MAX;
        Self { body, credit }
    }

    /// Returns the next bytes, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, DoorFailure> {
        let begun = Instant::now();
        let data = timeout(self.credit, next_data(&mut self.body)).await;
        let data = data.map_err(|_late| too_slow(PAUSE_MAX))??;
        let bytes = u32::try_from(data.as_ref().map_or(0, Bytes::len)).unwrap_or(u32::MAX);
        let left = self.credit.saturating_sub(begun.elapsed());
        self.credit = PAUSE_MAX.min(left + BYTE_TIME * bytes);
        Ok(data)
    }
}

/// The bytes of a body. A route that parses them as JSON takes a [`JsonBody`](super::JsonBody).
pub(super) struct Whole(pub(super) Vec<u8>);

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
        collect(body, bytes, &taken, for_room).await.map(Self)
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

/// Reads a body. The memory for its `announced` length has already been taken.
async fn collect(
    body: Body,
    announced: Option<usize>,
    taken: &Taken,
    for_room: Duration,
) -> Result<Vec<u8>, DoorFailure> {
    let mut room = announced.unwrap_or(FREE_BYTES);
    let mut whole = Vec::with_capacity(announced.unwrap_or_default());
    let (mut body, begun) = (PacedBody::new(body), Instant::now());
    while let Some(data) = body.next().await? {
        let usual = PAUSE_MAX + Duration::from_secs((room / FREE_BYTES) as u64);
        if taken.is_contended() && begun.elapsed() > usual {
            let message = "this slow body holds memory that other requests need: send it again, or use /v1/files";
            return Err(DoorFailure::new(FailureClass::Slow, "slow_body", message));
        }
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
        "the body made almost no progress for {seconds} s: check the connection, and send it again"
    );
    DoorFailure::new(FailureClass::Slow, "slow_body", message)
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_body_arrives_unless_it_pauses_or_trickles() {
        for (bytes, pause_s, arrives) in [(8_000, 2, true), (80_000, 31, false), (9, 1, false)] {
            let pieces = stream::iter(0..99).then(move |_| async move {
                tokio::time::sleep(Duration::from_secs(pause_s)).await;
                std::io::Result::Ok(vec![0_u8; bytes])
            });
            let request = Request::new(Body::from_stream(pieces));
            assert_eq!(Whole::from_request(request, &()).await.is_ok(), arrives);
        }
    }
}
