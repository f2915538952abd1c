//! Claims: write-once keys, each decided by its own instance of single-decree Paxos.
//!
//! A node drives [`Claims`] like the other cores: it calls one method, and then
//! [`Claims::poll_output`] until no output is left. `docs/claims.md` describes the guarantees.
//!
//! Sources: Lamport, "Paxos Made Simple" (2001), section 2; Lamport, Malkhi and Zhou, "Vertical
//! Paxos and Primary-Backup Replication" (2009), with the strong group as the configuration master.
//!
//! Where this differs, and why:
//! * One change of epoch carries the votes of all keys, so that old acceptors can leave. It copies
//!   them while the old epoch is open, like the pre-copy of a live migration.
//! * A ballot has a random tag instead of a node id, so that a proposer needs no durable state.
//! * There are no learners. The proposer's node writes the decided value as an ordinary key.

mod acceptor;
mod carry;
mod claims;
mod epoch;
mod journal;
mod message;
#[cfg(test)]
mod model;
mod outbox;
#[doc(hidden)]
pub mod planted;
mod proposal;
mod proposer;
mod reconfigure;
mod request;
#[cfg(test)]
mod simulation;

pub use claims::Claims;
pub use epoch::{Acceptors, Epoch, GroupView};
pub use message::{RejectClaims, is_frame};
pub use outbox::ClaimsOutput;
pub use reconfigure::RecordAnswer;
pub use request::{ClaimDone, ClaimError, ClaimRequest, PublishedValue, VALUE_BYTES_MAX};

/// Items for the other crates of Meshwork. They may change in any release.
#[doc(hidden)]
pub mod internals {
    use crate::Claims;

    /// Handles the finding that the store was rolled back. The acceptor demands a new epoch, and
    /// counts for no majority until the votes of the other acceptors were copied.
    pub const fn handle_rollback(claims: &mut Claims) {
        claims.acceptor.handle_rollback();
    }

    /// Whether this node is such an acceptor, and still waits for the copy.
    pub fn awaits_votes(claims: &Claims) -> bool {
        claims.awaits_votes()
    }

    /// Returns the switch that silences the acceptor while the strong group is forked.
    pub const fn suspended(claims: &mut Claims) -> &mut bool {
        &mut claims.is_suspended
    }
}
