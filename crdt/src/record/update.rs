//! The request to write some fields of a record.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::json::{Container, depth, is_value, json_fields};
use crate::op::within;
use crate::{ApplyOp, Bound};

/// Writes to some paths of a record. Leaves store it, so the order of the fields is a format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordUpdate {
    /// The writes, in their order.
    pub edits: Vec<FieldEdit>,
    /// Whether the update is refused if the key has no record.
    pub must_exist: bool,
}

/// A write to one path. It creates the containers on the path, in place of any other values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldEdit {
    /// The containers from the record downwards, each with the name of a member.
    pub path: Vec<(Container, String)>,
    /// The value, or an empty text to remove it. A lone `{` or `[` only creates that container.
    pub json: String,
}

impl RecordUpdate {
    /// Maximum number of nested objects and arrays, including the record. It bounds the recursion.
    pub const DEPTH_MAX: usize = 100;
    /// Maximum number of outermost fields in one update. Each takes a dot.
    pub const FIELDS_MAX: usize = 498;

    /// Returns the update that replaces each field of a JSON object as a whole.
    ///
    /// # Errors
    /// [`ApplyOp::NoRecord`] if the bytes are no JSON object.
    pub fn of_fields(json: &[u8]) -> Result<Self, ApplyOp> {
        let mut update = Self::default();
        for (name, value) in json_fields(json).ok_or(ApplyOp::NoRecord)? {
            update.push([(Container::Object, name)].into(), value.get());
        }
        Ok(update)
    }

    /// Returns the update for a JSON Merge Patch (RFC 7396): inner objects name inner fields, and
    /// `null` removes a field.
    ///
    /// # Errors
    /// The bytes are no JSON object, or are nested too deeply, or their paths are too long.
    pub fn of_merge_patch(json: &[u8]) -> Result<Self, ApplyOp> {
        let json = str::from_utf8(json).or(Err(ApplyOp::NoRecord))?;
        within(Bound::Depth, depth(json), Self::DEPTH_MAX)?;
        let mut update = Self::default();
        update.push_patch(&[], json, &mut 0)?;
        Ok(update)
    }

    fn push_patch(
        &mut self,
        above: &[(Container, String)],
        json: &str,
        path_bytes: &mut usize,
    ) -> Result<(), ApplyOp> {
        let fields = json_fields(json.as_bytes()).ok_or(ApplyOp::NoRecord)?;
        if fields.is_empty() && !above.is_empty() {
            self.push(above.into(), Container::Object.bracket());
        }
        for (name, value) in fields {
            let path = [above, &[(Container::Object, name)]].concat();
            *path_bytes += path
                .iter()
                .map(|it| size_of_val(it) + it.1.len())
                .sum::<usize>();
            within(Bound::Bytes, *path_bytes, PATH_BYTES_MAX)?;
            match value.get() {
                "null" => self.push(path, ""),
                inner if inner.starts_with('{') => self.push_patch(&path, inner, path_bytes)?,
                value => self.push(path, value),
            }
        }
        Ok(())
    }

    pub(super) fn push(&mut self, path: Vec<(Container, String)>, json: &str) {
        let json = json.into();
        self.edits.push(FieldEdit { path, json });
    }

    /// Returns one update with the effect of this one and a later one.
    #[must_use]
    pub fn then(mut self, later: &Self) -> Self {
        let mut written = BTreeSet::new();
        for edit in &later.edits {
            written.insert((&*edit.path, Container::of_bracket(&edit.json)));
        }
        self.edits.retain(|FieldEdit { path, json }| {
            let mut above = (1..=path.len()).filter_map(|steps| path.get(..steps));
            !above.any(|it| written.contains(&(it, None)))
                && !written.contains(&(path, Container::of_bracket(json)))
        });
        self.edits.extend_from_slice(&later.edits);
        self
    }

    /// Returns the names of the outermost fields that the update writes.
    pub(super) fn names(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        names.extend(
            self.edits
                .iter()
                .filter_map(|it| Some(&*it.path.first()?.1)),
        );
        names
    }

    /// Checks the form and the limits of the update.
    ///
    /// # Errors
    /// A path or a value is malformed, or the update exceeds a limit.
    pub fn check(&self) -> Result<(), ApplyOp> {
        for FieldEdit { path, json } in &self.edits {
            within(Bound::Depth, path.len() + depth(json), Self::DEPTH_MAX)?;
            let is_sound = match path.iter().position(|it| it.0 == Container::Set) {
                Some(at) => at > 0 && at + 1 == path.len() && is_value(json),
                None => {
                    !path.is_empty() && (is_value(json) || Container::of_bracket(json).is_some())
                }
            };
            is_sound.then_some(()).ok_or(ApplyOp::NoRecord)?;
        }
        let max = Self::FIELDS_MAX;
        (self.names().len() <= max)
            .then_some(())
            .ok_or(ApplyOp::TooMany { max })
    }
}

/// The memory for the paths of a merge patch. Each path repeats the names above its field.
const PATH_BYTES_MAX: usize = 16 << 20;
