//! Reads a schema into a graph of rules.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::judge::FieldGuard;
use crate::keywords::Keyword;
use crate::rules::{Misfit, OBJECT, ROOT, RuleGraph, Rules, RulesId, Test};
use crate::source::Source;

/// The rules for the records of a collection.
#[derive(Clone, Debug, Default)]
pub struct Schema {
    pub(crate) rules: RuleGraph,
    pub(crate) guards: Vec<FieldGuard>,
    /// Whether any array must not merge as a set.
    pub(crate) has_whole_arrays: bool,
    pub(crate) is_extended: bool,
    unchecked: BTreeSet<String>,
    /// The places of Pydantic's patterns that allow more letters in Python than in JSON Schema.
    pub(crate) narrowed: BTreeSet<String>,
}

/// The reason for which a text is no usable schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the schema is not usable at {place:?}: {reason}")]
#[non_exhaustive]
pub struct InvalidSchema {
    /// The place in the schema, such as `#/properties/price/minimum`.
    pub place: String,
    /// The problem in words.
    pub reason: String,
}

/// The memory for patterns and protected fields. That of other rules follows from the file's size.
const COST_MAX: usize = 8 << 20;
/// A place can be long, so further warnings of a kind are dropped.
pub(crate) const WARNINGS_MAX: usize = 1_000;
pub(crate) const TOO_LARGE: &str = "it is too large with its references and patterns";

impl Schema {
    /// Maximum length of a schema without its spaces.
    pub const BYTES_MAX: usize = 64 << 10;

    /// Reads a JSON Schema.
    ///
    /// # Errors
    /// The schema is malformed or too large, or has a rule that a merge could break.
    pub fn parse(json: &str) -> Result<Self, InvalidSchema> {
        let error = |reason: &str| InvalidSchema {
            place: "#".into(),
            reason: reason.into(),
        };
        let too_long = || error("it exceeds 64 KiB: share repeated parts with `$ref`");

        let json = json.trim_start_matches('\u{feff}');
        if json.len() > 16 * Self::BYTES_MAX {
            return Err(too_long());
        }
        let root: Value =
            serde_json::from_str(json).map_err(|it| error(&format!("it is no JSON: {it}")))?;
        if root.to_string().len() > Self::BYTES_MAX {
            return Err(too_long());
        }

        let schema = Compiler::new(&root).run()?;
        if schema.rules[ROOT].types & OBJECT == 0 {
            return Err(error(
                "a record is an object, which this schema does not allow",
            ));
        }
        Ok(schema)
    }

    /// Returns the places of keywords that look like rules, but only annotate: `readOnly`,
    /// `writeOnly`, an unknown keyword or `format`, a `pattern` with a backreference, and a
    /// required `id`.
    pub fn unchecked(&self) -> impl Iterator<Item = &str> {
        self.unchecked.iter().map(String::as_str)
    }

    /// Returns a sentence for each rule that may not act as its author expects.
    pub fn warnings(&self) -> Vec<String> {
        let unchecked = self
            .unchecked()
            .map(|place| match place.ends_with("/pattern") {
                true => {
                    format!("{place} is not checked: avoid backreferences and very large counts")
                }
                false => format!(
                    "{place} is not checked: use `pattern`, `x-immutable` or `x-role` for a rule"
                ),
            });
        let narrowed = self.narrowed.iter().map(|place| {
            format!(
                "{place} has \\w, which covers only ASCII in JSON Schema, unlike in Python: \
                 write [\\p{{L}}\\p{{N}}_] for all letters"
            )
        });
        unchecked.chain(narrowed).collect()
    }

    /// Whether the schema needs release 0.4.0. Members of 0.3.0 ignore such a schema, and their
    /// JavaScript replicas would misread it.
    pub const fn is_extended(&self) -> bool {
        self.is_extended
    }
}

/// Compiles each subschema once, so that recursion and shared parts cost nothing.
pub(crate) struct Compiler<'a> {
    pub(crate) source: Source<'a>,
    pub(crate) schema: Schema,
    /// Whether the file looks like the output of Pydantic, which has titles, but no `$schema`.
    pub(crate) is_of_python: bool,
    /// The JSON of each subschema with the keyword that has led to it, in the order of the ids.
    subschemas: Vec<(&'a Value, &'a str)>,
    ids: BTreeMap<*const Value, RulesId>,
    cost: usize,
}

