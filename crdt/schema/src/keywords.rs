//! Turns the keywords of one subschema into its rules.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::internals::canonical_json;
use serde_json::{Map, Value};

use crate::compile::{Compiler, InvalidSchema, WARNINGS_MAX};
use crate::formats::check_of;
use crate::judge::Guard;
use crate::pattern::{Pattern, UnusablePattern};
use crate::rules::{ARRAY, Misfit, NUMBER, OBJECT, Rules, RulesId, STRING, TYPES, Test};

/// A keyword with its value, and the subschema that has it.
#[derive(Clone, Copy)]
pub(crate) struct Keyword<'a> {
    pub(crate) name: &'a str,
    pub(crate) value: &'a Value,
    pub(crate) schema: &'a Value,
}

/// A test with its demand in words.
type Demand = (Test, String);

const ANNOTATIONS: &str = "$schema $id id $comment $defs definitions title description default \
    examples deprecated contentEncoding contentMediaType $anchor contentSchema discriminator";
/// The keywords that are read together with another keyword.
const COMPANIONS: &str = "additionalItems then else minContains maxContains uniqueItems";
/// The known keywords that release 0.3.0 refuses.
const EXTENDED: &str = "$anchor contentSchema discriminator additionalItems not if then else \
    contains minContains maxContains minProperties maxProperties dependentRequired \
    dependentSchemas unevaluatedProperties unevaluatedItems";
const GUARDS: [&str; 3] = ["x-immutable", "x-creator", "x-role"];

impl Keyword<'_> {
    fn is_in(&self, names: &str) -> bool {
        names.split(' ').any(|it| it == self.name)
    }

    fn is_beside(&self, other: &str) -> bool {
        self.schema.get(other).is_some()
    }
}

impl<'a> Compiler<'a> {
    pub(crate) fn keyword(
        &mut self,
        rules: &mut Rules,
        keyword: Keyword<'a>,
    ) -> Result<(), InvalidSchema> {
        self.schema.is_extended |= keyword.is_in(EXTENDED);

        let demands = match keyword.name {
            "type" => vec![self.types(keyword.value)?],
            "const" => vec![among(std::slice::from_ref(keyword.value))],
            "enum" => vec![among(&self.source.read::<Vec<Value>>(keyword.value)?)],
            "pattern" => vec![self.pattern(keyword.value)?],
            "format" if let Some(check) = keyword.value.as_str().and_then(check_of) => {
                let need = format!("have the format {}", keyword.value);
                vec![(Test::Pattern(Pattern::Shared(check)), need)]
            }
            "format" if keyword.is_beside("pattern") || keyword.is_beside("allOf") => Vec::new(),
            "format" => vec![self.format(keyword.value)?],
            "uniqueItems" if self.source.read(keyword.value)? => {
                vec![(Test::Unique, "have no element twice".into())]
            }
            "contains" => vec![self.contains(keyword)?],
            "anyOf" | "oneOf" | "not" | "if" => vec![self.logic(keyword)?],
            "dependentRequired" | "dependentSchemas" => self.dependencies(keyword)?,
            _ => match self.bound(keyword)? {
                Some(bound) => vec![bound],
                None => return self.structure(rules, keyword),
            },
        };

        for (test, need) in demands {
            rules.tests.push((test, Misfit::new(keyword.name, &need)));
        }
        Ok(())
    }

    fn types(&self, value: &'a Value) -> Result<Demand, InvalidSchema> {
        let names = self.source.one_or_more(value)?;
        let mut types = 0;
        for name in &names {
            let Some(at) = TYPES.iter().position(|it| it == name) else {
                let reason = format!("the types are {}", TYPES.join(", "));
                return Err(self.source.error(value, reason));
            };
            types |= 1 << at;
        }

        let need = format!("have the type {}", names.join(" or "));
        Ok((Test::Types(types), need))
    }

    fn pattern(&mut self, value: &'a Value) -> Result<Demand, InvalidSchema> {
        let source: &str = self.source.read(value)?;
        let is_narrowed = self.is_of_python && source.contains(r"\w");
        if is_narrowed && self.schema.narrowed.len() < WARNINGS_MAX {
            self.schema.narrowed.insert(self.source.place(value));
        }

        let matcher = self.matcher(source, value)?;
        let test = self.text_test(matcher, value);
        Ok((test, format!("match {value}")))
    }

