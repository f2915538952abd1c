//! Garbage collection: tombstones, old copies and expired keys.
//!
//! 1. A deleted key leaves a tombstone, without which an old copy would bring the key back.
//! 2. The first replica of a partition syncs it with all other replicas, and they exchange which
//!    writes each of them has [seen].
//! 3. Once every replica knows of the deletion by itself, the [tombstone](tombstones) is collected
//!    everywhere.
//! 4. A copy that is older than the deletion is recognized by the record of seen writes, and
//!    [dropped](crate::merge::collected).
//! 5. Some minutes after its deadline, an [expired](expiry) key is deleted by its first replica
//!    like by any client.
//! 6. [Leaves](leaves) take no part in syncs, and report instead which of their writes are settled.
//!
//! **Invariant:** a deleted value never returns, however long a member was offline. No clock
//! decides which data is collected, except for the deadlines of expiring keys.

pub(crate) mod expiry;
pub(crate) mod leaves;
pub(crate) mod seen;
pub(crate) mod tombstones;
