//! Access tokens for applications, their rights, and the end of these rights.

pub(crate) mod authority;
pub(crate) mod origin;
pub(crate) mod rights;
pub(crate) mod tokens;

pub use tokens::{AccessToken, CreateToken};
