//! The order in which a member merges the changes of an upload: singly, or as transactions.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use futures::future::join_all;
use meshwork_crdt::internals::{
    MissedParts, Overtaking, RENEWAL_WAIT_MS, is_renewable, live_dots, missed_parts,
};
use meshwork_crdt::{HybridClock, Object};
use meshwork_leaf_core::internals::RenewedState;
use meshwork_leaf_core::{Denial, Outcome, Refusal, SentChange};
use meshwork_sync::internals::{
    WeighedChange, judge_transaction, note_late_renewal, restoring, weigh_change,
};
use meshwork_sync::{Expires, Key, KeyChange, Level, QuotaKind, Work, WriteError};

use super::Uploader;
use super::blocked::BlockedWrite;
use crate::fleet::manifests::TransactionManifest;
use crate::fleet::records::unwritten;
use crate::mesh::schemas::SchemaWriter;
use crate::mesh::{Mesh, Options, RequestError};
use crate::planted::{NodeBug, planted};

/// The counters of each transaction in an upload.
pub(super) type Transactions = [RangeInclusive<u64>];
/// The outcomes of changes, by their numbers.
type Outcomes = BTreeMap<u64, Outcome>;

pub(super) struct CheckedKey<'a> {
    pub(super) key: &'a Key,
    pub(super) merged: Object,
    /// The parts that an expiry has deleted, although these changes have renewed them.
    pub(super) renewed: Option<MissedParts>,
    /// The renewed state, if an expiry may arrive between the check and the merge.
    pub(super) expiring: Option<Object>,
    pub(super) outcomes: Vec<(u64, Option<Refusal>)>,
}

const MERGED_WITHIN_MS: u64 = 10_000;
pub(super) const KEYS_AT_ONCE: usize = 32;

/// Returns the number of the transaction of a change.
pub(super) fn header_of(transactions: &Transactions, change: &SentChange) -> Option<u64> {
    let found = transactions.iter().find(|it| it.contains(&change.first));
    found.map(|it| *it.start())
}

