//! Judges the puts of a strong transaction by their schemas.
//!
//! The group knows no schemas. If a verdict depends on the present value, the transaction therefore
//! gets the condition that this value is unchanged, and is judged again if the condition fails.

use std::time::Duration;

use meshwork_sync::internals::violation;
use meshwork_sync::{Key, SchemaViolation};

use super::handle::unexpected;
use super::{
    Branch, Condition, Finding, KeyOp, Outcome, Query, Request, StrongDone, StrongError,
    StrongFailure, StrongRequest, Transaction,
};
use crate::mesh::Mesh;
use crate::mesh::schemas::KeyRules;

/// A put that needs the present value for its verdict.
struct OpenPut {
    key: Key,
    value: Vec<u8>,
    rules: KeyRules,
}

const ATTEMPTS_MAX: usize = 32;

impl Mesh {
    pub(super) async fn ask_judged(
        &self,
        mut request: StrongRequest,
        timeout: Duration,
    ) -> Result<StrongDone, StrongFailure> {
        let open = transaction_in(&mut request).map(|it| self.open_puts(it));
        let open = open
            .transpose()
            .map_err(StrongError::Schema)?
            .unwrap_or_default();
        if open.is_empty() {
            return self.send_strong(request, timeout).await;
        }
        for _ in 0..ATTEMPTS_MAX {
            if let Some(done) = Box::pin(self.try_judged(request.clone(), &open, timeout)).await? {
                return Ok(done);
            }
        }
        Err(StrongError::Busy.into())
    }

    fn open_puts(&self, transaction: &Transaction) -> Result<Vec<OpenPut>, Box<SchemaViolation>> {
        let mut open = Vec::new();
        for op in transaction.then.iter().chain(&transaction.otherwise) {
            let KeyOp::Put { key, value, .. } = op else {
                continue;
            };
            let Some(rules) = self.rules_for(key) else {
                continue;
            };
            let as_new = rules.judge_value(key, None, value);
            if as_new.is_ok() && !rules.is_guarded() {
                continue;
            }
            // The added condition could start these writes.
            if transaction
                .otherwise
                .iter()
                .any(|it| !matches!(it, KeyOp::Get { .. }))
            {
                as_new?;
                let message =
                    "its schema protects fields, so `else` may only read: use two transactions";
                return Err(violation(key, ["", "else", message]));
            }
            open.push(OpenPut {
                key: key.clone(),
                value: value.clone(),
                rules,
            });
        }
        Ok(open)
    }

    /// Returns `None` if another client has changed a key since its verdict.
    async fn try_judged(
        &self,
        mut request: StrongRequest,
        open: &[OpenPut],
        timeout: Duration,
    ) -> Result<Option<StrongDone>, StrongFailure> {
        let read = StrongRequest::Read(Query::Get(open.iter().map(|it| it.key.clone()).collect()));
        let Finding::Got { found: seen, .. } = self.send_strong(read, timeout).await?.finding()?
        else {
            return Err(unexpected());
        };
        let transaction = transaction_in(&mut request).ok_or_else(unexpected)?;
        for (OpenPut { key, value, rules }, before) in open.iter().zip(&seen) {
            let (before, since) = before.as_ref().map(|it| (&*it.value, it.revision)).unzip();
            rules
                .judge_value(key, before, value)
                .map_err(StrongError::Schema)?;
            transaction.conditions.push(Condition::Unchanged {
                key: key.clone(),
                since: since.unwrap_or_default(),
            });
            transaction.otherwise.push(KeyOp::Get { key: key.clone() });
        }
        let mut done = self.send_strong(request, timeout).await?;
        if let StrongDone::Done(Outcome::Done {
            branch: Branch::Otherwise,
            found,
            ..
        }) = &mut done
            && found.split_off(found.len().saturating_sub(seen.len())) != seen
        {
            return Ok(None);
        }
        Ok(Some(done))
    }
}

fn transaction_in(request: &mut StrongRequest) -> Option<&mut Transaction> {
    let (StrongRequest::Do(Request::Transact(it)) | StrongRequest::In(_, Request::Transact(it))) =
        request
    else {
        return None;
    };
    Some(it)
}
