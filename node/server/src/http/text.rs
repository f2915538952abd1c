//! JSON as editors save it: also with a byte-order mark or in UTF-16, which is common on Windows.

use std::borrow::Cow;

use serde::de::DeserializeOwned;

use crate::failure::DoorFailure;

/// Parses JSON of a fixed form. The error names a repeated or unknown field.
pub(super) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DoorFailure> {
    let text = decode(bytes).ok_or_else(|| {
        let message = "the body begins like UTF-16 but is not valid UTF-16: save it as UTF-8";
        DoorFailure::bad("bad_json", message)
    })?;
    let text: &[u8] = if text.is_empty() { b"{}" } else { &text };
    serde_json::from_slice(text).map_err(|error| {
        let message = format!("the body is not valid: {error}");
        DoorFailure::bad("bad_json", message)
    })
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
    use super::*;

    #[test]
    fn json_is_read_as_it_was_saved() {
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
            let read: serde_json::Value = parse(&form).unwrap();
            assert_eq!(read["a"], "é😀", "{}", form.escape_ascii());
            assert!(parse::<serde_json::Value>(&form[..form.len() - 1]).is_err());
        }
        for empty in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe"] {
            assert_eq!(
                parse::<serde_json::Value>(empty).unwrap(),
                serde_json::json!({})
            );
        }
        assert!(parse::<serde_json::Value>(b"\xff\xfe\x00\xd8").is_err());
    }
}
