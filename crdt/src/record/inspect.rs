//! The facts about an update that a schema needs.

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
