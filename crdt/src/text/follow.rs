//! The merge of new chunks into an open text, and the operations that write its commits.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use crate::text::editor::{Text, TextContent, actor};
use crate::text::plain_change::PlainChange;
use crate::text::{chunk, pack};
use crate::{ActorSeed, CausalContext, Document, Dot, Object, Op, ReplicaId};

impl Text {
    /// Returns the version of the object up to which the text contains its chunks.
    #[must_use]
    pub const fn version(&self) -> &CausalContext {
        self.read.version()
    }

    /// Returns another open text with the same content, which is edited by an actor of its own.
    ///
    /// This is faster than opening the document again.
    #[must_use]
    pub fn fork(&mut self, seed: ActorSeed) -> Self {
        self.seal();
        let mut fork = self.clone();
        (fork.seed, fork.rebuilds) = (seed, 0);
        match &mut fork.content {
            TextContent::Plain(plain, _) => plain.set_actor(actor(seed, 0)),
            TextContent::Rich(rich) => {
                rich.doc.set_actor(actor(seed, 0));
            }
        }
        fork
    }

    /// Returns the number of chunks in the document.
    #[must_use]
    pub const fn chunks_len(&self) -> usize {
        self.read.len()
    }

    /// Applies the new chunks in `document` in one batch.
    ///
    /// The caller passes the whole document with the version of its object. If chunks have been
    /// deleted since the last call, the text is rebuilt from the remaining ones.
    pub fn absorb(&mut self, document: &Document, version: &CausalContext) {
        self.take_in(document, [version, &CausalContext::new()]);
    }

