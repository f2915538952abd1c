//! Bugs that tests plant on one thread. Without the feature `planted`, their code is left out.

/// A bug that the model checker or the simulation must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClaimBug {
    /// An acceptor answers before its promise is durable.
    PromiseNotFlushed,
    /// A proposer ignores the accepted value with the highest ballot.
    VoteIgnored,
    /// New acceptors receive no votes of the old ones.
    CarryOverSkipped,
    /// A live copy misses the votes that were cast during it.
    JournalSkipped,
    /// A live copy continues after a source has lost its journal.
    JournalLossIgnored,
    /// A live copy drops the votes that an acceptor has deferred.
    DeferredDropped,
    /// An acceptor stores a copied vote against its promise.
    CopyBreaksPromise,
}

std::thread_local! {
    static PLANTED: core::cell::Cell<Option<ClaimBug>> = const { core::cell::Cell::new(None) };
}

pub(crate) fn planted(bug: ClaimBug) -> bool {
    cfg!(any(test, feature = "planted")) && PLANTED.get() == Some(bug)
}

/// Runs a function with a planted bug.
#[cfg(any(test, feature = "planted"))]
pub fn with<T>(bug: ClaimBug, run: impl FnOnce() -> T) -> T {
    let before = PLANTED.replace(Some(bug));
    let result = run();
    PLANTED.set(before);
    result
}
