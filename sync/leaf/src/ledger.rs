//! The dot ledger: the dots that a leaf has used, as the mesh records them.
//!
//! A leaf keeps its replica id, its *writer*, across restarts, so that versions do not grow with
//! them. A restored or cloned store would thus draw the same dots again. Each run of a leaf
//! therefore has a random number, and a member records which run has drawn a dot before it merges
//! the dot. If another run has used it, the leaf makes its changes again as a new writer.
//!
//! After a restore, the old writer stays silent. If it continues, the new one belongs to a clone.

use meshwork_sync::internals::WriterVerdict;
use serde::{Deserialize, Serialize};

use crate::copies::{CounterTag, LeafDoubt, LeafFork, LeafVerdict, UploadTags, thin};
use crate::message::{SentChange, appended};

/// The writers of a leaf, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredLedger", into = "StoredLedger")]
pub struct DotLedger(Vec<Writer>);

/// The ranks and tags follow the writers, because release 0.2.0 has none.
#[derive(Serialize, Deserialize)]
struct StoredLedger(
    Vec<Writer>,
    #[serde(deserialize_with = "appended")] Vec<u64>,
    #[serde(deserialize_with = "appended")] Vec<Vec<CounterTag>>,
);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Writer {
    id: u64,
    /// It is greater than the ranks of all writers that were known at the first change of this one.
    #[serde(skip)]
    rank: u64,
    /// The last counter that any run has used.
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

/// The run of writes that are sent again long after they have left the queue.
pub(crate) const UNKNOWN_RUN: u64 = 0;
/// The number of recorded runs of a writer. An upload spans fewer, so that it can be repeated.
pub(crate) const RUNS_MAX: usize = 24;
pub(crate) const UPLOAD_RUNS_MAX: usize = RUNS_MAX / 2;
/// The number of writers for which runs are recorded, apart from the first.
const DETAILED_MAX: usize = 8;
/// Further writers retire older ones. With this many, release 0.2.0 accepts no unknown writer.
const WRITERS_MAX: usize = 128;

impl DotLedger {
    /// Judges a writer by one of its changes, and by the tags of the upload.
    pub fn judge(&self, writer: u64, change: &SentChange, tags: &UploadTags) -> LeafVerdict {
        let Some(writer) = self.writer(writer) else {
            return WriterVerdict::Continues;
        };
        if change.is_held {
            return writer.judge_held(change, tags);
        }

        // A snapshot of memory continues the run of its original, so the run alone proves no retry.
        let by_run = writer.judge_run(change);
        if by_run == WriterVerdict::Retries {
            writer.judge_tags(change, tags)
        } else {
            by_run
        }
    }

    /// Records that the run of a change has used its dots.
    pub fn record(&mut self, writer: u64, change: &SentChange) {
        let continues = self.judge(writer, change, &UploadTags::default());
        if continues == WriterVerdict::Continues && !change.is_held {
            let younger = self.0.iter_mut().skip_while(|it| it.id != writer).skip(1);
            younger.for_each(|it| it.is_clone = true);
        }

        let mut runs = Vec::new();
        if change.run != UNKNOWN_RUN {
            runs.push(Run {
                id: change.run,
                first: change.first,
                last: change.last,
            });
        }
        self.extend_writer(writer, change.last, runs);
    }

    /// Records the tags of changes whose dots are recorded.
    pub fn record_tags(&mut self, writer: u64, changes: &[SentChange], tags: &UploadTags) {
        if let Some(writer) = self.0.iter_mut().find(|it| it.id == writer) {
            let own_tag = |change: &SentChange| tags.since(change)?.first().copied();
            writer.add_tags(changes.iter().filter_map(own_tag).collect());
        }
    }

    /// Adds the dots that another member has recorded concurrently, in any order.
    pub fn join(&mut self, other: Self) {
        for theirs in other.0 {
            match self.0.iter_mut().find(|it| it.id == theirs.id) {
                Some(own) => own.join(theirs),
                None => self.0.push(theirs),
            }
        }

        self.0.sort_unstable_by_key(|it| (it.rank, it.id));
    }

    pub fn has_writer(&self, writer: u64) -> bool {
        self.writer(writer).is_some()
    }

    /// Adds the youngest writer, with the counters up to `last` as used.
    pub fn add_writer(&mut self, writer: u64, last: u64) {
        self.extend_writer(writer, last, Vec::new());

        // The first writer keeps its details, as most images of a device have it.
        for old in self.0.iter_mut().skip(1).rev().skip(DETAILED_MAX) {
            old.runs.clear();
            old.tags.clear();
        }
    }

    /// Returns the last counter that a writer has used.
    pub fn last_of(&self, writer: u64) -> u64 {
        self.writer(writer).map_or(0, |it| it.last)
    }

    /// Returns the writer that has to make room for another one. The first one always stays.
    pub fn next_to_retire(&self) -> Option<u64> {
        let is_full = self.0.len() >= WRITERS_MAX;
        self.0.get(1).filter(|_| is_full).map(|it| it.id)
    }

    /// Drops a writer. The caller has to remember it, because its dots would look unused.
    pub fn retire(&mut self, writer: u64) {
        self.0.retain(|it| it.id != writer);
    }

    /// Whether a writer follows a fork, has used no dot, and is not known as a clone.
    pub fn is_untried(&self, writer: u64) -> bool {
        let mut forks = self.0.iter().skip(1);
        forks.any(|it| it.id == writer && it.last == 0 && !it.is_clone)
    }

    /// Counts the writers after which an older one has continued.
    pub fn clones(&self) -> u64 {
        self.0.iter().filter(|it| it.is_clone).count() as u64
    }

    fn writer(&self, id: u64) -> Option<&Writer> {
        self.0.iter().find(|it| it.id == id)
    }

    fn extend_writer(&mut self, id: u64, last: u64, runs: Vec<Run>) {
        let next_rank = self.0.last().map_or(0, |it| it.rank.saturating_add(1));
        let rank = self.writer(id).map_or(next_rank, |it| it.rank);

        self.join(Self(vec![Writer {
            id,
            rank,
            last,
            runs,
            ..Writer::default()
        }]));
    }
}

impl From<StoredLedger> for DotLedger {
    fn from(StoredLedger(mut writers, ranks, tags): StoredLedger) -> Self {
        for (writer, tags) in writers.iter_mut().zip(tags) {
            writer.tags = tags;
        }

        // Release 0.2.0 drops the ranks, but keeps the order.
        for (index, writer) in writers.iter_mut().enumerate() {
            writer.rank = ranks.get(index).copied().unwrap_or(index as u64);
        }
        Self(writers)
    }
}

impl From<DotLedger> for StoredLedger {
    fn from(DotLedger(writers): DotLedger) -> Self {
        let ranks = writers.iter().map(|it| it.rank).collect();
        let tags = writers.iter().map(|it| it.tags.clone()).collect();
        Self(writers, ranks, tags)
    }
}

impl Writer {
    /// Judges a change by the runs that have used its dots.
    fn judge_run(&self, change: &SentChange) -> LeafVerdict {
        if self.horizon().is_some_and(|it| change.first <= it) {
            return WriterVerdict::Unknown(LeafDoubt::NoOwner);
        }

        let is_own = self.owners(change).any(|it| it == change.run);
        let is_foreign = self.owners(change).any(|it| it != change.run);
        let is_used = change.first <= self.last;

        match (is_own, is_foreign) {
            (true, false) => WriterVerdict::Retries,
            (false, true) => WriterVerdict::Forked(LeafFork::OtherRun),
            _ if is_used => WriterVerdict::Unknown(LeafDoubt::NoOwner),
            _ if self.is_clone => WriterVerdict::Forked(LeafFork::Clone),
            _ => WriterVerdict::Continues,
        }
    }

    /// Judges a change whose run has used its dots.
    fn judge_tags(&self, change: &SentChange, tags: &UploadTags) -> LeafVerdict {
        if change.run == UNKNOWN_RUN {
            return WriterVerdict::Retries;
        }
        tags.judge(change, &self.tags)
    }

    /// Judges a change that a member without a majority has merged. The leaf must not make it again,
    /// so the verdict is never a fork.
    fn judge_held(&self, change: &SentChange, tags: &UploadTags) -> LeafVerdict {
        if change.run == UNKNOWN_RUN {
            return WriterVerdict::Retries;
        }

        let by_tags = tags.judge(change, &self.tags);
        let has_other_tag = matches!(
            by_tags,
            WriterVerdict::Forked(_) | WriterVerdict::Unknown(LeafDoubt::Parted)
        );
        if has_other_tag || self.owners(change).any(|it| it != change.run) {
            return WriterVerdict::Unknown(LeafDoubt::Parted);
        }

        // The proof may have left the queue or the ledger, which matters only in an outdated store.
        let is_outdated = tags.next_counter().is_some_and(|it| it <= self.last);
        if !is_outdated {
            WriterVerdict::Retries
        } else if self.judge_run(change) == WriterVerdict::Unknown(LeafDoubt::NoOwner) {
            WriterVerdict::Unknown(LeafDoubt::Unproven)
        } else {
            by_tags
        }
    }

    /// Returns the recorded runs that have used any dot of a change.
    fn owners(&self, change: &SentChange) -> impl Iterator<Item = u64> {
        let overlaps = |it: &&Run| it.first <= change.last && change.first <= it.last;
        self.runs.iter().filter(overlaps).map(|it| it.id)
    }

    /// The last counter that a dropped run may have used. Up to it, a remaining run may only look
    /// like the owner.
    fn horizon(&self) -> Option<u64> {
        Some(self.runs.iter().rev().nth(RUNS_MAX)?.last)
    }

    fn join(&mut self, other: Self) {
        self.rank = self.rank.max(other.rank);
        self.last = self.last.max(other.last);
        self.is_clone |= other.is_clone;

        for run in other.runs {
            match self.runs.iter_mut().find(|it| it.id == run.id) {
                Some(own) => {
                    own.first = own.first.min(run.first);
                    own.last = own.last.max(run.last);
                }
                None => self.runs.push(run),
            }
        }

        // One further run stays, and marks the horizon.
        self.runs.sort_by_key(|it| (it.last, it.id));
        let surplus = self.runs.len().saturating_sub(RUNS_MAX + 1);
        self.runs.drain(..surplus);

        self.add_tags(other.tags);
    }

    fn add_tags(&mut self, tags: Vec<CounterTag>) {
        if tags.is_empty() {
            return;
        }

        self.tags.extend(tags);
        let ends_run = |last: u64| self.runs.iter().any(|it| it.last == last);
        thin(&mut self.tags, ends_run);
    }
}

#[cfg(test)]
mod tests;
