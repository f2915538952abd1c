//! Dots, contexts and the three dot stores from which all kinds are built.

mod context;
mod dot_fun;
mod dot_map;
mod dot_set;
mod dot_store;
mod few;
#[cfg(any(test, target_arch = "wasm32"))]
mod flat_map;
mod receipts;
mod runs;
mod state;
mod version_vector;

pub use context::{CausalContext, Causality};
pub use dot_fun::DotFun;
pub use dot_map::DotMap;
pub use dot_set::DotSet;
pub use dot_store::{Contexts, DotStore};
pub use receipts::{Receipt, Receipts};
pub use state::{Causal, Edit};
#[expect(deprecated, reason = "the type is kept for programs that use it")]
pub use version_vector::VersionVector;
