//! Restores damaged and evicted contents of the node with the files of a folder.
//!
//! The file may be the only intact copy. It also saves a transfer if other members have the content.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshwork_base::internals::tasks::spawn_blocking;
use meshwork_folder::FolderPath;
use meshwork_node::internals::files::is_file_cut_off;
use meshwork_store::content::ContentId;
use tokio::sync::broadcast::error::RecvError;

use super::content::id_of;
use super::open::OpenFolder;
use super::problem::SyncFailure;

/// Copies the files into the store again whose contents are damaged there. This blocks.
pub(super) fn repair_contents(folder: &OpenFolder) -> Result<(), SyncFailure> {
    folder.tidy_partial()?;
    let contents = folder.contents()?;
    let store = contents.store();
    let damaged = store.follow_damaged().borrow().clone();
    if damaged.is_empty() {
        return Ok(());
    }
    let sources: BTreeMap<ContentId, FolderPath> = {
        let state = folder.state.lock();
        let files = state.whole_files();
        let files = files.filter(|file| damaged.contains(&id_of(&file.content)));
        files
            .map(|file| (id_of(&file.content), file.path.clone()))
            .collect()
    };
    for (id, path) in sources {
        folder.go_on()?;
        if !store.has_whole(id)
            && let Err(error) = copy(folder, &path, id)
        {
            tracing::debug!(%path, %error, "a content is repaired later");
        }
    }
    Ok(())
}

/// Offers the files of a folder until it stops, and hashes the long files that members ask for. A
/// file that cannot be lent is copied into the store while the usual holders are unreachable.
pub(super) async fn supply_neighbours(folder: Arc<OpenFolder>) -> Option<()> {
    let contents = folder.contents().ok()?;
    let _offer = contents.offer_folder(folder.target.clone());

    let mut missed = contents.follow_missed();
    loop {
        let (key, id) = match folder.stop.run_until_cancelled(missed.recv()).await? {
            Err(RecvError::Lagged(_)) => continue,
            asked => asked.ok()?,
        };
        if !folder.target.covers(&key)
            || folder
                .stop
                .run_until_cancelled(contents.loans().lend(id))
                .await?
                .is_some()
            || !is_file_cut_off(&folder.mesh, key).await
        {
            continue;
        }
        let (folder, store) = (Arc::clone(&folder), Arc::clone(contents.store()));
        let supply = move || {
            let state = folder.state.lock();
            let path = state
                .whole_files()
                .find(|it| id_of(&it.content) == id)?
                .path
                .clone();
            drop(state);
            (!store.has_whole(id)).then(|| copy(&folder, &path, id))
        };
        if let Some(Err(error)) = spawn_blocking(supply).await.ok()? {
            tracing::debug!(content = %id, %error, "a content was not supplied to a neighbour");
        }
    }
}

/// Copies a file into the store. If the file has changed, the copy has another hash and repairs
/// nothing.
fn copy(folder: &OpenFolder, path: &FolderPath, id: ContentId) -> Result<(), SyncFailure> {
    let source = folder.folder.open_file(path)?;
    if folder.store_copy(&source, id.bytes)?.id() == id {
        tracing::info!(%path, content = %id, "a content was repaired with a file of a synced folder");
    }
    Ok(())
}
