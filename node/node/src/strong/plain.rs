//! Strong keys in the general API: [`Mesh::read`], [`Mesh::write`] and [`Mesh::watch`] use this
//! module for keys of strong namespaces.
//!
//! A strong key is presented as a register with a single writer. Its dots are the revisions of the
//! group. A new state therefore merges with earlier ones like that of any other key.

use std::collections::VecDeque;
use std::time::Duration;

use meshwork_crdt::internals::replica_ids::STRONG_GROUP;
use meshwork_crdt::{Dot, Hlc, Merges, Object, Op, Stamp};
use meshwork_sync::{EntryId, Found, Key, List, Listed, Prefix, ReadError, WriteError, Written};

use super::handle::unexpected;
use super::records::{change_if, committed};
use super::watch::{StrongEvent, StrongWatch, revision};
use super::{
    Branch, Condition, Finding, KeyOp, Owner, Query, Request, Revision, STRONG_TIMEOUT,
    StrongFailure, Transaction, VALUE_BYTES_MAX,
};
use crate::driver::changes::WatchEvent;
use crate::mesh::{Mesh, RequestError};

/// Returns the revision of the group from the dot of a change, or `None` if the key is not a strong
/// one.
pub fn revision_of(written: Dot) -> Option<Revision> {
    (written.replica == STRONG_GROUP).then_some(Revision(written.counter))
}

/// An operation that strong keys support.
pub(crate) struct StrongOp(KeyOp);

impl StrongOp {
    /// Converts an operation, or returns `None` if only merging values support it.
    pub(crate) fn of(key: &Key, op: &Op) -> Option<Self> {
        let key = key.clone();
        if let Op::Put(value) = op {
            return Some(Self(KeyOp::Put {
                key,
                // The group refuses a longer value for its length, so it need not be copied whole.
                value: value.get(..=VALUE_BYTES_MAX).unwrap_or(value).to_vec(),
                owner: Owner::Nobody,
            }));
        }
        matches!(op, Op::Delete).then_some(Self(KeyOp::Delete { key }))
    }
}

impl Mesh {
    /// Writes or deletes a strong key.
    pub(crate) async fn write_strong(
        &self,
        StrongOp(op): StrongOp,
        timeout: Duration,
    ) -> Result<Written, RequestError<WriteError>> {
        let conditions = match &op {
            KeyOp::Put { key, value, .. } if EntryId::of_key(key).is_some() => {
                // An entry of a log may be written again with its value, as from a backup.
                let found = self.read_strong(key, timeout).await.ok();
                let is_there = found.is_some_and(|found| found.object.has_value());
                let (key, value) = (key.clone(), is_there.then(|| value.clone()));
                vec![Condition::Value { key, value }]
            }
            KeyOp::Put { .. } | KeyOp::Delete { .. } | KeyOp::Get { .. } | _ => Vec::new(),
        };
        let transaction = change_if(conditions, vec![op]);
        let written = self.write_strong_if(transaction, timeout).await?;
        Ok(written.ok_or(WriteError::WrittenOnce)?)
    }

    /// Runs a transaction as a write. Returns `None` if one of its conditions does not hold.
    pub(crate) async fn write_strong_if(
        &self,
        transaction: Transaction,
        timeout: Duration,
    ) -> Result<Option<Written>, RequestError<WriteError>> {
        let done = self.act_within_share(None, Request::Transact(transaction), timeout);
        let done = done.await.map_err(of_group)?;
        let done = done.map_err(|over| WriteError::OverQuota(over.into()))?;
        let (branch, revision, _) = committed(done).map_err(of_group)?;
        Ok((branch == Branch::Then).then_some(Written {
            dot: Dot::new(STRONG_GROUP, revision.0),
            acknowledged: 1,
            has_conflict: false,
        }))
    }

    /// Reads a strong key. The result is linearizable.
    pub(crate) async fn read_strong(
        &self,
        key: &Key,
        timeout: Duration,
    ) -> Result<Found, RequestError<ReadError>> {
        let found = self.find_strong(Query::Get(vec![key.clone()]), timeout);
        let Finding::Got {
            revision,
            mut found,
        } = found.await.map_err(of_group)?
        else {
            return Err(of_group(unexpected()));
        };
        let (revision, op) = match found.pop().flatten() {
            Some(found) => (found.revision, Op::Put(found.value)),
            None => (revision, Op::Delete),
        };
        Ok(Found {
            object: as_register(revision, &op),
            answered: 1,
            stale: false,
        })
    }

