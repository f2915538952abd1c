//! Reads the content of a file.

use std::fmt;
use std::fs::File;
use std::io::{self, SeekFrom, Write};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use meshwork_crdt::ReplicaId;
use meshwork_protocol::internals::has_unconnected_members;
use meshwork_store::content::ContentId;
use meshwork_store::internals::LentContent;
use meshwork_sync::{Key, Right};
use tokio::io::{AsyncRead, AsyncSeek, ReadBuf};

use super::error::FileError;
use super::info::{FileInfo, FileProgress};
use crate::mesh::Mesh;
use crate::mesh::serving::member_may;
use crate::transfer::{ContentReader, FetchProgress, FetchedFile};

/// The content of a file, for reading from any position.
///
/// Parts that this node lacks are fetched from other members while they are read, and stay on this
/// node if its cache has room. Each byte is verified against the hash of the file. The reader shows the version that it
/// was opened for, even if the file is replaced or deleted meanwhile.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// use std::io::SeekFrom;
///
/// use tokio::io::{AsyncReadExt, AsyncSeekExt};
///
/// let films = mesh.files("films")?;
/// let mut film = films.open("holiday.mp4").await?.ok_or("there is no such film")?;
/// film.seek(SeekFrom::End(-1_000)).await?;
/// let mut end = Vec::new();
/// film.read_to_end(&mut end).await?;
/// # Ok(())
/// # }
/// ```
pub struct FileReader {
    info: FileInfo,
    source: FileSource,
    position: u64,
    /// Bytes from the position on that were read already.
    piece: Bytes,
    reading: Option<ReadPiece>,
}

type ReadPiece = Pin<Box<dyn Future<Output = Result<Bytes, FileError>> + Send>>;

/// The place of the content.
#[derive(Clone, Debug)]
pub(super) enum FileSource {
    Inline(Bytes),
    Stored(ContentReader),
}

impl Mesh {
    /// Opens a content, and wakes the links to its writer and to members that probably have it.
    pub(crate) async fn open_content(
        &self,
        id: ContentId,
        version: Option<(Key, ReplicaId)>,
    ) -> Result<ContentReader, FileError> {
        self.open_content_in(id, version, None).await
    }

    /// Does the same, and fetches into the `target` if there is any.
    pub(super) async fn open_content_in(
        &self,
        id: ContentId,
        version: Option<(Key, ReplicaId)>,
        target: Option<&LentContent>,
    ) -> Result<ContentReader, FileError> {
        let contents = self.running.contents.as_ref().ok_or(FileError::Simulated)?;
        if let Some((file, _)) = &version {
            // No check of files applies to the writes of these namespaces.
            let policy = self.policy(file.namespace()).await;
            if policy.is_some_and(|it| it.is_strong() || it.has_claims()) {
                return Err(FileError::NotAFile);
            }
            if !Box::pin(self.is_rightful(file, id.root)).await {
                return Err(FileError::Unreachable);
            }
        }
        let reader = match target {
            Some(target) => ContentReader::for_folder(contents.clone(), target),
            None => contents.open(id).await?,
        };
        if reader.is_here() {
            return Ok(reader);
        }
        let mut holders = contents.likely_holders(id).await;
        let (key, writer) = version.unzip();
        let woken = self.call(move |node, clock| {
            for holder in &holders {
                node.wake(clock.now, *holder);
            }
            holders.extend(writer.and_then(|it| node.wake_replica(clock.now, it)));
            let file = key.map(|key| {
                let members = node.members().map(|it| it.id);
                FetchedFile {
                    readers: members
                        .filter(|it| member_may(node, *it, Right::Read, &key))
                        .collect(),
                    is_cut_off: node.replication().is_stalled(&key),
                    may_be_unconnected: has_unconnected_members(node),
                    key,
                }
            });
            (holders, file)
        });
        let (holders, file) = woken.await.unwrap_or_default();
        Ok(reader.expected_at(holders).of_file(file))
    }
}

impl FileSource {
    /// Returns bytes from a position on. They are empty at the end.
    async fn read(&self, position: u64) -> Result<Bytes, FileError> {
        match self {
            Self::Inline(content) => {
                let begin = usize::try_from(position).unwrap_or(usize::MAX);
                Ok(content.slice(begin.min(content.len())..))
            }
            Self::Stored(content) => Ok(content.read(position).await?),
        }
    }
}

impl FileReader {
    pub(super) const fn new(info: FileInfo, source: FileSource) -> Self {
        Self {
            info,
            source,
            position: 0,
            piece: Bytes::new(),
            reading: None,
        }
    }

