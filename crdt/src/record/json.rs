//! JSON as text. Values are never converted, so numbers and strings keep their spelling.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The fields of a JSON object, unparsed.
pub type JsonFields<'a> = BTreeMap<String, &'a RawValue>;

/// A JSON value with members that merge one by one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Container {
    /// An object. Its members are its fields.
    Object,
    /// An array without duplicates. The name of a member is its JSON.
    Set,
}

/// Deeper values are compared by their spelling, which bounds the passes over a text.
const CANONICAL_DEPTH_MAX: usize = 16;

/// Returns the fields of a JSON object, or `None` for any other bytes.
pub fn json_fields(json: &[u8]) -> Option<JsonFields<'_>> {
    serde_json::from_str(str::from_utf8(json).ok()?.trim_start_matches('\u{feff}')).ok()
}

impl Container {
    pub(super) const ALL: [Self; 2] = [Self::Object, Self::Set];

    /// Returns the text that stands for the container itself, without its members.
    pub(super) const fn bracket(self) -> &'static str {
        match self {
            Self::Object => "{",
            Self::Set => "[",
        }
    }

    pub(super) fn of_bracket(json: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.bracket() == json)
    }

    /// Returns the members of a value, or `None` if the value is of another type.
    pub(super) fn members(self, json: &str) -> Option<JsonFields<'_>> {
        if self == Self::Object {
            return json_fields(json.as_bytes());
        }
        let mut members = JsonFields::new();
        for element in elements(json)?.into_iter().rev() {
            members.insert(canonical(element.get()), element);
        }
        Some(members)
    }

    /// Returns the JSON of a container with these names and values. Empty values are left out.
    pub(super) fn json(self, members: &mut dyn Iterator<Item = (&str, &str)>) -> String {
        let mut json = String::from(self.bracket());
        for (name, value) in members.filter(|it| !it.1.is_empty()) {
            json += if json.len() > 1 { "," } else { "" };
            if self == Self::Object {
                json += &(quoted(name) + ":");
            }
            json += value;
        }
        json + if self == Self::Object { "}" } else { "]" }
    }
}

/// Whether a text is one JSON value without surrounding space, or the empty text of a removal.
pub(super) fn is_value(json: &str) -> bool {
    json.is_empty() || serde_json::from_str(json).is_ok_and(|it: &RawValue| it.get() == json)
}

/// Returns one spelling for the texts that the JSON libraries of clients write for a value.
pub(super) fn canonical(json: &str) -> String {
    respelled(json, CANONICAL_DEPTH_MAX).unwrap_or_else(|| json.into())
}

fn respelled(json: &str, levels: usize) -> Option<String> {
    let levels = levels.checked_sub(1)?;
    let (container, members): (_, Vec<_>) = match json.as_bytes().first()? {
        b'{' => (
            Container::Object,
            Vec::from_iter(json_fields(json.as_bytes())?),
        ),
        b'[' => {
            let elements = elements(json)?.into_iter();
            (
                Container::Set,
                elements.map(|it| (String::new(), it)).collect(),
            )
        }
        b'"' if json.contains('\\') => {
            return Some(quoted(&serde_json::from_str::<String>(json).ok()?));
        }
        b'-' | b'0'..=b'9' => return scientific(json),
        _ => return None,
    };
    let values = Vec::from_iter(members.iter().map(|it| respelled(it.1.get(), levels)));
    let members = members.iter().zip(&values);
    let mut members =
        members.map(|((name, old), new)| (&**name, new.as_deref().unwrap_or(old.get())));
    Some(container.json(&mut members))
}

/// Spells a number exactly, as its significant digits and a power of ten.
fn scientific(number: &str) -> Option<String> {
    let (mantissa, power) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let (sign, all) = (
        if whole.starts_with('-') { "-" } else { "" },
        String::from(whole) + fraction,
    );
    let digits = all.trim_end_matches('0');
    let shift = whole.len().cast_signed() - digits.len().cast_signed();
    let power = power.parse::<i64>().ok()?.checked_add(shift as i64)?;
    Some(match digits.trim_start_matches(['-', '0']) {
        "" => "0".into(),
        digits => format!("{sign}{digits}e{power}"),
    })
}

/// Returns the number of nested objects and arrays in a value.
pub(super) fn depth(json: &str) -> usize {
    let (mut bytes, mut is_text, mut level, mut deepest) = (json.bytes(), false, 0_usize, 0);
    while let Some(byte) = bytes.next() {
        match (byte, is_text) {
            (b'\\', _) => drop(bytes.next()),
            (b'"', _) => is_text = !is_text,
            (b'{' | b'[', false) => level += 1,
            (b'}' | b']', false) => level = level.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(level);
    }
    deepest
}

fn elements(json: &str) -> Option<Vec<&RawValue>> {
    serde_json::from_str(json).ok()
}

fn quoted(text: &str) -> String {
    serde_json::to_string(text).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_values_have_the_same_canonical_spelling() {
        let pairs = [
            ["1000", "1.0E+3"],
            ["100", "100.00"],
            ["1e-07", "0.0000001"],
            ["-2.50", "-25e-1"],
            ["2.5", "0.25e1"],
            ["0", "-0.0"],
            [r#"{"b": ["\u00e9"], "a": 1}"#, r#"{"a":1,"b":["é"]}"#],
        ];
        for [one, other] in pairs {
            let equal = pairs.iter().filter(|it| canonical(it[1]) == canonical(one));
            assert!(equal.eq([&[one, other]]), "{one}");
        }
    }
}
