//! Reads a content at any position, from the disk of this node or from other members.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use meshwork_base::platform::{blocking, uncache};
use meshwork_membership::NodeId;
use meshwork_store::content::{
    ContentId, GROUP_BYTES, ReadContent, StoreContent, StoredContent, Urgency,
};
use meshwork_store::internals::LentContent;
use meshwork_sync::Key;
use tokio::sync::OnceCell;

use super::Contents;
use super::fetch::{FetchHandle, FetchProblem, FetchState};

/// A reader of one content.
///
/// Clones share the fetch, which ends with the last of them.
#[derive(Clone, Debug)]
pub(crate) struct ContentReader {
    contents: Contents,
    content: Arc<StoredContent>,
    /// Whether the content arrives in a folder instead of the store.
    pub(super) is_lent: bool,
    /// The file of a synced folder with the same content, which is read before members are asked.
    source: Arc<OnceCell<Option<Arc<LentContent>>>>,
    /// Members that probably have the content.
    hints: Vec<NodeId>,
    earlier: Option<ContentId>,
    pub(super) file: Option<Arc<FetchedFile>>,
    /// Begun when this node lacks a part that is read.
    fetch: Arc<OnceLock<Arc<FetchHandle>>>,
}

/// The file for which a content is fetched.
#[derive(Debug)]
pub(crate) struct FetchedFile {
    pub(crate) key: Key,
    /// The members that may learn the key.
    pub(crate) readers: Vec<NodeId>,
    /// Whether the replicas of the key are unreachable or silent, as the usual holders then are.
    pub(crate) is_cut_off: bool,
}

