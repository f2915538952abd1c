//! Starts tasks and threads within the `tracing` span of their node.
//!
//! Tokio does not pass a span on to a new task. A node therefore starts its work with these
//! functions, so that each event carries the span of its node.

use std::ops::{Deref, DerefMut};

use tokio::task::{AbortHandle, JoinHandle};
use tracing::{Instrument, Span};

/// The target of the spans of nodes and requests, so that a filter can select them apart from events.
pub const SPAN_TARGET: &str = "meshwork_spans";

/// Returns the current span if it is that of a node or of its request.
///
/// A task would keep any other span open for its whole life, such as that of the program's start.
#[must_use]
pub fn current_node_span() -> Span {
    let current = Span::current();
    match current.metadata() {
        Some(about) if about.target() == SPAN_TARGET => current,
        Some(_) | None => Span::none(),
    }
}

/// Like [`tokio::spawn`], within the span of the node.
pub fn spawn<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    tokio::spawn(task.instrument(current_node_span()))
}

/// Like [`tokio::task::spawn_blocking`], within the span of the node.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    tokio::task::spawn_blocking(with_node_span(work))
}

/// Binds the work of another thread to the span of the node.
pub fn with_node_span<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let span = current_node_span();
    move || span.in_scope(work)
}

/// A [`tokio::task::JoinSet`] that starts its tasks within the span of the node.
#[derive(Debug)]
pub struct JoinSet<T>(tokio::task::JoinSet<T>);

impl<T: Send + 'static> JoinSet<T> {
    /// Creates an empty set.
    #[must_use]
    pub fn new() -> Self {
        Self(tokio::task::JoinSet::new())
    }

    /// Adds a task.
    pub fn spawn(&mut self, task: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.0.spawn(task.instrument(current_node_span()))
    }

    /// Adds work that may wait for the disk.
    pub fn spawn_blocking(&mut self, work: impl FnOnce() -> T + Send + 'static) -> AbortHandle {
        self.0.spawn_blocking(with_node_span(work))
    }
}

impl<T: Send + 'static> Default for JoinSet<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Deref for JoinSet<T> {
    type Target = tokio::task::JoinSet<T>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<T> DerefMut for JoinSet<T> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
