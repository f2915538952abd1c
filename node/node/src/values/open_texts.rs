//! A cache of open text documents.
//!
//! Opening a document takes time in proportion to its whole history. An open document is told the
//! version of its key that it has, and only reads the later changes. An editor that saves every
//! second thus pays for its new words and not for the whole text.
#![allow(clippy::missing_errors_doc, reason = "internal")]

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use meshwork_base::locked::Locked;
use meshwork_base::wall_clock;
use meshwork_crdt::{CausalContext, Document, Dot, EditText, Kind, Object, Op, OrMap, Text, Value};
use meshwork_sync::Key;
use tokio::runtime::Handle;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{sleep, timeout};

use crate::driver::SharedRunning;
use crate::mesh::Mesh;

/// The key of a document, and the names of the map fields that lead to it.
pub(crate) type TextPlace = (Key, Vec<Vec<u8>>);

/// The open documents of a node.
#[derive(Debug, Default)]
struct OpenTexts(Locked<KeptTexts>);

#[derive(Debug, Default)]
struct KeptTexts {
    texts: BTreeMap<TextPlace, KeptText>,
    bytes: usize,
    /// The number of uses so far.
    uses: u64,
    /// The number of uses when unused documents were closed last, while a task does this.
    closed_at: Option<u64>,
}

/// An open document, which one reader or editor uses at a time.
type SharedText = Arc<tokio::sync::Mutex<Option<OpenText>>>;

#[derive(Debug)]
struct KeptText {
    text: SharedText,
    /// The approximate memory of the document.
    bytes: usize,
    /// The number of the last use.
    used: u64,
}

#[derive(Debug)]
struct OpenText {
    text: Text,
    /// The replica id of its actor. After a rollback, the text would pack none of its commits.
    writer: meshwork_crdt::ReplicaId,
    /// The latest changes that were read.
    heads: Vec<[u8; 32]>,
    /// The write of the last commit, until a read has it.
    unread: Option<Dot>,
    /// The time at which the key may have expired, in milliseconds since 1970. A read of the changes
    /// would not show this.
    expires_ms: u64,
}

/// Maximum number of open documents, and of bytes of all of them together.
const TEXTS_MAX: usize = 1_024;
const BYTES_MAX: usize = 64 << 20;
/// The memory of an empty document.
const TEXT_BYTES: usize = 4 << 10;
/// After this time, unused documents are closed. A document may stay open for up to twice as long.
const IDLE: Duration = Duration::from_secs(300);
/// How long a request waits while another one has the document. It then opens the document again,
/// because the other one may wait for distant replicas.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long before its deadline a key counts as expired, because clocks differ.
const EXPIRES_EARLY_MS: u64 = 60_000;

/// Returns the open document of a place for one reader or editor. Others wait until it is
/// dropped.
pub async fn hold_text(mesh: &Mesh, place: &TextPlace) -> HeldText {
    let texts = mesh.running.extensions.get::<OpenTexts>("");
    let held = texts.share(place).lock_owned();
    let held = match mesh.running.net.is_some() {
        true => timeout(PATIENCE, held).await.ok(),
        // A simulated mesh has no timers.
        false => Some(held.await),
    };
    let mut shared = match held {
        Some(held) => held,
        None => SharedText::default().lock_owned().await,
    };
    HeldText {
        open: shared.take().filter(|it| it.writer == mesh.replica()),
        shared,
        texts,
        place: place.clone(),
        running: Arc::clone(&mesh.running),
        is_unwritten: false,
    }
}

/// The document of one reader or editor.
///
/// It returns to the cache when it is dropped, unless it has an edit that may not have been written.
pub struct HeldText {
    open: Option<OpenText>,
    shared: OwnedMutexGuard<Option<OpenText>>,
    texts: Arc<OpenTexts>,
    place: TextPlace,
    running: SharedRunning,
    is_unwritten: bool,
}

/// The state of a place after a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextState {
    /// The document is open and has all changes.
    Open,
    /// There is no document.
    Absent,
    /// There is a value of another kind.
    OtherKind(Kind),
    /// The document was deleted, or there is also another value. The whole key has to be read, as the
    /// next [`HeldText::version`] says.
    Outdated,
}

impl HeldText {
    /// Returns the version that the open document has. The next read only needs the changes since
    /// then. The version is empty if the document is not open.
    pub fn version(&mut self) -> CausalContext {
        let now_ms = wall_clock::now_ms();
        self.open.take_if(|open| open.expires_ms <= now_ms);
        let open = self.open.as_ref();
        open.map_or_else(CausalContext::new, |open| open.text.version().clone())
    }

