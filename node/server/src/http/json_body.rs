//! Bodies in JSON. Each is counted before it is parsed, because its values can take a hundred times
//! as much memory as its text.
//!
//! A body may be saved as editors save it: with a byte-order mark or in UTF-16, which is common on
//! Windows.

use std::borrow::Cow;
use std::time::Duration;

use axum::extract::{FromRequest, Request};
use meshwork_node::internals::driver::{FREE_BYTES, Taken};
use meshwork_node::internals::values::JsonSize;
use serde::de::DeserializeOwned;

use super::answer::taken_by;
use super::body::Whole;
use crate::failure::DoorFailure;

/// The most values in a body: enough for the largest patch of a document.
const VALUES_MAX: usize = 300_000;
/// The memory that a request reserves for each value of its body.
const VALUE_BYTES: usize = 128;
/// How long a request waits for the memory of its values. It already holds that of its text, so
/// two such requests could otherwise wait for each other, and block all large requests meanwhile.
const MEMORY_PATIENCE: Duration = Duration::from_secs(5);

/// The UTF-8 text of a body with a bounded number of values. The memory for them is reserved.
pub(super) struct JsonBody(Vec<u8>);

/// A body in JSON with any `Content-Type`. An empty body is the same as `{}`.
pub(super) struct Parsed<T>(pub(super) T);

impl JsonBody {
    /// Counts the values of a body, and reserves their memory.
    pub(super) async fn admit(body: Vec<u8>, taken: &Taken) -> Result<Self, DoorFailure> {
        let text = match decode(&body) {
            Some(Cow::Borrowed(text)) if text.len() == body.len() => body,
            Some(text) => text.into_owned(),
            None => {
                let message =
                    "the body begins like UTF-16 but is not valid UTF-16: save it as UTF-8";
                return Err(DoorFailure::bad("bad_json", message));
            }
        };
        if text.len() <= FREE_BYTES / VALUE_BYTES {
            return Ok(Self(text));
        }

        let values = JsonSize::of(&text, VALUES_MAX).values;
        if values > VALUES_MAX {
            return Err(DoorFailure::too_large(format!(
                "a body in JSON can have at most {VALUES_MAX} values, with those in arrays and objects: send it in parts, or store it as one value with PUT /v1/keys/KEY"
            )));
        }

        // The reservation for the length of the body covers the first values.
        let bytes = (values * VALUE_BYTES).saturating_sub(text.len());
        taken.take(bytes, MEMORY_PATIENCE).await?;
        Ok(Self(text))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Parses JSON of a fixed form. The error names a repeated or unknown field.
    pub(super) fn parse<T: DeserializeOwned>(&self) -> Result<T, DoorFailure> {
        let text: &[u8] = if self.0.is_empty() { b"{}" } else { &self.0 };
        serde_json::from_slice(text).map_err(|error| {
            let message = format!("the body is not valid: {error}");
            DoorFailure::bad("bad_json", message)
        })
    }

    /// Returns a body of a test, without a limit.
    #[cfg(test)]
    pub(super) fn of(json: &serde_json::Value) -> Self {
        Self(json.to_string().into())
    }
}

impl<S: Sync> FromRequest<S> for JsonBody {
    type Rejection = DoorFailure;

    async fn from_request(request: Request, state: &S) -> Result<Self, DoorFailure> {
        let taken = taken_by(request.extensions());
        let Whole(body) = Whole::from_request(request, state).await?;
        Self::admit(body, &taken).await
    }
}

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for Parsed<T> {
    type Rejection = DoorFailure;

    async fn from_request(request: Request, state: &S) -> Result<Self, DoorFailure> {
        let body = JsonBody::from_request(request, state).await?;
        body.parse().map(Self)
    }
}

/// Returns the text in UTF-8 without a byte-order mark, or `None` if it begins as UTF-16 and is not
/// valid. The parser refuses other text that is not valid UTF-8.
fn decode(bytes: &[u8]) -> Option<Cow<'_, [u8]>> {
    let (rest, number): (&[u8], Unit) = match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => return Some(rest.into()),
        [0xff, 0xfe, rest @ ..] => (rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => (rest, u16::from_be_bytes),
        // The first character of JSON is ASCII, so a zero byte next to it means UTF-16.
        [1..=255, 0, ..] => (bytes, u16::from_le_bytes),
        [0, 1..=255, ..] => (bytes, u16::from_be_bytes),
        _ => return Some(bytes.into()),
    };
    let (units, odd) = rest.as_chunks::<2>();
    let units = units.iter().map(|unit| number(*unit));
    let text = char::decode_utf16(units).collect::<Result<String, _>>();
    let text = text.ok().filter(|_| odd.is_empty())?;
    Some(text.into_bytes().into())
}

/// Converts two bytes of UTF-16 to a code unit.
type Unit = fn([u8; 2]) -> u16;

#[cfg(test)]
mod tests {
    use meshwork_node::internals::driver::Room;
    use serde_json::{Value, json};

    use super::*;

    async fn parse(body: &[u8]) -> Result<Value, DoorFailure> {
        let taken = Taken::of(&Room::default());
        JsonBody::admit(body.into(), &taken).await?.parse()
    }

    fn zeros(values: usize) -> Vec<u8> {
        json!(vec![0; values - 1]).to_string().into()
    }

    #[tokio::test]
    async fn the_limit_of_values_is_exact_in_each_encoding() {
        let in_utf16 = |text: Vec<u8>| Vec::from_iter(text.into_iter().flat_map(|it| [it, 0]));
        assert!(parse(&zeros(VALUES_MAX)).await.is_ok());
        for body in [zeros(VALUES_MAX + 1), in_utf16(zeros(VALUES_MAX + 1))] {
            assert_eq!(parse(&body).await.unwrap_err().code, "too_large");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn bodies_with_many_values_take_turns() {
        let room = Room::default();
        let (first, second) = (Taken::of(&room), Taken::of(&room));
        assert!(JsonBody::admit(zeros(VALUES_MAX), &first).await.is_ok());
        assert!(JsonBody::admit(zeros(VALUES_MAX), &second).await.is_err());
        drop(first);
        assert!(JsonBody::admit(zeros(VALUES_MAX), &second).await.is_ok());
    }

    #[tokio::test]
    async fn json_is_read_as_it_was_saved() {
        let text = r#"{"a":"é😀"}"#;
        let little = || text.encode_utf16().flat_map(u16::to_le_bytes);
        let big = || text.encode_utf16().flat_map(u16::to_be_bytes);
        let forms = [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [0xff, 0xfe].into_iter().chain(little()).collect(),
            [0xfe, 0xff].into_iter().chain(big()).collect(),
            little().collect(),
            big().collect(),
        ];
        for form in forms {
            let read = parse(&form).await.unwrap();
            assert_eq!(read["a"], "é😀", "{}", form.escape_ascii());
            assert!(parse(&form[..form.len() - 1]).await.is_err());
        }
        for empty in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe"] {
            assert_eq!(parse(empty).await.unwrap(), json!({}));
        }
        assert!(parse(b"\xff\xfe\x00\xd8").await.is_err());
    }
}
