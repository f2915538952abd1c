//! Watches that continue from a cursor after an interruption.

use std::collections::VecDeque;
use std::time::Duration;

use meshwork_membership::NodeId;
use meshwork_protocol::Node;
use meshwork_sync::{ChangedSince, Cursor, Key, Level, LostPlace, Prefix, ReadError};
use tokio::time::{Instant, sleep_until};

use crate::driver::{Command, Follower, Since, WatchCoverage};
use crate::keys::Watch;
use crate::keys::names::Names;
use crate::mesh::{Mesh, Options, RequestError};

/// The place from which a watch begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WatchStart {
    /// Report only changes from now on.
    Now,
    /// Report all existing keys first.
    #[default]
    All,
    /// Report all changes since an earlier watch.
    After(Cursor),
}

/// An event of a [`CursorWatch`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CursorEvent {
    /// The events from here to [`CursorEvent::UpToDate`] list all existing keys. A key that existed
    /// earlier and is not among them has been deleted.
    Snapshot {
        /// The reason why the changes since the cursor are unknown. `None` if the caller asked for
        /// all keys.
        lost: Option<LostPlace>,
    },
    /// This key exists, has changed or was deleted. Read it to get its present value.
    Changed {
        /// The key.
        key: Key,
        /// The cursor behind this event. `None` within a snapshot, where a watch cannot continue.
        cursor: Option<Cursor>,
    },
    /// All earlier changes and keys have been reported. The watch continues with new changes.
    UpToDate {
        /// The cursor behind this event.
        cursor: Cursor,
        /// The number of partitions, of 4,096, that no reachable node had completely, so that their
        /// keys may be missing from this snapshot. Another snapshot follows once one can be asked.
        missing: usize,
    },
}

/// A watch of the keys under one prefix that can continue after an interruption, such as a restart
/// of the program or its node.
///
/// Each changed key is reported at least once after its latest change. Changes in between may be
/// skipped. Store the latest cursor to continue from there with [`Mesh::watch_from`]. Dropping the
/// watch ends it.
///
/// ```no_run
/// # use meshwork_node as meshwork;
/// # async fn example(mesh: meshwork::Mesh, last: Option<String>) -> Result<(), Box<dyn std::error::Error>> {
/// use meshwork::{CursorEvent, Prefix, WatchStart};
///
/// let start = last.map_or(Ok(WatchStart::All), |last| last.parse().map(WatchStart::After))?;
/// let mut watch = mesh.watch_from(Prefix::parse("notes/")?, start).await?;
/// while let Some(event) = watch.next().await {
///     match event {
///         CursorEvent::Snapshot { .. } => println!("forget what you have: here is all"),
///         CursorEvent::Changed { key, cursor } => {
///             let found = mesh.read(&key, Default::default(), Default::default()).await?;
///             println!("{key}: {:?}; go on from {cursor:?}", found.object);
///         }
///         CursorEvent::UpToDate { cursor, .. } => println!("go on from {cursor}"),
///         _ => {}
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct CursorWatch {
    mesh: Mesh,
    prefix: Prefix,
    /// The options for the listing of a snapshot.
    options: Options,
    coverage: WatchCoverage,
    stage: WatchStage,
    changed: VecDeque<(Key, Cursor)>,
    snapshot_at: Option<Instant>,
    /// Makes other nodes report changes of keys that are placed on them.
    _told: Watch,
}

#[derive(Debug)]
enum WatchStage {
    Now,
    Snapshot(Option<LostPlace>),
    Listing(Box<Names>, Cursor),
    /// Reports the changes up to now.
    Behind(Cursor),
    UpToDate(Cursor),
}

/// Minimum time between two snapshots, for when members come and go.
const SNAPSHOT_AGAIN: Duration = Duration::from_secs(10);
const LOCAL_SNAPSHOT_AGAIN: Duration = Duration::from_secs(1);
/// Pause before a failed listing is repeated.
const LIST_AGAIN: Duration = Duration::from_millis(500);

