//! Facts that voters publish in the member list, where earlier releases ignore them.

use std::time::Duration;

use meshwork_membership::{Member, NodeId, Time};

use super::kinds::MemberKind;
use super::node::Node;

/// Whether the strong group is half full, by this node's copy or by the report of a running member.
pub fn is_strong_crowded(node: &Node) -> bool {
    let reports =
        |it: &Member| it.meta.field(CROWDED).is_some() && it.state.is_live() && node.lets_in(it.id);
    node.has_crowded_copy() || node.members().any(reports)
}

impl Node {
    fn has_crowded_copy(&self) -> bool {
        meshwork_strong::internals::stored_bytes(&self.strong) > CROWDED_BYTES
    }

    /// Publishes this voter's bid for the leadership, the end of its log after a failover, and
    /// whether the group is half full.
    pub(super) fn publish_voter_fields(&mut self, now: Time) {
        let bid = self.strong.bid(|id| self.distance_to_voter(id));
        let end = self.strong.stranded_at();
        for (field, value) in [
            (BID, bid.map(|term| term.to_string())),
            (CROWDED, self.has_crowded_copy().then(|| "1".into())),
            (LOG_END, end.map(|(term, index)| format!("{term}.{index}"))),
        ] {
            if self.meta().field(field) != value.as_deref() {
                self.publish_field(now, field, &value.unwrap_or_default());
            }
        }
    }

    /// Returns the round trip of the connection to a voter, once it has been measured.
    ///
    /// The distances of the membership protocol do not suit a bid. Two members may not probe each
    /// other for long, and voters with outdated distances take the leadership from each other.
    fn distance_to_voter(&self, id: NodeId) -> Option<Duration> {
        let round_trip = self.replication.flow(id).round_trip;
        Some(round_trip).filter(|it| !it.is_zero())
    }

    /// Informs the strong group of the zones and bids of the members.
    pub(super) fn tell_zones(&mut self) {
        let zoned = self.all_members().filter(|it| !it.meta.zone.is_empty());
        let zones = zoned.map(|it| (it.id, it.meta.zone.clone())).collect();
        let bid = |it: &Member| Some((it.id, it.meta.field(BID)?.parse().ok()?));
        let bids = self.others_of(MemberKind::Bidder).filter_map(bid).collect();
        self.strong.set_zones(zones, bids);
    }

    /// Returns the term and index of a voter's last log entry, if the voter has published them.
    pub(super) fn log_end_of(&self, id: NodeId) -> Option<(u64, u64)> {
        let member = self.all_members().find(|it| it.id == id)?;
        let (term, index) = member.meta.field(LOG_END)?.split_once('.')?;
        Some((term.parse().ok()?, index.parse().ok()?))
    }
}

pub(super) const BID: &str = "bid";
const LOG_END: &str = "log";
const CROWDED: &str = "crowded";
const CROWDED_BYTES: usize = 128 << 20;
