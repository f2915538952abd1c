//! Verifies the contents on the disk in the background, and repairs damaged ones.
//!
//! A damaged copy that no one reads would count as a good one until the last other copy is lost. The
//! node therefore reads each content once in 32 days: every three hours those whose hashes begin
//! with the next byte. It notes its progress on the disk, and catches up after it was switched off.

use std::sync::Arc;
use std::time::Duration;

use meshwork_base::platform::blocking;
use meshwork_base::wall_clock::now_s;
use meshwork_store::content::{ContentId, ContentStore, ReadContent};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::tasks::HolderTools;

/// The contents that are verified next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct VerifyTurn {
    /// The first byte of their hashes.
    first: u8,
    /// In seconds since 1970.
    due_s: u64,
}

/// The time between two turns, and for all 256 of them.
const TURN_S: u64 = 3 * 3_600;
const ROUND_S: u64 = 256 * TURN_S;
/// The time until the first turn of a node.
const FIRST_S: u64 = 600;
/// The number of groups that are verified without a pause: 8 MiB.
const GROUPS_AT_ONCE: u64 = 512;
/// The pause after these, in proportion to the time for reading them.
const PAUSES: u32 = 9;
/// The pauses before the attempts to repair a content.
const REPAIRS_AFTER_S: [u64; 6] = [0, 1, 2, 4, 8, 16];

impl VerifyTurn {
    /// Restores the turn from its note. The clock may have been set since, in either direction.
    fn restore(note: Option<&[u8]>, now_s: u64) -> Self {
        let noted = note.and_then(|note| serde_json::from_slice::<Self>(note).ok());
        let first = Self {
            first: 0,
            due_s: now_s + FIRST_S,
        };
        noted.unwrap_or(first).near(now_s)
    }

    /// Limits the turn to one round before the present time, and to one turn after it.
    fn near(self, now_s: u64) -> Self {
        let due_s = self
            .due_s
            .clamp(now_s.saturating_sub(ROUND_S), now_s + TURN_S);
        Self { due_s, ..self }
    }

    const fn next(self) -> Self {
        Self {
            first: self.first.wrapping_add(1),
            due_s: self.due_s + TURN_S,
        }
    }
}

/// Verifies all contents in turns, until the node stops.
pub(super) async fn verify_all(tools: HolderTools) {
    let stop = tools.contents.stopping();
    stop.run_until_cancelled(take_turns(&tools)).await;
}

async fn take_turns(tools: &HolderTools) -> Option<()> {
    let store = tools.contents.store();
    let note = on_disk(store, |store| store.read_verified().ok().flatten()).await?;
    let mut turn = VerifyTurn::restore(note.as_deref(), now_s());
    loop {
        let wait_s = turn.due_s.saturating_sub(now_s());
        sleep(Duration::from_secs(wait_s.min(TURN_S))).await;
        let listed = on_disk(store, move |store| store.list(turn.first)).await?;
        for content in listed.into_iter().filter(|content| content.is_whole) {
            if !is_intact(store, content.id).await? {
                repair(tools, content.id).await;
            }
        }
        turn = turn.next().near(now_s());
        let note = serde_json::to_vec(&turn).ok()?;
        if let Err(error) = on_disk(store, move |store| store.write_verified(&note)).await? {
            tracing::trace!(%error, "the progress of the verification was not noted");
        }
    }
}

/// Reads a whole content with pauses. Damaged groups count as missing afterwards.
async fn is_intact(store: &Arc<ContentStore>, id: ContentId) -> Option<bool> {
    let (mut next, mut is_intact) = (0, true);
    while next < id.shape().groups() {
        let groups = next..id.shape().groups().min(next + GROUPS_AT_ONCE);
        next = groups.end;
        let begun = Instant::now();
        // The content is closed during the pauses, because an open one cannot be deleted.
        let verify = on_disk(store, move |store| match store.find(id)? {
            Some(content) => content.verify(groups).map(Some),
            None => Ok(None),
        });
        match verify.await? {
            Ok(Some(())) => {}
            // The content was deleted meanwhile.
            Ok(None) => return Some(true),
            Err(ReadContent::Missing | ReadContent::Damaged) => is_intact = false,
            Err(ReadContent::Io(error)) => {
                tracing::warn!(content = %id, %error, "the content of a file cannot be read: check the disk of the data folder");
                break;
            }
        }
        sleep(PAUSES * begun.elapsed()).await;
    }
    Some(is_intact)
}

/// Fetches the damaged groups of a content. This is tried for some time, because a node that has
/// just started has no links yet. If it fails, another holder will find that this node lacks the
/// content, and ask it to fetch them.
async fn repair(tools: &HolderTools, id: ContentId) {
    for pause_s in REPAIRS_AFTER_S {
        sleep(Duration::from_secs(pause_s)).await;
        let holders = tools.contents.likely_holders(id).await;
        match tools.fetch(id, holders, None).await {
            Ok(_) => return,
            Err(error) => tracing::debug!(content = %id, %error, "a content is repaired later"),
        }
    }
}

/// Runs work with the store that waits for the disk. Returns `None` if it panics.
async fn on_disk<T: Send + 'static>(
    store: &Arc<ContentStore>,
    work: impl FnOnce(&ContentStore) -> T + Send + 'static,
) -> Option<T> {
    let store = Arc::clone(store);
    blocking(move || work(&store)).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_catches_up_at_most_one_round_and_survives_a_wrong_clock() {
        let now_s = 1_800_000_000;
        let restored = |due_s| {
            let note = serde_json::to_vec(&VerifyTurn { first: 7, due_s }).unwrap();
            let turn = VerifyTurn::restore(Some(&note), now_s);
            assert_eq!(turn.first, 7);
            turn.due_s
        };
        assert_eq!(restored(now_s - 5), now_s - 5);
        assert_eq!(restored(0), now_s - ROUND_S);
        assert_eq!(restored(u64::MAX), now_s + TURN_S);
        let anew = VerifyTurn::restore(Some(b"damaged"), now_s);
        assert_eq!((anew.first, anew.due_s), (0, now_s + FIRST_S));
    }
}
