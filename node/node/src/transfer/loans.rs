//! The contents that synced folders lend to this node.
//!
//! A lent content is a source of verified bytes. It counts as a [copy](crate::copies::verdict) of the
//! current version.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::File;
use std::io::{self, Seek};
use std::sync::{Arc, Weak};
use std::time::Duration;

use meshwork_base::internals::tasks::spawn;
use meshwork_base::locked::Locked;
use meshwork_base::platform::{blocking, briefly};
use meshwork_store::content::{ContentId, ContentStore, GroupRanges, StoreContent};
use meshwork_store::internals::{LentContent, LentTree};
use meshwork_sync::Key;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::Contents;

/// A synced folder.
pub trait ContentLender: Send + Sync {
    /// Returns the form in which the records have a content.
    fn form(&self, id: ContentId) -> FolderForm;
    /// Returns the contents of all files.
    fn contents(&self) -> Vec<ContentId>;
    /// Whether a file is in a subfolder that the user has left out on this machine.
    fn leaves_out(&self, file: &Key) -> bool;
    /// Whether the folder has changes of the mesh that it has not applied yet.
    fn is_working(&self) -> bool;
    /// Opens such a file if it seems unchanged. This blocks.
    fn open(&self, id: ContentId) -> Option<File>;
}

/// The form in which the synced folders have a content. Of several forms, the greatest counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum FolderForm {
    #[default]
    Absent,
    /// Some folders are still being opened.
    Unknown,
    /// A user has freed the file, so the node takes no copy of it.
    Freed,
    /// A user wants to free the file, which is still there.
    Leaving,
    Whole,
}

/// Stands for a folder of the last run until it lends its files, and has checked their copies.
#[derive(Debug)]
pub struct OpeningFolder {
    _began: Arc<Instant>,
}

/// The lent contents of a node.
#[derive(Debug)]
pub struct ContentLoans {
    store: Arc<ContentStore>,
    state: Locked<LoanState>,
    stop: CancellationToken,
}

#[derive(Debug, Default)]
struct LoanState {
    lenders: Vec<Weak<dyn ContentLender>>,
    arriving: BTreeMap<ContentId, Weak<LentContent>>,
    /// The latest trees, and their contents while these are open.
    trees: BTreeMap<ContentId, (LentTree, Weak<LentContent>)>,
    tree_order: VecDeque<ContentId>,
    tree_bytes: u64,
    /// The latest tree that would fill the cache. Short files do not displace it.
    long_tree: Option<ContentId>,
    /// The long contents whose trees are being computed for other members.
    hashing: BTreeSet<ContentId>,
    /// The times at which the folders began that are still being opened.
    opening: Vec<Weak<Instant>>,
    /// The contents that members have offered, and that belong to subfolders which are left out.
    declined: BTreeSet<ContentId>,
}

/// The exclusive right to receive a content into a folder.
#[derive(Debug)]
pub struct ContentArrival {
    loans: Arc<ContentLoans>,
    id: ContentId,
}

/// Maximum length of a lent content. Its tree takes 64 MiB.
pub const LENT_BYTES_MAX: u64 = 32 << 30;
/// The memory for cached trees, besides the latest long tree.
const TREE_BYTES_MAX: u64 = 32 << 20;
/// Maximum length of a file that is hashed while a member waits.
const HASHED_BYTES_MAX: u64 = 64 << 20;
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The time after which a folder that has not opened, such as one on a dead share, counts as absent.
const OPENS_WITHIN: Duration = Duration::from_mins(5);

impl FolderForm {
    pub const fn has_file(self) -> bool {
        matches!(self, Self::Leaving | Self::Whole)
    }
}

impl ContentLoans {
    pub(super) fn new(store: Arc<ContentStore>, stop: CancellationToken) -> Self {
        Self {
            store,
            state: Locked::default(),
            stop,
        }
    }

    pub fn add_lender(&self, lender: &Arc<dyn ContentLender>) {
        let state = &mut *self.state.lock();
        state.lenders.retain(|it| it.strong_count() > 0);
        state.lenders.push(Arc::downgrade(lender));
        state.declined.clear();
    }

