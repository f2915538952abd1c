//! The signed-in users that a node has served since its start.

use serde::{Deserialize, Serialize};

/// The signed-in users of this node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UserList {
    /// The first matching users, ordered by their latest refusal and then their latest contact.
    pub users: Vec<SignedInUser>,
    /// The number of matching users.
    pub total: usize,
}

/// The activity of a user on this node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SignedInUser {
    /// The subject of the user's token.
    pub user: String,
    /// The name in the token of a user that may share. Most providers let users choose it.
    pub name: Option<String>,
    /// The time of the latest contact, in milliseconds since 1970.
    pub seen_ms: u64,
    /// The connected replicas, and the latest disconnected ones.
    pub replicas: Vec<UserReplica>,
    /// The number of refused writes.
    pub refused: u64,
    /// The latest different refusals, the newest first.
    pub refusals: Vec<RefusedWrite>,
}

/// A replica of the JavaScript client.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UserReplica {
    /// The id of the replica.
    pub id: String,
    /// The number of its open sockets.
    pub open: usize,
    /// The time at which it last connected or disconnected, in milliseconds since 1970.
    pub since_ms: u64,
}

/// A write that this node has refused.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RefusedWrite {
    /// The key, or else the path of the request. It is cut after 300 bytes.
    pub key: String,
    /// The reason that the client was given. It is cut after 300 bytes.
    pub reason: String,
    /// `HTTP`, `automerge`, or `replica` and its id.
    pub via: String,
    /// The time of the latest attempt, in milliseconds since 1970.
    pub at_ms: u64,
}
