//! Meshwork for programs in C, and in all languages that can call C. The headers in `include/`
//! document each function.

mod answer;
mod leaf;
mod log;
#[cfg(feature = "node")]
mod node;

#[cfg(feature = "node")]
pub use node::*;
