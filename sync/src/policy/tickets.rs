//! Tickets with many uses. All nodes know them, so that any administrator accepts them.
//!
//! Their records stand among those of tokens. One that ends also looks like a revoked token, so that
//! every release removes it a month later.

use meshwork_crdt::Hlc;

use crate::message::policy::Policy;
use crate::policy::access::AddToken;
use crate::policy::{Administration, Policies};

pub(super) const TICKET_RECORD: &str = "meshwork.token.ticket-";

/// The record of a ticket.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct StoredTicket {
    pub id: String,
    /// The terms in the form that the node has written.
    pub terms: Vec<u8>,
    /// How far the ticket was revoked. The greatest number counts, and 0 is no revocation.
    pub revocation: u8,
}

impl Policy {
    pub(super) const TICKET: u16 = 25;
    const TICKET_REVOKED: u16 = 26;
}

impl Policies {
    /// The tickets with an id that begins with this text.
    #[doc(hidden)]
    pub fn tickets(&self, begin: &str) -> Vec<StoredTicket> {
        let name = format!("{TICKET_RECORD}{begin}");
        let tickets = self.namespaces.named(&name).filter_map(|(rest, policy)| {
            Some(StoredTicket {
                id: format!("{begin}{rest}"),
                terms: policy.said(Policy::TICKET)?.to_vec(),
                revocation: policy
                    .said(Policy::TICKET_REVOKED)
                    .and_then(|it| it.first().copied())
                    .unwrap_or(0),
            })
        });
        tickets.collect()
    }
}

impl Administration<'_> {
    /// Creates or changes a ticket on all nodes. Its record is needed until `ends_ms`.
    #[doc(hidden)]
    pub fn set_ticket(
        &mut self,
        wall_ms: u64,
        ticket: StoredTicket,
        ends_ms: Option<u64>,
    ) -> Result<(), AddToken> {
        let name = format!("{TICKET_RECORD}{}", ticket.id);
        let mut policy = Policy::saying(
            Policy::TICKET_REVOKED,
            Hlc::default(),
            vec![ticket.revocation],
        );
        let known = self.policies.policy(&name);
        if known.said(Policy::TICKET) != Some(&ticket.terms) {
            policy.merge(known.with(Policy::TICKET, self.io.stamp(wall_ms), ticket.terms));
        }
        if let Some(ends_ms) = ends_ms {
            policy.merge(Policy::saying(
                Policy::TOKEN,
                Hlc::default(),
                ends_ms.to_be_bytes().into(),
            ));
        }
        self.io.check_room(0)?;
        if !self.policies.make_room(&name, Some(&policy), self.io) {
            return Err(AddToken::Full);
        }
        self.policies.say(name, policy, self.io);
        Ok(())
    }
}
