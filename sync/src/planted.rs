//! Bugs that tests plant in the sync of neighbours, to prove that the simulator finds them.

use core::cell::Cell;

/// A mistake that a change could introduce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NeighbourBug {
    /// A mirror does not keep the seen writes, so an old copy revives a deleted key.
    DeletionRevived,
    /// A carrier delivers the sum of a counter as a new write.
    SumDoubled,
}

thread_local! {
    static PLANTED: Cell<Option<NeighbourBug>> = const { Cell::new(None) };
}

impl NeighbourBug {
    /// Runs a function on this thread with the bug, if the feature `planted` is on.
    pub fn with<T>(self, run: impl FnOnce() -> T) -> T {
        PLANTED.set(Some(self));
        let result = run();
        PLANTED.set(None);
        result
    }

    pub(crate) fn is_planted(self) -> bool {
        cfg!(feature = "planted") && PLANTED.get() == Some(self)
    }
}
