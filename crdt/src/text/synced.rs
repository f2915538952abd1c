//! Documents that are synced with other programs by automerge's sync protocol.
//!
//! Each message of a client is checked before automerge reads it, and its changes become part of
//! the document only after they have been written to disk. An acknowledgement to the client is
//! therefore true for the disk.

use alloc::vec::Vec;
use core::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use automerge::sync::{ChunkList, Message, State, SyncDoc};
use automerge::{Automerge, Change};

use crate::text::apply::{apply_good, try_apply};
use crate::text::read_chunks::ReadChunks;
use crate::text::ready::{ReadChange, Ready};
use crate::text::repeat::{Repeated, repeat};
use crate::text::{chunk, pack};
use crate::{CausalContext, Document, Dot, Object, Op, ReplicaId};

/// A document that is open for clients of the sync protocol.
///
/// # Examples
/// ```
/// use meshwork_crdt::automerge::sync::{Message, State, SyncDoc};
/// use meshwork_crdt::automerge::{Automerge, ROOT, transaction::Transactable};
/// use meshwork_crdt::{Dot, ReplicaId, SyncClient, SyncedDocument};
/// let mut theirs = Automerge::new();
/// theirs.transact(|edit| edit.put(ROOT, "title", "Tea")).expect("it is new");
/// let mut ours = SyncedDocument::default();
/// let (mut client, mut state) = (SyncClient::default(), State::new());
/// while let Some(message) = theirs.generate_sync_message(&mut state) {
///     let received = ours.read(&client, &message.encode())?;
///     if let Some(chunk) = received.chunk() {
///         // Written to the mesh as `Op::Chunk(chunk)`, with this dot.
///         assert!(ours.commit(Dot::new(ReplicaId::from_bytes(*b"replicaA"), 1), &received));
///     }
///     ours.receive(&mut client, received)?;
///     if let Some(answer) = ours.message_for(&mut client) {
///         let answer = Message::decode(&answer).expect("it is one");
///         theirs.receive_sync_message(&mut state, answer).expect("it fits");
///     }
/// }
/// assert_eq!(ours.heads(), [theirs.get_heads()[0].0]);
/// # Ok::<(), meshwork_crdt::RefuseSync>(())
/// ```
#[derive(Default)]
pub struct SyncedDocument {
    doc: Automerge,
    ready: Ready<Change>,
    chunks: ReadChunks,
}

/// The state of the sync with one client.
///
/// Each connection starts with a new one.
#[derive(Clone, Debug, Default)]
pub struct SyncClient {
    state: State,
    /// The changes that cannot get their stored form before their dependencies.
    early: Vec<Change>,
}

/// A checked message of a client.
#[derive(Clone, Debug)]
pub struct SyncReceived {
    message: Message,
    had_changes: bool,
    /// The changes that the document lacks.
    new: Vec<Change>,
    early: Vec<Change>,
}

/// The message was refused, because it is not a sync message or would take too many resources.
///
/// Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RefuseSync {
    /// The message does not have the format of a sync message, or claims content that it does not
    /// have.
    #[error("this is not a valid sync message")]
    Malformed,
    /// A change in the message, or the document in it, has more operations than nodes accept.
    #[error("the change has more than a million operations, such as pasted characters: split it")]
    TooMany,
}

impl SyncedDocument {
    /// Opens a document.
    ///
    /// `version` is the version of the object that contains it.
    #[must_use]
    pub fn open(document: &Document, version: &CausalContext) -> Self {
        let mut opened = Self::default();
        let fits = opened.absorb(document, version);
        debug_assert!(fits, "nothing is applied yet, so nothing that was can lose");
        opened
    }

    /// Applies the new chunks in `document`, which may be a delta, and returns whether this was
    /// possible.
    ///
    /// If it returns false, an actor or a store has two histories, or automerge has
    /// refused a change. The document then has to be opened anew, for all clients.
    #[must_use]
    pub fn absorb(&mut self, document: &Document, version: &CausalContext) -> bool {
        let changes = self.read_chunks(document, version);
        self.add(changes)
    }

