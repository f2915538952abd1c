//! The name and the labels of a leaf, which replace the placeholders in the grants of its ticket.

use std::collections::BTreeMap;

use meshwork_sync::{Grant, Prefix};

use crate::identity::LeafId;

/// The labels of a leaf. The label [`NAME_LABEL`] is its name.
pub type Labels = BTreeMap<String, String>;

pub const NAME_LABEL: &str = "name";
/// The number of characters in a name, or in the value of a label.
pub const TEXT_CHARS_MAX: usize = 64;

/// Returns a text of a device as members record it.
pub fn printable(text: &str) -> String {
    let letters = text.chars().take(TEXT_CHARS_MAX);
    letters.filter(|it| !it.is_control()).collect()
}

/// Whether a text can be the key of a label, and so a placeholder.
pub fn is_label(key: &str) -> bool {
    let is_allowed = |it: u8| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');
    key.len() <= 32
        && key.starts_with(|it: char| it.is_ascii_lowercase())
        && key.bytes().all(is_allowed)
        && key != "id"
}

/// Returns a name or the value of a label as one segment of a key. Different texts give different
/// segments, and no segment is a placeholder, the id of a leaf, or a relative path.
pub fn segment(text: &str) -> String {
    let is_reserved = matches!(text, "." | "..") || text.parse::<LeafId>().is_ok();
    let escaped = text.char_indices().map(|(at, letter)| {
        match "%/\\{}".contains(letter) || at == 0 && is_reserved {
            true => format!("%{:02X}", u32::from(letter)),
            false => letter.into(),
        }
    });
    escaped.collect()
}

/// Returns the placeholders of a prefix apart from `{id}`, each with the text behind it.
pub fn placeholders(prefix: &Prefix) -> impl Iterator<Item = (&str, &str)> {
    let parts = str::from_utf8(&prefix.name).unwrap_or_default().split('{');
    parts
        .skip(1)
        .filter_map(|it| it.split_once('}'))
        .filter(|it| is_label(it.0))
}

/// Whether the grants depend on the name or on the labels of a leaf.
pub fn needs_name(grants: &[Grant]) -> bool {
    let mut prefixes = grants.iter().flat_map(|it| &it.within);
    prefixes.any(|it| placeholders(it).next().is_some())
}

/// Replaces the placeholders for which there is a label.
pub fn fill(text: &str, labels: &Labels) -> String {
    labels.iter().fold(text.to_owned(), |text, (key, value)| {
        text.replace(&format!("{{{key}}}"), &segment(value))
    })
}

/// Returns the grants of a leaf with these labels. A grant that lacks a label is left out.
pub fn bind(grants: &[Grant], labels: &Labels) -> Vec<Grant> {
    let bound = grants.iter().cloned().filter_map(|mut grant| {
        let within = grant.within.as_mut()?;
        if let Ok(name) = str::from_utf8(&within.name) {
            within.name = fill(name, labels).into();
        }
        let is_complete = placeholders(within).next().is_none();
        is_complete.then_some(grant)
    });
    bound.collect()
}

#[cfg(test)]
mod tests {
    use meshwork_sync::Right;

    use super::*;

    #[test]
    fn a_name_stays_one_segment_of_text() {
        let grants = ["state/{name}/", "config/{group}/", "own/{id}/"].map(|it| Grant {
            right: Right::Write,
            within: it.parse().ok(),
        });
        let id = LeafId::default().to_string();
        for (name, expected) in [
            ("till-7", "till-7".to_owned()),
            ("Küche 1", "Küche 1".into()),
            ("till-7/cash", "till-7%2Fcash".into()),
            ("till-7%2Fcash", "till-7%252Fcash".into()),
            ("{id}", "%7Bid%7D".into()),
            ("..", "%2E.".into()),
            (&id, format!("%61{}", &id[1..])),
        ] {
            let bound = bind(&grants, &Labels::from([("name".into(), name.into())]));
            let names = bound.into_iter().map(|it| it.within.unwrap().name);
            assert!(
                names.eq([format!("{expected}/").as_bytes(), b"{id}/"]),
                "{name}"
            );
        }
    }
}
