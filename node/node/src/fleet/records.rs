//! The keys in which the mesh records leaves and the uses of tickets.

use std::time::Duration;

use meshwork_crdt::{CausalContext, Object, Op};
use meshwork_leaf_core::{Claims, Denial, LeafId, Usage, decode, encode};
use meshwork_membership::NodeId;
use meshwork_protocol::Node;
use meshwork_sync::{
    Expires, Key, KeyChange, Level, ReadError, StoreFailure, Work, WorkFunction, WriteError,
};
use serde::{Deserialize, Serialize};

use crate::mesh::{Mesh, Options, RequestError};

pub(crate) const NAMESPACE: &str = "meshwork.fleet";
pub(super) const LEAF: &str = "leaf/";
/// A browser gets its record with its first change, and is in no list.
pub(super) const BROWSER: &str = "browser/";
pub(super) const REVOKED: &str = "revoked/";
/// The set of namespaces that are marked for leaves because of a token for all keys.
pub(super) const RESERVED: &str = "namespaces";
/// The positions of the readings of a leaf, and its last report.
pub(super) const DEVICE: &str = "device/";
/// The holder and the labels of a name.
pub(super) const ROSTER: &str = "roster/";
/// The leaves of a ticket with gateways have their records and uses below `site/TICKET/`. A gateway
/// may write only there.
pub(super) const SITE: &str = "site/";
pub(super) const USES: &str = "uses/";

/// The value of `leaf/ID`. The order of the fields is the stored format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct LeafRecord {
    pub(super) ticket: [u8; 16],
    pub(super) contact_ms: u64,
    /// The member that serves the leaf, the instance of its process, and the number of the session.
    pub(super) link: Option<(NodeId, u64, u64)>,
    pub(super) name: String,
    pub(super) release: String,
    pub(super) waiting: u64,
    pub(super) usage: Usage,
    pub(super) claims: Claims,
}

pub(super) fn key_of(kind: &str, id: impl std::fmt::Display) -> Key {
    Key::new(NAMESPACE, format!("{kind}{id}").as_bytes()).expect("ids are short")
}

/// Returns the level of a majority, if one is reachable.
pub(super) fn best_level(node: &Node, key: &Key) -> Level {
    match node.replication().reaches(key, Level::Quorum) {
        true => Level::Quorum,
        false => Level::Any,
    }
}

/// A request of the member itself has failed, so the leaf should try another one.
pub(super) fn unavailable(error: impl std::fmt::Display) -> Denial {
    tracing::debug!(%error, "a leaf cannot be served");
    Denial::Unavailable
}

pub(super) fn unwritten(error: RequestError<WriteError>) -> Denial {
    if matches!(
        error,
        RequestError::Refused(WriteError::Store(StoreFailure::Full))
    ) {
        return Denial::DiskFull;
    }
    unavailable(error)
}

impl LeafRecord {
    /// Returns the latest of the concurrent records, with the claims of all.
    pub(super) fn of(object: &Object) -> Option<Self> {
        let siblings = object
            .as_register()?
            .siblings()
            .filter_map(|(.., it)| decode(it));
        let mut records: Vec<Self> = siblings.collect();
        records.sort_by_key(|it| it.contact_ms);
        records.into_iter().reduce(|mut earlier, later| {
            earlier.claims.join(later.claims);
            Self {
                claims: earlier.claims,
                link: later.link.or(earlier.link),
                ..later
            }
        })
    }
}

impl Mesh {
    /// Whether enough replicas of a key are connected for a level. A request would wait for them.
    pub(super) async fn reaches(&self, key: &Key, level: Level) -> bool {
        let key = key.clone();
        self.call(move |node, _| node.replication().reaches(&key, level))
            .await
            == Some(true)
    }

