//! The field of a member's record that contains its enrolment.

use meshwork_crdt::Hlc;
use meshwork_membership::NodeId;
use serde::{Deserialize, Serialize};

use crate::message::policy::Policy;
use crate::records;

/// The admission of one machine. Of two concurrent values the greater encoding wins, so the order
/// of the fields matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Enrolment {
    pub(super) tenure: Tenure,
    /// The timestamp of the grants from the ticket, if the machine was admitted with limits.
    pub(super) ticket_grants: Option<Hlc>,
    pub(super) issuer: NodeId,
    /// The hour of the last change or renewal, since 1970. It is coarse, so that nodes that make
    /// the same change write the same value.
    pub(super) hour: u64,
}

/// The phase of an enrolment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Tenure {
    /// A tombstone: the machine is gone, and no certificate chain in use contains it.
    Ended,
    /// The machine is gone, but it may be an issuer in the chain of a present machine.
    Departed,
    /// The machine runs, or may start at any time.
    Present,
}

pub(super) const HOUR_MS: u64 = 3_600_000;

impl Policy {
    /// An [`Enrolment`]. Its timestamp counts the changes, so no clock decides about their order.
    pub(super) const ENROLMENT: u16 = 17;

    pub(super) fn enrolment(&self) -> Option<Enrolment> {
        records::decode(self.said(Self::ENROLMENT)?).ok()
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(enrolments, crate::records::RECORD_VERSION, [Enrolment]);
