//! The concurrent values of one path: which of them stay, and which one is shown.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::json::{Container, canonical};
use crate::{CausalContext, Dot, Hlc};

/// The write that has made a value. All copies of the value keep it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WriteId {
    pub(super) hlc: Hlc,
    pub(super) dot: Dot,
    /// Whether the write names its fields. A `put` does not tell which fields it has changed.
    pub(super) is_update: bool,
}

/// One value of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FieldCell<'a> {
    pub(super) write: WriteId,
    /// A JSON value, the empty text of a removal, or the bracket of a container that is split.
    pub(super) json: &'a str,
    /// Fingerprints of the first and the latest values that updates have overwritten here.
    pub(super) overwritten: Vec<u16>,
    /// Whether the witnesses of the write are gone, because a `put` or a deletion has seen it.
    pub(super) is_replaced: bool,
}

/// The values of a path: the latest first, and replaced ones last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FieldCells<'a>(pub(super) Vec<FieldCell<'a>>);

/// A part of a state, and the writes that the state has seen.
pub(super) type Seeing<'c, T> = (T, &'c CausalContext);

/// The fingerprint that matches every value, for an update with unknown predecessors.
pub(super) const ANY_VALUE: u16 = 0;
pub(super) const OVERWRITTEN_MAX: usize = 8;
/// The concurrent values of a path that are listed. Each costs a copy of the record.
pub(super) const VALUES_MAX: usize = 16;

impl<'a> FieldCell<'a> {
    pub(super) const fn new(write: WriteId, json: &'a str) -> Self {
        Self {
            write,
            json,
            overwritten: Vec::new(),
            is_replaced: false,
        }
    }

    pub(super) fn with(&self, json: &'a str) -> Self {
        Self {
            json,
            ..self.clone()
        }
    }

    /// Whether the cell is more than a removal or a bracket.
    fn has_content(&self) -> bool {
        !self.json.is_empty() && Container::of_bracket(self.json).is_none()
    }
}

impl<'a> FieldCells<'a> {
    /// Keeps each value unless a state has seen its write, and does not have the value.
    pub(super) fn join(states: Vec<Seeing<'_, Self>>, replaced: &CausalContext) -> Self {
        let mut all = Vec::new();
        for (cells, seen) in &states {
            all.extend(cells.0.iter().map(|it| (it, seen.contains(it.write.dot))));
        }
        let identity = |cell: &FieldCell<'a>| (cell.write.dot, cell.json);
        let all = sorted(all, |(it, _)| (identity(it), &it.overwritten));
        // Registers without a manifest can be many, and have seen no write.
        let contexts = Vec::from_iter(states.iter().map(|it| it.1).filter(|it| !it.is_empty()));
        let mut kept = Vec::new();
        for copies in all.chunk_by(|one, next| identity(one.0) == identity(next.0)) {
            let [(cell, _), ..] = copies else { continue };
            let observers = contexts.iter().filter(|it| it.contains(cell.write.dot));
            if copies.iter().filter(|it| it.1).count() >= observers.count() {
                let is_replaced = replaced.contains(cell.write.dot);
                kept.push(FieldCell {
                    is_replaced,
                    ..(*cell).clone()
                });
            }
        }
        // The latest value stays even if it was deleted, so that an update keeps the whole record.
        let latest = kept.iter().map(|it| it.write).max();
        kept.retain(|it| !it.is_replaced || Some(it.write) == latest);
        Self::ordered(kept)
    }

    /// Sorts cells, and bounds the number of those without content.
    pub(super) fn ordered(cells: Vec<FieldCell<'a>>) -> Self {
        let (mut cells, mut bare) = (sorted(cells, |it| (it.is_replaced, Reverse(it.write))), 0);
        cells.retain(|it| {
            bare += usize::from(!it.has_content());
            it.has_content() || bare <= VALUES_MAX
        });
        Self(cells)
    }

    /// Returns the latest value of a member, with two exceptions. A `put` loses if it only repeats
    /// a value that an update has overwritten, and in a set an insertion wins over a removal.
    pub(super) fn shown(&self, within: Container) -> Option<&FieldCell<'a>> {
        let latest = self.0.first()?;
        let updates = || {
            self.0
                .iter()
                .filter(|it| it.write.is_update && !it.is_replaced)
        };
        let is_repeated = || {
            let prints = [ANY_VALUE, fingerprint(latest.json)];
            updates().any(|it| it.overwritten.iter().any(|it| prints.contains(it)))
        };
        match updates().next() {
            Some(update) if latest.write.is_update || is_repeated() => {
                let insertion = updates().find(|it| within == Container::Set && it.has_content());
                insertion.or(Some(update))
            }
            Some(_) | None => Some(latest),
        }
    }

    pub(super) fn shown_json(&self, within: Container) -> &'a str {
        self.shown(within).map_or("", |it| it.json)
    }

    /// Replaces all values.
    pub(super) fn write(&mut self, within: Container, mut cell: FieldCell<'a>) {
        let before = self.shown_json(within);
        if Container::of_bracket(before).is_some() {
            cell.overwritten.push(ANY_VALUE);
        } else {
            cell.overwritten
                .extend(self.shown(within).iter().flat_map(|it| &it.overwritten));
            cell.overwritten.push(fingerprint(before));
        }
        if cell.overwritten.len() > OVERWRITTEN_MAX {
            cell.overwritten.remove(1);
        }
        self.0 = [cell].into();
    }

    /// Whether all values are equal, so that their order does not matter.
    pub(super) fn agree(&self) -> bool {
        self.0.is_sorted_by(|one, next| one.json == next.json)
    }
}

/// Returns a hash that is too short to reveal a value. A collision only reorders a conflict.
fn fingerprint(json: &str) -> u16 {
    let [low, high, ..] = *blake3::hash(canonical(json).as_bytes()).as_bytes();
    u16::from_le_bytes([low, high]).max(ANY_VALUE + 1)
}

/// Sorts stably. All callers share one copy of the algorithm, which keeps the WebAssembly small.
pub(super) fn sorted<T, K: Ord>(items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    if items.is_sorted_by_key(&key) {
        return items;
    }
    let mut order = Vec::from_iter(0..items.len());
    let rank = |at: &usize| (items.get(*at).map(&key), *at);
    order.sort_unstable_by::<&dyn Fn(&usize, &usize) -> _>(&|one, other| {
        rank(one).cmp(&rank(other))
    });
    let mut items = Vec::from_iter(items.into_iter().map(Some));
    order
        .into_iter()
        .filter_map(|at| items.get_mut(at)?.take())
        .collect()
}
