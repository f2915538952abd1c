//! Requests for names, and for the replicas of a key.

use core::time::Duration;

use meshwork_membership::NodeId;

use crate::key::Prefix;
use crate::request::Level;

/// A request for a page of names, in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct List {
    /// The prefix of the keys to list; `None` lists the namespaces.
    pub prefix: Option<Prefix>,
    /// The page contains only names after this one.
    pub after: Option<Vec<u8>>,
    /// The maximum number of names, up to 1,000, or 16,384 if replicas are distant.
    pub names_max: usize,
    /// The number of copies of each partition that must take part. [`Level::Any`] reads as many as
    /// [`Level::Quorum`] if they are reachable.
    pub level: Level,
    /// The maximum time until the answer, from now.
    pub timeout: Duration,
}

/// A page of names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    /// The names of keys within the namespace, or of namespaces, in their order.
    pub names: Vec<Vec<u8>>,
    /// The name after which the next page begins; `None` if no names follow. More names may follow
    /// even if this page has fewer than requested, or none.
    pub next: Option<Vec<u8>>,
    /// The number of partitions, of 4,096, of which no complete copy could be read. Their names may
    /// be missing.
    pub missing: usize,
    /// Whether too few copies of some partition were read. The list may then be outdated, and lack
    /// names that other replicas have.
    pub stale: bool,
}

/// The state of one replica's copy of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Copy {
    /// The copy has every write that any of the answering replicas has.
    Whole,
    /// The copy lacks some of these writes, or the replica has no copy.
    Behind,
    /// The replica has not answered.
    Unknown,
}

/// The replicas of a key, and the state of each copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Located {
    /// The nodes on which the key is placed.
    pub replicas: Vec<(NodeId, Copy)>,
    /// The nodes that mirror the key according to the setting of its namespace, and this node if it
    /// mirrors the key. They do not count towards any consistency level, and were not asked.
    pub keepers: Vec<NodeId>,
    /// Whether the key was ever written, as far as these replicas know.
    pub is_known: bool,
}
