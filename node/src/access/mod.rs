//! Access tokens for applications, their rights, and the end of these rights.

mod authority;
mod rights;
mod tokens;

pub(crate) use authority::{Authority, DeadlineClock};
pub(crate) use rights::{Access, AccessDenied, Need, with_key};
pub use tokens::{AccessToken, CreateToken};