    fn format(&mut self, value: &Value) -> Result<Demand, InvalidSchema> {
        let matcher = value.as_str().and_then(Pattern::of_format);
        self.spend(matcher.as_ref().map_or(0, Pattern::bytes), value)?;

        let test = self.text_test(matcher, value);
        Ok((test, format!("have the format {value}")))
    }

    fn text_test(&mut self, matcher: Option<Pattern>, place: &Value) -> Test {
        matcher.map(Test::Pattern).unwrap_or_else(|| {
            self.note_unchecked(place);
            Test::Unchecked
        })
    }

    /// Returns `None` for a pattern that cannot be matched in linear time.
    fn matcher(&mut self, source: &str, place: &Value) -> Result<Option<Pattern>, InvalidSchema> {
        let pattern = match Pattern::parse(source) {
            Ok(pattern) => Some(pattern),
            Err(UnusablePattern::Unsupported) => None,
            Err(UnusablePattern::Malformed(reason)) => {
                let reason = format!("it is no valid pattern: {reason}");
                return Err(self.source.error(place, reason));
            }
        };

        // The failed attempt at a plain pattern has taken time, which this charge bounds.
        let is_plain = matches!(pattern, Some(Pattern::Plain(_)));
        let attempt = if is_plain { 0 } else { 32 << 10 };
        self.spend(attempt + pattern.as_ref().map_or(0, Pattern::bytes), place)?;
        self.schema.is_extended |= !is_plain;
        Ok(pattern)
    }

    fn contains(&mut self, keyword: Keyword<'a>) -> Result<Demand, InvalidSchema> {
        let limit = |name: &str| {
            let value = keyword.schema.get(name);
            value.map(|it| self.source.read::<usize>(it)).transpose()
        };
        let least = limit("minContains")?.unwrap_or(1);
        let most = limit("maxContains")?;

        let count = match most {
            Some(most) => format!("{least} to {most}"),
            None => format!("at least {least}"),
        };
        let test = Test::Contains {
            rules: self.subschema(keyword.value, keyword.name),
            least,
            most: most.unwrap_or(usize::MAX),
        };
        Ok((test, format!("contain {count} of {}", keyword.value)))
    }

    fn logic(&mut self, keyword: Keyword<'a>) -> Result<Demand, InvalidSchema> {
        let Keyword { name, value, .. } = keyword;
        let fit_one = || format!("fit one of {value}");
        Ok(match name {
            "anyOf" => (Test::AnyOf(self.some(keyword)?), fit_one()),
            "oneOf" => (Test::OneOf(self.some(keyword)?), fit_one()),
            // The libraries write the type `never` in this way.
            "not" if value == true || value.as_object().is_some_and(Map::is_empty) => {
                (Test::Types(0), "be absent".into())
            }
            "not" => {
                let test = Test::Not(self.subschema(value, name));
                (test, format!("not fit {value}"))
            }
            _ => {
                let test = Test::If {
                    condition: self.subschema(value, name),
                    then: self.companion(keyword, "then"),
                    otherwise: self.companion(keyword, "else"),
                };
                // The branch that fails names its own rule.
                (test, String::new())
            }
        })
    }

    fn dependencies(&mut self, keyword: Keyword<'a>) -> Result<Vec<Demand>, InvalidSchema> {
        let mut demands = Vec::new();
        for (name, inner) in self.members(keyword.value)? {
            let need = format!("have {inner} beside the field {name:?}");
            let name = name.clone();
            let test = if keyword.name == "dependentRequired" {
                let others = self.source.read(inner)?;
                Test::DependentFields { name, others }
            } else {
                let rules = self.subschema(inner, keyword.name);
                Test::DependentRules { name, rules }
            };
            demands.push((test, need));
        }
        Ok(demands)
    }

