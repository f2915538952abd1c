//! Changes that only insert and delete characters of a text.
//!
//! automerge reads a change operation by operation. Almost all changes of texts consist of a few runs
//! instead: characters that were typed or deleted one after another. These changes are read and
//! written here, run by run. All others are left to automerge.

use alloc::string::String;
use alloc::vec::Vec;

use sha2::{Digest, Sha256};

use crate::text::branches::RenameActor;
use crate::text::chunk::{self, CHANGE, MAGIC, signed, string, take, unsigned};
use crate::text::ids::{ActorId, ChangeHash};
use crate::text::pack;
use crate::text::ready::Receivable;
use crate::text::runs::{
    BooleanReader, BooleanWriter, DeltaReader, DeltaWriter, RunReader, RunWriter, write_signed,
    write_unsigned,
};

/// The change that creates the text. Its bytes are the same on all nodes, so that two nodes that
/// start a document at the same time create one text and not two.
pub(crate) const GENESIS: &[u8] = &[
    133, 111, 74, 131, 174, 45, 131, 186, 1, 32, 0, 1, 0, 1, 1, 0, 0, 0, 5, 21, 6, 52, 1, 66, 2,
    86, 2, 112, 2, 127, 4, 116, 101, 120, 116, 1, 127, 4, 127, 0, 127, 0,
];

/// A change of a text.
#[derive(Clone, Debug)]
pub(crate) struct PlainChange {
    pub(crate) hash: ChangeHash,
    pub(crate) deps: Vec<ChangeHash>,
    /// The actor that made the change, followed by the others that it mentions.
    pub(crate) actors: Vec<ActorId>,
    pub(crate) seq: u64,
    /// The counter of the first operation.
    pub(crate) first: u64,
    /// The number of operations.
    pub(crate) len: u64,
    pub(crate) edits: Vec<PlainEdit>,
    /// The inserted characters of all edits.
    pub(crate) text: String,
}

/// Operations that follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlainEdit {
    /// Characters that were typed one after another.
    Insert {
        /// The character before the first one, or `None` at the beginning of the text.
        after: Option<CharacterId>,
        characters: u64,
        /// The length of the characters in the text of the change.
        bytes: usize,
    },
    /// The deletion of characters with consecutive counters.
    Delete { first: CharacterId, characters: u64 },
}

/// The operation that inserted a character.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CharacterId {
    pub(crate) counter: u64,
    /// The index of an actor.
    pub(crate) actor: usize,
}

impl CharacterId {
    pub(crate) const fn plus(self, more: u64) -> Self {
        Self {
            counter: self.counter + more,
            actor: self.actor,
        }
    }
}

impl Receivable for PlainChange {
    fn hash(&self) -> ChangeHash {
        self.hash
    }

    fn deps(&self) -> &[ChangeHash] {
        &self.deps
    }

    fn actor(&self) -> &ActorId {
        self.actors.first().expect("each change has an actor")
    }

    fn seq(&self) -> u64 {
        self.seq
    }

    fn first_counter(&self) -> u64 {
        self.first
    }

    /// Keeps the hash, so a plain text has only stored hashes.
    fn rewritten(&self, deps: Vec<ChangeHash>, seq: u64, rename: RenameActor<'_>) -> Option<Self> {
        let actors = alloc::vec![rename(self.actor(), self.first), FIRST_ACTOR.into()];
        let (edits, text) = (Vec::new(), self.text.clone());
        let mut new = Self {
            deps,
            seq,
            actors,
            edits,
            text,
            ..*self
        };
        let renamed = |id: CharacterId, actors: &mut Vec<ActorId>| {
            let name = rename(self.actors.get(id.actor)?, id.counter);
            let actor = actors.iter().position(|it| *it == name).unwrap_or_else(|| {
                let at = 1 + actors.iter().skip(1).filter(|it| **it < name).count();
                actors.insert(at, name);
                at
            });
            Some(CharacterId { actor, ..id })
        };
        // The first pass collects the actors, which automerge expects in their order.
        for _ in 0..2 {
            new.edits.clear();
            for mut edit in self.edits.iter().copied() {
                match &mut edit {
                    PlainEdit::Insert { after, .. } => {
                        if let Some(after) = after {
                            *after = renamed(*after, &mut new.actors)?;
                        }
                        new.edits.push(edit);
                    }
                    PlainEdit::Delete { first, characters } => {
                        for at in 0..*characters {
                            let id = renamed(first.plus(at), &mut new.actors)?;
                            new.add_delete(id, 1);
                        }
                    }
                }
            }
        }
        Some(new)
    }
}

