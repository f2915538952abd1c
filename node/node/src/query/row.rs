//! The row of a key.

use std::borrow::Cow;

use meshwork_crdt::Object;
use meshwork_sync::{EntryId, Key};
use rusqlite::types::ValueRef;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::cell::{Cell, is_json};
use super::definition::ViewDefinition;
use super::json_text::{add_texts, is_deeper, without_repeated_fields};

/// The content of a row, apart from the name of its key.
#[derive(Clone, Debug, PartialEq)]
pub struct ViewRow {
    /// The value in JSON, or `Null` if it is too long or too deep for a row.
    pub(super) value: Cell,
    pub(super) kind: String,
    /// A list of all concurrent values in JSON, if there are several.
    pub(super) siblings: Option<String>,
    /// When the latest value was written, for kinds that record this. For an entry of a log, this
    /// is the time of its append.
    pub(super) changed_ms: Option<i64>,
    pub(super) expires_ms: Option<i64>,
    /// The length of the value in JSON.
    pub(super) bytes: i64,
    /// The beginning of the digest of the object's version.
    pub(super) version: i64,
    /// All texts in the value, if the full-text index needs them.
    pub(super) words: String,
}

/// A value as the HTTP API shows it. A key has one for each kind.
#[derive(Deserialize)]
struct ShownKind<'a> {
    #[serde(borrow)]
    kind: Cow<'a, str>,
    #[serde(borrow, default)]
    value: Option<&'a RawValue>,
    #[serde(borrow, default)]
    siblings: Vec<&'a RawValue>,
}

/// The longest value in a row, in bytes. The full-text index also contains words of longer ones.
pub(super) const VALUE_BYTES_MAX: usize = 1 << 20;
/// The longest indexed text of a value. SQLite holds all words of a row in memory, which is limited.
pub(super) const WORDS_BYTES_MAX: usize = 2 << 20;
/// The deepest value that SQLite reads. A deeper one would fail every query that reads a field.
const DEPTH_MAX: usize = 1_000;
/// The fields that the API adds to the elements of maps and lists.
const ADDED_FIELDS: [&str; 2] = ["kind", "element"];

impl ViewRow {
    /// Returns the row for an object, or `None` if it has no value. `shown` contains its values as
    /// the HTTP API shows them.
    pub(super) fn of(
        key: &Key,
        object: &Object,
        shown: &str,
        definition: &ViewDefinition,
    ) -> Option<Self> {
        if !object.shows_value() {
            return None;
        }
        let kinds: Vec<ShownKind<'_>> = serde_json::from_str(shown).ok()?;
        let first = kinds.first()?;
        let value = first.value();
        let siblings: Vec<Cow<'_, str>> = kinds.iter().flat_map(ShownKind::all).collect();
        let words = match definition.searches_values() {
            true => words(&kinds),
            false => String::new(),
        };
        let bytes = value.len();
        let digest = object.digest();
        let digest = digest.first_chunk().expect("a hash is longer");
        // The write of a reading has the time at which a member has received it.
        let changed = EntryId::of_key(key)
            .map(EntryId::at)
            .or_else(|| object.hlc_max());
        Some(Self {
            kind: first.kind.clone().into_owned(),
            siblings: (siblings.len() > 1).then(|| list(&siblings)),
            value: match bytes > VALUE_BYTES_MAX || is_deeper(&value, DEPTH_MAX) {
                true => Cell::Null,
                false => Cell::of_json(value),
            },
            changed_ms: changed.and_then(|at| signed(at.wall_ms())),
            expires_ms: object.expires_ms().and_then(signed),
            bytes: i64::try_from(bytes).unwrap_or(i64::MAX),
            version: i64::from_be_bytes(*digest),
            words,
        })
    }
}

#[cfg(feature = "planted")]
impl ViewRow {
    /// Returns the row of a register with this value.
    pub fn of_json(json: &str) -> Self {
        Self {
            value: Cell::of_json(json.to_owned().into()),
            kind: "register".into(),
            siblings: None,
            changed_ms: Some(1),
            expires_ms: None,
            bytes: i64::try_from(json.len()).unwrap_or(i64::MAX),
            version: i64::from(json.bytes().fold(7_u32, |sum, byte| {
                sum.wrapping_mul(31).wrapping_add(byte.into())
            })),
            words: json.replace(['"', '{', '}', ':', ','], " "),
        }
    }
}

/// The columns of a row that [`ViewRow::columns`] returns, in this order.
pub(super) const ROW_COLUMNS: [&str; 7] = [
    "value",
    "kind",
    "siblings",
    "changed_ms",
    "expires_ms",
    "bytes",
    "version",
];

impl ViewRow {
    /// Returns the content of the row, in the order of [`ROW_COLUMNS`].
    pub(super) fn columns(&self) -> [ValueRef<'_>; ROW_COLUMNS.len()] {
        let integer = |integer: Option<i64>| integer.map_or(ValueRef::Null, ValueRef::Integer);
        [
            self.value.as_sql(),
            ValueRef::Text(self.kind.as_bytes()),
            match &self.siblings {
                Some(siblings) => ValueRef::Text(siblings.as_bytes()),
                None => ValueRef::Null,
            },
            integer(self.changed_ms),
            integer(self.expires_ms),
            ValueRef::Integer(self.bytes),
            ValueRef::Integer(self.version),
        ]
    }
}

