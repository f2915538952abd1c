//! The transport to a node in this process.

use std::io::{self, Read};

use bytes::{Buf, Bytes};
use futures::StreamExt;
use futures::executor::block_on;
use futures::future::BoxFuture;
use meshwork_node::internals::backup::{
    ArchiveProgress, BackupRequest, ImportError, RestoreMode, begin_content, export_content,
    finish_content, report_archive, write_anew,
};
use meshwork_node::internals::mesh::data_files;
use meshwork_node::internals::strong::{
    MergedStrong, StrongMerge, StrongMergeMode, poll_strong_revision,
};
use meshwork_node::internals::values::Question;
use meshwork_node::strong::{Backup, StrongStatus};
use meshwork_node::{FileError, Mesh};
use meshwork_store::content::ContentId;
use meshwork_sync::{Expires, Key, Level, Lifetime};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{Receiver, channel};

use crate::error::{BackupError, FailureKind};
use crate::transport::{BackupNode, BackupTransport, over_transport};

struct MeshTransport {
    mesh: Mesh,
    runtime: Handle,
}

/// The pieces of a content, which a task reads ahead.
struct ContentPieces {
    pieces: Receiver<Result<Bytes, FileError>>,
    current: Bytes,
    left: u64,
}

const PIECE_BYTES: usize = 1 << 20;

impl BackupNode {
    /// Uses a node of this process, which runs on `runtime`.
    pub fn new(mesh: &Mesh, runtime: Handle) -> Result<Self, BackupError> {
        let files = data_files(mesh).ok_or_else(|| {
            BackupError::new(FailureKind::Usage, "a simulated node has no backup")
        })?;
        let mesh = mesh.without_session();
        Ok(over_transport(
            &files.folder,
            std::sync::Arc::new(MeshTransport { mesh, runtime }),
        ))
    }
}

impl MeshTransport {
    /// Starts work as a task, which ends without a panic if the runtime shuts down.
    fn start<T: Send + 'static, F: Future<Output = Result<T, BackupError>> + Send + 'static>(
        &self,
        work: impl FnOnce(Mesh) -> F,
    ) -> BoxFuture<'static, Result<T, BackupError>> {
        let task = self.runtime.spawn(Box::pin(work(self.mesh.clone())));
        Box::pin(async { task.await.unwrap_or_else(|_| Err(stopped())) })
    }

    fn run<T: Send + 'static, F: Future<Output = Result<T, BackupError>> + Send + 'static>(
        &self,
        work: impl FnOnce(Mesh) -> F,
    ) -> Result<T, BackupError> {
        block_on(self.start(work))
    }
}

impl BackupTransport for MeshTransport {
    fn reconnect(&self) -> Result<(), BackupError> {
        Ok(())
    }

    fn identity(&self) -> Result<(String, String), BackupError> {
        Ok((self.mesh.id().to_string(), env!("CARGO_PKG_VERSION").into()))
    }

    fn call(&self, request: BackupRequest) -> Result<Vec<u8>, BackupError> {
        self.run(|mesh| async move {
            request
                .answer(&mesh)
                .await
                .map_err(BackupError::unavailable)
        })
    }

    fn write(
        &self,
        key: &Key,
        change: Vec<Question>,
        lifetime: Option<Lifetime>,
        level: Level,
    ) -> Result<(), BackupError> {
        let (key, expires) = (key.clone(), lifetime.map_or(Expires::Never, Expires::After));
        self.run(|mesh| async move { Ok(write_anew(&mesh, key, change, expires, level).await?) })
    }

    fn read_content(&self, content: ContentId) -> Result<Box<dyn Read>, BackupError> {
        let stream = self.run(|mesh| async move {
            export_content(&mesh, content)
                .await
                .map(StreamExt::boxed)
                .map_err(BackupError::unavailable)
        });
        let ((sender, pieces), mut stream) = (channel(2), stream?);
        self.runtime.spawn(async move {
            while let Some(piece) = stream.next().await
                && sender.send(piece).await.is_ok()
            {}
        });
        Ok(Box::new(ContentPieces {
            pieces,
            current: Bytes::new(),
            left: content.bytes,
        }))
    }