/// The actor of the change that creates the text.
pub(crate) const FIRST_ACTOR: &[u8] = &[0];
/// The counter of the operation that creates the text.
pub(crate) const FIRST_COUNTER: u64 = 1;
/// The actions and the type of a string, as automerge numbers them.
const SET: u64 = 1;
const DELETE: u64 = 3;
const STRING: u64 = 6;
const LENGTH_SHIFT: u32 = 4;
/// The highest counter of the first operation of a change. automerge has no higher ones.
const COUNTER_MAX: u64 = 1 << 31;
/// The columns of a change, as automerge numbers them.
const COLUMNS: [u64; 11] = [1, 2, 17, 19, 52, 66, 86, 87, 112, 113, 115];

impl PlainChange {
    /// Returns the changes of a chunk, or `None` if any of them is not a plain one.
    pub(crate) fn parse_all(chunk: &[u8]) -> Option<Vec<Self>> {
        Self::parse_new(chunk, |_| false)
    }

    /// Returns the changes of a chunk, without those that are known by their hash.
    pub(crate) fn parse_new(
        chunk: &[u8],
        mut is_known: impl FnMut(&ChangeHash) -> bool,
    ) -> Option<Vec<Self>> {
        let unpacked = pack::unpack(chunk)?;
        let mut left = &*unpacked;
        let mut changes = Vec::new();
        while !left.is_empty() {
            let (change, rest) = chunk::split_change(left)?;
            let hash = ChangeHash(hash_of(change.get(HEAD_BYTES..)?));
            if !is_known(&hash) {
                changes.push(Self::parse(change, hash)?);
            }
            left = rest;
        }
        Some(changes)
    }

    /// Returns the change that creates the text.
    pub(crate) fn first() -> Self {
        let hash = hash_of(GENESIS.get(HEAD_BYTES..).unwrap_or_default());
        Self {
            hash: ChangeHash(hash),
            deps: Vec::new(),
            actors: alloc::vec![ActorId::from(FIRST_ACTOR)],
            seq: 1,
            first: FIRST_COUNTER,
            len: 1,
            edits: Vec::new(),
            text: String::new(),
        }
    }

    fn parse(bytes: &[u8], hash: ChangeHash) -> Option<Self> {
        if bytes == GENESIS {
            return Some(Self::first());
        }
        let mut left = bytes.get(HEAD_BYTES + 1..)?;
        let length = unsigned(&mut left)?;
        if length != left.len() as u64 {
            return None;
        }
        let count = usize::try_from(unsigned(&mut left)?).ok()?;
        let deps = take(&mut left, count.checked_mul(32)? as u64)?;
        let deps = deps.as_chunks::<32>().0.iter().copied();
        let deps = deps.map(ChangeHash).collect();
        let mut actors = alloc::vec![ActorId::from(string(&mut left)?)];
        let (seq, first) = (unsigned(&mut left)?, unsigned(&mut left)?);
        if first > COUNTER_MAX {
            return None;
        }
        let time = signed(&mut left)?;
        let message = string(&mut left)?;
        for _ in 0..unsigned(&mut left)? {
            actors.push(ActorId::from(string(&mut left)?));
        }
        let mut columns = [&[][..]; COLUMNS.len()];
        let mut lengths = Vec::new();
        for _ in 0..unsigned(&mut left)? {
            let column = unsigned(&mut left)?;
            let place = COLUMNS.iter().position(|known| *known == column)?;
            lengths.push((place, unsigned(&mut left)?));
        }
        for (place, length) in lengths {
            *columns.get_mut(place)? = take(&mut left, length)?;
        }
        let mut change = Self {
            hash,
            deps,
            actors,
            seq,
            first,
            len: 0,
            edits: Vec::new(),
            text: String::new(),
        };
        change.read_edits(columns)?;
        // The change is plain if it is exactly what an edit of this text would have written.
        let (head, hashed) = bytes.split_at_checked(HEAD_BYTES)?;
        let is_plain = message.is_empty() && left.is_empty() && change.hashed(time) == hashed;
        (is_plain && head == change.head()).then_some(change)
    }

