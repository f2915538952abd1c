//! The strong group: one Raft group inside the mesh that holds linearizable keys and locks, as a
//! pure state machine.
//!
//! Applications send requests, which become [`Command`]s in the log of the group. Every member of
//! the group applies them to its [`State`]. A node drives its part of the group, [`Strong`], like
//! the other cores: it calls one `handle_*` method, and then [`Strong::poll_output`] until no
//! output is left. `docs/strong.md` explains how the modules work together.

mod backup;
mod backups;
mod change;
mod client;
mod command;
mod deadlines;
mod floor;
mod frames;
mod freshness;
mod gathered;
mod group;
mod growth;
mod guest_records;
mod guests;
mod history;
mod keys;
mod leader;
pub mod linear;
mod locks;
mod log;
mod message;
mod parked;
mod position;
mod records;
mod request;
mod sessions;
mod staging;
mod stale;
mod state;
mod status;
mod strong;
mod table;
#[cfg(test)]
mod tests;
mod wire;

pub use backup::{BACKUP_BYTES_MAX, Backup, ReadBackup};
pub use backups::PART_BYTES;
pub use command::{
    Branch, Command, Condition, Found, Full, KeyOp, Link, Mode, Outcome, Owner, Refusal, Request,
    Revision, SessionId, Token, TooLarge, Transaction, Wait,
};
#[doc(hidden)]
pub use floor::{RESTORES, count_at};
#[doc(hidden)]
pub use frames::Lane;
pub use group::GroupConfig;
pub use growth::{Able, MemberCondition};
pub use history::Change;
pub use keys::VALUE_BYTES_MAX;
pub use locks::{Holder, Lock, Waiter};
pub use message::{
    Changes, DecodeStrong, Finding, LockHolder, Query, Seen, Turn, is_frame, is_known_before,
    known_since,
};
pub use records::{GroupId, OpenGroup, VoterId, set_group_aside};
pub use request::{StrongDone, StrongError, StrongRequest};
pub use sessions::Answer;
pub use stale::Stale;
pub use state::sequences::SequenceStatus;
pub use state::{ReadSnapshot, State};
pub use status::{GroupMember, RosterStamp, StrongStatus, Voters};
pub use strong::{
    Ability, CopyId, Electorate, FoundingAuthority, RecoverStrong, RejectStrong, ResetStrong,
    ResumeStrong, Stored, Strong, StrongCopy, StrongOutput, StrongSetup,
};
pub use wire::RejectRaft;

/// Items for the other crates of Meshwork. They may change in any release.
#[doc(hidden)]
pub mod internals {
    use std::sync::Arc;

    use meshwork_membership::NodeId;
    use meshwork_sync::{Origin, Store};

    pub use crate::guest_records::GUEST_WORKERS;
    pub use crate::state::sequences::{CONTINUE_MAX, marks_of, sequences_in};
    pub use crate::strong::Standstill;

    /// Returns why the group has stopped after a rollback.
    pub fn standstill(strong: &crate::Strong) -> Option<Standstill> {
        strong.standstill()
    }

    /// Returns the size of all keys, values and stored answers, or 0 if this node has no copy.
    pub fn stored_bytes(strong: &crate::Strong) -> usize {
        strong.group().map_or(0, |it| it.state().stored_bytes())
    }

    /// Returns whether two voters have committed different entries.
    pub fn is_forked(strong: &crate::Strong) -> bool {
        strong.fork().is_some()
    }

    /// Returns whether this voter has found since the last call that it was rolled back.
    pub fn take_rollback(strong: &mut crate::Strong) -> bool {
        core::mem::take(&mut strong.rollbacks.is_found)
    }

    /// The setup of a founder that is the only voter, for tests of its disk.
    pub fn sole_voter() -> crate::StrongSetup {
        crate::StrongSetup {
            me: NodeId::from_bytes([1; 32]),
            founder: NodeId::from_bytes([1; 32]),
            replica: meshwork_crdt::ReplicaId::from_bytes([1; 8]),
            origin: Origin::Founder,
            ability: crate::Ability::Votes,
            config: crate::GroupConfig::default(),
            random_seed: 61,
        }
    }

    /// Opens the Raft log in a store, and returns the index of its last entry, or 0 without a log.
    pub fn last_index(store: &Arc<dyn Store + Send + Sync>) -> Result<u64, crate::OpenGroup> {
        Ok(crate::log::Log::open(store)?.map_or(0, |log| log.last()))
    }
}
