//! Reads a schema, and refuses the keywords that a merge could break.

use std::collections::BTreeSet;

use meshwork_crdt::internals::canonical_json;
use serde::Deserialize;
use serde_json::Value;

use crate::judge::{FieldGuard, Guard};
use crate::pattern::Pattern;
use crate::rules::{ARRAY, Misfit, NUMBER, OBJECT, Rules, STRING, TYPES, Test};

/// The rules for the records of a collection.
#[derive(Clone, Debug, Default)]
pub struct Schema {
    pub(crate) rules: Rules,
    pub(crate) guards: Vec<FieldGuard>,
    /// The paths of the arrays that must not merge as sets, with their keywords. `None` is any name.
    pub(crate) whole_arrays: Vec<(Vec<Option<String>>, String)>,
    unchecked: BTreeSet<String>,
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

const DEPTH_MAX: usize = 32;
/// The memory for the rules. Each use of a `$ref` counts.
const COST_MAX: usize = 8 << 20;
const KEYWORD_COST: usize = 1_000;
const ANNOTATIONS: &str = "$schema $id id $comment $defs definitions title description default examples deprecated contentEncoding contentMediaType";
const ACROSS_FIELDS: &str = "not if then else dependentRequired dependentSchemas minProperties maxProperties unevaluatedProperties contains minContains maxContains unevaluatedItems";
const BROKEN_BY_MERGES: &str = "concurrent writes merge field by field, so two valid writes could break this rule together. Use rules for single fields";

impl Schema {
    /// Maximum length of a schema without its spaces.
    pub const BYTES_MAX: usize = 64 << 10;

    /// Reads a JSON Schema.
    ///
    /// # Errors
    /// The schema is malformed or too large, or has an unsupported keyword.
    pub fn parse(json: &str) -> Result<Self, InvalidSchema> {
        let place = Place {
            pointer: "#".into(),
            path: Some(Vec::new()),
            depth: 0,
            keyword: "",
        };
        let too_long = || place.error("it exceeds 64 KiB: share repeated parts with `$ref`");
        let json = Some(json.trim_start_matches('\u{feff}'))
            .filter(|it| it.len() <= 16 * Self::BYTES_MAX)
            .ok_or_else(too_long)?;
        let root: Value =
            serde_json::from_str(json).map_err(|it| place.error(format!("it is no JSON: {it}")))?;
        if root.to_string().len() > Self::BYTES_MAX {
            return Err(too_long());
        }
        let mut compiler = Compiler {
            root: &root,
            schema: Self::default(),
            cost: 0,
        };
        let rules = compiler.rules(&root, &place)?;
        match rules.types() & OBJECT {
            0 => Err(place.error("a record is an object, which this schema does not allow")),
            _ => Ok(Self {
                rules,
                ..compiler.schema
            }),
        }
    }

    /// Returns the places of keywords that look like rules, but only annotate: `readOnly`,
    /// `writeOnly`, an unknown `format`, and a required `id`.
    pub fn unchecked(&self) -> impl Iterator<Item = &str> {
        self.unchecked.iter().map(String::as_str)
    }
}

#[derive(Clone)]
struct Place<'a> {
    pointer: String,
    keyword: &'a str,
    /// The names from the record to the value. Inside an array there is no path, and no merge.
    path: Option<Vec<Option<String>>>,
    depth: usize,
}

impl Place<'_> {
    fn error(&self, reason: impl Into<String>) -> InvalidSchema {
        InvalidSchema {
            place: self.pointer.clone(),
            reason: reason.into(),
        }
    }

    fn below(&self, step: &str) -> Self {
        Self {
            pointer: format!("{}/{step:.100}", self.pointer),
            ..self.clone()
        }
    }

    fn field(mut self, name: Option<&str>) -> Self {
        self.path
            .iter_mut()
            .for_each(|it| it.push(name.map(Into::into)));
        self
    }

    fn whole(&self) -> Self {
        Self {
            path: None,
            ..self.clone()
        }
    }

    fn read<'v, T: Deserialize<'v>>(&self, value: &'v Value) -> Result<T, InvalidSchema> {
        T::deserialize(value).map_err(|error| self.error(error.to_string()))
    }

    fn one_or_more(&self, value: &Value) -> Result<Vec<String>, InvalidSchema> {
        value
            .as_str()
            .map_or_else(|| self.read(value), |it| Ok(vec![it.into()]))
    }
}

struct Compiler<'a> {
    root: &'a Value,
    schema: Schema,
    cost: usize,
}

