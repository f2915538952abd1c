//! A record as a tree of paths with their concurrent values.

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;

use super::cells::{ANY_VALUE, FieldCell, FieldCells, Seeing, VALUES_MAX, WriteId, sorted};
use super::json::{Container, canonical};
use crate::{ApplyOp, CausalContext};

/// The members of the record, or of a container in it.
#[derive(Clone, Debug, Default)]
pub(super) struct Members<'a> {
    pub(super) named: BTreeMap<String, Member<'a>>,
    /// The cells of all other names: a write of a whole container removes the members that it lacks.
    pub(super) others: FieldCells<'a>,
}

/// One path, and the paths below it.
#[derive(Clone, Debug, Default)]
pub(super) struct Member<'a> {
    pub(super) cells: FieldCells<'a>,
    /// The containers that are split into their members. Concurrent writes can leave both kinds.
    pub(super) inner: Vec<(Container, Members<'a>)>,
    /// Orders the members of a container as they were written.
    pub(super) offset: Option<usize>,
    /// Whether the state takes no part in the join of this path.
    pub(super) abstains: bool,
}

/// The JSON of concurrent values, the shown one first. An empty text is a removal.
pub(super) type Versions<'a> = Vec<Cow<'a, str>>;

impl<'a> Members<'a> {
    /// Splits values into their members, and leaves a bracket in place of each value of that type.
    pub(super) fn split(container: Container, cells: &mut [FieldCell<'a>]) -> Self {
        let others = FieldCells::ordered(cells.iter().map(|it| it.with("")).collect());
        let mut members = Self {
            named: BTreeMap::new(),
            others,
        };
        for cell in cells {
            let Some(found) = container.members(cell.json) else {
                continue;
            };
            for (name, value) in found {
                let (member, value) = (members.member(name), value.get());
                let removal = member
                    .cells
                    .0
                    .iter_mut()
                    .take(VALUES_MAX)
                    .find(|it| it.write == cell.write);
                match removal {
                    Some(removal) => removal.json = value,
                    None => member.cells.0.push(cell.with(value)),
                }
                member.offset.get_or_insert(offset(value, cell.json));
            }
            cell.json = container.bracket();
        }
        members
    }

    pub(super) fn member(&mut self, name: String) -> &mut Member<'a> {
        self.named
            .entry(name)
            .or_insert_with(|| Member::of(self.others.clone()))
    }

    /// Joins the states of a container.
    pub(super) fn join(mut states: Vec<Seeing<'_, Self>>, replaced: &CausalContext) -> Self {
        let mut named = BTreeMap::new();
        while let Some(name) = states
            .iter()
            .find_map(|it| it.0.named.keys().next())
            .cloned()
        {
            let members = states.iter_mut().map(|(state, seen)| {
                let member = state.named.remove(&name);
                (
                    member.unwrap_or_else(|| Member::of(state.others.clone())),
                    *seen,
                )
            });
            let joined = Member::join(members.filter(|it| !it.0.abstains).collect(), replaced);
            named.insert(name, joined);
        }
        let others = states.into_iter().map(|(it, seen)| (it.others, seen));
        Self {
            named,
            others: FieldCells::join(others.collect(), replaced),
        }
    }

    /// Writes a value. A new member gets the `offset`.
    pub(super) fn write(
        &mut self,
        path: &[(Container, String)],
        cell: FieldCell<'a>,
        offset: usize,
    ) -> Result<(), ApplyOp> {
        let Some(((within, name), below)) = path.split_first() else {
            return Ok(());
        };
        let member = self.member(stored_name(*within, name));
        member.offset.get_or_insert(offset);
        match below
            .first()
            .map(|it| it.0)
            .or(Container::of_bracket(cell.json))
        {
            Some(container) => member.enter(container, &cell)?.write(below, cell, offset)?,
            None => member.replace(*within, cell),
        }
        Ok(())
    }

    /// Returns the latest write of a path.
    pub(super) fn write_at(&self, path: &[(Container, String)]) -> Option<WriteId> {
        let ((within, name), below) = path.split_first()?;
        let member = self.named.get(&stored_name(*within, name))?;
        match below.first() {
            Some(next) => member
                .inner
                .iter()
                .find(|it| it.0 == next.0)?
                .1
                .write_at(below),
            None => Some(member.cells.0.first()?.write),
        }
    }

    /// Drops the removed members of each container that has more than `max` of them. The seen
    /// writes keep their values away; a removal only serves to list a conflict.
    pub(super) fn drop_removed(&mut self, max: usize) {
        let is_removed =
            |it: &Member<'_>| it.inner.is_empty() && it.cells.0.iter().all(|it| it.json.is_empty());
        if self.named.values().filter(|it| is_removed(it)).count() > max {
            self.named.retain(|_, it| !is_removed(it));
        }
        for (_, inner) in self.named.values_mut().flat_map(|it| &mut it.inner) {
            inner.drop_removed(INNER_REMOVED_MAX);
        }
    }

