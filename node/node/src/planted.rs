//! Mistakes and crashes that the tests of views, event logs and leaves plant, to prove that they would notice them.
//!
//! Without the feature `planted`, nothing is planted, and the compiler removes the checks.

use std::cell::Cell;

/// A mistake that a change could introduce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeBug {
    /// The cursor is committed before the rows.
    CursorFirst,
    /// Keys that were deleted while the node was down stay in the view.
    DeletedStay,
    /// An answer contains keys whose deadline has passed.
    ExpiredStay,
    /// A live query does not notice changes that are committed while it runs.
    ChangeUnnoticed,
    /// A combined query counts the rows of the members instead of adding their counts.
    CountsCounted,
    /// A projection does not look for entries before its last one.
    LateEntriesIgnored,
    /// A projection trusts its stored snapshots.
    SnapshotsUnchecked,
    /// A projection is computed again without the entries that have expired.
    ExpiredEntriesLost,
    /// A member accepts dots that another copy of a leaf's store has claimed.
    LeafDotReused,
    /// A leaf keeps the keys that were deleted during its absence.
    LeafKeepsDeleted,
    /// A member takes the retry of a leaf for the change of another copy.
    LeafRetryDoubled,
    /// A member writes a batch of readings again although its position says that it is confirmed.
    LeafBatchDoubled,
    /// A member serves a leaf with the name of another.
    LeafNameShared,
    /// A member takes the changes of a leaf for settled as soon as it has claimed their dots.
    LeafSettledEarly,
    /// A member merges the changes of a transaction singly.
    LeafTransactionSplit,
    /// A member does not tell the others which keys a transaction writes.
    LeafManifestUnpublished,
    /// A member takes a resumed snapshot of a leaf for its original.
    LeafTagIgnored,
    /// The same for its readings.
    LeafReadingTagIgnored,
    /// A member accepts a copy of a leaf without waiting for the connected original.
    LeafCloneAdmitted,
    /// A member takes a retired writer of a leaf for a new one.
    LeafWriterForgotten,
    /// A member refuses a change for good, although it only lacks room.
    LeafObstacleRefused,
    /// An update of a record writes its copies of the other fields as new values.
    CopyIsWrite,
    /// A restore adds the sum of a counter anew.
    RestoreAddsAgain,
    /// The acceptance of an invitation to a project writes the invitation again.
    JoinRenewsInvitation,
    /// Linked meshes collect tombstones, and thus count foreign dots as seen.
    LinkedTombstonesCollected,
    /// A link continues without a comparison after its source has lost a change log.
    LinkIgnoresGap,
}

thread_local! {
    static PLANTED: Cell<Option<Option<NodeBug>>> = const { Cell::new(None) };
    static POINTS_LEFT: Cell<Option<u32>> = const { Cell::new(None) };
}

/// Whether a mistake is planted on this thread.
pub fn planted(bug: NodeBug) -> bool {
    cfg!(feature = "planted") && PLANTED.get() == Some(Some(bug))
}

/// Whether this thread is within [`with`].
pub(crate) fn is_simulated() -> bool {
    cfg!(feature = "planted") && PLANTED.get().is_some()
}

/// Runs a function on this thread with a planted mistake.
pub fn with<T>(bug: Option<NodeBug>, run: impl FnOnce() -> T) -> T {
    PLANTED.set(Some(bug));
    let result = run();
    PLANTED.set(None);
    result
}

/// Crashes the writer on this thread after it has passed this many crash points. `None` cancels
/// this.
pub fn crash_after(points: Option<u32>) {
    POINTS_LEFT.set(points);
}

/// Marks a place at which a test can crash the writer of a view.
#[cfg(feature = "query")]
pub(crate) fn crash_point() -> rusqlite::Result<()> {
    match POINTS_LEFT.get().filter(|_| cfg!(feature = "planted")) {
        Some(0) => Err(rusqlite::Error::UnwindingPanic),
        Some(left) => {
            POINTS_LEFT.set(Some(left - 1));
            Ok(())
        }
        None => Ok(()),
    }
}
