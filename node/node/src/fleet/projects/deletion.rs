//! Deletes a project: first its members and invitations, then its keys, and then their history.
//!
//! Each step finds its own work, so a repeated request completes an interrupted one.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use meshwork_crdt::Op;
use meshwork_sync::internals::RefuseHandover;
use meshwork_sync::{Expires, Key, Level, Lifetime, Prefix, ReadError, WriteError, is_own};
use tokio::sync::Mutex;

use super::requests::ShareProject;
use super::user::{ProjectUser, creator_of, deletion_key, project_key, root_of};
use crate::fleet::uplink::QuorumWait;
use crate::keys::names::Names;
use crate::mesh::{Mesh, Options, RequestError};

/// The note of a deletion ends the locks of the owner. It outlasts a lock of WebDAV.
const NOTED_FOR: Duration = Duration::from_hours(24);
const KEYS_AT_ONCE: usize = 32;
/// Further passes find the writes that were under way when their authors were removed.
const PASSES_MAX: usize = 4;

/// Deletes a project for its owner, or without a user for an administrator. Returns whether a
/// majority has each deletion, and all replicas have purged the history.
pub async fn delete_project(
    mesh: &Mesh,
    user: Option<&ProjectUser>,
    project: &str,
) -> Result<bool, ShareProject> {
    let prefix = root_of(project).and_then(|_| Prefix::parse(project).ok());
    let prefix = prefix
        .filter(|it| !is_own(&it.namespace))
        .ok_or(ShareProject::NoProject)?;
    let owner = mesh.project_owner(project).await?;
    if user.is_some_and(|it| it.id != owner || !it.may_join(project)) {
        return Err(ShareProject::NotOwner);
    }
    if mesh
        .policy(&prefix.namespace)
        .await
        .is_some_and(|it| it.has_claims())
    {
        let namespace = prefix.namespace;
        return Err(ShareProject::Write(WriteError::Claims { namespace }.into()));
    }
    // An owner above a quota can still delete.
    let mesh = &mesh.admitted();
    let key = project_key(project);
    let turn = mesh.running.extensions.get::<Mutex<()>>(&key.to_string());
    let _turn = turn.lock().await;
    let level = mesh.best_level(&key).await;
    let record = mesh.read_sharing(&key).await?;
    let mut is_confirmed = level == Level::Quorum;
    if record.has_value() {
        is_confirmed &= mesh
            .write_sharing(key, vec![Op::Delete], record.version())
            .await?
            == level;
    }
    let mut passes = 0;
    while passes < PASSES_MAX && delete_keys(mesh, &prefix, level, &mut is_confirmed).await? {
        passes += 1;
    }
    is_confirmed &= purge_deleted(mesh, &prefix).await?;
    if let Some(contents) = &mesh.running.contents {
        contents
            .discard_uploads(move |it| it.key.as_ref().is_some_and(|key| prefix.covers(key)))
            .await;
    }
    // Without this condition, requests for invented names would fill the disk.
    if record.has_value() || passes > 0 {
        let note = Op::Put(mesh.running.unused_name().into());
        let expires = Lifetime::new(NOTED_FOR).map_or(Expires::Never, Expires::After);
        let (key, wait) = (deletion_key(project), QuorumWait::UntilStalled);
        is_confirmed &= mesh
            .write_waiting(&key, note.into(), expires, wait)
            .await
            .is_ok();
    }

    // The owner has to repeat an incomplete deletion, and so keeps the project until then.
    let is_complete = is_confirmed && passes < PASSES_MAX;
    if is_complete && owner != creator_of(project) {
        return_to_creator(mesh, project).await?;
    }
    Ok(is_complete)
}

/// Frees the name of a project that was handed over, unless an erasure has closed that name.
async fn return_to_creator(mesh: &Mesh, project: &str) -> Result<(), ShareProject> {
    match mesh.set_project_owner(project, &creator_of(project)).await {
        Err(ShareProject::Handover(RefuseHandover::Erased(_))) => Ok(()),
        returned => returned,
    }
}

/// Returns whether there were any keys.
async fn delete_keys(
    mesh: &Mesh,
    prefix: &Prefix,
    level: Level,
    is_confirmed: &mut bool,
) -> Result<bool, ShareProject> {
    let options = Options::level(level);
    let mut names = Names::new(
        mesh.clone(),
        &prefix.namespace,
        prefix.name.clone(),
        options,
    );
    let mut has_keys = false;
    while let Some(first) = names.next().await? {
        has_keys = true;
        let page = Vec::from_iter(std::iter::successors(Some(first), |_| names.next_fetched()));
        let deleted = stream::iter(page).map(|key| async move {
            mesh.write(&key, Op::Delete, options).await?;
            Ok::<_, ShareProject>(purge(mesh, key).await?)
        });
        let purged: Vec<bool> = deleted.buffered(KEYS_AT_ONCE).try_collect().await?;
        *is_confirmed &= !purged.contains(&false);
    }
    *is_confirmed &= names.missing() == 0;
    Ok(has_keys)
}

/// Purges the history of the keys that were deleted earlier. Returns whether all replicas have.
async fn purge_deleted(mesh: &Mesh, prefix: &Prefix) -> Result<bool, RequestError<ReadError>> {
    let (mut after, mut is_whole) = (None, true);
    loop {
        let page = match mesh
            .deleted_keys(prefix.clone(), after, Options::default().timeout)
            .await
        {
            Err(RequestError::Refused(ReadError::Strong { .. })) => return Ok(true),
            page => page?,
        };
        let keys = Vec::from_iter(
            page.deleted
                .iter()
                .flat_map(|it| Key::new(&prefix.namespace, &it.name)),
        );
        let purged = stream::iter(keys).map(|key| purge(mesh, key));
        let purged: Vec<bool> = purged.buffered(KEYS_AT_ONCE).try_collect().await?;
        is_whole &= page.silent.is_empty() && !purged.contains(&false);
        match page.after {
            Some(end) => after = Some(end.into_vec()),
            None => return Ok(is_whole),
        }
    }
}

async fn purge(mesh: &Mesh, key: Key) -> Result<bool, RequestError<ReadError>> {
    match mesh.drop_history(&key, Options::default().timeout).await {
        Err(RequestError::Refused(ReadError::Strong { .. })) => Ok(true),
        page => Ok(page?.silent.is_empty()),
    }
}

impl Mesh {
    /// Returns the unique name of a recent deletion of a project.
    pub(crate) async fn last_deletion(
        &self,
        project: &str,
    ) -> Result<Option<Vec<u8>>, RequestError<ReadError>> {
        let note = self.read_sharing(&deletion_key(project)).await?;
        Ok(note.shown_register().map(|it| it.into_owned()))
    }
}