    pub(super) fn visit(&self, visitor: &mut dyn FnMut(&FieldCells<'a>)) {
        visitor(&self.others);
        for member in self.named.values() {
            visitor(&member.cells);
            member.inner.iter().for_each(|it| it.1.visit(visitor));
        }
    }

    /// Whether any path has different values, or members that are not shown.
    pub(super) fn has_rivals(&self) -> bool {
        self.named.values().any(|Member { cells, inner, .. }| {
            let shown = cells.shown_json(Container::Object);
            !cells.agree()
                || inner
                    .iter()
                    .any(|it| it.0.bracket() != shown || it.1.has_rivals())
        })
    }

    /// Returns the versions of each member, in the order of their offsets and names.
    fn versions(&self, container: Container) -> Vec<(&str, Versions<'a>)> {
        let members = sorted(Vec::from_iter(&self.named), |it| {
            it.1.offset.unwrap_or(usize::MAX)
        });
        members
            .into_iter()
            .map(|(name, it)| (&**name, it.versions(container)))
            .collect()
    }
}

fn stored_name(within: Container, name: &str) -> String {
    match within {
        Container::Object => name.into(),
        Container::Set => canonical(name),
    }
}

impl<'a> Member<'a> {
    pub(super) fn of(cells: FieldCells<'a>) -> Self {
        Self {
            cells,
            ..Self::default()
        }
    }

    fn join(mut states: Vec<Seeing<'_, Self>>, replaced: &CausalContext) -> Self {
        let mut joined = Self::default();
        for container in Container::ALL {
            if states
                .iter()
                .any(|it| it.0.inner.iter().any(|it| it.0 == container))
            {
                let inner = states
                    .iter_mut()
                    .map(|(it, seen)| (it.take_members(container), *seen));
                joined
                    .inner
                    .push((container, Members::join(inner.collect(), replaced)));
            }
        }
        joined.offset = states.iter().filter_map(|it| it.0.offset).min();
        let cells = states.into_iter().map(|(it, seen)| (it.cells, seen));
        joined.cells = FieldCells::join(cells.collect(), replaced);
        joined
    }

    /// Takes the members of a container out, and splits the values first if they are still whole.
    fn take_members(&mut self, container: Container) -> Members<'a> {
        if let Some(at) = self.inner.iter().position(|it| it.0 == container) {
            return self.inner.remove(at).1;
        }
        // Fingerprints of whole values do not match members, but the shown value has to stay shown.
        let shown = self
            .cells
            .shown(Container::Object)
            .map(|it| it.write)
            .filter(|it| it.is_update);
        for cell in &mut self.cells.0 {
            cell.overwritten = Vec::from_iter((Some(cell.write) == shown).then_some(ANY_VALUE));
        }
        Members::split(container, &mut self.cells.0)
    }

    /// Returns the members of a container. If another value is shown, the container replaces it, and
    /// shows the edits that this value has hidden but not seen.
    fn enter(
        &mut self,
        container: Container,
        by: &FieldCell<'a>,
    ) -> Result<&mut Members<'a>, ApplyOp> {
        let members = self.take_members(container);
        match self
            .cells
            .shown_json(Container::Object)
            .strip_prefix(container.bracket())
        {
            Some("") => {}
            // The object has a name that is no valid Unicode.
            Some(_) => return Err(ApplyOp::NoRecord),
            None => self.replace(Container::Object, by.with(container.bracket())),
        }
        Ok(&mut self.inner.push_mut((container, members)).1)
    }

    fn replace(&mut self, within: Container, cell: FieldCell<'a>) {
        self.cells.write(within, cell);
        self.inner.clear();
    }

    pub(super) fn versions(&self, within: Container) -> Versions<'a> {
        let shown = self.cells.shown_json(within);
        let is_inserted = within == Container::Set && !shown.is_empty();
        if self.inner.is_empty() && (is_inserted || self.cells.agree()) {
            return [shown.into()].into();
        }
        let mut inner = Vec::from_iter(self.inner.iter().map(|(container, members)| {
            let members = members.versions(*container);
            (
                container.bracket(),
                Vec::from_iter(combined(*container, &members)),
            )
        }));
        // An edit inside a container stays listed after a concurrent write has replaced the container.
        let values = self
            .cells
            .0
            .iter()
            .map(|it| it.json)
            .chain(self.inner.iter().map(|it| it.0.bracket()));
        let mut versions = Versions::new();
        for json in [shown].into_iter().chain(values) {
            match inner.iter_mut().find(|it| it.0 == json) {
                Some((_, split)) => {
                    let is_listed = |it: &String| json == shown || it.len() > "{}".len();
                    versions.extend(take(split).into_iter().filter(is_listed).map(Cow::from));
                }
                None => versions.push(json.into()),
            }
        }
        distinct(versions)
    }
}

/// Each removed member adds some dozens of bytes to every update.
const INNER_REMOVED_MAX: usize = 32;

/// Returns the versions of a container: the nth has the nth version of each member in conflict.
pub(super) fn combined<'v>(
    container: Container,
    members: &'v [(&str, Versions<'_>)],
) -> impl Iterator<Item = String> {
    let count = members.iter().map(|it| it.1.len()).max().unwrap_or(1);
    (0..count).map(move |rank| {
        let member =
            |(name, it): &'v (&str, Versions<'_>)| Some((*name, &**it.get(rank).or(it.first())?));
        container.json(&mut members.iter().filter_map(member))
    })
}

/// Returns the place of a value in the text that it is a part of.
pub(super) fn offset(value: &str, json: &str) -> usize {
    value.as_ptr().addr() - json.as_ptr().addr()
}

fn distinct(mut versions: Versions<'_>) -> Versions<'_> {
    let mut listed = Vec::new();
    if versions.len() > 1 {
        versions.retain(|it| {
            let spelling = (listed.len() < VALUES_MAX).then(|| canonical(it));
            spelling
                .filter(|it| !listed.contains(it))
                .map(|it| listed.push(it))
                .is_some()
        });
    }
    versions
}
