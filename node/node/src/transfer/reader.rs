//! Reads a content at any position, from the disk of this node or from other members.

use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use meshwork_base::locked::Locked;
use meshwork_base::platform::{blocking, uncache};
use meshwork_membership::NodeId;
use meshwork_store::content::{
    ContentId, GROUP_BYTES, ReadContent, StoreContent, StoredContent, Urgency,
};
use meshwork_store::internals::LentContent;
use meshwork_sync::Key;
use tokio::sync::OnceCell;

use super::fetch::{FetchHandle, FetchProblem, FetchState};
use super::figures::ReadPlace;
use super::window::ReadWindow;
use super::{Contents, Newcomer};

/// A reader of one content.
///
/// Clones share the fetch, which ends with the last of them.
#[derive(Clone, Debug)]
pub(crate) struct ContentReader {
    contents: Contents,
    id: ContentId,
    purpose: ReadPurpose,
    /// Members that probably have the content.
    hints: Vec<NodeId>,
    earlier: Option<ContentId>,
    file: Option<Arc<FetchedFile>>,
    shared: Arc<SharedReading>,
}

/// The reason for which a content is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadPurpose {
    /// A user reads it, which makes it more likely to stay in the caches.
    Use,
    /// It is copied elsewhere in several steps. It may stay, but is the first to leave.
    Copy,
    /// It is copied elsewhere once, so that it need not touch the disk.
    Backup,
}

/// The state that the clones of a reader share.
#[derive(Debug, Default)]
struct SharedReading {
    /// The content in the store or in a folder. It is created when its first group may stay.
    stored: OnceCell<FetchedContent>,
    /// Whether missing groups may stay. This is decided at the first of them.
    is_admitted: OnceCell<bool>,
    /// Whether the disk has refused groups nevertheless.
    has_disk_failed: AtomicBool,
    window: Locked<Option<Arc<ReadWindow>>>,
    /// The file of a synced folder with the same content, which is read before members are asked.
    source: OnceCell<Option<Arc<LentContent>>>,
    has_begun: AtomicBool,
}

/// A content, with the fetch that has begun when a reader missed a part of it.
#[derive(Debug)]
pub(super) struct FetchedContent {
    content: Arc<StoredContent>,
    fetch: OnceLock<Arc<FetchHandle>>,
}

/// The groups that a reader asks for, and those among them that it waits for.
#[derive(Debug)]
struct WantedGroups {
    wanted: Range<u64>,
    needed: Range<u64>,
    urgency: Urgency,
}

/// The file for which a content is fetched.
#[derive(Debug)]
pub(crate) struct FetchedFile {
    pub(crate) key: Key,
    /// The members that may learn the key.
    pub(crate) readers: Vec<NodeId>,
    /// Whether the replicas of the key are unreachable or silent, as the usual holders then are.
    pub(crate) is_cut_off: bool,
    /// Whether a member with the content may have no connection to this node.
    pub(crate) may_be_unconnected: bool,
}

/// A part of a content could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchContent {
    /// No reachable member has the part. Try again when more members are online.
    #[error("no reachable member has this part of the content")]
    NoHolder,
    /// The same, while these cold members are away.
    #[error("the cold storage is away")]
    ColdAway(Vec<String>),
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

impl FetchedContent {
    pub(super) const fn new(content: Arc<StoredContent>) -> Self {
        Self {
            content,
            fetch: OnceLock::new(),
        }
    }

    /// Returns present groups from the first `wanted` one on, or `None` if that is missing.
    async fn read(&self, wanted: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        let first = wanted.start;
        let present = self.content.present().first_in(wanted);
        let Some(groups) = present.filter(|groups| groups.start == first) else {
            return Ok(None);
        };

        let content = Arc::clone(&self.content);
        match blocking(move || content.read(groups)).await? {
            Ok(bytes) => Ok(Some(bytes)),
            // A damaged group counts as missing now, and is fetched next.
            Err(ReadContent::Missing | ReadContent::Damaged) => Ok(None),
            Err(ReadContent::Io(error)) => Err(error),
        }
    }
}

impl WantedGroups {
    /// A reader waits for a group, and will need this many from there on.
    const fn ahead_of(group: u64, count: u64) -> Self {
        Self {
            wanted: group..group + count,
            needed: group..group + 1,
            urgency: Urgency::Now,
        }
    }
}

