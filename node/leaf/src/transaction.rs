//! The writes that a transaction collects, and their commit.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meshwork_crdt::Op;
use meshwork_leaf_core::StagedTransaction;
use meshwork_sync::Key;

use crate::error::LeafError;
use crate::leaf::Leaf;
use crate::state::{Place, State};

/// Computes the operations of a write from the state that it follows.
type Operations = Box<dyn FnOnce(&State) -> Result<Vec<Op>, LeafError> + Send>;
type Writes = Vec<(Place, Operations)>;

/// The writes of a transaction, or `None` after its end.
#[derive(Clone)]
pub(crate) struct Scope(Arc<Mutex<Option<Writes>>>);

impl std::fmt::Debug for Scope {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Scope")
    }
}

impl Scope {
    fn lock(&self) -> MutexGuard<'_, Option<Writes>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, place: Place, operations: Operations) -> Result<(), LeafError> {
        let mut writes = self.lock();
        writes
            .as_mut()
            .ok_or(LeafError::TransactionEnded)?
            .push((place, operations));
        Ok(())
    }

    /// Refuses a read that would lack a write of the transaction.
    pub(crate) fn check_read(&self, key: &Key, state: &State) -> Result<(), LeafError> {
        let is_same = |place: &Place| state.key(place).is_ok_and(|it| it == *key);
        match self.lock().iter().flatten().any(|it| is_same(&it.0)) {
            true => Err(LeafError::ReadAfterWrite(key.to_string())),
            false => Ok(()),
        }
    }
}

impl Leaf {
    /// Makes the writes to `scope` as one: they are stored, and later accepted or refused, together.
    ///
    /// ```no_run
    /// # let leaf = meshwork_leaf::Leaf::open("data")?;
    /// leaf.transaction(|scope| {
    ///     scope.put("shop/paid/7", scope.get::<String>("shop/open/7")?)?;
    ///     scope.delete("shop/open/7")
    /// })?;
    /// # Ok::<(), meshwork_leaf::LeafError>(())
    /// ```
    ///
    /// The writes take effect after the function has returned, so each returns 0 as its number.
    /// Readings are no part of a transaction. It locks nothing, and merges with concurrent changes.
    /// Other replicas can see some of its changes before the others.
    ///
    /// # Errors
    /// The error of the function or of any write, or [`LeafError::TransactionTooLarge`]. Nothing
    /// has then changed.
    pub fn transaction<T, E: From<LeafError>>(
        &self,
        write: impl FnOnce(&Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let (mut inner, scope) = (self.clone(), Scope(Arc::new(Mutex::new(Some(Vec::new())))));
        inner.keys.scopes.push(scope.clone());
        let answer = write(&inner);
        let writes = scope.lock().take().unwrap_or_default();
        let answer = answer?;
        if let Some(outer) = self.scopes.last() {
            writes
                .into_iter()
                .try_for_each(|it| outer.add(it.0, it.1))?;
        } else if !writes.is_empty() {
            self.shared.lock().commit(writes)?;
            self.shared.wake();
        }
        Ok(answer)
    }

    /// Returns a number that the [refused](Self::refused) changes of one transaction share, or
    /// `None` for a single change. Make such changes again only together.
    pub fn transaction_of(&self, number: u64) -> Option<u64> {
        let all = self.shared.lock().core.replica.transaction_of(number)?;
        Some(*all.start())
    }
}

impl State {
    fn commit(&mut self, writes: Writes) -> Result<(), LeafError> {
        let keys: Result<Vec<Key>, LeafError> = writes.iter().map(|it| self.key(&it.0)).collect();
        let keys = keys?;
        let mut staged = StagedTransaction::begin(&mut self.core.replica, &keys);
        let added = keys
            .iter()
            .zip(writes)
            .try_for_each(|(key, (_, operations))| {
                let change = self.prepare(key, operations(self)?)?;
                staged
                    .add(&mut self.core.replica, change)
                    .or(Err(LeafError::TransactionTooLarge))
            });
        let records = staged.end(&mut self.core.replica);
        added.and_then(|()| self.append(records))
    }
}