    /// Applies the part of an object that the text lacks. This costs as much as the new chunks,
    /// however many chunks the document has.
    ///
    /// `news` is [`Object::delta_since`] for [`Text::version`], and `document` is the document in it,
    /// or `None` if it has no new chunks.
    ///
    /// # Examples
    /// ```
    /// use meshwork_crdt::{ActorSeed, Dot, Hlc, Merges, Object, Op, ReplicaId, Stamp, Text};
    /// let [ann, ben] = [*b"replicaA", *b"replicaB"].map(ReplicaId::from_bytes);
    /// let mut object = Object::new();
    /// let mut reader = Text::open(&Default::default(), object.version(), ActorSeed::new(ben, 1));
    /// let mut text = Text::open(&Default::default(), object.version(), ActorSeed::new(ann, 1));
    /// for counter in 1..=3 {
    ///     text.push_str("tea ")?;
    ///     let op = Op::Chunk(text.commit().expect("something was edited"));
    ///     let stamp = Stamp { dot: Dot::new(ann, counter), claim_after: None, hlc: Hlc::default() };
    ///     object.join(&object.apply(&stamp, &op, &Merges::default())?);
    ///     let news = object.delta_since(reader.version()).expect("there is a new chunk");
    ///     assert_eq!(news.as_document().map(|news| news.chunks().count()), Some(1));
    ///     reader.follow(&news, news.as_document());
    /// }
    /// assert_eq!(reader.text(), "tea tea tea ");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn follow(&mut self, news: &Object, document: Option<&Document>) {
        let none = Document::default();
        let known = [news.version(), news.removed()];
        self.take_in(document.unwrap_or(&none), known);
    }

    /// Ends a commit, and returns the operation to write.
    ///
    /// The result is `None` if there was no edit since the last commit. Once this store has many
    /// chunks in `document`, the operation packs them all into one, which contains the same changes
    /// in a small part of the bytes. If the document is deleted at the same moment, the packed
    /// changes stay, like any commit that the deletion has not seen.
    pub fn commit_to(&mut self, document: &Document) -> Option<Op> {
        let commit = self.commit()?;
        let own = document.chunks_of(self.seed.replica, 1..=u64::MAX);
        Some(pack_once(&mut self.packed, own, commit, is_readable))
    }

    /// Ends a commit like [`Text::commit_to`], for the document that this text has read.
    pub fn commit_here(&mut self) -> Option<Op> {
        let commit = self.commit()?;
        let replica = self.seed.replica;
        let own = self.chunks.range(run(replica, 0..=u64::MAX));
        let own = own.map(|(dot, chunk)| (*dot, chunk.as_slice()));
        Some(match self.is_plain() {
            // All chunks were read.
            true => pack_once(&mut self.packed, own, commit, |_| true),
            false => pack_once(&mut self.packed, own, commit, is_readable),
        })
    }

    /// Applies new chunks, and forgets those that were replaced or deleted.
    ///
    /// `known` contains the dots that were seen in the object of the document, and those that were
    /// removed there without having been seen.
    fn take_in(&mut self, document: &Document, known: [&CausalContext; 2]) {
        self.seal();
        let [version, _] = known;
        let mut new = Vec::new();
        self.read.read(document, version, |dot, chunk| {
            if self.chunks.insert(dot, chunk.to_vec()).as_deref() != Some(chunk) {
                new.push((dot, chunk));
            }
        });
        let gone = self.read.take_gone(document, known);
        if new.is_empty() && gone.is_empty() {
            return;
        }
        self.packed.subtract(&gone);
        for (replica, counters) in gone.runs() {
            let gone = self.chunks.range(run(replica, counters));
            let dots: Vec<Dot> = gone.map(|(dot, _)| *dot).collect();
            dots.iter().for_each(|dot| drop(self.chunks.remove(dot)));
        }
        // If chunks were deleted, the text may have changed, and an actor that has lost its own
        // changes must not continue. A pack contains the changes of the chunks that it replaces.
        let fits = match &mut self.content {
            TextContent::Plain(plain, contents) => {
                contents.take();
                let is_read = plain.read(new.into_iter()).is_some();
                if plain.is_written() {
                    self.committed = Vec::new();
                }
                is_read && (gone.is_empty() || !plain.has_lost(&gone))
            }
            TextContent::Rich(rich) => {
                rich.read(new.into_iter()) && (gone.is_empty() || !rich.has_lost(&gone))
            }
        };
        let moved = core::mem::take(match &mut self.content {
            TextContent::Plain(plain, _) => &mut plain.ready.moved,
            TextContent::Rich(rich) => &mut rich.ready.moved,
        });
        if !fits {
            self.committed = Vec::new();
            let unsent = self.content.take_unsent();
            self.rebuilds = self.rebuilds.saturating_add(1);
            self.content = TextContent::open(&self.chunks, (self.seed, self.rebuilds), unsent);
        }
        // After a rollback, the old dots belong to the chunks of the lost history.
        if !moved.is_empty() {
            moved
                .iter()
                .for_each(|[old, _]| self.read.doubt(old.replica));
            self.take_in(document, known);
        }
    }
}

/// Writes a commit, and leaves the chunks of earlier packs out of its pack.
fn pack_once<'a>(
    packed: &mut CausalContext,
    own: impl Iterator<Item = (Dot, &'a [u8])>,
    commit: Vec<u8>,
    is_readable: fn(&[u8]) -> bool,
) -> Op {
    let op = pack::write(own.filter(|it| !packed.contains(it.0)), commit, is_readable);
    if let Op::Pack { replaces, .. } = &op {
        packed.join(replaces);
    }
    op
}

/// Returns whether all changes of a chunk can be read.
pub(crate) fn is_readable(chunk: &[u8]) -> bool {
    PlainChange::parse_all(chunk).is_some() || chunk::parse(chunk).is_some()
}