impl ContentReader {
    /// Returns a reader of a content, of which the disk has the part `found`.
    pub(super) fn new(
        contents: Contents,
        id: ContentId,
        found: Option<Arc<StoredContent>>,
    ) -> Self {
        let shared = SharedReading {
            stored: OnceCell::new_with(found.map(FetchedContent::new)),
            ..SharedReading::default()
        };
        Self {
            contents,
            id,
            purpose: ReadPurpose::Use,
            hints: Vec::new(),
            earlier: None,
            file: None,
            shared: Arc::new(shared),
        }
    }

    /// Returns a reader that fetches into the file of a folder.
    pub(crate) fn for_folder(contents: Contents, target: &LentContent) -> Self {
        let content = Arc::clone(target.content());
        Self::new(contents, content.id(), Some(content))
    }

    /// Whether this node has the whole content.
    pub(crate) fn is_here(&self) -> bool {
        self.present().is_some_and(|it| it.has_all())
    }

    /// Whether the content arrives in a folder instead of the store.
    fn is_lent(&self) -> bool {
        self.present().is_some_and(|it| !it.is_in_store())
    }

    fn present(&self) -> Option<&Arc<StoredContent>> {
        self.shared.stored.get().map(|it| &it.content)
    }

    fn missing_bytes(&self) -> u64 {
        self.id.bytes - self.present().map_or(0, |it| it.present_bytes())
    }

    /// Returns the content on the disk, and creates an empty one if there is none.
    async fn stored(&self) -> io::Result<&FetchedContent> {
        let create = || async {
            let (store, id) = (Arc::clone(self.contents.store()), self.id);
            let content = blocking(move || store.find_or_create(id)).await??;
            Ok(FetchedContent::new(content))
        };
        self.shared.stored.get_or_try_init(create).await
    }

