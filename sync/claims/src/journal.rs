//! The names of the slots that change at a source of a live copy. They are only in memory.
//!
//! **Invariant:** while the id stays the same, each pass has all slots whose votes have changed
//! since the start of the pass before it.

use std::collections::BTreeSet;
use std::mem::take;
use std::ops::Bound;

use crate::message::{Pass, SlotName};
use crate::planted::{ClaimBug, planted};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Journal {
    /// Starts at random, and changes whenever names are dropped.
    pub(crate) id: u64,
    pub(crate) pass: Option<Pass>,
    present: BTreeSet<SlotName>,
    next: BTreeSet<SlotName>,
    next_bytes: usize,
}

/// Beyond this size of a pass, the journal is dropped, and the copy starts again.
const BYTES_MAX: usize = 32 << 20;

impl Journal {
    pub(crate) fn new(id: u64) -> Self {
        Self {
            id,
            ..Self::default()
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.id.wrapping_add(1));
    }

    pub(crate) fn serves(&self, pass: Pass) -> bool {
        self.pass.is_some_and(|it| it.copy == pass.copy)
    }

    /// Starts a pass, unless the request is repeated or late.
    pub(crate) fn enter(&mut self, pass: Pass) {
        if !self.serves(pass) {
            self.clear();
        }
        if self.pass < Some(pass) {
            (self.pass, self.present, self.next_bytes) = (Some(pass), take(&mut self.next), 0);
        }
    }

    pub(crate) fn note(&mut self, name: &SlotName) {
        if self.pass.is_some()
            && !planted(ClaimBug::JournalSkipped)
            && self.next.insert(name.clone())
        {
            self.next_bytes += size_of_val(name) + name.0.len();
            if self.next_bytes > BYTES_MAX {
                self.clear();
            }
        }
    }

    /// Returns the remaining names of the present pass.
    pub(crate) fn names(&self, after: Option<SlotName>) -> impl Iterator<Item = &SlotName> {
        self.present.range((
            after.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        ))
    }
}
