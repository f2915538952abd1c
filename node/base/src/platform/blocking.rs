//! Runs file operations on threads that may wait for the disk.

use std::any::Any;
use std::io;

use crate::tasks::spawn_blocking;

/// Runs work that waits for the disk. A panic becomes an error.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    // With one type for all work, the code of a task is compiled once.
    let work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> = Box::new(|| Box::new(work()));
    let done = spawn_blocking(work).await.map_err(io::Error::other)?;
    Ok(*done.downcast().or(Err(io::ErrorKind::InvalidData))?)
}
