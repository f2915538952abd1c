//! Linearizable keys, locks, leases, elections, sequences and unique ids.
//!
//! [`Mesh::strong`](crate::Mesh::strong) and [`Mesh::lock`](crate::Mesh::lock) return the first
//! handles. All of them send their requests to the strong group, a few nodes that agree on each
//! change by majority. Without a reachable majority a request fails within its timeout, and the
//! rest of the mesh continues to work.
//!
//! The crate `meshwork-strong` contains the group itself. Its types are re-exported here.

mod backup_handle;
mod election;
mod handle;
pub(crate) mod ids;
mod lease;
mod lock_handle;
mod mint;
pub(crate) mod once;
pub(crate) mod ordinary;
pub(crate) mod plain;
pub mod records;
mod recovery;
pub(crate) mod restores;
mod schemas;
mod sequence;
pub(crate) mod stale;
pub(crate) mod suspension;
mod watch;

pub use backup_handle::{FetchBackup, StrongBackup, StrongRestore};
pub use election::{Election, Leader, LeaderWatch, Leadership, Reign};
pub(crate) use handle::unexpected;
pub use handle::{STRONG_TIMEOUT, StrongFailure, StrongKeyError, StrongNamespace};
pub use ids::{IdError, Ids, IdsBuilder};
pub use lease::Lease;
pub use lock_handle::{AcquireError, LockBuilder, LockGuard};
pub(crate) use meshwork_strong::PART_BYTES;
#[doc(hidden)]
pub use meshwork_strong::{
    BACKUP_BYTES_MAX, Backup, Command, CopyId, DecodeStrong, Finding, Full, GroupConfig, GroupId,
    Link, Lock, OpenGroup, Query, ReadBackup, ReadSnapshot, RejectRaft, RejectStrong, Request,
    Seen, State, StrongCopy, StrongDone, StrongRequest, Turn, Wait, Waiter,
};
pub use meshwork_strong::{
    Branch, Change, Changes, Condition, Found, GroupMember, Holder, KeyOp, LockHolder, Mode,
    Outcome, Owner, RecoverStrong, Refusal, ResetStrong, ResumeStrong, Revision, SequenceStatus,
    SessionId, Stale, StrongError, StrongStatus, Token, TooLarge, Transaction, VALUE_BYTES_MAX,
};
pub(crate) use ordinary::ONCE;
pub(crate) use plain::{PlainWatch, StrongOp};
pub use recovery::RecoveredStrong;
pub use sequence::{ContinueSequence, StrongSequence};
pub use watch::{StrongEvent, StrongWatch};