    /// Merges the answer to a read since [`HeldText::version`], or opens the document from it.
    pub fn take_in(&mut self, found: &Object) -> TextState {
        let document = document_at(found, &self.place.1);
        let Some(mut open) = self.open.take() else {
            return match document {
                Ok(Some(document)) => {
                    self.open(document, found);
                    TextState::Open
                }
                Ok(None) => TextState::Absent,
                Err(kind) => TextState::OtherKind(kind),
            };
        };
        // Of the other values, only the news are here.
        let Ok(document) = document else {
            return TextState::Outdated;
        };
        // A text notices the deletion only of chunks that it has read.
        let is_known =
            |dot: &mut Dot| found.version().contains(*dot) || found.removed().contains(*dot);
        if let Some(dot) = open.unread.take_if(is_known)
            && document.is_none_or(|it| it.chunks_of(dot.replica, 1..=dot.counter).next().is_none())
        {
            return TextState::Outdated;
        }
        open.text.follow(found, document);
        if open.text.chunks_len() == 0 {
            return TextState::Outdated;
        }
        open.heads = open.text.heads();
        if let Some(expires_ms) = self.deadline_ms(found) {
            open.expires_ms = expires_ms;
        }
        self.open = Some(open);
        TextState::Open
    }

    /// Begins a document where `found` has none.
    pub fn begin(&mut self, found: &Object) {
        self.open(&Document::default(), found);
    }

    fn open(&mut self, document: &Document, object: &Object) {
        let mut text = Text::open(document, object.version(), self.running.next_actor());
        self.open = Some(OpenText {
            heads: text.heads(),
            unread: None,
            writer: self.running.replica(),
            text,
            expires_ms: self.deadline_ms(object).unwrap_or(u64::MAX),
        });
    }

    /// Returns the time from which on an object may have expired, in milliseconds since 1970.
    fn deadline_ms(&self, object: &Object) -> Option<u64> {
        let at_ms = meshwork_crdt::internals::deadlines(object)?.latest_ms()?;
        Some(match self.running.net.is_some() {
            true => at_ms.saturating_sub(EXPIRES_EARLY_MS),
            // A simulated mesh has a clock of its own.
            false => 0,
        })
    }

    /// Returns the document, which must be open.
    pub fn text(&mut self) -> Result<&mut Text, EditText> {
        let open = self.open.as_mut();
        open.map(|open| &mut open.text).ok_or(EditText::NoText)
    }

    /// Returns another open document with the same content.
    pub(crate) fn fork(&mut self) -> Option<Text> {
        let open = self.open.as_mut()?;
        Some(open.text.fork(self.running.next_actor()))
    }

    /// Ends an edit, and returns the operation to write. After it was written, call
    /// [`HeldText::written`].
    pub fn commit(&mut self) -> Option<Op> {
        let open = self.open.as_mut()?;
        let op = open.text.commit_here();
        // The function of an application may have ended a commit itself.
        self.is_unwritten = open.text.heads() != open.heads;
        op
    }

    /// Records that the last commit was written.
    pub const fn written(&mut self, dot: Dot) {
        if let Some(open) = &mut self.open {
            open.unread = Some(dot);
        }
        self.is_unwritten = false;
    }

    /// Returns the approximate number of bytes of the text.
    pub fn text_bytes(&self) -> usize {
        self.open.as_ref().map_or(0, |open| open.text.len())
    }
}

impl Drop for HeldText {
    fn drop(&mut self) {
        let shared = Arc::clone(OwnedMutexGuard::mutex(&self.shared));
        let open = self.open.take_if(|open| !open.text.is_edited());
        let Some(open) = open.filter(|_| !self.is_unwritten) else {
            return self.texts.forget(&self.place, &shared);
        };
        let bytes = TEXT_BYTES + open.text.memory_bytes();
        *self.shared = Some(open);
        self.texts.keep(self.place.clone(), shared, bytes);
        // A simulated mesh has no runtime, and its memory is freed at the end of the run.
        let runtime = Handle::try_current().ok();
        let runtime = runtime.filter(|_| self.running.net.is_some());
        if let Some(runtime) = runtime.filter(|_| self.texts.begin_closing()) {
            let texts = Arc::downgrade(&self.texts);
            runtime.spawn(async move {
                loop {
                    sleep(IDLE).await;
                    let is_over = texts.upgrade().is_none_or(|texts| texts.close_unused());
                    if is_over {
                        return;
                    }
                }
            });
        }
    }
}

impl fmt::Debug for HeldText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeldText")
            .field("place", &self.place)
            .finish_non_exhaustive()
    }
}

/// Returns the document at the end of a path of map fields, or `None` if there is none.
///
/// # Errors
/// The kind of the present value if it is another one.
fn document_at<'a>(object: &'a Object, path: &[Vec<u8>]) -> Result<Option<&'a Document>, Kind> {
    let Some((name, maps)) = path.split_last() else {
        let other = || object.kinds().next().map_or(Ok(None), Err);
        return object
            .as_document()
            .map_or_else(other, |found| Ok(Some(found)));
    };
    let Some(map) = object.as_map() else {
        return object.kinds().next().map_or(Ok(None), Err);
    };
    let map = maps
        .iter()
        .try_fold(map, |map: &OrMap, name| match map.get(Kind::Map, name) {
            Some(Value::Map(map)) => Some(map),
            Some(_) | None => None,
        });
    match map.and_then(|map| map.get(Kind::Document, name)) {
        Some(Value::Document(document)) => Ok(Some(document)),
        Some(_) | None => Ok(None),
    }
}

