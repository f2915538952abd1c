//! Reads and writes for leaves, with a majority of the replicas or else without it.
//!
//! The failure detector needs many seconds to end a dead link. A gateway acts as if it were offline
//! as soon as its replicas stall, and its leaves keep their changes as held ones. Other members wait,
//! because they have no mirror of the records that expose clones.

use std::time::Duration;

use meshwork_crdt::internals::replica_ids::BUNDLED_ENTRIES;
use meshwork_crdt::{CausalContext, Object, Op};
use meshwork_membership::NodeId;
use meshwork_protocol::Node;
use meshwork_sync::{
    EntryId, Expires, Key, KeyChange, Level, ReadError, StoreFailure, Work, WriteError,
};

use super::gateways::is_gateway;
use crate::mesh::{Mesh, Options, RequestError};

/// The time for which a gateway waits for a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuorumWait {
    UntilStalled,
    /// For the retry of held data, which must get through a slow uplink, too.
    UntilTimeout,
}

type WrittenAt = Result<Level, RequestError<WriteError>>;
type ReadObject = Result<Object, RequestError<ReadError>>;

const CHECKED_EVERY: Duration = Duration::from_millis(25);

/// Whether enough replicas of a key are connected for a level, and a request should wait for them.
pub(super) fn reaches(node: &Node, me: NodeId, key: &Key, level: Level) -> bool {
    node.replication().reaches(key, level) && !is_stalled(node, me, key)
}

fn is_stalled(node: &Node, me: NodeId, key: &Key) -> bool {
    is_gateway(node, me) && node.replication().is_stalled(key)
}

fn has_complete_mirror(node: &Node, key: &Key) -> bool {
    let mut mirrors = node.replication().kept_prefixes().iter();
    mirrors.any(|(prefix, is_complete)| *is_complete && prefix.covers(key))
}

impl Mesh {
    async fn holds_for(
        &self,
        key: &Key,
        test: impl FnOnce(&Node, NodeId, &Key) -> bool + Send + 'static,
    ) -> bool {
        let (me, key) = (self.id(), key.clone());
        self.call(move |node, _| test(node, me, &key)).await == Some(true)
    }

    pub(super) async fn reaches(&self, key: &Key, level: Level) -> bool {
        self.holds_for(key, move |node, me, key| reaches(node, me, key, level))
            .await
    }

    /// Returns the level of a majority, if one is reachable.
    pub(crate) async fn best_level(&self, key: &Key) -> Level {
        match self.reaches(key, Level::Quorum).await {
            true => Level::Quorum,
            false => Level::Any,
        }
    }

    /// Returns the wait for a retry. New changes queue behind it, so it avoids a stalled uplink.
    pub(super) async fn wait_of_retry(&self, key: &Key) -> QuorumWait {
        match self.holds_for(key, is_stalled).await {
            true => QuorumWait::UntilStalled,
            false => QuorumWait::UntilTimeout,
        }
    }

