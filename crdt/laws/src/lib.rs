//! Fuzzes a merge function or a CRDT, and reports the smallest history in which it fails.
//!
//! In a history, two to five replicas write, restart, and receive each other's messages late,
//! repeatedly or out of order. The laws need no model:
//!
//! * Replicas that have the same writes read the same value.
//! * A restart and a refused write change no read.
//! * A [tag](Picker::tag) stays until a write that saw it removes it, and then does not return.
//! * The invariant of the application holds after every step, and no call panics.
//!
//! | subject | type |
//! | --- | --- |
//! | `merge(a, b)` or `merge(base, a, b)` | [`Merging`] |
//! | live objects with messages | [`Adapter`] |
//! | an application on Meshwork's records | [`Records`] |
//! | a `Lawful` type of `meshwork_crdt` | [`Joining`] |
//!
//! Pass it to [`assert_laws`] in a test, to [`fuzz`] under cargo-fuzz, or to [`serve`] for
//! `meshwork laws check`.
//!
//! # Examples
//! ```
//! use std::collections::BTreeSet;
//! use meshwork_laws::{Merging, assert_laws};
//!
//! let cart = Merging::new(BTreeSet::new(), |a, b| a | b);
//! assert_laws(&cart.write("add", |cart, pick| cart.insert(pick.tag()).then_some(())));
//! ```

mod adapter;
mod entries;
mod enumerate;
mod generate;
mod history;
mod joining;
mod knowledge;
mod law;
mod merging;
mod picker;
mod protocol;
mod records;
mod report;
mod run;
mod search;
mod served;
mod shrink;
mod tags;
mod target;

pub use adapter::Adapter;
pub use entries::{assert_laws, assert_replay, check, fuzz, serve};
pub use history::{Hazard, History, ParseHistory};
pub use joining::Joining;
pub use law::Law;
pub use merging::Merging;
pub use picker::Picker;
pub use protocol::{AdapterFault, Delivery};
pub use records::{Records, Transaction};
pub use report::{Exercised, Failure, Report, ShownStep};
pub use serde_json::{Value, json};

/// The parts with which the program `meshwork` tests another process.
#[doc(hidden)]
pub mod internals {
    pub use crate::protocol::{Answer, Endpoint, Request, Verb};
    pub use crate::search::Search;
}
