//! The one account of where the copies of a content are, and whether they suffice.
//!
//! Each holder records the *location* of its copy beside the [references](uses)
//! of the content. [`verdict::copies`] judges such a record. Repair, each wait, each report and each step that
//! can end a last copy use its verdict.
//!
//! * A holder adds its location after the flush, and removes it before it deletes the copy.
//! * A location counts only while a member publishes the id of its store. A removal, a wiped disk or
//!   the return from a snapshot thus voids all locations of a member at once.
//! * The answer of a member overrides its location.
//! * A location never permits a deletion. That needs the [promises](crate::holders::plan) of other holders.
//!
//! Waits [find](finding) the copies of some contents. Reports take a [`census`] of all contents.
#![allow(missing_docs, reason = "internal")]

pub(crate) mod census;
pub(crate) mod finding;
pub(crate) mod map;
pub(crate) mod record;
mod removal;
pub(crate) mod survey;
pub(crate) mod uses;
pub(crate) mod verdict;
