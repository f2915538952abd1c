//! The characters of a text in their order, including deleted ones.
//!
//! automerge orders characters like the replicated growable array (Roh, Jeon, Kim, Lee, "Replicated
//! abstract data types", 2011): a character follows the one behind which it was inserted, and the
//! later of two such characters comes first.
//!
//! Characters that were typed one after another are one span. Spans are in blocks of limited size, so
//! that an edit takes the same time in short and in long texts.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use crate::text::ids::ActorId;
use crate::text::plain_change::CharacterId;

/// The characters of a text.
#[derive(Clone, Debug, Default)]
pub(crate) struct Characters {
    /// The actors by their index in [`CharacterId`].
    actors: Vec<Author>,
    indices: BTreeMap<ActorId, usize>,
    blocks: Vec<Block>,
    /// The position of each block in `blocks`, by its number.
    places: Vec<usize>,
    /// The characters of all spans, in the order in which they arrived.
    text: String,
    len: usize,
}

#[derive(Clone, Debug)]
struct Author {
    id: ActorId,
    /// The number of the block of each span, by the counter of its first character.
    spans: BTreeMap<u64, usize>,
}

/// Spans that follow each other.
#[derive(Clone, Debug, Default)]
struct Block {
    number: usize,
    spans: Vec<Span>,
    /// The number of visible characters.
    len: usize,
}

/// Characters that were typed one after another.
#[derive(Clone, Copy, Debug)]
struct Span {
    first: CharacterId,
    len: usize,
    /// The number of deletions. Concurrent ones are counted separately, so that each of them can be
    /// taken back.
    deletions: u32,
    /// The place of the characters in the text, in bytes.
    at: usize,
    bytes: usize,
}

/// The place of a character: the positions of its block and span, and the number of characters
/// before it in the span.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct CharacterPlace {
    block: usize,
    span: usize,
    offset: usize,
}

/// Whether characters are hidden or shown again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visibility {
    Hide,
    Show,
}

/// Maximum number of spans in a block. It then becomes two blocks.
const SPANS_MAX: usize = 256;

impl Span {
    const fn visible_len(&self) -> usize {
        if self.deletions == 0 { self.len } else { 0 }
    }

    const fn id(&self, offset: usize) -> CharacterId {
        self.first.plus(offset as u64)
    }

    /// Returns the offset of a character in this span.
    fn offset_of(&self, id: CharacterId) -> Option<usize> {
        let offset = id.counter.checked_sub(self.first.counter)?;
        let offset = usize::try_from(offset).ok()?;
        (id.actor == self.first.actor && offset < self.len).then_some(offset)
    }
}

impl Characters {
    /// Returns the number of visible characters.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the visible text.
    pub(crate) fn text(&self) -> String {
        let spans = || self.blocks.iter().flat_map(|block| &block.spans);
        let visible = || spans().filter(|span| span.deletions == 0);
        let mut text = String::with_capacity(visible().map(|span| span.bytes).sum());
        for span in visible() {
            text.push_str(self.text_of(span));
        }
        text
    }

    /// Returns the places of the visible spans in `text`. A character never leaves its place.
    pub(crate) fn visible_spans(&self) -> Vec<Range<usize>> {
        let spans = self.blocks.iter().flat_map(|block| &block.spans);
        let visible = spans.filter(|span| span.visible_len() > 0);
        visible.map(|span| span.at..span.at + span.bytes).collect()
    }

    /// Compares the text with its earlier `visible_spans`, which can only have split or grown.
    pub(crate) fn splices_since(&self, earlier: Vec<Range<usize>>) -> Option<Vec<[usize; 3]>> {
        let (mut earlier, mut splices, mut at) = (earlier.into_iter().peekable(), Vec::new(), 0);
        for span in self.blocks.iter().flat_map(|block| &block.spans) {
            let mut old_bytes = 0;
            if let Some(old) = earlier.peek_mut().filter(|old| old.start == span.at) {
                old_bytes = span.bytes.min(old.len());
                old.start += old_bytes;
                earlier.next_if(Range::is_empty);
            }
            let (old, new) = self.text_of(span).split_at_checked(old_bytes)?;
            let units = |text: &str| match span.bytes == span.len {
                true => text.len(),
                false => text.encode_utf16().count(),
            };
            let (kept, removed, inserted) = match span.deletions {
                0 => (units(old), 0, units(new)),
                _ => (0, units(old), 0),
            };
            if removed + inserted > 0 {
                splices.push([at + kept, removed, inserted]);
            }
            at += kept + removed;
        }
        Some(splices)
    }

