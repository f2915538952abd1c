//! The rules for Meshwork inside a program in another language, which all bindings share.
//!
//! A Rust program ignores `SIGPIPE`, does not fork, and chooses its own panic hook and subscriber. A
//! host in C or Python does none of this, so the bindings keep their threads, descriptors, panics
//! and log apart from it.
//!
//! This crate is internal to the bindings, and its API can change with each release. The feature
//! `node` adds `GuestMesh`.

mod fork;
pub mod log;
#[cfg(feature = "node")]
mod mesh;
mod panics;
mod platform;
mod subscriber;
mod threads;

pub use fork::{OpenDescriptors, ParentOnly, Process};
#[cfg(feature = "node")]
pub use mesh::GuestMesh;
pub use panics::{catch_panic, silence_panics};
pub use threads::{on_quiet_thread, spawn_quiet};
