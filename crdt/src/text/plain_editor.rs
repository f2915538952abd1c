//! An editor of plain texts for a replica that is in another WebAssembly module.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use crate::text::pack;
use crate::text::plain::PlainText;
use crate::{CausalContext, Dot, Op, ReplicaId};

/// A document that has only a text. Positions count code points.
#[derive(Debug)]
pub struct PlainEditor {
    text: PlainText,
    /// The chunks that the replica has written, which a later commit packs.
    own: BTreeMap<Dot, Vec<u8>>,
    replica: ReplicaId,
    /// The dots of the chunks that were read.
    read: CausalContext,
}

/// A larger pack would not fit into one change of a leaf.
const PACK_BYTES_MAX: usize = 240 << 10;

impl PlainEditor {
    /// Opens an empty text. `session` must be random. `unstored` has the commits of an earlier
    /// editor that the replica lacks.
    #[must_use]
    pub fn new(replica: ReplicaId, session: &[u8], unstored: Vec<u8>) -> Option<Self> {
        let actor = [&replica.to_bytes(), session].concat();
        let mut text = PlainText::open([].into_iter(), unstored, actor.as_slice().into())?;
        text.take_unsent();
        Some(Self {
            text,
            own: BTreeMap::new(),
            replica,
            read: CausalContext::new(),
        })
    }

    /// Reads the `new` ones among the `live` chunks of the document, and moves each caret with the
    /// character before it. Returns whether they have any new change.
    ///
    /// After `None`, the editor is unusable: changes were taken back, or are no plain text.
    pub fn follow(
        &mut self,
        live: CausalContext,
        new: &[(Dot, &[u8])],
        carets: &mut [usize],
    ) -> Option<bool> {
        self.text.seal()?;
        let before = |caret: &usize| self.text.elements.visible_run(caret.checked_sub(1)?, 1);
        let (anchors, heads) = (Vec::from_iter(carets.iter().map(before)), self.text.heads());
        self.text.read(new.iter().copied())?;
        let mut gone = core::mem::replace(&mut self.read, live);
        gone.subtract(&self.read);
        (gone.is_empty() || !self.text.has_lost(&gone)).then_some(())?;
        self.own.retain(|dot, _| !gone.contains(*dot));
        let own = new.iter().filter(|it| it.0.replica == self.replica);
        self.own
            .extend(own.map(|(dot, chunk)| (*dot, chunk.to_vec())));
        for (caret, anchor) in carets.iter_mut().zip(anchors) {
            *caret = anchor
                .and_then(|it| self.text.elements.position_after(it.0))
                .unwrap_or(*caret);
        }
        Some(self.text.heads() != heads)
    }

    /// Identifies the visible characters, for a later call of [`Self::splices_since`].
    #[must_use]
    pub fn visible_spans(&self) -> Vec<Range<usize>> {
        self.text.elements.visible_spans()
    }

    /// Returns the edits since `earlier` from left to right: a position in the earlier text, the
    /// removed length and the inserted length. These count UTF-16 code units.
    #[must_use]
    pub fn splices_since(&self, earlier: Vec<Range<usize>>) -> Option<Vec<[usize; 3]>> {
        self.text.elements.splices_since(earlier)
    }

    /// Returns the dots of the chunks that were read.
    #[must_use]
    pub const fn chunks_read(&self) -> &CausalContext {
        &self.read
    }

    /// Returns the hashes of the latest commits, which cover the whole history.
    #[must_use]
    pub fn heads(&self) -> Vec<[u8; 32]> {
        self.text.heads()
    }

    /// Returns the text.
    #[must_use]
    pub fn text(&self) -> String {
        self.text.text()
    }

    /// Deletes characters and inserts others, or returns `None` if the text is too short.
    pub fn splice(&mut self, at: usize, delete: usize, insert: &str) -> Option<()> {
        (at.checked_add(delete)? <= self.text.len()).then_some(())?;
        self.text.splice(at, delete, insert)
    }

    /// Returns the edits since the last call.
    pub fn commit(&mut self) -> Option<Vec<u8>> {
        self.text.seal()?;
        Some(self.text.take_unsent())
    }

    /// Returns a pack of a commit and of earlier chunks, with the dots of these, if one is due.
    #[must_use]
    pub fn pack(&self, commit: Vec<u8>) -> Option<(Vec<u8>, CausalContext)> {
        let own = self.own.iter().map(|(dot, chunk)| (*dot, chunk.as_slice()));
        let Op::Pack { chunk, replaces } = pack::write(own, commit, |_| true) else {
            return None;
        };
        (chunk.len() <= PACK_BYTES_MAX).then_some((chunk, replaces))
    }
}
