//! Returns memory to the system after many keys have left it.
//!
//! The operating system takes memory back in pages, and only if they are empty. Long-lived data is
//! scattered among data that no longer exists, so that each page still contains a few bytes. Once
//! the node is idle, the long-lived data is therefore copied. The allocator places the copies into
//! pages that are in use anyway, and the old pages become free. Redis does the same in small steps
//! (`activedefrag`).

/// The numbers of objects and copies that had left the memory at two moments.
#[derive(Debug, Default)]
pub(super) struct Packing {
    /// The number at the last check.
    looked_at: u64,
    /// The number when the remaining data was copied last, without evicted objects.
    packed: u64,
}

/// Minimum number of departures since the last copy. The space of fewer ones is not worth a copy of
/// all other data.
const LEFT_MIN: u64 = 4_096;

/// Maximum number of departures between two checks at which the node counts as idle.
const QUIET_MAX: u64 = 256;

impl Packing {
    /// Whether the long-lived data is to be copied now: many objects or cached copies have left the
    /// memory, and few are still leaving. `left` is the number of departures so far.
    ///
    /// The `evicted` among them have freed no memory, because other objects took their place. A
    /// store that exceeds its cache thus keeps the cache during a pause.
    pub(super) fn is_due(&mut self, left: u64, evicted: u64) -> bool {
        let is_quiet = left - self.looked_at <= QUIET_MAX;
        self.looked_at = left;
        let is_due = is_quiet && left - evicted - self.packed >= LEFT_MIN;
        if is_due {
            self.packed = left - evicted;
        }
        is_due
    }
}
