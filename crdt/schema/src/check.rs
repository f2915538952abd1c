//! Checks a value against a graph of rules, in bounded time and memory.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::internals::canonical_json;

use crate::json::{Fields, elements, fields, quoted, text};
use crate::rules::{
    ARRAY, INTEGER, Misfit, NUMBER, OBJECT, ROOT, RuleGraph, Rules, RulesId, STRING, Test,
    no_record, type_of,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Version {
    Shown,
    /// A further version of a record in conflict. It may list only the edited fields of an object.
    Rival,
}

/// The work of one check. A unit is a visit of a subschema, or a pass over 16 bytes.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    spent: usize,
}

/// A few seconds, which suffice for 60 passes over the largest record.
const WORK_MAX: usize = 1 << 26;
/// The levels of objects and arrays that a recursive schema follows, as in the limit of an update.
const LEVELS_MAX: usize = 100;
/// Protects the stack from schemas with many references in each level.
const VISITS_MAX: usize = 6 * LEVELS_MAX;
/// A verdict that has taken less work is computed again, which bounds the memory for verdicts.
const REMEMBERED_WORK_MIN: usize = 64;

impl Budget {
    pub(crate) const fn spend(&mut self, units: usize) {
        self.spent = self.spent.saturating_add(units);
    }

    pub(crate) const fn spend_on(&mut self, text: &str) {
        self.spend(text.len() / 16);
    }

    pub(crate) const fn is_spent(&self) -> bool {
        self.spent > WORK_MAX
    }
}

impl RuleGraph {
    /// Checks the parts of a record that differ from all `old` records.
    pub(crate) fn check(&self, json: &str, old: &[&str], version: Version) -> Result<(), Misfit> {
        let mut checker = Checker {
            graph: self,
            budget: Budget::default(),
            verdicts: BTreeMap::new(),
            remembered_work: 0,
            visits: 0,
            trials: 0,
            doubts: 0,
        };
        let record = Subject {
            json,
            old,
            version,
            level: 0,
        };

        let verdict = checker.check(ROOT, &record);
        if checker.budget.is_spent() {
            return Err(*too_costly());
        }
        verdict.map_err(|it| *it)
    }
}

impl Rules {
    /// Returns the subschemas for the field with a name.
    pub(crate) fn for_field(
        &self,
        name: &str,
        budget: &mut Budget,
    ) -> impl Iterator<Item = RulesId> + use<> {
        budget.spend(self.patterns.len());
        let matching = self.patterns.iter().filter(|it| it.0.matches(name, budget));
        let matching = Vec::from_iter(matching.map(|it| it.1));

        let named = self.properties.get(name).and_then(|it| it.rules);
        let others = self.others.filter(|_| matching.is_empty());
        named.or(others).into_iter().chain(matching)
    }

    fn has_field_rules(&self) -> bool {
        let for_all = self.others.or(self.names).or(self.unevaluated_fields);
        for_all.is_some() || !self.properties.is_empty() || !self.patterns.is_empty()
    }

    fn has_element_rules(&self) -> bool {
        self.items.or(self.unevaluated_items).is_some() || !self.first_items.is_empty()
    }
}

/// A value in a record, with the old values at its place.
#[derive(Clone, Copy)]
struct Subject<'a> {
    json: &'a str,
    old: &'a [&'a str],
    version: Version,
    level: usize,
}

impl Subject<'_> {
    /// Returns an inner value that is written whole.
    const fn whole<'a>(&self, json: &'a str) -> Subject<'a> {
        Subject {
            json,
            old: &[],
            version: Version::Shown,
            level: self.level + 1,
        }
    }
}

/// The box keeps the frames of the recursion small.
type Verdict = Result<(), Box<Misfit>>;

/// The answer to a condition, such as an alternative of `oneOf`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fit {
    No,
    /// The value fits, but some rule of it is not checked.
    Perhaps,
    Yes,
}

struct Checker<'g> {
    graph: &'g RuleGraph,
    budget: Budget,
    /// The verdicts by subschema, address of the value, number of old values, and version. Without
    /// them, each level of a recursive union would multiply the work.
    verdicts: BTreeMap<(RulesId, *const u8, usize, Version), Fit>,
    /// The part of the spent work that `verdicts` covers.
    remembered_work: usize,
    /// The number of nested visits, and of nested conditions among them.
    visits: usize,
    trials: usize,
    /// Grows whenever a value passes a rule that is not checked.
    doubts: usize,
}