    fn read_edits(&mut self, columns: [&[u8]; COLUMNS.len()]) -> Option<()> {
        let [
            _,
            _,
            key_actors,
            key_counters,
            inserts,
            actions,
            values,
            text,
            _,
            _,
            _,
        ] = columns;
        self.text = core::str::from_utf8(text).ok()?.into();
        let (mut key_actors, mut key_counters) =
            (RunReader::new(key_actors), DeltaReader::new(key_counters));
        let (mut inserts, mut actions) = (BooleanReader::new(inserts), RunReader::new(actions));
        let (mut values, mut at) = (RunReader::new(values), 0);
        while let (Some(_), _) = actions.peek()? {
            let (is_insert, inserted) = inserts.peek()?;
            let (key_actor, same_actor) = key_actors.peek()?;
            let (counter, following) = key_counters.peek()?;
            let (value, same_value) = values.peek()?;
            let (_, same_action) = actions.peek()?;
            let most = [inserted, same_actor, following, same_value, same_action];
            let mut count = most.into_iter().min()?;
            let key = match key_actor {
                Some(actor) => Some(CharacterId {
                    counter,
                    actor: usize::try_from(actor).ok()?,
                }),
                None => None,
            };
            if is_insert {
                let next = CharacterId {
                    counter: self.first + self.len,
                    actor: 0,
                };
                let is_typed = key.is_some_and(|key| key.plus(1) == next);
                // Only characters that were typed one after another are inserted together.
                count = if is_typed { count } else { 1 };
                let width = value?.cast_unsigned() >> LENGTH_SHIFT;
                let bytes = usize::try_from(width.checked_mul(count)?).ok()?;
                let end = at + bytes;
                let characters = self.text.get(at..end)?.chars().count() as u64;
                if characters != count {
                    return None;
                }
                at = end;
                if !(is_typed && self.extend_insert(count, bytes)) {
                    self.edits.push(PlainEdit::Insert {
                        after: key.filter(|_| counter > 0),
                        characters: count,
                        bytes,
                    });
                }
            } else {
                self.add_delete(key?, count);
            }
            self.len += count;
            key_actors.skip(count);
            key_counters.skip(count);
            inserts.skip(count);
            values.skip(count);
            actions.skip(count);
        }
        (at == self.text.len() && self.len > 0).then_some(())
    }

    /// Adds characters to the last edit, if it is an insertion.
    fn extend_insert(&mut self, count: u64, length: usize) -> bool {
        let Some(PlainEdit::Insert {
            characters, bytes, ..
        }) = self.edits.last_mut()
        else {
            return false;
        };
        *characters += count;
        *bytes += length;
        true
    }

    fn add_delete(&mut self, id: CharacterId, count: u64) {
        if let Some(PlainEdit::Delete { first, characters }) = self.edits.last_mut()
            && first.plus(*characters) == id
        {
            *characters += count;
            return;
        }
        self.edits.push(PlainEdit::Delete {
            first: id,
            characters: count,
        });
    }

    /// Returns the bytes that automerge writes for this change, and sets its hash.
    pub(crate) fn encode(&mut self, time: i64) -> Vec<u8> {
        let hashed = self.hashed(time);
        self.hash = ChangeHash(hash_of(&hashed));
        let mut bytes = Vec::with_capacity(HEAD_BYTES + hashed.len());
        bytes.extend(self.head());
        bytes.extend(hashed);
        bytes
    }

    /// Returns the magic bytes and the checksum.
    fn head(&self) -> [u8; HEAD_BYTES] {
        let mut head = [0; HEAD_BYTES];
        let bytes = MAGIC.iter().chain(&self.hash.0);
        head.iter_mut()
            .zip(bytes)
            .for_each(|(to, from)| *to = *from);
        head
    }

