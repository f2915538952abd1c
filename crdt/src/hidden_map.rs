//! The hidden map beside the register of a record, which the module `record` reads and writes.
//!
//! All entries are registers with names that begin with [`EDIT_MARK`]. An update writes them with
//! consecutive dots, in this order, and then writes the record:
//!
//! | rest of the name | entry | stays until |
//! | --- | --- | --- |
//! | `w` | the witness, which is empty | all values that it vouches for are replaced |
//! | `.` and a field | an edit, for releases without manifests | the field is written |
//! | `m` | the manifest | the next update |
//! | none | the mark, for releases without manifests | the next update |
#![cfg_attr(
    not(feature = "records"),
    expect(dead_code, reason = "only the merge reads the entries")
)]

use alloc::vec::Vec;

use crate::{Dot, Hlc, Kind, Object, Op, OrMap, Value};

/// The start of all names in the hidden map.
pub const EDIT_MARK: &[u8] = b"\xff\0r";
pub(crate) const WITNESS: &[u8] = b"\xff\0rw";
pub(crate) const EDIT: &[u8] = b"\xff\0r.";
pub(crate) const MANIFEST: &[u8] = b"\xff\0rm";

/// One of the concurrent values of an entry.
pub(crate) type Sibling<'a> = (Dot, Hlc, &'a Vec<u8>);

/// The name and the value of an entry.
pub(crate) type NewEntry = (Vec<u8>, Vec<u8>);

#[doc(hidden)]
impl Object {
    /// Returns the hidden map. It can outlast its register, if a deletion has missed an update.
    pub fn record_edits(&self) -> Option<&OrMap> {
        self.as_map().filter(|map| {
            let is_marked = self.as_register().is_some() && self.entry(EDIT_MARK).next().is_some();
            is_marked || map.fields().all(|it| it.1.starts_with(EDIT_MARK))
        })
    }

    /// Returns the values that applications see, which are all but the hidden map.
    pub fn shown_values(&self) -> impl Iterator<Item = &Value> {
        let has_edits = self.record_edits().is_some();
        self.values()
            .filter(move |it| !has_edits || it.kind() != Kind::Map)
    }

    /// Whether applications see a value. Replication compares [`Object::has_value`] instead.
    pub fn shows_value(&self) -> bool {
        self.shown_values().next().is_some()
    }

    /// Whether an operation is part of an update that a leaf without manifests has queued.
    pub(crate) fn is_update(&self, op: &Op, dot: Dot) -> bool {
        if let Op::Field { name, .. } = op {
            let fits = self.as_register().is_some() || !self.shows_value();
            return name.starts_with(EDIT_MARK) && fits;
        }
        matches!(op, Op::Put(_)) && self.mark_of(dot).is_some()
    }

    /// Returns the mark of the update that has written the register with this dot.
    pub(crate) fn mark_of(&self, register: Dot) -> Option<&[u8]> {
        self.entry_before(EDIT_MARK, register, 1)
    }

    pub(crate) fn manifest_of(&self, register: Dot) -> Option<&[u8]> {
        self.entry_before(MANIFEST, register, 2)
    }

    fn entry_before(&self, name: &[u8], register: Dot, dots: u64) -> Option<&[u8]> {
        let dot = Dot::new(register.replica, register.counter.checked_sub(dots)?);
        self.entry(name)
            .find(|it| it.0 == dot)
            .map(|it| it.2.as_slice())
    }

    pub(crate) fn entry<'a>(&'a self, name: &[u8]) -> impl Iterator<Item = Sibling<'a>> + use<'a> {
        siblings(self.as_map().and_then(|it| it.get(Kind::Register, name)))
    }

    /// Returns the name of each field that has edits, with these edits.
    pub(crate) fn edits(&self) -> impl Iterator<Item = (&str, Vec<Sibling<'_>>)> {
        let entries = self.as_map().into_iter().flat_map(OrMap::fields);
        entries.filter_map(|(_, name, value)| {
            let name = str::from_utf8(name.strip_prefix(EDIT)?).ok()?;
            Some((name, siblings(Some(value)).collect()))
        })
    }

    pub(crate) fn registers(&self) -> impl Iterator<Item = Sibling<'_>> {
        siblings(self.value(Kind::Register))
    }
}

fn siblings(value: Option<&Value>) -> impl Iterator<Item = Sibling<'_>> {
    let register = match value {
        Some(Value::Register(register)) => Some(register),
        Some(_) | None => None,
    };
    register.into_iter().flat_map(|it| it.siblings())
}
