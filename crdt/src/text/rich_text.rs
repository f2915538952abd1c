//! Documents that automerge reads and edits, because they may contain anything.

use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use automerge::transaction::{CommitOptions, Transactable};
use automerge::{
    ActorId, AutoCommit, AutomergeError, Change, ChangeHash, ObjId, ObjType, ROOT, ReadDoc,
    TextEncoding, Value,
};

use crate::text::apply::{apply_good, try_apply};
use crate::text::plain_change::GENESIS;
use crate::text::ready::{ReadChange, Ready};
use crate::text::shown::ShownText;
use crate::text::{chunk, genesis};
use crate::{CausalContext, Dot, ReplicaId};

/// A document of automerge, with a text at the key `text` unless another program has created it
/// without one.
#[derive(Clone)]
pub(crate) struct RichText {
    pub(crate) doc: AutoCommit,
    pub(crate) text: ObjId,
    first_text: ObjId,
    pub(super) ready: Ready<Change>,
    unsent: Vec<u8>,
    refused: usize,
    /// Whether the change that creates the text has been written.
    has_first: bool,
    /// Whether another program created the document, which is then edited without that change.
    is_foreign: bool,
    shown: ShownText,
    /// The present document and the changes that it lacks, while the text is rewound.
    present: Option<(AutoCommit, Vec<Change>)>,
}

impl RichText {
    /// Opens a document from its chunks, and from commits that were not written yet.
    pub(crate) fn open<'a>(
        chunks: impl Iterator<Item = (Dot, &'a [u8])>,
        (replica, unsent): (ReplicaId, Vec<u8>),
        actor: ActorId,
    ) -> Self {
        let mut all = Changes::default();
        chunks.for_each(|(dot, chunk)| all.read(dot, chunk));
        let refused = all.refused;
        all.read(Dot::new(replica, 0), &unsent);
        let doc = AutoCommit::new_with_encoding(TextEncoding::UnicodeCodePoint);
        let mut text = Self {
            doc: doc.with_actor(actor),
            text: ROOT,
            first_text: ROOT,
            ready: Ready::default(),
            unsent,
            refused,
            has_first: all.has_first(),
            is_foreign: all.are_foreign().unwrap_or_default(),
            shown: ShownText::default(),
            present: None,
        };
        if let Some(first) = genesis::change().filter(|_| !text.is_foreign) {
            text.ready.note_own(&first);
            text.refused += apply_good(&mut text.doc, alloc::vec![first]);
        }
        text.find_text();
        text.first_text = text.text.clone();
        let ready = text.ready.add(all.changes).unwrap_or_default();
        text.refused += apply_good(&mut text.doc, ready);
        text.leave_split_actor();
        text.find_text();
        text
    }

