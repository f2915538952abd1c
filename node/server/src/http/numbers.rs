//! `Meshwork-Numbers: text`: integers that JavaScript cannot represent are returned as strings.

use axum::body::Body;
use axum::extract::Request;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use http_body_util::BodyExt;

use super::dispatch::Next;
use super::headers::MESHWORK_NUMBERS;
use super::status::JSON;
use crate::failure::DoorFailure;

/// The largest integer up to which JavaScript represents each integer exactly: 2^53 - 1.
const SAFE_MAX: u128 = (1 << 53) - 1;

pub(super) async fn as_asked(request: Request, next: Next) -> Response {
    let wants_text = request.headers().get(MESHWORK_NUMBERS);
    let wants_text = wants_text.is_some_and(|wish| wish == "text");
    let response = next.run(request).await;
    if !wants_text || response.headers().get(header::CONTENT_TYPE) != Some(&JSON) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    match body.collect().await {
        Ok(body) => {
            parts.headers.remove(header::CONTENT_LENGTH);
            let body = with_text(&body.to_bytes());
            Response::from_parts(parts, Body::from(body))
        }
        Err(error) => DoorFailure::internal(error).into_response(),
    }
}

/// Returns the same JSON with large integers in quotes.
fn with_text(json: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(json.len());
    let (mut left, mut is_quoted) = (json, false);
    while let Some((first, rest)) = left.split_first() {
        let is_number = !is_quoted && (first.is_ascii_digit() || *first == b'-');
        if is_number {
            let length = left.iter().take_while(|byte| is_of_number(**byte)).count();
            let (number, behind) = left.split_at(length);
            match is_large(number) {
                true => text.extend([b"\"", number, b"\""].concat()),
                false => text.extend(number),
            }
            left = behind;
            continue;
        }
        text.push(*first);
        left = rest;
        if *first == b'"' {
            is_quoted = !is_quoted;
        } else if *first == b'\\'
            && let Some((escaped, rest)) = left.split_first()
        {
            text.push(*escaped);
            left = rest;
        }
    }
    text
}

const fn is_of_number(byte: u8) -> bool {
    byte.is_ascii_digit() || matches!(byte, b'-' | b'+' | b'.' | b'e' | b'E')
}

fn is_large(number: &[u8]) -> bool {
    let digits = number.strip_prefix(b"-").unwrap_or(number);
    let is_integer = digits.iter().all(u8::is_ascii_digit);
    let value = core::str::from_utf8(digits)
        .ok()
        .and_then(|it| it.parse().ok());
    is_integer && value.is_none_or(|value: u128| value > SAFE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_integers_come_in_quotes_and_all_else_as_it_was() {
        let json = r#"{"a \" 99999999999999999":[9007199254740991,-9007199254740992,1.5e300,"\\",99999999999999999999999]}"#;
        let text = r#"{"a \" 99999999999999999":[9007199254740991,"-9007199254740992",1.5e300,"\\","99999999999999999999999"]}"#;
        assert_eq!(with_text(json.as_bytes()), text.as_bytes());
    }
}
