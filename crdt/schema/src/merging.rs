//! Finds the rules that a merge could break, and the paths of protected fields.
//!
//! Objects merge field by field, and arrays can merge as sets. All other values, and all values
//! inside an array, are written whole, so that any rule holds for them.

use std::collections::{BTreeMap, BTreeSet};

use crate::check::Budget;
use crate::compile::{Compiler, InvalidSchema, TOO_LARGE};
use crate::judge::FieldGuard;
use crate::rules::{ARRAY, INTEGER, NUMBER, OBJECT, ROOT, RuleGraph, RulesId, Step, Test, type_of};

/// The longest chain of subschemas for one value.
const CHAIN_MAX: usize = 32;
/// The number of subschemas for one value. Each use of a `$ref` counts.
const PARTS_MAX: usize = 10_000;
/// The number of names in the path of a protected field.
const PATH_MAX: usize = 32;

/// The number of subschemas for one value, and their longest chain.
#[derive(Clone, Copy)]
struct Extent {
    parts: usize,
    chain: usize,
}

impl Compiler<'_> {
    /// Sets the types of all subschemas, and refuses references that never reach an inner value.
    pub(crate) fn find_types(&mut self) -> Result<(), InvalidSchema> {
        let mut known = BTreeMap::new();
        for id in 0..self.schema.rules.0.len() {
            self.extent(id, 0, &mut known)?;
        }
        Ok(())
    }

    fn extent(
        &mut self,
        id: RulesId,
        depth: usize,
        known: &mut BTreeMap<RulesId, Extent>,
    ) -> Result<Extent, InvalidSchema> {
        let found = known.get(&id).copied();
        if depth + found.map_or(0, |it| it.chain) > CHAIN_MAX {
            let reason = "it refers to itself without a field or an element in between, \
                or has more than 32 levels";
            return Err(self.error_at(id, "$ref", reason));
        }
        if let Some(found) = found {
            return Ok(found);
        }

        let edges = self.schema.rules[id].edges().into_iter();
        let parts = edges.filter(|it| matches!(it.0, Step::Same | Step::Condition));
        let mut extent = Extent { parts: 1, chain: 0 };
        for part in Vec::from_iter(parts.map(|it| it.1)) {
            let inner = self.extent(part, depth + 1, known)?;
            extent.parts += inner.parts;
            extent.chain = extent.chain.max(inner.chain + 1);
        }
        if extent.parts > PARTS_MAX {
            return Err(self.error_at(id, "$ref", TOO_LARGE));
        }

        let types = self.schema.rules.types_of(id);
        if let Some(rules) = self.schema.rules.0.get_mut(id) {
            rules.types = types;
        }
        known.insert(id, extent);
        Ok(extent)
    }

    /// Visits the subschemas of all values that can merge.
    pub(crate) fn refuse_breakable_rules(&mut self) -> Result<(), InvalidSchema> {
        let graph = &self.schema.rules;
        let mut has_whole_arrays = false;
        let mut is_extended = false;

        let mut seen = BTreeSet::new();
        let mut open = vec![(ROOT, true)];
        while let Some((id, may_be_object)) = open.pop() {
            let may_be_object = may_be_object && graph[id].types & OBJECT != 0;
            if !seen.insert((id, may_be_object)) {
                continue;
            }

            has_whole_arrays |= graph.rule_for_whole(id, ARRAY).is_some();
            match graph.rule_for_whole(id, OBJECT) {
                Some(rule) if may_be_object => return Err(self.error_at(id, rule, &way_out(rule))),
                // Release 0.3.0 does not see that a `type` beside the rule excludes objects.
                Some(_) => is_extended = true,
                None => {}
            }

            for (step, inner) in graph[id].edges() {
                match step {
                    Step::Same => open.push((inner, may_be_object)),
                    Step::Field(_) | Step::Entry => open.push((inner, true)),
                    Step::Condition | Step::Whole => {}
                }
            }
        }

        self.schema.has_whole_arrays = has_whole_arrays;
        self.schema.is_extended |= is_extended;
        Ok(())
    }

    /// Lists the protected fields. A shared subschema protects the field of each of its uses.
    pub(crate) fn find_guards(&mut self) -> Result<(), InvalidSchema> {
        let graph = std::mem::take(&mut self.schema.rules);
        let nearest = graph.nearest_guards();

        // The path is `None` for a value that is no named field.
        let mut open = vec![(ROOT, Some(Vec::<&str>::new()))];
        while let Some((id, path)) = open.pop() {
            let Some(&(guarded, keyword)) = nearest.get(&id) else {
                continue;
            };
            let is_named = |path: &Vec<&str>| {
                path.len() <= PATH_MAX && (!path.is_empty() || graph[id].guards.is_empty())
            };
            let Some(path) = path.filter(is_named) else {
                let reason = "this rule needs a named field, outside of arrays, maps and \
                    recursive types: protect the field that contains them";
                return Err(self.error_at(guarded, keyword, reason));
            };

            let path_bytes: usize = path.iter().map(|it| it.len()).sum();
            self.spend(256 + path_bytes, self.json_of(id))?;
            for (guard, _) in &graph[id].guards {
                self.spend(guard.bytes(), self.json_of(id))?;
                self.schema.guards.push(FieldGuard {
                    path: path.iter().copied().map(String::from).collect(),
                    guard: guard.clone(),
                });
            }

            let edges = graph[id].edges().into_iter().rev();
            for (step, inner) in edges.filter(|it| nearest.contains_key(&it.1)) {
                let path = match step {
                    Step::Same => Some(path.clone()),
                    Step::Field(name) => Some([&*path, &[name]].concat()),
                    Step::Condition | Step::Entry | Step::Whole => None,
                };
                open.push((inner, path));
            }
        }

        self.schema.rules = graph;
        Ok(())
    }
}

