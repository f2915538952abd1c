//! Superseded states of keys, which can be restored for a while.
//!
//! 1. Before a replica merges a deletion or an overwrite, it adds the previous state to the same
//!    batch ([`keeping`]), if its [`verdict`] says so. So does the writer of a late renewal
//!    ([`renewals`]). Later states thin out the [`staggered`] ones.
//! 2. Each replica answers queries from its own records ([`reading`]), and the coordinator merges
//!    the answers.
//! 3. States are collected when the retention time of their namespace ends, or when all of them
//!    together take too much space, the oldest first.
//! 4. Each replica notes the [`gaps`] that this leaves among the versions of files.
//!
//! **Invariant:** superseded states are no part of the merged state. Versions, anti-entropy and
//! tombstone collection do not depend on them.

pub(crate) mod effects;
pub(crate) mod gaps;
pub(crate) mod keeping;
pub(crate) mod late_renewals;
mod late_versions;
mod lately_kept;
pub(crate) mod log;
#[cfg(test)]
mod log_tests;
mod lost_deletions;
mod originals;
mod pending;
pub(crate) mod reading;
pub(crate) mod renewals;
mod segment;
mod staggered;
#[cfg(test)]
mod staggered_tests;
mod state;
#[cfg(test)]
mod tests;
mod thinning;
pub(crate) mod verdict;
