//! The compiled rules of a schema: a graph with a node for each subschema.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;

use serde::{Deserialize, Serialize};

use crate::judge::Guard;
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
pub(crate) const INTEGER: u8 = 16;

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

/// The place of a subschema in its [`RuleGraph`].
pub(crate) type RulesId = usize;
pub(crate) const ROOT: RulesId = 0;

/// All subschemas of a schema. A `$ref` is an edge, so a recursive schema has cycles.
#[derive(Clone, Debug)]
pub(crate) struct RuleGraph(pub(crate) Vec<Rules>);

/// One schema or subschema.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rules {
    pub(crate) tests: Vec<(Test, Misfit)>,
    pub(crate) guards: Vec<(Guard, String)>,
    /// The subschemas of `allOf` and `$ref`.
    pub(crate) all: Vec<RulesId>,
    /// The types that a valid value may have.
    pub(crate) types: u8,

    pub(crate) properties: BTreeMap<String, Property>,
    pub(crate) required: Vec<String>,
    pub(crate) patterns: Vec<(Pattern, RulesId)>,
    pub(crate) others: Option<RulesId>,
    pub(crate) names: Option<RulesId>,
    pub(crate) unevaluated_fields: Option<RulesId>,

    pub(crate) first_items: Vec<RulesId>,
    pub(crate) items: Option<RulesId>,
    pub(crate) unevaluated_items: Option<RulesId>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Property {
    pub(crate) rules: Option<RulesId>,
    /// The place of the name in `required`.
    pub(crate) required: Option<usize>,
}

#[derive(Clone, Debug)]
pub(crate) enum Test {
    Types(u8),
    /// Values in their canonical spelling.
    Among(BTreeSet<String>),
    /// Compares a number, or the length of a text, array or object, with a limit.
    Bound {
        of: u8,
        limit: f64,
        holds: fn(&f64, &f64) -> bool,
    },
    Pattern(Pattern),
    /// A format or pattern that is not checked. Each text passes, but proves no `not` or `oneOf`.
    Unchecked,
    Unique,
    Contains {
        rules: RulesId,
        least: usize,
        most: usize,
    },
    /// An object with the field `name` needs the `others`, too.
    DependentFields {
        name: String,
        others: Vec<String>,
    },
    /// An object with the field `name` has to fit the `rules`.
    DependentRules {
        name: String,
        rules: RulesId,
    },
    AnyOf(Vec<RulesId>),
    OneOf(Vec<RulesId>),
    Not(RulesId),
    If {
        condition: RulesId,
        then: Option<RulesId>,
        otherwise: Option<RulesId>,
    },
}

/// The relation between the value of a subschema and that of its parent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step<'a> {
    /// The same value, as in `allOf`.
    Same,
    /// The same value, of which only the verdict counts, as in `not`.
    Condition,
    Field(&'a str),
    /// Any field of a map.
    Entry,
    /// An element of an array or the name of a field, which no merge looks into.
    Whole,
}

impl Default for RuleGraph {
    fn default() -> Self {
        Self(vec![Rules::default()])
    }
}

impl Index<RulesId> for RuleGraph {
    type Output = Rules;

    fn index(&self, id: RulesId) -> &Rules {
        self.0.get(id).expect("each id names a compiled subschema")
    }
}

impl RuleGraph {
    /// Returns these subschemas, and those that their references and alternatives lead to.
    pub(crate) fn with_parts(&self, mut open: Vec<RulesId>) -> BTreeSet<RulesId> {
        let mut found = BTreeSet::new();
        while let Some(id) = open.pop() {
            if found.insert(id) {
                let parts = self[id].edges().into_iter();
                open.extend(parts.filter(|it| matches!(it.0, Step::Same)).map(|it| it.1));
            }
        }
        found
    }
}

impl Rules {
    /// Returns all direct subschemas.
    pub(crate) fn edges(&self) -> Vec<(Step<'_>, RulesId)> {
        let mut edges = Vec::from_iter(self.all.iter().map(|id| (Step::Same, *id)));
        for (test, _) in &self.tests {
            let (step, inner) = test.subschemas();
            edges.extend(inner.into_iter().map(|id| (step, id)));
        }

        let named = self.properties.iter();
        edges.extend(named.filter_map(|(name, it)| Some((Step::Field(name), it.rules?))));

        let entries = self.patterns.iter().map(|it| it.1);
        let entries = entries.chain(self.others).chain(self.unevaluated_fields);
        edges.extend(entries.map(|id| (Step::Entry, id)));

        let whole = self.first_items.iter().copied().chain(self.items);
        let whole = whole.chain(self.unevaluated_items).chain(self.names);
        edges.extend(whole.map(|id| (Step::Whole, id)));
        edges
    }
}

impl Test {
    fn subschemas(&self) -> (Step<'static>, Vec<RulesId>) {
        match self {
            Self::AnyOf(any) | Self::OneOf(any) => (Step::Same, any.clone()),
            Self::Not(rules) | Self::DependentRules { rules, .. } => {
                (Step::Condition, vec![*rules])
            }
            Self::If {
                condition,
                then,
                otherwise,
            } => {
                let all = [Some(*condition), *then, *otherwise];
                (Step::Condition, all.into_iter().flatten().collect())
            }
            Self::Contains { rules, .. } => (Step::Whole, vec![*rules]),
            Self::Types(_)
            | Self::Among(_)
            | Self::Bound { .. }
            | Self::Pattern(_)
            | Self::Unchecked
            | Self::Unique
            | Self::DependentFields { .. } => (Step::Whole, Vec::new()),
        }
    }
}

pub(crate) fn no_record() -> Misfit {
    Misfit::new("type", "be a JSON object")
}
