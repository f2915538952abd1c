//! Refuses the removal of a member with a last copy.

use meshwork_membership::{NodeId, State};

use super::census::loss_without;
use crate::driver::RemoveError;
use crate::mesh::{Mesh, RequestError};

impl Mesh {
    /// Removes a dead member for good.
    ///
    /// Its partitions are backfilled from the remaining replicas, and every member refuses its
    /// connections from now on. The machine can return with a new ticket, as a new member.
    ///
    /// # Errors
    /// [`RemoveError`], with [`RemoveError::Alive`] if the member is alive, and with
    /// [`RemoveError::LastCopies`] or [`RemoveError::UnknownCopies`] if it has, or may have, the only
    /// copy of some files. Nothing has changed then. [`shut_out_member`](Self::shut_out_member) accepts such a loss.
    pub async fn remove_member(&self, id: NodeId) -> Result<(), RequestError<RemoveError>> {
        self.check_last_copies(id).await?;
        self.remove(id, None).await
    }

    async fn check_last_copies(&self, id: NodeId) -> Result<(), RemoveError> {
        // Other refusals name a more useful cause.
        let is_down = self.call(move |node, _| {
            node.members()
                .any(|it| it.id == id && it.state == State::Down)
        });
        if is_down.await != Some(true) {
            return Ok(());
        }

        let Some(loss) = loss_without(self, [id].into()).await else {
            return Ok(());
        };
        Err(match loss.files + loss.versions {
            0 => RemoveError::UnknownCopies,
            files => RemoveError::LastCopies { files },
        })
    }
}