    fn read_chunks(
        &mut self,
        document: &Document,
        version: &CausalContext,
    ) -> Vec<ReadChange<Change>> {
        let mut changes = Vec::new();
        self.chunks.read(document, version, |dot, chunk| {
            let parsed = chunk::parse(chunk).unwrap_or_default();
            changes.extend(parsed.into_iter().map(|change| (dot, change)));
        });
        changes
    }

    /// Applies the part of an object that the document lacks, which is [`Object::delta_since`] for
    /// [`SyncedDocument::version`].
    ///
    /// If it returns false, the document has to be opened anew, for the reasons of
    /// [`SyncedDocument::absorb`], or because chunks were deleted.
    #[must_use]
    pub fn follow(&mut self, news: &Object) -> bool {
        let none = Document::default();
        let document = news.as_document().unwrap_or(&none);
        let changes = self.read_chunks(document, news.version());
        let known = [news.version(), news.removed()];
        let gone = self.chunks.take_gone(document, known);
        self.add(changes) && (gone.is_empty() || !self.ready.has_lost(&gone))
    }

    /// Checks a message of a client.
    ///
    /// # Errors
    /// [`RefuseSync`] if the message is malformed or too large.
    pub fn read(&self, client: &SyncClient, message: &[u8]) -> Result<SyncReceived, RefuseSync> {
        let decoded = catch_unwind(|| Message::decode(message));
        let mut message = decoded.ok().and_then(Result::ok);
        let message = message.as_mut().filter(|message| is_sound(message));
        let message = message.ok_or(RefuseSync::Malformed)?;
        let mut new = client.early.clone();
        let had_changes = !message.changes.is_empty();
        for chunks in message.changes.iter().filter(|_| !client.state.read_only) {
            new.extend(chunk::received(chunks)?);
        }
        new.retain(|it| !self.ready.has(&it.hash()));
        let [new, early] = self.to_stored(new);
        message.changes = ChunkList::empty();
        Ok(SyncReceived {
            message: message.clone(),
            had_changes,
            new,
            early,
        })
    }

    /// Returns the stored form of a client's changes, and the changes that have to wait for it.
    fn to_stored(&self, mut changes: Vec<Change>) -> [Vec<Change>; 2] {
        if changes.is_empty() || self.ready.branches.is_empty() {
            return [changes, Vec::new()];
        }
        let (mut branches, mut new, mut early) =
            (self.ready.branches.clone(), Vec::new(), Vec::new());
        changes.sort_by_key(|it| (it.start_op(), it.seq(), it.hash()));
        changes.dedup_by_key(|it| it.hash());
        for change in changes {
            if change
                .deps()
                .iter()
                .all(|it| branches.has(it) || self.doc.get_change_meta_by_hash(it).is_some())
            {
                let stored = branches.stored(&change).unwrap_or(change);
                branches.show(&stored);
                new.push(stored);
            } else {
                early.push(change);
            }
        }
        [new, early]
    }

    /// Applies received changes that have been written with this dot.
    ///
    /// Returns false in the same case as [`SyncedDocument::absorb`].
    #[must_use]
    pub fn commit(&mut self, dot: Dot, received: &SyncReceived) -> bool {
        self.chunks.add(dot);
        let changes = received.new.iter().cloned();
        self.add(changes.map(|change| (dot, change)).collect())
    }

    /// Applies received changes that have been written with this dot in a [pack](Self::pack).
    ///
    /// Returns false in the same case as [`SyncedDocument::absorb`].
    #[must_use]
    pub fn commit_packed(&mut self, dot: Dot, received: &SyncReceived) -> bool {
        // The pack also has changes of other chunks. [`SyncedDocument::follow`] will read it.
        let unread = Dot::new(dot.replica, 0);
        let changes = received.new.iter().cloned();
        self.add(changes.map(|change| (unread, change)).collect())
    }

