//! Sequences, and their return to short numbers after a jump.
//!
//! A recovery or restore moves every sequence to [`JUMPED`] or beyond. Before that, it records the
//! last number in a *mark*. An operator can continue the sequence between its mark and [`JUMPED`],
//! where no number is known to be issued. A mark is a strong key with a decimal number, so earlier
//! releases replicate, save and merge it.

use std::collections::BTreeMap;

use meshwork_sync::{Key, is_own};

use super::{SEQUENCES_MAX, State};
use crate::backup::Backup;
use crate::command::{
    Found, Full, KeyOp, Outcome, Owner, Refusal, Request, Revision, SessionId, Transaction,
};
use crate::floor::{FLOOR_MAX, RESTORES};
use crate::message::COUNTS_PER_ERA;
use crate::sessions::Answer;

/// The numbers of a sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SequenceStatus {
    /// The name of the sequence.
    pub sequence: Key,
    /// The last number that is known to be issued, or 0. The long numbers after the jump of a
    /// recovery or restore do not count.
    pub last_known: u64,
    /// The number that the next draw returns.
    pub next: u64,
}

/// The greatest number at which a sequence can be continued.
pub const CONTINUE_MAX: u64 = 1_000_000_000_000;

/// The lowest number to which sequences jump.
const JUMPED: u64 = COUNTS_PER_ERA;

impl State {
    pub(super) fn draw(&mut self, sequence: Key, count: u32) -> Answer {
        let last = self.counter(&sequence)?;
        let end = last.checked_add(count.into());
        // A continued sequence ends before the numbers that it has issued after a jump.
        let repeats =
            |end| last < JUMPED && end >= JUMPED && self.get(&mark_key(&sequence)).is_some();
        let end = end
            .filter(|end| !repeats(*end))
            .ok_or(Refusal::Full(Full::Sequences))?;
        self.kept.sequences.insert(sequence, end);
        Ok(Outcome::Drawn { first: last + 1 })
    }

    pub(super) fn continue_at(&mut self, session: SessionId, sequence: Key, next: u64) -> Answer {
        // Queues order their jobs by a sequence, and nodes cache ranges of it.
        if is_own(sequence.namespace()) {
            let namespace = sequence.namespace().into();
            return Err(Refusal::Reserved { namespace });
        }
        if next > CONTINUE_MAX {
            return Err(Refusal::Full(Full::Sequences));
        }
        let counter = self.counter(&sequence)?;
        let last = last_known(counter, self.revision(), self.get(&mark_key(&sequence)));
        if next > last {
            self.put_mark(session, mark(&sequence, last))?;
            self.kept.sequences.insert(sequence, next - 1);
            if counter >= JUMPED {
                // The next restore jumps beyond the revision, and thus beyond the long numbers.
                self.kept.revision = self.revision().max(Revision(counter.min(FLOOR_MAX)));
            }
        }
        Ok(Outcome::Drawn {
            first: last.saturating_add(1),
        })
    }

    /// Returns the marks to write before a jump.
    pub(crate) fn sequence_marks(&self) -> Vec<(Key, Vec<u8>)> {
        marks_of(&list(&self.kept.sequences, self.revision(), |key| {
            self.get(key)
        }))
    }

    pub(super) fn put_mark(&mut self, session: SessionId, (key, value): (Key, Vec<u8>)) -> Answer {
        let owner = Owner::Nobody;
        let change = Transaction {
            then: vec![KeyOp::Put { key, value, owner }],
            ..Transaction::default()
        };
        self.request(session, Request::Transact(change))
    }

    /// Returns the number before the next one, unless the sequence is new and the group is full.
    fn counter(&self, sequence: &Key) -> Result<u64, Refusal> {
        let sequences = &self.kept.sequences;
        let new = (sequences.len() < SEQUENCES_MAX).then_some(self.sequences_after);
        sequences
            .get(sequence)
            .copied()
            .or(new)
            .ok_or(Refusal::Full(Full::Sequences))
    }
}

/// Returns the sequences of applications in a backup.
pub fn sequences_in(backup: &Backup) -> Vec<SequenceStatus> {
    list(&backup.sequences, backup.revision, |key| {
        let at = backup.keys.binary_search_by(|(it, _)| it.cmp(key)).ok()?;
        Some(&backup.keys.get(at)?.1)
    })
}

/// Returns the strong keys that record the last known numbers of these sequences.
pub fn marks_of(sequences: &[SequenceStatus]) -> Vec<(Key, Vec<u8>)> {
    let used = sequences.iter().filter(|it| it.last_known > 0);
    used.map(|it| mark(&it.sequence, it.last_known)).collect()
}

fn list<'a>(
    counters: &BTreeMap<Key, u64>,
    revision: Revision,
    get: impl Fn(&Key) -> Option<&'a Found>,
) -> Vec<SequenceStatus> {
    let status = |(sequence, counter): (&Key, &u64)| SequenceStatus {
        sequence: sequence.clone(),
        last_known: last_known(*counter, revision, get(&mark_key(sequence))),
        next: counter.saturating_add(1),
    };
    counters
        .iter()
        .filter(|(it, _)| !is_own(it.namespace()))
        .map(status)
        .collect()
}

fn last_known(counter: u64, revision: Revision, mark: Option<&Found>) -> u64 {
    let marked = mark.and_then(|it| str::from_utf8(&it.value).ok()?.parse().ok());
    // Revisions jump together with the sequences.
    let has_jumped = counter.min(revision.0) >= JUMPED;
    marked
        .unwrap_or(0)
        .max(if has_jumped { 0 } else { counter })
}

fn mark(sequence: &Key, last: u64) -> (Key, Vec<u8>) {
    (mark_key(sequence), last.to_string().into_bytes())
}

fn mark_key(sequence: &Key) -> Key {
    // The name of a sequence can be as long as a key.
    let hash = blake3::hash(&[sequence.namespace().as_bytes(), b"/", sequence.name()].concat());
    Key::new(RESTORES, format!("sequence/{hash}").as_bytes()).expect("the name is short")
}
