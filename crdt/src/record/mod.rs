//! Records: registers with a JSON object, of which concurrent updates merge field by field.
//!
//! An update writes the whole record to the register, so that every reader of registers can read
//! it. Most of these values are copies, and a copy is not a write. The update therefore also writes
//! a *manifest*, which names the original write of each value, and all writes that the update has
//! seen. A register and its manifest are one state of an observed-remove map: in a join, a value
//! stays unless another state has seen its write and no longer has it. Each state is complete, so a
//! gap between deltas loses no value.
//!
//! A `put` or a deletion has no manifest. It removes the *witnesses* of the writes that it has
//! seen, which marks the copies of these writes in concurrent updates as replaced.
//!
//! Source: Almeida, Shoker, Baquero, "Delta state replicated data types" (2018). Where we differ:
//! an inner object stays a single value until an update writes a path inside it.

// In reading order: the request, the values of one field, the tree of fields, its stored form, and
// then reading, writing, and the updates of releases without manifests.
mod update;

mod cells;
mod json;
mod tree;

mod manifest;

mod proof;
mod read;
mod write;

mod adopt;
pub(crate) mod inspect;

pub use json::{Container, JsonFields, json_fields};
pub use update::{FieldEdit, RecordUpdate};
pub use write::Requeued;
