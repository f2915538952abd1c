//! Reading and editing of texts.

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;
use std::sync::OnceLock;

use automerge::{ActorId, ObjId};

use crate::text::plain::PlainText;
use crate::text::plain_change::FIRST_COUNTER;
use crate::text::read_chunks::ReadChunks;
use crate::text::rich::EditText;
use crate::text::rich_text::RichText;
use crate::{CausalContext, Document, Dot, ReplicaId};

/// A document that is open for reading and editing its text, which automerge stores at the key
/// `text`.
///
/// [`Text::contents`] gives access to everything else in the document, including marks on the text.
///
/// [`Text::open`] applies all chunks in one batch, and [`Text::absorb`] applies the new ones in one
/// batch. Positions count Unicode code points. Chunks that cannot be read are skipped and counted.
/// Changes wait until their dependencies have arrived.
///
/// If two users type backwards at the same place, their characters interleave, because automerge
/// orders them so.
///
/// A document with nothing but a text opens fast, and an edit costs the same however long its history
/// is. automerge itself opens a document when it has other content, or when a program uses
/// [`Text::contents`]. This takes some microseconds for each character that was ever typed.
///
/// # Examples
/// ```
/// use meshwork_crdt::{ActorSeed, Dot, Hlc, Merges, Object, Op, ReplicaId, Stamp, Text};
/// let replica = ReplicaId::from_bytes(*b"replicaA");
/// let mut object = Object::new();
/// let mut text = Text::open(&Default::default(), object.version(), ActorSeed::new(replica, 1));
/// text.splice(0, 0, "Hello")?;
/// let op = Op::Chunk(text.commit().expect("something was edited"));
/// let stamp = Stamp { dot: Dot::new(replica, 1), claim_after: None, hlc: Hlc::default() };
/// object.join(&object.apply(&stamp, &op, &Merges::default())?);
///
/// let document = object.as_document().expect("just written");
/// let theirs = Text::open(document, object.version(), ActorSeed::new(ReplicaId::from_bytes(*b"replicaB"), 1));
/// assert_eq!(theirs.text(), "Hello");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Text {
    pub(super) seed: ActorSeed,
    pub(super) rebuilds: u32,
    pub(super) read: ReadChunks,
    /// The chunks of the document, from which it can be opened again.
    pub(super) chunks: BTreeMap<Dot, Vec<u8>>,
    /// The commits of a plain text that were not read from a chunk yet.
    pub(super) committed: Vec<u8>,
    /// The chunks that are in a pack of this text. They stay if the store has a new replica id.
    pub(super) packed: CausalContext,
    pub(super) content: TextContent,
    /// The id of a text that is open without automerge.
    id: ObjId,
}

/// The content of an open document.
#[derive(Clone)]
pub(super) enum TextContent {
    /// Nothing but a text. The other document is opened for programs that read the content by
    /// automerge's own methods.
    Plain(Box<PlainText>, OnceLock<Box<RichText>>),
    Rich(Box<RichText>),
}

/// The input from which the automerge actor is derived.
///
/// It is never random, so that the same edits give the same bytes. `session` must be new for every
/// [`Text::open`] of a store; the next dot counter of the store is suitable. If an actor gets two
/// histories, both are kept, but their equal changes count once. If two actors insert at
/// the same place concurrently, replica and then session determine the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActorSeed {
    /// The store that edits the text.
    pub replica: ReplicaId,
    /// The number of this opening in the store.
    pub session: u64,
}

impl ActorSeed {
    /// Creates a seed from its parts.
    #[must_use]
    pub const fn new(replica: ReplicaId, session: u64) -> Self {
        Self { replica, session }
    }
}

impl Text {
    /// Opens a document.
    ///
    /// `version` is the version of the object that contains it.
    #[must_use]
    pub fn open(document: &Document, version: &CausalContext, seed: ActorSeed) -> Self {
        let (mut read, mut chunks) = (ReadChunks::default(), BTreeMap::new());
        read.read(document, version, |dot, chunk| {
            chunks.insert(dot, chunk.to_vec());
        });
        let content = TextContent::open(&chunks, (seed, 0), Vec::new());
        Self {
            seed,
            rebuilds: 0,
            read,
            chunks,
            committed: Vec::new(),
            packed: CausalContext::new(),
            content,
            id: ObjId::Id(FIRST_COUNTER, ActorId::from(&[0][..]), 0),
        }
    }