    fn lenders(&self) -> Vec<Arc<dyn ContentLender>> {
        self.state
            .lock()
            .lenders
            .iter()
            .filter_map(Weak::upgrade)
            .collect()
    }

    /// Whether a folder probably has all of a content.
    pub fn has(&self, id: ContentId) -> bool {
        self.opened(id).is_some() || self.lenders().iter().any(|it| it.form(id).has_file())
    }

    /// Returns the form of a content. A file that has changed on the disk is absent. This blocks.
    pub(crate) fn form(&self, id: ContentId) -> FolderForm {
        let lenders = self.lenders();
        let forms = lenders.iter().map(|it| (it, it.form(id)));
        let present = forms.filter(|(lender, form)| !form.has_file() || lender.open(id).is_some());
        let found = present.map(|it| it.1).max().unwrap_or_default();

        if found != FolderForm::Absent {
            found
        } else if self.state.lock().declined.contains(&id) {
            FolderForm::Freed
        } else if self.are_opening() {
            FolderForm::Unknown
        } else {
            FolderForm::Absent
        }
    }

    /// Lets a content count as freed if the user has left out its files. Returns whether it does.
    pub(crate) fn decline(&self, id: ContentId, files: &[Key]) -> bool {
        let lenders = self.lenders();
        let is_left_out = |file: &Key| lenders.iter().any(|it| it.leaves_out(file));

        let is_declined = !files.is_empty() && files.iter().all(is_left_out);
        if is_declined {
            self.state.lock().declined.insert(id);
        }
        is_declined
    }

    pub(crate) fn lent(&self) -> Vec<ContentId> {
        self.lenders().iter().flat_map(|it| it.contents()).collect()
    }

    pub(crate) fn has_lenders(&self) -> bool {
        !self.lenders().is_empty()
    }

    pub(crate) fn are_working(&self) -> bool {
        self.lenders().iter().any(|it| it.is_working())
    }

    /// Announces a folder. Until the result is dropped, no wait ends, and no content counts as absent.
    pub fn expect_folder(&self) -> OpeningFolder {
        let began = Arc::new(Instant::now());
        let opening = &mut self.state.lock().opening;
        opening.retain(|it| it.strong_count() > 0);
        opening.push(Arc::downgrade(&began));
        OpeningFolder { _began: began }
    }

    pub(crate) fn are_opening(&self) -> bool {
        let state = self.state.lock();
        let mut opening = state.opening.iter().filter_map(Weak::upgrade);
        opening.any(|began| began.elapsed() < OPENS_WITHIN)
    }

    /// Hashes a new file, and keeps its tree for the members that fetch it. This blocks.
    pub fn hash<E: From<io::Error>>(
        &self,
        file: File,
        bytes: u64,
        go_on: impl Fn() -> Result<(), E>,
    ) -> Result<ContentId, E> {
        let lent = Arc::new(LentContent::hash(&self.store, file, bytes, go_on)?);
        self.remember(&lent);
        Ok(lent.content().id())
    }

    fn opened(&self, id: ContentId) -> Option<Arc<LentContent>> {
        let open = self.state.lock().trees.get(&id)?.1.upgrade();
        open.filter(|it| it.content().has_all())
    }

    /// Opens a file that seems to have a content. This blocks.
    pub(super) fn open_file(&self, id: ContentId) -> Option<File> {
        self.lenders().iter().find_map(|it| it.open(id))
    }

    /// Opens a content in a folder, and hashes its file unless the tree is cached.
    pub async fn lend(self: &Arc<Self>, id: ContentId) -> Option<Arc<LentContent>> {
        if let Some(open) = self.opened(id) {
            return Some(open);
        }
        let loans = self.has(id).then(|| Arc::clone(self))?;
        let open = move || {
            let file = loans.open_file(id)?;
            let tree = loans.state.lock().trees.get(&id).map(|it| it.0.clone());
            let lent = Arc::new(match tree {
                Some(tree) => LentContent::with_tree(&loans.store, id, file, tree),
                None => LentContent::hash(&loans.store, file, id.bytes, || loans.go_on()).ok()?,
            });
            (lent.content().id() == id)
                .then_some(lent)
                .inspect(|it| loans.remember(it))
        };
        briefly(open).await.ok()?
    }

