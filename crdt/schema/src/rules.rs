//! The rules for one value, and their check.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::internals::canonical_json;
use serde::{Deserialize, Serialize};

use crate::json::{elements, fields, quoted, text};
use crate::pattern::Pattern;

/// A rule that a record breaks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{} breaks the rule `{rule}` of its schema: it must {need}", self.subject())]
#[non_exhaustive]
pub struct Misfit {
    /// The path of the field, such as `lines.3.price`. It is empty for the record itself.
    pub field: String,
    /// The keyword of the schema, such as `minimum`.
    pub rule: String,
    /// The demand of the rule in words, such as "be at least 0".
    pub need: String,
}

impl Misfit {
    pub(crate) fn new(rule: &str, need: &str) -> Self {
        Self {
            field: String::new(),
            rule: rule.into(),
            need: need.chars().take(200).collect(),
        }
    }

    pub(crate) fn within(mut self, name: &str) -> Self {
        let dot = if self.field.is_empty() { "" } else { "." };
        self.field = format!("{name:.100}{dot}{}", self.field);
        self
    }

    fn subject(&self) -> String {
        match self.field.is_empty() {
            true => "the value".into(),
            false => format!("the field {:?}", self.field),
        }
    }
}

/// The names of the types. The place of a name is its bit in a set of types.
pub(crate) const TYPES: [&str; 7] = [
    "object", "array", "string", "number", "integer", "boolean", "null",
];
pub(crate) const OBJECT: u8 = 1;
pub(crate) const ARRAY: u8 = 2;
pub(crate) const STRING: u8 = 4;
pub(crate) const NUMBER: u8 = 8;

/// Returns the type of a JSON value. An integer counts as a number.
pub(crate) fn type_of(json: &str) -> u8 {
    match json.as_bytes().first() {
        Some(b'{') => OBJECT,
        Some(b'[') => ARRAY,
        Some(b'"') => STRING,
        Some(b't' | b'f') => 32,
        Some(b'n') => 64,
        _ => NUMBER,
    }
}
const INTEGER: u8 = 16;

/// One schema or subschema.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rules {
    pub(crate) tests: Vec<(Test, Misfit)>,
    pub(crate) properties: BTreeMap<String, Property>,
    pub(crate) others: Option<Box<Rules>>,
    pub(crate) names: Option<Box<Rules>>,
    pub(crate) first_items: Vec<Rules>,
    pub(crate) items: Option<Box<Rules>>,
    pub(crate) all: Vec<Rules>,
    pub(crate) required: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Property {
    pub(crate) rules: Option<Rules>,
    /// The place of the name in `required`.
    pub(crate) required: Option<usize>,
}

#[derive(Clone, Debug)]
pub(crate) enum Test {
    Types(u8),
    /// Values in their canonical spelling.
    Among(BTreeSet<String>),
    /// Compares a number, or the length of a text or array, with a limit.
    Bound {
        of: u8,
        limit: f64,
        holds: fn(&f64, &f64) -> bool,
    },
    Pattern(Pattern),
    Unique,
    AnyOf(Vec<Rules>),
    OneOf(Vec<Rules>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    Shown,
    /// A further version of a record in conflict. It may list only the edited fields of an object.
    Rival,
}

impl Rules {
    /// Checks the parts of a value that differ from all `old` values at its place.
    pub(crate) fn check(&self, json: &str, old: &[&str], version: Version) -> Result<(), Misfit> {
        let checked = self.check_parts(json, old, version);
        // The fields of an object have their own old values.
        let is_old = || {
            old.iter().any(|it| {
                *it == json || type_of(json) != OBJECT && canonical_json(it) == canonical_json(json)
            })
        };
        if checked.is_err() && is_old() {
            Ok(())
        } else {
            checked
        }
    }

    fn check_parts(&self, json: &str, old: &[&str], version: Version) -> Result<(), Misfit> {
        for (test, misfit) in &self.tests {
            if !test.passes(json, old, version)? {
                return Err(misfit.clone());
            }
        }
        self.all
            .iter()
            .try_for_each(|it| it.check_parts(json, old, version))?;
        match type_of(json) {
            OBJECT => self.check_fields(json, old, version),
            ARRAY => self.check_elements(json, old),
            _ => Ok(()),
        }
    }

