//! Document content beyond plain text: marks on the text, and lists, maps and counters.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::ops::Range;

use automerge::marks::{ExpandMark, Mark};
use automerge::transaction::Transactable;
use automerge::{AutomergeError, ObjId, ReadDoc, ScalarValue};

use crate::text::editor::{Text, TextContent};
use crate::text::rich_text::RichText;

impl Text {
    /// Marks a part of the text, for example as bold, as a link or with a comment.
    ///
    /// `expand` determines whether text that is typed at the ends of the mark is marked, too. If
    /// marks of the same name overlap, automerge applies the later one to their common part.
    ///
    /// Source: Litt, Lim, Kleppmann, van Hardenberg, "Peritext: a CRDT for collaborative rich text
    /// editing" (2022).
    ///
    /// # Errors
    /// [`EditText`] if the edit is refused. Nothing has changed.
    ///
    /// # Examples
    /// ```
    /// use meshwork_crdt::automerge::marks::ExpandMark;
    /// use meshwork_crdt::{ActorSeed, ReplicaId, Text};
    /// let seed = ActorSeed::new(ReplicaId::from_bytes(*b"replicaA"), 1);
    /// let mut text = Text::open(&Default::default(), &Default::default(), seed);
    /// text.splice(0, 0, "a bold word")?;
    /// text.mark(2..6, "bold", true, ExpandMark::Both)?;
    /// let marks = text.marks();
    /// assert_eq!((marks[0].start, marks[0].end, marks[0].name.as_str()), (2, 6, "bold"));
    /// # Ok::<(), meshwork_crdt::EditText>(())
    /// ```
    pub fn mark(
        &mut self,
        range: Range<usize>,
        name: &str,
        value: impl Into<ScalarValue>,
        expand: ExpandMark,
    ) -> Result<(), EditText> {
        let range = self.within(range.start, range.len())?;
        let mark = Mark::new(name.to_string(), value, range.start, range.end);
        let rich = self.open_rich();
        Ok(rich.doc.mark(&rich.text, mark, expand)?)
    }

    /// Removes marks of a name from a part of the text.
    ///
    /// # Errors
    /// [`EditText`] if the edit is refused. Nothing has changed.
    pub fn unmark(
        &mut self,
        range: Range<usize>,
        name: &str,
        expand: ExpandMark,
    ) -> Result<(), EditText> {
        let range = self.within(range.start, range.len())?;
        let RichText { doc, text, .. } = self.open_rich();
        Ok(doc.unmark(text, name, range.start, range.end, expand)?)
    }

    /// Returns the marks on the text, ordered by their start.
    #[must_use]
    pub fn marks(&self) -> Vec<Mark> {
        match &self.content {
            TextContent::Plain(..) => Vec::new(),
            TextContent::Rich(rich) => rich.doc.marks(&rich.text).unwrap_or_default(),
        }
    }

    /// Returns the whole document for reading with automerge's own methods.
    ///
    /// [`automerge::ROOT`] is a map that contains the text.
    #[must_use]
    pub fn contents(&self) -> &impl ReadDoc {
        &self.rich().doc
    }

    /// Returns whether the document contains nothing but a text, without marks.
    ///
    /// The result may be false for such a document if its content was edited by automerge's own
    /// methods.
    #[must_use]
    pub const fn is_plain(&self) -> bool {
        matches!(self.content, TextContent::Plain(..))
    }

    /// Returns the whole document for editing with automerge's own methods.
    ///
    /// The changes become part of the next [`Text::commit`].
    ///
    /// # Examples
    /// ```
    /// use meshwork_crdt::automerge::{ObjType, ROOT, ReadDoc, transaction::Transactable};
    /// use meshwork_crdt::{ActorSeed, ReplicaId, Text};
    /// let seed = ActorSeed::new(ReplicaId::from_bytes(*b"replicaA"), 1);
    /// let mut text = Text::open(&Default::default(), &Default::default(), seed);
    /// let tasks = text.contents_mut().put_object(ROOT, "tasks", ObjType::List)?;
    /// text.contents_mut().insert(&tasks, 0, "buy tea")?;
    /// assert_eq!(text.contents().length(&tasks), 1);
    /// assert!(text.commit().is_some());
    /// # Ok::<(), meshwork_crdt::EditText>(())
    /// ```
    pub fn contents_mut(&mut self) -> &mut impl Transactable {
        let rich = self.open_rich();
        rich.outdate_shown();
        &mut rich.doc
    }

    /// Returns the map in a field of another map, and creates it if the field is absent.
    ///
    /// Replicas that do this at the same time create one map, which gets the fields of all. With
    /// `put_object`, one of their maps would hide the others. The result is `None` if the field has
    /// another value, or if the document is rewound or already has 1,000 actors.
    pub fn shared_map(&mut self, parent: &ObjId, name: &str) -> Option<ObjId> {
        self.open_rich().shared_map(parent, name)
    }
}

/// The edit was refused.
///
/// The caller is at fault, and nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EditText {
    /// The edit reaches beyond the end of the text.
    #[error(
        "the edit covers {count} code points from position {position} on, but the text has only {length}"
    )]
    Beyond {
        /// Start of the edit.
        position: usize,
        /// Number of code points that the edit covers.
        count: usize,
        /// Length of the text.
        length: usize,
    },
    /// The document was created by another program and has no text.
    #[error("this document has fields and no text: edit its fields")]
    NoText,
    /// automerge refuses the edit, because the object does not exist or has another type.
    #[error("automerge refuses the edit: {0}")]
    Refused(String),
}

impl From<AutomergeError> for EditText {
    fn from(error: AutomergeError) -> Self {
        Self::Refused(error.to_string())
    }
}
