//! A *leaf* is a durable replica of some keys of a Meshwork mesh, for small devices.
//!
//! Reads and writes work without a network. One thread syncs them with any one member, over an
//! encrypted WebSocket. Create the ticket on a member:
//!
//! ```text
//! meshwork invite --leaf --uses 10000 --expires 365d --write 'fleet/{id}/' --read config/
//! ```
//! ```no_run
//! # let ticket = String::new();
//! let leaf = meshwork_leaf::Leaf::open_or_join("data", &ticket)?;
//! leaf.own().counter("door-openings").add(1)?;
//! leaf.own().put("position", [52.5, 13.4])?;
//! for change in leaf.watch("config/") {
//!     println!("{} is now {:?}", change.key, change.get::<String>()?);
//! }
//! # Ok::<(), meshwork_leaf::LeafError>(())
//! ```
//!
//! A [`Log`] takes readings that the device need not keep. [`Leaf::upload`] sends a file, and
//! [`Leaf::download`] fetches a file.
//!
//! The leaf prints nothing. It reports connections, refusals and damage as `tracing` events, in the
//! span `leaf` with its id.
//!
//! The feature `tls` (on by default) reaches members on port 443, and `document` edits documents.

mod cancel;
#[doc(hidden)]
pub mod channel;
mod closing;
mod connection;
mod device;
mod dial;
mod download;
mod error;
mod frames;
mod leaf;
mod log;
#[doc(hidden)]
pub mod nearby;
mod options;
#[doc(hidden)]
pub mod packing;
mod parts;
mod piece_size;
mod platform;
#[doc(hidden)]
pub mod proxy;
mod scout;
mod segments;
mod socket;
mod state;
mod store;
mod terms;
mod ticket;
#[cfg(feature = "tls")]
mod tls;
mod transaction;
mod uploads;
mod values;
mod watch;

pub use cancel::Canceller;
pub use download::Downloaded;
pub use error::LeafError;
pub use leaf::{Leaf, LeafStatus};
pub use log::Log;
pub use meshwork_crdt::{self as crdt, Kind, Op, Value};
pub use meshwork_leaf_core::{
    Denial, LeafId, LeafLimit, Refusal, RefusedChange, UploadRefusal, WhenFull,
};
pub use meshwork_sync::SchemaViolation;
pub use options::LeafOptions;
#[doc(hidden)]
pub use ticket::LeafTicket;
pub use uploads::Upload;
pub use values::{Counter, CustomValue, Flag, Keys, List, Register, Set};
pub use watch::{Change, Watch};

#[cfg(test)]
mod tests;
