//! The `tracing` spans of a node and of its requests.

use std::collections::BTreeMap;
use std::fmt::Display;

use meshwork_base::internals::tasks::SPAN_TARGET;
use meshwork_membership::NodeId;
use meshwork_sync::{Key, RequestId};
use tracing::Span;
use tracing::field::{Empty, display};

/// The span around the tasks and threads of one node. The default is no span.
#[derive(Clone, Debug)]
pub struct NodeSpan(pub(crate) Span);

impl NodeSpan {
    /// Begins the span of a node that starts.
    pub(crate) fn begin() -> Self {
        // A parent could not end before the node does, so the caller's span is only a cause.
        let span = tracing::info_span!(target: SPAN_TARGET, parent: None, "node", id = Empty);
        span.follows_from(Span::current());
        Self(span)
    }

    /// Names the node, once its data folder is open.
    pub(crate) fn identify(&self, id: NodeId) {
        self.0.record("id", display(id));
    }
}

impl Default for NodeSpan {
    fn default() -> Self {
        Self(Span::none())
    }
}

/// The span of a request, which is a child of the caller's span.
#[derive(Debug)]
pub(super) struct RequestSpan(Span);

impl RequestSpan {
    pub(super) fn begin(node: NodeId, kind: &'static str, key: Option<&Key>) -> Self {
        Self(tracing::debug_span!(
            target: SPAN_TARGET,
            "request",
            %node,
            kind,
            key = key.map(display),
            error = Empty
        ))
    }

    pub(super) fn in_scope<T>(&self, work: impl FnOnce() -> T) -> T {
        self.0.in_scope(work)
    }
}

impl Drop for RequestSpan {
    /// The registry of `tracing-subscriber` releases the parent of a span at the default subscriber of
    /// the closing thread. It panics if the caller had another one.
    fn drop(&mut self) {
        let Some(subscriber) = self.0.with_subscriber(|(_, it)| it.clone()) else {
            return;
        };

        let span = std::mem::replace(&mut self.0, Span::none());
        tracing::dispatcher::with_default(&subscriber, || drop(span));
    }
}

/// The spans of the requests that the core has not answered yet.
#[derive(Debug, Default)]
pub(super) struct OpenRequests(BTreeMap<RequestId, RequestSpan>);

impl OpenRequests {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, id: RequestId, span: RequestSpan) {
        if !span.0.is_disabled() {
            self.0.insert(id, span);
        }
    }

    /// Ends the span of an answered request.
    pub(super) fn end(&mut self, id: RequestId, error: Option<impl Display>) {
        let Some(span) = self.0.remove(&id) else {
            return;
        };

        span.0.record("error", error.map(display));
        span.in_scope(|| tracing::trace!(target: SPAN_TARGET, "the request is answered"));
    }
}