impl Uploader<'_> {
    /// Merges each transaction, and the single changes between them, in turn. A refusal ends the
    /// upload, because later transactions may depend on it. Returns the number of handled changes.
    pub(super) async fn merge_all(
        &self,
        transactions: &Transactions,
    ) -> Result<(usize, Outcomes), Denial> {
        let (mut count, mut outcomes) = (0, Outcomes::new());
        let header = |it: &SentChange| header_of(transactions, it);
        for changes in Vec::from_iter(
            self.upload
                .changes
                .chunk_by(|one, next| header(one) == header(next)),
        ) {
            count += changes.len();
            if changes.first().and_then(header).is_some() {
                let together = Box::pin(self.merge_together(changes)).await?;
                Box::pin(self.note_blocked(&by_key(changes), &together)).await;
                outcomes.extend(together);
            } else {
                outcomes.extend(self.merge_singly(changes).await?);
            }
            if has_refusal(&outcomes) {
                break;
            }
        }
        Ok((count, outcomes))
    }

    async fn merge_singly(&self, changes: &[SentChange]) -> Result<Outcomes, Denial> {
        let mut outcomes = Outcomes::new();
        for keys in by_key(changes).chunks(KEYS_AT_ONCE) {
            for merged in join_all(keys.iter().map(|(key, it)| self.merge_key(key, it))).await {
                outcomes.extend(merged?);
            }
        }
        Ok(outcomes)
    }

    async fn merge_key(&self, key: &Key, changes: &[&SentChange]) -> Result<Outcomes, Denial> {
        let (checked, _) = self.check_key(key, changes).await?;
        let judged = self.writer.writing_as(SchemaWriter::Judged);
        let outcomes = self.write(checked, &judged).await?;

        if has_refusal(&outcomes) {
            Box::pin(self.note_blocked(&[(key, changes.to_vec())], &outcomes)).await;
        }
        Ok(outcomes)
    }

    /// Remembers the room that changes need together, if they have met an obstacle.
    async fn note_blocked(&self, keys: &[(&Key, Vec<&SentChange>)], outcomes: &Outcomes) {
        let is_obstacle = |it: &Outcome| matches!(it, Outcome::Refused(it) if it.is_obstacle());
        if !outcomes.values().any(is_obstacle) || !self.blocked.lock().has_room() {
            return;
        }

        let mut changes = Vec::new();
        for (key, sent) in keys {
            let rehearsed = self.rehearse(key, sent).await;
            changes.extend(rehearsed.ok().and_then(|it| it.1));
        }
        let sent = keys.iter().flat_map(|it| &it.1);
        let bytes = sent.map(|it| it.delta.len()).sum();
        self.blocked.lock().add(BlockedWrite { changes, bytes });
    }

    fn refusal_of(&self, error: RequestError<WriteError>) -> Result<Refusal, Denial> {
        match refusal_of(error) {
            Err(Denial::DiskFull) if self.awaits_room => Ok(Refusal::DiskFull),
            Ok(it) if it.is_obstacle() && planted(NodeBug::LeafObstacleRefused) => {
                Ok(Refusal::Invalid)
            }
            other => other,
        }
    }

    /// Checks all changes before it writes any. Removals come last, so that a move that is
    /// interrupted leaves two copies rather than none.
    async fn merge_together(&self, changes: &[SentChange]) -> Result<Outcomes, Denial> {
        let (mut outcomes, mut values, mut removals) = (Outcomes::new(), Vec::new(), Vec::new());
        let mut merges = Vec::new();
        for keys in by_key(changes).chunks(KEYS_AT_ONCE) {
            for checked in join_all(keys.iter().map(|(key, it)| self.rehearse(key, it))).await {
                let (checked, weighed) = checked?;
                merges.extend(weighed);
                let refused = checked.outcomes.iter();
                outcomes.extend(refused.filter_map(|it| Some((it.0, Outcome::Refused(it.1?)))));
                match checked.merged.has_value() {
                    true => values.push(checked),
                    false => removals.push(checked),
                }
            }
        }
        if !has_refusal(&outcomes) && !merges.is_empty() {
            outcomes = self.judge_together(changes, merges).await?;
        }
        if !has_refusal(&outcomes) {
            self.announce(changes).await;
        }
        let admitted = self.writer.admitted();
        for mut keys in [values, removals] {
            while !keys.is_empty() && !has_refusal(&outcomes) {
                let next = keys.drain(..keys.len().min(KEYS_AT_ONCE));
                for written in join_all(next.map(|it| self.write(it, &admitted))).await {
                    outcomes.extend(written?);
                }
            }
        }
        let numbers = changes.iter().map(|it| it.first);
        if has_refusal(&outcomes) {
            let others = numbers.map(|it| (it, Outcome::Refused(Refusal::EarlierRefused)));
            return Ok(others
                .map(|(at, other)| (at, outcomes.remove(&at).unwrap_or(other)))
                .collect());
        }
        // The leaf has to keep the whole transaction until a majority has each change.
        if outcomes.values().any(|it| *it == Outcome::Held) {
            outcomes.extend(numbers.map(|it| (it, Outcome::Held)));
        }
        Ok(outcomes)
    }

    async fn announce(&self, changes: &[SentChange]) {
        let keys = Vec::from_iter(by_key(changes).into_iter().map(|it| it.0.clone()));
        if let ([first, .., last], 2..) = (changes, keys.len()) {
            let manifest = TransactionManifest {
                author: self.id,
                replica: self.id.replica(self.upload.writer),
                counters: first.first..=last.last,
                keys,
            };
            self.hub.announce(manifest).await;
        }
    }

    /// Returns the refusals for a transaction that exceeds a quota as a whole.
    async fn judge_together(
        &self,
        changes: &[SentChange],
        merges: Vec<WeighedChange>,
    ) -> Result<Outcomes, Denial> {
        let (key, error) = loop {
            let (author, merges) = (self.writer.author(), merges.clone());
            let verdict = self
                .writer
                .call(move |node, _| judge_transaction(node.replication_mut(), &author, merges));
            let Err((key, error)) = verdict.await.ok_or(Denial::Unavailable)? else {
                return Ok(Outcomes::new());
            };
            if !self.writer.make_room(&key, &error).await {
                break (key, error);
            }
        };
        let refused = Outcome::Refused(self.refusal_of(error.into())?);
        Ok(changes
            .iter()
            .filter(|it| it.key == key)
            .map(|it| (it.first, refused))
            .collect())
    }

    /// Adds the checks that the write itself would make.
    async fn rehearse<'a>(
        &self,
        key: &'a Key,
        changes: &[&SentChange],
    ) -> Result<(CheckedKey<'a>, Option<WeighedChange>), Denial> {
        let (mut checked, object) = self.check_key(key, changes).await?;
        if checked.merged.is_empty() {
            return Ok((checked, None));
        }
        let write = KeyChange {
            key: key.clone(),
            work: Work::Merge(checked.merged.clone()),
            expires: Expires::Never,
            level: Level::Any,
            timeout: Options::default().timeout,
        };
        let (author, delta) = (self.writer.author(), checked.merged.clone());
        let tried = self.writer.call(move |node, _| {
            let engine = node.replication();
            (
                engine.check_merge(&write, &object),
                weigh_change(engine, &author, &write.key, [&object, &delta]),
            )
        });
        let (tried, weighed) = tried.await.ok_or(Denial::Unavailable)?;
        if let Err(error) = tried {
            let refusal = self.refusal_of(RequestError::Refused(error))?;
            checked
                .outcomes
                .iter_mut()
                .for_each(|it| it.1 = Some(refusal));
        }
        Ok((checked, weighed))
    }

    /// Returns the parts that an expiry has deleted, although the `merged` changes have renewed them.
    /// They come from the leaf, so they pass the checks of a change.
    pub(super) async fn renewed_parts(
        &self,
        key: &Key,
        changes: &[&SentChange],
        [object, merged]: [&Object; 2],
    ) -> Result<Result<Option<MissedParts>, Refusal>, Denial> {
        let replica = self.id.replica(self.upload.writer);
        let Some(written_ms) = changes.iter().map(|it| it.wall_ms).find(|it| *it > 0) else {
            return Ok(Ok(None));
        };
        let sent = changes.iter().find_map(|it| RenewedState::of(it));
        let is_swept = self.sends_states
            && is_swept([object, merged], sent.as_ref(), written_ms..self.wall_ms);
        let state = sent.map(|it| it.0);
        let parts = match (
            Overtaking::of(object, merged, Some((replica, written_ms))),
            state,
        ) {
            (None, _) => None,
            (Some(expiries), Some(RenewedState::Whole(state))) => {
                expiries.parts(state, self.wall_ms)
            }
            (Some(expiries), Some(RenewedState::Withheld(version))) if !expiries.hits(&version) => {
                None
            }
            _ => return Ok(Err(Refusal::Expired)),
        };
        if parts.as_ref().map_or(is_swept, |it| it.is_lost) {
            return Ok(Err(Refusal::Expired));
        }
        if let Some(MissedParts { delta, .. }) = &parts
            && (delta.hlc_max().unwrap_or_default().wall_ms()
                > self.wall_ms + HybridClock::DRIFT_MS_MAX
                || self.judge(key, [object, merged, delta]).is_err()
                || self.has_foreign_content(key, delta).await?)
        {
            return Ok(Err(Refusal::Expired));
        }
        Ok(Ok(parts))
    }

    pub(super) fn if_expiring(&self, object: &Object, merged: &Object) -> Option<Object> {
        let is_near = object.as_expiry()?.earliest_ms()? < self.wall_ms + MERGED_WITHIN_MS;
        let mut state = (is_near && is_renewable(object)).then(|| object.clone())?;
        state.join(merged);
        Some(state)
    }

    async fn restore(
        &self,
        key: &Key,
        parts: Option<MissedParts>,
    ) -> Result<(), RequestError<WriteError>> {
        if parts.as_ref().is_some_and(|it| it.is_lost) {
            let key = key.clone();
            self.writer
                .call(move |node, _| note_late_renewal(node.replication_mut(), key))
                .await;
        } else if let Some(parts) = parts {
            let writer = self.writer.writing_as(SchemaWriter::Judged);
            Box::pin(writer.write_waiting(key, restoring(parts), Expires::Never, self.wait))
                .await?;
        }
        Ok(())
    }

    async fn write(&self, checked: CheckedKey<'_>, mesh: &Mesh) -> Result<Outcomes, Denial> {
        let CheckedKey {
            key,
            merged,
            renewed,
            expiring,
            outcomes,
        } = checked;
        // The parts go first, because a retry of a merged change would not find them again.
        if let Err(error) = self.restore(key, renewed).await {
            let refused = Outcome::Refused(self.refusal_of(error)?);
            return Ok(outcomes.iter().map(|it| (it.0, refused)).collect());
        }
        let written = match merged.is_empty() {
            true => Ok(Level::Quorum),
            false => {
                mesh.write_waiting(key, Work::Merge(merged), Expires::Never, self.wait)
                    .await
            }
        };
        let outcome = match written {
            Ok(Level::Quorum) => Outcome::Saved,
            Ok(_) => Outcome::Held,
            Err(error) => Outcome::Refused(self.refusal_of(error)?),
        };
        if outcomes.first().is_some_and(|it| it.1.is_none())
            && !matches!(outcome, Outcome::Refused(_))
        {
            if let Some(state) = expiring {
                let found = Box::pin(self.hub.mesh.read_best(key))
                    .await
                    .or(Err(Denial::Unavailable))?;
                let parts = missed_parts(
                    &state,
                    &found,
                    Some(self.id.replica(self.upload.writer)),
                    self.wall_ms,
                );
                self.restore(key, parts).await.map_err(unwritten)?;
            }
            self.set_deadline(key).await?;
        }
        Ok(outcomes
            .into_iter()
            .map(|(number, it)| (number, it.map_or(outcome, Outcome::Refused)))
            .collect())
    }
}

