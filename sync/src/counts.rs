//! Counters about the engine.
//!
//! The recipe "Add a metric" in `docs/recipes.md` shows how to count something new.

meshwork_membership::counters! {
    /// Counters since the node was started, for metrics.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct Counts {
        /// Writes that this node has coordinated and merged.
        pub writes: u64,
        /// Writes that this node could send to replicas before its own disk had them.
        pub writes_sent_early: u64,
        /// Reads that this node has answered.
        pub reads: u64,
        /// Items that peers pushed and this node merged.
        pub items_received: u64,
        /// Items that peers pushed and this node refused.
        pub items_refused: u64,
        /// Items that this node pushed and peers refused.
        pub items_refused_by_peers: u64,
        /// Changes from peers with timestamps that are too far ahead of this node's clock. The
        /// clock does not follow them.
        pub clock_ahead: u64,
        /// Changes of this node with timestamps that peers found too far ahead. They mean that this
        /// node's clock is wrong.
        pub clock_ahead_by_peers: u64,
        /// Objects sent to replicas that a read found outdated.
        pub read_repairs: u64,
        /// Completed syncs with peers.
        pub comparisons: u64,
        /// Differences that syncs have found.
        pub differences: u64,
        /// Syncs that fell back to listing all versions.
        pub listings: u64,
        /// Damaged records that were found.
        pub damaged: u64,
        /// Keys that had other contents on another replica, although their versions were equal.
        pub divergent_keys: u64,
        /// Messages refused as malformed.
        pub malformed: u64,
        /// Expired keys that this node has deleted.
        pub expired: u64,
        /// Requests that reached their deadline.
        pub timeouts: u64,
    }
}
