//! The unread rest of a request.
//!
//! The server receives and discards it, so that a client that is still sending can read the answer.
//! If the server closed the connection right after an early answer, such a client would see a
//! broken pipe and never the reason.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use meshwork_base::locked::Locked;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The body of a request, as its handler reads it. When the handler drops the body, the unread rest
/// goes to its [`Rest`].
#[derive(Debug)]
pub(super) struct Sent {
    /// Present until this value is dropped or the body has ended.
    body: Option<Incoming>,
    rest: Rest,
}

/// The unread rest of a request's body.
#[derive(Clone, Debug, Default)]
pub(super) struct Rest(Arc<Locked<LeftOfBody>>);

#[derive(Debug, Default)]
struct LeftOfBody {
    body: Option<Incoming>,
    /// Whether the handler began to read. If so, a client that waits for "100 Continue" was told to
    /// send.
    begun: bool,
}

impl Rest {
    /// Wraps a body for its handler.
    pub(super) fn of(&self, body: Incoming) -> Sent {
        let body = Some(body).filter(|body| !body.is_end_stream());
        let rest = self.clone();
        Sent { body, rest }
    }

    /// Returns the unread rest after the handler has dropped the body, and whether the handler
    /// began to read.
    pub(super) fn take(&self) -> Option<(Incoming, bool)> {
        let mut left = self.0.lock();
        Some((left.body.take()?, left.begun))
    }
}

impl Body for Sent {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let polled = Pin::new(body).poll_frame(context);
        if polled.is_pending() {
            self.rest.0.lock().begun = true;
        }
        let frame = ready!(polled);
        if !matches!(frame, Some(Ok(_))) {
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        match &self.body {
            Some(body) => body.size_hint(),
            None => SizeHint::with_exact(0),
        }
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        if let Some(body) = self.body.take().filter(|body| !body.is_end_stream()) {
            self.rest.0.lock().body = Some(body);
        }
    }
}

/// Receives and discards the rest of a body, within limits. If all of it arrives, the connection
/// continues with the next request. Otherwise it closes.
pub(super) async fn throw_away(mut body: Incoming) {
    let all = async {
        let mut bytes = 0_usize;
        // The client has stopped sending: it has received the answer, or waits for the end of the
        // connection.
        while let Ok(Some(Ok(frame))) = tokio::time::timeout(REST_IDLE, body.frame()).await {
            bytes = bytes.saturating_add(frame.data_ref().map_or(0, Bytes::len));
            if bytes > REST_BYTES_MAX {
                return tracing::debug!(
                    bytes,
                    "the unread rest of a request body is too long to be discarded"
                );
            }
        }
    };
    if tokio::time::timeout(REST_TIMEOUT, all).await.is_err() {
        tracing::debug!("discarding the unread rest of a request body took too long");
    }
}

/// Closes a connection so that its last answer arrives. If a socket is closed while it has unread
/// bytes, the system resets the connection, and the peer may lose data that it has not read yet.
pub(super) async fn close(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    if stream.shutdown().await.is_err() {
        return;
    }
    let mut unread = vec![0; 16 << 10];
    let all = async {
        let mut next = async || tokio::time::timeout(LINGER_IDLE, stream.read(&mut unread)).await;
        while matches!(next().await, Ok(Ok(1..))) {}
    };
    if tokio::time::timeout(LINGER, all).await.is_err() {
        tracing::debug!("a client keeps sending on a closed connection");
    }
}

/// The longest rest that is discarded, in bytes. It is far more than a client sends by mistake, and
/// takes no memory.
const REST_BYTES_MAX: usize = 1 << 30;
const REST_TIMEOUT: Duration = Duration::from_secs(60);
const REST_IDLE: Duration = Duration::from_secs(2);
/// How long to wait for the rest before closing. This is less than the time that a stopping API
/// server gives open requests.
const LINGER: Duration = Duration::from_secs(3);
/// The pause after which a client has stopped sending.
const LINGER_IDLE: Duration = Duration::from_millis(500);