    pub(crate) fn for_purpose(self, purpose: ReadPurpose) -> Self {
        Self { purpose, ..self }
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

    /// Returns bytes from a position on, up to 1 MiB. They are empty at the end.
    pub(crate) async fn read(&self, position: u64) -> Result<Bytes, FetchContent> {
        let shape = self.id.shape();
        if position >= shape.bytes() {
            return Ok(Bytes::new());
        }

        // A player reads one film in many ranges, of which only one begins at the start.
        let is_first = !self.shared.has_begun.swap(true, Ordering::Relaxed);
        if is_first && position == 0 && self.purpose == ReadPurpose::Use {
            let place = match self.is_here() {
                true => ReadPlace::Here,
                false => ReadPlace::Elsewhere,
            };
            self.contents.note_read(self.id, place);
        }

        let first = position / GROUP_BYTES;
        let skipped = usize::try_from(position % GROUP_BYTES).map_err(io::Error::other)?;
        let wanted = first..shape.groups().min(first + READ_GROUPS);
        let bytes = self.read_groups(wanted).await?;
        Ok(Bytes::from(bytes).slice(skipped..))
    }

    /// Returns at least the first of some groups.
    async fn read_groups(&self, wanted: Range<u64>) -> Result<Vec<u8>, FetchContent> {
        loop {
            if let Some(stored) = self.shared.stored.get()
                && let Some(bytes) = stored.read(wanted.clone()).await?
            {
                return Ok(bytes);
            }
            if let Some(bytes) = self.read_source(wanted.clone()).await {
                return Ok(bytes);
            }
            if !self.may_stay().await {
                return Box::pin(self.pass_through(wanted)).await;
            }

            match self.fetch_from(wanted.start).await {
                Ok(()) => {}
                Err(error @ (FetchContent::NoHolder | FetchContent::ColdAway(_))) => {
                    return Err(error);
                }
                // Another program may have filled the disk. The reader needs no disk.
                Err(FetchContent::Disk(_) | FetchContent::Room(_) | FetchContent::Io(_)) => {
                    self.shared.has_disk_failed.store(true, Ordering::Relaxed);
                }
            }
        }
    }

    async fn read_source(&self, groups: Range<u64>) -> Option<Vec<u8>> {
        let lend = || Box::pin(self.contents.loans().lend(self.id));
        let source = self.shared.source.get_or_init(lend).await.clone()?;
        blocking(move || source.content().read(groups).ok())
            .await
            .ok()?
    }

    /// Whether missing groups go to the disk.
    async fn may_stay(&self) -> bool {
        let admit = || Box::pin(async { self.admit().await.is_some() });
        *self.shared.is_admitted.get_or_init(admit).await
            && !self.shared.has_disk_failed.load(Ordering::Relaxed)
    }

    /// Gets space for the missing groups, and leaves it with their fetch.
    async fn admit(&self) -> Option<()> {
        // The fetch of another reader has its space already.
        if self.is_lent() || self.contents.is_fetching(self.id) {
            return Some(());
        }
        if self.purpose == ReadPurpose::Backup {
            return None;
        }

        let grant = self.contents.admit(self.missing_bytes(), Newcomer::Read);
        let grant = grant.await?;
        self.fetch_of(self.stored().await.ok()?).hold(grant);
        Some(())
    }

    /// Waits until the disk has a group, and fetches those behind it as well.
    async fn fetch_from(&self, group: u64) -> Result<(), FetchContent> {
        let free = self.contents.free_bytes().await?;
        let needed = READ_GROUPS * GROUP_BYTES;
        if free < needed {
            return Err(StoreContent::Full { needed, free }.into());
        }

        let groups = WantedGroups::ahead_of(group, AHEAD_GROUPS);
        self.fetch_until(self.stored().await?, groups, |_| ()).await
    }

    /// Fetches the first of some groups into memory, and returns it with those that follow it there.
    async fn pass_through(&self, wanted: Range<u64>) -> Result<Vec<u8>, FetchContent> {
        let first = wanted.start;
        let window = {
            let mut known = self.shared.window.lock();
            known.take_if(|it| !it.advance_to(first));
            let new = || Arc::new(ReadWindow::new(&self.contents, self.id, first));
            Arc::clone(known.get_or_insert_with(new))
        };

        loop {
            // Each read renews the wish, so that the line stays busy while the reader is slow.
            let groups = WantedGroups::ahead_of(first, window.ahead());
            self.fetch_until(&window.fetched, groups, |_| ()).await?;
            if let Some(bytes) = window.fetched.read(wanted.clone()).await? {
                return Ok(bytes);
            }
        }
    }

    /// Copies the missing groups from a synced folder, as far as its file is unchanged.
    async fn fill(&self, target: &Arc<StoredContent>) -> Option<()> {
        let (loans, id) = (self.contents.loans(), self.id);
        let source = match self.is_lent() {
            true => loans.lend(id).await?,
            false => loans.lend_after_arrival(id).await?,
        };
        let end = id.shape().groups();
        for part in 0..end.div_ceil(FLUSHED_GROUPS) {
            let groups = part * FLUSHED_GROUPS..end.min((part + 1) * FLUSHED_GROUPS);
            let (source, target) = (Arc::clone(&source), Arc::clone(target));
            let fill = move || {
                source.fill(&target, groups).ok().and(target.flush().ok())?;

                // Two copies of a long file would displace all other files from the cache.
                let copied = part * FLUSHED_GROUPS * GROUP_BYTES;
                target.uncache(copied);
                source.content().uncache(copied);
                Some(())
            };
            blocking(fill).await.ok()??;
        }
        Some(())
    }

    /// Fetches everything that this node lacks, and reports the number of bytes here after each
    /// change. The content goes to the disk even if the cache has no room for it.
    pub(crate) async fn fetch_all(
        &self,
        mut report: impl FnMut(FetchProgress),
    ) -> Result<(), FetchContent> {
        if self.is_here() {
            return Ok(());
        }
        if !self.is_lent() {
            self.contents.make_room(self.missing_bytes()).await?;
        }

        let stored = self.stored().await?;
        if Box::pin(self.fill(&stored.content)).await.is_some() {
            if !self.is_lent() {
                self.contents.note_fetched(&stored.content, None);
            }
            report(FetchProgress {
                here_bytes: self.id.bytes,
                holders: 0,
            });
            return Ok(());
        }

        let all = 0..self.id.shape().groups();
        let groups = WantedGroups {
            wanted: all.clone(),
            needed: all,
            urgency: Urgency::Later,
        };
        self.fetch_until(stored, groups, &mut report).await
    }

    /// Appends the content to a file while it arrives. The inner result is that of writing the file.
    pub(crate) async fn fetch_into(
        &self,
        target: &File,
        mut report: impl FnMut(FetchProgress),
    ) -> Result<io::Result<()>, FetchContent> {
        if self.is_lent() {
            // The groups arrive in the target itself.
            return self.fetch_all(report).await.map(Ok);
        }
        if !self.is_here() && !self.may_stay().await {
            return Box::pin(self.pass_into(target, report)).await;
        }

        let content = &self.stored().await?.content;
        let mut copy = pin!(copy_to(content, target));
        let mut progress = content.progress();
        let all = content.shape().groups();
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

    /// Does the same without a copy in the store.
    async fn pass_into(
        &self,
        target: &File,
        mut report: impl FnMut(FetchProgress),
    ) -> Result<io::Result<()>, FetchContent> {
        let target = Arc::new(target.try_clone()?);
        let reader = self.clone().for_purpose(ReadPurpose::Copy);

        let mut here_bytes = 0;
        while here_bytes < self.id.bytes {
            let bytes = reader.read(here_bytes).await?;
            here_bytes += bytes.len() as u64;

            let target = Arc::clone(&target);
            if let Err(error) = blocking(move || (&*target).write_all(&bytes)).await? {
                return Ok(Err(error));
            }
            report(FetchProgress {
                here_bytes,
                holders: 1,
            });
        }
        Ok(Ok(()))
    }

    /// Runs a transfer of this content that no user has asked for. Returns `None` if it needs the
    /// network, and this is metered or becomes so.
    pub(crate) async fn unless_metered<T>(&self, transfer: impl Future<Output = T>) -> Option<T> {
        match self.is_here() || self.contents.loans().has(self.id) {
            true => Some(transfer.await),
            false => self.contents.traffic().unless_metered(transfer).await,
        }
    }

    fn fetch_of<'a>(&self, target: &'a FetchedContent) -> &'a FetchHandle {
        let begin = || self.contents.fetch(&target.content, self.file.clone());
        target.fetch.get_or_init(begin)
    }

