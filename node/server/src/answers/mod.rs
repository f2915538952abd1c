//! The answers of the HTTP API. The server writes these types, and the command line reads them.
//!
//! A field that was added in a later release has a default, so that a program can read the answer
//! of an older node. Unknown fields are ignored. Answers that are also part of the Rust API, such
//! as [`Status`](meshwork_protocol::Status), are types of the modules that create them.
//!
//! A type parameter stands for JSON that the server writes without a copy of the data, and that a
//! client reads by the default type.

pub mod claims;
pub mod documents;
pub mod erasures;
pub mod failures;
pub mod files;
pub mod fleet;
pub mod folders;
pub mod history;
pub mod keys;
pub mod links;
pub mod logs;
pub mod members;
pub mod mesh_keys;
pub mod namespaces;
pub mod node;
pub mod projects;
#[cfg(feature = "query")]
pub mod queries;
pub mod queues;
pub mod quotas;
pub mod sagas;
pub mod schemas;
pub mod strong;
pub mod tokens;
pub mod users;
pub mod vectors;
pub mod watch;

use std::time::Duration;

pub use meshwork_node::internals::values::bytes;
use serde::{Deserialize, Serialize};

/// The answer to a request that was carried out and has no result.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Done {}

/// Returns a time in milliseconds, the unit of all answers.
pub(super) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

const fn is_zero(count: &usize) -> bool {
    *count == 0
}
