//! The reasons for which a node ends.

/// The reason for which a running node ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Ended {
    /// The node was stopped by its user or program.
    #[error("the node was stopped")]
    Stopped,
    /// The node was removed from the mesh, and the members refuse it. It can return with a ticket,
    /// and its stored data is kept.
    #[error(
        "this node was removed from its mesh. To come back, run `meshwork invite` \
         on a member, and `meshwork join TICKET` here; the data in this folder is kept"
    )]
    Removed,
    /// Another process uses the identity of this node, because the data folder or the key was
    /// copied.
    #[error(
        "another process runs with the same node key: this data folder is a copy. \
         Stop one of them. If this copy has taken writes, run it once without the other, which \
         merges them. To run a second node, join with a new ticket and an empty folder"
    )]
    Impostor,
    /// The storage thread has ended.
    #[error("the store has stopped: {0}")]
    Store(String),
}
