//! The contents that a safe place has confirmed, in a mesh with cold storage.
//!
//! A sleeping cold member answers no check. Without this list, the folder would take all older files
//! for lost, and would fill the small server with them. The list is a hint: without it, the folder
//! only sends more.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};

use meshwork_base::platform::{Beneath, is_absent};
use meshwork_store::content::ContentId;

use super::control;

/// The beginning of the hash of a content. The file of the list is a sequence of these.
type HashPrefix = [u8; 16];

/// The confirmed contents of one folder.
#[derive(Debug, Default)]
pub(super) struct ConfirmedContents {
    prefixes: BTreeSet<HashPrefix>,
    is_changed: bool,
}

/// The longest list that is read, with four million contents.
const LIST_BYTES_MAX: u64 = 64 << 20;

impl ConfirmedContents {
    /// Reads the list of an earlier run.
    pub(super) fn read(folder: &Beneath) -> Self {
        let mut bytes = Vec::new();
        let list = folder.open_file(&control::confirmed());
        let read = list.and_then(|it| it.take(LIST_BYTES_MAX).read_to_end(&mut bytes));
        if let Err(error) = read
            && !is_absent(&error)
        {
            tracing::debug!(%error, "the contents of the folder are confirmed anew");
        }

        Self {
            prefixes: bytes.as_chunks().0.iter().copied().collect(),
            is_changed: false,
        }
    }

    pub(super) fn contains(&self, id: ContentId) -> bool {
        self.prefixes.contains(&prefix_of(id))
    }

    pub(super) fn add(&mut self, id: ContentId) {
        self.is_changed |= self.prefixes.insert(prefix_of(id));
    }

    pub(super) fn remove(&mut self, id: ContentId) {
        self.is_changed |= self.prefixes.remove(&prefix_of(id));
    }

    /// Drops the contents that the folder no longer has, and returns the list if it has changed.
    pub(super) fn encode_changes(
        &mut self,
        present: impl Iterator<Item = ContentId>,
    ) -> Option<Vec<u8>> {
        let present = present.map(prefix_of);
        let kept = BTreeSet::from_iter(present.filter(|it| self.prefixes.contains(it)));
        let has_shrunk = kept.len() < self.prefixes.len();
        self.prefixes = kept;

        let is_due = std::mem::take(&mut self.is_changed) || has_shrunk;
        is_due.then(|| self.prefixes.iter().flatten().copied().collect())
    }
}

/// Replaces the list. It needs no flush, because a part of it is still true.
pub(super) fn write(folder: &Beneath, encoded: &[u8]) -> io::Result<()> {
    folder
        .create_anew(&control::confirmed())?
        .write_all(encoded)
}

fn prefix_of(id: ContentId) -> HashPrefix {
    *id.root.first_chunk().expect("a hash has 32 bytes")
}
