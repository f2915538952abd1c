//! The search of the law kit: it generates histories, runs them, and shrinks and reports failures.
//!
//! Use it through `meshwork_laws` or `meshwork_crdt::laws`. Items that those do not export may
//! change in any release.

mod effects;
mod enumerate;
mod generate;
mod history;
mod knowledge;
mod law;
mod model;
mod panics;
mod protocol;
mod report;
mod run;
mod search;
mod shrink;
mod signature;
mod tags;
mod target;

pub use history::{Hazard, History, ParseHistory};
pub use law::Law;
pub use protocol::{AdapterFault, Delivery};
pub use report::{Exercised, Failure, Report, ShownStep};

/// The interface to the two crates of the law kit.
#[doc(hidden)]
pub mod internals {
    pub use crate::generate::Dice;
    pub use crate::knowledge::PARTS_MAX;
    pub use crate::model::{MODEL_REPLICAS, Model, falsify};
    pub use crate::panics::catch_panic;
    pub use crate::protocol::{Answer, Endpoint, Input, Payload, Request, Verb, payload};
    pub use crate::report::diagram;
    pub use crate::search::Search;
}