    fn write_content(&self, content: ContentId, from: &mut dyn Read) -> Result<(), BackupError> {
        let (sender, mut pieces) = channel::<Vec<u8>>(2);
        let stored = self.start(|mesh| async move {
            let mut upload = begin_content(&mesh, content).await.map_err(unstored)?;
            while let Some(piece) = pieces.recv().await {
                upload.write(&piece).await.map_err(unstored)?;
            }
            finish_content(&mesh, content, upload)
                .await
                .map_err(unstored)
        });
        loop {
            let mut piece = Vec::with_capacity(PIECE_BYTES);
            if from.take(PIECE_BYTES as u64).read_to_end(&mut piece)? == 0
                || block_on(sender.send(piece)).is_err()
            {
                break;
            }
        }
        drop(sender);
        let damaged =
            || ImportError::Refused("the content is damaged: it has another hash".into()).into();
        block_on(stored)?.then_some(()).ok_or_else(damaged)
    }

    fn strong_status(&self) -> Result<StrongStatus, BackupError> {
        self.run(|mesh| async move { Ok(mesh.status().await.ok_or_else(stopped)?.strong) })
    }

    fn strong_revision(&self) -> Result<u64, BackupError> {
        self.run(|mesh| async move {
            Ok(poll_strong_revision(&mesh)
                .await
                .map_err(BackupError::unavailable)?
                .0)
        })
    }

    fn export_strong(&self) -> Result<Vec<u8>, BackupError> {
        self.run(|mesh| async move {
            let mut download = mesh
                .backup_strong()
                .await
                .map_err(BackupError::unavailable)?;
            let mut bytes = download.buffer();
            while let Some(part) = download.next().await.map_err(BackupError::unavailable)? {
                bytes.extend(part);
            }
            Ok(bytes)
        })
    }

    fn merge_strong(
        &self,
        state: &[u8],
        mode: RestoreMode,
        saved_ms: Option<u64>,
    ) -> Result<MergedStrong, BackupError> {
        let backup = Backup::decode(state)
            .map_err(|it| BackupError::from_error(FailureKind::Refused, &it))?;
        let mode = match mode {
            RestoreMode::DryRun => StrongMergeMode::DryRun,
            RestoreMode::Merge => StrongMergeMode::Add,
            RestoreMode::GoBack => StrongMergeMode::Replace,
        };
        self.run(|mesh| async move {
            let merge = StrongMerge::new(&mesh, &backup, mode);
            match saved_ms {
                Some(saved_ms) => Box::pin(merge.all(saved_ms))
                    .await
                    .map_err(BackupError::unavailable),
                None => merge.keys_only().await.map_err(BackupError::unavailable),
            }
        })
    }

    fn report(&self, progress: ArchiveProgress) -> Result<(), BackupError> {
        self.run(|mesh| async move { report_archive(&mesh, progress).await.ok_or_else(stopped) })
    }
}

impl Read for ContentPieces {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.current.is_empty() && self.left > 0 {
            let piece = block_on(self.pieces.recv()).ok_or(io::ErrorKind::UnexpectedEof)?;
            self.current = piece.map_err(io::Error::other)?;
            self.left = self.left.saturating_sub(self.current.len() as u64);
        }
        (&mut self.current).reader().read(into)
    }
}

fn stopped() -> BackupError {
    BackupError::new(FailureKind::NoNode, "the node has stopped")
}

fn unstored(error: FileError) -> BackupError {
    match matches!(error, FileError::Full { .. }) {
        true => BackupError::from_error(FailureKind::Refused, &error),
        false => BackupError::failed(error),
    }
}