    /// Lists the keys of a strong namespace. The result is linearizable.
    pub(crate) async fn list_strong(
        &self,
        list: &List,
        prefix: &Prefix,
    ) -> Result<Listed, RequestError<ReadError>> {
        let after = list.after.as_deref();
        let after = after.and_then(|name| Key::new(&prefix.namespace, name).ok());
        let query = Query::List {
            prefix: prefix.clone(),
            after,
            max: u32::try_from(list.names_max).unwrap_or(u32::MAX),
        };
        let listed = self.find_strong(query, list.timeout).await;
        let Finding::Listed { keys, .. } = listed.map_err(of_group)? else {
            return Err(of_group(unexpected()));
        };
        let names: Vec<Vec<u8>> = keys.iter().map(|(key, _)| key.name().to_vec()).collect();
        Ok(Listed {
            next: names.last().cloned(),
            names,
            missing: 0,
            stale: false,
        })
    }
}

/// Returns the object of a strong key after its last change `op`.
fn as_register(revision: Revision, op: &Op) -> Object {
    let stamp = Stamp {
        dot: Dot::new(STRONG_GROUP, revision.0.max(1)),
        // It replaces any earlier state.
        claim_after: Some(0),
        hlc: Hlc::default(),
    };
    let applied = Object::new().apply(&stamp, op, &Merges::default());
    applied.expect("a strong value is shorter than an ordinary one may be")
}

/// Converts a refusal of the group into the error of a general request.
fn of_group<E>(error: StrongFailure) -> RequestError<E> {
    match error {
        RequestError::Stopped => RequestError::Stopped,
        RequestError::Refused(error) | RequestError::Group(error) => RequestError::Group(error),
    }
}

/// A watch of strong keys that reports each key separately.
#[derive(Debug)]
pub struct PlainWatch {
    mesh: Mesh,
    prefix: Prefix,
    /// `None` until the group has been reached.
    watch: Option<StrongWatch>,
    /// The keys of one revision that were not reported yet, and that revision.
    keys: VecDeque<Key>,
    revision: Revision,
}

impl PlainWatch {
    /// Begins with the present revision. If the group is not reachable, the watch begins once it
    /// is, and reports [`WatchEvent::Missed`] first.
    pub async fn begin(mesh: Mesh, prefix: Prefix) -> Self {
        let now = revision(&mesh, STRONG_TIMEOUT).await.ok();
        Self::after(mesh, prefix, now)
    }

    /// Begins after a revision. Without one, the watch reports [`WatchEvent::Missed`] first.
    pub fn after(mesh: Mesh, prefix: Prefix, revision: Option<Revision>) -> Self {
        let watch = revision.map(|it| StrongWatch::new(mesh.clone(), prefix.clone(), it));
        Self {
            mesh,
            prefix,
            watch,
            keys: VecDeque::new(),
            revision: Revision(0),
        }
    }

    /// Returns the last revision of which all keys were reported.
    pub fn place(&self) -> Option<Revision> {
        match self.keys.is_empty() {
            true => self.watch.as_ref().map(StrongWatch::revision),
            false => Some(Revision(self.revision.0.saturating_sub(1))),
        }
    }

    /// The same as [`Watch::next`](crate::Watch::next).
    pub async fn next(&mut self) -> Option<WatchEvent> {
        loop {
            if let Some(key) = self.keys.pop_front() {
                return Some(WatchEvent::Changed(key));
            }
            let Some(watch) = &mut self.watch else {
                match revision(&self.mesh, STRONG_TIMEOUT).await {
                    Ok(now) => {
                        let (mesh, prefix) = (self.mesh.clone(), self.prefix.clone());
                        self.watch = Some(StrongWatch::new(mesh, prefix, now));
                        return Some(WatchEvent::Missed);
                    }
                    Err(RequestError::Stopped) => return None,
                    Err(RequestError::Refused(_) | RequestError::Group(_)) => continue,
                }
            };
            match watch.next().await? {
                StrongEvent::Changed { revision, keys } => {
                    self.revision = revision;
                    self.keys.extend(keys);
                }
                StrongEvent::Missed { .. } => return Some(WatchEvent::Missed),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(object: &Object) -> Option<&[u8]> {
        let register = object.as_register()?;
        register.latest().map(Vec::as_slice)
    }

    #[test]
    fn what_is_read_later_replaces_what_was_read_before() {
        let first = as_register(Revision(5), &Op::Put(b"100".to_vec()));
        let second = as_register(Revision(9), &Op::Put(b"70".to_vec()));
        let gone = as_register(Revision(12), &Op::Delete);
        let mut known = first.clone();
        known.join(&second);
        known.join(&first);
        assert_eq!(value(&known), Some(b"70".as_slice()));
        known.join(&gone);
        assert!(value(&known).is_none() && known.is_deleted());
    }
}