    /// Returns whether the document has a text at the key `text`.
    ///
    /// A document of another program may have none, and editing never creates it.
    #[must_use]
    pub fn has_text(&self) -> bool {
        match &self.content {
            TextContent::Plain(..) => true,
            TextContent::Rich(rich) => rich.has_text(),
        }
    }

    /// Returns the text, which is empty if the document has none.
    #[must_use]
    pub fn text(&self) -> String {
        match &self.content {
            TextContent::Plain(plain, _) => plain.text(),
            TextContent::Rich(rich) => rich.text(),
        }
    }

    /// Returns the text like [`Text::text`], and may keep a copy of it for the next call.
    ///
    /// Edits with [`Text::splice`] update the copy. Programs that keep a text open and show it after
    /// each edit therefore need not read all of it again.
    #[must_use]
    pub fn shown(&self) -> Cow<'_, str> {
        match &self.content {
            TextContent::Plain(plain, _) => Cow::Owned(plain.text()),
            TextContent::Rich(rich) => rich.shown(),
        }
    }

    /// Returns the length of the text in Unicode code points.
    #[must_use]
    pub fn len(&self) -> usize {
        match &self.content {
            TextContent::Plain(plain, _) => plain.len(),
            TextContent::Rich(rich) => rich.len(),
        }
    }

    /// Returns whether the text is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Deletes `delete` code points at `position`, and inserts a text there.
    ///
    /// # Errors
    /// [`EditText::Beyond`] if the text is too short, and [`EditText::NoText`] if the document has
    /// none. The caller is at fault, and nothing has changed.
    pub fn splice(&mut self, position: usize, delete: usize, insert: &str) -> Result<(), EditText> {
        let range = self.within(position, delete)?;
        match &mut self.content {
            TextContent::Plain(plain, contents) => {
                contents.take();
                let edited = plain.splice(range.start, range.len(), insert);
                edited.ok_or_else(|| EditText::Refused("the text is too long".into()))
            }
            TextContent::Rich(rich) => Ok(rich.splice(range, insert, CHANGE_OPS)?),
        }
    }

    /// Appends to the text.
    ///
    /// # Errors
    /// [`EditText::NoText`] if the document has no text. The caller is at fault, and nothing changed.
    pub fn push_str(&mut self, end: &str) -> Result<(), EditText> {
        self.splice(self.len(), 0, end)
    }

    /// Returns the range of `count` code points at `position`, if the text contains it.
    pub(super) fn within(&self, position: usize, count: usize) -> Result<Range<usize>, EditText> {
        if !self.has_text() {
            return Err(EditText::NoText);
        }
        let length = self.len();
        let end = position.checked_add(count).filter(|end| *end <= length);
        end.map(|end| position..end).ok_or(EditText::Beyond {
            position,
            count,
            length,
        })
    }

    /// Rewinds the text to `heads`, for an edit with positions that were counted in that version.
    ///
    /// Later changes are neither visible nor affected. The next call of [`Text::commit`],
    /// [`Text::heads`] or [`Text::absorb`] returns to the present. Rewinding costs as much as the
    /// later changes. If the document has other content than a text, it costs as much as opening the
    /// document, unless there are no later changes.
    ///
    /// # Errors
    /// [`UnknownHead`] if one of the changes has not arrived. Nothing has changed.
    pub fn rewind(&mut self, heads: &[[u8; 32]]) -> Result<(), UnknownHead> {
        self.seal();
        self.rebuilds = self.rebuilds.saturating_add(1);
        let actor = actor(self.seed, self.rebuilds);
        let rewound = match &mut self.content {
            TextContent::Plain(plain, contents) => {
                contents.take();
                let rewound = plain.rewind(heads, actor);
                rewound.map(|done| debug_assert!(done.is_some(), "all that is hidden is here"))
            }
            TextContent::Rich(rich) => rich.rewind(heads, actor),
        };
        rewound.map_err(|head| UnknownHead { head })
    }

    /// Ends a commit, and returns the chunk to write with [`crate::Op::Chunk`].
    ///
    /// The result is `None` if there was no edit since the last commit.
    pub fn commit(&mut self) -> Option<Vec<u8>> {
        self.seal();
        let chunk = self.content.take_unsent();
        if self.is_plain() {
            self.committed.extend_from_slice(&chunk);
        }
        (!chunk.is_empty()).then_some(chunk)
    }

    /// Returns whether there were edits since the last commit.
    #[must_use]
    pub fn is_edited(&self) -> bool {
        match &self.content {
            TextContent::Plain(plain, _) => plain.is_edited(),
            TextContent::Rich(rich) => rich.is_edited(),
        }
    }

    /// Returns the hashes of the changes that no other change depends on.
    ///
    /// In automerge, they identify the version of the text.
    pub fn heads(&mut self) -> Vec<[u8; 32]> {
        self.seal();
        match &mut self.content {
            TextContent::Plain(plain, _) => plain.heads(),
            TextContent::Rich(rich) => rich.heads(),
        }
    }

    /// Returns the number of chunks and changes that could not be read and were skipped.
    #[must_use]
    pub fn refused_len(&self) -> usize {
        match &self.content {
            TextContent::Plain(..) => 0,
            TextContent::Rich(rich) => rich.refused_len(),
        }
    }

    /// Returns the number of changes that wait for their dependencies.
    #[must_use]
    pub fn waiting_len(&self) -> usize {
        match &self.content {
            TextContent::Plain(plain, _) => plain.waiting_len(),
            TextContent::Rich(rich) => rich.waiting_len(),
        }
    }

    /// Returns the approximate memory of the open document, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let chunks: usize = self
            .chunks
            .values()
            .map(|chunk| chunk.len() + CHUNK_BYTES)
            .sum();
        chunks
            + match &self.content {
                TextContent::Plain(plain, _) => plain.memory_bytes(),
                TextContent::Rich(rich) => rich.memory_bytes(),
            }
    }

    /// Returns the automerge id of the text in the document.
    #[must_use]
    pub fn object(&self) -> &ObjId {
        match &self.content {
            TextContent::Plain(..) => &self.id,
            TextContent::Rich(rich) => &rich.text,
        }
    }

    /// Ends a change, and returns to the present if the text is rewound.
    pub(super) fn seal(&mut self) {
        let sealed = match &mut self.content {
            TextContent::Plain(plain, _) => plain.seal(),
            TextContent::Rich(rich) => {
                rich.seal();
                Some(())
            }
        };
        debug_assert!(
            sealed.is_some(),
            "the dependencies of an own change are here"
        );
    }

    /// Opens the document by automerge.
    pub(super) fn open_rich(&mut self) -> &mut RichText {
        if let TextContent::Plain(plain, _) = &self.content {
            let rich = self.converted(plain);
            self.rebuilds = self.rebuilds.saturating_add(2);
            self.committed = Vec::new();
            self.content = TextContent::Rich(Box::new(rich));
        }
        match &mut self.content {
            TextContent::Rich(rich) => rich,
            TextContent::Plain(..) => unreachable!("the document was opened above"),
        }
    }

    /// Returns the document as automerge reads it.
    pub(super) fn rich(&self) -> &RichText {
        match &self.content {
            TextContent::Rich(rich) => rich,
            TextContent::Plain(plain, contents) => {
                contents.get_or_init(|| Box::new(self.converted(plain)))
            }
        }
    }

    /// Opens a plain text by automerge, which uses the next two actors.
    fn converted(&self, plain: &PlainText) -> RichText {
        let mut plain = plain.clone();
        let past = plain.past();
        let sealed = plain.seal();
        debug_assert!(
            sealed.is_some(),
            "the dependencies of an own change are here"
        );
        let next = self.rebuilds.saturating_add(1);
        let chunks = self.chunks.iter();
        let chunks = chunks.map(|(dot, chunk)| (*dot, chunk.as_slice()));
        let committed = (Dot::new(self.seed.replica, 0), self.committed.as_slice());
        let mut rich = RichText::open(
            chunks.chain([committed]),
            (self.seed.replica, plain.take_unsent()),
            actor(self.seed, next),
        );
        if let Some(past) = past {
            let rewound = rich.rewind(&past, actor(self.seed, next.saturating_add(1)));
            debug_assert!(rewound.is_ok(), "the changes were here before");
        }
        rich
    }
}

