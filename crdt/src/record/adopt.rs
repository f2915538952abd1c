//! Reads the updates of releases without manifests, and writes the entries that those releases read.
//!
//! Such a release knows only outermost fields. An *edit* has the JSON that an update has written to
//! a field, or several values of a conflict that an update has carried along. The mark of an update
//! is its *origin*: the time and the replica of the latest `put` that it has seen. Registers with one
//! origin differ only in the fields that have edits.
//!
//! Among updates that all have manifests, the edits and the origin play no part in the merge.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::cells::{ANY_VALUE, FieldCell, VALUES_MAX, WriteId};
use super::json::{Container, is_value};
use super::read::RecordState;
use super::tree::Versions;
use super::update::RecordUpdate;
use crate::hidden_map::{EDIT, NewEntry, Sibling};
use crate::{CausalContext, Hlc, Limits, Object, Op};

/// Separates several values in one edit. JSON has no such byte.
const BETWEEN: u8 = 0;

pub(super) fn origin(object: &Object, (dot, hlc, _): Sibling<'_>) -> Vec<u8> {
    let own = || [hlc.to_bits().to_be_bytes(), dot.replica.to_bytes()].concat();
    object.mark_of(dot).map_or_else(own, Vec::from)
}

pub(super) fn time_of(origin: &[u8]) -> Hlc {
    Hlc::from_bits(origin.first_chunk().copied().map_or(0, u64::from_be_bytes))
}

/// Adds a state with the edits that no manifest has `seen`, and hides the copies that they replace.
pub(super) fn add_edits<'a>(
    object: &'a Object,
    states: &mut Vec<RecordState<'a>>,
    seen: &mut CausalContext,
) {
    let origins = Vec::from_iter(object.registers().map(|it| origin(object, it)));
    let marks = object.registers().filter_map(|it| object.mark_of(it.0));
    let since = marks.map(time_of).max().unwrap_or_default();
    // Behind a gap, a copy may be all that is left of a write.
    let edits_hide_copies = origins.len() > 1
        && origins.is_sorted_by(|one, next| one == next)
        && object.removed().is_empty();
    let mut adopted = RecordState::default();
    for (name, edits) in object.edits() {
        // An edit with a manifest may have written only a part of a container.
        let mut is_whole = edits
            .iter()
            .any(|it| !matches!(it.2.first(), Some(b'{' | b'[')));
        for &(dot, hlc, edit) in &edits {
            if seen.contains(dot) {
                continue;
            }
            seen.insert(dot);
            is_whole = true;
            let is_update = !edit.contains(&BETWEEN);
            for (json, rank) in values(edit).zip((1..=VALUES_MAX as u64).rev()) {
                // Carried values have lost their times, and keep their order behind the origin.
                let hlc = if is_update {
                    hlc
                } else {
                    Hlc::from_bits(since.to_bits().saturating_add(rank))
                };
                let mut cell = FieldCell::new(
                    WriteId {
                        hlc,
                        dot,
                        is_update,
                    },
                    json,
                );
                // The edit comes before any `put`, unless it is left over from before a `put`.
                let shows = |state: &RecordState<'_>| {
                    let field = state.fields.named.get(name);
                    state.has_adopted
                        && field.map_or("", |it| it.cells.shown_json(Container::Object)) == json
                };
                cell.overwritten
                    .extend(states.iter().any(shows).then_some(ANY_VALUE));
                adopted.fields.member(name.into()).cells.0.push(cell);
            }
        }
        for state in states.iter_mut().filter(|_| edits_hide_copies) {
            if state.seen.is_empty()
                || is_whole && edits.iter().all(|it| !state.seen.contains(it.0))
            {
                state.fields.member(name.into()).abstains = true;
            }
        }
    }
    states.push(adopted);
}

/// Returns the names and values of the edits that make those releases read these `fields`: first
/// the `written` fields, and then up to `room` in all. Adds outdated edits to `replaces`.
pub(super) fn edits_for(
    object: &Object,
    fields: &[(&str, Versions<'_>)],
    written: &BTreeSet<&str>,
    room: usize,
    replaces: &mut CausalContext,
) -> Vec<NewEntry> {
    for (name, edits) in object.edits() {
        if fields.binary_search_by_key(&name, |it| it.0).is_err() {
            edits.iter().for_each(|it| replaces.insert(it.0));
        }
    }
    let (mut edits, mut room) = (Vec::new(), written.len()..room);
    for (name, versions) in fields {
        let entry = [EDIT, name.as_bytes()].concat();
        let mut edit = Vec::from_iter(versions.iter().map(|it| it.as_bytes()));
        if !written.contains(name) {
            let present = object.entry(&entry).filter(|it| !replaces.contains(it.0));
            let present = Vec::from_iter(present.flat_map(|it| values(it.2)).map(str::as_bytes));
            let has_all = edit.len() == 1 || edit.iter().all(|it| present.contains(it));
            let has_no_other =
                edit.len() == VALUES_MAX || present.iter().all(|it| edit.contains(it));
            if has_all && has_no_other
                || entry.len() > Limits::DEFAULT.key_bytes_max
                || room.next().is_none()
            {
                continue;
            }
            // A carried value needs a separator. Readers skip the part that is no JSON.
            edit.push(b"-");
        }
        object.entry(&entry).for_each(|it| replaces.insert(it.0));
        edits.push((entry, edit.join(&BETWEEN)));
    }
    edits
}

impl RecordUpdate {
    /// Returns the update that a leaf without manifests has queued as these operations.
    pub fn of_edits(operations: &[Op]) -> Option<Self> {
        let mut update = None;
        for operation in operations {
            let Op::Field { name, op, .. } = operation else {
                continue;
            };
            let name = str::from_utf8(name.strip_prefix(crate::EDIT_MARK)?).ok()?;
            let update: &mut Self = update.get_or_insert_default();
            if let Some(name) = name
                .strip_prefix('.')
                .filter(|_| !op.payload().contains(&BETWEEN))
            {
                update.push(
                    [(Container::Object, name.into())].into(),
                    values(op.payload()).next()?,
                );
            }
        }
        update
    }
}

fn values(edit: &[u8]) -> impl Iterator<Item = &str> {
    let parts = edit.split(|it| *it == BETWEEN);
    parts
        .filter_map(|it| str::from_utf8(it).ok())
        .filter(|it| is_value(it))
}
