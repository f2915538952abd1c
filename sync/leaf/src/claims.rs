//! The dots that a leaf has used, as the mesh records them.
//!
//! A leaf keeps its replica id, its *writer*, across restarts, so that versions do not grow with
//! them. A restored or cloned store would thus draw the same dots again. Each run of a leaf
//! therefore has a random number, and a member records which run has drawn a dot before it merges
//! the dot. If another run has claimed it, the leaf makes its changes again as a new writer.
//!
//! After a restore, the old writer stays silent. If it continues, the new one belongs to a clone.

use serde::{Deserialize, Serialize};

use crate::copies::{CounterTag, RetryVerdict, UploadTags, thin};
use crate::message::{SentChange, appended};

/// The writers of a leaf, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredClaims", into = "StoredClaims")]
pub struct Claims(Vec<Writer>);

/// The ranks and tags follow the writers, because release 0.2.0 has none.
#[derive(Serialize, Deserialize)]
struct StoredClaims(
    Vec<Writer>,
    #[serde(deserialize_with = "appended")] Vec<u64>,
    #[serde(deserialize_with = "appended")] Vec<Vec<CounterTag>>,
);

/// The operations of a member on the list of writers.
#[derive(Debug)]
pub struct Writers<'a>(pub &'a mut Claims);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Writer {
    id: u64,
    /// It is greater than the ranks of all writers that were known at the first claim of this one.
    #[serde(skip)]
    rank: u64,
    /// The last counter that any run has claimed.
    last: u64,
    /// The latest runs, by their last counters.
    runs: Vec<Run>,
    is_clone: bool,
    #[serde(skip)]
    tags: Vec<CounterTag>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    id: u64,
    first: u64,
    last: u64,
}

/// The state of the dots of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    Free,
    /// The run of the change has claimed them.
    Own,
    Foreign,
    /// Their run is no longer recorded, or two runs have claimed them at once.
    Ambiguous,
    /// They are free, but the writer belongs to a clone.
    Cloned,
}

/// The run of writes that are sent again long after they have left the queue.
pub(crate) const UNKNOWN_RUN: u64 = 0;
/// The number of recorded runs of a writer. An upload spans fewer, so that it can be repeated.
pub(crate) const RUNS_MAX: usize = 24;
pub(crate) const UPLOAD_RUNS_MAX: usize = RUNS_MAX / 2;
/// The number of writers for which runs are recorded, apart from the first.
const DETAILED_MAX: usize = 8;
/// Further writers retire older ones. With this many, release 0.2.0 accepts no unknown writer.
const WRITERS_MAX: usize = 128;

impl Claims {
    fn writer(&self, id: u64) -> Option<&Writer> {
        self.0.iter().find(|it| it.id == id)
    }

    pub fn has_writer(&self, writer: u64) -> bool {
        self.writer(writer).is_some()
    }

    pub fn judge(&self, writer: u64, change: &SentChange) -> Claim {
        match self.writer(writer) {
            None => Claim::Free,
            Some(_) if change.is_held => Claim::Own,
            Some(writer) => writer.judge(change),
        }
    }

    pub fn claim(&mut self, writer: u64, change: &SentChange) {
        if !change.is_held && self.judge(writer, change) == Claim::Free {
            let younger = self.0.iter_mut().skip_while(|it| it.id != writer).skip(1);
            younger.for_each(|it| it.is_clone = true);
        }
        let &SentChange {
            run: id,
            first,
            last,
            ..
        } = change;
        let runs = Vec::from_iter((id != UNKNOWN_RUN).then_some(Run { id, first, last }));
        self.add(writer, last, runs);
    }

    fn add(&mut self, id: u64, last: u64, runs: Vec<Run>) {
        let next = self.0.last().map_or(0, |it| it.rank.saturating_add(1));
        let rank = self.writer(id).map_or(next, |it| it.rank);
        self.join(Self(vec![Writer {
            id,
            rank,
            last,
            runs,
            ..Writer::default()
        }]));
    }

    /// Adds the claims that another member has recorded concurrently, in any order.
    pub fn join(&mut self, other: Self) {
        for theirs in other.0 {
            match self.0.iter_mut().find(|it| it.id == theirs.id) {
                Some(own) => own.join(theirs),
                None => self.0.push(theirs),
            }
        }
        self.0.sort_unstable_by_key(|it| (it.rank, it.id));
    }
}

