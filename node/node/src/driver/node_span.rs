//! The `tracing` spans of a node and of its requests.

use std::collections::BTreeMap;
use std::fmt::Display;

use meshwork_membership::NodeId;
use meshwork_sync::{Key, RequestId};
use tracing::Span;
use tracing::field::{Empty, display};

/// The target of all spans, so that a filter can select them apart from the events.
pub const SPAN_TARGET: &str = "meshwork_spans";

/// The span around the tasks and threads of one node. The default is no span.
#[derive(Clone, Debug)]
pub struct NodeSpan(pub(crate) Span);

impl NodeSpan {
    /// Begins the span of a node that starts.
    pub(crate) fn begin() -> Self {
        // The highest level keeps the span on warnings under any filter. A parent could not end
        // before the node does, so the caller's span is only a cause.
        let span = tracing::error_span!(target: SPAN_TARGET, parent: None, "node", id = Empty);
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

/// Begins the span of a request, as a child of the caller's span.
pub(super) fn request_span(node: NodeId, kind: &'static str, key: Option<&Key>) -> Span {
    tracing::debug_span!(
        target: SPAN_TARGET,
        "request",
        %node,
        kind,
        key = key.map(display),
        error = Empty
    )
}

/// The spans of the requests that the core has not answered yet.
#[derive(Debug, Default)]
pub(super) struct OpenRequests(BTreeMap<RequestId, Span>);

impl OpenRequests {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, id: RequestId, span: Span) {
        if !span.is_disabled() {
            self.0.insert(id, span);
        }
    }

    /// Ends the span of an answered request.
    pub(super) fn end(&mut self, id: RequestId, error: Option<impl Display>) {
        let Some(span) = self.0.remove(&id) else {
            return;
        };

        span.record("error", error.map(display));
        span.in_scope(|| tracing::debug!(target: SPAN_TARGET, "the request is answered"));
    }
}