    /// Returns the operation that writes the chunk of received changes. Once the store has many
    /// chunks in `document`, it packs them into one, as [`crate::Text::commit_to`] does.
    #[must_use]
    pub fn pack(document: &Document, replica: ReplicaId, chunk: Vec<u8>) -> Op {
        let own = document.chunks_of(replica, 1..=u64::MAX);
        pack::write(own, chunk, |own| chunk::parse(own).is_some())
    }

    /// Records the state that a client has reported.
    ///
    /// Call this after the client's changes have become part of the document.
    ///
    /// # Errors
    /// [`RefuseSync`] if automerge refuses the message.
    pub fn receive(
        &mut self,
        client: &mut SyncClient,
        received: SyncReceived,
    ) -> Result<(), RefuseSync> {
        client.early.retain(|it| !received.early.contains(it));
        client.early.extend(received.early);
        let mut bytes = 0;
        client.early.retain(|it| {
            bytes += it.raw_bytes().len();
            bytes <= EARLY_BYTES_MAX && !self.ready.has(&it.hash())
        });
        // A client that has sent changes must receive an acknowledgement.
        client.state.have_responded &= !received.had_changes;
        let (doc, state) = (&mut self.doc, &mut client.state);
        let taken = AssertUnwindSafe(|| doc.receive_sync_message(state, received.message));
        let taken = catch_unwind(taken).ok().and_then(Result::ok);
        taken.ok_or(RefuseSync::Malformed)
    }

    /// Returns the next message for a client, or `None` if the client is in sync or has not
    /// answered yet.
    pub fn message_for(&self, client: &mut SyncClient) -> Option<Vec<u8>> {
        let message = AssertUnwindSafe(|| self.doc.generate_sync_message(&mut client.state));
        Some(catch_unwind(message).ok()??.encode())
    }

    /// Returns whether a client has reported changes that the document lacks.
    #[must_use]
    pub fn lacks_some(&self, client: &SyncClient) -> bool {
        let mut heads = client.state.their_heads.iter().flatten();
        heads.any(|head| !self.ready.has(head))
    }

    /// Returns the hashes of the changes that no other change depends on.
    #[must_use]
    pub fn heads(&self) -> Vec<[u8; 32]> {
        let heads = self.doc.get_heads();
        heads.into_iter().map(|head| head.0).collect()
    }

    /// Returns whether the document has no changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.doc.get_heads().is_empty()
    }

    /// Returns the version that has been seen of the object that contains the document.
    #[must_use]
    pub const fn version(&self) -> &CausalContext {
        self.chunks.version()
    }

    /// Returns the number of chunks in the document.
    #[must_use]
    pub const fn chunks_len(&self) -> usize {
        self.chunks.len()
    }

    fn add(&mut self, changes: Vec<ReadChange<Change>>) -> bool {
        let ready = self.ready.add(changes);
        // After a rollback, dots that were read belong to the chunks of the lost history.
        let is_moved = self
            .ready
            .moved
            .drain(..)
            .any(|[old, new]| old.counter == new.counter);
        let Some(ready) = ready.filter(|_| !is_moved) else {
            return false;
        };
        match self.is_empty() {
            // One of the changes may be bad. It is skipped.
            true => {
                apply_good(&mut self.doc, ready);
                true
            }
            // A copy of the document, to which a bad change could be taken back, would cost as much
            // as the whole history.
            false => self.apply(ready),
        }
    }
}

impl SyncedDocument {
    fn apply(&mut self, changes: Vec<Change>) -> bool {
        let mut left = changes.into_iter();
        // Repeating many changes takes longer than merging them at once.
        while left.len() > 0 && left.len() <= REPEATED_MAX {
            let repeated = left.as_slice().first();
            match repeated.map(|change| repeat(&mut self.doc, change)) {
                Some(Repeated::Yes) => drop(left.next()),
                Some(Repeated::Wrong) => return false,
                Some(Repeated::No) | None => break,
            }
        }
        try_apply(&mut self.doc, left.collect())
    }
}

