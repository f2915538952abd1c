//! Receives the content of a file.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

use std::mem;

use meshwork_base::internals::tasks::spawn_blocking;
use meshwork_store::content::{ContentId, NewContent, PinnedContent, StoreContent};
use meshwork_store::file_value::{INLINE_BYTES_MAX, ReferenceId};
use meshwork_store::internals::UnfinishedUpload;
use meshwork_sync::Key;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::error::FileError;
use super::upload_quota::UploadQuota;
use crate::mesh::Mesh;
use crate::transfer::{Contents, Newcomer, SpaceGrant, UploadRelay};

/// The content of a file that arrives in pieces.
///
/// While the next piece arrives, the last one is hashed and written. Short content stays in memory.
/// If the value is dropped before the end, for example because the client has disconnected, an
/// upload with a name is made durable in the background, so that a later request can continue it.
///
/// A user's upload that cannot stay on this node goes to a member with room, also in its middle.
#[derive(Debug)]
pub struct FileUpload {
    contents: Contents,
    /// The file that owns the upload. A content from a backup has none.
    key: Option<Key>,
    /// A copy from a backup or a link has none.
    pub(super) quota: Option<UploadQuota>,
    pub(crate) origin: UploadOrigin,
    /// The name by which a later request can continue the upload.
    name: Option<Vec<u8>>,
    /// The number of bytes that earlier requests have sent.
    begun: u64,
    /// Bytes that were not written yet.
    piece: Vec<u8>,
    writing: Option<JoinHandle<Result<NewContent, StoreContent>>>,
    /// The number of bytes that this request has announced, and of those that it has stored.
    expected: u64,
    added: u64,
    /// The space for the bytes of this request.
    pub(crate) grant: Option<SpaceGrant>,
    /// Whether no other member has taken the upload, so that only the disk limits it.
    is_unavoidable: bool,
    relay: Option<UploadRelay>,
}

/// The source of an upload.
#[derive(Clone, Copy, Debug)]
pub(crate) enum UploadOrigin {
    /// A user, whose version gets this reference if another member stores the content.
    User(ReferenceId),
    /// A backup, a linked mesh or another member. The caller has made room.
    Node,
}

/// A content that another member has stored in the place of this node.
#[derive(Debug)]
pub struct RelayedContent {
    pub(super) id: ContentId,
    pub(super) reference: ReferenceId,
    /// The member pins the content until this stream ends.
    _relay: UploadRelay,
}

/// The whole content of a file.
#[derive(Debug)]
pub enum ReceivedFile {
    /// It becomes part of the value.
    Short(Vec<u8>),
    Stored(PinnedContent),
    Relayed(Box<RelayedContent>),
}

const PIECE_BYTES: usize = 1 << 20;
/// The most space that an upload of unknown length reserves in advance.
const STEP_BYTES_MAX: u64 = 64 << 20;

impl FileUpload {
    /// Begins an upload.
    pub(crate) const fn new(contents: Contents, key: Option<Key>) -> Self {
        Self {
            contents,
            key,
            quota: None,
            origin: UploadOrigin::Node,
            name: None,
            begun: 0,
            piece: Vec::new(),
            writing: None,
            expected: 0,
            added: 0,
            grant: None,
            is_unavoidable: false,
            relay: None,
        }
    }

    /// Announces the number of bytes that will follow, so that the upload finds its place at once.
    #[must_use]
    pub const fn expecting(mut self, bytes: u64) -> Self {
        self.expected = bytes;
        self
    }

    /// Names a new upload so that it can be continued, or continues it after `begun` bytes.
    pub async fn named(mut self, name: Vec<u8>, begun: u64) -> Result<Self, FileError> {
        match self.key.as_ref().filter(|_| begun > 0) {
            Some(key) => {
                let relay = self.contents.continue_relay(key, &name, self.expected);
                self.relay = Box::pin(relay).await;
            }
            None => self.contents.forget_relay(&name),
        }
        (self.name, self.begun) = (Some(name), begun);

        if let Some(relay) = &self.relay {
            let received = relay.sent();
            return match received == begun {
                true => Ok(self),
                false => Err(FileError::OtherOffset { received }),
            };
        }
        if begun > 0 {
            let new = self.open().await?;
            self.writing = Some(spawn_blocking(move || Ok(new)));
        }
        Ok(self)
    }

    /// Whether the content is too long for a value, and has its place on a disk.
    const fn is_long(&self) -> bool {
        self.writing.is_some() || self.relay.is_some()
    }