/// A part of a content could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchContent {
    /// No reachable member has the part. Try again when more members are online.
    #[error("no reachable member has this part of the content")]
    NoHolder,
    /// This node cannot store the part.
    #[error("this node cannot store the content: {0}")]
    Disk(String),
    /// The disk has too little room.
    #[error(transparent)]
    Room(#[from] StoreContent),
    /// The error of the system.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The number of groups in one read: 1 MiB.
const READ_GROUPS: u64 = 64;
/// The number of groups that are fetched ahead of a reader: 16 MiB.
const AHEAD_GROUPS: u64 = 1_024;
/// The number of groups that are copied to a file at once, and between its flushes: 8 and 64 MiB.
const COPIED_GROUPS: u64 = 512;
const FLUSHED_GROUPS: u64 = 8 * COPIED_GROUPS;

impl ContentReader {
    pub(super) fn new(contents: Contents, content: Arc<StoredContent>) -> Self {
        Self {
            contents,
            content,
            is_lent: false,
            source: Arc::default(),
            hints: Vec::new(),
            earlier: None,
            file: None,
            fetch: Arc::default(),
        }
    }

    /// Returns a reader that fetches into the file of a folder.
    pub(crate) fn for_folder(contents: Contents, target: &LentContent) -> Self {
        Self {
            is_lent: true,
            ..Self::new(contents, Arc::clone(target.content()))
        }
    }

    /// Whether this node has the whole content.
    pub(crate) fn is_here(&self) -> bool {
        self.content.has_all()
    }

    /// Names members that probably have the content, and are asked first.
    pub(crate) fn expected_at(mut self, members: Vec<NodeId>) -> Self {
        self.hints = members;
        self
    }

    /// Names the file, by which holders check the rights of this node.
    pub(crate) fn of_file(self, file: Option<FetchedFile>) -> Self {
        let file = file.map(Arc::new);
        Self { file, ..self }
    }

    /// Names an earlier version of the file, which may have most of the bytes.
    pub(crate) fn after(self, earlier: Option<ContentId>) -> Self {
        Self { earlier, ..self }
    }

    pub(super) const fn content(&self) -> &Arc<StoredContent> {
        &self.content
    }

    /// Returns bytes from a position on, up to 1 MiB. They are empty at the end.
    pub(crate) async fn read(&self, position: u64) -> Result<Bytes, FetchContent> {
        let shape = self.content.shape();
        if position >= shape.bytes() {
            return Ok(Bytes::new());
        }
        let first = position / GROUP_BYTES;
        let skipped = usize::try_from(position % GROUP_BYTES).map_err(io::Error::other)?;
        let wanted = first..shape.groups().min(first + READ_GROUPS);
        loop {
            let present = self.content.present().first_in(wanted.clone());
            let Some(groups) = present.filter(|groups| groups.start == first) else {
                if let Some(bytes) = self.read_source(wanted.clone()).await {
                    return Ok(Bytes::from(bytes).slice(skipped..));
                }
                self.fetch_from(first).await?;
                continue;
            };
            let content = Arc::clone(&self.content);
            match blocking(move || content.read(groups)).await? {
                Ok(bytes) => return Ok(Bytes::from(bytes).slice(skipped..)),
                // The damaged group counts as missing now, and is fetched next.
                Err(ReadContent::Missing | ReadContent::Damaged) => {}
                Err(ReadContent::Io(error)) => return Err(error.into()),
            }
        }
    }

    async fn read_source(&self, groups: Range<u64>) -> Option<Vec<u8>> {
        let lend = || Box::pin(self.contents.loans().lend(self.content.id()));
        let source = self.source.get_or_init(lend).await.clone()?;
        blocking(move || source.content().read(groups).ok())
            .await
            .ok()?
    }

    /// Copies the missing groups from a synced folder, as far as its file is unchanged.
    async fn fill(&self) -> Option<()> {
        let (loans, id) = (self.contents.loans(), self.content.id());
        let source = match self.is_lent {
            true => loans.lend(id).await?,
            false => loans.lend_after_arrival(id).await?,
        };
        let end = id.shape().groups();
        for part in 0..end.div_ceil(FLUSHED_GROUPS) {
            let groups = part * FLUSHED_GROUPS..end.min((part + 1) * FLUSHED_GROUPS);
            let (source, target) = (Arc::clone(&source), Arc::clone(&self.content));
            let fill = move || {
                source.fill(&target, groups).ok().and(target.flush().ok())?;
                // The second copy of a long file would displace all other files from the cache.
                target.uncache(part * FLUSHED_GROUPS * GROUP_BYTES);
                Some(())
            };
            blocking(fill).await.ok()??;
        }
        Some(())
    }

    /// Refuses a content for whose missing parts the disk has no room.
    pub(crate) async fn check_room(&self) -> Result<(), FetchContent> {
        let here = self.content.progress().borrow().groups;
        match self.content.shape().groups().saturating_sub(here) {
            0 => Ok(()),
            _ if self.is_lent => Ok(()),
            missing => Ok(self.contents.check_room(missing * GROUP_BYTES).await?),
        }
    }

    /// Fetches everything that this node lacks, and reports the number of bytes here after each
    /// change.
    pub(crate) async fn fetch_all(
        &self,
        mut report: impl FnMut(FetchProgress),
    ) -> Result<(), FetchContent> {
        if self.is_here() {
            return Ok(());
        }
        self.check_room().await?;
        if Box::pin(self.fill()).await.is_some() {
            report(FetchProgress {
                here_bytes: self.content.id().bytes,
                holders: 0,
            });
            return Ok(());
        }
        let all = 0..self.content.shape().groups();
        self.fetch_until(all.clone(), Urgency::Later, all, &mut report)
            .await
    }

    /// Like [`fetch_all`](Self::fetch_all), and appends the content to a file while it arrives. The
    /// inner result is that of writing the file.
    pub(crate) async fn fetch_into(
        &self,
        target: &File,
        mut report: impl FnMut(FetchProgress),
    ) -> Result<io::Result<()>, FetchContent> {
        if self.is_lent {
            // The groups arrive in the target itself.
            return self.fetch_all(report).await.map(Ok);
        }
        let (mut copy, mut progress) = (pin!(self.copy_to(target)), self.content.progress());
        let all = self.content.shape().groups();
        loop {
            let fetch = async {
                self.fetch_all(&mut report).await?;
                // Another reader may find damage in a part that has not been copied yet.
                let lacks = progress.wait_for(|here| here.groups < all).await.map(drop);
                Ok::<_, FetchContent>(lacks.map_err(io::Error::other)?)
            };
            tokio::select! {
                biased;
                copied = &mut copy => return Ok(copied),
                fetched = fetch => fetched?,
            }
        }
    }

    /// Runs a transfer of this content that no user has asked for. Returns `None` if it needs the
    /// network, and this is metered or becomes so.
    pub(crate) async fn unless_metered<T>(&self, transfer: impl Future<Output = T>) -> Option<T> {
        match self.is_here() || self.contents.loans().has(self.content.id()) {
            true => Some(transfer.await),
            false => self.contents.traffic().unless_metered(transfer).await,
        }
    }

    /// Appends the whole content to a file, each part as soon as it has arrived.
    async fn copy_to(&self, target: &File) -> io::Result<()> {
        let (target, mut progress) = (Arc::new(target.try_clone()?), self.content.progress());
        let (mut next, end) = (0, self.content.shape().groups());
        while next < end {
            let groups = next..end.min(next + COPIED_GROUPS);
            next = groups.end;
            while !self.content.has(&groups) {
                progress.changed().await.map_err(io::Error::other)?;
            }
            let (content, target) = (Arc::clone(&self.content), Arc::clone(&target));
            let copy = blocking(move || {
                content.copy_to(&target, groups)?;
                if next % FLUSHED_GROUPS == 0 {
                    // The disk writes while the next parts arrive, and not only after the last one.
                    meshwork_base::platform::flush_file(&target)?;
                    // Two copies of a long file would displace all other files from the cache.
                    uncache(&target, next * GROUP_BYTES);
                    content.uncache(next * GROUP_BYTES);
                }
                Ok(())
            });
            match copy.await? {
                Ok(()) => {}
                Err(ReadContent::Io(error)) => return Err(error),
                Err(error @ (ReadContent::Missing | ReadContent::Damaged)) => {
                    return Err(io::Error::other(error));
                }
            }
        }
        Ok(())
    }

    /// Waits until this node has a group, and fetches those behind it as well.
    async fn fetch_from(&self, group: u64) -> Result<(), FetchContent> {
        let wanted = group..group + AHEAD_GROUPS;
        self.contents.check_room(READ_GROUPS * GROUP_BYTES).await?;
        self.fetch_until(wanted, Urgency::Now, group..group + 1, |_| ())
            .await
    }

    /// Asks for the `wanted` groups, and waits until this node has the `needed` ones among them.
    async fn fetch_until(
        &self,
        wanted: Range<u64>,
        urgency: Urgency,
        needed: Range<u64>,
        mut report: impl FnMut(FetchProgress),
    ) -> Result<(), FetchContent> {
        let fetch = self.fetch.get_or_init(|| self.contents.fetch(self));
        let (mut progress, mut state) = (self.content.progress(), fetch.state());
        let mut known_losses = None;
        loop {
            progress.mark_unchanged();
            // This comes first, so that the last report counts all needed groups.
            let is_complete = self.content.has(&needed);
            let here = *progress.borrow();
            // The fetch does not know about groups that were lost after the last request.
            if known_losses.replace(here.losses) != Some(here.losses) {
                fetch
                    .want(wanted.clone(), urgency, &self.hints, self.earlier)
                    .await;
                continue;
            }
            let FetchState { holders, problem } = state.borrow_and_update().clone();
            report(FetchProgress {
                here_bytes: self.content.shape().bytes().min(here.groups * GROUP_BYTES),
                holders,
            });
            if is_complete {
                return Ok(());
            }
            if let Some(problem) = problem {
                return Err(problem.into());
            }
            tokio::select! {
                changed = progress.changed() => changed.map_err(io::Error::other)?,
                changed = state.changed() => changed.map_err(io::Error::other)?,
            }
        }
    }
}

/// The progress of fetching a content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchProgress {
    /// The number of bytes on this node.
    pub(crate) here_bytes: u64,
    /// The number of members that send the content.
    pub(crate) holders: usize,
}

impl From<FetchProblem> for FetchContent {
    fn from(problem: FetchProblem) -> Self {
        match problem {
            FetchProblem::NoHolder => Self::NoHolder,
            FetchProblem::Disk(reason) => Self::Disk(reason),
        }
    }
}
