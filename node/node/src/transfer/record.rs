//! The record of a content, as members tell it to each other.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The way in which a member has a content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CopyKind {
    /// As a file of a synced folder. A user can change it, so it counts only for a current version.
    Folder,
    /// In its data folder.
    Stored,
}

/// The record of one copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CopyLocation {
    pub store: u64,
    pub kind: CopyKind,
}

/// The durable facts about a content.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ContentRecord {
    pub locations: BTreeSet<CopyLocation>,
    /// The number of copies that the namespaces of its files demand. It is 0 without a reference.
    pub copies: usize,
    /// Whether a current version has the content. Otherwise only the history needs it.
    pub is_current: bool,
}
