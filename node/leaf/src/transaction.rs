//! The writes that a transaction collects, and their commit.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};
use std::time::Duration;

use meshwork_crdt::Op;
use meshwork_leaf_core::StagedTransaction;
use meshwork_sync::Key;

use crate::error::LeafError;
use crate::leaf::Leaf;
use crate::state::{Place, Shared, State};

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

/// The place of a thread among those with a transaction. A panic frees it, too.
struct Turn<'a>(&'a Shared, ThreadId);

/// The running transaction may be waiting for this thread.
const TURN_WITHIN: Duration = Duration::from_secs(30);

impl<'a> Turn<'a> {
    /// Waits for the transactions of other threads. Returns `None` if this thread has the turn.
    fn take(shared: &'a Shared) -> Result<Option<Self>, LeafError> {
        let ((threads, ended), own) = (&shared.transacting, thread::current().id());
        let mut threads = threads.lock().unwrap_or_else(PoisonError::into_inner);
        if threads.contains(&own) {
            return Ok(None);
        }
        threads.push(own);
        let waited = ended.wait_timeout_while(threads, TURN_WITHIN, |it| it.first() != Some(&own));
        let is_late = waited.unwrap_or_else(PoisonError::into_inner).1.timed_out();
        let turn = Self(shared, own);
        match is_late {
            true => Err(LeafError::TransactionBusy),
            false => Ok(Some(turn)),
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let (threads, ended) = &self.0.transacting;
        let mut threads = threads.lock().unwrap_or_else(PoisonError::into_inner);
        threads.retain(|it| *it != self.1);
        ended.notify_all();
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
    /// Readings are no part of a transaction. The transactions of all threads run one after the
    /// other, and merge with the concurrent changes of other replicas.
    ///
    /// # Errors
    /// The error of the function or of any write, [`LeafError::TransactionTooLarge`] or
    /// [`LeafError::TransactionBusy`]. Nothing has then changed.
    pub fn transaction<T, E: From<LeafError>>(
        &self,
        write: impl FnOnce(&Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let _turn = match self.scopes.is_empty() {
            true => Turn::take(&self.shared)?,
            false => None,
        };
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
        self.core.review_run(self.clocks(), u64::MAX);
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
