//! The measured links and the deadlines of a core that waits for majorities.

use core::time::Duration;
use std::collections::BTreeMap;

use meshwork_membership::{NodeId, Time};

use crate::{LinkFlow, Silence};

/// The links to all connected peers. The node itself has a link without delay.
#[derive(Clone, Debug, Default)]
pub struct LinkFlows(pub BTreeMap<NodeId, LinkFlow>);

impl LinkFlows {
    /// Returns the link to a node.
    #[must_use]
    pub fn of(&self, node: &NodeId) -> LinkFlow {
        self.0.get(node).copied().unwrap_or_default()
    }

    /// Records a measurement, unless the peer has disconnected.
    pub fn update(&mut self, peer: NodeId, flow: LinkFlow) {
        self.0.entry(peer).and_modify(|known| *known = flow);
    }

    /// Returns the longest round trip and the latest backlog within the nearest majority of some
    /// nodes, or `None` if no majority is connected.
    pub fn majority<'a>(&self, nodes: impl Iterator<Item = &'a NodeId>) -> Option<LinkFlow> {
        let mut all = Vec::from_iter(nodes.map(|node| self.0.get(node)));
        all.sort_by_key(|flow| (flow.is_none(), flow.map(|it| it.round_trip)));
        all.truncate(all.len() / 2 + 1);
        Some(LinkFlow {
            sending_at: all.iter().flatten().map(|it| it.busy_at()).max()?,
            ..*all.pop()??
        })
    }
}

/// The end of a request. A timeout of [`Silence`] moves it while a link has a backlog.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    /// The end as of now.
    pub at: Time,
    silence: Option<(Time, Duration)>,
}

impl Deadline {
    /// Returns the deadline of a request that begins now.
    pub fn after(now: Time, timeout: Duration) -> Self {
        let (at, silence) = (
            now + timeout,
            Silence::is_limited_by(timeout).then_some((now, timeout)),
        );
        Self { at, silence }
    }

    /// Returns a deadline that never moves.
    pub const fn fixed(at: Time) -> Self {
        Self { at, silence: None }
    }

    /// Takes the link of the request into account, and returns the end.
    pub fn follow(&mut self, flow: LinkFlow) -> Time {
        if let Some((begun, patience)) = self.silence {
            let silent_at = flow.silent_at(begun, patience);
            self.at = self.at.max(silent_at.min(begun + Silence::TOTAL_MAX));
        }
        self.at
    }
}
