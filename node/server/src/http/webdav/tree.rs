//! `MKCOL`, `DELETE`, `COPY` and `MOVE`: creates and deletes files and folders, and gives them
//! other names.
//!
//! No content travels: a copy is a further file with the same content. A folder is copied and then
//! deleted file by file, so that each file is at least in one place at any time, and the old folder
//! is complete until the new one is.

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use futures::stream::{FuturesUnordered, StreamExt};
use meshwork_node::internals::files::{FileRule, FoundFile};
use meshwork_node::internals::quotas::admit_move;
use meshwork_node::{FileError, Names, Options};
use meshwork_store::file_value::{FileBody, FileValue};
use meshwork_sync::{Key, Prefix};
use tokio::sync::oneshot;

use super::client::{DavClient, DavTarget, FolderView, check_complete};
use super::content::{type_of, write_bytes};
use super::locks::DavChange;
use super::place::DavPlace;
use super::seen::SeenFile;
use super::{DavRefusal, DavResult, short_body, xml};
use crate::failure::{DoorFailure, FailureClass};
use crate::http::conditions::rule;
use crate::http::headers::{DEPTH, DESTINATION, OVERWRITE};

/// A copy or a move that has passed all checks.
#[derive(Debug)]
struct DavTransfer {
    client: DavClient,
    from: DavPlace,
    to: DavPlace,
    source: DavTarget,
    /// The file or folder that is replaced.
    replaced: DavTarget,
    /// The versions that the client has seen of the source, and of the replaced file.
    seen: [Option<SeenFile>; 2],
    kind: TransferKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TransferKind {
    Copy,
    /// A copy of a folder without its members.
    CopyAlone,
    Move,
}

/// The number of files that are changed at the same time.
const AT_ONCE: usize = 16;

pub(super) async fn create_folder(
    client: &DavClient,
    place: &DavPlace,
    headers: &HeaderMap,
    body: Body,
) -> DavResult {
    if !short_body(body, xml::BODY_BYTES_MAX).await?.is_empty() {
        return Err(DavRefusal::status(StatusCode::UNSUPPORTED_MEDIA_TYPE));
    }
    client.check_write_below(place)?;
    let shown = client.shown_locks(place, headers).await?;
    match client.find(place).await? {
        DavTarget::Missing | DavTarget::Value => {}
        DavTarget::File(_) | DavTarget::Folder => {
            let message = "a file or folder with this name exists";
            return Err(DoorFailure::new(FailureClass::WrongWay, "exists", message).into());
        }
    }
    check_folder_name(place)?;
    client.check_parent(place).await?;
    client.check_locks(place, DavChange::Member, &shown)?;
    client.create_marker(place).await?;
    Ok(StatusCode::CREATED.into_response())
}

/// Checks that the mesh can have a folder with this name.
fn check_folder_name(place: &DavPlace) -> Result<(), DoorFailure> {
    if place.is_of_desktop() {
        return Err(name_of_desktops());
    }
    let marker = place.marker();
    if place.is_namespace() && marker.is_err() {
        let message = "a folder at the top is a namespace: its name can have letters, digits, '-', '_' and '.'";
        return Err(DoorFailure::forbidden("bad_namespace", message));
    }
    marker?;
    Ok(())
}

pub(super) async fn delete(client: &DavClient, place: &DavPlace, headers: &HeaderMap) -> DavResult {
    let shown = client.shown_locks(place, headers).await?;
    let found = client.find(place).await?;
    check_removal(client, place, &found)?;
    client.check_locks(place, DavChange::Tree, &shown)?;
    let (here, place, rule) = (client.clone(), place.clone(), rule(headers));
    let seen = match (&found, rule.names_version() || shown.has_version) {
        (DavTarget::File(file), false) => client.seen(&place, file, &shown).root(),
        _ => None,
    };
    let deletion = async move {
        let former = here.moved_from(&place);
        remove(&here, &place, &found, rule, seen).await?;
        if found == DavTarget::Folder {
            check_empty(&here, &place).await?;
        } else if !matches!(here.find(&place).await, Ok(DavTarget::Missing)) {
            keep_unseen(&here, &place, former).await?;
        }
        here.keep(&place.parent()).await;
        Ok::<(), DoorFailure>(())
    };
    complete(client, Box::pin(deletion)).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Protects the versions that a deletion has left.
///
/// Office programs save by moving the old file to a temporary name, which synced folders ignore, and
/// deleting it there. Its unseen versions then return to the `former` name.
async fn keep_unseen(
    client: &DavClient,
    place: &DavPlace,
    former: Option<DavPlace>,
) -> Result<(), DoorFailure> {
    if let Some(former) = former
        && matches!(client.find(&former).await?, DavTarget::File(_))
    {
        client.check_write(&former)?;
        copy_key(client, place.key()?, former.key()?).await?;
        return remove_moved(client, place.key()?, former.key()?).await;
    }
    client.note_seen(place, SeenFile::Deleted);
    Ok(())
}

/// Checks the right to delete a file or folder.
fn check_removal(
    client: &DavClient,
    place: &DavPlace,
    found: &DavTarget,
) -> Result<(), DoorFailure> {
    match found {
        DavTarget::File(_) => client.check_write(place),
        DavTarget::Folder if place.is_root() => {
            let message = "the top folder stays: choose a folder in it";
            Err(DoorFailure::forbidden("top_folder", message))
        }
        DavTarget::Folder => client.check_write_below(place),
        DavTarget::Missing | DavTarget::Value => Err(DoorFailure::not_found()),
    }
}

/// Checks that a deleted folder has no values that its clients cannot see. They stay, and so does
/// the folder.
async fn check_empty(client: &DavClient, folder: &DavPlace) -> Result<(), DoorFailure> {
    let Some(Prefix { namespace, name }) = folder.below() else {
        return Ok(());
    };
    let mut left = Names::new(client.mesh().clone(), &namespace, name, Options::default());
    match left.next().await? {
        None => Ok(()),
        Some(key) => {
            let message = format!(
                "all files are deleted, but the folder has values that are no files, such as {key}: delete them with `meshwork del`"
            );
            Err(DoorFailure::forbidden("has_values", message))
        }
    }
}

pub(super) async fn copy(client: &DavClient, place: &DavPlace, headers: &HeaderMap) -> DavResult {
    let is_alone = headers.get(DEPTH).is_some_and(|depth| depth == "0");
    let kind = match is_alone {
        true => TransferKind::CopyAlone,
        false => TransferKind::Copy,
    };
    Box::pin(transfer(client, place, headers, kind)).await
}

pub(super) async fn rename(client: &DavClient, place: &DavPlace, headers: &HeaderMap) -> DavResult {
    Box::pin(transfer(client, place, headers, TransferKind::Move)).await
}

/// Copies or moves a file or folder after all checks.
async fn transfer(
    client: &DavClient,
    from: &DavPlace,
    headers: &HeaderMap,
    kind: TransferKind,
) -> DavResult {
    let to = headers.get(DESTINATION).and_then(|to| to.to_str().ok());
    let to = to.ok_or_else(|| DoorFailure::bad("no_destination", "add the header Destination"))?;
    let to = client.place_of(to).await?;
    if from.contains(&to) || to.contains(from) {
        let message = "nothing can be copied or moved to itself, or into itself";
        return Err(DoorFailure::forbidden("same_place", message).into());
    }
    client.drop_ended_locks(&to).await;
    let shown = client.shown_locks(from, headers).await?;
    let source = client.find(from).await?;
    if matches!(&source, DavTarget::File(file) if !rule(headers).allows(Some(file))) {
        return Err(FileError::Changed.into());
    }
    match kind {
        TransferKind::Move => {
            check_removal(client, from, &source)?;
            client.check_locks(from, DavChange::Tree, &shown)?;
        }
        TransferKind::Copy | TransferKind::CopyAlone => check_copy(client, from, &source)?,
    }
    let replaced = client.find(&to).await?;
    check_destination(client, from, &to, &source, &replaced)?;
    let (status, change) = match replaced {
        DavTarget::Missing | DavTarget::Value => {
            client.check_parent(&to).await?;
            (StatusCode::CREATED, DavChange::Member)
        }
        DavTarget::File(_) => (StatusCode::NO_CONTENT, DavChange::Content),
        DavTarget::Folder => (StatusCode::NO_CONTENT, DavChange::Tree),
    };
    let seen @ [_, overwritten] = [(from, &source), (&to, &replaced)].map(|target| match target {
        (place, DavTarget::File(file)) => Some(client.seen(place, file, &shown)),
        _ => None,
    });
    let may_replace = headers
        .get(OVERWRITE)
        .is_none_or(|overwrite| overwrite != "F")
        || overwritten == Some(SeenFile::Deleted);
    if status == StatusCode::NO_CONTENT && !may_replace {
        let message = "a file or folder with the new name exists";
        return Err(DoorFailure::new(FailureClass::Unmet, "exists", message).into());
    }
    client.check_locks(&to, change, &shown)?;
    let transfer = DavTransfer {
        client: client.clone(),
        from: from.clone(),
        to,
        source,
        replaced,
        seen,
        kind,
    };
    Box::pin(complete(client, transfer.carry_out())).await?;
    Ok(status.into_response())
}

/// Checks the right to read a file, or a whole folder.
fn check_copy(client: &DavClient, place: &DavPlace, found: &DavTarget) -> Result<(), DoorFailure> {
    match found {
        DavTarget::File(_) => client.check_sight(place),
        DavTarget::Folder if client.view(place) == FolderView::Whole && !place.is_root() => Ok(()),
        DavTarget::Folder => {
            let message = "a folder can be copied if the token may read all of it";
            Err(DoorFailure::forbidden("not_granted", message))
        }
        DavTarget::Missing | DavTarget::Value => Err(DoorFailure::not_found()),
    }
}

/// Checks the new name, and the right to write there. This comes before anything is replaced.
fn check_destination(
    client: &DavClient,
    from: &DavPlace,
    to: &DavPlace,
    source: &DavTarget,
    replaced: &DavTarget,
) -> Result<(), DoorFailure> {
    let is_folder = *source == DavTarget::Folder;
    if is_folder {
        check_folder_name(to)?;
    } else if !to.is_of_desktop() {
        DavClient::file_key(to)?;
    } else if !from.is_of_desktop() {
        return Err(name_of_desktops());
    }
    if is_folder || *replaced == DavTarget::Folder {
        client.check_write_below(to)?;
    }
    if !is_folder || matches!(replaced, DavTarget::File(_)) {
        client.check_write(to)?;
    }
    match *replaced == DavTarget::Value && !is_folder {
        true => Err(FileError::NotAFile.into()),
        false => Ok(()),
    }
}

impl DavTransfer {
    async fn carry_out(mut self) -> Result<(), DoorFailure> {
        let keys = [&self.from, &self.to].map(|it| match self.source == DavTarget::Folder {
            true => it.marker(),
            false => it.key(),
        });
        let mut _turn = None;
        if let (TransferKind::Move, [Ok(from), Ok(to)]) = (self.kind, keys)
            && !self.from.is_of_desktop()
            && let Some((mesh, turn)) = admit_move(self.client.mesh(), [from, to]).await
        {
            (self.client.door.mesh, _turn) = (mesh, Some(turn));
        }
        self.copy().await?;
        let Self {
            client, from, to, ..
        } = &self;
        if self.kind != TransferKind::Move {
            return Ok(());
        }
        match &self.source {
            DavTarget::File(_) if from.is_of_desktop() => {
                client.door.webdav.desktop.remove(from);
            }
            DavTarget::File(_) => remove_moved(client, from.key()?, to.key()?).await?,
            DavTarget::Folder => {
                let moved = |key: Key| async move {
                    let copy = moved_key(&key, from, to)?;
                    remove_moved(client, key, copy).await
                };
                for_each_key(client, from, moved).await?;
                client.door.webdav.desktop.rename(from, to);
            }
            DavTarget::Missing | DavTarget::Value => {}
        }
        client.door.webdav.locks.lock().remove_below(from);
        client.note_moved(from, to);
        client.keep(&from.parent()).await;
        Ok(())
    }

    /// Copies the file or folder, and replaces that with the same name.
    async fn copy(&self) -> Result<(), DoorFailure> {
        let Self {
            client, from, to, ..
        } = self;
        // A file that replaces a file is one write.
        let has_folder = self.source == DavTarget::Folder || self.replaced == DavTarget::Folder;
        if has_folder && matches!(self.replaced, DavTarget::File(_) | DavTarget::Folder) {
            remove(client, to, &self.replaced, FileRule::None, None).await?;
        }
        match &self.source {
            DavTarget::File(file) => self.copy_file(file).await,
            DavTarget::Folder if self.kind == TransferKind::CopyAlone => {
                client.create_marker(to).await
            }
            DavTarget::Folder => {
                let copied = |key: Key| async move {
                    let copy = moved_key(&key, from, to)?;
                    copy_key(client, key, copy).await
                };
                for_each_key(client, from, copied).await?;
                client.keep(to).await;
                Ok(())
            }
            DavTarget::Missing | DavTarget::Value => Err(DoorFailure::not_found()),
        }
    }

    /// Copies a file with all its versions. This replaces the version that the client has seen there.
    async fn copy_file(&self, file: &FileValue) -> Result<(), DoorFailure> {
        let Self {
            client, from, to, ..
        } = self;
        if let (true, FileBody::Inline(content)) = (from.is_of_desktop(), &file.body) {
            return write_bytes(client, to, content.clone(), FileRule::None).await;
        }
        let [seen, mut replaced] = self.seen.map(|seen| seen?.root());
        let found = read(client, from.key()?)
            .await?
            .ok_or_else(DoorFailure::not_found)?;
        let entry = client.entry(DavClient::file_key(to)?);
        for version in found.versions().iter().rev() {
            let source = client.entry(from.key()?);
            source.check_source(version).await?;
            source.announce_move(version).await;
            let mut copy = entry.copy_of(version);
            // Programs save under a temporary name.
            if ["", "application/octet-stream", type_of(from)].contains(&&*version.content_type) {
                copy.file.content_type = type_of(to).to_owned();
            }
            entry
                .write(copy, FileRule::None.over(replaced.take()))
                .await?;
        }
        // Office programs move the old file aside before they delete it.
        let seen = seen.filter(|_| self.kind == TransferKind::Move);
        client.note_written(to, seen.unwrap_or(file.root));
        Ok(())
    }
}

/// Copies the versions under one key to another. Values that are no files are left out.
async fn copy_key(client: &DavClient, key: Key, copy: Key) -> Result<(), DoorFailure> {
    let (source, entry) = (client.entry(key.clone()), client.entry(copy));
    if let Some(found) = read(client, key).await? {
        for version in found.versions().iter().rev() {
            source.check_source(version).await?;
            source.announce_move(version).await;
            entry
                .write(entry.copy_of(version), FileRule::None.over([version.root]))
                .await?;
        }
    }
    Ok(())
}

/// Removes the versions of a file that its copy has. A newer version stays.
async fn remove_moved(client: &DavClient, key: Key, copy: Key) -> Result<(), DoorFailure> {
    let Some(copied) = read(client, copy).await? else {
        return Ok(());
    };
    let rule = FileRule::None.over(copied.versions().iter().map(|it| it.root));
    match client.entry(key).delete(rule).await {
        Ok(_) | Err(FileError::NotAFile) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

async fn read(client: &DavClient, key: Key) -> Result<Option<FoundFile>, DoorFailure> {
    match client.entry(key).read().await {
        Err(FileError::NotAFile | FileError::LaterRelease) => Ok(None),
        found => Ok(found?),
    }
}

/// Returns the key that a key in a folder has after the folder was renamed.
fn moved_key(key: &Key, from: &DavPlace, to: &DavPlace) -> Result<Key, DoorFailure> {
    let (Some(before), Some(after)) = (from.below(), to.below()) else {
        return Err(DoorFailure::not_found());
    };
    if from.marker().as_ref() == Ok(key) {
        return Ok(to.marker()?);
    }
    let below = key.name().strip_prefix(&*before.name).unwrap_or_default();
    let name = [&*after.name, below].concat();
    Ok(Key::new(&after.namespace, &name)?)
}

/// Removes all files in a folder, or one version of a file: the `seen` one, or else the latest.
async fn remove(
    client: &DavClient,
    place: &DavPlace,
    found: &DavTarget,
    rule: FileRule,
    seen: Option<[u8; 32]>,
) -> Result<(), DoorFailure> {
    client.forget_seen(place);
    let was_of_desktop = client.door.webdav.desktop.remove(place);
    client.door.webdav.locks.lock().remove_below(place);
    if *found == DavTarget::Folder {
        return for_each_key(client, place, |key| remove_key(client, key)).await;
    }
    if let (false, DavTarget::File(shown)) = (was_of_desktop, found) {
        let rule = rule.over([seen.unwrap_or(shown.root)]);
        client.entry(place.key()?).delete(rule).await?;
    }
    Ok(())
}

/// Removes the file under a key. Other values stay.
async fn remove_key(client: &DavClient, key: Key) -> Result<(), DoorFailure> {
    match client.entry(key).delete(FileRule::None).await {
        Ok(_) | Err(FileError::NotAFile | FileError::LaterRelease) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Does some work for each key below a folder, including its marker.
async fn for_each_key<F: Future<Output = Result<(), DoorFailure>>>(
    client: &DavClient,
    folder: &DavPlace,
    work: impl Fn(Key) -> F,
) -> Result<(), DoorFailure> {
    let Some(Prefix { namespace, name }) = folder.below() else {
        return Ok(());
    };
    let mut names = Names::new(client.mesh().clone(), &namespace, name, Options::default());
    let mut open = FuturesUnordered::new();
    while let Some(key) = names.next().await? {
        if open.len() >= AT_ONCE {
            open.next().await.unwrap_or(Ok(()))?;
        }
        open.push(work(key));
    }
    while let Some(done) = open.next().await {
        done?;
    }
    check_complete(names.missing())
}

/// Completes a change even if the client disconnects.
async fn complete(
    client: &DavClient,
    change: impl Future<Output = Result<(), DoorFailure>> + Send + 'static,
) -> Result<(), DoorFailure> {
    let (answer, answered) = oneshot::channel();
    let begun = client.door.tasks.begin(async move {
        if answer.send(change.await).is_err() {
            tracing::debug!("a client disconnected before its change was complete");
        }
    });
    match begun.await {
        true => answered
            .await
            .unwrap_or_else(|_| Err(DoorFailure::stopping())),
        false => Err(DoorFailure::stopping()),
    }
}

fn name_of_desktops() -> DoorFailure {
    let message =
        "only desktops use this name, for files that stay out of the mesh: choose another";
    DoorFailure::forbidden("desktop_name", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_follow_their_folder() {
        let place = |path: &str| DavPlace::of_path(&format!("/files/{path}")).unwrap();
        for (key, from, to, moved) in [
            ("a/b/c", "a/b", "a/d", "a/d/c"),
            ("a/b/", "a/b", "a/d", "a/d/"),
            ("a/b/c/", "a/b", "e", "e/c/"),
            ("a/b", "a", "e/f", "e/f/b"),
            ("a//", "a", "e/f", "e/f/"),
            ("a/b/", "a/b", "e", "e//"),
        ] {
            let key = Key::parse(key).unwrap();
            let found = moved_key(&key, &place(from), &place(to)).unwrap();
            assert_eq!(found, Key::parse(moved).unwrap(), "{key}");
        }
    }
}
