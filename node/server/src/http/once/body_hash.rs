//! The hash of a request body.
//!
//! It is computed while the handler reads the body, so that bodies of any length need no copy.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use axum::extract::Request;
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use meshwork_base::locked::Locked;

use crate::http::body::PacedBody;

/// The hash of a body that a handler reads or has read.
#[derive(Debug)]
pub(super) struct BodyHash(Arc<Locked<BodyProgress>>);

/// The progress of the handler within the body.
#[derive(Debug, Default)]
enum BodyProgress {
    /// The handler is still reading, or the client has disconnected.
    #[default]
    Open,
    /// The handler dropped the body before its end.
    Left(Box<blake3::Hasher>, Body),
    Ended([u8; 32]),
}

/// A body that is hashed while its handler reads it.
struct HashedBody {
    /// `None` after the body has ended or failed.
    body: Option<Body>,
    hasher: blake3::Hasher,
    progress: Arc<Locked<BodyProgress>>,
}

impl BodyHash {
    /// Wraps the body of a request, so that it is hashed while it is read.
    pub(super) fn of(request: Request) -> (Request, Self) {
        let progress = Arc::<Locked<BodyProgress>>::default();
        let hash = Self(Arc::clone(&progress));
        let request = request.map(|body| {
            Body::new(HashedBody {
                body: Some(body),
                hasher: blake3::Hasher::new(),
                progress,
            })
        });
        (request, hash)
    }

    /// Reads the rest of the body and returns its hash, or `None` if the client does not send the
    /// rest.
    pub(super) async fn of_all(self) -> Option<[u8; 32]> {
        let progress = {
            let mut progress = self.0.lock();
            std::mem::take(&mut *progress)
        };
        let (mut hasher, mut body) = match progress {
            BodyProgress::Ended(hash) => return Some(hash),
            BodyProgress::Left(hasher, body) => (hasher, PacedBody::new(body)),
            BodyProgress::Open => return None,
        };
        while let Some(data) = body.next().await.ok()? {
            hasher.update(&data);
        }
        Some(*hasher.finalize().as_bytes())
    }
}

impl HashedBody {
    fn end(&mut self) {
        self.body = None;
        let hash = *self.hasher.finalize().as_bytes();
        *self.progress.lock() = BodyProgress::Ended(hash);
    }
}

impl HttpBody for HashedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(body).poll_frame(context));
        match &frame {
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    self.hasher.update(data);
                }
            }
            Some(Err(_)) => self.body = None,
            None => self.end(),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let body = self.body.as_ref();
        body.map_or_else(|| SizeHint::with_exact(0), HttpBody::size_hint)
    }
}

impl Drop for HashedBody {
    fn drop(&mut self) {
        let Some(body) = self.body.take() else {
            return;
        };
        if body.is_end_stream() {
            return self.end();
        }
        let hasher = Box::new(std::mem::take(&mut self.hasher));
        let mut progress = self.progress.lock();
        *progress = BodyProgress::Left(hasher, body);
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    fn request(body: Body) -> (Request, BodyHash) {
        BodyHash::of(Request::new(body))
    }

    #[tokio::test]
    async fn the_hash_is_that_of_the_whole_body_however_much_the_handler_read() {
        let expected = Some(*blake3::hash(b"one two").as_bytes());
        let (read, hash) = request(Body::from("one two"));
        read.into_body().collect().await.unwrap();
        assert_eq!(hash.of_all().await, expected);

        let parts = ["one", " ", "two"].map(Ok::<_, std::io::Error>);
        let (half, hash) = request(Body::from_stream(futures::stream::iter(parts)));
        let mut body = half.into_body();
        body.frame().await.unwrap().unwrap();
        drop(body);
        assert_eq!(hash.of_all().await, expected);

        let broken = [Ok("one"), Err(std::io::Error::other("cut off"))];
        let (broken, hash) = request(Body::from_stream(futures::stream::iter(broken)));
        broken.into_body().collect().await.unwrap_err();
        assert_eq!(hash.of_all().await, None);
    }
}