    /// Does the same after a folder has ended its fetch of the content.
    pub(super) async fn lend_after_arrival(
        self: &Arc<Self>,
        id: ContentId,
    ) -> Option<Arc<LentContent>> {
        while self.is_arriving(id) {
            sleep(LOOK_EVERY).await;
        }
        self.lend(id).await
    }

    /// Returns a content for another member, even in part. A long file is first hashed in the
    /// background, and the member asks again.
    pub(super) async fn lend_soon(self: &Arc<Self>, id: ContentId) -> Option<Arc<LentContent>> {
        let is_quick = id.bytes <= HASHED_BYTES_MAX || self.state.lock().trees.contains_key(&id);
        let whole = if is_quick {
            self.lend(id).await
        } else {
            self.hash_soon(id);
            None
        };
        whole.or_else(|| self.arrived(id))
    }

    fn hash_soon(self: &Arc<Self>, id: ContentId) {
        if self.has(id) && self.state.lock().hashing.insert(id) {
            let loans = Arc::clone(self);
            spawn(async move {
                loans.lend(id).await;
                loans.state.lock().hashing.remove(&id);
            });
        }
    }

    fn arrived(&self, id: ContentId) -> Option<Arc<LentContent>> {
        self.state.lock().arriving.get(&id)?.upgrade()
    }

    pub fn arriving(&self) -> Vec<ContentId> {
        self.state.lock().arriving.keys().copied().collect()
    }

    pub(super) fn is_arriving(&self, id: ContentId) -> bool {
        self.state.lock().arriving.contains_key(&id)
    }

    /// Returns the groups to report to a member that counts copies: never all of them.
    pub(super) fn progress(&self, id: ContentId) -> Option<GroupRanges> {
        let mut groups = self
            .opened(id)
            .or_else(|| self.arrived(id))?
            .content()
            .present();
        groups.remove(id.shape().groups() - 1..id.shape().groups());
        Some(groups)
    }

    /// Caches the tree of a complete content.
    pub fn remember(&self, lent: &Arc<LentContent>) {
        let (id, state) = (lent.content().id(), &mut *self.state.lock());
        let size = |id: ContentId| 256 + id.bytes / 512;
        if state
            .trees
            .insert(id, (lent.tree(), Arc::downgrade(lent)))
            .is_some()
        {
            return;
        }
        if size(id) > TREE_BYTES_MAX / 2 {
            if let Some(old) = state.long_tree.replace(id) {
                state.trees.remove(&old);
            }
            return;
        }
        state.tree_bytes += size(id);
        while state.tree_bytes > TREE_BYTES_MAX
            && let Some(old) = state.tree_order.pop_front()
        {
            state.trees.remove(&old);
            state.tree_bytes -= size(old);
        }
        state.tree_order.push_back(id);
    }

    /// Waits until no other file receives this content.
    pub async fn begin_arrival(self: &Arc<Self>, id: ContentId) -> ContentArrival {
        let claim = || {
            let arriving = &mut self.state.lock().arriving;
            !arriving.contains_key(&id) && arriving.insert(id, Weak::new()).is_none()
        };
        while !claim() {
            sleep(LOOK_EVERY).await;
        }
        ContentArrival {
            loans: Arc::clone(self),
            id,
        }
    }

    /// Copies a content that this node has to hold from a folder to the store, if possible. If the
    /// store has any of it, a reader fills only the gaps instead.
    pub(crate) async fn hold(self: &Arc<Self>, id: ContentId) -> Option<()> {
        let loans = self.has(id).then(|| Arc::clone(self))?;
        let copy = move || {
            let stored = loans.store.find(id).ok()?;
            stored
                .is_none_or(|it| it.present().is_empty())
                .then_some(())?;
            loans.copy(&loans.open_file(id)?, id).ok()
        };
        blocking(copy).await.ok()?
    }