    /// Awaits a request, unless the replicas of its key stall. The node still carries it out then.
    async fn unless_stalled<T>(&self, key: &Key, request: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            answer = request => Some(answer),
            // Simulated nodes have no timers of this machine.
            Some(()) = self.stall(key), if self.running.net.is_some() => None,
        }
    }

    async fn stall(&self, key: &Key) -> Option<()> {
        tokio::time::sleep(CHECKED_EVERY).await;
        self.holds_for(key, |node, me, _| is_gateway(node, me))
            .await
            .then_some(())?;
        while !self.holds_for(key, is_stalled).await {
            tokio::time::sleep(CHECKED_EVERY).await;
        }
        Some(())
    }

    /// Returns `None` if the replicas for the level are unreachable, or stall.
    pub(super) async fn read_replicas(
        &self,
        key: &Key,
        since: CausalContext,
        level: Level,
    ) -> Option<ReadObject> {
        self.reaches(key, level).await.then_some(())?;
        let read = Box::pin(self.read(key, since, Options::level(level)));
        Some(self.unless_stalled(key, read).await?.map(|it| it.object))
    }

    /// Reads a key from a majority, or else from the reachable copies.
    pub(crate) async fn read_best(&self, key: &Key) -> ReadObject {
        match self
            .read_replicas(key, CausalContext::new(), Level::Quorum)
            .await
        {
            None | Some(Err(RequestError::Refused(ReadError::Unavailable { .. }))) => {}
            Some(found) => return found,
        }
        let is_absent = |node: &Node, me, key: &Key| {
            reaches(node, me, key, Level::One) || has_complete_mirror(node, key)
        };
        match self.read_any(key, CausalContext::new()).await {
            Err(RequestError::Refused(ReadError::NotHere))
                if self.holds_for(key, is_absent).await =>
            {
                Ok(Object::new())
            }
            found => found,
        }
    }

    /// Reads a key from any copy. A mirror does not wait for its uplink.
    pub(super) async fn read_any(&self, key: &Key, since: CausalContext) -> ReadObject {
        if !self.has_only_mirror(key).await {
            let read = Box::pin(self.read(key, since.clone(), Options::default()));
            if let Some(found) = self.unless_stalled(key, read).await {
                return Ok(found?.object);
            }
        }
        Box::pin(self.read_own_copy(key, since)).await
    }

    pub(super) async fn has_only_mirror(&self, key: &Key) -> bool {
        self.holds_for(key, |node, me, key| {
            !reaches(node, me, key, Level::One) && node.replication().keeps(key)
        })
        .await
    }

    async fn read_own_copy(&self, key: &Key, since: CausalContext) -> ReadObject {
        let local = Options::level(Level::Local);
        let at_once = Options {
            timeout: Duration::ZERO,
            ..local
        };
        let found = match self.read(key, since.clone(), at_once).await {
            found @ (Ok(_) | Err(RequestError::Refused(ReadError::NotHere))) => found,
            // A key that was just written is shown after the next flush.
            Err(_) => self.read(key, since, local).await,
        };
        Ok(found?.object)
    }

    /// Returns those of these writes of a key that were deleted, also if their tombstone is gone.
    pub(super) async fn deleted_among(
        &self,
        key: &Key,
        writes: &CausalContext,
    ) -> Option<CausalContext> {
        // The version of a delta has all dead dots, and omits the live ones that the reader has.
        let read = self.read_replicas(key, writes.clone(), Level::Quorum);
        Some(read.await?.ok()?.version().common(writes))
    }

    /// Writes a key on a majority if one is reachable, and returns the level of the write.
    pub(super) async fn write_best(&self, key: &Key, work: Work) -> WrittenAt {
        self.write_waiting(key, work, Expires::Never, QuorumWait::UntilStalled)
            .await
    }

    /// The work must be safe to repeat, because a gateway writes it again after a stall.
    pub(crate) async fn write_waiting(
        &self,
        key: &Key,
        work: Work,
        expires: Expires,
        wait: QuorumWait,
    ) -> WrittenAt {
        let (me, asked) = (self.id(), key.clone());
        let level = self.call(move |node, _| {
            if wait == QuorumWait::UntilStalled && is_stalled(node, me, &asked) {
                Level::Local
            } else if node.replication().reaches(&asked, Level::Quorum) {
                Level::Quorum
            } else {
                Level::Any
            }
        });
        let level = level.await.ok_or(RequestError::Stopped)?;
        let change = KeyChange {
            key: key.clone(),
            work,
            expires,
            level,
            timeout: Options::default().timeout,
        };
        let written = match wait {
            _ if level == Level::Local => None,
            QuorumWait::UntilStalled => self.unless_stalled(key, self.write_once(&change)).await,
            QuorumWait::UntilTimeout => Some(self.write_once(&change).await),
        };
        match written {
            None => Box::pin(self.write_own_copy(change)).await,
            // The write is durable on the gateway, and its leaves have no better member.
            Some(Err(RequestError::Refused(WriteError::Timeout { .. })))
                if self
                    .holds_for(key, |node, me, _| is_gateway(node, me))
                    .await =>
            {
                Ok(Level::Local)
            }
            Some(written) => written,
        }
    }

    /// A local write first fetches its key from connected replicas, unless it has no time. It then
    /// has none for the disk either, so a read waits for the flush.
    async fn write_own_copy(&self, mut change: KeyChange) -> WrittenAt {
        change.level = Level::Local;
        let (key, timeout) = (&change.key, Duration::ZERO);
        if self
            .holds_for(key, |node, _, key| node.replication().reaches_other(key))
            .await
        {
            let at_once = KeyChange {
                timeout,
                ..change.clone()
            };
            let is_durable = match self.write_once(&at_once).await {
                Err(RequestError::Refused(WriteError::Store(StoreFailure::Late))) => {
                    let flushed =
                        self.read(key, CausalContext::new(), Options::level(Level::Local));
                    flushed.await.is_ok()
                        && self
                            .holds_for(key, |node, _, _| node.store_failure().is_none())
                            .await
                }
                written => written.is_ok(),
            };
            if is_durable {
                return Ok(Level::Local);
            }
        }
        self.write_once(&change).await
    }

    async fn write_once(&self, change: &KeyChange) -> WrittenAt {
        // A leaf deletes an entry by the version that it has read, which no bundle contains.
        if let (Work::Merge(delta), Some(_)) = (&change.work, EntryId::of_key(&change.key))
            && delta.remains().0.max_of(BUNDLED_ENTRIES) > 0
        {
            let options = Options::level(change.level);
            Box::pin(self.write(&change.key, Op::Delete, options)).await?;
        }
        let seen = CausalContext::new();
        let written = Box::pin(self.change_in_time(change.clone(), &seen)).await;
        written.ok_or(RequestError::Stopped)??;
        Ok(change.level)
    }
}