    fn bound(&self, keyword: Keyword<'a>) -> Result<Option<Demand>, InvalidSchema> {
        let Keyword { name, value, .. } = keyword;
        let (of, holds, need): (_, fn(&f64, &f64) -> bool, _) = match name {
            "minimum" => (NUMBER, f64::ge, "be at least N"),
            "maximum" => (NUMBER, f64::le, "be at most N"),
            "exclusiveMinimum" => (NUMBER, f64::gt, "be above N"),
            "exclusiveMaximum" => (NUMBER, f64::lt, "be below N"),
            "multipleOf" => (NUMBER, is_multiple, "be a multiple of N"),
            "minLength" => (STRING, f64::ge, "have a length of at least N"),
            "maxLength" => (STRING, f64::le, "have a length of at most N"),
            "minItems" => (ARRAY, f64::ge, "have a length of at least N"),
            "maxItems" => (ARRAY, f64::le, "have a length of at most N"),
            "minProperties" => (OBJECT, f64::ge, "have at least N fields"),
            "maxProperties" => (OBJECT, f64::le, "have at most N fields"),
            _ => return Ok(None),
        };

        let Some(limit) = value.as_f64() else {
            return Err(self.source.error(value, "it needs a number"));
        };
        let is_count = limit >= 0.0 && limit.fract() == 0.0;
        if of != NUMBER && !is_count || name == "multipleOf" && limit <= 0.0 {
            let reason = format!("{value} is no possible limit");
            return Err(self.source.error(value, reason));
        }

        let need = need.replace('N', &value.to_string());
        Ok(Some((Test::Bound { of, limit, holds }, need)))
    }

    /// Reads a keyword that leads to the rules of other values, or that is no test.
    fn structure(&mut self, rules: &mut Rules, keyword: Keyword<'a>) -> Result<(), InvalidSchema> {
        let Keyword { name, value, .. } = keyword;
        match name {
            "properties" => {
                for (field, inner) in self.members(value)? {
                    let property = rules.properties.entry(field.clone()).or_default();
                    property.rules = Some(self.subschema(inner, name));
                }
            }
            "required" => {
                rules.required = Vec::from_iter(self.source.read::<BTreeSet<String>>(value)?);
                for (at, field) in rules.required.iter().enumerate() {
                    rules.properties.entry(field.clone()).or_default().required = Some(at);
                }
            }
            "patternProperties" => self.pattern_properties(rules, keyword)?,
            "additionalProperties" if entries_of_map(keyword.schema).is_some() => {}
            "additionalProperties" => rules.others = Some(self.subschema(value, name)),
            "propertyNames" => rules.names = Some(self.subschema(value, name)),
            "unevaluatedProperties" => rules.unevaluated_fields = Some(self.subschema(value, name)),

            // TypeBox, Valibot and Zod 3 write tuples as draft 7 does.
            "items" if value.is_array() => {
                self.schema.is_extended = true;
                rules.first_items = self.list(keyword);
                rules.items = self.companion(keyword, "additionalItems");
            }
            "items" => rules.items = Some(self.subschema(value, name)),
            "prefixItems" if value.as_array().is_some_and(Vec::is_empty) => {
                self.schema.is_extended = true;
            }
            "prefixItems" => rules.first_items = self.some(keyword)?,
            "unevaluatedItems" => rules.unevaluated_items = Some(self.subschema(value, name)),

            "allOf" => rules.all.extend(self.some(keyword)?),
            "$ref" => {
                let Some(target) = self.source.target(value) else {
                    let reason = "it must name a part of this file, such as #/$defs/address";
                    return Err(self.source.error(value, reason));
                };
                self.schema.is_extended |= !value.as_str().is_some_and(|it| it.starts_with('#'));
                rules.all.push(self.subschema(target, name));
            }

            _ if GUARDS.contains(&name) => self.guard(rules, keyword)?,
            "readOnly" | "writeOnly" => self.note_unchecked(value),
            _ if keyword.is_in(ANNOTATIONS) || keyword.is_in(COMPANIONS) => {}
            _ => self.unknown(keyword)?,
        }
        Ok(())
    }

    fn pattern_properties(
        &mut self,
        rules: &mut Rules,
        keyword: Keyword<'a>,
    ) -> Result<(), InvalidSchema> {
        if let Some(entries) = entries_of_map(keyword.schema) {
            rules.others = Some(self.subschema(entries, keyword.name));
            return Ok(());
        }

        self.schema.is_extended = true;
        for (source, inner) in self.members(keyword.value)? {
            let Some(pattern) = self.matcher(source, inner)? else {
                let reason = "a pattern for names must match in linear time: avoid backreferences";
                return Err(self.source.error(inner, reason));
            };
            let entries = self.subschema(inner, keyword.name);
            rules.patterns.push((pattern, entries));
        }
        Ok(())
    }

