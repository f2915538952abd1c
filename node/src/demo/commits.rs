//! Information that the authors exchange besides the document: the author and the number of each
//! commit.
//!
//! The text itself travels only through the mesh. This information lets an author recognize a chunk
//! that arrives, wait for exactly the commits on which its next step is based, and measure how long
//! they took to arrive.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use meshwork_base::locked::Locked;

/// A commit, with its number in the count of its author, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Commit {
    pub(super) author: usize,
    pub(super) number: u64,
}

/// All commits so far.
#[derive(Debug, Default)]
pub(super) struct Commits {
    told: Locked<Told>,
}

#[derive(Debug, Default)]
struct Told {
    by_hash: BTreeMap<[u8; 32], (Commit, Option<Instant>)>,
    ended: BTreeMap<usize, u64>,
    waits: Vec<Duration>,
}

impl Commits {
    /// Records a chunk that is about to be written.
    pub(super) fn announce(&self, chunk: &[u8], commit: Commit) {
        let hash = *blake3::hash(chunk).as_bytes();
        self.told.lock().by_hash.insert(hash, (commit, None));
    }

    /// Records that the node of the author has acknowledged a chunk.
    pub(super) fn acknowledged(&self, chunk: &[u8]) {
        if let Some((_, at)) = self
            .told
            .lock()
            .by_hash
            .get_mut(blake3::hash(chunk).as_bytes())
        {
            *at = Some(Instant::now());
        }
    }

    /// The commit of a chunk. `None` if no author wrote the chunk, which means that the mesh has
    /// invented it.
    pub(super) fn find(&self, chunk: &[u8]) -> Option<Commit> {
        let told = self.told.lock();
        told.by_hash
            .get(blake3::hash(chunk).as_bytes())
            .map(|(commit, _)| *commit)
    }

    /// Records that the other author has received a chunk. This may happen before the chunk's own
    /// author receives the acknowledgement.
    pub(super) fn arrived(&self, chunk: &[u8]) {
        let mut told = self.told.lock();
        if let Some((_, at)) = told.by_hash.get(blake3::hash(chunk).as_bytes()) {
            let wait = at.map_or(Duration::ZERO, |at| at.elapsed());
            told.waits.push(wait);
        }
    }

    /// Records that an author is done, and how many commits it made.
    pub(super) fn end(&self, author: usize, commits: u64) {
        self.told.lock().ended.insert(author, commits);
    }

    /// The number of commits that an author made, once it is done.
    pub(super) fn ended(&self, author: usize) -> Option<u64> {
        self.told.lock().ended.get(&author).copied()
    }

    /// The number of commits of both authors.
    pub(super) fn len(&self) -> usize {
        self.told.lock().by_hash.len()
    }

    /// The times from the acknowledgement of a commit by the node of its author until the other
    /// author received it from its own node: a percentile, in milliseconds.
    pub(super) fn arrival_ms(&self, percent: usize) -> f64 {
        let mut waits = self.told.lock().waits.clone();
        waits.sort_unstable();
        percentile(&waits, percent).as_secs_f64() * 1e3
    }
}

/// A percentile of sorted figures. If there are none, it is zero.
pub(crate) fn percentile<T: Copy + Default>(sorted: &[T], percent: usize) -> T {
    let place = sorted.len().saturating_sub(1) * percent / 100;
    sorted.get(place).copied().unwrap_or_default()
}
