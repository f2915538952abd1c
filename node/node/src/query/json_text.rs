//! Reads valid JSON without building its value, so that neither its depth nor half of a surrogate
//! pair is an error.

use std::borrow::Cow;
use std::ops::Range;

use serde_bytes::ByteBuf;

/// Returns each string with its quotes, after the signs before it. The last string is empty.
fn parts(mut json: &str) -> impl Iterator<Item = (&str, &str)> {
    std::iter::from_fn(move || {
        let (signs, rest) = json.split_at(json.find('"').unwrap_or(json.len()));
        let mut is_escaped = true;
        let end = rest.bytes().position(|byte| {
            let is_end = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            is_end
        });
        let (string, rest) = rest.split_at(end.map_or(rest.len(), |end| end + 1));
        (!std::mem::replace(&mut json, rest).is_empty()).then_some((signs, string))
    })
}

/// Whether a value has more than this number of nested lists and objects.
pub(super) fn is_deeper(json: &str, levels: usize) -> bool {
    let (mut depth, mut signs) = (0_usize, parts(json).flat_map(|(signs, _)| signs.bytes()));
    json.len() > levels
        && signs.any(|sign| {
            depth += usize::from(b"[{".contains(&sign));
            depth = depth.saturating_sub(usize::from(b"]}".contains(&sign)));
            depth > levels
        })
}

/// Adds the texts in a value as lines, without the names of its fields and the `ignored` fields.
pub(super) fn add_texts(json: &str, ignored: &[&str], texts: &mut String) {
    let (mut parts, mut field) = (parts(json).peekable(), "");
    while let Some((signs, string)) = parts.next() {
        if parts
            .peek()
            .is_some_and(|(next, _)| next.trim_start().starts_with(':'))
        {
            field = string.trim_matches('"');
        } else if !(signs.trim() == ":" && ignored.contains(&field))
            && let Ok(text) = serde_json::from_str::<ByteBuf>(string)
        {
            texts.push_str(&String::from_utf8_lossy(&text));
            texts.push('\n');
        }
    }
}

/// Removes each field that a later one in the same object repeats. SQLite would read the first of them,
/// whereas updates and the clients' parsers read the last.
pub(super) fn without_repeated_fields(json: Cow<'_, str>) -> Cow<'_, str> {
    let mut repeated = repeated_fields(&json);
    if repeated.is_empty() {
        return json;
    }
    repeated.sort_by_key(|it| it.start);

    let mut kept = String::new();
    let mut from = 0;
    for field in repeated {
        // A field within a removed one has no range to keep before it.
        kept.extend(json.get(from..field.start));
        from = from.max(field.end);
    }
    kept.extend(json.get(from..));
    kept.into()
}

/// Returns the range of each such field, from its name to the next name in its object.
fn repeated_fields(json: &str) -> Vec<Range<usize>> {
    let mut repeated = Vec::new();
    // The fields of all open objects, and the number of fields before each of these objects.
    let mut fields: Vec<(Cow<'_, [u8]>, Range<usize>)> = Vec::new();
    let mut open: Vec<usize> = Vec::new();
    let mut last_string = ("", 0);

    let mut at = 0;
    for (signs, string) in parts(json) {
        if signs.trim_start().starts_with(':') {
            let (name, start) = last_string;
            let siblings = fields.get_mut(open.last().copied().unwrap_or_default()..);
            if let Some((_, before)) = siblings.and_then(<[_]>::last_mut) {
                before.end = start;
            }
            fields.push((unescaped(name), start..start));
        }

        for sign in signs.bytes() {
            if sign == b'{' {
                open.push(fields.len());
            } else if sign == b'}' {
                let first = open.pop().unwrap_or_default();
                let closed = fields.get_mut(first..).unwrap_or_default();
                closed.sort_by(|one, other| one.0.cmp(&other.0));

                let pairs = closed.array_windows().filter(|[one, next]| one.0 == next.0);
                repeated.extend(pairs.map(|[one, _]| one.1.clone()));
                fields.truncate(first);
            }
        }

        last_string = (string, at + signs.len());
        at += signs.len() + string.len();
    }
    repeated
}

fn unescaped(string: &str) -> Cow<'_, [u8]> {
    match string.strip_circumfix('"', '"') {
        Some(plain) if !plain.contains('\\') => plain.as_bytes().into(),
        Some(_) | None => {
            let bytes = serde_json::from_str::<ByteBuf>(string).unwrap_or_default();
            bytes.into_vec().into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_of_repeated_fields_stays() {
        for (json, wanted) in [
            (r#"{"a":1,"b":"a:{","a":2}"#, r#"{"b":"a:{","a":2}"#),
            (r#"{"a" : 1, "\u0061" :2,"a":3 }"#, r#"{"a":3 }"#),
            (
                r#"{"a":{"b":1,"b":2},"a":[{"c":{},"c":1e999}]}"#,
                r#"{"a":[{"c":1e999}]}"#,
            ),
            (r#"[{"a":{"a":"a"},"b":{"a":1}},{"a":"a"}]"#, ""),
            (r#""{\"a\":1,\"a\":2}""#, ""),
        ] {
            let wanted = if wanted.is_empty() { json } else { wanted };
            assert_eq!(without_repeated_fields(json.into()), wanted);
        }
    }
}
