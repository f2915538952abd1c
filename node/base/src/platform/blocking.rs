//! Runs file operations on threads that may wait for the disk.

use std::io;

use tokio::task::spawn_blocking;

/// Runs work that waits for the disk. A panic becomes an error.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await.map_err(io::Error::other)
}
