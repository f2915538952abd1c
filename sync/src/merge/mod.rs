//! The one path on which a delta changes a stored object.
//!
//! 1. The caller names the [origin](arrival::DeltaOrigin) of the delta. Rights, size limits and room
//!    are its own business, because each origin has its own way to refuse.
//! 2. [`judge`](verdict::judge) decides what is joined. It omits writes that were deleted long ago,
//!    and rescues values that the join would destroy.
//! 3. The storage joins the delta with the object, in the open batch.
//! 4. The history, quotas, watches and other features [react](reactions) to the join.
//!
//! Resting cached copies and the answers of a read are not among the objects. Their deltas take the
//! steps 1 and 2. The [cache](crate::cache) or the read then joins them itself, and no feature reacts,
//! except for the watches of a copy.

pub(crate) mod arrival;
pub(crate) mod collected;
mod reactions;
mod rescue;
#[cfg(test)]
mod tests;
pub(crate) mod verdict;

use crate::io::Io;
use crate::io::tasks::Applied;
use crate::local_node::LocalNode;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::merge::collected::collected_writes;
use crate::merge::reactions::Reactions;
use crate::merge::verdict::{Accepted, KeyState, MeshView, judge};
use crate::request::{StoreFailure, WriteError};
use crate::store::ReadStore;

/// The store could not be read, so the delta was not merged.
#[derive(Debug)]
pub(crate) enum FailedMerge {
    /// A record is damaged. Anti-entropy repairs it.
    Damaged,
    Store(StoreFailure),
}

impl LocalNode {
    /// Judges a delta, and merges it. Returns `None` if the verdict has left nothing to merge.
    pub(crate) fn merge(&mut self, arrival: Arrival<'_>) -> Result<Option<Applied>, FailedMerge> {
        match self.judge(arrival) {
            Some(accepted) => self.merge_accepted(&accepted).map(Some),
            None => Ok(None),
        }
    }

    /// Judges a delta against the stored object, for a caller that needs the verdict before the
    /// merge. The object must not change until [`Self::merge_accepted`].
    pub(crate) fn judge<'a>(&mut self, arrival: Arrival<'a>) -> Option<Accepted<'a>> {
        // A write of this node builds on the present object, so no test could find anything.
        if matches!(arrival.origin, DeltaOrigin::Write { .. }) {
            return Some(Accepted::unchanged(arrival));
        }

        let collected = collected_writes(arrival, self);
        let entry = self.storage.entry(&arrival.key.position(), &self.io);
        let object = entry.map(|it| it.object.clone());

        let state = KeyState {
            object: object.as_deref(),
            is_stored: true,
            collected,
        };
        judge(arrival, state, &self.mesh_view())
    }

    /// Joins an accepted delta with the stored object, and lets the features react.
    pub(crate) fn merge_accepted(
        &mut self,
        accepted: &Accepted<'_>,
    ) -> Result<Applied, FailedMerge> {
        let delta = self.carry_out_rescue(accepted);
        let arrival = Arrival::new(accepted.key, &delta, accepted.origin);

        let reactions = Reactions::before_join(arrival, self);
        let own_counter = arrival.origin.own_counter();
        let joined = self
            .storage
            .join(arrival.key, &delta, own_counter, &mut self.io);
        let applied = joined.map_err(|error| FailedMerge::of_read(error, &mut self.io))?;
        reactions.after_join(arrival, &applied, self);

        Ok(applied)
    }

    /// Returns the facts beyond a single key on which a verdict depends.
    pub(crate) const fn mesh_view(&self) -> MeshView<'_> {
        MeshView {
            me: self.io.me,
            free_dot: self.storage.free_dot(),
            policies: &self.policies,
            holdings: &self.holdings,
            peers: &self.io.peers,
        }
    }
}

impl FailedMerge {
    /// Reports a failed read to the parts that repair the store, and returns its effect on a merge.
    pub(crate) fn of_read(error: ReadStore, io: &mut Io) -> Self {
        io.store_broke(error).map_or(Self::Damaged, Self::Store)
    }
}

impl From<FailedMerge> for WriteError {
    fn from(failed: FailedMerge) -> Self {
        match failed {
            FailedMerge::Damaged => Self::Damaged,
            FailedMerge::Store(failure) => Self::Store(failure),
        }
    }
}
