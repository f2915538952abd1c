//! Reads valid JSON without building its value, so that neither its depth nor half of a surrogate
//! pair is an error.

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
