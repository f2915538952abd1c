//! Handles for leases.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::handle::{STRONG_TIMEOUT, StrongFailure};
use super::{Outcome, Request, SessionId, StrongRequest, Transaction};
use crate::driver::OpenedSession;
use crate::mesh::Mesh;

/// A lease, which deletes its keys and releases its locks when it ends.
///
/// The node renews the lease in the background. If the strong group does not hear from the node for
/// the `ttl` of the lease, it ends the lease together with everything that belongs to it. The node
/// considers the lease lost shortly before that.
///
/// All clones are the same lease, as are the guards of locks that are held
/// [under it](super::LockBuilder::with). Dropping the last of them ends the lease in the
/// background.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// # use std::time::Duration;
/// let services = mesh.strong("services")?;
/// services.create().await?;
/// let lease = mesh.lease(Duration::from_secs(10)).await?;
/// services.put_leased(&lease, "mail/10.0.0.7", "ready").await?;
/// lease.lost().await; // others see that the key is gone
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Lease {
    held: Arc<Held>,
}

/// The session of a lease on this node.
#[derive(Debug)]
struct Held {
    mesh: Mesh,
    session: SessionId,
    lost: watch::Receiver<bool>,
    /// Cancelled when one of the clones ends the lease, so that the others stop before the group
    /// closes it.
    revoked: CancellationToken,
}

impl Mesh {
    /// Begins a lease that outlives this node by `ttl`, which is clamped to 1 s to 24 h.
    ///
    /// A lower `ttl` ends the lease sooner after a crash. A higher one keeps it through longer
    /// interruptions of the network. Dropping the future ends the lease.
    ///
    /// # Errors
    /// [`StrongFailure`] if no majority of the voters answers within 5 s.
    pub async fn lease(&self, ttl: Duration) -> Result<Lease, StrongFailure> {
        let open = StrongRequest::Open { ttl };
        let opened = self.open_session(open, STRONG_TIMEOUT).await?;
        Ok(Lease::of_session(self, opened))
    }
}

impl Lease {
    pub(super) fn of_session(mesh: &Mesh, (session, lost): OpenedSession) -> Self {
        let held = Arc::new(Held {
            mesh: mesh.clone(),
            session,
            lost,
            revoked: CancellationToken::new(),
        });
        Self { held }
    }

    /// Returns the session of the lease, under which other nodes see the holder of its locks.
    #[must_use]
    pub fn session(&self) -> SessionId {
        self.held.session
    }

    /// Returns whether the lease has ended, or may have, because the node could not renew it in
    /// time.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        let Held { lost, revoked, .. } = &*self.held;
        revoked.is_cancelled() || *lost.borrow() || lost.has_changed().is_err()
    }

    /// Waits until the lease has ended, or may have.
    pub async fn lost(&self) {
        let mut lost = self.held.lost.clone();
        tokio::select! {
            () = self.held.revoked.cancelled() => {}
            // An error means that the node has stopped, which ends the lease, too.
            lost = lost.wait_for(|lost| *lost) => drop(lost),
        }
    }

    /// Treats the lease as lost on this node, for all clones. The group ends it when the last clone
    /// is dropped.
    pub(crate) fn forsake(&self) {
        self.held.revoked.cancel();
    }

    /// Ends the lease for all its holders, and waits until its keys are deleted and its locks free.
    ///
    /// Clones of the lease, and guards of its locks, see it as lost before any other session can
    /// acquire the locks. The lease ends even if the future is dropped.
    ///
    /// # Errors
    /// [`StrongFailure`] if the group did not confirm this in time. The lease then ends when its
    /// `ttl` is over.
    pub async fn revoke(self) -> Result<(), StrongFailure> {
        self.held.revoked.cancel();
        self.act(Request::Close, STRONG_TIMEOUT).await.map(drop)
    }

    /// Runs an atomic transaction under the lease.
    ///
    /// Keys that it writes with [`Owner::Session`](super::Owner::Session) are deleted when the
    /// lease ends. If the lease has already ended, the transaction changes nothing.
    ///
    /// # Errors
    /// [`StrongFailure`], with [`Refusal::SessionExpired`](super::Refusal::SessionExpired) if the
    /// lease has ended.
    pub async fn transact(&self, transaction: Transaction) -> Result<Outcome, StrongFailure> {
        let transact = Request::Transact(transaction);
        self.act(transact, STRONG_TIMEOUT).await
    }

    /// Runs a transaction under the lease in the background. Returns `false` if this is not
    /// possible now.
    pub(crate) fn transact_later(&self, transaction: Transaction) -> bool {
        let request = StrongRequest::In(self.held.session, Request::Transact(transaction));
        self.held.mesh.leave_strong(request, STRONG_TIMEOUT)
    }

    /// Sends a request in the session of the lease.
    pub(super) async fn act(
        &self,
        request: Request,
        timeout: Duration,
    ) -> Result<Outcome, StrongFailure> {
        let Held { mesh, session, .. } = &*self.held;
        mesh.act_strong(Some(*session), request, timeout).await
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.mesh.close_session(self.session);
    }
}