    /// Returns a reader of content in memory.
    #[doc(hidden)]
    pub const fn of_bytes(info: FileInfo, content: Bytes) -> Self {
        Self::new(info, FileSource::Inline(content))
    }

    /// Returns the description of the file.
    #[must_use]
    pub const fn info(&self) -> &FileInfo {
        &self.info
    }

    /// Brings the whole content to this node, and reports the progress after each part.
    ///
    /// Afterwards the file can be read here without a network. If the future is dropped, the parts
    /// that have arrived stay, and a later call continues.
    ///
    /// # Errors
    /// [`FileError`], with [`FileError::Unreachable`] or [`FileError::ColdStorageAway`] if no connected
    /// member has a missing part.
    pub fn fetch(
        &self,
        mut report: impl FnMut(FileProgress),
    ) -> impl Future<Output = Result<(), FileError>> {
        // The future must not contain the reader, which only one thread can use at a time.
        let (source, bytes) = (&self.source, self.info.bytes);
        async move {
            let FileSource::Stored(content) = source else {
                return Ok(());
            };
            let fetched = content.fetch_all(|progress| report(progress_of(progress, bytes)));
            Ok(fetched.await?)
        }
    }

    /// Runs a transfer of this content that no user has asked for. Returns `None` if it needs the
    /// network, and this is metered or becomes so.
    #[doc(hidden)]
    pub fn unless_metered<T>(
        &self,
        transfer: impl Future<Output = T>,
    ) -> impl Future<Output = Option<T>> {
        // The future must not contain the reader, which only one thread can use at a time.
        let source = &self.source;
        async move {
            match source {
                FileSource::Inline(_) => Some(transfer.await),
                FileSource::Stored(content) => content.unless_metered(transfer).await,
            }
        }
    }

    /// Appends the content to a file while it arrives. Errors of the copy are converted from [`io::Error`], so that the caller can tell a full disk.
    #[doc(hidden)]
    pub async fn fetch_into<E: From<FileError> + From<io::Error>>(
        &self,
        mut target: &File,
        mut report: impl FnMut(FileProgress),
    ) -> Result<(), E> {
        match &self.source {
            FileSource::Inline(content) => Ok(target.write_all(content)?),
            FileSource::Stored(content) => {
                let report = |progress| report(progress_of(progress, self.info.bytes));
                let copied = content.fetch_into(target, report).await;
                Ok(copied.map_err(FileError::from)??)
            }
        }
    }

    /// Returns the next bytes without copying them, or `None` at the end. Use this instead of
    /// [`AsyncRead`], not beside it.
    #[doc(hidden)]
    pub async fn next(&mut self) -> Result<Option<Bytes>, FileError> {
        let piece = self.source.read(self.position).await?;
        self.position += piece.len() as u64;
        Ok(Some(piece).filter(|piece| !piece.is_empty()))
    }

    /// Continues at a position.
    #[doc(hidden)]
    pub fn skip_to(&mut self, position: u64) {
        self.position = position;
        self.piece = Bytes::new();
        self.reading = None;
    }
}

const fn progress_of(progress: FetchProgress, bytes: u64) -> FileProgress {
    FileProgress {
        here_bytes: progress.here_bytes,
        bytes,
        members: progress.holders,
    }
}

impl fmt::Debug for FileReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileReader")
            .field("info", &self.info)
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}

impl AsyncRead for FileReader {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.piece.is_empty() {
            let (source, position) = (&this.source, this.position);
            let reading = this.reading.get_or_insert_with(|| {
                let source = source.clone();
                Box::pin(async move { source.read(position).await })
            });
            let read = ready!(reading.as_mut().poll(context));
            this.reading = None;
            this.piece = read.map_err(io::Error::other)?;
        }
        let count = buffer.remaining().min(this.piece.len());
        buffer.put_slice(&this.piece.split_to(count));
        this.position += count as u64;
        Poll::Ready(Ok(()))
    }
}

impl AsyncSeek for FileReader {
    fn start_seek(self: Pin<&mut Self>, position: SeekFrom) -> io::Result<()> {
        let this = self.get_mut();
        let position = match position {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(distance) => this.info.bytes.checked_add_signed(distance),
            SeekFrom::Current(distance) => this.position.checked_add_signed(distance),
        };
        let position = position.ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))?;
        this.skip_to(position);
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready(Ok(self.position))
    }
}
