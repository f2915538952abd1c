//! Failures as HTTP answers.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};

use super::{DoorFailure, Json};
use crate::answers::failures::{FailureAnswer, FailureReason};
use crate::failure::FailureClass;

/// The content type of answers in JSON.
pub(super) const JSON: HeaderValue = HeaderValue::from_static("application/json");

impl DoorFailure {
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
        let mut response = (status(self.class), Json(self.body())).into_response();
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