impl Mesh {
    /// Reports changes under a prefix like [`watch`](Self::watch), but can continue from the cursor
    /// of an earlier watch.
    ///
    /// The node remembers the latest changes of some 20,000 keys. For an older cursor, or one of
    /// another node, the watch begins with a snapshot of all keys. The same happens after an
    /// interruption if this node holds only some of the keys, unless it [mirrors](Self::keep) the
    /// namespace.
    ///
    /// # Errors
    /// [`ReadError::Strong`] for a strong namespace. Use
    /// [`StrongNamespace::watch_after`](crate::strong::StrongNamespace::watch_after) there.
    pub async fn watch_from(
        &self,
        prefix: Prefix,
        start: WatchStart,
    ) -> Result<CursorWatch, RequestError<ReadError>> {
        self.watch_with(prefix, start, Options::default()).await
    }

    /// Reports the changes of this node's copies, for a reader that mirrors the namespace.
    #[cfg(feature = "query")]
    pub(crate) async fn watch_copies(
        &self,
        prefix: Prefix,
        start: WatchStart,
    ) -> Result<CursorWatch, RequestError<ReadError>> {
        let options = Options::level(Level::Local);
        self.watch_with(prefix, start, options).await
    }

    /// Returns the keys under a prefix that have changed, or `None` if the node has stopped or the
    /// namespace is a strong one.
    pub(crate) async fn changed_since(
        &self,
        prefix: &Prefix,
        since: Since,
    ) -> Option<Result<ChangedSince, LostPlace>> {
        self.covered_since(prefix, since, WatchCoverage::Complete)
            .await
    }

    async fn covered_since(
        &self,
        prefix: &Prefix,
        since: Since,
        coverage: WatchCoverage,
    ) -> Option<Result<ChangedSince, LostPlace>> {
        let prefix = prefix.clone();
        let follow = |answer| {
            Command::Follow(Follower {
                prefix,
                since,
                coverage,
                answer,
            })
        };
        self.ask(follow).await
    }

    async fn watch_with(
        &self,
        prefix: Prefix,
        start: WatchStart,
        options: Options,
    ) -> Result<CursorWatch, RequestError<ReadError>> {
        let policy = self.policy(&prefix.namespace).await;
        if policy.ok_or(RequestError::Stopped)?.is_strong() {
            let namespace = prefix.namespace;
            return Err(ReadError::Strong { namespace }.into());
        }
        let told = self.watch(prefix.clone()).await;
        Ok(CursorWatch {
            mesh: self.clone(),
            prefix,
            options,
            coverage: WatchCoverage::Complete,
            stage: match start {
                WatchStart::Now => WatchStage::Now,
                WatchStart::All => WatchStage::Snapshot(None),
                WatchStart::After(cursor) => WatchStage::Behind(cursor),
            },
            changed: VecDeque::new(),
            snapshot_at: None,
            _told: told.ok_or(RequestError::Stopped)?,
        })
    }
}

/// Like [`Mesh::watch_from`], with a choice of the changes that the watch promises.
///
/// # Errors
/// As [`Mesh::watch_from`].
pub async fn watch_covering(
    mesh: &Mesh,
    prefix: Prefix,
    start: WatchStart,
    coverage: WatchCoverage,
) -> Result<CursorWatch, RequestError<ReadError>> {
    let watch = mesh.watch_from(prefix, start).await?;
    Ok(CursorWatch { coverage, ..watch })
}

/// Whether this node is one of several servers, and misses the changes of the others: too few of them
/// answer, or its disk is full.
pub async fn is_stale_server(mesh: &Mesh, prefix: &Prefix) -> bool {
    // Both causes concern each key, so any key shows them.
    let Ok(key) = Key::new(&prefix.namespace, b"*") else {
        return false;
    };

    let me = mesh.id();
    let is_stale = mesh.call(move |node, _| {
        let misses_changes = node.replication().is_stalled(&key) || node.store_failure().is_some();
        is_one_of_several_servers(node, me) && misses_changes
    });
    is_stale.await.unwrap_or(false)
}

pub(crate) fn is_one_of_several_servers(node: &Node, me: NodeId) -> bool {
    let servers = node.placement().servers();
    servers.len() > 1 && servers.contains(&me)
}

