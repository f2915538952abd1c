//! The start of a node, which puts all other parts together.

#[cfg(feature = "blocking")]
pub(crate) mod blocking;
pub(crate) mod builder;
mod store;
