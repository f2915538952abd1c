//! The replication engine of the Meshwork data mesh, as a pure state machine.
//!
//! A [`Replication`] does the part of one node in keeping the replicas of each key equal. It
//! coordinates reads and writes, delivers the deltas in its durable outbox, syncs its copies with
//! those of its peers, and follows the placement when members come and go.
//!
//! ```text
//!             commands: write, read, watch          messages, connections, view
//!                           │                                  │
//!                           ▼                                  ▼
//!   reads ◄── Store ── Replication ── poll_output ──► Send, Store, Written, Found, Changed
//!                           ▲                                  │
//!                           └────── handle_stored ◄── disk ◄───┘
//! ```
//!
//! To drive the engine, repeat these steps:
//!
//! 1. Call one `handle_*` method or command.
//! 2. Take outputs from [`Replication::poll_output`] until there are none, and carry them out.
//! 3. Ask [`Replication::poll_timeout`] when to call [`Replication::handle_timeout`].
//!
//! An output that promises durability only leaves after [`Replication::handle_stored`] has
//! confirmed the batch behind it.

mod anti_entropy;
mod bundle;
mod cache;
mod config;
mod coordinator;
mod counts;
mod decided;
mod delivery;
mod entry_id;
mod export;
mod file_seal;
mod forgery;
mod gc;
mod history;
mod identity;
mod inspect;
mod io;
mod key;
mod link_flow;
mod link_flows;
mod local_node;
mod merge;
mod message;
mod neighbours;
mod one_line;
mod output;
mod partitions;
mod placement;
mod planted;
mod policy;
mod project_owners;
mod quota;
pub mod reconcile;
mod records;
mod replication;
mod request;
mod rollback;
mod storage;
mod store;
mod terms;
mod version_limits;
mod violation;
mod watch;
mod writer_verdict;

pub use anti_entropy::audit::AuditProgress;
pub use cache::assigned::GatheredNamespace;
pub use cache::mirrors::{KeepNamespace, KeptNamespace, MirrorState, keep_from_start};
pub use cache::progress::MirrorProgress;
pub use config::Config;
pub use counts::Counts;
pub use decided::decided_value;
pub use delivery::outbox::Lag;
pub use delivery::status::Undelivered;
pub use entry_id::{EntryId, ParseEntryId};
#[doc(hidden)]
pub use gc::leaves::{settled_register, settled_writes};
pub use identity::{Identity, Origin};
pub use inspect::{
    dropped_in, forget_complete, forget_owner, says_complete, stored_complete, stored_copy,
    stored_keys, stored_object, stored_outbox, stored_positions, stored_version,
};
pub use io::gate::{Gate, SMALL_BATCHES_MAX};
pub use io::refused_keys::RefusedKey;
pub use key::{InvalidKey, Key, Prefix};
#[doc(hidden)]
pub use link_flow::LinkFlow;
#[doc(hidden)]
pub use link_flows::{Deadline, LinkFlows};
pub use message::abridged::AbridgedMessage;
pub use message::audit::AuditMessage;
pub use message::deletions::{KnownDeleted, SeenRecord};
pub use message::displacement::Displacement;
pub use message::export::{ChangeLogPlace, ExportOf, ExportPage, ExportQuestion};
pub use message::history::{
    DeletedKey, HistoryAnswer, HistoryOf, HistoryPage, HistoryQuestion, PastVersion,
};
pub use message::listing::{ListPage, NamesAnswer};
pub use message::mirror::MirrorMessage;
pub use message::policy::{Policy, is_own};
pub use message::published::Published;
pub use message::survey::{SurveyAnswer, SurveyQuestion, Surveyed};
pub use message::usage::UsageMessage;
pub use message::{
    DecodeMessage, Exchange, Item, Message, Refusal, RejectMessage, Step, TAKEN, WIRE_VERSION,
};
pub use output::{Output, Refuser};
pub use partitions::PartitionSet;
pub use policy::access::AddToken;
#[doc(hidden)]
pub use policy::erasing::RefuseErasure;
#[doc(hidden)]
pub use policy::erasures::{ErasureState, Erasures};
pub use policy::members::LimitMember;
pub use policy::namespaces::{KEPT_BY_NODES, MESH_LINKS, is_kept_by_nodes};
pub use policy::retention::MemberRetention;
pub use policy::roles::MemberTier;
pub use policy::settings::{NamespaceSetting, SetNamespace};
pub use policy::tickets::StoredTicket;
#[doc(hidden)]
pub use policy::tokens::SETTLED;
pub use policy::tokens::{Grant, Right, TokenRecord, WildcardGrant};
pub use policy::{Administration, Policies};
pub use quota::error::{OverQuota, QuotaKind};
pub use quota::weight::FILE_MARK;
pub use replication::Replication;
pub use request::lifetime::{Expires, InvalidLifetime, Lifetime};
pub use request::lists::{Copy, List, Listed, Located};
pub use request::silence::Silence;
pub use request::work::{Work, WorkFunction};
pub use request::{
    Found, KeyChange, Level, ParseLevel, Read, ReadError, RequestId, StoreFailure, Write,
    WriteError, Written,
};
pub use rollback::Rollback;
pub use storage::dots::{stored_dots, stored_writes};
pub use storage::names::stored_names;
pub use storage::seen::stored_seen;
pub use store::{Batch, Change, ReadStore, Record, Space, Store, readable_records, scan_slots};
pub use terms::Terms;
pub use version_limits::{CONTINUED_SUMS_FROM, VersionLimits};
pub use violation::SchemaViolation;
pub use watch::recent::{ChangedSince, Cursor, LostPlace, ParseCursor};
pub use watch::topics::PublishError;