/// Whether a change may renew a value that was deleted without a mark while the change was `queued`.
/// Only the state that the leaf has `sent` tells such an expiry from an ordinary deletion.
fn is_swept(
    [object, merged]: [&Object; 2],
    sent: Option<&(RenewedState, Option<u64>)>,
    queued: Range<u64>,
) -> bool {
    let (writes, deadline_ms) = match sent {
        Some((RenewedState::Whole(it), at_ms)) => {
            (it.version(), at_ms.filter(|_| is_renewable(it)))
        }
        Some((RenewedState::Withheld(version), at_ms)) => (version, *at_ms),
        None => (merged.removed(), Some(queued.start)),
    };
    let overdue = queued.start..queued.end.saturating_sub(RENEWAL_WAIT_MS);
    if !deadline_ms.is_some_and(|it| overdue.contains(&it))
        || merged.is_empty()
        || merged.as_register().is_some()
    {
        return false;
    }
    !writes.is_empty() && writes.is_disjoint(&live_dots(object))
}

pub(super) fn by_key(changes: &[SentChange]) -> Vec<(&Key, Vec<&SentChange>)> {
    let mut by_key: BTreeMap<&Key, Vec<&SentChange>> = BTreeMap::new();
    for change in changes.iter().filter(|it| !it.delta.is_empty()) {
        by_key.entry(&change.key).or_default().push(change);
    }
    Vec::from_iter(by_key)
}

