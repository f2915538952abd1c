//! The stored answers with which repeated requests are answered.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, stream};
use http_body_util::BodyExt;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::RequestIdentity;
use crate::failure::{DoorFailure, FailureClass};
use crate::http::headers::IDEMPOTENT_REPLAYED;

/// A request that was carried out, with its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GivenAnswer {
    /// [`RequestIdentity::request`].
    pub(super) request: [u8; 32],
    /// The hash of the body, or `None` if the node that answered did not record it.
    pub(super) body: Option<[u8; 32]>,
    /// `None` if the answer was too long to be stored, or contains a secret.
    pub(super) answer: Option<StoredAnswer>,
}

/// A stored answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredAnswer {
    status: u16,
    headers: Vec<(String, ByteBuf)>,
    body: ByteBuf,
}

/// The longest answer that is stored, in bytes.
const ANSWER_BYTES_MAX: usize = 16 << 10;

impl GivenAnswer {
    /// Answers a repeated request with this body. Another request with the same idempotency key is
    /// refused.
    pub(super) fn again(&self, identity: &RequestIdentity, body: Option<[u8; 32]>) -> Response {
        if self.request != identity.request {
            return other_request("method or address").into_response();
        }
        let Some(body) = body else {
            let message = "the body did not arrive; the request with this Idempotency-Key was carried out before";
            return DoorFailure::new(FailureClass::Slow, "slow_body", message).into_response();
        };
        if self.body.is_some_and(|first| first != body) {
            return other_request("body").into_response();
        }
        match &self.answer {
            Some(answer) => answer.again(),
            None => {
                let message = "this request was carried out, and its answer was not stored, because it is long or has a secret: read the result";
                DoorFailure::conflict("answer_not_kept", message).into_response()
            }
        }
    }
}

/// Returns the refusal of a different request with the same idempotency key.
pub(super) fn other_request(differs_in: &str) -> DoorFailure {
    let message = format!(
        "this Idempotency-Key was used for a request with a different {differs_in}; nothing was done: use a new key for each change"
    );
    let reused = "idempotency_key_reused";
    DoorFailure::new(FailureClass::Unprocessable, reused, message)
}

impl StoredAnswer {
    /// Copies a short answer. For a long one, returns the answer without a copy.
    pub(super) async fn copy(response: Response) -> Result<(Response, Option<Self>), axum::Error> {
        let (parts, mut body) = response.into_parts();
        let mut begun = BytesMut::new();
        while let Some(frame) = body.frame().await {
            if let Some(data) = frame?.data_ref() {
                begun.extend_from_slice(data);
            }
            if begun.len() > ANSWER_BYTES_MAX {
                let begun = stream::iter([Ok(begun.freeze())]);
                let all = Body::from_stream(begun.chain(body.into_data_stream()));
                return Ok((Response::from_parts(parts, all), None));
            }
        }
        let headers = parts.headers.iter();
        let headers = headers.map(|(name, value)| {
            let value = ByteBuf::from(value.as_bytes());
            (name.as_str().to_owned(), value)
        });
        let stored = Self {
            status: parts.status.as_u16(),
            headers: headers.collect(),
            body: ByteBuf::from(begun.as_ref()),
        };
        let body = Body::from(begun.freeze());
        Ok((Response::from_parts(parts, body), Some(stored)))
    }

    fn again(&self) -> Response {
        let headers = self.headers.iter().map(|(name, value)| {
            let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
            Some((name, HeaderValue::from_bytes(value).ok()?))
        });
        let status = StatusCode::from_u16(self.status).ok();
        let head = status.zip(headers.collect::<Option<HeaderMap>>());
        let Some((status, mut headers)) = head else {
            return DoorFailure::internal("a remembered answer is damaged").into_response();
        };
        headers.insert(IDEMPOTENT_REPLAYED, HeaderValue::from_static("true"));
        let body = Bytes::copy_from_slice(&self.body);
        let mut response = (status, body).into_response();
        *response.headers_mut() = headers;
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(request: u8) -> RequestIdentity {
        RequestIdentity {
            name: [0; 32],
            request: [request; 32],
            patience: std::time::Duration::ZERO,
        }
    }

    #[tokio::test]
    async fn a_repetition_gets_the_first_answer_and_another_request_does_not() {
        let first = (StatusCode::CREATED, [("meshwork-session", "a")], "{}");
        let (_, answer) = StoredAnswer::copy(first.into_response()).await.unwrap();
        let given = GivenAnswer {
            request: [1; 32],
            body: Some([2; 32]),
            answer,
        };
        let again = given.again(&identity(1), Some([2; 32]));
        let (parts, body) = again.into_parts();
        let header = |name: &str| parts.headers[name].to_str().unwrap().to_owned();
        assert_eq!(parts.status, StatusCode::CREATED);
        assert_eq!(header("meshwork-session"), "a");
        assert_eq!(header(IDEMPOTENT_REPLAYED.as_str()), "true");
        assert_eq!(body.collect().await.unwrap().to_bytes(), "{}");
        for other in [
            given.again(&identity(1), Some([3; 32])),
            given.again(&identity(2), Some([2; 32])),
        ] {
            assert_eq!(other.status(), StatusCode::UNPROCESSABLE_ENTITY);
        }
    }

    #[tokio::test]
    async fn a_long_answer_arrives_whole() {
        let long = vec![b'x'; 3 * ANSWER_BYTES_MAX];
        let (response, stored) = StoredAnswer::copy(long.clone().into_response())
            .await
            .unwrap();
        assert_eq!(stored, None);
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, long);
    }
}
