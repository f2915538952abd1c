//! The marks of a consumer: the entries that it has confirmed.
//!
//! One key has the marks of one log for 17 minutes of its ids, like a bundle. The key is a set, so
//! confirmations at different members merge. Each element has the hashes of the ids of one batch.

use std::collections::BTreeSet;

use meshwork_crdt::{ApplyOp, Draft, Object, Op};
use meshwork_sync::{EntryId, Key};
use serde::{Deserialize, Serialize};

use super::position::MARKS;
use crate::event_log::LogEntry;

/// The first eight bytes of a BLAKE3 hash.
pub(super) type MarkHash = [u8; 8];

/// One log, and the 17 minutes whose marks share a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct MarkGroup {
    log: MarkHash,
    period: u32,
}

/// The marks that one batch adds to a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NewMarks {
    ids: Vec<MarkHash>,
    /// The latest deadline of the entries, or `None` if an entry does not expire.
    expires_ms: Option<u64>,
}

/// The confirmed entries of one group.
#[derive(Debug)]
pub(super) struct StoredMarks(BTreeSet<MarkHash>);

/// The bits of a timestamp below the seven hexadecimal digits of a period.
const PERIOD_SHIFT: u32 = 36;
/// The time by which marks outlive their entries, because the clocks of members differ.
const GRACE_MS: u64 = 3_600_000;

pub(super) fn mark_hash(parts: &[&[u8]]) -> MarkHash {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes());
        hasher.update(part);
    }

    let mut hash = MarkHash::default();
    hasher.finalize_xof().fill(&mut hash);
    hash
}

fn mark_of(id: EntryId) -> MarkHash {
    mark_hash(&[id.to_string().as_bytes()])
}

impl MarkGroup {
    pub(super) fn of(log: &Key, id: EntryId) -> Self {
        let period = id.at().to_bits() >> PERIOD_SHIFT;
        Self {
            log: mark_hash(&[log.namespace().as_bytes(), log.name()]),
            period: u32::try_from(period).unwrap_or(u32::MAX),
        }
    }

    /// Returns the end of the key of these marks.
    pub(super) fn name(self) -> String {
        let log = u64::from_be_bytes(self.log);
        format!("{MARKS}{log:016x}-{:07x}", self.period)
    }
}

impl NewMarks {
    pub(super) const fn new() -> Self {
        Self {
            ids: Vec::new(),
            expires_ms: Some(0),
        }
    }

    pub(super) fn add(&mut self, entry: &LogEntry) {
        self.ids.push(mark_of(entry.id));
        self.expires_ms = later(self.expires_ms, entry.expires_ms);
    }

    /// Adds the marks to their key, which then lasts as long as any of its entries.
    pub(super) fn write(&self, draft: &mut Draft<'_>) -> Result<(), ApplyOp> {
        let mut deadline = self.expires_ms.map(|at_ms| at_ms.saturating_add(GRACE_MS));
        if draft.object().has_value() {
            deadline = later(deadline, draft.object().expires_ms());
        }

        draft.apply(&Op::Insert(self.ids.concat()))?;
        if let Some(at_ms) = deadline {
            let covers = draft.object().version().clone();
            draft.apply(&Op::Expire { at_ms, covers })?;
        }
        Ok(())
    }
}

impl StoredMarks {
    pub(super) fn read(object: &Object) -> Self {
        let batches = object.as_set().into_iter().flat_map(|set| set.iter());
        let marks = batches.flat_map(|batch| batch.as_chunks().0);
        Self(marks.copied().collect())
    }

    pub(super) fn contains(&self, id: EntryId) -> bool {
        !self.0.is_empty() && self.0.contains(&mark_of(id))
    }
}

/// Returns the later of two deadlines. `None` stands for no deadline.
fn later(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    Some(one?.max(other?))
}
