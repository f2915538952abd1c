//! Bugs that tests plant in the sync of neighbours and files, to prove that the simulator finds them.

use core::cell::Cell;

/// A mistake that a change could introduce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NeighbourBug {
    /// A mirror does not keep the seen writes, so an old copy revives a deleted key.
    DeletionRevived,
    /// A carrier delivers the sum of a counter as a new write.
    SumDoubled,
}

/// A mistake that would cost a household its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HouseholdBug {
    /// A copy on another laptop makes a key or a content safe.
    LaptopStandsIn,
    /// The history keeps only the first versions of a period.
    LatestVersionSkipped,
    /// A member confirms a cached copy that it is evicting, so two members drop a content at once.
    BothEvict,
    /// A member takes contents for others beyond its room.
    RoomIgnored,
}

thread_local! {
    static IN_HOUSEHOLD: Cell<Option<HouseholdBug>> = const { Cell::new(None) };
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

impl HouseholdBug {
    /// Runs a function on this thread with the bug, if the feature `planted` is on.
    pub fn with<T>(self, run: impl FnOnce() -> T) -> T {
        IN_HOUSEHOLD.set(Some(self));
        let result = run();
        IN_HOUSEHOLD.set(None);
        result
    }

    /// Whether this thread runs with the bug.
    #[must_use]
    pub fn is_planted(self) -> bool {
        cfg!(feature = "planted") && IN_HOUSEHOLD.get() == Some(self)
    }
}