impl Checker<'_> {
    /// Checks a field or a record. An unchanged value may stay, even if it breaks a rule.
    fn check(&mut self, id: RulesId, value: &Subject<'_>) -> Verdict {
        let verdict = self.visit(id, value);
        if verdict.is_err() && !self.budget.is_spent() && self.is_unchanged(value) {
            return Ok(());
        }
        verdict
    }

    fn is_unchanged(&mut self, value: &Subject<'_>) -> bool {
        // The fields of an object have their own old values.
        let is_whole = type_of(value.json) != OBJECT;
        value.old.iter().any(|old| {
            *old == value.json || is_whole && self.canonical(old) == self.canonical(value.json)
        })
    }

    fn canonical(&mut self, json: &str) -> String {
        self.budget.spend(json.len() / 4);
        canonical_json(json)
    }

    /// Checks a value, unless its verdict is known.
    fn visit(&mut self, id: RulesId, value: &Subject<'_>) -> Verdict {
        self.budget.spend(1);
        if self.budget.is_spent() {
            return Err(too_costly());
        }
        if value.level > LEVELS_MAX || self.visits > VISITS_MAX {
            return Err(too_deep());
        }

        let key = (id, value.json.as_ptr(), value.old.len(), value.version);
        match self.verdicts.get(&key) {
            // A condition needs no reason. Otherwise the check runs again to find the reason.
            Some(Fit::No) if self.trials > 0 => return Err(no_record().into()),
            Some(Fit::No) | None => {}
            Some(fit) => {
                self.doubts += usize::from(*fit == Fit::Perhaps);
                return Ok(());
            }
        }

        let work_before = self.budget.spent - self.remembered_work;
        let doubts_before = self.doubts;
        self.visits += 1;
        let verdict = self.check_parts(id, value);
        self.visits -= 1;

        // Only objects and arrays lead to recursion, and the address of a name is used again.
        let work = self.budget.spent - self.remembered_work - work_before;
        if work >= REMEMBERED_WORK_MIN && type_of(value.json) & (OBJECT | ARRAY) != 0 {
            self.remembered_work += work;
            self.verdicts.insert(key, self.fit(&verdict, doubts_before));
        }
        verdict
    }

    fn fit(&self, verdict: &Verdict, doubts_before: usize) -> Fit {
        match verdict {
            Err(_) => Fit::No,
            Ok(()) if self.doubts > doubts_before => Fit::Perhaps,
            Ok(()) => Fit::Yes,
        }
    }

    /// Answers a condition for the whole value, without regard to old values.
    fn trial(&mut self, id: RulesId, value: &Subject<'_>) -> Fit {
        let doubts_before = self.doubts;
        self.trials += 1;
        let verdict = self.visit(id, &Subject { old: &[], ..*value });
        self.trials -= 1;

        let fit = self.fit(&verdict, doubts_before);
        self.doubts = doubts_before + usize::from(fit == Fit::Perhaps);
        fit
    }

    fn check_parts(&mut self, id: RulesId, value: &Subject<'_>) -> Verdict {
        let rules = &self.graph[id];
        for (test, misfit) in &rules.tests {
            if !self.passes(test, value)? {
                return Err(misfit.clone().into());
            }
        }
        for part in &rules.all {
            self.visit(*part, value)?;
        }

        match type_of(value.json) {
            // Reading the fields of the record also proves that it is JSON.
            OBJECT if value.level == 0 || rules.has_field_rules() => self.check_fields(id, value),
            ARRAY if rules.has_element_rules() => self.check_elements(id, value),
            _ => Ok(()),
        }
    }

    /// The error is that of the only subschema that can apply to the value.
    fn passes(&mut self, test: &Test, value: &Subject<'_>) -> Result<bool, Box<Misfit>> {
        let only = match test {
            Test::AnyOf(any) | Test::OneOf(any) => match self.candidates(any, value)[..] {
                [only] => Some(only),
                ref several => return Ok(self.passes_alternatives(test, several, value)),
            },
            Test::If {
                condition,
                then,
                otherwise,
            } => match self.trial(*condition, value) {
                Fit::Yes => *then,
                Fit::Perhaps => None,
                Fit::No => *otherwise,
            },
            Test::DependentRules { name, rules } => {
                self.names(value.json).contains(name).then_some(*rules)
            }
            Test::Not(rules) => return Ok(self.trial(*rules, value) != Fit::Yes),
            Test::Contains { rules, least, most } => {
                return Ok(self.contains(*rules, (*least, *most), value));
            }
            Test::Types(_)
            | Test::Among(_)
            | Test::Bound { .. }
            | Test::Pattern(_)
            | Test::Unchecked
            | Test::Unique
            | Test::DependentFields { .. } => return Ok(self.passes_alone(test, value.json)),
        };
        only.map_or(Ok(()), |id| self.visit(id, value))?;
        Ok(true)
    }

    /// Returns the alternatives that allow the type of a value.
    fn candidates(&mut self, any: &[RulesId], value: &Subject<'_>) -> Vec<RulesId> {
        self.budget.spend(any.len() / 16);
        let allows = |id: &RulesId| self.graph[*id].types & type_of(value.json) != 0;
        any.iter().copied().filter(allows).collect()
    }

    fn passes_alternatives(&mut self, test: &Test, any: &[RulesId], value: &Subject<'_>) -> bool {
        let mut has_any = false;
        let mut certain = 0;
        for id in any {
            let fit = self.trial(*id, value);
            has_any |= fit != Fit::No;
            certain += usize::from(fit == Fit::Yes);
            if has_any && matches!(test, Test::AnyOf(_)) {
                break;
            }
        }
        has_any && certain <= 1
    }

    fn contains(
        &mut self,
        id: RulesId,
        (least, most): (usize, usize),
        value: &Subject<'_>,
    ) -> bool {
        if type_of(value.json) != ARRAY {
            return true;
        }

        let mut possible = 0;
        let mut certain = 0;
        for element in self.elements(value.json) {
            let fit = self.trial(id, &value.whole(element));
            possible += usize::from(fit != Fit::No);
            certain += usize::from(fit == Fit::Yes);
        }
        possible >= least && certain <= most
    }

    /// Runs a test that has no subschema.
    fn passes_alone(&mut self, test: &Test, json: &str) -> bool {
        let kind = type_of(json);
        match test {
            Test::Types(types) if kind == NUMBER => self
                .measure(json)
                .is_some_and(|it| types & NUMBER != 0 || types & INTEGER != 0 && it.fract() == 0.0),
            Test::Types(types) => types & kind != 0,
            Test::Among(values) => values.contains(json) || values.contains(&self.canonical(json)),
            Test::Bound { of, limit, holds } => {
                *of != kind || self.measure(json).is_some_and(|it| holds(&it, limit))
            }
            Test::Pattern(pattern) => {
                kind != STRING
                    || text(json).is_some_and(|it| pattern.matches(&it, &mut self.budget))
            }
            Test::Unchecked => {
                self.doubts += usize::from(kind == STRING);
                true
            }
            Test::Unique => {
                let mut seen = BTreeSet::new();
                let mut all = self.elements(json).into_iter();
                all.all(|it| seen.insert(self.canonical(it)))
            }
            Test::DependentFields { name, others } => {
                let names = self.names(json);
                !names.contains(name) || others.iter().all(|it| names.contains(it))
            }
            Test::AnyOf(_)
            | Test::OneOf(_)
            | Test::Not(_)
            | Test::If { .. }
            | Test::Contains { .. }
            | Test::DependentRules { .. } => true,
        }
    }

    fn measure(&mut self, json: &str) -> Option<f64> {
        self.budget.spend_on(json);
        match type_of(json) {
            STRING => Some(text(json)?.chars().count() as f64),
            ARRAY => Some(self.elements(json).len() as f64),
            OBJECT => Some(self.names(json).len() as f64),
            _ => json.parse().ok().filter(|it: &f64| it.is_finite()),
        }
    }

    fn check_fields(&mut self, id: RulesId, object: &Subject<'_>) -> Verdict {
        let rules = &self.graph[id];
        let old = object.old.iter().filter_map(|it| self.fields(it));
        let old = Vec::from_iter(old.map(BTreeMap::from_iter));
        let applied = match rules.unevaluated_fields {
            Some(_) => self.applied(id, object),
            None => Vec::new(),
        };

        self.budget.spend(rules.required.len() / 16);
        let mut found = vec![object.version == Version::Rival; rules.required.len()];
        for (name, json) in self.fields(object.json).ok_or_else(no_record)? {
            // Names that match no pattern cost time without a visit.
            if self.budget.is_spent() {
                return Err(too_costly());
            }

            let property = rules.properties.get(&*name);
            if let Some(is_found) = property.and_then(|it| found.get_mut(it.required?)) {
                *is_found = true;
            }

            let before = Vec::from_iter(old.iter().filter_map(|it| it.get(&name).copied()));
            if let Some(names) = rules.names.filter(|_| before.is_empty()) {
                self.check_name(names, &name, object)?;
            }

            let field = Subject {
                json,
                old: &before,
                version: object.version,
                level: object.level + 1,
            };
            let unevaluated = rules.unevaluated_fields;
            let unevaluated = unevaluated.filter(|_| !self.evaluates_field(id, &applied, &name));
            for inner in rules.for_field(&name, &mut self.budget).chain(unevaluated) {
                self.check(inner, &field).map_err(|it| within(*it, &name))?;
            }
        }

        // The `id` of a record is the rest of its key, which collections do not store.
        let may_lack = |name: &str| {
            object.level == 0 && name == "id"
                || old.first().is_some_and(|it| !it.contains_key(name))
        };
        let mut required = rules.required.iter().zip(found);
        match required.find(|(name, is_found)| !is_found && !may_lack(name)) {
            Some((name, _)) => Err(within(Misfit::new("required", "be present"), name)),
            None => Ok(()),
        }
    }

    fn check_name(&mut self, id: RulesId, name: &str, object: &Subject<'_>) -> Verdict {
        let verdict = self.visit(id, &object.whole(&quoted(name)));
        verdict.map_err(|it| within(Misfit::new("propertyNames", &it.need), name))
    }

    fn check_elements(&mut self, id: RulesId, array: &Subject<'_>) -> Verdict {
        let rules = &self.graph[id];
        let applied = match rules.unevaluated_items {
            Some(_) => self.applied(id, array),
            None => Vec::new(),
        };

        // An insertion into a set does not write its other elements.
        let sets = array.old.iter().filter(|_| rules.first_items.is_empty());
        let old = BTreeSet::from_iter(sets.flat_map(|it| self.elements(it)));

        let all = self.elements(array.json).into_iter().enumerate();
        for (at, json) in all.filter(|it| !old.contains(it.1)) {
            let element = array.whole(json);
            let inner = rules
                .first_items
                .get(at)
                .copied()
                .or(rules.items)
                .or_else(|| {
                    let unevaluated = rules.unevaluated_items;
                    unevaluated.filter(|_| !self.evaluates_element(id, &applied, at, &element))
                });
            if let Some(inner) = inner {
                let verdict = self.visit(inner, &element);
                verdict.map_err(|it| within(*it, &at.to_string()))?;
            }
        }
        Ok(())
    }

    /// Returns a subschema with all of its parts that apply to a value.
    fn applied(&mut self, id: RulesId, value: &Subject<'_>) -> Vec<RulesId> {
        let mut applied = BTreeSet::new();
        let mut open = vec![id];
        while let Some(id) = open.pop() {
            if !applied.insert(id) {
                continue;
            }

            let rules = &self.graph[id];
            open.extend(&rules.all);
            for (test, _) in &rules.tests {
                if let Test::AnyOf(any) | Test::OneOf(any) = test {
                    let mut any = self.candidates(any, value);
                    if any.len() > 1 {
                        any.retain(|it| self.trial(*it, value) != Fit::No);
                    }
                    open.extend(any);
                } else if let Test::If {
                    condition,
                    then,
                    otherwise,
                } = test
                {
                    let fit = self.trial(*condition, value);
                    open.extend(then.iter().chain([condition]).filter(|_| fit != Fit::No));
                    open.extend(otherwise.filter(|_| fit != Fit::Yes));
                } else if let Test::DependentRules { name, rules } = test {
                    open.extend(self.names(value.json).contains(name).then_some(rules));
                }
            }
        }
        Vec::from_iter(applied)
    }

    fn evaluates_field(&mut self, outer: RulesId, applied: &[RulesId], name: &str) -> bool {
        self.budget.spend(applied.len());
        applied.iter().any(|id| {
            let rules = &self.graph[*id];
            *id != outer && rules.unevaluated_fields.is_some()
                || rules.for_field(name, &mut self.budget).next().is_some()
        })
    }

    fn evaluates_element(
        &mut self,
        outer: RulesId,
        applied: &[RulesId],
        at: usize,
        element: &Subject<'_>,
    ) -> bool {
        self.budget.spend(applied.len());
        applied.iter().any(|id| {
            let rules = &self.graph[*id];
            let is_contained = |(test, _): &(Test, Misfit)| {
                let Test::Contains { rules, .. } = test else {
                    return false;
                };
                self.trial(*rules, element) != Fit::No
            };
            at < rules.first_items.len()
                || rules.items.is_some()
                || *id != outer && rules.unevaluated_items.is_some()
                || rules.tests.iter().any(is_contained)
        })
    }

    fn fields<'a>(&mut self, json: &'a str) -> Option<Fields<'a>> {
        self.budget.spend_on(json);
        if self.budget.is_spent() {
            return None;
        }
        fields(json).inspect(|all| self.budget.spend(all.len()))
    }

    fn names(&mut self, json: &str) -> BTreeSet<String> {
        let all = self.fields(json).into_iter().flatten();
        all.map(|it| it.0.into_owned()).collect()
    }

    fn elements<'a>(&mut self, json: &'a str) -> Vec<&'a str> {
        let all = elements(json);
        self.budget.spend_on(json);
        self.budget.spend(all.len() / 2);
        all
    }
}

fn within(misfit: Misfit, name: &str) -> Box<Misfit> {
    misfit.within(name).into()
}

fn too_deep() -> Box<Misfit> {
    Misfit::new("$ref", "have fewer levels of objects and arrays").into()
}

fn too_costly() -> Box<Misfit> {
    Misfit::new("size", "be smaller, because its check takes too long").into()
}