impl CursorWatch {
    /// Waits for the next event.
    ///
    /// Returns `None` when the node has stopped or the namespace has become a strong one. Without a
    /// network, the watch reports changes on this node. Dropping the future loses no event.
    pub async fn next(&mut self) -> Option<CursorEvent> {
        loop {
            if let Some((key, cursor)) = self.next_fetched() {
                return Some(CursorEvent::Changed { key, cursor });
            }
            match &mut self.stage {
                WatchStage::Now => {
                    let cursor = self.ask(Since::Now).await?.ok()?.upto;
                    return Some(self.is_up_to_date(cursor, 0));
                }
                WatchStage::Snapshot(lost) if self.coverage == WatchCoverage::Reported => {
                    let lost = *lost;
                    self.stage = WatchStage::Now;
                    return Some(CursorEvent::Snapshot { lost });
                }
                WatchStage::Snapshot(lost) => {
                    let lost = *lost;
                    if let Some(before) = self.snapshot_at {
                        self.pause(before + self.snapshot_again()).await;
                    }
                    // Keys that change during the snapshot are reported again after it.
                    let begin = self.ask(Since::Now).await?.ok()?.upto;
                    self.snapshot_at = Some(Instant::now());
                    self.stage = WatchStage::Listing(Box::new(self.names()), begin);
                    return Some(CursorEvent::Snapshot { lost });
                }
                WatchStage::Listing(names, begin) => match names.next().await {
                    Ok(Some(key)) => return Some(CursorEvent::Changed { key, cursor: None }),
                    Ok(None) => {
                        let (begin, missing) = (*begin, names.missing());
                        return Some(self.is_up_to_date(begin, missing));
                    }
                    Err(RequestError::Refused(ReadError::Strong { .. }))
                    | Err(RequestError::Stopped | RequestError::Group(_)) => return None,
                    // Simulated time does not pass between two attempts.
                    Err(RequestError::Refused(_)) if self.mesh.running.net.is_none() => {
                        return None;
                    }
                    Err(RequestError::Refused(error)) => {
                        tracing::debug!(%error, "the names for a snapshot are asked for again");
                        self.pause(Instant::now() + LIST_AGAIN).await;
                    }
                },
                WatchStage::Behind(after) => {
                    let after = *after;
                    match self.ask(Since::Known(after)).await? {
                        Ok(ChangedSince { keys, upto }) if keys.is_empty() => {
                            return Some(self.is_up_to_date(upto, 0));
                        }
                        Ok(changed) => {
                            self.stage = WatchStage::Behind(changed.upto);
                            self.changed = changed.keys.into();
                        }
                        Err(lost) => self.stage = WatchStage::Snapshot(Some(lost)),
                    }
                }
                WatchStage::UpToDate(after) => {
                    let after = *after;
                    match self.ask(Since::Next(after)).await? {
                        Ok(changed) => {
                            self.stage = WatchStage::UpToDate(changed.upto);
                            self.changed = changed.keys.into();
                        }
                        Err(lost) => self.stage = WatchStage::Snapshot(Some(lost)),
                    }
                }
            }
        }
    }

    /// Returns the next changed key if it is known already.
    pub(crate) fn next_fetched(&mut self) -> Option<(Key, Option<Cursor>)> {
        if let Some((key, cursor)) = self.changed.pop_front() {
            return Some((key, Some(cursor)));
        }
        match &mut self.stage {
            WatchStage::Listing(names, _) => Some((names.next_fetched()?, None)),
            WatchStage::Now
            | WatchStage::Snapshot(_)
            | WatchStage::Behind(_)
            | WatchStage::UpToDate(_) => None,
        }
    }

    /// Waits until some time. Simulated nodes have their own time, and do not wait.
    async fn pause(&self, until: Instant) {
        if self.mesh.running.net.is_some() {
            sleep_until(until).await;
        }
    }

    /// Returns the minimum time between two snapshots. A listing of this node's own copies asks no
    /// other member.
    fn snapshot_again(&self) -> Duration {
        match self.options.level {
            Level::Local => LOCAL_SNAPSHOT_AGAIN,
            Level::Any | Level::Auto | Level::One | Level::Quorum | Level::All => SNAPSHOT_AGAIN,
        }
    }

    fn is_up_to_date(&mut self, cursor: Cursor, missing: usize) -> CursorEvent {
        self.stage = WatchStage::UpToDate(cursor);
        CursorEvent::UpToDate { cursor, missing }
    }

    fn names(&self) -> Names {
        let (namespace, begin) = (&self.prefix.namespace, self.prefix.name.clone());
        Names::new(self.mesh.clone(), namespace, begin, self.options)
    }

    async fn ask(&self, since: Since) -> Option<Result<ChangedSince, LostPlace>> {
        self.mesh
            .covered_since(&self.prefix, since, self.coverage)
            .await
    }
}
