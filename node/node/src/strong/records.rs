//! Versioned records in the strong namespaces of Meshwork itself, which hold queues and sagas.

use meshwork_sync::Key;
use serde::{Deserialize, Serialize};

use super::handle::{StrongFailure, StrongNamespace, unexpected};
use super::lease::Lease;
use super::{
    Branch, Condition, Finding, Found, KeyOp, Outcome, Owner, Query, Refusal, Revision,
    StrongError, Transaction,
};
use crate::mesh::RequestError;

/// The first byte of each record. A release leaves records of an unknown version alone.
pub const VERSION: u8 = 1;

#[doc(hidden)]
pub fn encode(record: &impl Serialize) -> Vec<u8> {
    postcard::serialize_with_flavor(record, vec![VERSION])
        .expect("encoding into a growing vector cannot fail")
}

/// Decodes a record, or returns `None` if another release has written it.
pub fn decode<T: for<'a> Deserialize<'a>>(bytes: &[u8]) -> Option<T> {
    let (version, record) = bytes.split_first()?;
    (*version == VERSION).then(|| postcard::from_bytes(record).ok())?
}

pub(crate) fn put(key: &Key, value: Vec<u8>, owner: Owner) -> KeyOp {
    KeyOp::Put {
        key: key.clone(),
        value,
        owner,
    }
}

pub(crate) const fn unchanged(key: Key, since: Revision) -> Condition {
    Condition::Unchanged { key, since }
}

pub(crate) const fn absent(key: Key) -> Condition {
    Condition::Value { key, value: None }
}

/// Returns a transaction that makes changes if all conditions hold.
pub(crate) const fn change_if(conditions: Vec<Condition>, then: Vec<KeyOp>) -> Transaction {
    Transaction {
        conditions,
        then,
        otherwise: Vec::new(),
    }
}

/// Runs a transaction under a lease. Returns its revision, or `None` if a condition did not hold.
pub(crate) async fn transact(
    lease: &Lease,
    transaction: Transaction,
) -> Result<Option<Revision>, StrongFailure> {
    let (branch, revision, _) = committed(lease.transact(transaction).await?)?;
    Ok((branch == Branch::Then).then_some(revision))
}

/// Returns the branch that a transaction took, its revision, and the earlier values.
pub(crate) fn committed(
    outcome: Outcome,
) -> Result<(Branch, Revision, Vec<Option<Found>>), StrongFailure> {
    let Outcome::Done {
        branch,
        revision,
        found,
    } = outcome
    else {
        return Err(unexpected());
    };
    Ok((branch, revision, found))
}

/// Returns whether a request failed because its lease has ended.
pub(crate) fn is_expired(error: &StrongFailure) -> bool {
    matches!(
        error,
        RequestError::Refused(StrongError::Refused(Refusal::SessionExpired { .. }))
    )
}

/// Returns whether a request failed because the namespace does not exist yet.
fn is_missing(error: &StrongFailure) -> bool {
    matches!(
        error,
        RequestError::Refused(StrongError::Refused(Refusal::NoNamespace { .. }))
    )
}

impl StrongNamespace {
    /// Reads several keys at one revision.
    pub(crate) async fn read<const N: usize>(
        &self,
        keys: [&Key; N],
    ) -> Result<[Option<Found>; N], StrongFailure> {
        let query = Query::Get(keys.map(Key::clone).to_vec());
        let found = match self.find(query).await {
            Err(error) if is_missing(&error) => return Ok([const { None }; N]),
            found => found?,
        };
        let Finding::Got { found, .. } = found else {
            return Err(unexpected());
        };
        found.try_into().map_err(|_other| unexpected())
    }

    /// Returns the next keys that begin with `prefix`, as many as fit into an answer.
    pub(crate) async fn page(
        &self,
        prefix: &str,
        after: Option<Key>,
        max: u32,
    ) -> Result<Vec<(Key, Found)>, StrongFailure> {
        Ok(self.page_at(prefix, after, max).await?.1)
    }

    /// The same as [`page`](Self::page), with the revision of the state.
    pub(crate) async fn page_at(
        &self,
        prefix: &str,
        after: Option<Key>,
        max: u32,
    ) -> Result<(Revision, Vec<(Key, Found)>), StrongFailure> {
        let prefix = self.prefix(prefix);
        let found = match self.find(Query::List { prefix, after, max }).await {
            Err(error) if is_missing(&error) => return Ok((Revision(0), Vec::new())),
            found => found?,
        };
        let Finding::Listed { revision, keys } = found else {
            return Err(unexpected());
        };
        Ok((revision, keys))
    }

    /// Runs a transaction, under a lease if there is one, and creates the namespace if it is
    /// missing.
    ///
    /// Returns the branch that was taken, the revision, and the earlier values.
    pub(crate) async fn commit(
        &self,
        lease: Option<&Lease>,
        transaction: Transaction,
    ) -> Result<(Branch, Revision, Vec<Option<Found>>), StrongFailure> {
        let outcome = match self.transact_in(lease, transaction.clone()).await {
            Err(error) if is_missing(&error) => {
                self.create().await?;
                self.transact_in(lease, transaction).await?
            }
            outcome => outcome?,
        };
        committed(outcome)
    }

    async fn transact_in(
        &self,
        lease: Option<&Lease>,
        transaction: Transaction,
    ) -> Result<Outcome, StrongFailure> {
        match lease {
            Some(lease) => lease.transact(transaction).await,
            None => self.transact(transaction).await,
        }
    }
}