/// Items for the other crates of Meshwork. They may change in any release.
#[doc(hidden)]
pub mod internals {
    pub use crate::bundle::{
        BUNDLE_ENTRIES_MAX, BundledEntry, NotBundled, add_to_bundle, bundle_depth, bundle_span,
        bundle_values, bundled_entries, bundled_key, bundles_around, is_bundle, remove_from_bundle,
    };
    pub use crate::coordinator::admission::WeighedChange;
    pub use crate::coordinator::own_writes::restoring;
    pub use crate::delivery::status::SecondCopy;
    pub use crate::entry_id::entry_origin;
    pub use crate::file_seal::{FILE_VERSION, file_body, sealed_file};
    pub use crate::forgery::{names_future_dot, shows_effect};
    pub use crate::one_line::one_line;
    pub use crate::planted::{HouseholdBug, NeighbourBug};
    pub use crate::policy::excerpts::{
        RecordExcerpt, RecordHashes, RecordNames, concerns_member, take_changed_records,
    };
    pub use crate::policy::handovers::{RefuseHandover, hand_over, project_owners};
    pub use crate::policy::mesh_keys::{
        is_valid_issuer, issued_mesh_keys, note_mesh_key, was_valid_issuer,
    };
    pub use crate::policy::mesh_links::note_old_target;
    pub use crate::policy::quotas::set_quota;
    pub use crate::policy::restore::{SavedRule, replaces_setting};
    pub use crate::policy::schemas::{store_schema, stored_schemas};
    pub use crate::policy::tokens::refuse_wildcards;
    pub use crate::policy::visibility::{
        erasures_for, has_partial_list, may_know, partial_members,
    };
    pub use crate::project_owners::ProjectOwners;
    pub use crate::quota::rules::{QuotaLimits, QuotaRule};
    pub use crate::quota::table::QuotaTable;
    pub use crate::quota::verdict::{AccountUsage, Author};
    pub use crate::replication::bundles::{
        deadline_of_new, is_first_reader, may_bundle, take_new_bundles,
    };
    pub use crate::replication::figures::{has_second_copy, silent_peers};
    pub use crate::replication::members::{
        complete_if_alone, has_grants_record, set_partial_members,
    };
    pub use crate::replication::quotas::{
        PendingData, has_room_for, judge_move, judge_pending, judge_transaction, largest_accounts,
        note_author, poll_usage_counted, quota_rules, weigh_change,
    };
    pub use crate::replication::renewals::{late_renewals, note_late_renewal};
    pub use crate::replication::rollback::{
        hear_archive, hear_saved_dot, is_durable, note_reused_dots,
    };
    pub use crate::replication::watches::{changed_here, reported_since};
    pub use crate::store::memory::MemoryStore;
    pub use crate::violation::{WriteCheck, violation};
    pub use crate::writer_verdict::WriterVerdict;

    /// Whether a limited member may ever have written a key.
    #[must_use]
    pub fn had_limited_writers(engine: &crate::Replication, key: &crate::Key) -> bool {
        engine.policies().had_limited_writers(key)
    }

    /// Whether a limited member of this or a linked mesh may have written a key.
    #[must_use]
    pub fn may_be_forged(engine: &crate::Replication, key: &crate::Key) -> bool {
        engine.policies().may_be_forged(key)
    }

    /// Merges two states of a record.
    pub fn merge_policy(known: &mut crate::Policy, other: crate::Policy) {
        known.merge(other);
    }
}

#[cfg(test)]
mod tests;