    fn check_fields(&self, json: &str, old: &[&str], version: Version) -> Result<(), Misfit> {
        let old = Vec::from_iter(
            old.iter()
                .filter_map(|it| fields(it).map(BTreeMap::from_iter)),
        );
        let mut found = vec![version == Version::Rival; self.required.len()];
        for (name, value) in fields(json).ok_or_else(no_record)? {
            let before = Vec::from_iter(old.iter().filter_map(|it| it.get(&name).copied()));
            let property = self.properties.get(&*name);
            if let Some(is_found) = property.and_then(|it| found.get_mut(it.required?)) {
                *is_found = true;
            }
            if let Some(names) = self.names.as_ref().filter(|_| before.is_empty()) {
                let checked = names.check(&quoted(&name), &[], version);
                checked.map_err(|it| Misfit::new("propertyNames", &it.need).within(&name))?;
            }
            if let Some(rules) = property
                .and_then(|it| it.rules.as_ref())
                .or(self.others.as_deref())
            {
                rules
                    .check(value, &before, version)
                    .map_err(|it| it.within(&name))?;
            }
        }
        let was_missing = |name: &str| old.first().is_some_and(|it| !it.contains_key(name));
        match self
            .required
            .iter()
            .zip(found)
            .find(|(name, is_found)| !is_found && !was_missing(name))
        {
            Some((name, _)) => Err(Misfit::new("required", "be present").within(name)),
            None => Ok(()),
        }
    }

    fn check_elements(&self, json: &str, old: &[&str]) -> Result<(), Misfit> {
        // An insertion into a set does not write its other elements.
        let sets = old.iter().filter(|_| self.first_items.is_empty());
        let old = BTreeSet::from_iter(sets.flat_map(|it| elements(it)));
        for (at, element) in elements(json)
            .into_iter()
            .enumerate()
            .filter(|it| !old.contains(it.1))
        {
            if let Some(rules) = self.first_items.get(at).or(self.items.as_deref()) {
                rules
                    .check(element, &[], Version::Shown)
                    .map_err(|it| it.within(&at.to_string()))?;
            }
        }
        Ok(())
    }

    /// Returns the types that a valid value may have.
    pub(crate) fn types(&self) -> u8 {
        let own = self.tests.iter().map(|(test, _)| match test {
            Test::Types(types) if types & INTEGER != 0 => types | NUMBER,
            Test::Types(types) => *types,
            Test::Among(values) => values.iter().fold(0, |all, it| all | type_of(it)),
            Test::AnyOf(any) | Test::OneOf(any) => any.iter().fold(0, |all, it| all | it.types()),
            Test::Bound { .. } | Test::Pattern(_) | Test::Unique => u8::MAX,
        });
        own.chain(self.all.iter().map(Self::types))
            .fold(u8::MAX, |all, it| all & it)
    }
}

impl Test {
    /// The error is that of the only alternative for the value's type.
    fn passes(&self, json: &str, old: &[&str], version: Version) -> Result<bool, Misfit> {
        let kind = type_of(json);
        Ok(match self {
            Self::Types(types) if kind == NUMBER => measure(json)
                .is_some_and(|it| types & NUMBER != 0 || types & INTEGER != 0 && it.fract() == 0.0),
            Self::Types(types) => types & kind != 0,
            Self::Among(values) => values.contains(json) || values.contains(&canonical_json(json)),
            Self::Bound { of, limit, holds } => {
                *of != kind || measure(json).is_some_and(|it| holds(&it, limit))
            }
            Self::Pattern(pattern) => {
                kind != STRING || text(json).is_some_and(|it| pattern.matches(&it))
            }
            Self::Unique => {
                let mut seen = BTreeSet::new();
                elements(json)
                    .into_iter()
                    .all(|it| seen.insert(canonical_json(it)))
            }
            Self::AnyOf(any) | Self::OneOf(any) => {
                let candidates = Vec::from_iter(any.iter().filter(|it| it.types() & kind != 0));
                if let [only] = candidates[..] {
                    return only.check_parts(json, old, version).map(|()| true);
                }
                let mut fitting = candidates
                    .iter()
                    .filter(|it| it.check(json, &[], version).is_ok());
                fitting.next().is_some()
                    && (matches!(self, Self::AnyOf(_)) || fitting.next().is_none())
            }
        })
    }
}

fn measure(json: &str) -> Option<f64> {
    match type_of(json) {
        STRING => Some(text(json)?.chars().count() as f64),
        ARRAY => Some(elements(json).len() as f64),
        _ => json.parse().ok().filter(|it: &f64| it.is_finite()),
    }
}

pub(crate) fn no_record() -> Misfit {
    Misfit::new("type", "be a JSON object")
}
