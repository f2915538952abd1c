//! Merges the objects of the source at a quorum, each file after its content.

use futures::future::join_all;
use meshwork_crdt::internals::Overtaking;
use meshwork_crdt::{CausalContext, Object};
use meshwork_dht::Partition;
use meshwork_store::content::{ContentId, PinnedContent};
use meshwork_store::file_value::FileReference;
use meshwork_sync::internals::restoring;
use meshwork_sync::{Expires, Key, KeyChange, Level, ReadError, Work, WriteError};
use serde_bytes::ByteBuf;
use tokio::sync::Semaphore;

use super::message::{LinkError, LinkLine, LinkQuestion, LinkResult};
use super::pull::LinkPull;
use crate::admin::erasures::erasures;
use crate::backup::contents::missing_contents;
use crate::copies::uses::{key_of, uses_in};
use crate::files::upload::{FileUpload, ReceivedFile};
use crate::files::{FileError, files_in};
use crate::mesh::{Options, RequestError};

/// The treatment of a key if this mesh lacks the content of its file, or its renewed parts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LackingContent {
    /// The key is left to the comparison, so that it delays no other key.
    Skip,
    Fetch,
}

#[derive(Debug, thiserror::Error)]
enum UnmergedKey {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Write(#[from] RequestError<WriteError>),
    #[error("no reachable member of the source has the content of this file")]
    NoContent,
    #[error("the content from the source has another hash")]
    OtherContent,
    #[error(transparent)]
    Read(#[from] RequestError<ReadError>),
    #[error("a renewal needs the whole value")]
    NoParts,
}

/// The number of keys that are merged together, and thus share a flush.
pub(super) const AT_ONCE: usize = 512;
const FILES_AT_ONCE: usize = 8;

impl<L: LinkLine> LinkPull<'_, L> {
    /// Returns the partition of each key that was not merged, and the key with the reason.
    pub(super) async fn merge_all(
        &self,
        objects: &[(Key, Object)],
        lacking: LackingContent,
    ) -> LinkResult<Vec<(Partition, String)>> {
        let (mut unmerged, files) = (Vec::new(), Semaphore::new(FILES_AT_ONCE));
        for some in objects.chunks(AT_ONCE) {
            let results = join_all(
                some.iter()
                    .map(|(key, object)| self.merge(key, object, lacking, &files)),
            )
            .await;
            let before = unmerged.len();
            for ((key, _), result) in some.iter().zip(results) {
                match result {
                    Ok(()) => {}
                    Err(UnmergedKey::Link(error)) => return Err(error),
                    Err(error) => {
                        unmerged.push((key.position().partition(), format!("{key}: {error}")))
                    }
                }
            }
            if unmerged.len() > before {
                // Without a quorum, the keys are not at fault.
                self.mesh.link_progress(self.link, Level::Quorum, 0).await?;
            }
        }
        Ok(unmerged)
    }

    async fn merge(
        &self,
        key: &Key,
        object: &Object,
        lacking: LackingContent,
        files: &Semaphore,
    ) -> Result<(), UnmergedKey> {
        if stored_files(key, object).is_empty() {
            self.write(key, object).await?;
            return Box::pin(self.restore_renewed(key, object, lacking)).await;
        }
        let _turn = files.acquire().await.map_err(LinkError::unavailable)?;
        let merged = Box::pin(self.merge_file(key, object, lacking)).await;
        if let Err(UnmergedKey::Link(_)) = merged {
            // Each waiting file would run into the same timeout.
            files.close();
        }
        merged
    }

    /// Writes the parts again that the source has renewed, if this mesh has started their key anew.
    /// A replica that receives the expiry after the merge does this by itself, so one copy suffices.
    async fn restore_renewed(
        &self,
        key: &Key,
        merged: &Object,
        lacking: LackingContent,
    ) -> Result<(), UnmergedKey> {
        let is_delta = lacking == LackingContent::Skip;
        let may_renew = match is_delta {
            true => merged.as_expiry().is_some() || !merged.removed().is_empty(),
            false => merged.has_value(),
        };
        if !may_renew || merged.as_register().is_some() {
            return Ok(());
        }
        let found = self
            .mesh
            .read(key, CausalContext::new(), Options::level(Level::One))
            .await?;
        let Some(expiries) = Overtaking::of(&found.object, merged, None) else {
            return Ok(());
        };
        if is_delta {
            return Err(UnmergedKey::NoParts);
        }
        let Some(parts) = expiries.parts(merged.clone(), self.line.now_ms()) else {
            return Ok(());
        };
        if !parts.is_lost {
            return self.change(key, restoring(parts)).await;
        }
        tracing::warn!(%key, "a linked mesh has renewed a key that has expired here, and its older parts cannot return: read the whole value in the source");
        match self.ask(LinkQuestion::LateRenewal(key.clone())).await {
            // A source of release 0.2.0 does not know the question.
            Ok(()) | Err(LinkError::Refused(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn write(&self, key: &Key, object: &Object) -> Result<(), UnmergedKey> {
        self.change(key, Work::Merge(object.clone())).await
    }

    async fn change(&self, key: &Key, work: Work) -> Result<(), UnmergedKey> {
        let Options { level, timeout } = Options::level(Level::Quorum);
        let change = KeyChange {
            key: key.clone(),
            work,
            expires: Expires::Never,
            level,
            timeout,
        };
        let written = self
            .mesh
            .admitted()
            .change_in_time(change, &CausalContext::new())
            .await;
        written
            .ok_or_else(LinkError::stopped)?
            .map_err(RequestError::Refused)?;
        self.state.lock().progress.report.merged += 1;
        Ok(())
    }

    async fn merge_file(
        &self,
        key: &Key,
        object: &Object,
        lacking: LackingContent,
    ) -> Result<(), UnmergedKey> {
        let mut joined = self
            .mesh
            .read_state(key)
            .await
            .map_err(FileError::from)?
            .object;
        joined.join(object);
        let is_erased = erasures(self.mesh).await.is_some_and(|it| it.covers(key));
        let (mut versions, live) = (stored_files(key, object), stored_files(key, &joined));
        versions.retain(|it| live.contains(it) && !is_erased);
        let mut pinned = Vec::new();
        for (id, _) in &versions {
            // A content outside the prefix does not count. With its hash alone, the source could
            // otherwise get it back through an opposite link.
            let is_shared = self
                .files_with(*id)
                .await
                .iter()
                .any(|it| self.link.prefix.covers(it));
            if !is_shared || !missing_contents(self.mesh, vec![*id]).await.is_empty() {
                match lacking {
                    LackingContent::Skip => return Err(UnmergedKey::NoContent),
                    LackingContent::Fetch => pinned.push(self.fetch(key, *id).await?),
                }
            }
        }
        self.write(key, object).await?;
        // A holder would retire the reference of a foreign store at once if the file were missing.
        for (_, reference) in versions {
            self.mesh
                .add_reference(key, reference, Options::level(Level::Quorum))
                .await?;
        }
        for content in pinned {
            self.mesh.stored_contents()?.protect(content.id());
        }
        Ok(())
    }

    /// Returns the files of this mesh that refer to a content.
    pub(super) async fn files_with(&self, id: ContentId) -> Vec<Key> {
        let found = self.mesh.read_state(&key_of(&id.root)).await;
        let uses = found.map(|it| uses_in(&it.object)).unwrap_or_default();
        uses.iter()
            .filter_map(|it| Some(it.file()?.key.clone()))
            .collect()
    }

    /// Copies a content to this node. After a failure, the next attempt continues the copy.
    async fn fetch(&self, file: &Key, id: ContentId) -> Result<PinnedContent, UnmergedKey> {
        let contents = self.mesh.stored_contents()?;
        let name = format!("link {} {id} {file}", self.link.id()).into_bytes();
        let mut offset = contents
            .received(name.clone())
            .await
            .map_err(FileError::from)?;
        contents
            .make_room(id.bytes.saturating_sub(offset))
            .await
            .map_err(FileError::from)?;
        let mut upload = FileUpload::new(contents, Some(file.clone()))
            .named(name, offset)
            .await?;
        while offset < id.bytes {
            let piece: ByteBuf = self
                .ask(LinkQuestion::Content {
                    file: file.clone(),
                    id,
                    offset,
                })
                .await?;
            if piece.is_empty() {
                return Err(UnmergedKey::NoContent);
            }
            upload.write(&piece).await?;
            offset += piece.len() as u64;
        }
        match upload.finish().await? {
            ReceivedFile::Stored(content) if content.id() == id => Ok(content),
            ReceivedFile::Stored(_) | ReceivedFile::Short(_) | ReceivedFile::Relayed(_) => {
                Err(UnmergedKey::OtherContent)
            }
        }
    }
}

/// Returns the versions of a file that have their content outside the value.
pub(super) fn stored_files(key: &Key, object: &Object) -> Vec<(ContentId, FileReference)> {
    files_in(key, object)
        .iter()
        .filter_map(|it| Some((it.content_id(), it.reference()?)))
        .collect()
}