impl SyncClient {
    /// Creates the state for a client that may only read.
    ///
    /// Its changes are ignored, and clients that know this mode send none.
    #[must_use]
    pub fn reader() -> Self {
        Self {
            state: State::new_read_only(),
            early: Vec::new(),
        }
    }
}

impl SyncReceived {
    /// Returns the chunk to write, or `None` if the document has all changes of the message.
    #[must_use]
    pub fn chunk(&self) -> Option<Vec<u8>> {
        let chunk: Vec<u8> = self
            .new
            .iter()
            .flat_map(|change| change.raw_bytes())
            .copied()
            .collect();
        (!chunk.is_empty()).then_some(chunk)
    }
}

/// Checks that the cost of answering a message is in proportion to its length. Its filters are
/// evaluated for each change of the document.
fn is_sound(message: &Message) -> bool {
    let is_filter = |bytes: &[u8]| {
        let mut left = bytes;
        let mut next = || chunk::unsigned(&mut left);
        match (next(), next(), next()) {
            (None, _, _) => bytes.is_empty(),
            (Some(_), Some(bits), Some(probes)) => {
                bits <= FILTER_MAX && probes <= FILTER_MAX && !left.is_empty()
            }
            (Some(_), _, _) => false,
        }
    };
    let mut have = message.have.iter();
    message.have.len() <= HAVE_MAX && have.all(|have| is_filter(&have.bloom.to_bytes()))
}

/// The room for early changes. A client sends the others again on its next connection.
const EARLY_BYTES_MAX: usize = 1 << 18;
/// Maximum number of changes that are repeated one by one.
const REPEATED_MAX: usize = 16;
/// Maximum number of entries in the `have` field. automerge sends one.
const HAVE_MAX: usize = 8;
/// Maximum number of bits for each entry of a filter, and of probes. automerge has 10 bits and 7
/// probes.
const FILTER_MAX: u64 = 64;

