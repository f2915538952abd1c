//! The JSON of a schema, with the place of each value and the targets of references.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use crate::compile::InvalidSchema;

/// All values of a file, each before its inner values.
pub(crate) struct Source<'a> {
    root: &'a Value,
    entries: Vec<Entry>,
    /// The entry of each value, by its address.
    numbers: BTreeMap<*const Value, usize>,
    /// The subschemas that have each `$id`, or each `$anchor` after a `#`.
    named: BTreeMap<String, Vec<(usize, &'a Value)>>,
}

struct Entry {
    parent: Option<usize>,
    name: String,
    /// The number after the last inner value.
    end: usize,
}

impl<'a> Source<'a> {
    pub(crate) fn new(root: &'a Value) -> Self {
        let mut source = Self {
            root,
            entries: Vec::new(),
            numbers: BTreeMap::new(),
            named: BTreeMap::new(),
        };
        source.add(root, None, "#");
        source
    }

    /// The parser of JSON has limited the depth to 128.
    fn add(&mut self, value: &'a Value, parent: Option<usize>, name: &str) {
        let number = self.entries.len();
        self.numbers.insert(value, number);
        self.entries.push(Entry {
            parent,
            name: format!("{name:.100}"),
            end: number,
        });

        for (keyword, mark) in [("$id", ""), ("$anchor", "#")] {
            if let Some(name) = value.get(keyword).and_then(Value::as_str) {
                let alike = self.named.entry(format!("{mark}{name}")).or_default();
                alike.push((number, value));
            }
        }

        for (name, inner) in value.as_object().into_iter().flatten() {
            self.add(inner, Some(number), name);
        }
        for (at, inner) in value.as_array().into_iter().flatten().enumerate() {
            self.add(inner, Some(number), &at.to_string());
        }

        let end = self.entries.len();
        if let Some(entry) = self.entries.get_mut(number) {
            entry.end = end;
        }
    }

    /// Returns the entry of a value, and those of the values around it.
    fn outwards(&self, value: &Value) -> impl Iterator<Item = (usize, &Entry)> {
        let entry = |number: usize| Some((number, self.entries.get(number)?));
        let first = self.numbers.get(&std::ptr::from_ref(value)).copied();
        std::iter::successors(first.and_then(entry), move |it| entry(it.1.parent?))
    }

    /// Returns the subschema that the value of a `$ref` names.
    pub(crate) fn target(&self, reference: &Value) -> Option<&'a Value> {
        let name = reference.as_str()?;
        if let Some(found) = name.strip_prefix('#').and_then(|it| self.root.pointer(it)) {
            return Some(found);
        }

        // TypeBox gives each recursive type its own `$defs`, so the nearest of equal names counts.
        let alike = self.named.get(name)?;
        self.outwards(reference).find_map(|(number, around)| {
            let first = alike.get(alike.partition_point(|it| it.0 < number))?;
            (first.0 < around.end).then_some(first.1)
        })
    }

    /// Returns the place of a value, such as `#/properties/price/minimum`.
    pub(crate) fn place(&self, value: &Value) -> String {
        let mut names = Vec::from_iter(self.outwards(value).map(|it| it.1.name.as_str()));
        names.reverse();
        names.join("/")
    }

    pub(crate) fn error(&self, value: &Value, reason: impl Into<String>) -> InvalidSchema {
        InvalidSchema {
            place: self.place(value),
            reason: reason.into(),
        }
    }

    pub(crate) fn read<T: Deserialize<'a>>(&self, value: &'a Value) -> Result<T, InvalidSchema> {
        T::deserialize(value).map_err(|error| self.error(value, error.to_string()))
    }

    pub(crate) fn one_or_more(&self, value: &'a Value) -> Result<Vec<String>, InvalidSchema> {
        match value.as_str() {
            Some(only) => Ok(vec![only.into()]),
            None => self.read(value),
        }
    }
}
