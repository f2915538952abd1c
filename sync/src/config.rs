//! Settings of the replication engine, and the limits that keep it bounded.
//!
//! The recipe "Add a setting" in `docs/recipes.md` lists all places that a new setting needs.

use core::time::Duration;

/// Settings of the replication engine.
///
/// The defaults suit all nodes from small edge devices to cloud machines.
#[derive(Clone, Debug)]
pub struct Config {
    /// Replicas of each key. More replicas survive more failures, and multiply the cost in disk
    /// space and traffic. Default 3.
    pub replication_factor: usize,
    /// Memory for decoded objects. The default has room for some 40,000 small ones. Less memory
    /// means more reads from the disk. Default 32 MiB, which a node raises to a 32nd of the memory
    /// of its machine, up to 1 GiB.
    pub object_cache_bytes: usize,
    /// Maximum size in bytes of one value that an application writes. While a value is written and
    /// sent, a node holds it in memory several times. Default 16 MiB.
    pub value_bytes_max: usize,
    /// Maximum size of one object in bytes. A write that would exceed it is refused. Default 32
    /// MiB.
    pub object_bytes_max: usize,
    /// Maximum number of deltas that wait for one connected peer. For an offline peer, the limit is
    /// a sixteenth of this. Older deltas are replaced by hints for their keys, and later by hints
    /// for partitions. A higher limit keeps the recovery from longer outages cheap, and takes
    /// memory and disk space for each offline peer. Default 1,000,000.
    pub outbox_entries_max: usize,
    /// Memory for waiting deltas in bytes. Other deltas are read back from the store, where those
    /// for one peer may take 16 times as much. Default 8 MiB.
    pub outbox_cache_bytes: usize,
    /// Maximum size in bytes of the items in one push, except for a single longer value. Larger
    /// pushes use the link better, and smaller ones delay other messages less. Default 256 KiB.
    pub push_bytes_max: usize,
    /// Maximum number of unacknowledged pushes to a peer on the local network. Default 8.
    pub pushes_in_flight_max: usize,
    /// Silence after which an unacknowledged push is sent again. Merging it twice has no effect.
    /// Default 5 s.
    pub push_timeout: Duration,
    /// Time after which a read that needs one answer asks the other replicas, too. It is up to ten
    /// times as long if the first replica is known to be slow. Default 100 ms.
    pub hedge_after: Duration,
    /// How long a write on a node without a copy waits for the present value before it goes ahead
    /// without it. It is up to four times as long if the replicas are known to be slow. Default 500
    /// ms.
    pub fetch_timeout: Duration,
    /// How long a request at level `any` waits for a replica before this node answers alone. A
    /// longer wait gives newer answers on slow links. A shorter one answers sooner when a peer has
    /// failed and its failure has not been detected yet. Default 1 s.
    pub patience: Duration,
    /// Time between syncs with each replica. The first sync on a new connection begins after a
    /// thirtieth of this time. A shorter period finds losses sooner, and costs a small message for
    /// each sync. Default 30 s.
    pub anti_entropy_period: Duration,
    /// How far the timestamp of a peer may be ahead of this node's wall clock. Default 60 s.
    pub drift_max: Duration,
    /// Time without use after which a copy of a key that is not placed on this node is handed over.
    /// If it was read or written here, it then stays in the cache, up to `copies_bytes_max`. Other
    /// copies are dropped. Default 10 min.
    pub stray_idle: Duration,
    /// Disk space in bytes for cached copies, which are copies of keys that are placed on other
    /// nodes and were read or written here. They make these keys available offline. The least
    /// recently used copies are evicted first. 0 disables the cache. Default 64 MiB.
    pub copies_bytes_max: usize,
    /// Disk space in bytes for the superseded states of keys, which can be restored. The oldest
    /// states are deleted first, overwritten ones before deleted ones. A state that is longer than
    /// 64 MiB, or than a quarter of this limit, is not kept. 0 disables the history. Default 4 GiB.
    pub history_bytes_max: u64,
    /// Maximum number of requests in progress. Further requests are refused as busy. Default
    /// 16,384.
    pub requests_max: usize,
    /// Maximum number of prefixes that one peer may watch on this node. Default 64.
    pub watches_per_peer_max: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            replication_factor: 3,
            object_cache_bytes: 32 << 20,
            value_bytes_max: 16 << 20,
            object_bytes_max: 32 << 20,
            outbox_entries_max: 1_000_000,
            outbox_cache_bytes: 8 << 20,
            push_bytes_max: 256 << 10,
            pushes_in_flight_max: 8,
            push_timeout: Duration::from_secs(5),
            hedge_after: Duration::from_millis(100),
            fetch_timeout: Duration::from_millis(500),
            patience: Duration::from_secs(1),
            anti_entropy_period: Duration::from_secs(30),
            drift_max: Duration::from_secs(60),
            stray_idle: Duration::from_secs(600),
            copies_bytes_max: 64 << 20,
            history_bytes_max: 4 << 30,
            requests_max: 16_384,
            watches_per_peer_max: 64,
        }
    }
}
