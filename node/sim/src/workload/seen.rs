//! The value that a read shows.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use meshwork_crdt::{ActorSeed, CausalContext, Kind, Object, OrMap, ReplicaId, Text, Value};

/// The value of a key as an application sees it, whichever API returned it.
///
/// Two values are equal if they show the same.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// The values by place. Empty ones are left out.
    pub values: BTreeMap<Slot, Shown>,
    /// The version of the object, if the API reports it.
    pub version: Option<CausalContext>,
    /// The writes of a deleted key that replicas had seen when they collected its tombstone, if the
    /// API reports them.
    pub forgotten: Option<CausalContext>,
}

/// A place under a key: the names of the fields that lead to it, and the kind of its value. The key
/// itself has no such names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot {
    /// The names of the fields, from the outermost map on.
    pub path: Vec<Vec<u8>>,
    /// The kind of the value. A field is identified by its name and kind.
    pub kind: Kind,
}

/// The value at one place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shown {
    /// A flag that is on.
    On,
    /// The value of a counter, if it is not zero.
    Number(i128),
    /// The concurrent values of a register, or the elements of a set. There is at least one.
    Values(BTreeSet<Vec<u8>>),
    /// A text that is not empty.
    Text(String),
}

impl Seen {
    /// The value of an object as an application sees it.
    #[must_use]
    pub fn of(object: &Object) -> Self {
        let mut seen = Self {
            values: BTreeMap::new(),
            version: Some(object.version().clone()),
            forgotten: None,
        };
        for value in object.values() {
            seen.take_in(Vec::new(), value, object.version());
        }
        seen
    }

    /// Adds a value. Kinds that the workload does not write are left out.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most kinds are not shown")]
    fn take_in(&mut self, path: Vec<Vec<u8>>, value: &Value, version: &CausalContext) {
        let kind = value.kind();
        let shown = match value {
            Value::Map(fields) => return self.take_in_fields(&path, fields, version),
            Value::Flag(flag) => flag.is_enabled().then_some(Shown::On),
            Value::Counter(counter) => Shown::number(counter.value()),
            Value::Register(register) => {
                let values = register.siblings().map(|(_, _, value)| value);
                Shown::values(values.cloned())
            }
            Value::Set(set) => Shown::values(set.iter().cloned()),
            Value::Document(document) => Shown::text(Text::open(document, version, READER).text()),
            _ => None,
        };
        self.insert(Slot { path, kind }, shown);
    }

    fn take_in_fields(&mut self, path: &[Vec<u8>], fields: &OrMap, version: &CausalContext) {
        for (_, name, value) in fields.fields() {
            let mut path = path.to_vec();
            path.push(name.to_vec());
            self.take_in(path, value, version);
        }
    }

    /// Adds the value at a place, unless it is empty.
    pub(super) fn insert(&mut self, slot: Slot, shown: Option<Shown>) {
        if let Some(shown) = shown {
            self.values.insert(slot, shown);
        }
    }

    /// The values of the register or set at a place.
    #[must_use]
    pub fn values_at(&self, slot: &Slot) -> BTreeSet<Vec<u8>> {
        match self.values.get(slot) {
            Some(Shown::Values(values)) => values.clone(),
            Some(_) | None => BTreeSet::new(),
        }
    }

    /// The text at a place.
    #[must_use]
    pub fn text_at(&self, slot: &Slot) -> &str {
        match self.values.get(slot) {
            Some(Shown::Text(text)) => text,
            Some(_) | None => "",
        }
    }
}

impl PartialEq for Seen {
    fn eq(&self, other: &Self) -> bool {
        // One node may remember more than another about a key that was deleted before.
        self.values == other.values
    }
}

impl Slot {
    /// The place of the key itself.
    #[must_use]
    pub const fn key(kind: Kind) -> Self {
        Self {
            path: Vec::new(),
            kind,
        }
    }
}

impl Shown {
    pub(super) fn number(number: i128) -> Option<Self> {
        (number != 0).then_some(Self::Number(number))
    }

    pub(super) fn values(values: impl IntoIterator<Item = Vec<u8>>) -> Option<Self> {
        let values: BTreeSet<Vec<u8>> = values.into_iter().collect();
        (!values.is_empty()).then_some(Self::Values(values))
    }

    pub(super) fn text(text: String) -> Option<Self> {
        (!text.is_empty()).then_some(Self::Text(text))
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for name in &self.path {
            write!(f, "{}.", name.escape_ascii())?;
        }
        self.kind.fmt(f)
    }
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::On => f.write_str("on"),
            Self::Number(number) => number.fmt(f),
            Self::Values(values) => {
                let values = values.iter().map(|v| v.escape_ascii().to_string());
                write!(f, "{{{}}}", values.collect::<Vec<_>>().join(", "))
            }
            Self::Text(text) if text.len() > TEXT_BYTES_SHOWN => {
                write!(f, "a text of {} characters", text.chars().count())
            }
            Self::Text(text) => write!(f, "{text:?}"),
        }
    }
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.values.is_empty() {
            return f.write_str("nothing");
        }
        let values = self.values.iter();
        let shown = values.map(|(slot, shown)| format!("{slot} = {shown}"));
        f.write_str(&shown.collect::<Vec<_>>().join("; "))
    }
}

const TEXT_BYTES_SHOWN: usize = 2_000;

/// The actor for reads. No changes are made with it.
const READER: ActorSeed = ActorSeed::new(ReplicaId::from_bytes([0; 8]), 0);
