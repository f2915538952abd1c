//! Deletes the keys of packs that no longer have a record in the queue.
//!
//! Most of these keys have a mark. An old mark is first changed to "to be deleted". If the node
//! that created it was only paused, its transaction then fails. A write that seemed to have failed
//! may also arrive later, when its node returns. All keys are therefore compared with the records
//! from time to time.

use std::collections::BTreeSet;

use futures::future::join_all;

use super::handle::{JobQueue, QueueError};
use super::packs::TO_BE_DELETED;
use super::records::{JobEntry, PACKS, QueuePart, mark_key};
use crate::strong::records::{decode, encode, put, unchanged};
use crate::strong::{KeyOp, Owner};

/// Age after which a mark counts as abandoned.
const MARK_LASTS_MS: u64 = 60_000;
/// Maximum number of packs that are deleted at once.
const CLEARED_AT_ONCE: u32 = 64;

impl JobQueue {
    /// Deletes packs that have a mark and no longer have a record. Returns the number of remaining
    /// marks.
    #[doc(hidden)]
    pub async fn clear(&self, now_ms: u64) -> Result<usize, QueueError> {
        let marks = self
            .list_some(QueuePart::Packs, None, CLEARED_AT_ONCE)
            .await?;
        let (count, begin) = (marks.len(), QueuePart::Packs.of(&self.name));
        let mut dead = Vec::new();
        for (mark, found) in marks {
            let made_ms = decode::<u64>(&found.value).unwrap_or(TO_BE_DELETED);
            if made_ms == TO_BE_DELETED {
                dead.push(mark);
            } else if now_ms.abs_diff(made_ms) > MARK_LASTS_MS {
                // From here on, the node that created the mark cannot use the pack any more.
                let over = put(&mark, encode(&TO_BE_DELETED), Owner::Nobody);
                self.change(vec![unchanged(mark, found.revision)], vec![over])
                    .await?;
            }
        }
        let deleted = dead.into_iter().map(|mark| async {
            let name = mark.name().strip_prefix(begin.as_bytes());
            let name = name.and_then(|name| str::from_utf8(name).ok());
            self.delete_pack(name?).await.ok()?;
            Some(KeyOp::Delete { key: mark })
        });
        let deleted: Vec<KeyOp> = join_all(deleted).await.into_iter().flatten().collect();
        let left = count - deleted.len();
        if !deleted.is_empty() {
            self.change(vec![], deleted).await?;
        }
        Ok(left)
    }

    /// Marks keys that have neither a record nor a mark. Returns the number of keys on the
    /// reachable members.
    #[doc(hidden)]
    pub async fn mark_strays(&self) -> Result<usize, QueueError> {
        let begin = format!("{}/", self.name);
        let packs = self.strong.mesh.without_session().namespace(PACKS)?;
        let (mut listed, mut names) = (packs.names(&begin), BTreeSet::new());
        while let Some(key) = listed.next().await? {
            let name = key.name().strip_prefix(begin.as_bytes());
            names.extend(name.map(<[u8]>::to_vec));
        }
        let count = names.len();
        // A key has a mark from before it is written until its record exists, so marks must be read
        // first.
        for part in [
            QueuePart::Packs,
            QueuePart::Wait,
            QueuePart::Later,
            QueuePart::Failed,
        ] {
            let mut after = None;
            while !names.is_empty() {
                let page = self.list(part, after).await?;
                let Some((last, _)) = page.last() else {
                    break;
                };
                after = Some(last.clone());
                let marks = QueuePart::Packs.of(&self.name);
                for (key, found) in page {
                    if let Some(marked) = key.name().strip_prefix(marks.as_bytes()) {
                        names.remove(marked);
                    } else if let Some(JobEntry::Pack(pack)) = JobEntry::decode(&found.value) {
                        names.remove(pack.name.as_bytes());
                    }
                }
            }
        }
        let strays = names.iter().filter_map(|name| str::from_utf8(name).ok());
        let marks = strays.take(CLEARED_AT_ONCE as usize).map(|name| {
            let mark = mark_key(&self.name, name)?;
            Ok(put(&mark, encode(&TO_BE_DELETED), Owner::Nobody))
        });
        let marks = marks.collect::<Result<Vec<KeyOp>, QueueError>>()?;
        if !marks.is_empty() {
            tracing::debug!(
                queue = self.name,
                strays = marks.len(),
                "packs without a record are marked for deletion"
            );
            self.change(vec![], marks).await?;
        }
        Ok(count)
    }
}
