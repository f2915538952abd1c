//! The facts about a record that schemas and invitations need.

use alloc::string::String;
use alloc::vec::Vec;

use super::json::{Container, canonical};
use super::read::RecordState;
use crate::Object;

/// Returns one spelling for equal JSON values.
pub fn canonical_json(json: &str) -> String {
    canonical(json)
}

/// Whether the delta of an update writes an outermost field, and does not only copy it.
pub fn writes_field(delta: &Object, name: &str) -> bool {
    delta.edits().any(|it| it.0 == name)
}

/// Whether a record keeps the name of a removed field, or a removed element of a set.
pub fn has_removed_names(object: &Object) -> bool {
    let mut open = Vec::from_iter(
        object
            .record_edits()
            .map(|_| RecordState::of(object).fields),
    );
    while let Some(members) = open.pop() {
        for member in members.named.into_values() {
            if member.cells.0.iter().all(|it| it.json.is_empty()) {
                return true;
            }
            open.extend(member.inner.into_iter().map(|it| it.1));
        }
    }
    false
}

/// Returns the paths of the arrays in a record that merge by element.
pub fn merged_sets(object: &Object) -> Vec<Vec<String>> {
    let (mut sets, mut open) = (
        Vec::new(),
        Vec::from([(Vec::new(), RecordState::of(object).fields)]),
    );
    while let Some((above, members)) = open.pop() {
        for (name, member) in members.named {
            for (container, inner) in member.inner {
                let path = [&above, core::slice::from_ref(&name)].concat();
                match container {
                    Container::Set => sets.push(path),
                    Container::Object => open.push((path, inner)),
                }
            }
        }
    }
    sets
}
