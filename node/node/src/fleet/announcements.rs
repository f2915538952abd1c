//! Two copies of a store can give a waiting reading different times, and thus different keys.
//!
//! A member therefore announces each batch of a backlog on a majority, and then looks for a rival.
//! Of two copies that send at once, at least one sees the other, and waits for its position.

use meshwork_leaf_core::{ReadingBatch, RunPositions, encode};
use serde::{Deserialize, Serialize};

/// A batch that a member is about to write. The order of the fields is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Announcement {
    /// The run and the number of its first new reading.
    first: String,
    /// A hash of the ids of its new readings.
    ids: [u8; 8],
    at_ms: u64,
}

/// The time after which a member counts as having given up its batch.
const LASTS_MS: u64 = 10_000;
const KEPT: usize = 8;

impl Announcement {
    /// Returns `None` if the mesh has all readings of the batch.
    pub(super) fn of(batch: &ReadingBatch, positions: &RunPositions, at_ms: u64) -> Option<Self> {
        let ids = Vec::from_iter(batch.entries_after(positions).map(|it| it.0));
        Some(Self {
            first: ids.first()?.to_string().rsplit('-').next()?.to_owned(),
            ids: *blake3::hash(&encode(&ids)).as_bytes().first_chunk()?,
            at_ms,
        })
    }

    pub(super) fn has_rival(&self, all: &[Self]) -> bool {
        all.iter().any(|it| {
            it.first == self.first && it.ids != self.ids && it.at_ms.abs_diff(self.at_ms) < LASTS_MS
        })
    }

    pub(super) fn add_to(self, all: &mut Vec<Self>) {
        all.retain(|it| it.at_ms.abs_diff(self.at_ms) < LASTS_MS);
        all.insert(0, self);
        all.truncate(KEPT);
    }
}
