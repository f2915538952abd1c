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
    /// [`RemoveError::LastCopies`] if it has the only copy of some files. Nothing has changed then.
    /// [`shut_out_member`](Self::shut_out_member) accepts such a loss.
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

        match loss_without(self, [id].into())
            .await
            .map(|it| it.files + it.versions)
        {
            Some(files @ 1..) => Err(RemoveError::LastCopies { files }),
            Some(0) | None => Ok(()),
        }
    }
}
