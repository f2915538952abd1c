//! Nodes on battery, which should be woken rarely.
//!
//! Every packet wakes a sleeping radio. A node on battery therefore stays connected with only two
//! members, its *hosts*. These are the members with the nearest ids among those that stay awake, so
//! that every member can compute them. The node contacts its hosts every 25 seconds, and members
//! keep messages that can wait until then. All its other links rest, as in a large mesh: a message
//! over such a link wakes the node, directly or through a host.
//!
//! A node on a metered network behaves in the same way, because this also saves traffic.

use std::collections::BTreeSet;

use meshwork_membership::{Member, Meta, NodeId, Spared, State, Time};

use super::kinds::MemberKind;
use super::near::{Beside, RELAYS, hosts_of};
use super::node::{Node, Output};

/// Whether the traffic of a machine costs money.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NetworkCost {
    /// The traffic is paid for by its amount, as on many mobile networks. The node sends no content
    /// of files, and fetches only the content that a user asks for. It contacts other members as
    /// rarely as a node on battery.
    Metered,
    /// The amount of traffic does not matter.
    #[default]
    Unmetered,
}

/// Whether a machine runs on battery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Battery {
    /// The machine runs on battery, or its application is in the background. It should be woken
    /// rarely.
    InUse,
    /// The machine is plugged in, or has no battery.
    #[default]
    NotInUse,
}

impl Battery {
    /// Publishes this state in the description of a node.
    #[doc(hidden)]
    pub fn say_in(self, meta: &mut Meta) {
        say_reason(meta, BATTERY, (self == Self::InUse).then_some(BATTERY));
    }
}

impl NetworkCost {
    /// Publishes this state in the description of a node.
    #[doc(hidden)]
    pub fn say_in(self, meta: &mut Meta) {
        say_reason(meta, METERED, (self == Self::Metered).then_some(METERED));
    }
}

// The reasons in `Meta::BATTERY`. Earlier releases spare a member for any value of the field.
const BATTERY: char = '1';
const METERED: char = 'm';

/// Replaces a reason to be spared, and keeps the other reason.
fn say_reason(meta: &mut Meta, old: char, new: Option<char>) {
    let reasons = meta.field(Meta::BATTERY).unwrap_or_default().chars();
    let reasons: BTreeSet<char> = reasons.filter(|it| *it != old).chain(new).collect();
    let said = meta.set_field(Meta::BATTERY, &String::from_iter(reasons));
    said.expect("letters and digits separate no fields");
}

impl Node {
    /// Sets whether this machine runs on battery.
    pub fn set_battery(&mut self, now: Time, battery: Battery) {
        self.change_reasons(now, |meta| battery.say_in(meta));
    }

    /// Sets whether the network of this machine is metered.
    pub fn set_network_cost(&mut self, now: Time, cost: NetworkCost) {
        self.change_reasons(now, |meta| cost.say_in(meta));
    }

    fn change_reasons(&mut self, now: Time, change: impl FnOnce(&mut Meta)) {
        let mut meta = self.meta().clone();
        change(&mut meta);
        // `set_meta` drops addresses in favour of fields, so there is room for this one.
        let kept = self.set_meta(now, meta);
        debug_assert!(kept.is_ok(), "a field of a few letters breaks no limit");
    }

    /// Informs the parts of this node and the driver when the set of members on battery has
    /// changed.
    pub(super) fn follow_batteries(&mut self) {
        let spared = match is_on_battery(self.membership.me()) {
            true => Spared::Everybody,
            false => {
                let others = self.others_of(MemberKind::OnBattery);
                let others = others.filter(|member| is_member(member));
                Spared::Members(others.map(|member| member.id).collect())
            }
        };
        if spared != self.links.spared {
            self.links.spared = spared.clone();
            self.membership.spare(spared.clone());
            self.replication.spare(spared.clone());
            self.outputs.push_back(Output::Spare(spared));
        }
    }

    /// Returns the members with which this node stays connected in two cases: it is on battery
    /// itself, or other members are, in a mesh in which all remaining members are connected with
    /// each other.
    pub(super) fn beside_batteries(&self) -> Beside {
        let others = self.membership.members().filter(|member| is_member(member));
        match &self.links.spared {
            Spared::Everybody => {
                let (me, reach) = (self.me, self.links.reach);
                let is_up = |id: &NodeId| self.links.is_up(*id);
                hosts_of(me, &self.possible_hosts(), reach, is_up)
            }
            Spared::Members(spared) => Beside {
                near: others
                    .map(|member| member.id)
                    .filter(|id| !spared.contains(id))
                    .collect(),
                lacks: false,
                deepest: 1,
            },
        }
    }

    /// Returns the members on battery that have this node as a host.
    pub(super) fn guests(&self) -> BTreeSet<NodeId> {
        if self.links.spared == Spared::default() {
            return BTreeSet::new();
        }
        let hosts = self.possible_hosts();
        let others = self.others_of(MemberKind::OnBattery);
        let others = others.filter(|member| member.state.is_live());
        let others = others.filter(|member| !self.partial.members.contains(&member.id));
        let is_guest = |guest: &NodeId| {
            let hosts = hosts_of(*guest, &hosts, 1, |_| true);
            hosts.near.contains(&self.me)
        };
        others.map(|member| member.id).filter(is_guest).collect()
    }

    /// Returns the members that can be hosts: members that stay awake, and only steady ones if
    /// there are enough of these. If all members are on battery, they host each other.
    fn possible_hosts(&self) -> BTreeSet<NodeId> {
        // A node without any connection may wrongly believe that all other members are dead.
        let alone = self.links.is_alone();
        let all = self.all_members();
        let all = all.filter(|it| is_member(it) && !self.partial.members.contains(&it.id));
        let all = all.filter(|member| alone || member.state.is_live());
        let (sleep, awake): (Vec<&Member>, Vec<&Member>) = all.partition(|m| is_on_battery(m));
        let ids = |members: Vec<&Member>| members.into_iter().map(|member| member.id).collect();
        let awake: BTreeSet<NodeId> = ids(awake);
        let steady = &self.steady() & &awake;
        match (awake.len(), steady.len()) {
            (0, _) => ids(sleep),
            (_, ..RELAYS) => awake,
            (_, RELAYS..) => steady,
        }
    }
}

fn is_member(member: &Member) -> bool {
    member.state != State::Left
}

/// Whether a member really runs on battery, and is not only spared because of its network.
pub(super) fn uses_battery(member: &Member) -> bool {
    let reasons = member.meta.field(Meta::BATTERY);
    reasons.is_some_and(|reasons| reasons.contains(BATTERY))
}

pub(super) fn is_metered(member: &Member) -> bool {
    let reasons = member.meta.field(Meta::BATTERY);
    reasons.is_some_and(|reasons| reasons.contains(METERED))
}

/// Whether a member is treated as on battery, which includes members on a metered network.
pub(super) fn is_on_battery(member: &Member) -> bool {
    member.meta.field(Meta::BATTERY).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_spared_until_both_reasons_have_ended() {
        let mut meta = Meta::default();
        NetworkCost::Metered.say_in(&mut meta);
        Battery::NotInUse.say_in(&mut meta);
        assert_eq!(meta.field(Meta::BATTERY), Some("m"));
        Battery::InUse.say_in(&mut meta);
        NetworkCost::Unmetered.say_in(&mut meta);
        assert_eq!(meta.field(Meta::BATTERY), Some("1"));
        Battery::NotInUse.say_in(&mut meta);
        assert_eq!(meta.field(Meta::BATTERY), None);
    }
}