impl TextContent {
    /// Opens a document from its chunks, and from commits that were not written yet.
    pub(super) fn open(
        chunks: &BTreeMap<Dot, Vec<u8>>,
        (seed, rebuilds): (ActorSeed, u32),
        unsent: Vec<u8>,
    ) -> Self {
        let all = chunks.iter().map(|(dot, chunk)| (*dot, chunk.as_slice()));
        match PlainText::open(all, unsent.clone(), actor(seed, rebuilds)) {
            Some(plain) => Self::Plain(Box::new(plain), OnceLock::new()),
            None => {
                let all = chunks.iter().map(|(dot, chunk)| (*dot, chunk.as_slice()));
                let unsent = (seed.replica, unsent);
                Self::Rich(Box::new(RichText::open(all, unsent, actor(seed, rebuilds))))
            }
        }
    }

    pub(super) fn take_unsent(&mut self) -> Vec<u8> {
        match self {
            Self::Plain(plain, _) => plain.take_unsent(),
            Self::Rich(rich) => rich.take_unsent(),
        }
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = (self.seed, self.rebuilds, self.read.version());
        f.debug_tuple("Text").field(&fields).finish_non_exhaustive()
    }
}

/// The text cannot be rewound, because a change has not arrived.
///
/// Fetch the missing changes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node does not have a change that `heads` names")]
pub struct UnknownHead {
    /// Hash of the missing change.
    pub head: [u8; 32],
}

