//! Bugs that tests plant on one thread. Without the feature `planted`, their code is left out.

use core::cell::Cell;

/// A mistake that a change could introduce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KademliaBug {
    /// A lookup ends with its first answer, before the nearest routers have answered.
    LookupStopsEarly,
}

thread_local! {
    static PLANTED: Cell<Option<KademliaBug>> = const { Cell::new(None) };
}

impl KademliaBug {
    /// Runs a function on this thread with the bug, if the feature `planted` is on.
    pub fn with<T>(self, run: impl FnOnce() -> T) -> T {
        let before = PLANTED.replace(Some(self));
        let result = run();
        PLANTED.set(before);
        result
    }

    pub(super) fn is_planted(self) -> bool {
        cfg!(feature = "planted") && PLANTED.get() == Some(self)
    }
}