    /// Returns the approximate memory of the characters, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let spans: usize = self.actors.iter().map(|author| author.spans.len()).sum();
        self.text.len() + spans * SPAN_BYTES
    }

    /// Returns the index of an actor.
    pub(crate) fn actor(&mut self, id: &ActorId) -> usize {
        if let Some(known) = self.indices.get(id) {
            return *known;
        }
        let index = self.actors.len();
        self.indices.insert(id.clone(), index);
        self.actors.push(Author {
            id: id.clone(),
            spans: BTreeMap::new(),
        });
        index
    }

    pub(crate) fn actor_id(&self, index: usize) -> Option<&ActorId> {
        self.actors.get(index).map(|author| &author.id)
    }

    /// Returns the visible characters from a position on that have consecutive counters, up to
    /// `most`.
    pub(crate) fn visible_run(&self, position: usize, most: usize) -> Option<(CharacterId, usize)> {
        let mut left = position;
        let skips = |left: &mut usize, len: usize| {
            let skips = *left >= len;
            *left -= if skips { len } else { 0 };
            skips
        };
        let mut blocks = self.blocks.iter();
        let block = blocks.find(|block| !skips(&mut left, block.len))?;
        let mut spans = block.spans.iter();
        let span = spans.find(|span| !skips(&mut left, span.visible_len()))?;
        Some((span.id(left), most.min(span.len - left)))
    }

    /// Returns the position behind a character, which may be deleted.
    pub(crate) fn position_after(&self, id: CharacterId) -> Option<usize> {
        let place = self.find(id)?;
        let (block, blocks) = self.blocks.get(..=place.block)?.split_last()?;
        let (span, spans) = block.spans.get(..=place.span)?.split_last()?;
        let before = blocks
            .iter()
            .map(|it| it.len)
            .chain(spans.iter().map(Span::visible_len));
        Some(before.sum::<usize>() + span.visible_len().min(place.offset + 1))
    }

    /// Inserts characters behind another one, or at the beginning. Returns `None` if that one is not
    /// here.
    pub(crate) fn insert(
        &mut self,
        after: Option<CharacterId>,
        (first, len): (CharacterId, usize),
        text: &str,
    ) -> Option<()> {
        let mut place = match after {
            None => CharacterPlace::default(),
            Some(after) => {
                let place = self.find(after)?;
                CharacterPlace {
                    offset: place.offset + 1,
                    ..place
                }
            }
        };
        // Later characters that were inserted there come first, with those behind them.
        while let Some(block) = self.blocks.get(place.block) {
            match block.spans.get(place.span) {
                Some(span) if place.offset >= span.len => {
                    (place.span, place.offset) = (place.span + 1, 0);
                }
                Some(span) if self.is_later(span.id(place.offset), first) => {
                    (place.span, place.offset) = (place.span + 1, 0);
                }
                None if place.block + 1 < self.blocks.len() => {
                    (place.block, place.span) = (place.block + 1, 0);
                }
                Some(_) | None => break,
            }
        }
        self.len += len;
        let (at, bytes) = (self.text.len(), text.len());
        self.text.push_str(text);
        if self.extend(place, (first, len), bytes) {
            return Some(());
        }
        let span = Span {
            first,
            len,
            deletions: 0,
            at,
            bytes,
        };
        if place.offset == 0 {
            return self.add_span((place.block, place.span), span);
        }
        let divided = self.blocks.get(place.block)?.spans.get(place.span)?;
        let before = divided.id(place.offset - 1);
        self.split(place)?;
        // Splitting a span may also have divided its block.
        let place = self.find(before)?;
        self.add_span((place.block, place.span + 1), span)
    }

    /// Hides or shows characters with consecutive counters. Returns `None` if any of them is not
    /// here.
    pub(crate) fn set(
        &mut self,
        mut first: CharacterId,
        mut len: usize,
        to: Visibility,
    ) -> Option<()> {
        while len > 0 {
            let mut place = self.find(first)?;
            let span = self.blocks.get(place.block)?.spans.get(place.span)?;
            let count = len.min(span.len - place.offset);
            // Splitting a span may also divide its block.
            if place.offset + count < span.len {
                self.split(CharacterPlace {
                    offset: place.offset + count,
                    ..place
                })?;
                place = self.find(first)?;
            }
            if place.offset > 0 {
                self.split(place)?;
                place = self.find(first)?;
            }
            let block = self.blocks.get_mut(place.block)?;
            let span = block.spans.get_mut(place.span)?;
            let before = span.visible_len();
            span.deletions = match to {
                Visibility::Hide => span.deletions.checked_add(1)?,
                Visibility::Show => span.deletions.checked_sub(1)?,
            };
            let after = span.visible_len();
            block.len = block.len + after - before;
            self.len = self.len + after - before;
            first = first.plus(count as u64);
            len -= count;
        }
        Some(())
    }

    /// Hides or shows all characters that an actor has inserted with these counters. Other operations
    /// may have some of the counters.
    pub(crate) fn set_all(
        &mut self,
        (actor, mut from, to): (usize, u64, u64),
        visibility: Visibility,
    ) -> Option<()> {
        while from < to {
            let first = CharacterId {
                counter: from,
                actor,
            };
            if let Some(place) = self.find(first) {
                let span = self.blocks.get(place.block)?.spans.get(place.span)?;
                let most = usize::try_from(to - from).ok()?;
                let count = most.min(span.len - place.offset);
                self.set(first, count, visibility)?;
                from += count as u64;
            } else {
                let spans = &self.actors.get(actor)?.spans;
                from = spans.range(from..).next().map_or(to, |(first, _)| *first);
            }
        }
        Some(())
    }

    /// Returns whether an actor has inserted a character with this counter or a higher one.
    pub(crate) fn has_after(&self, actor: usize, counter: u64) -> bool {
        let spans = self.actors.get(actor).map(|author| &author.spans);
        let later = spans.and_then(|spans| spans.range(counter..).next());
        later.is_some() || self.find(CharacterId { counter, actor }).is_some()
    }

    fn text_of(&self, span: &Span) -> &str {
        let text = self.text.get(span.at..span.at + span.bytes);
        text.expect("spans are made of whole characters")
    }

    /// Compares the operations that inserted two characters.
    fn is_later(&self, one: CharacterId, other: CharacterId) -> bool {
        let id = |of: CharacterId| self.actor_id(of.actor);
        let order = one.counter.cmp(&other.counter);
        order.then_with(|| id(one).cmp(&id(other))).is_gt()
    }

    fn find(&self, id: CharacterId) -> Option<CharacterPlace> {
        let spans = &self.actors.get(id.actor)?.spans;
        let (_, number) = spans.range(..=id.counter).next_back()?;
        let block = *self.places.get(*number)?;
        let mut spans = self.blocks.get(block)?.spans.iter().enumerate();
        spans.find_map(|(span, found)| {
            let offset = found.offset_of(id)?;
            Some(CharacterPlace {
                block,
                span,
                offset,
            })
        })
    }

    /// Adds characters to the span before a place if they continue it.
    fn extend(
        &mut self,
        place: CharacterPlace,
        (first, len): (CharacterId, usize),
        bytes: usize,
    ) -> bool {
        let Some(block) = self.blocks.get_mut(place.block) else {
            return false;
        };
        let before = match place.offset {
            0 => place.span.checked_sub(1),
            _ => None,
        };
        let Some(span) = before.and_then(|before| block.spans.get_mut(before)) else {
            return false;
        };
        let continues = span.id(span.len) == first
            && span.deletions == 0
            && span.at + span.bytes + bytes == self.text.len();
        if continues {
            span.len += len;
            span.bytes += bytes;
            block.len += len;
        }
        continues
    }

    /// Divides the span at a place, unless the place is at its beginning or end.
    fn split(&mut self, place: CharacterPlace) -> Option<()> {
        let Some(span) = self
            .blocks
            .get(place.block)
            .and_then(|block| block.spans.get(place.span))
        else {
            return Some(());
        };
        if place.offset == 0 || place.offset >= span.len {
            return Some(());
        }
        let mut right = *span;
        let mut characters = self.text_of(span).char_indices();
        let bytes = match span.bytes == span.len {
            true => place.offset,
            false => characters.nth(place.offset)?.0,
        };
        right.first = span.id(place.offset);
        (right.len, right.bytes) = (span.len - place.offset, span.bytes - bytes);
        right.at += bytes;
        let block = self.blocks.get_mut(place.block)?;
        let left = block.spans.get_mut(place.span)?;
        (left.len, left.bytes) = (place.offset, bytes);
        block.len -= right.visible_len();
        self.add_span((place.block, place.span + 1), right)
    }

    /// Inserts a span, and divides its block if it has become too large.
    fn add_span(&mut self, (at, index): (usize, usize), span: Span) -> Option<()> {
        if self.blocks.is_empty() {
            self.blocks.push(Block::default());
            self.places.push(0);
        }
        let block = self.blocks.get_mut(at)?;
        block.spans.insert(index.min(block.spans.len()), span);
        block.len += span.visible_len();
        let author = self.actors.get_mut(span.first.actor)?;
        author.spans.insert(span.first.counter, block.number);
        if block.spans.len() <= SPANS_MAX {
            return Some(());
        }
        let spans = block.spans.split_off(SPANS_MAX / 2);
        let len = spans.iter().map(Span::visible_len).sum();
        block.len -= len;
        let number = self.places.len();
        for span in &spans {
            let author = self.actors.get_mut(span.first.actor)?;
            author.spans.insert(span.first.counter, number);
        }
        let new = Block { number, spans, len };
        self.blocks.insert(at + 1, new);
        self.places.push(at + 1);
        let moved = self.blocks.iter().enumerate().skip(at + 2);
        for (place, block) in moved {
            *self.places.get_mut(block.number)? = place;
        }
        Some(())
    }
}

/// The approximate memory of a span with its entry in the index.
const SPAN_BYTES: usize = 120;