fn has_refusal(outcomes: &Outcomes) -> bool {
    outcomes
        .values()
        .any(|it| matches!(it, Outcome::Refused(_)))
}

/// Returns the refusal for a write that would fail at any member.
#[expect(clippy::wildcard_enum_match_arm, reason = "other failures may pass")]
fn refusal_of(error: RequestError<WriteError>) -> Result<Refusal, Denial> {
    match error {
        RequestError::Refused(
            WriteError::ObjectTooLarge { .. }
            | WriteError::VersionTooLarge
            | WriteError::NeedsUpgrade,
        ) => Ok(Refusal::TooLarge),
        RequestError::Refused(WriteError::Strong { .. } | WriteError::Claims { .. }) => {
            Ok(Refusal::Invalid)
        }
        RequestError::Refused(WriteError::Schema(_)) => Ok(Refusal::Schema),
        RequestError::Refused(WriteError::Erased { .. }) => Ok(Refusal::NotAllowed),
        RequestError::Refused(WriteError::OverQuota(over)) => Ok(match over.kind {
            QuotaKind::Keys => Refusal::KeyQuota,
            QuotaKind::Projects => Refusal::ProjectQuota,
            _ => Refusal::ByteQuota,
        }),
        error => Err(unwritten(error)),
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::{Dot, Hlc, Merges, Op, ReplicaId, Stamp};

    use super::*;

    #[test]
    fn only_a_renewal_that_has_outlasted_the_wait_counts_as_swept() {
        let add = |object: &Object, counter| {
            let dot = Dot::new(ReplicaId::from_bytes([1; 8]), counter);
            let stamp = Stamp {
                dot,
                claim_after: Some(counter - 1),
                hlc: Hlc::new(1, 0),
            };
            object
                .apply(&stamp, &Op::Add(1), &Merges::default())
                .unwrap()
        };
        let (old, gone, late) = (
            add(&Object::new(), 1),
            Object::new(),
            10..2 * RENEWAL_WAIT_MS,
        );
        let delta = add(&old, 2);
        assert!(is_swept([&gone, &delta], None, late.clone()));
        assert!(!is_swept([&gone, &delta], None, 10..RENEWAL_WAIT_MS));
        assert!(!is_swept([&old, &delta], None, late.clone()));
        for deadline_ms in [None, Some(5), Some(20), Some(late.end)] {
            let sent = (RenewedState::Whole(delta.clone()), deadline_ms);
            assert_eq!(
                is_swept([&gone, &delta], Some(&sent), late.clone()),
                deadline_ms == Some(20)
            );
        }
    }
}