fn run(replica: ReplicaId, counters: RangeInclusive<u64>) -> RangeInclusive<Dot> {
    Dot::new(replica, *counters.start())..=Dot::new(replica, *counters.end())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Hlc, Merges, Stamp};

    const ANN: ReplicaId = ReplicaId::from_bytes(*b"replicaA");
    const BEN: ReplicaId = ReplicaId::from_bytes(*b"replicaB");

    fn write(object: &mut Object, counter: u64, op: &Op) {
        let stamp = Stamp {
            dot: Dot::new(ANN, counter),
            claim_after: None,
            hlc: Hlc::default(),
        };
        let delta = object.apply(&stamp, op, &Merges::default()).unwrap();
        object.join(&delta);
    }

    /// Reads the news of an object as a node does. Returns their size.
    fn follow(text: &mut Text, object: &Object) -> usize {
        let news = object.delta_since(text.version()).unwrap_or_default();
        text.follow(&news, news.as_document());
        news.encode().len()
    }

    #[test]
    fn an_open_text_reads_each_chunk_once_and_is_not_rebuilt_after_a_pack() {
        let mut object = Object::new();
        let open = |replica| {
            let seed = ActorSeed::new(replica, 1);
            Text::open(&Document::default(), &CausalContext::new(), seed)
        };
        let (mut writer, mut reader) = (open(ANN), open(BEN));
        let (mut packs, mut read_max) = (0, 0);
        for counter in 1..=600 {
            let read = follow(&mut writer, &object);
            writer.splice(writer.len() / 2, 0, "x").unwrap();
            let op = writer.commit_here().unwrap();
            packs += usize::from(matches!(op, Op::Pack { .. }));
            if packs == 0 {
                // The news are the last commit.
                read_max = read_max.max(read);
            }
            write(&mut object, counter, &op);
            follow(&mut reader, &object);
        }
        assert!(packs > 1 && read_max < 300, "{packs}, {read_max} bytes");
        follow(&mut writer, &object);
        let document = object.as_document().unwrap();
        let mut anew = Text::open(document, object.version(), ActorSeed::new(BEN, 2));
        for text in [&mut writer, &mut reader] {
            assert_eq!(text.rebuilds, 0);
            assert_eq!(text.chunks_len(), document.len());
            assert_eq!((text.text(), text.heads()), (anew.text(), anew.heads()));
        }
    }

    #[test]
    fn a_text_with_deleted_chunks_is_rebuilt() {
        let mut object = Object::new();
        let seed = ActorSeed::new(BEN, 1);
        let mut text = Text::open(&Document::default(), object.version(), seed);
        for counter in 1..=2 {
            text.push_str("tea ").unwrap();
            write(&mut object, counter, &Op::Chunk(text.commit().unwrap()));
        }
        follow(&mut text, &object);
        assert_eq!(text.chunks_len(), 2);
        write(&mut object, 3, &Op::Delete);
        let mut other = text.clone();
        follow(&mut text, &object);
        other.absorb(&Document::default(), object.version());
        for text in [text, other] {
            assert_eq!((text.text().as_str(), text.chunks_len()), ("", 0));
        }
    }

    #[test]
    fn the_shown_copy_follows_all_edits() {
        let seed = ActorSeed::new(ANN, 1);
        let mut text = Text::open(&Document::default(), &CausalContext::new(), seed);
        text.contents_mut();
        text.push_str("Größe").unwrap();
        assert_eq!(text.shown(), "Größe");
        text.splice(2, 2, "✓✓✓").unwrap();
        assert_eq!(text.shown(), text.text());
        let then = text.heads();
        text.push_str("!").unwrap();
        text.rewind(&then).unwrap();
        text.push_str("?").unwrap();
        assert_eq!(text.shown(), "Gr✓✓✓e?");
        text.commit();
        assert_eq!(text.shown(), text.text());
        let id = text.object().clone();
        let contents = text.contents_mut();
        automerge::transaction::Transactable::splice_text(contents, &id, 0, 1, "g").unwrap();
        assert_eq!(text.shown(), text.text());
        text.commit();
        text.push_str(" 3").unwrap();
        assert_eq!(text.shown(), text.text());
    }
}
