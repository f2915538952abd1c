//! The verdict of a schema. The node brings the checker, so that leaves do not contain it.

use core::fmt::Debug;

use meshwork_crdt::Object;
use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::one_line::one_line;

/// A value breaks a rule of the schema for its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{key}: {}", one_line(.message))]
#[non_exhaustive]
pub struct SchemaViolation {
    /// The key.
    pub key: Key,
    /// The path of the field, such as `lines.3.price`. It is empty for the value as a whole.
    pub field: String,
    /// The keyword of the schema, such as `minimum`.
    pub rule: String,
    /// A sentence with the field, the rule and its demand.
    pub message: String,
}

/// Returns a violation, in the box that errors have.
pub fn violation(key: &Key, [field, rule, message]: [&str; 3]) -> Box<SchemaViolation> {
    Box::new(SchemaViolation {
        key: key.clone(),
        field: field.into(),
        rule: rule.into(),
        message: message.into(),
    })
}

/// The schemas for a write, with its writer.
pub trait WriteCheck: Debug + Send + Sync {
    /// Decides whether a delta may be merged into an object.
    ///
    /// # Errors
    /// The first rule that the write breaks.
    fn judge(&self, key: &Key, merge: [&Object; 2]) -> Result<(), Box<SchemaViolation>>;
}
