//! A leaf removes only writes that the mesh has seen. Any other dot may still be unused, and its
//! removal would delete a future write.

use meshwork_crdt::internals::own_part;
use meshwork_crdt::{CausalContext, Object};
use meshwork_leaf_core::internals::update_over_lost;
use meshwork_leaf_core::{Outcome, Refusal, SentChange, unseen_dots};
use meshwork_membership::State;
use meshwork_sync::Level;

use super::Uploader;
use super::merging::{Transactions, header_of};

const RETRY_MS: u64 = 2_000;

impl Uploader<'_> {
    /// Looks up the removed dots that `object` lacks, and returns the delta to merge.
    pub(super) async fn prove_removals(
        &self,
        change: &SentChange,
        delta: Object,
        object: &mut Object,
    ) -> Result<Object, Refusal> {
        let (mesh, key) = (&self.hub.mesh, &change.key);
        let (replica, mut is_whole) = (self.id.replica(self.upload.writer), false);
        for level in [Level::All, Level::Quorum] {
            if let Some(Ok(found)) = mesh.read_replicas(key, CausalContext::new(), level).await {
                object.join(&found);
                is_whole = level == Level::All;
                break;
            }
        }
        if unseen_dots(&delta, object, replica) == 0
            || object.version().has_writes_of(delta.version())
        {
            return Ok(delta);
        }
        let (mut known, removed) = (object.clone(), delta.removed());
        if let Some(deleted) = mesh.deleted_among(key, removed).await {
            known.has_seen(&deleted);
        } else {
            is_whole = false;
            // A single replica also knows the tombstones that it has collected.
            let found = mesh.read_any(key, removed.clone()).await;
            known.has_seen(found.unwrap_or_default().version());
        }
        if unseen_dots(&delta, &known, replica) == 0 {
            return Ok(delta);
        }
        if !is_whole {
            // A shortened delta would give its dots two meanings, if an unreachable replica has the
            // whole one. `postponed` withholds this refusal.
            self.unproven.lock().push(change.first);
            return Err(Refusal::UnknownWrite);
        }
        if !object.is_empty() {
            return update_over_lost(delta, object, replica).ok_or(Refusal::UnknownWrite);
        }
        // An absent member may hold the write, and would undo a confirmed deletion.
        let is_absent = |it: State| matches!(it, State::Suspect | State::Down);
        let has_absent = mesh.call(move |node, _| node.members().any(|it| is_absent(it.state)));
        if !delta.has_value() && has_absent.await != Some(false) {
            return Err(Refusal::UnknownWrite);
        }
        // A restore has lost the writes or the record of their deletion, so the key begins anew.
        self.correct(key, object);
        Ok(own_part(&delta, replica))
    }

    /// Returns the number of changes before the first that has to wait, and its outcome.
    pub(super) fn postponed(
        &self,
        transactions: &Transactions,
    ) -> Option<(usize, Option<Outcome>)> {
        let (unproven, changes) = (self.unproven.lock(), &self.upload.changes);
        let waiting = changes.iter().find(|it| unproven.contains(&it.first))?;
        let first = header_of(transactions, waiting).unwrap_or(waiting.first);
        // The retries of a long upload must not use up the daily quota of the leaf.
        let bytes: usize = changes.iter().map(|it| it.delta.len()).sum();
        let wait_ms = RETRY_MS + bytes as u64 / 2;
        Some((
            changes.partition_point(|it| it.first < first),
            Some(Outcome::Later { wait_ms }),
        ))
    }
}
