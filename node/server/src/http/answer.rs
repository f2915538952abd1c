//! Answers: JSON, bytes, and the bodies of large answers and of streams.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use axum::BoxError;
use axum::body::Body;
use axum::http::{Extensions, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use meshwork_base::locked::Locked;
use meshwork_node::internals::driver::{Room, Taken};
use meshwork_sync::Found;
use serde::Serialize;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::headers::MESHWORK_STALE;
use super::status::JSON;
use crate::failure::DoorFailure;

/// An answer in JSON.
pub(super) struct Json<T>(pub(super) T);

pub(super) type JsonResult<T> = Result<Json<T>, DoorFailure>;

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        match serde_json::to_vec(&self.0) {
            Ok(text) => json(text),
            Err(error) => DoorFailure::internal(error).into_response(),
        }
    }
}

pub(super) fn json(text: Vec<u8>) -> Response {
    ([(header::CONTENT_TYPE, JSON)], text).into_response()
}

/// Returns bytes with headers that prevent a browser from showing them as a page.
pub(super) fn bytes(bytes: Vec<u8>) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, bytes).into_response()
}

/// Returns bytes of a value that was read, and says in a header whether they may be outdated.
pub(super) fn found_bytes(found: &Found, value: Vec<u8>) -> Response {
    let mut response = bytes(value);
    if found.stale {
        let headers = response.headers_mut();
        headers.insert(MESHWORK_STALE, HeaderValue::from_static("true"));
    }
    response
}

/// Returns the memory that the request with these extensions has taken.
pub(super) fn taken_by(extensions: &Extensions) -> Taken {
    let taken = extensions.get::<Taken>().cloned();
    taken.unwrap_or_else(|| Taken::of(&Room::default()))
}

/// Returns the same answer, which releases the memory after its last byte was sent.
pub(super) fn until_sent(taken: Taken, response: Response) -> Response {
    match taken.is_any() {
        true => response.map(|body| Body::new(AnswerBody::new(body, taken))),
        false => response,
    }
}

/// The body of an answer. It owns a resource `R`, such as memory or the permit of a stream, until
/// the last byte was sent or the client has disconnected.
///
/// The body is sent in pieces, so that a large answer holds its memory until the client has read
/// it. An [`EarlyEnd`] can end the body before.
pub(super) struct AnswerBody<R> {
    body: Arc<Locked<Option<Body>>>,
    /// The rest of the last frame.
    left: Bytes,
    end: Option<(Pin<Box<WaitForCancellationFutureOwned>>, EarlyEnd)>,
    _resource: R,
}

/// Ends the body of an answer from another task.
#[derive(Clone)]
pub(super) struct EarlyEnd {
    body: Arc<Locked<Option<Body>>>,
    ended: CancellationToken,
    reason: Arc<OnceLock<DoorFailure>>,
    last: LastFrame,
}

/// The last frame that a client receives if its answer ends early.
#[derive(Clone, Copy)]
pub(super) enum LastFrame {
    /// An event `failed` with the reason.
    Event,
    /// An error, which closes the connection: a client must not take a part of a document for the
    /// whole.
    Broken,
}

impl<R> AnswerBody<R> {
    pub(super) fn new(body: Body, resource: R) -> Self {
        Self {
            body: Arc::new(Locked::new(Some(body))),
            left: Bytes::new(),
            end: None,
            _resource: resource,
        }
    }

    /// Returns a handle that can end this body early, with this kind of last frame.
    pub(super) fn early_end(&mut self, last: LastFrame) -> EarlyEnd {
        let end = EarlyEnd {
            body: Arc::clone(&self.body),
            ended: CancellationToken::new(),
            reason: Arc::default(),
            last,
        };
        let ended = Box::pin(end.ended.clone().cancelled_owned());
        self.end = Some((ended, end.clone()));
        end
    }

    /// Returns the last frame after the body was ended early.
    fn poll_end(&mut self, context: &mut Context<'_>) -> Poll<Result<Frame<Bytes>, BoxError>> {
        let Some((ended, _)) = &mut self.end else {
            return Poll::Pending;
        };
        ready!(ended.as_mut().poll(context));
        let (_, end) = self.end.take().expect("it is there, as was just seen");
        end.drop_body();
        Poll::Ready(end.last_frame())
    }
}

