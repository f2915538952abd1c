//! The access of a client to its node.

use std::time::Duration;

use meshwork_crdt::{CausalContext, Dot, Object, Op};
use meshwork_node::Options;
use meshwork_sync::Key;

use super::Seen;

/// The access of one client to a mesh. The client always uses the same node, and makes one request
/// after the other.
///
/// The simulator and the real network both implement this trait, so the same workload runs on
/// either.
pub trait Client {
    /// Changes one key. Returns the dot of the write, if the API reports it.
    ///
    /// # Errors
    /// [`Failure`] says whether anything may have been written.
    fn write(
        &self,
        key: &Key,
        op: Op,
        options: Options,
    ) -> impl Future<Output = Result<Option<Dot>, Failure>>;

    /// Reads one key as nodes store it, which is required to edit a document. A key that was never
    /// written is empty.
    ///
    /// # Errors
    /// [`Failure`]. Its variant does not matter for a read.
    fn object(&self, key: &Key, options: Options) -> impl Future<Output = Result<Object, Failure>>;

    /// Reads one key as an application sees it.
    ///
    /// # Errors
    /// [`Failure`]. Its variant does not matter for a read.
    fn read(&self, key: &Key, options: Options) -> impl Future<Output = Result<Seen, Failure>> {
        async move { Ok(self.look(key, options).await?.1) }
    }

    /// Reads one key as nodes store it, and as an application sees it.
    ///
    /// # Errors
    /// [`Failure`]. Its variant does not matter for a read.
    fn look(
        &self,
        key: &Key,
        options: Options,
    ) -> impl Future<Output = Result<(Object, Seen), Failure>> {
        async move {
            let before = self.forgotten(key);
            let object = self.object(key, options).await?;
            let mut seen = Seen::of(&object);
            seen.forgotten = self.forgotten(key);
            // A collected tombstone may have returned with an old copy meanwhile.
            if let (Some(forgotten), Some(before)) = (&mut seen.forgotten, &before) {
                forgotten.join(before);
            }
            Ok((object, seen))
        }
    }

    /// The writes of a deleted key that replicas had seen when they collected its tombstone. `None`
    /// if the API does not report them.
    fn forgotten(&self, _: &Key) -> Option<CausalContext> {
        None
    }

    /// Waits for a while.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;

    /// The time since the run began. All clients share this clock.
    fn now(&self) -> Duration;
}

/// The failure of a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// Nothing was written, and nothing will be.
    #[error("refused: {0}")]
    Refused(String),
    /// The write is durable on the client's node, but too few other replicas confirmed it in time.
    /// This is as good as an acknowledgement at level `local`.
    #[error("kept here only: {0}")]
    Kept(String),
    /// The write may have happened, or may still happen. There was no answer, or the answer leaves
    /// this open.
    #[error("perhaps done: {0}")]
    Unknown(String),
}