impl<'a> Compiler<'a> {
    fn new(root: &'a Value) -> Self {
        let has = |keyword: &str| root.get(keyword).is_some();
        let mut compiler = Self {
            source: Source::new(root),
            schema: Schema {
                rules: RuleGraph(Vec::new()),
                ..Schema::default()
            },
            is_of_python: !has("$schema") && (has("title") || has("$ref")),
            subschemas: Vec::new(),
            ids: BTreeMap::new(),
            cost: 0,
        };
        compiler.subschema(root, "");
        compiler
    }

    fn run(mut self) -> Result<Schema, InvalidSchema> {
        while let Some(&(json, keyword)) = self.subschemas.get(self.schema.rules.0.len()) {
            let rules = self.rules(json, keyword)?;
            self.schema.rules.0.push(rules);
        }

        self.find_types()?;
        self.refuse_breakable_rules()?;
        self.find_guards()?;
        self.note_extended_references();

        // The `id` of a record is the rest of its key, which collections do not store.
        for id in self.schema.rules.with_parts(vec![ROOT]) {
            if self.schema.rules[id].required.iter().any(|it| it == "id") {
                let place = self.source.place(self.json_of(id));
                self.schema.unchecked.insert(format!("{place}/required/id"));
            }
        }
        Ok(self.schema)
    }

    /// Returns the id of a subschema, which is compiled later.
    pub(crate) fn subschema(&mut self, json: &'a Value, keyword: &'a str) -> RulesId {
        *self.ids.entry(json).or_insert_with(|| {
            self.subschemas.push((json, keyword));
            self.subschemas.len() - 1
        })
    }

    fn rules(&mut self, json: &'a Value, keyword: &str) -> Result<Rules, InvalidSchema> {
        let mut rules = Rules::default();
        match json {
            Value::Bool(true) => {}
            Value::Bool(false) => {
                let misfit = Misfit::new(keyword, "be absent");
                rules.tests.push((Test::Types(0), misfit));
            }
            Value::Object(keywords) => {
                for (name, value) in keywords {
                    let keyword = Keyword {
                        name,
                        value,
                        schema: json,
                    };
                    self.keyword(&mut rules, keyword)?;
                }
            }
            Value::Null | Value::Number(_) | Value::String(_) | Value::Array(_) => {
                return Err(self.source.error(json, "a schema is an object"));
            }
        }
        Ok(rules)
    }

    pub(crate) fn json_of(&self, id: RulesId) -> &'a Value {
        self.subschemas.get(id).expect("each id has its JSON").0
    }

    /// Returns the refusal of a keyword of a subschema.
    pub(crate) fn error_at(&self, id: RulesId, keyword: &str, reason: &str) -> InvalidSchema {
        let json = self.json_of(id);
        self.source.error(json.get(keyword).unwrap_or(json), reason)
    }

    pub(crate) fn spend(&mut self, bytes: usize, place: &Value) -> Result<(), InvalidSchema> {
        self.cost += bytes;
        if self.cost > COST_MAX {
            return Err(self.source.error(place, TOO_LARGE));
        }
        Ok(())
    }

    pub(crate) fn note_unchecked(&mut self, value: &Value) {
        if self.schema.unchecked.len() < WARNINGS_MAX {
            self.schema.unchecked.insert(self.source.place(value));
        }
    }

    /// Release 0.3.0 copies the target of each `$ref`, up to 32 levels and about 8,000 keywords.
    fn note_extended_references(&mut self) {
        let mut open = vec![(ROOT, 0)];
        let mut cost = 0;
        while let Some((id, depth)) = open.pop() {
            let keywords = self.json_of(id).as_object().into_iter().flatten();
            let costs = keywords.map(|it| 1_000 + 4 * it.1.to_string().len());
            cost += costs.sum::<usize>();
            if depth > 32 || cost + self.cost > COST_MAX {
                self.schema.is_extended = true;
                return;
            }

            let inner = self.schema.rules[id].edges().into_iter();
            open.extend(inner.map(|it| (it.1, depth + 1)));
        }
    }
}
