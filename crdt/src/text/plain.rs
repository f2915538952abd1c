//! Texts without marks or other content, which are read and edited without automerge.
//!
//! automerge needs some microseconds for each character when it opens a document, and visits all of
//! them when it merges a change. A plain text costs as much as its changes have runs. Its changes are
//! those of automerge, byte for byte. A document with anything else is opened by automerge.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use crate::text::characters::{Characters, Visibility};
use crate::text::ids::{ActorId, ChangeHash};
use crate::text::plain_change::{CharacterId, FIRST_COUNTER, GENESIS, PlainChange, PlainEdit};
use crate::text::ready::{ReadChange, Ready};
use crate::{CausalContext, Dot};

/// A document that consists of a text.
#[derive(Clone, Debug)]
pub(crate) struct PlainText {
    pub(super) elements: Characters,
    pub(super) ready: Ready<PlainChange>,
    /// The changes in an order in which each follows those on which it depends.
    changes: Vec<ChangeRecord>,
    by_hash: BTreeMap<ChangeHash, usize>,
    /// The last change of each actor, with its sequence number.
    last: BTreeMap<usize, (u64, ChangeHash)>,
    heads: BTreeSet<ChangeHash>,
    /// The highest counter of an operation.
    counter: u64,
    actor: Actor,
    open: OpenChange,
    unsent: Vec<u8>,
    /// Whether the change that creates the text has been written.
    has_first: bool,
    /// The version that is visible while the text is rewound.
    past: Option<PastVersion>,
    /// The later changes, which are hidden meanwhile.
    hidden: Vec<usize>,
}

/// An earlier version of a text.
#[derive(Clone, Debug)]
struct PastVersion {
    heads: Vec<ChangeHash>,
    /// The highest counter of an operation.
    counter: u64,
    /// The actor that edits the present text.
    present_actor: Actor,
}

/// The effect of a change, by which it can be hidden.
#[derive(Clone, Debug)]
struct ChangeRecord {
    actor: usize,
    first: u64,
    len: u64,
    deps: Vec<usize>,
    deleted: Vec<(CharacterId, usize)>,
}

/// The actor that edits the text.
#[derive(Clone, Debug)]
struct Actor {
    id: ActorId,
    index: usize,
}

/// The edits since the last change.
#[derive(Clone, Debug, Default)]
struct OpenChange {
    edits: Vec<PlainEdit>,
    text: String,
    len: u64,
}

/// Maximum number of operations in a change, above which an edit is split. Nodes refuse much longer
/// changes.
const CHANGE_OPS: usize = 1 << 18;

impl PlainText {
    /// Opens a document from its chunks, and from commits that were not written yet. Returns `None`
    /// if it has any other content than a text.
    pub(crate) fn open<'a>(
        chunks: impl Iterator<Item = (Dot, &'a [u8])>,
        unsent: Vec<u8>,
        actor: ActorId,
    ) -> Option<Self> {
        let mut text = Self::new(actor)?;
        text.read(chunks)?;
        let own = PlainChange::parse_all(&unsent)?;
        text.has_first |= own.iter().any(|change| change.hash == first_hash());
        let unwritten = Dot::new(crate::ReplicaId::from_bytes([0; 8]), 0);
        text.take_in(own.into_iter().map(|change| (unwritten, change)).collect())?;
        text.unsent = unsent;
        Some(text)
    }

    fn new(actor: ActorId) -> Option<Self> {
        let mut elements = Characters::default();
        let first = PlainChange::first();
        let index = elements.actor(first.actors.first()?);
        let created = ChangeRecord {
            actor: index,
            first: first.first,
            len: first.len,
            deps: Vec::new(),
            deleted: Vec::new(),
        };
        let actor = Actor {
            index: elements.actor(&actor),
            id: actor,
        };
        let mut ready = Ready::default();
        ready.note_own(&first);
        Some(Self {
            elements,
            ready,
            changes: alloc::vec![created],
            by_hash: BTreeMap::from([(first.hash, 0)]),
            last: BTreeMap::from([(index, (first.seq, first.hash))]),
            heads: BTreeSet::from([first.hash]),
            counter: first.first,
            actor,
            open: OpenChange::default(),
            unsent: Vec::new(),
            has_first: false,
            past: None,
            hidden: Vec::new(),
        })
    }

