//! The events of streams that report changes and messages.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::bytes::Bytes;

/// The event `changed` of a watch without a cursor.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChangedKey<'a> {
    /// The key: `namespace/name`.
    pub key: Bytes<'a>,
}

/// The event `missed` of a watch without a cursor: changes may be lacking.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MissedChanges {
    /// An explanation for people.
    pub message: Cow<'static, str>,
}

/// The event `snapshot` of a watch with a cursor: all existing keys follow.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SnapshotBegins {
    /// The reason why the changes since the cursor are unknown; null if the client asked for all
    /// keys.
    pub why: Option<String>,
}

/// The event `up_to_date` of a watch with a cursor: all earlier changes were reported.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UpToDate {
    /// The place from which a watch can continue.
    pub cursor: String,
    /// The number of partitions, of 4,096, whose keys may be missing. Another snapshot follows once
    /// a complete replica can be asked.
    pub missing: usize,
}

/// The event `stale` of a watch: its server is cut off or full, or has recovered.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StaleWatch {
    /// Whether the changes at other servers follow only later.
    pub stale: bool,
}

/// The event `changed` of a watch of strong keys: the keys that were changed together.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChangedKeys<'a> {
    /// The revision of the change.
    pub revision: u64,
    /// The keys: `namespace/name`.
    pub keys: Vec<Bytes<'a>>,
}

/// The event `message` of a topic.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TopicMessage<'a> {
    /// The topic: `namespace/name`.
    pub topic: Bytes<'a>,
    /// The message.
    pub message: Bytes<'a>,
    /// The node on which the message was published.
    pub from: String,
}
