//! The dots that a leaf has used, as the mesh records them.
//!
//! A leaf keeps its replica id, its *writer*, across restarts, so that versions do not grow with
//! them. A restored or cloned store would thus draw the same dots again. Each run of a leaf
//! therefore has a random number, and a member records which run has drawn a dot before it merges
//! the dot. If another run has claimed it, the leaf makes its changes again as a new writer.
//!
//! After a restore, the old writer stays silent. If it continues, the new one belongs to a clone.

use serde::{Deserialize, Serialize};

use crate::message::SentChange;

/// The writers of a leaf, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims(Vec<Writer>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Writer {
    id: u64,
    /// The last counter that any run has claimed.
    last: u64,
    /// The latest runs, by their last counters.
    runs: Vec<Run>,
    is_clone: bool,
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
/// This also limits the replica ids that a hostile leaf can add to a key.
const WRITERS_MAX: usize = 128;

impl Claims {
    pub fn has_writer(&self, writer: u64) -> bool {
        self.0.iter().any(|it| it.id == writer)
    }

    pub fn judge(&self, writer: u64, change: &SentChange) -> Claim {
        let Some(writer) = self.0.iter().find(|it| it.id == writer) else {
            return if self.0.len() < WRITERS_MAX {
                Claim::Free
            } else {
                Claim::Cloned
            };
        };
        let runs = || {
            writer
                .runs
                .iter()
                .filter(|it| it.first <= change.last && change.first <= it.last)
        };
        let is_own = runs().any(|it| it.id == change.run);
        match (is_own, runs().any(|it| it.id != change.run)) {
            _ if change.is_held => Claim::Own,
            _ if writer.horizon().is_some_and(|it| change.first <= it) => Claim::Ambiguous,
            (true, false) => Claim::Own,
            (false, true) => Claim::Foreign,
            _ if change.first <= writer.last => Claim::Ambiguous,
            _ if writer.is_clone => Claim::Cloned,
            _ => Claim::Free,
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
        self.join(Self(vec![Writer {
            id: writer,
            last,
            runs,
            is_clone: false,
        }]));
    }

    /// Adds the claims that another member has recorded concurrently.
    ///
    /// Writers that only `other` knows count as younger, so members must join in the same order.
    pub fn join(&mut self, other: Self) {
        for theirs in other.0 {
            match self.0.iter_mut().find(|it| it.id == theirs.id) {
                Some(own) => own.join(theirs),
                None => self.0.push(theirs),
            }
        }
        let old = self.0.iter_mut().skip(1).rev().skip(DETAILED_MAX);
        old.for_each(|it| it.runs.clear());
    }
}

impl Writer {
    fn join(&mut self, other: Self) {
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
    }

    /// The last counter that a dropped run may have claimed. Up to it, a remaining run may only look
    /// like the owner.
    fn horizon(&self) -> Option<u64> {
        Some(self.runs.iter().rev().nth(RUNS_MAX)?.last)
    }
}

#[cfg(test)]
mod tests;