    /// Copies a file to the store, as a reflink if the file system has them. This blocks.
    fn copy(&self, mut file: &File, id: ContentId) -> Result<(), StoreContent> {
        self.store.check_room(id.bytes)?;
        let mut new = self.store.receive(None)?;
        file.rewind()?;
        let is_copied = new.copy_all(file, |bytes| bytes <= id.bytes && self.go_on().is_ok())?;
        match is_copied && new.received() == id.bytes && new.finish()?.id() == id {
            true => Ok(()),
            false => Err(io::Error::other("the file has changed").into()),
        }
    }

    fn go_on(&self) -> io::Result<()> {
        match self.stop.is_cancelled() {
            true => Err(io::Error::other("the node stops")),
            false => Ok(()),
        }
    }
}

impl Contents {
    pub fn loans(&self) -> &Arc<ContentLoans> {
        &self.0.loans
    }

    /// Copies a content from a folder to the store before its file goes, if the limits allow this.
    pub async fn keep_lent(&self, id: ContentId) {
        if self.keeps_here(id).await {
            return;
        }
        let Some(grant) = self.admit_copy(id.bytes).await else {
            return tracing::warn!(content = %id, "the node has no room for an earlier version: only the trash of its folder has it");
        };

        if self.loans().hold(id).await.is_some() {
            self.note_uploaded(id, Some(grant)).await;
            self.review(id);
        }
    }
}

impl ContentArrival {
    /// Lets other members fetch the groups that have arrived.
    pub fn share(&self, lent: &Arc<LentContent>) {
        self.loans
            .state
            .lock()
            .arriving
            .insert(self.id, Arc::downgrade(lent));
    }
}

impl Drop for ContentArrival {
    fn drop(&mut self) {
        self.loans.state.lock().arriving.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use meshwork_store::encryption::Cipher;

    use super::*;

    impl ContentLender for PathBuf {
        fn form(&self, _: ContentId) -> FolderForm {
            FolderForm::Whole
        }

        fn contents(&self) -> Vec<ContentId> {
            Vec::new()
        }

        fn leaves_out(&self, _: &Key) -> bool {
            false
        }

        fn is_working(&self) -> bool {
            false
        }

        fn open(&self, _: ContentId) -> Option<File> {
            File::open(self).ok()
        }
    }

    fn encrypted(folder: &Path) -> Arc<ContentLoans> {
        let store = ContentStore::new(folder).with_cipher(Some(Cipher::new(&[1; 32])));
        Arc::new(ContentLoans::new(Arc::new(store), CancellationToken::new()))
    }

    #[tokio::test]
    async fn a_plain_file_is_lent_and_enters_an_encrypted_store_once() {
        let root = tempfile::tempdir().unwrap();
        let (path, bytes) = (root.path().join("photo"), b"top secret".repeat(10_000));
        fs::write(&path, &bytes).unwrap();
        let id = ContentId {
            root: *blake3::hash(&bytes).as_bytes(),
            bytes: 100_000,
        };
        let lender: Arc<dyn ContentLender> = Arc::new(path);
        let [held, filled] = ["held", "filled"].map(|it| encrypted(&root.path().join(it)));
        held.add_lender(&lender);
        let (lent, target) = (
            held.lend(id).await.unwrap(),
            filled.store.find_or_create(id).unwrap(),
        );
        assert!(lent.content().read(0..7).unwrap() == bytes && !held.store.has_whole(id));
        assert_eq!([held.hold(id).await, held.hold(id).await], [Some(()), None]);
        lent.fill(&target, 0..7).unwrap();
        target.flush().unwrap();
        for (name, loans) in [("held", held), ("filled", filled)] {
            assert!(loans.store.find(id).unwrap().unwrap().read(0..7).unwrap() == bytes);
            let file = format!("{name}/content/{:02x}/{id}-100000", id.root[0]);
            let stored = fs::read(root.path().join(file)).unwrap();
            assert!(!stored.windows(6).any(|it| it == b"secret"));
        }
    }
}
