//! The contents that synced folders lend to this node.
//!
//! A lent content is a source of verified bytes, and never a copy: only the store answers questions
//! about holders.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, Seek};
use std::sync::{Arc, Weak};
use std::time::Duration;

use meshwork_base::locked::Locked;
use meshwork_base::platform::blocking;
use meshwork_store::content::{ContentId, ContentStore, GroupRanges, StoreContent};
use meshwork_store::internals::{LentContent, LentTree};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::Contents;

/// A synced folder.
pub trait ContentLender: Send + Sync {
    /// Whether the records have a file with this content.
    fn has(&self, id: ContentId) -> bool;
    /// Opens such a file if it seems unchanged. This blocks.
    fn open(&self, id: ContentId) -> Option<File>;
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
    burst: Option<ArrivalBurst>,
}

/// Files that have arrived in folders without a pause.
#[derive(Clone, Copy, Debug)]
struct ArrivalBurst {
    first: Instant,
    last: Instant,
    files: usize,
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
const TREE_BYTES_MAX: u64 = 8 << 20;
/// Maximum length of a file that is hashed while a member waits.
const HASHED_BYTES_MAX: u64 = 64 << 20;
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The least number of files in a burst, the pause that ends it, and the time for which it has priority.
const BURST_FILES_MIN: usize = 16;
const BURST_PAUSE: Duration = Duration::from_secs(1);
const BURST_MAX: Duration = Duration::from_secs(15);

impl ContentLoans {
    pub(super) fn new(store: Arc<ContentStore>, stop: CancellationToken) -> Self {
        Self {
            store,
            state: Locked::default(),
            stop,
        }
    }

    pub fn add_lender(&self, lender: &Arc<dyn ContentLender>) {
        let lenders = &mut self.state.lock().lenders;
        lenders.retain(|it| it.strong_count() > 0);
        lenders.push(Arc::downgrade(lender));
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
        self.opened(id).is_some() || self.lenders().iter().any(|it| it.has(id))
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
        blocking(open).await.ok()?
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

    /// Returns a content for another member, even in part, unless this takes long.
    pub(super) async fn lend_soon(self: &Arc<Self>, id: ContentId) -> Option<Arc<LentContent>> {
        let is_quick = id.bytes <= HASHED_BYTES_MAX || self.state.lock().trees.contains_key(&id);
        let whole = if is_quick {
            self.lend(id).await
        } else {
            self.opened(id)
        };
        whole.or_else(|| self.arrived(id))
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

    /// Lets a burst of files reach their folders before this node copies them for other members.
    /// Those members keep their copies meanwhile.
    pub(crate) async fn yield_to_burst(&self) {
        let end = || {
            let burst = self
                .state
                .lock()
                .burst
                .filter(|it| it.files >= BURST_FILES_MIN)?;
            Some((burst.last + BURST_PAUSE).min(burst.first + BURST_MAX))
        };
        while let Some(end) = end().filter(|it| *it > Instant::now()) {
            sleep_until(end).await;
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
        let (last, mut state) = (Instant::now(), self.loans.state.lock());
        state.arriving.remove(&self.id);
        let before = state.burst.filter(|it| last < it.last + BURST_PAUSE);
        let (first, files) = before.map_or((last, 1), |it| (it.first, it.files + 1));
        state.burst = Some(ArrivalBurst { first, last, files });
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use meshwork_store::encryption::Cipher;

    use super::*;

    impl ContentLender for PathBuf {
        fn has(&self, _: ContentId) -> bool {
            true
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

    #[tokio::test(start_paused = true)]
    async fn only_a_burst_delays_copies_and_only_for_a_bounded_time() {
        for (files, seconds) in [(1, 0), (16, 1), (999, 15)] {
            let (loans, began) = (encrypted(Path::new("unused")), Instant::now());
            let arrive = async {
                for bytes in 1..=files {
                    drop(
                        loans
                            .begin_arrival(ContentId {
                                root: [0; 32],
                                bytes,
                            })
                            .await,
                    );
                    if bytes >= 16 {
                        sleep(LOOK_EVERY).await;
                    }
                }
            };
            let copy = async {
                loans.yield_to_burst().await;
                began.elapsed().as_secs()
            };
            assert_eq!(futures::future::join(arrive, copy).await.1, seconds);
        }
    }
}