    /// Applies new chunks. Returns `None` if one of them has other content than a text. The document
    /// then has to be opened by automerge.
    pub(crate) fn read<'a>(&mut self, chunks: impl Iterator<Item = (Dot, &'a [u8])>) -> Option<()> {
        let (mut changes, mut is_plain) = (Vec::new(), true);
        let first = first_hash();
        for (dot, chunk) in chunks {
            // Packs and commits of this text contain changes that were applied before.
            let read = PlainChange::parse_new(chunk, |hash| {
                self.has_first |= *hash == first;
                let known = self.by_hash.get(hash).and_then(|at| self.changes.get(*at));
                let actor = known.and_then(|known| self.elements.actor_id(known.actor));
                actor.is_some_and(|actor| !self.ready.note_read(*hash, actor, dot))
            });
            // The other chunks may still show that a change has moved.
            is_plain &= read.is_some();
            changes.extend(read.unwrap_or_default().into_iter().map(|it| (dot, it)));
        }
        self.take_in(is_plain.then_some(changes)?)
    }

    fn take_in(&mut self, changes: Vec<ReadChange<PlainChange>>) -> Option<()> {
        let ready = self.ready.add(changes)?;
        if self.ready.branches.is_split(&self.actor.id) {
            self.set_actor(self.ready.unused(self.actor.id.clone()));
        }
        ready.iter().try_for_each(|change| self.apply(change))
    }

    fn apply(&mut self, change: &PlainChange) -> Option<()> {
        let deps = self.known(&change.deps)?;
        // Each change has higher counters than those on which it depends. The order of characters
        // relies on this.
        let last = deps.iter().filter_map(|dep| self.changes.get(*dep));
        let last = last.map(|dep| dep.first + dep.len).max()?;
        let actors = change.actors.iter();
        let actors: Vec<usize> = actors.map(|actor| self.elements.actor(actor)).collect();
        let actor = *actors.first()?;
        let is_repeated = self.last.get(&actor).is_some_and(|it| it.0 >= change.seq);
        if is_repeated || change.first < last || self.elements.has_after(actor, change.first) {
            return None;
        }
        let id = |id: CharacterId| {
            let actor = *actors.get(id.actor)?;
            Some(CharacterId { actor, ..id })
        };
        let (mut counter, mut left) = (change.first, change.text.as_str());
        let mut deleted = Vec::new();
        for edit in &change.edits {
            let characters = match *edit {
                PlainEdit::Insert {
                    after,
                    characters,
                    bytes,
                } => {
                    let after = match after {
                        Some(after) if after.counter >= counter => return None,
                        Some(after) => Some(id(after)?),
                        None => None,
                    };
                    let (text, rest) = left.split_at_checked(bytes)?;
                    left = rest;
                    let first = CharacterId { counter, actor };
                    let len = usize::try_from(characters).ok()?;
                    self.elements.insert(after, (first, len), text)?;
                    characters
                }
                PlainEdit::Delete { first, .. } if first.counter >= counter => return None,
                PlainEdit::Delete { first, characters } => {
                    let (first, len) = (id(first)?, usize::try_from(characters).ok()?);
                    self.elements.set(first, len, Visibility::Hide)?;
                    deleted.push((first, len));
                    characters
                }
            };
            counter += characters;
        }
        let record = ChangeRecord {
            actor,
            first: change.first,
            len: change.len,
            deps,
            deleted,
        };
        self.record(change, record);
        Some(())
    }

    /// Returns the indices of changes, or `None` if one is not here.
    fn known(&self, hashes: &[ChangeHash]) -> Option<Vec<usize>> {
        let known = hashes.iter().map(|hash| self.by_hash.get(hash).copied());
        known.collect()
    }

    fn record(&mut self, change: &PlainChange, record: ChangeRecord) {
        change.deps.iter().for_each(|dep| {
            self.heads.remove(dep);
        });
        self.heads.insert(change.hash);
        self.by_hash.insert(change.hash, self.changes.len());
        self.last.insert(record.actor, (change.seq, change.hash));
        self.counter = self.counter.max(record.first + record.len - 1);
        self.changes.push(record);
    }

    /// Returns whether a change was last read from one of these chunks, which the document no longer
    /// has.
    pub(crate) fn has_lost(&self, gone: &CausalContext) -> bool {
        self.ready.has_lost(gone)
    }

    /// Returns whether the last change that was made here has arrived in a chunk.
    pub(crate) fn is_written(&self) -> bool {
        let last = self.last.get(&self.actor.index);
        last.is_none_or(|(_, hash)| self.ready.is_read(hash))
    }

    pub(crate) fn waiting_len(&self) -> usize {
        self.ready.waiting_len()
    }

    pub(crate) fn text(&self) -> String {
        self.elements.text()
    }

    pub(crate) const fn len(&self) -> usize {
        self.elements.len()
    }

    /// Returns the approximate memory of the document, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.elements.memory_bytes() + self.changes.len() * CHANGE_BYTES
    }

    /// Returns whether there were edits since the last commit.
    pub(crate) const fn is_edited(&self) -> bool {
        self.open.len > 0 || !self.unsent.is_empty()
    }

    /// Deletes characters at a position that the text has, and inserts others there.
    pub(crate) fn splice(&mut self, mut at: usize, mut delete: usize, insert: &str) -> Option<()> {
        let mut insert = insert;
        while !insert.is_empty() {
            let end = insert.char_indices().nth(CHANGE_OPS);
            let (piece, rest) = insert.split_at(end.map_or(insert.len(), |(end, _)| end));
            let after = match at.checked_sub(1) {
                Some(before) => Some(self.elements.visible_run(before, 1)?.0),
                None => None,
            };
            let characters = piece.chars().count();
            let first = self.next_id();
            self.elements.insert(after, (first, characters), piece)?;
            self.open.text.push_str(piece);
            let edit = PlainEdit::Insert {
                after,
                characters: characters as u64,
                bytes: piece.len(),
            };
            self.add(edit, characters)?;
            (at, insert) = (at + characters, rest);
        }
        while delete > 0 {
            let (first, count) = self.elements.visible_run(at, delete.min(CHANGE_OPS))?;
            self.elements.set(first, count, Visibility::Hide)?;
            let characters = count as u64;
            self.add(PlainEdit::Delete { first, characters }, count)?;
            delete -= count;
        }
        Some(())
    }

    const fn next_id(&self) -> CharacterId {
        CharacterId {
            counter: self.next_counter() + self.open.len,
            actor: self.actor.index,
        }
    }

    /// Returns the counter of the first operation of the next change.
    const fn next_counter(&self) -> u64 {
        1 + match &self.past {
            Some(past) => past.counter,
            None => self.counter,
        }
    }

    fn add(&mut self, edit: PlainEdit, characters: usize) -> Option<()> {
        self.open.edits.push(edit);
        self.open.len += characters as u64;
        if self.open.len >= CHANGE_OPS as u64 {
            self.end_change()?;
        }
        Some(())
    }

    /// Ends a commit, and returns to the present if the text is rewound.
    pub(crate) fn seal(&mut self) -> Option<()> {
        self.end_change()?;
        if let Some(past) = self.past.take() {
            self.actor = past.present_actor;
        }
        let hidden = core::mem::take(&mut self.hidden);
        let mut hidden = hidden.into_iter();
        hidden.try_for_each(|index| self.set(index, Visibility::Show))
    }

    /// Moves the edits since the last change to `unsent`.
    fn end_change(&mut self) -> Option<()> {
        if self.open.len == 0 {
            return Some(());
        }
        let OpenChange { edits, text, len } = core::mem::take(&mut self.open);
        let mut deps: Vec<ChangeHash> = match &self.past {
            Some(past) => past.heads.clone(),
            None => self.heads.iter().copied().collect(),
        };
        // A change depends on the previous one of its actor, as those of automerge do.
        let last = self.last.get(&self.actor.index).copied();
        let seq = 1 + last.map_or(0, |(seq, _)| seq);
        deps.extend(
            last.map(|(_, hash)| hash)
                .filter(|hash| !deps.contains(hash)),
        );
        deps.sort_unstable();
        let record = ChangeRecord {
            actor: self.actor.index,
            first: self.next_counter(),
            len,
            deps: self.known(&deps)?,
            deleted: deleted(&edits),
        };
        let (actors, edits) = self.with_own_actors(edits)?;
        let mut change = PlainChange {
            hash: ChangeHash([0; 32]),
            deps,
            actors,
            seq,
            first: record.first,
            len,
            edits,
            text,
        };
        change = self.ready.branches.stored(&change).unwrap_or(change);
        let bytes = change.encode(0);
        // The edit depends on the change that creates the text.
        if !core::mem::replace(&mut self.has_first, true) {
            self.unsent.extend_from_slice(GENESIS);
        }
        self.unsent.extend(bytes);
        self.ready.note_own(&change);
        if let Some(past) = &mut self.past {
            past.heads = alloc::vec![change.hash];
            past.counter = record.first + record.len - 1;
        }
        self.record(&change, record);
        Some(())
    }

    /// Returns the actors that a change mentions, its own one first, and the edits with their
    /// positions in this list.
    fn with_own_actors(&self, mut edits: Vec<PlainEdit>) -> Option<(Vec<ActorId>, Vec<PlainEdit>)> {
        let mut used = BTreeMap::from([(self.elements.actor_id(0)?, 0)]);
        let mentioned = |edit: &PlainEdit| match edit {
            PlainEdit::Insert { after, .. } => *after,
            PlainEdit::Delete { first, .. } => Some(*first),
        };
        for id in edits.iter().filter_map(mentioned) {
            used.insert(self.elements.actor_id(id.actor)?, id.actor);
        }
        used.remove(&self.actor.id);
        let others = used.values().copied();
        let order: Vec<usize> = [self.actor.index].into_iter().chain(others).collect();
        for edit in &mut edits {
            let id = match edit {
                PlainEdit::Insert { after, .. } => after.as_mut(),
                PlainEdit::Delete { first, .. } => Some(first),
            };
            if let Some(id) = id {
                id.actor = order.iter().position(|actor| *actor == id.actor)?;
            }
        }
        let actors = order.iter().map(|actor| self.elements.actor_id(*actor));
        let actors: Option<Vec<ActorId>> = actors.map(Option::<&ActorId>::cloned).collect();
        Some((actors?, edits))
    }

    /// Returns the commits since the last call.
    pub(crate) fn take_unsent(&mut self) -> Vec<u8> {
        core::mem::take(&mut self.unsent)
    }

    pub(crate) fn heads(&self) -> Vec<[u8; 32]> {
        self.heads.iter().map(|head| head.0).collect()
    }

    /// Hides the changes that `heads` do not include, until the next commit. This takes time in
    /// proportion to these changes. `actor` edits the earlier version.
    ///
    /// # Errors
    /// The first head that is not here.
    pub(crate) fn rewind(
        &mut self,
        heads: &[[u8; 32]],
        actor: ActorId,
    ) -> Result<Option<()>, [u8; 32]> {
        let mut named = BTreeMap::from([(0, Side::Old)]);
        for head in heads {
            let known = self.by_hash.get(&ChangeHash(*head)).ok_or(*head)?;
            named.insert(*known, Side::Old);
        }
        let records = named.keys().filter_map(|index| self.changes.get(*index));
        let counter = records.map(|change| change.first + change.len - 1).max();
        let later = self.later_than(named);
        if later.is_empty() {
            return Ok(Some(()));
        }
        let present_actor = self.actor.clone();
        self.set_actor(self.ready.unused(actor));
        self.past = Some(PastVersion {
            present_actor,
            heads: match heads.is_empty() {
                true => alloc::vec![first_hash()],
                false => heads.iter().copied().map(ChangeHash).collect(),
            },
            counter: counter.unwrap_or(FIRST_COUNTER),
        });
        self.hidden = later.clone();
        let mut later = later.into_iter();
        Ok(later.try_for_each(|index| self.set(index, Visibility::Hide)))
    }

    /// Ends a change, and returns the latest visible changes if the text is rewound.
    pub(crate) fn past(&mut self) -> Option<Vec<[u8; 32]>> {
        self.end_change()?;
        let past = self.past.as_ref()?;
        Some(past.heads.iter().map(|head| head.0).collect())
    }

    /// Returns the changes that the named ones do not include.
    fn later_than(&self, mut open: BTreeMap<usize, Side>) -> Vec<usize> {
        let heads = self.heads.iter().filter_map(|head| self.by_hash.get(head));
        for head in heads {
            open.entry(*head).or_insert(Side::Later);
        }
        let mut later = Vec::new();
        // The last change comes first, so that all that depend on a change were visited before.
        while open.values().any(|side| *side == Side::Later) {
            let Some((index, side)) = open.pop_last() else {
                break;
            };
            if side == Side::Later {
                later.push(index);
            }
            let deps = self.changes.get(index).map(|change| change.deps.iter());
            for dep in deps.into_iter().flatten() {
                let known = open.entry(*dep).or_insert(side);
                *known = (*known).min(side);
            }
        }
        later
    }

    /// Hides or shows the effect of a change.
    fn set(&mut self, index: usize, visibility: Visibility) -> Option<()> {
        let ChangeRecord {
            actor,
            first,
            len,
            deleted,
            ..
        } = self.changes.get(index)?.clone();
        let opposite = match visibility {
            Visibility::Hide => Visibility::Show,
            Visibility::Show => Visibility::Hide,
        };
        for (first, len) in deleted {
            self.elements.set(first, len, opposite)?;
        }
        self.elements
            .set_all((actor, first, first + len), visibility)
    }

    /// Continues with another actor. There must be no edits since the last commit.
    pub(crate) fn set_actor(&mut self, id: ActorId) {
        let index = self.elements.actor(&id);
        self.actor = Actor { id, index };
    }
}

