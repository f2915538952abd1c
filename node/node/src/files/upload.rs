//! Receives the content of a file.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

use std::mem;

use meshwork_store::content::{NewContent, PinnedContent, StoreContent};
use meshwork_store::file_value::INLINE_BYTES_MAX;
use meshwork_store::internals::UnfinishedUpload;
use meshwork_sync::Key;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, spawn_blocking};

use super::error::FileError;
use super::upload_quota::UploadQuota;
use crate::mesh::Mesh;
use crate::transfer::Contents;

/// The content of a file that arrives in pieces.
///
/// While the next piece arrives, the last one is hashed and written. Short content stays in memory.
/// If the value is dropped before the end, for example because the client has disconnected, an
/// upload with a name is made durable in the background, so that a later request can continue it.
#[derive(Debug)]
pub struct FileUpload {
    contents: Contents,
    /// The file that owns the upload. A content from a backup has none.
    key: Option<Key>,
    /// A copy from a backup or a link has none.
    pub(super) quota: Option<UploadQuota>,
    /// The name by which a later request can continue the upload.
    name: Option<Vec<u8>>,
    /// The number of bytes that earlier requests have sent.
    begun: u64,
    /// Bytes that were not written yet.
    piece: Vec<u8>,
    writing: Option<JoinHandle<Result<NewContent, StoreContent>>>,
}

/// The whole content of a file.
#[derive(Debug)]
pub enum ReceivedFile {
    /// It becomes part of the value.
    Short(Vec<u8>),
    Stored(PinnedContent),
}

const PIECE_BYTES: usize = 1 << 20;

impl FileUpload {
    /// Begins an upload.
    pub(crate) const fn new(contents: Contents, key: Option<Key>) -> Self {
        Self {
            contents,
            key,
            quota: None,
            name: None,
            begun: 0,
            piece: Vec::new(),
            writing: None,
        }
    }

    /// Names a new upload so that it can be continued, or continues it after `begun` bytes.
    pub async fn named(mut self, name: Vec<u8>, begun: u64) -> Result<Self, FileError> {
        (self.name, self.begun) = (Some(name), begun);
        if begun > 0 {
            let new = self.open().await?;
            self.writing = Some(spawn_blocking(move || Ok(new)));
        }
        Ok(self)
    }

    /// Adds bytes.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), FileError> {
        self.piece.extend_from_slice(bytes);
        let kept = match self.writing {
            Some(_) => PIECE_BYTES,
            None => INLINE_BYTES_MAX,
        };
        match self.piece.len() > kept {
            true => self.store().await,
            false => Ok(()),
        }
    }

    /// Ends the content.
    pub async fn finish(mut self) -> Result<ReceivedFile, FileError> {
        if self.writing.is_none() {
            return Ok(ReceivedFile::Short(mem::take(&mut self.piece)));
        }
        self.store().await?;
        let new = self.written().await?;
        if let Some(quota) = self.quota.take() {
            quota.finish().await?;
        }
        let finished = spawn_blocking(move || new.finish()).await;
        Ok(ReceivedFile::Stored(finished.map_err(panicked)??))
    }

    /// Begins to write the present piece.
    async fn store(&mut self) -> Result<(), FileError> {
        if let Some(quota) = &mut self.quota {
            // An upload with a name would otherwise store the refused piece when it is dropped.
            let piece = mem::take(&mut self.piece);
            Box::pin(quota.admit(self.begun, piece.len())).await?;
            self.piece = piece;
        }
        let mut new = self.written().await?;
        let piece = mem::take(&mut self.piece);
        self.writing = Some(spawn_blocking(move || {
            new.write(&piece)?;
            Ok(new)
        }));
        Ok(())
    }

    /// Returns the content after the last piece was written.
    async fn written(&mut self) -> Result<NewContent, FileError> {
        let Some(writing) = &mut self.writing else {
            return self.open().await;
        };
        // The task stays in its place until it has ended, in case this future is dropped.
        let written = writing.await;
        self.writing = None;
        Ok(written.map_err(panicked)??)
    }

    async fn open(&self) -> Result<NewContent, FileError> {
        let new = self
            .contents
            .receive(self.key.clone(), self.name.clone())
            .await?;
        match new.received() {
            received if received == self.begun => Ok(new),
            received => Err(FileError::OtherOffset { received }),
        }
    }
}

impl Drop for FileUpload {
    fn drop(&mut self) {
        let writing = self.writing.take().filter(|_| self.name.is_some());
        let (Some(writing), Ok(runtime)) = (writing, Handle::try_current()) else {
            return;
        };
        let (mut piece, quota, begun) = (mem::take(&mut self.piece), self.quota.take(), self.begun);
        runtime.spawn(async move {
            if let Some(mut quota) = quota
                && quota.admit(begun, piece.len()).await.is_err()
            {
                piece.clear();
            }
            let Ok(Ok(mut new)) = writing.await else {
                return;
            };
            let paused = spawn_blocking(move || {
                new.write(&piece)?;
                Ok::<(), StoreContent>(new.pause()?)
            });
            if let Ok(Err(error)) = paused.await {
                tracing::debug!(%error, "an interrupted upload cannot be continued from its end");
            }
        });
    }
}

pub fn unfinished_uploads(mesh: &Mesh) -> Vec<UnfinishedUpload> {
    mesh.running
        .contents
        .iter()
        .flat_map(|it| it.uploads().list())
        .collect()
}

/// Deletes some unfinished uploads on this node, and returns them.
pub async fn discard_uploads(
    mesh: &Mesh,
    is_unwanted: impl Fn(&UnfinishedUpload) -> bool + Send + 'static,
) -> Vec<UnfinishedUpload> {
    match &mesh.running.contents {
        Some(contents) => contents.discard_uploads(is_unwanted).await,
        None => Vec::new(),
    }
}

fn panicked(error: tokio::task::JoinError) -> FileError {
    std::io::Error::other(error).into()
}
