//! Opens the store of a starting node, and decides whether its records are the node's own.

use std::sync::Arc;

use meshwork_crdt::ReplicaId;
use meshwork_protocol::internals::Takeover;
use meshwork_store::encryption::DataFiles;
use meshwork_store::{
    Committer, DataDir, OpenDataDir, OpenStore, OpenStoreError, Opened, Origin, Outcome,
    StoreConfig,
};
use meshwork_sync::{Batch, ReadStore, Space, Store};
use tokio::sync::mpsc;

use super::builder::{StartMesh, random_u64};
use crate::setup::settings::Settings;
use crate::setup::{Member, first_kept};

/// An open store, with the channels for writes and their results.
pub(super) struct OpenedStore {
    pub(super) store: Arc<dyn Store + Send + Sync>,
    pub(super) committer: Committer,
    pub(super) outcomes: mpsc::Receiver<Outcome>,
}

impl OpenedStore {
    pub(super) fn open(
        opened: &Opened,
        files: &DataFiles,
        settings: &Settings,
    ) -> Result<Self, OpenStoreError> {
        // All batches of one flush fit, so that the next flush does not wait for the driver.
        let (stored, outcomes) = mpsc::channel(2 * meshwork_sync::SMALL_BATCHES_MAX);
        let config = StoreConfig {
            engine: settings.store.into(),
            cache_bytes: settings.cache_mib << 20,
            ..StoreConfig::default()
        };
        // The channel closes only after the driver has stopped listening.
        let on_outcome = move |outcome: Outcome| drop(stored.blocking_send(outcome));
        let (store, committer) = OpenStore::open_with(
            &opened.dir.store_folder(),
            &config,
            files.cipher.clone(),
            on_outcome,
        )?;
        Ok(Self {
            store,
            committer,
            outcomes,
        })
    }

    async fn write_first(&mut self, batch: Batch) -> Result<(), String> {
        let submitted = self.committer.submit_first(0, batch);
        submitted.map_err(|error| error.to_string())?;
        match self.outcomes.recv().await {
            Some(Outcome::Stored { .. }) => Ok(()),
            Some(Outcome::StoreFailed { reason, .. }) => Err(reason.to_string()),
            None => Err("the storage thread has ended".into()),
        }
    }
}

/// A store whose records are confirmed to belong to this node.
pub(super) struct Adopted {
    pub(super) replica: ReplicaId,
    pub(super) origin: meshwork_sync::Origin,
    pub(super) dir: DataDir,
}

/// Finds out to which node the records in the store belong, and draws a new replica id if they are
/// not this folder's own.
pub(super) async fn adopt(
    mut opened: Opened,
    disk: &mut OpenedStore,
    member: &Member,
    takeover: Option<&Takeover>,
) -> Result<Adopted, StartMesh> {
    let found = opened.origin(&*disk.store)?;
    let recorded = match disk.store.get(Space::Meta, REPLICA) {
        Ok(bytes) => bytes.and_then(|bytes| <[u8; 8]>::try_from(bytes).ok()),
        Err(ReadStore::Damaged { .. }) => None,
        Err(error) => return Err(error.into()),
    };
    let others = disk
        .store
        .scan(Space::Members, &[], None, 2)
        .map_or(0, |found| found.len());
    // A node that returned to its mesh is a new member with the store of the old one.
    let me = member.keypair.node_id();
    let came_back = others > 0 && matches!(disk.store.get(Space::Members, me.as_bytes()), Ok(None));
    let replica = match (found, recorded) {
        _ if came_back => random_u64()?.to_be_bytes(),
        (Origin::Here, Some(bytes)) => bytes,
        (Origin::Copied(sign), _) => {
            tracing::warn!(
                %sign,
                "the data folder looks like a copy, so this node gets a new replica id, and does not vote: see `meshwork strong status`"
            );
            random_u64()?.to_be_bytes()
        }
        (Origin::New | Origin::Here, _) => random_u64()?.to_be_bytes(),
    };
    // A node that has taken over its mesh began as its only member, like a founder.
    let is_first = member.founder
        || takeover.is_some()
        || member.continues_mesh() && Takeover::read(&*disk.store)?.is_some();
    let origin = match (found, is_first) {
        _ if came_back => meshwork_sync::Origin::Restored,
        // No member has admitted this node, so there may be none left that could send the list.
        (_, false) if others == 0 && member.continues_mesh() => meshwork_sync::Origin::Restored,
        // Without other members, no node can have writes that an older state of the store lacks.
        (Origin::Copied(_), founder) if !founder || others > 1 => meshwork_sync::Origin::Restored,
        (Origin::New | Origin::Here | Origin::Copied(_), true) => meshwork_sync::Origin::Founder,
        (Origin::New | Origin::Here | Origin::Copied(_), false) => meshwork_sync::Origin::Joiner,
    };
    let mut batch = opened.dir.next_generation();
    batch.put(Space::Meta, REPLICA, replica);
    let plan = takeover.map(|it| it.clone().with_chain(member.credential.links()));
    plan.inspect(|plan| plan.write(&mut batch));
    for namespace in first_kept::read(opened.dir.folder()) {
        meshwork_sync::keep_from_start(&mut batch, &namespace);
    }
    if origin == meshwork_sync::Origin::Restored {
        // From the next start on, the store counts as this node's own. This batch therefore removes
        // its claims to complete copies, which would otherwise count towards quorums after a crash.
        if came_back {
            meshwork_sync::forget_owner(&mut batch);
        } else {
            meshwork_sync::forget_complete(&mut batch);
        }
        // An older state of the store does not know which members have returned.
        Takeover::forget(&mut batch);
        let sign = match found {
            Origin::Copied(sign) => sign.to_string(),
            Origin::New | Origin::Here => String::new(),
        };
        meshwork_strong::set_group_aside(&*disk.store, &mut batch, &sign)?;
    }
    disk.write_first(batch).await.map_err(StartMesh::Write)?;
    let mut dir = opened.dir;
    let folder = dir.folder().to_path_buf();
    dir.confirm()
        .map_err(|source| OpenDataDir::Io { folder, source })?;
    Ok(Adopted {
        replica: ReplicaId::from_bytes(replica),
        origin,
        dir,
    })
}

/// The key of the record with the replica id.
const REPLICA: &[u8] = b"replica";