    /// Asks for some groups, and waits until the target has the needed ones among them.
    async fn fetch_until(
        &self,
        target: &FetchedContent,
        WantedGroups {
            wanted,
            needed,
            urgency,
        }: WantedGroups,
        mut report: impl FnMut(FetchProgress),
    ) -> Result<(), FetchContent> {
        let (content, fetch) = (&target.content, self.fetch_of(target));
        let (mut progress, mut state) = (content.progress(), fetch.state());

        // The search in an earlier version would fill a window beyond its size.
        let is_on_disk = self.present().is_some_and(|it| Arc::ptr_eq(it, content));
        let earlier = self.earlier.filter(|_| is_on_disk);

        let mut known_losses = None;
        loop {
            progress.mark_unchanged();
            // This comes first, so that the last report counts all needed groups.
            let is_complete = content.has(&needed);
            let here = *progress.borrow();
            // The fetch does not know about groups that were lost after the last request.
            if known_losses.replace(here.losses) != Some(here.losses) {
                fetch
                    .want(wanted.clone(), urgency, &self.hints, earlier)
                    .await;
                continue;
            }
            let FetchState { holders, problem } = state.borrow_and_update().clone();
            report(FetchProgress {
                here_bytes: self.id.bytes.min(here.groups * GROUP_BYTES),
                holders,
            });
            if is_complete {
                return Ok(());
            }
            if let Some(problem) = problem {
                return Err(self.error_of(problem));
            }
            tokio::select! {
                changed = progress.changed() => changed.map_err(io::Error::other)?,
                changed = state.changed() => changed.map_err(io::Error::other)?,
            }
        }
    }

    fn error_of(&self, problem: FetchProblem) -> FetchContent {
        match problem {
            FetchProblem::Disk(reason) => FetchContent::Disk(reason),
            FetchProblem::NoHolder => match self.contents.sleepers_among(&self.hints) {
                names if names.is_empty() => FetchContent::NoHolder,
                names => FetchContent::ColdAway(names),
            },
        }
    }
}

/// Appends the whole content to a file, each part as soon as it has arrived.
async fn copy_to(content: &Arc<StoredContent>, target: &File) -> io::Result<()> {
    let (target, mut progress) = (Arc::new(target.try_clone()?), content.progress());
    let (mut next, end) = (0, content.shape().groups());
    while next < end {
        let groups = next..end.min(next + COPIED_GROUPS);
        next = groups.end;
        while !content.has(&groups) {
            progress.changed().await.map_err(io::Error::other)?;
        }
        let (content, target) = (Arc::clone(content), Arc::clone(&target));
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

/// The progress of fetching a content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchProgress {
    /// The number of bytes on this node.
    pub(crate) here_bytes: u64,
    /// The number of members that send the content.
    pub(crate) holders: usize,
}
