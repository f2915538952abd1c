//! The lowest layer of a Meshwork node: admission, addresses, clocks and platform calls.
//!
//! Applications use the crate `meshwork` or `meshwork-node`.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "an inner layer")]

pub mod address;
pub mod admission;
pub mod byte_size;
#[doc(hidden)]
pub mod internals;
pub mod locked;
mod piece_buffer;
pub mod platform;
pub mod retry;
pub mod splitmix;
mod tasks;
pub mod text;
pub mod wall_clock;
pub mod wall_timer;