    /// Reads a key from a majority, or else from the reachable copies.
    pub(super) async fn read_best(&self, key: &Key) -> Result<Object, RequestError<ReadError>> {
        let read = |level| self.read(key, CausalContext::new(), Options::level(level));
        let asked = key.clone();
        let reach = self.call(move |node, _| {
            let replication = node.replication();
            let is_mirrored = || {
                let mut mirrors = replication.kept_prefixes().iter();
                mirrors.any(|(prefix, is_complete)| *is_complete && prefix.covers(&asked))
            };
            let has_majority = replication.reaches(&asked, Level::Quorum);
            (
                has_majority,
                !replication.reaches(&asked, Level::One) && is_mirrored(),
            )
        });
        let (has_majority, has_only_mirror) = reach.await.ok_or(RequestError::Stopped)?;
        if has_only_mirror {
            return self.read_mirror(key).await;
        }
        if has_majority {
            match read(Level::Quorum).await {
                Err(RequestError::Refused(ReadError::Unavailable { .. })) => {}
                found => return Ok(found?.object),
            }
        }
        match read(Level::Any).await {
            Err(RequestError::Refused(ReadError::NotHere))
                if self.reaches(key, Level::One).await =>
            {
                Ok(Object::new())
            }
            found => Ok(found?.object),
        }
    }

    /// Returns those of these writes of a key that were deleted, also if their tombstone is gone.
    pub(super) async fn deleted_among(
        &self,
        key: &Key,
        writes: &CausalContext,
    ) -> Option<CausalContext> {
        self.reaches(key, Level::Quorum).await.then_some(())?;
        // The version of a delta has all dead dots, and omits the live ones that the reader has.
        let read = self.read(key, writes.clone(), Options::level(Level::Quorum));
        Some(read.await.ok()?.object.version().common(writes))
    }

    /// Reads a key from a complete mirror, for which a missing key does not exist.
    async fn read_mirror(&self, key: &Key) -> Result<Object, RequestError<ReadError>> {
        let at_once = Options {
            timeout: Duration::ZERO,
            ..Options::level(Level::Local)
        };
        let read = |options| self.read(key, CausalContext::new(), options);
        match read(at_once).await {
            Err(RequestError::Refused(ReadError::NotHere)) => Ok(Object::new()),
            Ok(found) => Ok(found.object),
            // A key that was just written is shown after the next flush.
            Err(_) => Ok(read(Options::level(Level::Local)).await?.object),
        }
    }

    /// Writes a key on a majority if one is reachable, and returns the level of the write.
    pub(super) async fn write_best(
        &self,
        key: &Key,
        work: Work,
    ) -> Result<Level, RequestError<WriteError>> {
        let asked = key.clone();
        let level = self.call(move |node, _| best_level(node, &asked)).await;
        let level = level.ok_or(RequestError::Stopped)?;
        self.write_at(key, work, Expires::Never, level).await
    }

    pub(super) async fn write_at(
        &self,
        key: &Key,
        work: Work,
        expires: Expires,
        level: Level,
    ) -> Result<Level, RequestError<WriteError>> {
        let timeout = Options::default().timeout;
        let change = KeyChange {
            key: key.clone(),
            work,
            expires,
            level,
            timeout,
        };
        self.change_in_time(change, &CausalContext::new())
            .await
            .ok_or(RequestError::Stopped)??;
        Ok(level)
    }

    pub(super) async fn read_leaf(
        &self,
        key: &Key,
    ) -> Result<(Option<LeafRecord>, CausalContext), Denial> {
        let object = self.read_best(key).await.map_err(unavailable)?;
        Ok((LeafRecord::of(&object), object.version().clone()))
    }

    /// Replaces only the records that were read, so that concurrent claims stay.
    pub(super) async fn write_leaf(
        &self,
        key: &Key,
        record: &(impl Serialize + Sync),
        read: CausalContext,
    ) -> Result<Level, Denial> {
        let put = Op::Put(encode(record));
        let work = WorkFunction::new(move |draft| draft.apply_over(&put, &read).map(drop));
        self.write_best(key, work.into()).await.map_err(unwritten)
    }

    /// Revokes a leaf for good. Each member ends its connections when it learns of this.
    ///
    /// Its keys stay. A device that knows an open ticket can join again as a new leaf.
    ///
    /// # Errors
    /// [`WriteError`] says whether anything was written.
    pub async fn revoke_leaf(&self, id: LeafId) -> Result<(), RequestError<WriteError>> {
        self.write_best(&key_of(REVOKED, id), Op::Enable.into())
            .await
            .map(drop)
    }
}

/// The revocation of a ticket that also revokes its leaves. A lower one only ends its use.
pub(super) const WITH_LEAVES: u8 = 2;
