//! Quotas on the data below prefixes.
//!
//! 1. A [rule](rules) divides keys into *accounts*: `users/{sub}/` has the account `users/ann/`.
//! 2. Each node sums the [weights](weight) of its objects and its history in a [ledger]. The sums
//!    are in memory only, and are counted anew after a start.
//! 3. A node that lacks some partitions adds the sums that its peers report.
//! 4. The coordinator of a write asks for a [verdict]. Replicas accept every delta, so quotas never
//!    keep copies apart.

pub(crate) mod error;
pub(crate) mod folder_count;
pub(crate) mod ledger;
pub(crate) mod rules;
pub(crate) mod table;
pub(crate) mod verdict;
pub(crate) mod weight;