    /// Applies new chunks in one batch. If the result is false, the document has to be opened anew.
    pub(crate) fn read<'a>(&mut self, chunks: impl Iterator<Item = (Dot, &'a [u8])>) -> bool {
        let mut new = Changes::default();
        chunks.for_each(|(dot, chunk)| new.read(dot, chunk));
        self.refused += new.refused;
        let is_foreign = !self.has_first && new.are_foreign().unwrap_or(self.is_foreign);
        self.has_first |= new.has_first();
        // The document must also be opened anew if an actor has written two histories, or if
        // automerge failed in the middle of a batch.
        let ready = self.ready.add(new.changes);
        let Some(ready) = ready.filter(|_| is_foreign == self.is_foreign) else {
            return false;
        };
        if !ready.is_empty() {
            self.shown.forget();
        }
        let applied = try_apply(&mut self.doc, ready);
        self.find_text();
        if applied {
            self.leave_split_actor();
        }
        applied
    }

    fn leave_split_actor(&mut self) {
        if self.ready.branches.is_split(self.doc.get_actor()) {
            let actor = self.ready.unused(self.doc.get_actor().clone());
            self.doc.set_actor(actor);
        }
    }

    /// Returns whether a change was last read from one of these chunks, which the document no longer
    /// has, or may have been refused.
    pub(crate) fn has_lost(&self, gone: &CausalContext) -> bool {
        self.refused > 0 || self.ready.has_lost(gone)
    }

    pub(crate) fn has_text(&self) -> bool {
        self.text != ROOT
    }

    pub(crate) fn text(&self) -> String {
        // automerge would join the values of the root map into a text.
        let text = self.has_text().then(|| self.doc.text(&self.text).ok());
        text.flatten().unwrap_or_default()
    }

    /// Returns the text, and keeps a copy of it for the next call.
    pub(crate) fn shown(&self) -> Cow<'_, str> {
        let copy = self.shown.get(|| self.text());
        copy.map_or_else(|| Cow::Owned(self.text()), Cow::Borrowed)
    }

    /// Records that the document may be changed without this type.
    pub(crate) const fn outdate_shown(&mut self) {
        self.shown.outdate();
    }

    pub(crate) fn len(&self) -> usize {
        match self.has_text() {
            true => self.doc.length(&self.text),
            false => 0,
        }
    }

    /// Splits a long edit into several changes. Each code point is an operation, and nodes refuse
    /// changes with more than [`OPS_MAX`](chunk::OPS_MAX) operations.
    pub(crate) fn splice(
        &mut self,
        range: Range<usize>,
        insert: &str,
        ops_max: usize,
    ) -> Result<(), AutomergeError> {
        let deleted_max = DELETED_AT_ONCE.min(ops_max);
        let mut left = range.len().saturating_sub(deleted_max);
        let (mut at, mut delete, mut insert) = (range.start, range.len() - left, insert);
        while delete > 0 || !insert.is_empty() {
            let end = insert.char_indices().nth(ops_max);
            let (piece, rest) = insert.split_at(end.map_or(insert.len(), |(end, _)| end));
            self.splice_once(at, delete, piece, ops_max)?;
            at += piece.chars().count();
            (delete, insert) = (0, rest);
        }
        while left > 0 {
            let deleted = left.min(deleted_max);
            left -= deleted;
            self.splice_once(at + left, deleted, "", ops_max)?;
        }
        Ok(())
    }

    /// Edits the text once, and commits the open change if it has enough operations.
    fn splice_once(
        &mut self,
        at: usize,
        delete: usize,
        insert: &str,
        ops_max: usize,
    ) -> Result<(), AutomergeError> {
        let deleted = isize::try_from(delete).unwrap_or(isize::MAX);
        self.doc.splice_text(&self.text, at, deleted, insert)?;
        if self.shown.is_any() {
            let length = self.shown.splice(at, delete, insert);
            if length != Some(self.len()) || !self.has_at(at, insert) {
                self.shown.forget();
            }
        }
        if self.doc.pending_ops() >= ops_max {
            self.seal_change();
        }
        Ok(())
    }

    /// Returns whether the character at a position is the first one of an inserted text.
    ///
    /// Other programs can create elements of several characters, within which automerge inserts
    /// nothing.
    fn has_at(&self, at: usize, inserted: &str) -> bool {
        let Some(first) = inserted.chars().next() else {
            return true;
        };
        let found = self.doc.get(&self.text, at);
        let found = found.ok().flatten();
        found.is_some_and(|(value, _)| {
            let found = value.as_str().map(str::chars);
            found.is_some_and(|mut found| found.next() == Some(first) && found.next().is_none())
        })
    }

    /// Rewinds the document until the next commit, which takes as long as opening it. `actor` edits
    /// the earlier version.
    ///
    /// # Errors
    /// The first head that is not here.
    pub(crate) fn rewind(&mut self, heads: &[[u8; 32]], actor: ActorId) -> Result<(), [u8; 32]> {
        self.seal();
        let shown = |head: &[u8; 32]| self.ready.branches.shown_hash(&ChangeHash(*head));
        let mut heads = Vec::from_iter(heads.iter().map(shown));
        let named: BTreeSet<_> = heads.iter().copied().collect();
        if named == self.doc.get_heads().into_iter().collect() {
            return Ok(());
        }
        for head in &heads {
            let found = self.doc.get_change_meta_by_hash(head);
            found.ok_or(head.0)?;
        }
        // The text exists since the first change, unless another program created the document.
        let first = genesis::change().filter(|_| !self.is_foreign);
        heads.extend(first.map(|first| first.hash()));
        // automerge can edit an earlier version itself, but reads the whole text for each character
        // that it deletes there.
        let past = self.doc.fork_at(&heads);
        let past = past.expect("all that was named is here, and all that it builds on");
        let actor = self.ready.unused(actor);
        let present = core::mem::replace(&mut self.doc, past.with_actor(actor));
        self.present = Some((present, Vec::new()));
        self.shown.forget();
        self.find_text();
        Ok(())
    }

    /// Returns whether there were edits since the last commit.
    pub(crate) fn is_edited(&self) -> bool {
        self.doc.pending_ops() > 0 || !self.unsent.is_empty()
    }

    /// Returns the commits since the last call.
    pub(crate) fn take_unsent(&mut self) -> Vec<u8> {
        core::mem::take(&mut self.unsent)
    }

    pub(crate) fn heads(&mut self) -> Vec<[u8; 32]> {
        let heads = self.doc.get_heads();
        let stored = heads.iter().map(|it| self.ready.branches.stored_hash(it).0);
        Vec::from_iter(BTreeSet::from_iter(stored))
    }

    pub(crate) const fn refused_len(&self) -> usize {
        self.refused
    }

    pub(crate) fn waiting_len(&self) -> usize {
        self.ready.waiting_len()
    }

    /// Returns the approximate memory of the document, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let stats = self.doc.stats();
        let bytes = OP_BYTES * stats.num_ops + CHANGE_BYTES * stats.num_changes;
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Moves the edits since the last commit from automerge's transaction to `unsent`.
    pub(crate) fn seal(&mut self) {
        if self.doc.pending_ops() > 0 {
            self.seal_change();
            // An edit of the fields may have replaced the text.
            self.find_text();
        }
        self.shown.seal();
        if let Some((present, changes)) = self.present.take() {
            self.shown.forget();
            self.doc = present;
            let applied = try_apply(&mut self.doc, changes);
            debug_assert!(applied, "the dependencies of an own change are here");
            self.find_text();
        }
    }

    fn seal_change(&mut self) {
        let hash = self.doc.commit_with(CommitOptions::default().with_time(0));
        if let Some(change) = hash.and_then(|hash| self.doc.get_change_by_hash(&hash)) {
            self.note_made(change);
        }
    }

    /// Adds an applied change to the next commit.
    fn note_made(&mut self, change: Change) {
        // The edit depends on the change that creates the text.
        if !self.is_foreign && !core::mem::replace(&mut self.has_first, true) {
            self.unsent.extend_from_slice(GENESIS);
        }
        let stored = self.ready.branches.stored(&change);
        let stored = stored.as_ref().unwrap_or(&change);
        // The change is written uncompressed, because other nodes refuse compressed changes.
        self.unsent.extend_from_slice(stored.raw_bytes());
        self.ready.note_own(stored);
        if let Some((_, changes)) = &mut self.present {
            changes.push(change);
        }
    }

    /// Returns the map in a field, which is created if the field is absent.
    pub(crate) fn shared_map(&mut self, parent: &ObjId, name: &str) -> Option<ObjId> {
        if self.doc.object_type(parent).ok()? == ObjType::Map
            && self.doc.get(parent, name).ok()?.is_none()
            && self.present.is_none()
            && self.doc.stats().num_actors < SHARING_ACTORS_MAX
        {
            self.seal();
            let first = genesis::change()
                .filter(|_| !self.is_foreign)
                .map(|first| first.hash());
            let base = match self.doc.hash_for_opid(parent).or(first) {
                Some(hash) => Some((hash, self.doc.get_change_meta_by_hash(&hash)?.max_op)),
                None => None,
            };
            let mut changes =
                (0..u8::MAX).map(|earlier| genesis::of_map(parent, name, base, earlier));
            let change =
                changes.find(|it| self.doc.get_change_meta_by_hash(&it.hash()).is_none())?;
            self.doc.apply_changes([change.clone()]).ok()?;
            self.note_made(change);
        }
        let (value, id) = self.doc.get(parent, name).ok()??;
        (value == Value::Object(ObjType::Map)).then_some(id)
    }

    /// Selects the text that automerge shows at the key, or the first text if another value has
    /// replaced it.
    fn find_text(&mut self) {
        let text = match self.doc.get(ROOT, KEY) {
            Ok(Some((Value::Object(ObjType::Text), text))) => text,
            Ok(_) | Err(_) => self.first_text.clone(),
        };
        if text != self.text {
            self.shown.forget();
            self.text = text;
        }
    }
}