impl Compiler<'_> {
    fn rules(&mut self, schema: &Value, place: &Place<'_>) -> Result<Rules, InvalidSchema> {
        let mut rules = Rules::default();
        if place.depth > DEPTH_MAX {
            return Err(place.error("it refers to itself, or has more than 32 levels"));
        }
        if let Some(allows) = schema.as_bool() {
            rules.tests.extend(
                (!allows).then(|| (Test::Types(0), Misfit::new(place.keyword, "be absent"))),
            );
            return Ok(rules);
        }
        for (keyword, value) in schema
            .as_object()
            .ok_or_else(|| place.error("a schema is an object"))?
        {
            let place = Place {
                keyword,
                depth: place.depth + 1,
                ..place.below(keyword)
            };
            match self.test(value, &place)? {
                Some((test, need)) => rules.tests.push((test, Misfit::new(keyword, &need))),
                None => self.structure(&mut rules, schema, value, &place)?,
            }
            self.cost += KEYWORD_COST + 4 * value.to_string().len();
            if self.cost > COST_MAX {
                return Err(place.error("it is too large with its references and patterns"));
            }
        }
        Ok(rules)
    }

    fn list(&mut self, value: &Value, place: &Place<'_>) -> Result<Vec<Rules>, InvalidSchema> {
        let all = value
            .as_array()
            .filter(|it| !it.is_empty())
            .ok_or_else(|| place.error("it needs a list of schemas"))?;
        all.iter()
            .enumerate()
            .map(|(at, it)| self.rules(it, &place.below(&at.to_string())))
            .collect()
    }

    /// Returns the test of a keyword that concerns the value as a whole, and its demand in words.
    fn test(
        &mut self,
        value: &Value,
        place: &Place<'_>,
    ) -> Result<Option<(Test, String)>, InvalidSchema> {
        Ok(Some(match place.keyword {
            "type" => {
                let (names, mut types) = (place.one_or_more(value)?, 0);
                for name in &names {
                    let at = TYPES.iter().position(|it| it == name);
                    types |= 1
                        << at.ok_or_else(|| {
                            place.error(format!("the types are {}", TYPES.join(", ")))
                        })?;
                }
                (
                    Test::Types(types),
                    format!("have the type {}", names.join(" or ")),
                )
            }
            "const" | "enum" => {
                let values = if place.keyword == "enum" {
                    place.read(value)?
                } else {
                    vec![value.clone()]
                };
                self.need_whole(place, |kind| {
                    values.iter().any(|it| {
                        if kind == OBJECT {
                            it.is_object()
                        } else {
                            it.is_array()
                        }
                    })
                })?;
                let values = Vec::from_iter(values.iter().map(Value::to_string));
                (
                    Test::Among(values.iter().map(|it| canonical_json(it)).collect()),
                    format!("be {}", values.join(" or ")),
                )
            }
            "pattern" => {
                let pattern = Pattern::parse(place.read(value)?).map_err(|it| place.error(it))?;
                self.cost += pattern.bytes();
                (Test::Pattern(pattern), format!("match {value}"))
            }
            "uniqueItems" if place.read(value)? => (Test::Unique, "have no element twice".into()),
            "anyOf" | "oneOf" => {
                let any = self.list(value, place)?;
                self.need_whole(place, |kind| {
                    any.iter().filter(|it| it.types() & kind != 0).count() > 1
                })?;
                let test = if place.keyword == "anyOf" {
                    Test::AnyOf(any)
                } else {
                    Test::OneOf(any)
                };
                (test, format!("fit one of {value}"))
            }
            _ => return self.bound(value, place),
        }))
    }

    fn bound(
        &mut self,
        value: &Value,
        place: &Place<'_>,
    ) -> Result<Option<(Test, String)>, InvalidSchema> {
        let (of, holds, need): (_, fn(&f64, &f64) -> bool, _) = match place.keyword {
            "minimum" => (NUMBER, f64::ge, "be at least N"),
            "maximum" => (NUMBER, f64::le, "be at most N"),
            "exclusiveMinimum" => (NUMBER, f64::gt, "be above N"),
            "exclusiveMaximum" => (NUMBER, f64::lt, "be below N"),
            "multipleOf" => (NUMBER, is_multiple, "be a multiple of N"),
            "minLength" => (STRING, f64::ge, "have a length of at least N"),
            "maxLength" => (STRING, f64::le, "have a length of at most N"),
            "minItems" => (ARRAY, f64::ge, "have a length of at least N"),
            "maxItems" => (ARRAY, f64::le, "have a length of at most N"),
            _ => return Ok(None),
        };
        let limit = value
            .as_f64()
            .ok_or_else(|| place.error("it needs a number"))?;
        if of != NUMBER && (limit < 0.0 || limit.fract() != 0.0)
            || place.keyword == "multipleOf" && limit <= 0.0
        {
            return Err(place.error(format!("{value} is no possible limit")));
        }
        self.need_whole(place, |kind| kind == of)?;
        Ok(Some((
            Test::Bound { of, limit, holds },
            need.replace('N', &value.to_string()),
        )))
    }

    /// Handles a keyword that a merge inside an object or array would break.
    fn need_whole(
        &mut self,
        place: &Place<'_>,
        concerns: impl Fn(u8) -> bool,
    ) -> Result<(), InvalidSchema> {
        match &place.path {
            Some(_) if concerns(OBJECT) => return Err(place.error(BROKEN_BY_MERGES)),
            Some(path) if concerns(ARRAY) => self
                .schema
                .whole_arrays
                .push((path.clone(), place.keyword.into())),
            Some(_) | None => {}
        }
        Ok(())
    }

    fn structure(
        &mut self,
        rules: &mut Rules,
        schema: &Value,
        value: &Value,
        place: &Place<'_>,
    ) -> Result<(), InvalidSchema> {
        let is_in = |words: &str| words.split(' ').any(|it| it == place.keyword);
        let has = |keyword: &str| schema.get(keyword).is_some();
        match place.keyword {
            "properties" => {
                for (name, inner) in value
                    .as_object()
                    .ok_or_else(|| place.error("it needs an object"))?
                {
                    rules.properties.entry(name.clone()).or_default().rules =
                        Some(self.rules(inner, &place.below(name).field(Some(name)))?);
                }
            }
            "required" => {
                rules.required = Vec::from_iter(place.read::<BTreeSet<String>>(value)?);
                // The `id` of a record is the rest of its key, which collections do not store.
                if place.path == Some(Vec::new())
                    && let Ok(at) = rules.required.binary_search(&"id".into())
                {
                    rules.required.remove(at);
                    self.schema.unchecked.insert(place.below("id").pointer);
                }
                for (at, name) in rules.required.iter().enumerate() {
                    rules.properties.entry(name.clone()).or_default().required = Some(at);
                }
            }
            // TypeBox writes maps with a pattern for all names.
            "patternProperties" => {
                let only = value
                    .as_object()
                    .filter(|it| it.len() == 1 && !has("properties"));
                let inner = only.and_then(|it| it.get("^.*$").or(it.get("^(.*)$")));
                let inner = inner
                    .ok_or_else(|| place.error("use `propertyNames` and `additionalProperties`"))?;
                rules.others = Some(self.rules(inner, &place.clone().field(None))?.into());
            }
            "additionalProperties" if has("patternProperties") => {}
            "additionalProperties" => {
                rules.others = Some(self.rules(value, &place.clone().field(None))?.into())
            }
            "propertyNames" => rules.names = Some(self.rules(value, &place.whole())?.into()),
            "items" => rules.items = Some(self.rules(value, &place.whole())?.into()),
            "prefixItems" => {
                self.need_whole(place, |kind| kind == ARRAY)?;
                rules.first_items = self.list(value, &place.whole())?;
            }
            "allOf" => rules.all.extend(self.list(value, place)?),
            "$ref" => {
                let target = value
                    .as_str()
                    .and_then(|it| self.root.pointer(it.strip_prefix('#')?));
                let target = target.ok_or_else(|| {
                    place.error("it must name a part of this file, such as #/$defs/address")
                })?;
                rules.all.push(self.rules(target, place)?);
            }
            "x-immutable" | "x-creator" | "x-role" => self.guard(schema, value, place)?,
            "format" if has("pattern") || has("allOf") => {}
            "format" if let Some(pattern) = value.as_str().and_then(Pattern::of_format) => {
                self.cost += pattern.bytes();
                rules.tests.push((
                    Test::Pattern(pattern),
                    Misfit::new("format", &format!("have the format {value}")),
                ));
            }
            "format" | "readOnly" | "writeOnly" => {
                self.schema.unchecked.extend([place.pointer.clone()])
            }
            _ if is_in(ANNOTATIONS) || place.keyword == "uniqueItems" => {}
            _ if is_in(ACROSS_FIELDS) => return Err(place.error(BROKEN_BY_MERGES)),
            _ => return Err(place.error("the keyword is unknown: see docs/schemas.md")),
        }
        Ok(())
    }

    fn guard(
        &mut self,
        schema: &Value,
        value: &Value,
        place: &Place<'_>,
    ) -> Result<(), InvalidSchema> {
        let path: Option<Vec<String>> = place.path.clone().and_then(|it| it.into_iter().collect());
        let path = path.filter(|it| !it.is_empty()).ok_or_else(|| {
            place.error("this rule needs a named field, outside of arrays and maps")
        })?;
        let guard = match place.keyword {
            "x-role" => Guard::Roles {
                names: place.one_or_more(value)?,
                default: schema
                    .get("default")
                    .map(|it| canonical_json(&it.to_string())),
            },
            _ if !place.read::<bool>(value)? => return Ok(()),
            "x-creator" => Guard::Creator,
            _ => Guard::Immutable,
        };
        self.schema.guards.push(FieldGuard { path, guard });
        Ok(())
    }
}

/// Allows for rounding, so that 19.99 is a multiple of 0.01.
fn is_multiple(number: &f64, step: &f64) -> bool {
    let times = number / step;
    (times - times.round()).abs() <= 2.0 * f64::EPSILON * times.abs()
}
