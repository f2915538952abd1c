//! Projects: prefixes that signed-in users share with each other.
//!
//! A project is the prefix `ROOT/@CREATOR/ID/`. Its name states its first [`owner`], so its
//! creation needs no record, and no two users can claim it. The [`record`] of a project decides the
//! rights of all other [users](user). An index for each user only lists the records to read. Both
//! are in the namespace of fleets, which neither applications nor limited members can write.
//!
//! The [`requests`] of users change the records, and open streams [`follow`] them.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

pub(crate) mod deletion;
pub(crate) mod follow;
pub(crate) mod owner;
pub(crate) mod record;
pub(crate) mod requests;
pub(crate) mod user;
