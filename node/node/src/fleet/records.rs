//! The keys in which the mesh records leaves and the uses of tickets.

use futures::{StreamExt, TryStreamExt, stream};
use meshwork_base::admission::TicketId;
use meshwork_crdt::{CausalContext, Object, Op};
use meshwork_leaf_core::{Claims, Denial, LeafId, Usage, decode, encode};
use meshwork_membership::NodeId;
use meshwork_sync::{
    Expires, Key, KeyChange, Level, ReadError, StoreFailure, Work, WorkFunction, WriteError,
};
use serde::{Deserialize, Serialize};

use crate::keys::names::Names;
use crate::mesh::{Mesh, Options, RequestError};

pub(super) const NAMESPACE: &str = "meshwork.fleet";
pub(super) const LEAF: &str = "leaf/";
/// A browser gets its record with its first change, and is in no list.
pub(super) const BROWSER: &str = "browser/";
pub(super) const REVOKED: &str = "revoked/";
/// The set of namespaces that keep their tombstones because of a token for all keys.
pub(super) const RESERVED: &str = "namespaces";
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

/// A leaf, as the mesh knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LeafInfo {
    /// The id of the leaf.
    pub id: String,
    /// The name that its application has chosen, or an empty text.
    pub name: String,
    /// The id of its ticket.
    pub ticket: String,
    /// The release of its library.
    pub release: String,
    /// The name of the member to which it is connected.
    pub member: Option<String>,
    /// Its last contact, in milliseconds since 1970. For a connected leaf, this is the present time.
    pub contact_ms: u64,
    /// The number of changes that it had yet to send at its last contact.
    pub waiting: u64,
    /// Whether it was revoked.
    pub revoked: bool,
}

pub(super) fn key_of(kind: &str, id: impl std::fmt::Display) -> Key {
    Key::new(NAMESPACE, format!("{kind}{id}").as_bytes()).expect("ids are short")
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
        if self.reaches(key, Level::Quorum).await {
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

    /// Writes a key on a majority if one is reachable, and returns the level of the write.
    pub(super) async fn write_best(
        &self,
        key: &Key,
        work: Work,
    ) -> Result<Level, RequestError<WriteError>> {
        let level = if self.reaches(key, Level::Quorum).await {
            Level::Quorum
        } else {
            Level::Any
        };
        let timeout = Options::default().timeout;
        let change = KeyChange {
            key: key.clone(),
            work,
            expires: Expires::Never,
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
        record: &LeafRecord,
        read: CausalContext,
    ) -> Result<Level, Denial> {
        let put = Op::Put(encode(record));
        let work = WorkFunction::new(move |draft| draft.apply_over(&put, &read).map(drop));
        self.write_best(key, work.into()).await.map_err(unwritten)
    }

    /// Returns up to `count` leaves in the order of their ids: those that begin with `begin`, and
    /// follow the id `after`. Both texts may be empty.
    ///
    /// # Errors
    /// [`ReadError`] if the records cannot be read in time.
    pub async fn leaves(
        &self,
        begin: &str,
        after: &str,
        count: usize,
    ) -> Result<Vec<LeafInfo>, RequestError<ReadError>> {
        let mesh = self.without_session();
        let names = Names::new(
            mesh.clone(),
            NAMESPACE,
            format!("{LEAF}{begin}"),
            Options::default(),
        );
        let (mut names, mut ids) = (names.after(&format!("{LEAF}{after}")), Vec::new());
        while ids.len() < count
            && let Some(key) = names.next().await?
        {
            ids.push(String::from_utf8_lossy(key.name()).replacen(LEAF, "", 1));
        }
        let leaves = stream::iter(ids).map(|id| mesh.leaf_info(id)).buffered(64);
        leaves.try_collect().await
    }

    async fn leaf_info(&self, id: String) -> Result<LeafInfo, RequestError<ReadError>> {
        let record = LeafRecord::of(&self.read_best(&key_of(LEAF, &id)).await?).unwrap_or_default();
        let is_revoked = !self.read_best(&key_of(REVOKED, &id)).await?.is_empty();
        let (me, ticket) = (self.id(), TicketId::from_bytes(record.ticket).to_string());
        let info = self.call(move |node, clock| {
            let others = node
                .members()
                .filter(|it| it.state.is_live())
                .map(|it| (it.id, &it.meta));
            let mut members = others.chain([(me, node.meta())]);
            let member = record.link.and_then(|(id, instance, _)| {
                members.find(|it| it.0 == id && it.1.instance == instance)
            });
            let tickets = node.replication().policies().tickets(&ticket);
            LeafInfo {
                id,
                name: record.name,
                ticket,
                release: record.release,
                contact_ms: member.map_or(record.contact_ms, |_| clock.wall_ms),
                member: member.map(|(_, meta)| meta.name.clone()),
                waiting: record.waiting,
                revoked: is_revoked || tickets.iter().any(|it| it.revocation >= WITH_LEAVES),
            }
        });
        info.await.ok_or(RequestError::Stopped)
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
