//! A Meshwork node to embed, without the API server, the simulator and the program.
//!
//! Start with [`Mesh::builder`]. The crate `meshwork` exports all items of this crate under the same
//! paths, and has the overview. The examples use its name, so add this crate with
//! `cargo add meshwork-node --rename meshwork`.
//!
//! No feature is on by default. `queues` and `sagas` add these modules; `blocking`, `query`,
//! `schedules` and `sled` are the same as in `meshwork`.
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(
    not(all(feature = "queues", feature = "sagas")),
    allow(dead_code, reason = "some methods serve only these modules")
)]

mod access;
mod admin;
mod backup;
pub mod claims;
pub mod config;
mod copies;
mod driver;
pub mod encryption;
pub mod errors;
mod event_log;
mod files;
mod fleet;
mod holders;
#[doc(hidden)]
pub mod internals;
mod keys;
mod linked;
mod mesh;
mod planted;
#[cfg(feature = "query")]
mod query;
#[cfg(feature = "queues")]
pub mod queues;
#[cfg(feature = "sagas")]
pub mod sagas;
pub mod setup;
pub mod spans;
mod start;
pub mod status;
pub mod strong;
#[cfg(all(feature = "queues", feature = "sagas"))]
mod strong_merge;
mod transfer;
mod values;

pub use access::{AccessToken, CreateToken};
pub use admin::doctor::{Diagnosis, TriedMember};
pub use admin::keeping::KeepFiles;
pub use admin::neighbours::Neighbours;
pub use admin::schemas::{MisfitPage, SetSchema};
pub use driver::changes::WatchEvent;
pub use driver::listeners::Listening;
pub use driver::schemas::MeshSchema;
pub use driver::{Ended, InviteError, RemoveError};
pub use event_log::{
    Appended, BatchReceipt, ConsumedBatch, EventLog, LogConsumer, LogCursor, LogEntry, LogError,
    LogFollower, LogPage, ParseBatchReceipt, ParseLogCursor, Projection,
};
pub use files::{FileError, FileInfo, FileProgress, FileReader, Files, NewFile};
pub use fleet::inventory::LeafInfo;
pub use fleet::roster::ManageLeaf;
pub use fleet::tickets::{TicketInfo, TicketTerms};
pub use keys::Watch;
pub use keys::names::Names;
pub use keys::receipts::SyncError;
pub use keys::resume::{CursorEvent, CursorWatch, WatchStart};
pub use mesh::session::RefuseSession;
pub use mesh::{Mesh, Options, RequestError};
#[doc(inline)]
pub use meshwork_base::address::Address;
#[doc(inline)]
pub use meshwork_base::admission::Ticket;
pub use meshwork_base::byte_size::{ByteSize, ParseByteSize};
#[doc(hidden)]
pub use meshwork_base::text::{DecodeText, decode_text};
// The signatures of this crate contain these types. With the re-exports, a program can name the
// types without a dependency on other crates of Meshwork.
pub use admin::room::{MemberSpace, RoomReport};
#[doc(inline)]
pub use meshwork_crdt::{
    ApplyOp, CausalContext, Draft, EditText, Kind, Merges, Object, Op, ReplicaId, Text,
};
#[doc(inline)]
pub use meshwork_leaf_core::LeafId;
#[doc(inline)]
pub use meshwork_membership::{MemberRole, NodeId};
#[doc(inline)]
pub use meshwork_protocol::{Battery, NetworkCost, SetRole};
pub use meshwork_sync::MemberTier;
#[doc(inline)]
pub use meshwork_sync::{
    Cursor, EntryId, Expires, Found, Grant, InvalidKey, Key, Level, Lifetime, List, Listed,
    NamespaceSetting, Prefix, Published, ReadError, Right, WriteError, Written,
};
#[cfg(feature = "query")]
pub use query::{
    InvalidView, LiveQuery, Query, QueryError, QueryRows, SetView, SqlPlace, ViewAge,
    ViewDefinition, ViewInfo, ViewState,
};
pub use setup::settings::{
    AppsSettings, ReadSettings, Settings, SignInSettings, StoreEngine, UnknownEngine,
};
#[cfg(feature = "blocking")]
pub use start::blocking::{BlockingMesh, JoinAndStart, OtherProcess};
pub use start::builder::{Builder, StartMesh};
pub use strong::once::{OnceBegun, OnceMemory, OnceTurn};
pub use transfer::figures::RoomUsage;
pub use transfer::members::ContentTier;
#[doc(hidden)]
pub use values::editing_traces as traces;
pub use values::history::{PresentValue, UndeleteError, Undeleted, WantedVersion};
pub use values::{
    Answered, BoundedCounter, ChangeError, Counter, CustomValue, DwFlag, Fenced, Flag, GCounter,
    GSet, Map, Max, Min, Namespace, Register, RwSet, Sequence, Set, TextDocument, ValueBytes,
    ValueError, ValueWatch,
};

/// Values that merge, for applications with [merge functions](Merges) of their own.
///
/// The crate `meshwork-crdt` documents all of its types, and has a law kit that tests such
/// functions.
pub mod crdt {
    #[doc(hidden)]
    pub use meshwork_crdt::*;
    #[doc(inline)]
    pub use meshwork_crdt::{Decode, Encode, Lattice, MergeRefused};
}