impl<'a> ShownKind<'a> {
    fn value(&self) -> Cow<'a, str> {
        self.value
            .map_or(Cow::Borrowed("null"), |it| self.plain(it))
    }

    /// Returns the concurrent values of this kind.
    fn all(&self) -> Vec<Cow<'a, str>> {
        match self.siblings.as_slice() {
            [] => vec![self.value()],
            siblings => siblings.iter().map(|it| self.plain(it)).collect(),
        }
    }

    /// Returns a value in JSON. Applications write JSON into registers, which the API shows as text.
    fn plain(&self, value: &'a RawValue) -> Cow<'a, str> {
        let json = value.get();
        let is_text = json.starts_with('"') && self.has_data();
        let text = is_text.then(|| serde_json::from_str::<String>(json).ok());
        let text = text.flatten().unwrap_or_default();

        // Editors on Windows save JSON with a byte-order mark.
        match Some(text.trim_start_matches('\u{feff}')).filter(|text| is_json(text)) {
            Some(text) => without_repeated_fields(text.to_owned().into()),
            None => Cow::Borrowed(json),
        }
    }

    /// Whether the value consists of bytes that an application has written.
    fn has_data(&self) -> bool {
        ["register", "fenced"].contains(&&*self.kind) || self.kind.starts_with("custom:")
    }
}

/// Returns a list in JSON. Values that would be too long together are `null`.
fn list(values: &[Cow<'_, str>]) -> String {
    let bytes: usize = values.iter().map(|value| value.len() + 1).sum();
    let values: Vec<&str> = values
        .iter()
        .map(
            |value| match bytes > VALUE_BYTES_MAX || is_deeper(value, DEPTH_MAX - 1) {
                true => "null",
                false => &**value,
            },
        )
        .collect();
    format!("[{}]", values.join(","))
}

fn words(kinds: &[ShownKind<'_>]) -> String {
    let mut words = String::new();
    for kind in kinds {
        let added: &[&str] = match ["map", "sequence"].contains(&&*kind.kind) {
            true => &ADDED_FIELDS,
            false => &[],
        };
        for value in kind.all() {
            add_texts(&value, added, &mut words);
        }
    }
    words.truncate(words.floor_char_boundary(WORDS_BYTES_MAX));
    words
}

fn signed(ms: u64) -> Option<i64> {
    i64::try_from(ms).ok()
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::{Dot, Hlc, Merges, Op, ReplicaId, Stamp};

    use super::*;

    fn object() -> Object {
        let stamp = Stamp {
            dot: Dot::new(ReplicaId::from_bytes([1; 8]), 1),
            claim_after: None,
            hlc: Hlc::new(7_000, 0),
        };
        let put = Op::Put(b"x".to_vec());
        Object::new()
            .apply(&stamp, &put, &Merges::default())
            .unwrap()
    }

    fn row(shown: &str) -> ViewRow {
        let definition = ViewDefinition::new().search(["value"]);
        let key = Key::parse("notes/tea").unwrap();
        ViewRow::of(&key, &object(), shown, &definition).unwrap()
    }

    fn register(value: &str) -> Cell {
        let value = serde_json::to_string(value).unwrap();
        let shown = format!(r#"[{{"kind":"register","value":{value},"siblings":[{value}]}}]"#);
        row(&shown).value
    }

    #[test]
    fn registers_hold_any_json_and_all_other_text_becomes_json() {
        let json = |text: &str| Cell::Json(text.into());
        let document = r#"{"due": 99999999999999999999}"#;
        assert_eq!(register(document), json(document));
        assert_eq!(register("\u{feff}[1]"), json("[1]"));
        assert_eq!(register("12"), Cell::Integer(12));
        assert_eq!(register("true"), json("true"));
        assert_eq!(register("tea"), json(r#""tea""#));
        assert_eq!(register("{broken"), json(r#""{broken""#));
        assert_eq!(register(""), json(r#""""#));
        let long = format!("[{}]", "1,".repeat(VALUE_BYTES_MAX) + "1");
        assert_eq!(register(&long), Cell::Null);
    }

    #[test]
    fn concurrent_values_and_kinds_are_siblings() {
        let one = row(r#"[{"kind":"counter","value":5}]"#);
        assert_eq!((one.value, one.siblings), (Cell::Integer(5), None));
        assert_eq!(one.changed_ms, Some(7_000));
        let two = row(
            r#"[{"kind":"register","value":"b","siblings":["1","b"]},{"kind":"set","value":["x"]}]"#,
        );
        assert_eq!(two.value, Cell::Json(r#""b""#.into()));
        assert_eq!(two.siblings.unwrap(), r#"[1,"b",["x"]]"#);
    }

    #[test]
    fn words_are_those_of_values() {
        let map = r#"[{"kind":"map","value":{"title":{"kind":"register","value":"green tea"}}}]"#;
        assert_eq!(row(map).words, "green tea\n");
        let document = r#"[{"kind":"document","value":{"kind":"essay","n":[1,"two"]}}]"#;
        let long = document.replace("two", &"北".repeat(WORDS_BYTES_MAX));
        assert!(row(&long).words.len() <= WORDS_BYTES_MAX);
        assert_eq!(row(document).words, "essay\ntwo\n");
    }
}