    /// Adds bytes.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), FileError> {
        self.piece.extend_from_slice(bytes);
        let kept = match self.is_long() {
            true => PIECE_BYTES,
            false => INLINE_BYTES_MAX,
        };
        match self.piece.len() > kept {
            true => self.store().await,
            false => Ok(()),
        }
    }

    /// Like [`write`](Self::write), but keeps no long content in memory, because many slow senders
    /// may be connected.
    pub(crate) async fn write_through(&mut self, bytes: &[u8]) -> Result<(), FileError> {
        self.write(bytes).await?;
        match self.is_long() && !self.piece.is_empty() {
            true => self.store().await,
            false => Ok(()),
        }
    }

    /// Ends the content.
    pub async fn finish(mut self) -> Result<ReceivedFile, FileError> {
        if !self.is_long() {
            return Ok(ReceivedFile::Short(mem::take(&mut self.piece)));
        }
        self.store().await?;
        if let (Some(relay), UploadOrigin::User(reference)) = (self.relay.take(), self.origin) {
            return Box::pin(self.finish_relay(relay, reference)).await;
        }

        let new = self.written().await?;
        if let Some(quota) = self.quota.take() {
            quota.finish().await?;
        }
        let finished = spawn_blocking(move || new.finish()).await;
        let pinned = finished.map_err(panicked)??;

        let grant = self.grant.take();
        self.contents.note_uploaded(pinned.id(), grant).await;
        Ok(ReceivedFile::Stored(pinned))
    }

    async fn finish_relay(
        &mut self,
        mut relay: UploadRelay,
        reference: ReferenceId,
    ) -> Result<ReceivedFile, FileError> {
        if let Some(quota) = self.quota.take() {
            quota.finish().await?;
        }
        let id = relay.finish(reference).await?;
        if let Some(name) = &self.name {
            self.contents.forget_relay(name);
        }

        Ok(ReceivedFile::Relayed(Box::new(RelayedContent {
            id,
            reference,
            _relay: relay,
        })))
    }

    /// Begins to write the present piece.
    async fn store(&mut self) -> Result<(), FileError> {
        if let Some(quota) = &mut self.quota {
            // An upload with a name would otherwise store the refused piece when it is dropped.
            let piece = mem::take(&mut self.piece);
            Box::pin(quota.admit(self.begun, piece.len())).await?;
            self.piece = piece;
        }
        Box::pin(self.find_space()).await?;
        self.added += self.piece.len() as u64;

        if let Some(relay) = &mut self.relay {
            let piece = mem::take(&mut self.piece);
            return Ok(Box::pin(relay.append(&piece)).await?);
        }
        let mut new = self.written().await?;
        let piece = mem::take(&mut self.piece);
        self.writing = Some(spawn_blocking(move || {
            new.write(&piece)?;
            Ok(new)
        }));
        Ok(())
    }

    /// Gets space for the present piece and all announced bytes, on this node or on another member.
    async fn find_space(&mut self) -> Result<(), FileError> {
        let granted = self.grant.as_ref().map_or(0, SpaceGrant::bytes);
        let needed = self.expected.max(self.added + self.piece.len() as u64);
        if needed <= granted || self.relay.is_some() || matches!(self.origin, UploadOrigin::Node) {
            return Ok(());
        }

        // An upload of unknown length grows in steps, so that it rarely has to ask.
        let bytes = (needed - granted).max((granted / 4).min(STEP_BYTES_MAX));
        if !self.is_unavoidable && self.extend_grant(bytes, Newcomer::Upload).await {
            return Ok(());
        }
        if !self.is_unavoidable && self.pass_on(needed).await? {
            return Ok(());
        }

        self.is_unavoidable = true;
        let bytes = needed - granted;
        if self.extend_grant(bytes, Newcomer::Unavoidable).await || self.pass_on(needed).await? {
            return Ok(());
        }
        let free = self.contents.free_bytes().await?;
        Err(FileError::Full {
            needed: bytes,
            free,
        })
    }

    async fn extend_grant(&mut self, bytes: u64, newcomer: Newcomer) -> bool {
        let Some(more) = self.contents.admit(bytes, newcomer).await else {
            return false;
        };
        match &mut self.grant {
            Some(grant) => grant.absorb(more),
            None => self.grant = Some(more),
        }
        true
    }

    /// Moves the upload to a member with room, with the bytes so far. Returns whether there is one.
    async fn pass_on(&mut self, needed: u64) -> Result<bool, FileError> {
        let Some(key) = &self.key else {
            return Ok(false);
        };
        let name = self.name.as_deref();
        let relay = self.contents.begin_relay(key, name, self.begun + needed);
        let Some(mut relay) = relay.await else {
            return Ok(false);
        };

        if self.writing.is_some() {
            let mut new = self.written().await?;
            while relay.sent() < new.received() {
                let position = relay.sent();
                let read = spawn_blocking(move || new.read_back(position).map(|it| (new, it)));
                let (same, bytes) = read.await.map_err(panicked)??;
                new = same;
                relay.append(&bytes).await?;
            }
            spawn_blocking(move || new.discard())
                .await
                .map_err(panicked)??;
        }

        self.grant = None;
        self.relay = Some(relay);
        Ok(true)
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