/// The changes that were read from chunks.
#[derive(Debug, Default)]
struct Changes {
    changes: Vec<ReadChange<Change>>,
    refused: usize,
}

impl Changes {
    fn read(&mut self, dot: Dot, chunk: &[u8]) {
        match chunk::parse(chunk) {
            Some(parsed) => {
                let changes = parsed.into_iter().map(|change| (dot, change));
                self.changes.extend(changes);
            }
            None => self.refused += 1,
        }
    }

    fn has_first(&self) -> bool {
        let mut changes = self.changes.iter();
        changes.any(|(_, change)| change.raw_bytes() == GENESIS)
    }

    /// Returns whether another program created the document, or `None` if these changes do not show
    /// it.
    ///
    /// Another program created it if there is a first change other than the one that creates a
    /// text, and no change depends on the latter.
    fn are_foreign(&self) -> Option<bool> {
        let first = genesis::change();
        let is_first = |hash: &ChangeHash| first.iter().any(|first| first.hash() == *hash);
        let builds_on_first =
            |change: &Change| is_first(&change.hash()) || change.deps().iter().any(is_first);
        let changes = || self.changes.iter().map(|(_, change)| change);
        if changes().any(builds_on_first) {
            return Some(false);
        }
        changes()
            .any(|change| change.deps().is_empty())
            .then_some(true)
    }
}