/// Whether a rewound text includes a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Old,
    Later,
}

fn deleted(edits: &[PlainEdit]) -> Vec<(CharacterId, usize)> {
    let deleted = edits.iter().filter_map(|edit| match edit {
        PlainEdit::Delete { first, characters } => {
            Some((*first, usize::try_from(*characters).ok()?))
        }
        PlainEdit::Insert { .. } => None,
    });
    deleted.collect()
}

fn first_hash() -> ChangeHash {
    PlainChange::first().hash
}

/// The approximate memory of a change with its entries in the indices.
const CHANGE_BYTES: usize = 400;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ReplicaId;
    use crate::text::rich_text::RichText;

    /// One editor of a text, which is open both by this module and by automerge.
    struct Editor {
        plain: PlainText,
        rich: RichText,
        /// The number of commits that this editor has read from each one.
        read: [usize; 3],
        sessions: u8,
    }

    fn actor(editor: usize, session: u8) -> ActorId {
        ActorId::from(&[u8::try_from(editor).unwrap(), session][..])
    }

    fn dot(editor: usize, commit: usize) -> Dot {
        let replica = ReplicaId::from_bytes([u8::try_from(editor).unwrap(); 8]);
        Dot::new(replica, commit as u64 + 1)
    }

    impl Editor {
        fn open(editor: usize) -> Self {
            let replica = dot(editor, 0).replica;
            let actor = actor(editor, 0);
            let none = core::iter::empty;
            Self {
                plain: PlainText::open(none(), Vec::new(), actor.clone()).unwrap(),
                rich: RichText::open(none(), (replica, Vec::new()), actor),
                read: [0; 3],
                sessions: 0,
            }
        }

        /// Edits both documents, and returns the commit, which has to be the same.
        fn edit(&mut self, at: usize, delete: usize, insert: &str) -> Vec<u8> {
            let at = at % (self.plain.len() + 1);
            let delete = delete.min(self.plain.len() - at);
            self.plain.splice(at, delete, insert).unwrap();
            self.rich.splice(at..at + delete, insert, 1 << 18).unwrap();
            assert_eq!(self.plain.text(), self.rich.text());
            self.plain.seal().unwrap();
            self.rich.seal();
            let commit = self.plain.take_unsent();
            assert_eq!(commit, self.rich.take_unsent());
            commit
        }

        fn follow(&mut self, editor: usize, commits: &[Vec<u8>]) {
            let new = commits.iter().enumerate().skip(self.read[editor]);
            let new: Vec<_> = new
                .map(|(at, it)| (dot(editor, at), it.as_slice()))
                .collect();
            self.plain.read(new.iter().copied()).unwrap();
            assert!(self.rich.read(new.into_iter()));
            self.read[editor] = commits.len();
        }

        fn check(&mut self) {
            assert_eq!(self.plain.text(), self.rich.text());
            assert_eq!(self.plain.len(), self.rich.len());
            assert_eq!(self.plain.heads(), self.rich.heads());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        /// Three editors type and delete concurrently, also in earlier versions of the text.
        #[test]
        fn texts_and_commits_are_those_of_automerge(
            steps in prop::collection::vec(
                (0_usize..3, 0_usize..6, any::<usize>(), 0_usize..5, "[aé😀]{0,4}"),
                1..40,
            ),
        ) {
            let mut editors = [0, 1, 2].map(Editor::open);
            let mut commits = [const { Vec::new() }; 3];
            let mut then = Vec::new();
            for (one, what, at, delete, insert) in steps {
                let editor = &mut editors[one];
                match what {
                    0 | 1 => {
                        let other = (one + 1 + what) % 3;
                        editor.follow(other, &commits[other]);
                    }
                    2 if !then.is_empty() => {
                        editor.sessions += 1;
                        let actor = actor(one, editor.sessions);
                        if editor.rich.rewind(&then, actor.clone()).is_err() {
                            prop_assert!(editor.plain.rewind(&then, actor).is_err());
                            continue;
                        }
                        editor.plain.rewind(&then, actor).unwrap().unwrap();
                        let commit = editor.edit(at, delete, &insert);
                        commits[one].push(commit);
                    }
                    _ => {
                        let commit = editor.edit(at, delete, &insert);
                        commits[one].push(commit);
                        then = editor.plain.heads();
                    }
                }
                editor.check();
            }
            for editor in &mut editors {
                (0..3).for_each(|other| editor.follow(other, &commits[other]));
                editor.check();
            }
            prop_assert_eq!(editors[0].plain.text(), editors[2].plain.text());
            let all = commits.iter().enumerate().flat_map(|(one, commits)| {
                let commits = commits.iter().enumerate();
                commits.map(move |(at, commit)| (dot(one, at), commit.as_slice()))
            });
            let anew = PlainText::open(all, Vec::new(), actor(9, 0)).unwrap();
            prop_assert_eq!(anew.text(), editors[0].plain.text());
            prop_assert_eq!(anew.heads(), editors[0].plain.heads());
        }
    }
}
