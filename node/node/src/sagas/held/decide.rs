//! Steps that are transactions: their decision, and the resulting writes to ordinary keys.

use meshwork_membership::planted::{Bug, planted};
use meshwork_sync::Item;

use super::HeldSaga;
use crate::mesh::RequestError;
use crate::sagas::changes::{PlannedChanges, work_out, write_all};
use crate::sagas::definition::StepAction;
use crate::sagas::handle::SagaError;
use crate::sagas::plan::{StepAttempt, StepEnd};
use crate::sagas::records::OpenSaga;
use crate::sagas::writers::DotsFate;
use crate::strong::records::{committed, decode, encode, is_expired, put, unchanged};
use crate::strong::{Branch, KeyOp, Owner, StrongError, Transaction, unexpected};

impl HeldSaga {
    /// Returns the transaction of the step that has begun and is a decision, if there is one.
    pub(super) fn decision(&self) -> Option<(StepAttempt, Transaction)> {
        let steps = self.steps.iter().zip(&self.open.progress.steps);
        let mut steps = steps.enumerate();
        steps.find_map(|(place, (step, progress))| {
            let StepAction::Decide(transaction) = &step.action else {
                return None;
            };
            let has_begun = progress.under_way().is_some();
            has_begun.then(|| (progress.attempt(place), transaction.clone()))
        })
    }

    /// Commits the transaction of a step, together with the deltas for ordinary keys. Returns
    /// whether there was such a step.
    pub(super) async fn decide(&mut self, now_ms: u64) -> Result<bool, SagaError> {
        let Some((attempt, decision)) = self.decision() else {
            return Ok(false);
        };
        let made = match self.open.progress.turned {
            Some(_) => Err(StepEnd::NotDone("the saga was cancelled before".into())),
            None => {
                let writes = self.begun.definition.writes();
                work_out(&self.strong.mesh, &writes, now_ms).await
            }
        };
        let refused = match made {
            Err(end) => Some(end),
            Ok(changes) => {
                let mut decided = self.open.clone();
                let done = StepEnd::Done("null".into());
                let definition = &self.begun.definition;
                decided.progress.note(definition, attempt, done, now_ms);
                self.keep_decision(decision, changes, decided).await?
            }
        };
        self.ends.extend(refused.map(|end| (attempt, end)));
        Ok(true)
    }

    /// Changes strong keys and the progress of the saga in one command. The change is therefore
    /// made exactly once, and is durable before any participant learns of it. Returns the reason if
    /// the transaction has failed for good.
    async fn keep_decision(
        &mut self,
        mut decision: Transaction,
        mut changes: PlannedChanges,
        decided: OpenSaga,
    ) -> Result<Option<StepEnd>, SagaError> {
        let keys = [self.busy.clone(), self.id.open_key()];
        let [busy, key] = keys.clone();
        let kept = put(
            &self.id.changes_key(),
            encode(&changes.items),
            Owner::Nobody,
        );
        let kept = (!changes.items.is_empty()).then_some(kept);
        changes.set_fate(DotsFate::Unknown);
        // Planted bug: the decision is recorded before it is made.
        if planted(Bug::DecidedApart) {
            if let Some(since) = self.write(&decided, kept.into_iter().collect()).await? {
                (self.open, self.since) = (decided, since);
                self.lease.transact(decision).await?;
            }
            return Ok(None);
        }
        let held = [
            unchanged(busy, self.token),
            unchanged(key.clone(), self.since),
        ];
        decision.conditions.extend(held);
        let progress = put(&key, encode(&decided), Owner::Nobody);
        decision.then.extend(kept.into_iter().chain([progress]));
        decision.otherwise = keys.map(|key| KeyOp::Get { key }).to_vec();
        let outcome = match self.lease.transact(decision).await {
            Err(error) if is_expired(&error) => return Err(SagaError::Lost),
            Err(RequestError::Refused(StrongError::Refused(refusal))) => {
                return Ok(Some(StepEnd::Refused(refusal.to_string())));
            }
            Err(RequestError::Refused(StrongError::Schema(violation))) => {
                return Ok(Some(StepEnd::Refused(violation.to_string())));
            }
            outcome => outcome?,
        };
        let (branch, revision, found) = committed(outcome)?;
        if branch == Branch::Then {
            changes.set_fate(DotsFate::Used);
            (self.open, self.since) = (decided, revision);
            return Ok(None);
        }
        let since = self.since;
        self.take(found.try_into().map_err(|_other| unexpected())?)?;
        // If a person has changed the saga meanwhile, or the answer to the decision was lost, the
        // caller checks the new state.
        let unmet = || StepEnd::Refused("a condition does not hold".into());
        if self.since == since {
            changes.set_fate(DotsFate::Unused);
        }
        Ok((self.since == since).then(unmet))
    }

    /// Writes the changes of ordinary keys that were decided.
    pub fn write_decided(&self) -> impl Future<Output = StepEnd> + Send + 'static {
        let (strong, key) = (self.strong.clone(), self.id.changes_key());
        async move {
            let found = match strong.read([&key]).await {
                Ok([found]) => found,
                Err(error) => return StepEnd::NotDone(error.to_string()),
            };
            match found.and_then(|found| decode::<Vec<Item>>(&found.value)) {
                Some(changes) => write_all(&strong.mesh, &changes).await,
                None => StepEnd::NotDone("the changes of the transaction cannot be read".into()),
            }
        }
    }
}
