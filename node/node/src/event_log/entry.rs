//! An entry of a log, as readers get it.

use meshwork_crdt::Object;
use meshwork_leaf_core::internals::ESTIMATE_MARK;
use meshwork_sync::EntryId;
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

/// An entry of an [`EventLog`](crate::EventLog).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogEntry {
    /// The id, which determines the order of the entries.
    pub id: EntryId,
    /// Whether the entry belongs before one that the reader already has.
    pub late: bool,
    /// Whether the entry is a reading with a time that its device could not verify.
    pub estimated: bool,
    /// The deadline of an entry that expires, in milliseconds since 1970.
    pub expires_ms: Option<u64>,
    #[doc(hidden)]
    pub json: Box<RawValue>,
}

impl LogEntry {
    /// Returns the entry in an object, or `None` if it was deleted.
    ///
    /// A node that lacks an entry cannot refuse a second write of its key. The first value counts
    /// then. A value that a program has written under such a name and that is not JSON appears as a
    /// text, or as `null` if it is of another kind.
    pub(super) fn of(id: EntryId, object: &Object) -> Option<Self> {
        if !object.has_value() {
            return None;
        }
        let values = object
            .as_register()
            .into_iter()
            .flat_map(|it| it.siblings());
        let first = values.min_by_key(|(dot, at, _)| (*at, *dot));
        let json = first.and_then(|(_, _, value)| {
            let json = serde_json::from_slice(value);
            json.or_else(|_| to_raw_value(&String::from_utf8_lossy(value)))
                .ok()
        });
        Some(Self {
            id,
            late: false,
            estimated: first.is_some_and(|it| it.2.ends_with(&[ESTIMATE_MARK])),
            expires_ms: object.expires_ms(),
            json: json.unwrap_or_default(),
        })
    }

    /// Returns the value in JSON.
    #[must_use]
    pub fn json(&self) -> &str {
        self.json.get()
    }

    /// Returns the value as a type of the application.
    ///
    /// # Errors
    /// The error of `serde_json` if the value does not fit the type.
    pub fn value<'a, T: Deserialize<'a>>(&'a self) -> Result<T, serde_json::Error> {
        serde_json::from_str(self.json())
    }
}
