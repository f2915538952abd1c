//! Detects machines that stay on.
//!
//! Laptops come and go with their users. A machine that no member has missed for some hours
//! probably serves all members. It publishes that it is *steady*, and other members send it the
//! changes that they cannot deliver to an offline member.

use core::time::Duration;
use std::collections::BTreeSet;

use meshwork_membership::{Event, Member, MemberRole, Meta, NodeId, Time};

use super::battery::is_on_battery;
use super::config::roles;
use super::kinds::MemberKind;
use super::node::Node;

/// Longer than a working day, so that a machine that is switched off in the evening does not count
/// as steady.
const UNBROKEN: Duration = Duration::from_secs(12 * 3_600);

impl Node {
    /// Publishes that this machine is steady, after enough time without an interruption.
    pub(super) fn say_steady(&mut self, now: Time) {
        if now >= self.missed_at + UNBROKEN && self.meta().field(Meta::STEADY).is_none() {
            self.set_steady(now, "1");
        }
    }

    /// Records that another member has suspected this node.
    pub(super) fn note_missed(&mut self, now: Time, event: &Event) {
        if matches!(event, Event::Refuted { .. }) {
            self.missed_at = now;
            if self.meta().field(Meta::STEADY).is_some() {
                self.set_steady(now, "");
            }
        }
    }

    fn set_steady(&mut self, now: Time, value: &str) {
        let mut meta = self.meta().clone();
        let said = meta.set_field(Meta::STEADY, value);
        match said.and_then(|()| self.membership.set_meta(now, meta)) {
            Ok(()) => self.view_changed = true,
            // The description has no room for this field. It is tried again later.
            Err(_) => self.missed_at = now,
        }
    }

    /// Returns the steady members, the servers and the voters, which all stay on. This node
    /// may be one of them. Nodes on battery are excluded, so that they are not woken for others.
    pub(super) fn steady(&self) -> BTreeSet<NodeId> {
        let steady = self.members_of(MemberKind::Steady);
        steady.map(|member| member.id).collect()
    }
}

pub(super) fn is_steady(member: &Member) -> bool {
    let votes = member.meta.roles & roles::VOTER != 0;
    let serves = member.meta.role() == MemberRole::Server;
    let stays_on = votes || serves || member.meta.field(Meta::STEADY).is_some();
    stays_on && !is_on_battery(member)
}
