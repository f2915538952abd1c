//! Streams of values as they change.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use meshwork_sync::{Key, Prefix};
use tokio::time::sleep;

use super::{ValueEntry, ValueError};
use crate::driver::changes::WatchEvent;
use crate::keys::Watch;
use crate::mesh::{Mesh, RequestError};

/// A stream with the present value of a view and each later one, on whichever node it is written.
///
/// The method `watch` of each view returns this stream. It may skip values that are replaced
/// quickly, but never the latest. A failed read is an item as well, and the node repeats the read
/// until it succeeds. Without a network, the stream reports changes on this node, and those of
/// other nodes later. The stream ends when the node stops. Dropping it ends the watch.
///
/// ```
/// # tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(async {
/// # let folder = tempfile::tempdir()?;
/// # let mesh = meshwork_node::Mesh::builder(folder.path()).or_found("home").listen_on("127.0.0.1:0").start().await?;
/// let visits = mesh.namespace("stats")?.counter("visits");
/// let mut values = visits.watch();
/// assert_eq!(values.next().await.ok_or("the node has stopped")??, 0);
/// visits.add(3).await?;
/// assert_eq!(values.next().await.ok_or("the node has stopped")??, 3);
/// # mesh.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
pub struct ValueWatch<T>(BoxStream<'static, Result<T, ValueError>>);

impl<T> ValueWatch<T> {
    /// Waits for the next value.
    ///
    /// Returns `None` when the node has stopped. Dropping the future loses no value.
    pub async fn next(&mut self) -> Option<Result<T, ValueError>> {
        self.0.next().await
    }
}

impl<T: Clone + PartialEq + Send + 'static> ValueWatch<T> {
    /// Watches the key of an entry, and reads its value with `read`.
    pub(super) fn new<R>(entry: &ValueEntry, read: impl Fn() -> R + Send + 'static) -> Self
    where
        R: Future<Output = Result<T, ValueError>> + Send + 'static,
    {
        let key = match entry.place() {
            Ok((key, _)) => key,
            Err(invalid) => return Self(stream::iter([Err(invalid.into())]).boxed()),
        };
        let followed = FollowedValue {
            mesh: entry.mesh().clone(),
            key,
            changes: None,
            read: Box::new(move || read().boxed()),
            last: None,
        };
        let values = stream::unfold(followed, |mut followed| async move {
            let value = followed.next().await?;
            Some((value, followed))
        });
        Self(values.boxed())
    }
}

impl<T> Stream for ValueWatch<T> {
    type Item = Result<T, ValueError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl<T> fmt::Debug for ValueWatch<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ValueWatch").finish_non_exhaustive()
    }
}

/// Pause before a failed read is repeated if the key does not change meanwhile.
const READ_AGAIN: Duration = Duration::from_secs(1);

type ReadValue<T> = Box<dyn Fn() -> BoxFuture<'static, Result<T, ValueError>> + Send>;

/// A value with the watch of its key.
struct FollowedValue<T> {
    mesh: Mesh,
    key: Key,
    /// `None` before the first read, and after the namespace has become a strong one.
    changes: Option<Watch>,
    read: ReadValue<T>,
    last: Option<Result<T, ValueError>>,
}

impl<T: Clone + PartialEq> FollowedValue<T> {
    async fn next(&mut self) -> Option<Result<T, ValueError>> {
        loop {
            match &mut self.changes {
                // The watch begins before the read, so that no change falls between them.
                None => self.changes = Some(self.mesh.watch(Prefix::from(&self.key)).await?),
                Some(changes) => {
                    let failed = matches!(self.last, Some(Err(_)));
                    let is_open = tokio::select! {
                        is_open = changed(changes, &self.key) => is_open,
                        () = sleep(READ_AGAIN), if failed => true,
                    };
                    if !is_open {
                        self.changes = None;
                        continue;
                    }
                    changes.skip_queued();
                }
            }
            let value = (self.read)().await;
            if let Err(ValueError::Read(RequestError::Stopped)) = value {
                return None;
            }
            if self.last.as_ref() != Some(&value) {
                self.last = Some(value.clone());
                return Some(value);
            }
        }
    }
}

/// Waits until the key may have changed. Returns `false` if the watch has ended.
async fn changed(changes: &mut Watch, key: &Key) -> bool {
    loop {
        match changes.next().await {
            None => return false,
            Some(WatchEvent::Changed(changed)) if changed != *key => {}
            Some(WatchEvent::Changed(_) | WatchEvent::Missed) => return true,
        }
    }
}
