//! The size up to which versions may grow, so that every member can decode them.

use meshwork_crdt::{CausalContext, Limits, Object};

use crate::request::WriteError;
use crate::terms::Terms;

/// The first counter of a replica id that belongs to no store, and that continues its sums.
///
/// No node can tell whether such a writer has seen the deletion of a counter. The tombstone
/// therefore stays, because its receipts take the deleted amount out of the writer's next sum.
/// Members before [`Terms::V4`] do not know this rule.
pub const CONTINUED_SUMS_FROM: u64 = 1 << 39;

/// The limits for the version of a key, and for the seen writes of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionLimits {
    replicas_max: usize,
    runs_max: usize,
}

impl VersionLimits {
    /// The limits of the decoder of this release.
    const DECODED: Self = Self {
        replicas_max: Limits::DEFAULT.replicas_max,
        runs_max: 4_000_000,
    };

    /// The limits for writes. They leave room for concurrent writes, and for the deletion of the
    /// key, which doubles the replica ids of a counter.
    const WRITTEN: Self = Self {
        replicas_max: 200_000,
        runs_max: 1_000_000,
    };

    /// The limits of the decoders before [`Terms::V4`].
    const BEFORE_V4: Self = Self {
        replicas_max: 10_000,
        runs_max: 1_000_000,
    };

    /// Returns the limits in a mesh in which all members speak these terms.
    #[must_use]
    pub const fn of(common: Terms) -> Self {
        match common.speaks(Terms::V4) {
            true => Self::WRITTEN,
            false => Self::BEFORE_V4,
        }
    }

    /// Checks that all members can decode a delta, and the object after it was merged.
    ///
    /// An object that exceeds the limits can still be deleted, and changed in ways that do not
    /// lengthen its version.
    ///
    /// # Errors
    /// [`WriteError::NeedsUpgrade`] or [`WriteError::VersionTooLarge`].
    pub fn check(self, object: &Object, delta: &Object) -> Result<(), WriteError> {
        let before = [object.version(), object.removed()];
        let brought = [delta.version(), delta.removed()];
        if self.admit(before.into_iter().chain(brought)) {
            return Ok(());
        }
        let (decoded, error) = match self == Self::BEFORE_V4 {
            true => (self, WriteError::NeedsUpgrade),
            false => (Self::DECODED, WriteError::VersionTooLarge),
        };
        let mut before = object.version().clone();
        before.join(object.removed());
        let mut after = before.clone();
        brought.into_iter().for_each(|dots| after.join(dots));
        let fits = match delta.has_value() {
            true => self.admit([&after]) || after.runs_len() <= before.runs_len(),
            false => decoded.admit([&after]) || !decoded.admit([&before]),
        };
        (fits && decoded.admit(brought)).then_some(()).ok_or(error)
    }

    /// Whether these contexts together are within the limits, even if they have nothing in common.
    pub(crate) fn admit<'a>(self, contexts: impl IntoIterator<Item = &'a CausalContext>) -> bool {
        let (mut replicas, mut runs) = (0, 0);
        for context in contexts {
            replicas += context.replicas().len();
            runs += context.runs_len();
        }
        replicas <= self.replicas_max && runs <= self.runs_max
    }

    /// The limits for objects and contexts from peers.
    pub(crate) const fn decoder(bytes_max: usize) -> Limits {
        Limits {
            bytes_max,
            runs_max: Self::DECODED.runs_max,
            ..Limits::DEFAULT
        }
    }
}