impl Writers<'_> {
    /// Adds the youngest writer, with the counters up to `last` as used, and drops the runs of old ones.
    pub fn add(&mut self, writer: u64, last: u64) {
        self.0.add(writer, last, Vec::new());
        let old = self.0.0.iter_mut().skip(1).rev().skip(DETAILED_MAX);
        old.for_each(|it| (it.runs, it.tags) = Default::default());
    }

    /// Returns the last counter that a writer has claimed.
    pub fn last_of(&self, writer: u64) -> u64 {
        self.0.writer(writer).map_or(0, |it| it.last)
    }

    /// Examines a change that [`Claims::judge`] takes for a retry.
    pub fn examine(&self, writer: u64, change: &SentChange, tags: &UploadTags) -> RetryVerdict {
        let Some(writer) = self.0.writer(writer).filter(|_| change.run != UNKNOWN_RUN) else {
            return RetryVerdict::Same;
        };
        let verdict = tags.verdict(change, &writer.tags);
        if !change.is_held {
            return verdict;
        }
        // A member without a majority has merged the change, so the leaf must not make it again.
        // Its proof may have left the queue or the record, which matters only in an outdated store.
        if matches!(verdict, RetryVerdict::Other | RetryVerdict::Parted)
            || writer.owners(change).any(|it| it != change.run)
        {
            RetryVerdict::Parted
        } else if tags.next_counter().is_none_or(|it| it > writer.last) {
            RetryVerdict::Same
        } else if writer.judge(change) == Claim::Ambiguous {
            RetryVerdict::Unproven
        } else {
            verdict
        }
    }

    /// Records the tags of claimed changes.
    pub fn record_tags(&mut self, writer: u64, changes: &[SentChange], tags: &UploadTags) {
        if let Some(writer) = self.0.0.iter_mut().find(|it| it.id == writer) {
            let tags = changes
                .iter()
                .filter_map(|it| tags.since(it)?.first().copied());
            writer.add_tags(tags.collect());
        }
    }

    /// Returns the writer that has to make room for another one. The first stays, as most images have it.
    pub fn next_to_retire(&self) -> Option<u64> {
        let all = &self.0.0;
        all.get(1)
            .filter(|_| all.len() >= WRITERS_MAX)
            .map(|it| it.id)
    }

    /// Drops a writer. The caller has to remember it, because its dots would look free.
    pub fn retire(&mut self, writer: u64) {
        self.0.0.retain(|it| it.id != writer);
    }

    /// Whether a writer belongs to a copy that has claimed nothing, and is not known as a clone.
    pub fn is_untried(&self, writer: u64) -> bool {
        let mut copies = self.0.0.iter().skip(1);
        copies.any(|it| it.id == writer && it.last == 0 && !it.is_clone)
    }

    /// Counts the writers after which an older one has continued.
    pub fn clones(&self) -> u64 {
        self.0.0.iter().filter(|it| it.is_clone).count() as u64
    }
}

impl From<StoredClaims> for Claims {
    fn from(StoredClaims(mut writers, ranks, tags): StoredClaims) -> Self {
        writers
            .iter_mut()
            .zip(tags)
            .for_each(|(writer, tags)| writer.tags = tags);
        for (index, writer) in writers.iter_mut().enumerate() {
            writer.rank = ranks.get(index).copied().unwrap_or(index as u64);
        }
        Self(writers)
    }
}

impl From<Claims> for StoredClaims {
    fn from(Claims(writers): Claims) -> Self {
        let ranks = writers.iter().map(|it| it.rank).collect();
        let tags = writers.iter().map(|it| it.tags.clone()).collect();
        Self(writers, ranks, tags)
    }
}

impl Writer {
    /// Returns the recorded runs that have claimed any dot of a change.
    fn owners(&self, change: &SentChange) -> impl Iterator<Item = u64> {
        let overlaps = |it: &&Run| it.first <= change.last && change.first <= it.last;
        self.runs.iter().filter(overlaps).map(|it| it.id)
    }

    fn judge(&self, change: &SentChange) -> Claim {
        let is_own = self.owners(change).any(|it| it == change.run);
        match (is_own, self.owners(change).any(|it| it != change.run)) {
            _ if self.horizon().is_some_and(|it| change.first <= it) => Claim::Ambiguous,
            (true, false) => Claim::Own,
            (false, true) => Claim::Foreign,
            _ if change.first <= self.last => Claim::Ambiguous,
            _ if self.is_clone => Claim::Cloned,
            _ => Claim::Free,
        }
    }

    fn join(&mut self, other: Self) {
        self.rank = self.rank.max(other.rank);
        self.last = self.last.max(other.last);
        self.is_clone |= other.is_clone;
        for run in other.runs {
            match self.runs.iter_mut().find(|it| it.id == run.id) {
                Some(own) => {
                    (own.first, own.last) = (own.first.min(run.first), own.last.max(run.last))
                }
                None => self.runs.push(run),
            }
        }
        self.runs.sort_by_key(|it| (it.last, it.id));
        // One further run stays, and marks the horizon.
        self.runs
            .drain(..self.runs.len().saturating_sub(RUNS_MAX + 1));
        self.add_tags(other.tags);
    }

    fn add_tags(&mut self, tags: Vec<CounterTag>) {
        if !tags.is_empty() {
            self.tags.extend(tags);
            thin(&mut self.tags, |last| {
                self.runs.iter().any(|it| it.last == last)
            });
        }
    }

    /// The last counter that a dropped run may have claimed. Up to it, a remaining run may only look
    /// like the owner.
    fn horizon(&self) -> Option<u64> {
        Some(self.runs.iter().rev().nth(RUNS_MAX)?.last)
    }
}

#[cfg(test)]
mod tests;