const KEY: &str = "text";

/// The number of actors from which no shared map is created. Each has an actor of its own, and the
/// memory of automerge grows with the product of actors and changes.
const SHARING_ACTORS_MAX: u64 = 1_000;

/// Maximum number of code points that one call deletes, starting with the last ones. Before each
/// deletion, automerge steps over all code points that the call has already deleted.
const DELETED_AT_ONCE: usize = 64;

/// The approximate memory of an operation and of a change.
const OP_BYTES: u64 = 8;
const CHANGE_BYTES: u64 = 400;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_change_is_what_automerge_would_write() {
        let doc = AutoCommit::new_with_encoding(TextEncoding::UnicodeCodePoint);
        let mut doc = doc.with_actor(ActorId::from(&[0][..]));
        doc.put_object(ROOT, KEY, ObjType::Text).unwrap();
        let hash = doc
            .commit_with(CommitOptions::default().with_time(0))
            .unwrap();
        let change = doc.get_change_by_hash(&hash).unwrap();
        assert_eq!(change.raw_bytes(), GENESIS);
    }

    /// Returns a document of the first store.
    fn new() -> RichText {
        let replica = ReplicaId::from_bytes([1; 8]);
        RichText::open(
            core::iter::empty(),
            (replica, Vec::new()),
            ActorId::from(&[1][..]),
        )
    }

    #[test]
    fn a_long_edit_is_several_changes_that_are_read_as_one() {
        let mut text = new();
        text.splice(0..0, "begin end", 100).unwrap();
        text.seal();
        let then = text.heads();
        text.splice(9..9, "!", 100).unwrap();
        text.seal();
        text.take_unsent();
        let long: String = ('a'..='z').chain(['é', '😀']).collect();
        text.rewind(&then, ActorId::from(&[2][..])).unwrap();
        text.splice(6..6, &long, 5).unwrap();
        text.seal();
        let chunk = text.take_unsent();
        assert!(chunk::parse(&chunk).unwrap().len() > 4);
        assert_eq!(text.text(), alloc::format!("begin {long}end!"));
        text.splice(6..34, "the ", 5).unwrap();
        assert_eq!(text.text(), "begin the end!");
        text.seal();
        let chunk = text.take_unsent();
        assert!(chunk::parse(&chunk).unwrap().len() > 4);
    }

    #[test]
    fn all_of_an_earlier_text_can_be_replaced_at_once() {
        let mut text = new();
        let long = "Größe ".repeat(2_000);
        text.splice(0..0, &long, 1 << 18).unwrap();
        text.seal();
        let then = text.heads();
        text.splice(0..0, "new ", 1 << 18).unwrap();
        text.rewind(&then, ActorId::from(&[2][..])).unwrap();
        assert_eq!(text.text(), long);
        text.splice(0..12_000, "short", 1 << 18).unwrap();
        text.seal();
        assert_eq!(text.text(), "shortnew ");
        text.rewind(&[], ActorId::from(&[3][..])).unwrap();
        text.splice(0..0, "!", 1 << 18).unwrap();
        assert!(text.text().len() == 1 && text.is_edited());
    }
}