    /// Returns the part of the change that its hash covers.
    fn hashed(&self, time: i64) -> Vec<u8> {
        let mut content = Vec::with_capacity(self.text.len() + 256);
        write_unsigned(&mut content, self.deps.len() as u64);
        self.deps
            .iter()
            .for_each(|dep| content.extend_from_slice(&dep.0));
        let write_string = |content: &mut Vec<u8>, bytes: &[u8]| {
            write_unsigned(content, bytes.len() as u64);
            content.extend_from_slice(bytes);
        };
        let mut actors = self.actors.iter();
        let actor = actors.next().map(ActorId::to_bytes).unwrap_or_default();
        write_string(&mut content, actor);
        write_unsigned(&mut content, self.seq);
        write_unsigned(&mut content, self.first);
        write_signed(&mut content, time);
        write_string(&mut content, &[]);
        write_unsigned(&mut content, actors.len() as u64);
        actors.for_each(|actor| write_string(&mut content, actor.to_bytes()));
        let columns = self.columns();
        let written = || columns.iter().filter(|(_, column)| !column.is_empty());
        write_unsigned(&mut content, written().count() as u64);
        for (number, column) in written() {
            write_unsigned(&mut content, *number);
            write_unsigned(&mut content, column.len() as u64);
        }
        written().for_each(|(_, column)| content.extend_from_slice(column));
        let mut hashed = Vec::with_capacity(content.len() + 8);
        hashed.push(CHANGE);
        write_unsigned(&mut hashed, content.len() as u64);
        hashed.append(&mut content);
        hashed
    }

    fn columns(&self) -> [(u64, Vec<u8>); COLUMNS.len()] {
        let first_actor = ActorId::from(FIRST_ACTOR);
        let text_actor = self.actors.iter().position(|actor| *actor == first_actor);
        let (mut text_actors, mut text_counters) = (RunWriter::default(), RunWriter::default());
        text_actors.push(text_actor.map(|actor| actor as u64), self.len);
        text_counters.push(Some(FIRST_COUNTER), self.len);
        let (mut key_actors, mut key_counters) = (RunWriter::default(), DeltaWriter::default());
        let (mut inserts, mut actions) = (BooleanWriter::default(), RunWriter::default());
        let (mut values, mut replaced) = (RunWriter::default(), RunWriter::default());
        let (mut old_actors, mut old_counters) = (RunWriter::default(), DeltaWriter::default());
        let (mut counter, mut left) = (self.first, self.text.as_str());
        for edit in &self.edits {
            match *edit {
                PlainEdit::Insert {
                    after,
                    characters,
                    bytes,
                } => {
                    key_actors.push(after.map(|after| after.actor as u64), 1);
                    key_actors.push(Some(0), characters - 1);
                    key_counters.push(after.map_or(0, |after| after.counter), 1);
                    key_counters.push(counter, characters - 1);
                    inserts.push_true(characters);
                    actions.push(Some(SET), characters);
                    let (text, rest) = left.split_at_checked(bytes).unwrap_or_default();
                    left = rest;
                    write_lengths(text, characters, &mut values);
                    replaced.push(Some(0), characters);
                    counter += characters;
                }
                PlainEdit::Delete { first, characters } => {
                    let actor = Some(first.actor as u64);
                    key_actors.push(actor, characters);
                    key_counters.push(first.counter, characters);
                    inserts.push_false(characters);
                    actions.push(Some(DELETE), characters);
                    values.push(Some(0), characters);
                    replaced.push(Some(1), characters);
                    old_actors.push(actor, characters);
                    old_counters.push(first.counter, characters);
                    counter += characters;
                }
            }
        }
        let [a, b, c, d, e, f, g, h, i, j, k] = COLUMNS;
        [
            (a, text_actors.finish()),
            (b, text_counters.finish()),
            (c, key_actors.finish()),
            (d, key_counters.finish()),
            (e, inserts.finish()),
            (f, actions.finish()),
            (g, values.finish()),
            (h, self.text.as_bytes().to_vec()),
            (i, replaced.finish()),
            (j, old_actors.finish()),
            (k, old_counters.finish()),
        ]
    }
}

/// Writes the type and length of each character.
fn write_lengths(text: &str, characters: u64, values: &mut RunWriter) {
    let value = |length: usize| Some((length as u64) << LENGTH_SHIFT | STRING);
    if text.len() as u64 == characters {
        return values.push(value(1), characters);
    }
    for character in text.chars() {
        values.push(value(character.len_utf8()), 1);
    }
}

/// Length of magic bytes and checksum, which are not part of the hash.
const HEAD_BYTES: usize = MAGIC.len() + 4;

pub(crate) fn hash_of(hashed: &[u8]) -> [u8; 32] {
    Sha256::digest(hashed).into()
}
