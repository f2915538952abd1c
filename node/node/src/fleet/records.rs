//! The keys in which the mesh records leaves and the uses of tickets.

use meshwork_crdt::{CausalContext, Object, Op};
use meshwork_leaf_core::internals::DotLedger;
use meshwork_leaf_core::{Denial, LeafId, Usage, decode, encode};
use meshwork_membership::NodeId;
use meshwork_sync::{Expires, Key, Level, StoreFailure, WorkFunction, WriteError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::uplink::QuorumWait;
use crate::mesh::{Mesh, RequestError};

pub(crate) const NAMESPACE: &str = "meshwork.fleet";
pub(super) const LEAF: &str = "leaf/";
/// A browser gets its record with its first change, and is in no list.
pub(super) const BROWSER: &str = "browser/";
/// The writers for which the record of their leaf has no room.
pub(super) const RETIRED: &str = "retired/";
pub(super) const REVOKED: &str = "revoked/";
/// The set of namespaces that are marked for leaves because of a token for all keys.
pub(super) const RESERVED: &str = "namespaces";
/// The positions of the readings of a leaf, and its last report.
pub(super) const DEVICE: &str = "device/";
/// The last files that a leaf has uploaded, and their share of its quota.
pub(super) const FILES: &str = "files/";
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
    pub(super) ledger: DotLedger,
}

pub(super) fn key_of(kind: &str, id: impl std::fmt::Display) -> Key {
    Key::new(NAMESPACE, format!("{kind}{id}").as_bytes()).expect("ids are short")
}

/// Returns the readable records that members have written concurrently, the earliest contact first.
pub(super) fn concurrent_records<R: DeserializeOwned>(
    object: &Object,
    contact_ms: fn(&R) -> u64,
) -> impl Iterator<Item = R> {
    let register = object.as_register().into_iter();
    let siblings = register.flat_map(|it| it.siblings());

    let mut records: Vec<R> = siblings.filter_map(|(.., it)| decode(it)).collect();
    records.sort_by_key(contact_ms);
    records.into_iter()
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
    /// Returns the latest of the concurrent records, with the dots of all.
    pub(super) fn of(object: &Object) -> Option<Self> {
        let records = concurrent_records(object, |it: &Self| it.contact_ms);
        records.reduce(|mut earlier, later| {
            earlier.ledger.join(later.ledger);
            Self {
                ledger: earlier.ledger,
                link: later.link.or(earlier.link),
                ..later
            }
        })
    }
}

impl Mesh {
    pub(super) async fn read_leaf(
        &self,
        key: &Key,
    ) -> Result<(Option<LeafRecord>, CausalContext), Denial> {
        let object = self.read_best(key).await.map_err(unavailable)?;
        Ok((LeafRecord::of(&object), object.version().clone()))
    }

    /// Replaces only the records that were read, so that concurrent ledger stay.
    pub(super) async fn write_leaf(
        &self,
        key: &Key,
        record: &(impl Serialize + Sync),
        read: CausalContext,
        wait: QuorumWait,
    ) -> Result<Level, Denial> {
        let put = Op::Put(encode(record));
        let work = WorkFunction::new(move |draft| draft.apply_over(&put, &read).map(drop));
        self.write_waiting(key, work.into(), Expires::Never, wait)
            .await
            .map_err(unwritten)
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

#[cfg(test)]
meshwork_test_formats::pin_format!(
    fleet_leaves,
    meshwork_sync::Terms::NEWEST.version,
    [LeafRecord]
);
