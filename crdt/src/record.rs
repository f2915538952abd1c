//! Records: registers with a JSON object, of which concurrent updates merge field by field.
//!
//! An update writes the whole object to the register, so that every reader of registers can read a
//! record. A map beside the register, the *edits*, has the fields that updates have changed.
//! `sync/leaf/src/fields.rs` writes and merges them.

use crate::{Dot, Kind, Object, Op, OrMap, Value};

/// The start of all names among the edits. An update writes the field with only this name directly
/// before its register.
#[doc(hidden)]
pub const EDIT_MARK: &[u8] = b"\xff\0r";

#[doc(hidden)]
impl Object {
    /// Returns the edits, if this is a record that has any.
    pub fn record_edits(&self) -> Option<&OrMap> {
        self.as_map().filter(|it| {
            self.as_register().is_some() && it.get(Kind::Register, EDIT_MARK).is_some()
        })
    }

    /// Returns the mark of the update that writes the register with this dot.
    pub fn update_mark(&self, put: Dot) -> Option<&[u8]> {
        let Value::Register(marks) = self.as_map()?.get(Kind::Register, EDIT_MARK)? else {
            return None;
        };
        let before = Dot::new(put.replica, put.counter.checked_sub(1)?);
        marks
            .siblings()
            .find(|it| it.0 == before)
            .map(|it| it.2.as_slice())
    }

    /// Returns the values that applications see, which are all but the edits of a record.
    pub fn shown_values(&self) -> impl Iterator<Item = &Value> {
        let has_edits = self.record_edits().is_some();
        self.values()
            .filter(move |it| !has_edits || it.kind() != Kind::Map)
    }

    /// Whether an operation is part of an update, and may thus create a value of a second kind.
    pub(crate) fn is_update(&self, op: &Op, dot: Dot) -> bool {
        if let Op::Field { name, .. } = op {
            return name.starts_with(EDIT_MARK) && self.as_register().is_some();
        }
        matches!(op, Op::Put(_)) && self.update_mark(dot).is_some()
    }
}
