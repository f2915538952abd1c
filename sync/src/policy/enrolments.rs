//! Enrolments: the shared record of which issuer admitted each machine.
//!
//! The issuer writes an enrolment when it accepts a ticket. All nodes thus know machines that have
//! never connected, and machines that sleep for longer than the member list remembers them.
//! [`retention`](super::retention) deletes the enrolments of machines that are gone.

use meshwork_crdt::Hlc;
use meshwork_membership::NodeId;

use crate::message::policy::Policy;
use crate::policy::rights::record_of;
use crate::policy::tenure::{Enrolment, HOUR_MS, Tenure};
use crate::policy::{Administration, Policies};
use crate::records;

/// Age at which the enrolment of a running member is renewed.
const RENEWED_AFTER_HOURS: u64 = 30 * 24;

impl Policies {
    /// The issuer of a machine, or `None` if it has no enrolment.
    #[must_use]
    pub fn issuer_of(&self, node: &NodeId) -> Option<NodeId> {
        Some(self.rights.enrolments.get(node)?.issuer)
    }

    /// Whether a machine is enrolled, and has neither left nor been removed.
    #[must_use]
    pub fn is_present(&self, node: &NodeId) -> bool {
        let enrolment = self.rights.enrolments.get(node);
        enrolment.is_some_and(|it| it.tenure == Tenure::Present) && !self.is_shut_out(node)
    }

    /// The present machines, and the issuers in their certificate chains.
    pub fn enrolled(&self) -> impl Iterator<Item = NodeId> {
        let all = self.rights.enrolments.iter();
        all.filter_map(|(node, it)| (it.tenure != Tenure::Ended).then_some(*node))
    }

    /// The number of machines that have a record.
    #[must_use]
    pub const fn member_records(&self) -> usize {
        self.namespaces.members
    }
}

impl Administration<'_> {
    /// Records that `issuer` has admitted a machine, unless the machine is enrolled already.
    pub fn enrol(&mut self, node: NodeId, issuer: NodeId) {
        self.add_enrolment(node, issuer, None);
    }

    /// Enrols a machine that has the grants of its ticket.
    ///
    /// Its certificate must lack the right to admit others.
    pub fn enrol_limited(&mut self, node: NodeId, issuer: NodeId) {
        let record = self.policies.policy(&record_of(&node));
        self.add_enrolment(node, issuer, record.said_at(Policy::GRANTS));
    }

    fn add_enrolment(&mut self, node: NodeId, issuer: NodeId, ticket_grants: Option<Hlc>) {
        if self.policies.issuer_of(&node).is_none() && self.policies.has_room_to_enrol() {
            let enrolment = Enrolment {
                tenure: Tenure::Present,
                ticket_grants,
                issuer,
                hour: self.hour(),
            };
            self.write_enrolment(node, enrolment);
        }
    }

    /// Records that an enrolled machine is running.
    pub fn renew_enrolment(&mut self, node: NodeId) {
        let is_due = self
            .policies
            .rights
            .enrolments
            .get(&node)
            .is_some_and(|it| {
                let age = self.hour().saturating_sub(it.hour);
                it.tenure != Tenure::Present || age >= RENEWED_AFTER_HOURS
            });
        if is_due {
            self.set_tenure(node, Tenure::Present);
        }
    }

    /// Records that a machine has left for good.
    pub fn note_departure(&mut self, node: NodeId) {
        if self.policies.is_present(&node) {
            self.set_tenure(node, Tenure::Departed);
        }
    }

    pub(super) fn set_tenure(&mut self, node: NodeId, tenure: Tenure) {
        if let Some(mut enrolment) = self.policies.rights.enrolments.get(&node).copied() {
            (enrolment.tenure, enrolment.hour) = (tenure, self.hour());
            self.write_enrolment(node, enrolment);
        }
    }

    fn write_enrolment(&mut self, node: NodeId, enrolment: Enrolment) {
        let (name, value) = (record_of(&node), records::encode(&enrolment));
        let known = self.policies.policy(&name);
        let record = known.with(Policy::ENROLMENT, Hlc::default(), value);
        self.policies.say(name, record, self.io);
    }

    /// Returns the enrolments that have arrived since the last call, as machines with their issuers.
    pub fn take_new_enrolments(&mut self) -> impl Iterator<Item = (NodeId, NodeId)> + use<> {
        core::mem::take(&mut self.policies.rights.new_enrolments).into_iter()
    }

    /// The time on this node's clock in milliseconds since 1970, or 0 if it is unknown.
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        self.io.own_ms().unwrap_or_default()
    }

    fn hour(&self) -> u64 {
        self.wall_ms() / HOUR_MS
    }
}