impl OpenTexts {
    fn lock(&self) -> MutexGuard<'_, KeptTexts> {
        self.0.lock()
    }

    /// Returns the document of a place. All that use it at the same time get the same one.
    fn share(&self, place: &TextPlace) -> SharedText {
        let mut kept = self.lock();
        if let Some(known) = kept.texts.get(place) {
            return Arc::clone(&known.text);
        }
        let text = SharedText::default();
        let new = KeptText {
            text: Arc::clone(&text),
            bytes: 0,
            used: kept.uses,
        };
        kept.texts.insert(place.clone(), new);
        text
    }

    /// Removes a place without an open document, unless others wait for it.
    fn forget(&self, place: &TextPlace, text: &SharedText) {
        let mut kept = self.lock();
        let known = kept.texts.get(place);
        // One reference belongs to the cache, and two to the caller.
        let is_unused =
            known.is_some_and(|kept| Arc::ptr_eq(&kept.text, text) && Arc::strong_count(text) <= 3);
        if is_unused {
            kept.remove(place);
        }
    }

    /// Keeps a document open, and closes those that were not used for longest if there is no room.
    fn keep(&self, place: TextPlace, text: SharedText, bytes: usize) {
        let mut kept = self.lock();
        kept.uses += 1;
        let used = kept.uses;
        kept.remove(&place);
        kept.bytes += bytes;
        kept.texts.insert(place, KeptText { text, bytes, used });
        while kept.bytes > BYTES_MAX || kept.texts.len() > TEXTS_MAX {
            let oldest = kept.texts.iter().min_by_key(|(_, text)| text.used);
            let Some(oldest) = oldest.map(|(place, _)| place.clone()) else {
                return;
            };
            kept.remove(&oldest);
        }
    }

    /// Returns whether the caller has to begin a task that closes unused documents.
    fn begin_closing(&self) -> bool {
        let mut kept = self.lock();
        let begins = kept.closed_at.is_none();
        kept.closed_at = kept.closed_at.or(Some(kept.uses));
        begins
    }

    /// Closes all documents that have not been used since the last call. Returns whether none is
    /// left.
    fn close_unused(&self) -> bool {
        let mut kept = self.lock();
        let (uses, last) = (kept.uses, kept.closed_at.unwrap_or_default());
        kept.texts.retain(|_, text| text.used > last);
        kept.bytes = kept.texts.values().map(|text| text.bytes).sum();
        kept.closed_at = (!kept.texts.is_empty()).then_some(uses);
        kept.texts.is_empty()
    }
}

impl KeptTexts {
    fn remove(&mut self, place: &TextPlace) {
        let removed = self.texts.remove(place);
        self.bytes -= removed.map_or(0, |removed| removed.bytes);
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::{ActorSeed, ReplicaId};

    use super::*;

    fn open(texts: &OpenTexts, name: u8, bytes: usize) {
        let (document, version) = (Document::default(), CausalContext::new());
        let seed = ActorSeed::new(ReplicaId::from_bytes([1; 8]), 1);
        let open = OpenText {
            writer: ReplicaId::from_bytes([1; 8]),
            text: Text::open(&document, &version, seed),
            heads: Vec::new(),
            unread: None,
            expires_ms: u64::MAX,
        };
        let text = texts.share(&place(name));
        *text.try_lock().unwrap() = Some(open);
        texts.keep(place(name), text, bytes);
    }

    fn place(name: u8) -> TextPlace {
        (Key::new("notes", &[name]).unwrap(), Vec::new())
    }

    fn is_open(texts: &OpenTexts, name: u8) -> bool {
        let text = texts.share(&place(name));
        let is_open = text.try_lock().unwrap().is_some();
        if !is_open {
            texts.forget(&place(name), &text);
        }
        is_open
    }

    #[test]
    fn the_documents_used_last_stay_open_within_a_bound() {
        let texts = OpenTexts::default();
        for name in 0..20 {
            open(&texts, name, BYTES_MAX / 8);
        }
        assert!(!is_open(&texts, 11) && is_open(&texts, 12));
        open(&texts, 12, BYTES_MAX / 8);
        open(&texts, 1, BYTES_MAX / 4);
        assert!(is_open(&texts, 1) && is_open(&texts, 12));
        assert!(!is_open(&texts, 13), "there is no room for it");
        assert_eq!(texts.lock().texts.len(), 7, "closed ones leave nothing");
    }

    #[test]
    fn unused_documents_are_closed() {
        let texts = OpenTexts::default();
        open(&texts, 1, 9);
        open(&texts, 2, 9);
        assert!(texts.begin_closing() && !texts.begin_closing());
        open(&texts, 2, 9);
        assert!(!texts.close_unused());
        assert!(!is_open(&texts, 1) && is_open(&texts, 2));
        assert!(texts.close_unused());
        assert_eq!(texts.lock().bytes, 0);
        assert!(texts.begin_closing(), "the task has ended");
    }
}