impl fmt::Debug for SyncedDocument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let heads = self.doc.get_heads();
        f.debug_struct("SyncedDocument")
            .field("heads", &heads)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use automerge::transaction::Transactable;
    use automerge::{ROOT, ReadDoc};

    use super::*;

    const REPLICA: ReplicaId = ReplicaId::from_bytes(*b"replicaA");

    /// Exchanges messages until neither side has any left. Returns the number of messages from the
    /// client.
    fn in_step(ours: &mut SyncedDocument, theirs: &mut Automerge) -> usize {
        let (mut client, mut state) = (SyncClient::default(), State::new());
        let mut count = 0;
        loop {
            let said = theirs.generate_sync_message(&mut state);
            if let Some(message) = &said {
                count += 1;
                let received = ours.read(&client, &message.clone().encode()).unwrap();
                if received.chunk().is_some() {
                    let next = ours.version().runs().map(|(_, run)| *run.end()).max();
                    let dot = Dot::new(REPLICA, next.unwrap_or_default() + 1);
                    assert!(ours.commit(dot, &received));
                }
                ours.receive(&mut client, received).unwrap();
            }
            let answer = ours.message_for(&mut client);
            if let Some(answer) = &answer {
                let answer = Message::decode(answer).unwrap();
                theirs.receive_sync_message(&mut state, answer).unwrap();
            }
            if said.is_none() && answer.is_none() {
                let heads: Vec<[u8; 32]> = theirs.get_heads().iter().map(|it| it.0).collect();
                assert_eq!(ours.heads(), heads);
                return count;
            }
        }
    }

    fn typed(count: usize) -> Automerge {
        let mut doc = Automerge::new();
        for n in 0..count {
            let put = |edit: &mut automerge::transaction::Transaction<'_>| {
                edit.put(ROOT, "a key that is long enough to be said again", n as u64)
            };
            doc.transact(put).unwrap();
        }
        doc
    }

    #[test]
    fn clients_come_in_step_in_a_few_messages() {
        let mut ours = SyncedDocument::default();
        let mut first = typed(300);
        assert!(in_step(&mut ours, &mut first) < 6);
        let mut second = Automerge::new();
        assert!(in_step(&mut ours, &mut second) < 6);
        assert_eq!(second.get_heads(), first.get_heads());
        second.transact(|edit| edit.put(ROOT, "b", 1)).unwrap();
        in_step(&mut ours, &mut second);
        in_step(&mut ours, &mut first);
        assert!(first.get(ROOT, "b").unwrap().is_some());
    }

    #[test]
    fn compressed_changes_are_stored_plain_and_bombs_are_refused() {
        let mut doc = Automerge::new();
        let long = "long ".repeat(10_000);
        doc.transact(|edit| edit.put(ROOT, "a", long)).unwrap();
        let mut change = doc.get_changes(&[]).remove(0);
        assert!(change.bytes().len() < change.raw_bytes().len() / 10);
        let message = |chunk: Vec<u8>| {
            let mut state = State::new();
            let mut message = doc.generate_sync_message(&mut state).unwrap();
            message.changes = ChunkList::from(chunk);
            message.encode()
        };
        let (ours, client) = (SyncedDocument::default(), SyncClient::default());
        let received = ours
            .read(&client, &message(change.bytes().into_owned()))
            .unwrap();
        assert_eq!(received.chunk().as_deref(), Some(change.raw_bytes()));
        let whole = ours.read(&client, &message(doc.save())).unwrap();
        assert_eq!(whole.chunk().as_deref(), Some(change.raw_bytes()));
        let mut bomb = change.bytes().into_owned();
        let nothing = flate2::Compression::best();
        let mut deflated = flate2::write::DeflateEncoder::new(Vec::new(), nothing);
        std::io::Write::write_all(&mut deflated, &alloc::vec![0; 200 << 20]).unwrap();
        let deflated = deflated.finish().unwrap();
        bomb.truncate(9);
        bomb.extend(chunk::leb128(deflated.len()));
        bomb.extend(deflated);
        let refused = ours.read(&client, &message(bomb));
        assert_eq!(refused.unwrap_err(), RefuseSync::Malformed);
        for garbage in [&b""[..], b"B", &[0x42, 0xff, 0xff, 0xff, 0x7f], &[0; 100]] {
            assert_eq!(
                ours.read(&client, garbage).unwrap_err(),
                RefuseSync::Malformed
            );
        }
    }

    /// Returns a document with one column of this kind.
    fn document(column: u8, data: &[u8]) -> Vec<u8> {
        let length = u8::try_from(data.len()).unwrap();
        [&[0, 0, 0, 1, column, length][..], data].concat()
    }

    #[test]
    fn documents_that_inflate_or_unroll_without_end_are_refused() {
        let (mut state, theirs) = (State::new(), typed(1));
        let mut message = theirs.generate_sync_message(&mut state).unwrap();
        let mut read = |content: Vec<u8>| {
            let head = [&chunk::MAGIC[..], &[0; 5], &chunk::leb128(content.len())].concat();
            message.changes = ChunkList::from([head, content].concat());
            let client = SyncClient::default();
            SyncedDocument::default()
                .read(&client, &message.clone().encode())
                .unwrap_err()
        };
        // 2^40 equal actors, 2^40 nulls, and a boolean that is true for 2^40 rows.
        let huge = [0x80, 0x80, 0x80, 0x80, 0x80, 0x20];
        let runs = [[&huge[..], &[1]].concat(), [&[0][..], &huge].concat()];
        for run in &runs {
            assert_eq!(read(document(0x21, run)), RefuseSync::TooMany);
        }
        assert_eq!(read(document(0x34, &huge)), RefuseSync::TooMany);
        assert_eq!(read(document(0x21, &[2])), RefuseSync::Malformed);
        // The content is valid, but its checksum is wrong.
        assert_eq!(read(document(0x21, &[2, 1])), RefuseSync::Malformed);
    }

    #[test]
    fn a_filter_that_takes_long_to_compute_is_refused() {
        let hostile = |filter: &[u8]| {
            let length = u8::try_from(filter.len()).unwrap();
            [&[0x42, 0, 0, 1, 0, length], filter, &[0]].concat()
        };
        let (ours, client) = (SyncedDocument::default(), SyncClient::default());
        assert!(ours.read(&client, &hostile(&[1, 10, 7, 0, 0])).is_ok());
        // 2^32 - 1 probes for each change, and a filter without bits.
        let probes = [1, 10, 0xff, 0xff, 0xff, 0xff, 0x0f, 0, 0];
        for filter in [&probes[..], &[1, 0, 7]] {
            let refused = ours.read(&client, &hostile(filter));
            assert_eq!(refused.unwrap_err(), RefuseSync::Malformed);
        }
    }

    #[test]
    fn an_open_document_follows_the_packs_of_its_store() {
        use crate::{Hlc, Merges, Stamp};
        let theirs = typed(400);
        let (mut ours, mut object) = (SyncedDocument::default(), Object::new());
        for (counter, change) in (1..).zip(theirs.get_changes(&[])) {
            let chunk = change.raw_bytes().to_vec();
            let op = match object.as_document() {
                Some(document) => SyncedDocument::pack(document, REPLICA, chunk),
                None => Op::Chunk(chunk),
            };
            let stamp = Stamp {
                dot: Dot::new(REPLICA, counter),
                claim_after: None,
                hlc: Hlc::default(),
            };
            let delta = object.apply(&stamp, &op, &Merges::default()).unwrap();
            object.join(&delta);
            let news = object.delta_since(ours.version()).unwrap();
            assert!(ours.follow(&news));
        }
        let heads: Vec<[u8; 32]> = theirs.get_heads().iter().map(|it| it.0).collect();
        assert_eq!(ours.heads(), heads);
        assert_eq!(ours.chunks_len(), object.as_document().unwrap().len());
        assert!(ours.chunks_len() < 300, "{}", ours.chunks_len());
    }

    #[test]
    fn what_was_written_elsewhere_reaches_clients() {
        use crate::{ActorSeed, EditText, Hlc, Merges, Stamp, Text};
        let mut client = typed(1);
        let mut ours = SyncedDocument::default();
        in_step(&mut ours, &mut client);
        // Another node edits a field of the client's document.
        let mut object = Object::new();
        let write = |object: &mut Object, op: Op| {
            let last = object.version().runs().map(|(_, run)| *run.end()).max();
            let stamp = Stamp {
                dot: Dot::new(REPLICA, last.unwrap_or_default() + 1),
                claim_after: None,
                hlc: Hlc::default(),
            };
            let delta = object.apply(&stamp, &op, &Merges::default()).unwrap();
            object.join(&delta);
        };
        let change = client.get_changes(&[]).remove(0);
        write(&mut object, Op::Chunk(change.raw_bytes().to_vec()));
        let document = object.as_document().unwrap();
        let seed = ActorSeed::new(ReplicaId::from_bytes(*b"replicaB"), 1);
        let mut text = Text::open(document, object.version(), seed);
        assert_eq!(text.splice(0, 0, "tea"), Err(EditText::NoText));
        text.contents_mut().put(ROOT, "title", "tea").unwrap();
        let chunk = text.commit().unwrap();
        write(&mut object, Op::Chunk(chunk));
        assert!(ours.absorb(object.as_document().unwrap(), object.version()));
        in_step(&mut ours, &mut client);
        let (title, _) = client.get(ROOT, "title").unwrap().unwrap();
        assert_eq!(title.as_str(), Some("tea"));
        assert_eq!(client.get(ROOT, "text").unwrap(), None);
    }
}
