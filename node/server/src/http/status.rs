//! Failures as HTTP answers.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::json;

use super::{DoorFailure, Json};
use crate::answers::failures::{FailureAnswer, FailureReason};
use crate::failure::FailureClass;

/// The content type of answers in JSON.
pub(super) const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The extension of an answer that refuses its request.
#[derive(Clone)]
pub(super) struct RefusalMessage(pub(super) String);

impl DoorFailure {
    /// Whether the node has declined the request. After a timeout, a write may still take effect.
    pub(crate) fn is_refusal(&self) -> bool {
        self.class == FailureClass::Full
            || (self.class != FailureClass::NotFound && status(self.class).is_client_error())
    }

    /// Returns the body of the answer.
    pub(super) fn body(&self) -> FailureAnswer {
        FailureAnswer {
            error: self.reason(),
            answers: None,
        }
    }

    pub(super) fn reason(&self) -> FailureReason {
        FailureReason {
            code: self.code.into(),
            message: self.message.clone(),
        }
    }
}

impl IntoResponse for DoorFailure {
    fn into_response(self) -> Response {
        // `FailureReason` is published, and cannot gain fields.
        let mut response = if let Some(it) = &self.violation {
            let error = json!({"code": self.code, "message": self.message, "field": it.field, "rule": it.rule});
            (status(self.class), Json(json!({"error": error}))).into_response()
        } else {
            (status(self.class), Json(self.body())).into_response()
        };
        if self.class == FailureClass::NoToken {
            let bearer = HeaderValue::from_static("Bearer");
            response
                .headers_mut()
                .insert(header::WWW_AUTHENTICATE, bearer);
        }
        if self.class == FailureClass::Busy {
            let second = HeaderValue::from_static("1");
            response.headers_mut().insert(header::RETRY_AFTER, second);
        }
        if self.is_refusal() {
            response
                .extensions_mut()
                .insert(RefusalMessage(self.message));
        }
        response
    }
}

pub(super) const fn status(class: FailureClass) -> StatusCode {
    match class {
        FailureClass::Bad => StatusCode::BAD_REQUEST,
        FailureClass::NoToken => StatusCode::UNAUTHORIZED,
        FailureClass::Forbidden => StatusCode::FORBIDDEN,
        FailureClass::NotFound => StatusCode::NOT_FOUND,
        FailureClass::WrongWay => StatusCode::METHOD_NOT_ALLOWED,
        FailureClass::Conflict => StatusCode::CONFLICT,
        FailureClass::Unmet => StatusCode::PRECONDITION_FAILED,
        FailureClass::Unprocessable => StatusCode::UNPROCESSABLE_ENTITY,
        FailureClass::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        FailureClass::HeadTooLarge => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
        FailureClass::Slow => StatusCode::REQUEST_TIMEOUT,
        FailureClass::Busy => StatusCode::TOO_MANY_REQUESTS,
        FailureClass::Full => StatusCode::INSUFFICIENT_STORAGE,
        FailureClass::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        FailureClass::Late => StatusCode::GATEWAY_TIMEOUT,
        FailureClass::Internal => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
