//! Changes that a limited member has voided, with a version that names dots before they are recorded.
//!
//! Such a change would pass for a retry. The member therefore leaves its dots unrecorded, so that the
//! evidence stays. If the version names a dot that the leaf has not even drawn, the leaf makes the
//! change again as a new writer. Any other version may stem from an earlier attempt, whose
//! record has reached no majority, so the change is refused.

use futures::future::join_all;
use meshwork_crdt::{CausalContext, Dot, Object};
use meshwork_leaf_core::internals::{RECHECK_MS, UploadTags};
use meshwork_leaf_core::{Outcome, Refusal, SentChange, Usage, may_write};
use meshwork_sync::internals::{may_be_forged, names_future_dot, shows_effect};
use meshwork_sync::{Key, Level};

use super::Uploader;
use super::merging::{KEYS_AT_ONCE, by_key};
use crate::fleet::records::LeafRecord;

impl Uploader<'_> {
    /// Returns the number and the outcome of the first void change of the upload.
    pub(super) async fn find_void(
        &self,
        tags: &UploadTags,
        mut usage: Usage,
    ) -> Option<(u64, Outcome)> {
        // A throttled upload records no dot, and must not cause reads.
        usage.take(self.allowance, self.wall_ms, 0).ok()?;
        let (mut keys, mut void) = (by_key(&self.upload.changes), Vec::new());
        let forgeable = self.forgeable(keys.iter().map(|it| it.0.clone()).collect());
        let forgeable = forgeable.await;
        keys.retain(|it| forgeable.binary_search(it.0).is_ok());
        for keys in keys.chunks(KEYS_AT_ONCE) {
            void.extend(join_all(keys.iter().map(|(key, it)| self.read_void(key, it, tags))).await);
        }
        let (first, is_forged) = void.into_iter().flatten().min()?;
        let outcome = match self.recorded_by_majority().await {
            // Another tab has delivered changes meanwhile.
            Some(recorded) if recorded > self.recorded => Outcome::Later {
                wait_ms: RECHECK_MS,
            },
            Some(_) if is_forged && first > self.recorded => Outcome::Forked,
            Some(_) | None => Outcome::Refused(Refusal::Invalid),
        };
        Some((first, outcome))
    }

    /// Also returns whether the key names a dot that the leaf has not drawn.
    async fn read_void(
        &self,
        key: &Key,
        changes: &[&SentChange],
        tags: &UploadTags,
    ) -> Option<(u64, bool)> {
        let (object, _) = self.read_present(key, changes).await;
        let first = self.first_void(key, changes, &object).await?;
        Some((
            first,
            tags.next_counter()
                .is_some_and(|it| self.is_named(it, &object)),
        ))
    }

    fn is_named(&self, counter: u64, object: &Object) -> bool {
        names_future_dot(
            object,
            Dot::new(self.id.replica(self.upload.writer), counter),
        )
    }

    /// Returns the number of the first void change among those of one key.
    pub(super) async fn first_void(
        &self,
        key: &Key,
        changes: &[&SentChange],
        object: &Object,
    ) -> Option<u64> {
        let replica = self.id.replica(self.upload.writer);
        self.is_named(self.recorded.checked_add(1)?, object)
            .then_some(())?;
        let (mut known, mut first_known, mut first_new) = (Object::new(), None, None);
        for change in changes.iter().filter(|it| !it.is_held) {
            match change.checked(replica) {
                Ok(delta) if object.version().has_writes_of(delta.version()) => {
                    known.join(&delta);
                    first_known.get_or_insert(change.first)
                }
                _ => first_new.get_or_insert(change.first),
            };
        }
        let void = [
            first_known.filter(|_| !shows_effect(object, &known)),
            first_new.filter(|it| self.is_named(*it, object)),
        ];
        let first = void.into_iter().flatten().min()?;
        self.forgeable(vec![key.clone()]).await.pop().map(|_| first)
    }

    /// Keeps the keys that both this leaf and a limited member may write.
    async fn forgeable(&self, mut keys: Vec<Key>) -> Vec<Key> {
        keys.retain(|it| may_write(&self.grants, self.id, it));
        let asked = self.hub.mesh.call(move |node, _| {
            keys.retain(|it| may_be_forged(node.replication(), it));
            keys
        });
        asked.await.unwrap_or_default()
    }

    async fn recorded_by_majority(&self) -> Option<u64> {
        let read = self
            .hub
            .mesh
            .read_replicas(&self.record, CausalContext::new(), Level::Quorum);
        let record = LeafRecord::of(&read.await?.ok()?).unwrap_or_default();
        Some(record.ledger.last_of(self.upload.writer))
    }
}
