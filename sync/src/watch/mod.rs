//! Reports of changes to applications on this node and on other members.
//!
//! 1. An application watches a prefix. This node subscribes to the prefix at the
//!    [members that hold data](sources).
//! 2. A replica that merges a change reports the key and the digest of its new version to every
//!    subscriber that may read the key, once the change is durable.
//! 3. The subscriber passes on the first report of each version, and drops the others.
//! 4. The [order of changes](recent) tells a client that was away which keys have changed since.
//!
//! **Invariant:** a cursor never skips a change. If changes may be missing, the cursor is refused,
//! and the client reads all keys again.
//!
//! [Topics](topics) use the same connections for messages that are not stored.

pub(crate) mod deadlines;
pub(crate) mod feed;
pub(crate) mod order;
pub(crate) mod recent;
pub(crate) mod sources;
pub(crate) mod subscriptions;
pub(crate) mod topics;

use crate::identity::Identity;
use crate::io::Io;
use crate::storage::Storage;
use crate::store::ReadStore;
use crate::watch::deadlines::DeadlineFeed;
use crate::watch::feed::Feed;
use crate::watch::recent::Recent;
use crate::watch::sources::Sources;
use crate::watch::topics::Topics;

/// The subscriptions, the order of changes, and the topics.
#[derive(Debug)]
pub(crate) struct Watch {
    feed: Feed,
    sources: Sources,
    topics: Topics,
    recent: Recent,
    deadlines: DeadlineFeed,
}

impl Watch {
    /// A number that increases with each crash.
    pub(crate) const fn run(&self) -> u64 {
        self.recent.run
    }

    pub(crate) fn open(identity: &Identity, storage: &Storage, io: &Io) -> Result<Self, ReadStore> {
        let (names, last_dot) = (storage.names(), storage.last_dot());
        Ok(Self {
            feed: Feed::default(),
            sources: Sources::default(),
            topics: Topics::default(),
            recent: Recent::restore(io.store(), identity.replica, names, last_dot)?,
            deadlines: DeadlineFeed::default(),
        })
    }
}
