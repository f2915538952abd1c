//! Callers that wait for changes since a cursor.

use meshwork_protocol::Node;
use meshwork_sync::internals::reported_since;
use meshwork_sync::{ChangedSince, Cursor, LostPlace, Prefix};
use tokio::sync::oneshot;

use super::reply;

/// The cursor of a request for changes, and when the request is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Since {
    /// Return only the present cursor, without changes.
    Now,
    /// Return the known changes at once, even if there are none.
    Known(Cursor),
    /// Wait until there is a change.
    Next(Cursor),
}

/// The changes that a watch promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchCoverage {
    /// Each change in the mesh. After any possible gap, the watch lists all keys.
    Complete,
    /// The changes that reach this node. The watch lists no keys, so its snapshots are empty.
    Reported,
}

/// A request for the changes under a prefix. If the prefix belongs to a strong namespace, the
/// request is dropped without an answer.
#[derive(Debug)]
pub struct Follower {
    pub(crate) prefix: Prefix,
    pub(crate) since: Since,
    pub(crate) coverage: WatchCoverage,
    pub(crate) answer: oneshot::Sender<Result<ChangedSince, LostPlace>>,
}

/// The requests that have no answer yet.
#[derive(Debug, Default)]
pub(super) struct Followers {
    waiting: Vec<Follower>,
    /// The position in the order of changes at which all requests were last checked.
    settled: (u64, u64),
}

impl Followers {
    pub(super) fn add(&mut self, node: &Node, follower: Follower) {
        self.waiting.extend(follower.look(node));
    }

    /// Answers the requests for which there are changes.
    pub(super) fn tell(&mut self, node: &Node) {
        let settled = node.replication().changes_settled();
        if self.waiting.is_empty() || self.settled == settled {
            return;
        }
        self.settled = settled;
        self.look(node);
    }

    /// Checks all requests, and drops those of callers that have gone.
    pub(super) fn look(&mut self, node: &Node) {
        let waiting = core::mem::take(&mut self.waiting);
        let still = waiting
            .into_iter()
            .filter_map(|follower| follower.look(node));
        self.waiting = still.collect();
    }
}

impl Follower {
    /// Answers the request, or returns it if it must wait.
    fn look(mut self, node: &Node) -> Option<Self> {
        let replication = node.replication();
        if self.answer.is_closed()
            || replication
                .policies()
                .policy(&self.prefix.namespace)
                .is_strong()
        {
            return None;
        }

        let changed_since = |cursor| match self.coverage {
            WatchCoverage::Complete => replication.changed_since(&self.prefix, cursor),
            WatchCoverage::Reported => reported_since(replication, &self.prefix, cursor),
        };
        let changed = match self.since {
            Since::Now => {
                let keys = Vec::new();
                replication
                    .cursor(&self.prefix)
                    .map(|upto| Ok(ChangedSince { keys, upto }))
            }
            Since::Known(cursor) => Some(changed_since(cursor)),
            Since::Next(cursor) => match changed_since(cursor) {
                Ok(ChangedSince { keys, upto }) if keys.is_empty() => {
                    self.since = Since::Next(upto);
                    None
                }
                changed => Some(changed),
            },
        };
        match changed {
            Some(changed) => {
                reply(self.answer, changed);
                None
            }
            None => Some(self),
        }
    }
}