    fn guard(&self, rules: &mut Rules, keyword: Keyword<'a>) -> Result<(), InvalidSchema> {
        let default = keyword.schema.get("default");
        let guard = match keyword.name {
            "x-role" => Guard::Roles {
                names: self.source.one_or_more(keyword.value)?,
                default: default.map(|it| canonical_json(&it.to_string())),
            },
            _ if !self.source.read::<bool>(keyword.value)? => return Ok(()),
            "x-creator" => Guard::Creator,
            _ => Guard::Immutable,
        };
        rules.guards.push((guard, keyword.name.into()));
        Ok(())
    }

    /// Accepts the metadata of an application, such as Zod's `.meta({ label })`, with a warning.
    fn unknown(&mut self, keyword: Keyword<'a>) -> Result<(), InvalidSchema> {
        // A misspelled guard would leave its field unprotected.
        if let Some(guard) = GUARDS.iter().find(|it| is_near(it, keyword.name)) {
            let reason = format!("the keyword is unknown: write `{guard}`, or choose another name");
            return Err(self.source.error(keyword.value, reason));
        }

        // Without its effect, the schema would refuse a valid `null`.
        if keyword.name == "nullable" && keyword.value == true {
            let reason = "this is OpenAPI 3.0: export JSON Schema, or add \"null\" to `type`";
            return Err(self.source.error(keyword.value, reason));
        }

        self.schema.is_extended = true;
        self.note_unchecked(keyword.value);
        Ok(())
    }

    fn members(&self, value: &'a Value) -> Result<&'a Map<String, Value>, InvalidSchema> {
        let members = value.as_object();
        members.ok_or_else(|| self.source.error(value, "it needs an object"))
    }

    fn companion(&mut self, keyword: Keyword<'a>, name: &'a str) -> Option<RulesId> {
        Some(self.subschema(keyword.schema.get(name)?, name))
    }

    fn list(&mut self, keyword: Keyword<'a>) -> Vec<RulesId> {
        let all = keyword.value.as_array().into_iter().flatten();
        all.map(|it| self.subschema(it, keyword.name)).collect()
    }

    /// Reads a list of at least one subschema.
    fn some(&mut self, keyword: Keyword<'a>) -> Result<Vec<RulesId>, InvalidSchema> {
        let all = self.list(keyword);
        if all.is_empty() {
            return Err(self
                .source
                .error(keyword.value, "it needs a list of schemas"));
        }
        Ok(all)
    }
}

fn among(values: &[Value]) -> Demand {
    let values = Vec::from_iter(values.iter().map(Value::to_string));
    let test = Test::Among(values.iter().map(|it| canonical_json(it)).collect());
    (test, format!("be {}", values.join(" or ")))
}

/// Returns the subschema for all fields of a map. TypeBox writes it with a pattern for any name.
fn entries_of_map(schema: &Value) -> Option<&Value> {
    let patterns = schema.get("patternProperties")?.as_object()?;
    if patterns.len() > 1 || schema.get("properties").is_some() {
        return None;
    }
    patterns.get("^.*$").or(patterns.get("^(.*)$"))
}

/// Whether two names differ only in case, in the order of their letters, or in one letter.
fn is_near(one: &str, other: &str) -> bool {
    let mut surplus = BTreeMap::<char, isize>::new();
    for (name, sign) in [(one, 1), (other, -1)] {
        for letter in name.chars() {
            *surplus.entry(letter.to_ascii_lowercase()).or_default() += sign;
        }
    }

    let differences: isize = surplus.values().map(|it| it.abs()).sum();
    other.starts_with(['x', 'X']) && differences <= 2
}

/// Allows for rounding, so that 19.99 is a multiple of 0.01.
fn is_multiple(number: &f64, step: &f64) -> bool {
    let times = number / step;
    (times - times.round()).abs() <= 2.0 * f64::EPSILON * times.abs()
}
