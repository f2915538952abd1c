//! The measurements of links, for the core and for the status.

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork_membership::{NodeId, Time};
use meshwork_net::{DialFailure, Net, RefuseReason};
use meshwork_protocol::node_clock::NodeClock;
use meshwork_protocol::{LinkStatus, Node, Status};

/// The age up to which the measurements in the core count as current.
const CURRENT_FOR: Duration = Duration::from_millis(20);

/// Passes the measurements of the network to the core.
#[derive(Debug, Default)]
pub(super) struct LinkMeasurements {
    outdated_at: Time,
}

impl LinkMeasurements {
    pub(super) fn report(&mut self, net: &Net, clock: &NodeClock, node: &mut Node) {
        let now = clock.now();
        if now < self.outdated_at {
            return;
        }
        self.outdated_at = now + CURRENT_FOR;
        for peer in net.connected() {
            if let Some(flow) = net.flow(peer, clock) {
                node.handle_flow(peer, flow);
            }
        }
    }
}

/// Adds the connection to each member, or the reason for which the member is unreachable.
pub(super) fn add_links(net: &Net, status: &mut Status) {
    let names = status.members.iter();
    let names = names.map(|member| (member.id.clone(), member.name.clone()));
    let names: BTreeMap<String, String> = names.collect();
    let name = |id: NodeId| names.get(&id.to_string()).cloned();
    for member in &mut status.members {
        let Some(id) = member.id.parse().ok().filter(|_| !member.me) else {
            continue;
        };
        member.link = net.path(id).map(|path| LinkStatus {
            transport: match (path.web, path.tcp) {
                (true, _) => "web",
                (false, true) => "tcp",
                (false, false) => "quic",
            },
            address: path.address.to_string(),
            through: path
                .through
                .map(|relay| name(relay).unwrap_or_else(|| relay.to_string())),
        });
        // Without a measurement, the estimate from the network coordinates stays.
        if let Some(took) = net.round_trip(id) {
            member.round_trip_ms = Some((took.as_secs_f64() * 1e4).ceil() / 10.0);
        }
        if member.link.is_none() {
            let trouble = net.trouble(id);
            member.says_removed = trouble == Some(DialFailure::Refused(RefuseReason::Removed));
            member.unreached = trouble.map(|why| why.to_string());
        }
    }
}
