//! The counters of the API server for its own requests.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::StatusCode;
use meshwork_base::locked::Locked;
use meshwork_net::RefuseReason;

/// Classes of routes. There are few of them, so that each can be counted with each status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RouteClass {
    Health,
    Ready,
    Metrics,
    Keys,
    Docs,
    Watch,
    Strong,
    /// WebSockets.
    Socket,
    /// The dashboard.
    Page,
    WebDav,
    /// Status, members, tickets, tokens, leaving, stopping, simulated faults, and the description
    /// of the API.
    Node,
    /// All other paths.
    Other,
}

impl RouteClass {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Health => "health",
            Self::Ready => "ready",
            Self::Metrics => "metrics",
            Self::Keys => "keys",
            Self::Docs => "docs",
            Self::Watch => "watch",
            Self::Strong => "strong",
            Self::Socket => "socket",
            Self::Page => "page",
            Self::WebDav => "webdav",
            Self::Node => "node",
            Self::Other => "other",
        }
    }
}

/// The answered requests, and the time until their answers began.
#[derive(Debug, Default)]
pub(super) struct RequestTally(Locked<AnsweredRequests>);

/// The size is bounded by the number of route classes and statuses.
#[derive(Clone, Debug, Default)]
pub(super) struct AnsweredRequests {
    pub(super) requests: BTreeMap<(RouteClass, u16), u64>,
    pub(super) took: BTreeMap<RouteClass, (u64, Duration)>,
}

impl RequestTally {
    pub(super) fn note(&self, route: RouteClass, status: StatusCode, took: Duration) {
        let mut answered = self.0.lock();
        *answered
            .requests
            .entry((route, status.as_u16()))
            .or_default() += 1;
        let (count, sum) = answered.took.entry(route).or_default();
        *count += 1;
        *sum = sum.saturating_add(took);
    }

    pub(super) fn snapshot(&self) -> AnsweredRequests {
        self.0.lock().clone()
    }
}

/// Returns the name of a reason in labels and JSON.
pub(super) const fn reason_name(reason: RefuseReason) -> &'static str {
    match reason {
        RefuseReason::OtherMesh => "other_mesh",
        RefuseReason::BadCredential => "bad_credential",
        RefuseReason::Expired => "expired",
        RefuseReason::Version => "version",
        RefuseReason::DuplicateIdentity => "duplicate_identity",
        RefuseReason::Busy => "busy",
        RefuseReason::Malformed => "malformed",
        RefuseReason::Redundant => "redundant",
        RefuseReason::Timeout => "timeout",
        RefuseReason::Removed => "removed",
        RefuseReason::Unadmitted => "unadmitted",
        _ => "other",
    }
}