pub(super) fn actor(seed: ActorSeed, rebuilds: u32) -> ActorId {
    let mut bytes = seed.replica.to_bytes().to_vec();
    bytes.extend_from_slice(&seed.session.to_be_bytes());
    bytes.extend_from_slice(&rebuilds.to_be_bytes());
    ActorId::from(bytes)
}

/// Approximate maximum number of operations in a change, above which an edit is split. Previous
/// edits and a mark may add to it.
const CHANGE_OPS: usize = crate::text::chunk::OPS_MAX / 4;
/// The memory of a chunk in addition to its content.
const CHUNK_BYTES: usize = 48;

#[cfg(test)]
mod tests {
    use super::*;

    fn new() -> Text {
        let seed = ActorSeed::new(ReplicaId::from_bytes(*b"replicaA"), 1);
        Text::open(&Document::default(), &CausalContext::default(), seed)
    }

    #[test]
    fn an_edit_of_an_earlier_text_keeps_what_was_written_since() {
        for is_rich in [false, true] {
            let mut text = new();
            if is_rich {
                text.open_rich();
            }
            text.splice(0, 0, "one three").unwrap();
            let then = text.heads();
            text.splice(0, 0, "zero ").unwrap();
            text.heads();
            text.rewind(&then).unwrap();
            assert_eq!(text.text(), "one three");
            text.splice(4, 0, "two ").unwrap();
            assert!(text.commit().is_some());
            assert_eq!(text.text(), "zero one two three");
            assert_eq!(text.rewind(&[[7; 32]]), Err(UnknownHead { head: [7; 32] }));
            assert_eq!(text.text(), "zero one two three");
            text.rewind(&[]).unwrap();
            text.splice(0, 0, "!").unwrap();
            assert_eq!(text.text(), "!");
            assert_eq!(text.open_rich().text(), "!", "it stays rewound");
            text.commit();
            assert_eq!(text.len(), "zero one two three!".len());
        }
    }

    #[test]
    fn the_contents_of_a_plain_text_are_those_of_automerge() {
        use automerge::ReadDoc;

        let mut text = new();
        text.splice(0, 0, "Größe").unwrap();
        let read = |text: &Text| text.rich().doc.text(text.object()).unwrap();
        assert_eq!(read(&text), "Größe");
        text.splice(5, 0, "!").unwrap();
        assert_eq!(read(&text), "Größe!");
        let heads = text.heads();
        let rich = text.open_rich();
        assert_eq!(rich.text(), "Größe!");
        assert_eq!(rich.heads(), heads);
        text.splice(0, 0, "Die ").unwrap();
        assert_eq!(text.text(), "Die Größe!");
        assert!(text.commit().is_some());
    }
}
