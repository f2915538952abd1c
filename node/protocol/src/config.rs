//! Settings of a node and its parts.

use super::links::LinkConfig;

/// Bits of [`meshwork_membership::Meta::roles`].
pub mod roles {
    /// The node holds replicas of the partitions that are placed on it.
    pub const STORAGE: u32 = 1;
    /// The node may become a voter of the strong group.
    pub const VOTER: u32 = 2;
}

/// Settings of the cores inside a node.
#[derive(Clone, Debug, Default)]
pub struct NodeConfig {
    /// Membership: periods and limits.
    pub membership: meshwork_membership::Config,
    /// Replication: replicas, caches and limits.
    pub replication: meshwork_sync::Config,
    /// The strong group: its timeouts and the size of its state.
    pub strong: meshwork_strong::GroupConfig,
    /// Connections: the number that an idle node keeps.
    pub links: LinkConfig,
}