impl RuleGraph {
    /// Returns the keyword that forbids the array at a path to merge as a set.
    pub(crate) fn rule_against_set(&self, path: &[String]) -> Option<&str> {
        let mut budget = Budget::default();
        let mut ids = self.with_parts(vec![ROOT]);
        for name in path {
            let all = || ids.iter().map(|id| &self[*id]);
            let mut inner = Vec::from_iter(all().flat_map(|it| it.for_field(name, &mut budget)));
            if inner.is_empty() {
                inner.extend(all().filter_map(|it| it.unevaluated_fields));
            }
            ids = self.with_parts(inner);
        }
        ids.iter().find_map(|id| self.rule_for_whole(*id, ARRAY))
    }

    /// Returns a keyword that holds only if no merge looks into an object, or into an array.
    fn rule_for_whole(&self, id: RulesId, kind: u8) -> Option<&str> {
        let allows = |id: &RulesId| self[*id].types & kind != 0;
        let found = self[id].tests.iter().find(|(test, _)| match test {
            Test::Among(values) => values.iter().any(|it| type_of(it) == kind),
            Test::Bound { of, .. } => *of == kind,
            Test::Contains { .. } => kind == ARRAY,
            Test::DependentFields { .. } | Test::DependentRules { .. } => kind == OBJECT,
            Test::AnyOf(any) | Test::OneOf(any) => any.iter().filter(|it| allows(it)).count() > 1,
            Test::Not(rules) => allows(rules),
            Test::If { .. } => true,
            Test::Types(_) | Test::Pattern(_) | Test::Unchecked | Test::Unique => false,
        });

        let is_tuple = kind == ARRAY && !self[id].first_items.is_empty();
        let rule = found.map(|it| it.1.rule.as_str());
        rule.or(is_tuple.then_some("prefixItems"))
    }

    /// The types of the subschemas for the same value have to be known.
    fn types_of(&self, id: RulesId) -> u8 {
        let mut types = u8::MAX;
        for (test, _) in &self[id].tests {
            if let Test::Types(named) = test {
                types &= named | if named & INTEGER != 0 { NUMBER } else { 0 };
            } else if let Test::Among(values) = test {
                types &= values.iter().fold(0, |all, it| all | type_of(it));
            } else if let Test::AnyOf(any) | Test::OneOf(any) = test {
                types &= any.iter().fold(0, |all, it| all | self[*it].types);
            }
        }
        self[id]
            .all
            .iter()
            .fold(types, |all, it| all & self[*it].types)
    }

    /// Maps each subschema that leads to a guard to the subschema and the keyword of such a guard.
    fn nearest_guards(&self) -> BTreeMap<RulesId, (RulesId, &str)> {
        let mut parents = BTreeMap::<RulesId, Vec<RulesId>>::new();
        let mut nearest = BTreeMap::new();
        for (id, rules) in self.0.iter().enumerate() {
            for (_, inner) in rules.edges() {
                parents.entry(inner).or_default().push(id);
            }
            nearest.extend(rules.guards.first().map(|it| (id, (id, it.1.as_str()))));
        }

        let mut open = Vec::from_iter(nearest.clone());
        while let Some((id, guard)) = open.pop() {
            for parent in parents.remove(&id).unwrap_or_default() {
                open.push((parent, *nearest.entry(parent).or_insert(guard)));
            }
        }
        nearest
    }
}

fn way_out(rule: &str) -> String {
    let instead = match rule {
        "anyOf" | "oneOf" => {
            "Use one object with the fields of all alternatives as optional fields"
        }
        "minProperties" | "maxProperties" => "Use `required` or `propertyNames`",
        _ => "Use rules for single fields",
    };
    format!(
        "concurrent writes merge field by field, so two valid writes could break this rule \
         together. {instead}, or put the object into an array, where it is written whole"
    )
}
