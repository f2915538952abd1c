//! Clocks, dots, delta-state CRDTs and their encodings for the Meshwork data mesh.
//!
//! A [`Dot`] identifies one write, and a [`CausalContext`] is the set of dots that a state has
//! seen. A [`Causal`] combines one of three dot stores with its context, and joins by one rule.
//! Every kind of value is a thin layer over a dot store. An [`Object`] is the content of a key in
//! the mesh. States and deltas have the same type: a write returns a small [`Object`], which has
//! the effect of the write wherever it is joined, in any order and any number of times.
//!
//! Invariants:
//! * Every mutation has a dot of its own in the context of its delta, so equal digests mean equal
//!   states.
//! * A join succeeds for every pair of states, including hostile ones.
//! * [`Object::decode`] never panics, and uses memory in proportion to the length of its input.
//!
//! Deliberately absent are system clocks, randomness and I/O (timestamps are inputs), and any
//! automatic pruning of contexts, which is up to the replication engine.
//!
//! The feature `document` (on by default, needs std) reads and edits documents with automerge.
//! Without it, the crate is `no_std` with `alloc`, and documents are still stored, joined and
//! forwarded.
//!
//! The feature `records` merges JSON objects field by field, for nodes and leaves.
//!
//! The feature `laws` (needs std) contains the law kit, which tests the merge functions of this
//! crate and of applications.
#![no_std]

extern crate alloc;
#[cfg(any(test, feature = "plain-text", feature = "laws"))]
extern crate std;

mod causal;
mod divergence;
mod dot;
mod draft;
mod fork;
mod hidden_map;
mod hlc;
mod kinds;
#[cfg(feature = "laws")]
pub mod laws;
mod object;
mod op;
mod own_part;
#[cfg(feature = "records")]
mod record;
mod renewal;
mod replica;
mod replica_ids;
mod rewrite;
#[cfg(feature = "plain-text")]
mod text;
mod wire;

/// The automerge crate, with the types that [`Text`] uses.
#[cfg(feature = "document")]
pub use automerge;
#[expect(deprecated, reason = "the type is kept for programs that use it")]
pub use causal::VersionVector;
pub use causal::{
    Causal, CausalContext, Causality, Contexts, DotFun, DotMap, DotSet, DotStore, Edit, Receipt,
    Receipts,
};
pub use dot::{Dot, ParseDot};
pub use draft::Draft;
#[doc(hidden)]
pub use hidden_map::EDIT_MARK;
pub use hlc::{ClockAhead, Hlc, HybridClock};
pub use kinds::*;
pub use object::Object;
pub use op::{ApplyOp, Op, Stamp};
#[doc(hidden)]
#[cfg(feature = "records")]
pub use record::{Container, FieldEdit, JsonFields, RecordUpdate, Requeued, json_fields};
pub use replica::{ParseReplicaId, ReplicaId};
pub use rewrite::Content;
#[cfg(feature = "plain-text")]
#[doc(hidden)]
pub use text::PlainEditor;
#[cfg(feature = "document")]
pub use text::{
    ActorSeed, EditText, RefuseSync, SyncClient, SyncReceived, SyncedDocument, Text, UnknownHead,
};
pub use wire::{Bound, DecodeObject, Limits};

/// Items for the other crates of Meshwork. They may change in any release.
#[doc(hidden)]
pub mod internals {
    pub use crate::divergence::{repair, repair_before_join};
    pub use crate::fork::{Fork, replaced_sums};
    pub use crate::kinds::document::PACK_MAGIC;
    pub use crate::kinds::expiry::RENEWAL_WAIT_MS;
    pub use crate::object::{live_dots, with_only};
    pub use crate::own_part::own_part;
    #[cfg(feature = "records")]
    pub use crate::record::inspect::{
        canonical_json, has_removed_names, merged_sets, writes_field,
    };
    pub use crate::renewal::{
        MissedParts, Overtaking, begin_after_expiry, deadlines, expire_unseen, expired_object,
        has_rights, is_renewable, missed_parts, write_parts,
    };
    /// All kinds of replica ids, and each way to derive one.
    pub mod replica_ids {
        pub use crate::replica_ids::{
            BUNDLED_ENTRIES, STRONG_GROUP, alias, is_alias, of_leaf, of_receipts, of_removals,
            of_rescue, of_transactions,
        };
    }
    #[cfg(feature = "document")]
    pub use crate::text::waiting::{absent_changes, has_any_change, waiting_edits};
}