impl EarlyEnd {
    /// Drops the body at once, whether or not the client reads, and sends the reason to the client.
    pub(super) fn end(&self, reason: DoorFailure) {
        // The body reads the reason as soon as it is woken.
        drop(self.reason.set(reason));
        self.ended.cancel();
        self.drop_body();
    }

    fn drop_body(&self) {
        let body = self.body.lock().take();
        drop(body);
    }

    fn last_frame(&self) -> Result<Frame<Bytes>, BoxError> {
        let reason = self.reason.get();
        let reason = reason.expect("it was set before the body was ended");
        match self.last {
            LastFrame::Event => {
                let event = format!("event: failed\ndata: {}\n\n", text(&reason.body()));
                Ok(Frame::data(event.into()))
            }
            LastFrame::Broken => Err(reason.message.clone().into()),
        }
    }
}

impl<R: Unpin> HttpBody for AnswerBody<R> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        // The last frame of an answer that ends early must follow a complete frame. After half an
        // event, the client would read it as part of that event.
        if self.left.is_empty() {
            if let Poll::Ready(last) = self.poll_end(context) {
                return Poll::Ready(Some(last));
            }
            let mut body = self.body.lock();
            let Some(open) = body.as_mut() else {
                return Poll::Ready(None);
            };
            let frame = ready!(Pin::new(open).poll_frame(context));
            drop(body);
            match frame.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => self.left = data,
                Some(Ok(Err(frame))) => return Poll::Ready(Some(Ok(frame))),
                Some(Err(error)) => return Poll::Ready(Some(Err(error.into()))),
                None => return Poll::Ready(None),
            }
        }
        let piece = self.left.len().min(PIECE_BYTES);
        let piece = self.left.split_to(piece);
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        let body = self.body.lock();
        self.left.is_empty()
            && self.end.is_none()
            && body.as_ref().is_none_or(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let left = self.left.len() as u64;
        let body = self.body.lock();
        let body = body
            .as_ref()
            .map_or_else(SizeHint::new, HttpBody::size_hint);
        let mut hint = SizeHint::new();
        hint.set_lower(body.lower() + left);
        if let Some(upper) = body.upper() {
            hint.set_upper(upper + left);
        }
        hint
    }
}

pub(super) fn text(answer: &impl Serialize) -> String {
    serde_json::to_string(answer).expect("answers have no maps with keys that are not text")
}

const PIECE_BYTES: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::StreamExt;
    use http_body_util::BodyExt;
    use meshwork_node::internals::driver::{FREE_BYTES, ROOM_BYTES};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn room_is_given_back_when_the_answer_has_left() {
        let room = Room::default();
        let first = Taken::of(&room);
        first.take(ROOM_BYTES, SECOND).await.unwrap();
        let second = Taken::of(&room);
        second.take(FREE_BYTES, SECOND).await.unwrap();
        assert!(second.take(FREE_BYTES + 1, SECOND).await.is_err());
        let text = vec![b'x'; 3 * PIECE_BYTES + 1];
        let mut answer = until_sent(first, Response::new(Body::from(text.clone())));
        assert_eq!(answer.body().size_hint().exact(), Some(text.len() as u64));
        let piece = answer.body_mut().frame().await.unwrap().unwrap();
        assert_eq!(piece.into_data().unwrap().len(), PIECE_BYTES);
        assert!(second.take(FREE_BYTES + 1, SECOND).await.is_err());
        let rest = answer.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(rest.len(), text.len() - PIECE_BYTES);
        second.take(FREE_BYTES + 1, SECOND).await.unwrap();
    }

    #[tokio::test]
    async fn an_answer_that_ends_early_ends_behind_a_whole_event() {
        let event = vec![b'x'; PIECE_BYTES + 1];
        let (_more, events) = tokio::sync::oneshot::channel::<()>();
        let first = futures::stream::iter([Ok::<_, BoxError>(event.clone())]);
        let stream = first.chain(futures::stream::once(async {
            drop(events.await);
            Ok(vec![])
        }));
        let mut body = AnswerBody::new(Body::from_stream(stream), ());
        let end = body.early_end(LastFrame::Event);
        let mut sent = body
            .frame()
            .await
            .unwrap()
            .unwrap()
            .into_data()
            .unwrap()
            .to_vec();
        end.end(DoorFailure::stopped());
        sent.extend(body.frame().await.unwrap().unwrap().into_data().unwrap());
        assert_eq!(sent, event);
        let last = body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert!(last.starts_with(b"event: failed"), "{last:?}");
        assert!(body.frame().await.is_none());
    }
}
