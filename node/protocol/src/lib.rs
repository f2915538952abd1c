//! `Node` combines membership, placement and replication in one core, which is as free of side
//! effects as its parts.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "an inner layer")]

mod availability;
mod batches;
mod battery;
mod claims;
mod class;
mod clock;
mod config;
mod directory;
mod disk;
mod enrolment;
mod erasures;
mod follow;
mod frames;
#[doc(hidden)]
pub mod internals;
mod kinds;
mod last_copies;
mod lineage;
mod links;
mod majority;
mod members;
mod mesh_keys;
mod near;
mod news;
mod node;
pub mod node_clock;
mod pacing;
mod partial;
mod places;
mod requests;
mod room;
mod servers;
mod sites;
mod sole_servers;
mod stall;
mod status;
mod steady;
mod takeover;
mod tiers;
#[cfg(feature = "query")]
mod views;
mod voter_fields;
mod writer;
mod zones;

pub use availability::{Availability, MemberShare, ReplicaProblem};
pub use battery::{Battery, NetworkCost};
pub use claims::EPOCH_NAMESPACE;
pub use class::Class;
pub use clock::Clock;
pub use config::{NodeConfig, roles};
pub use directory::RejectDirectory;
pub use lineage::Standing;
pub use links::LinkConfig;
pub use members::ShutOutMember;
pub use node::{Node, NodeSetup, OpenNode, Output, RejectFrame};
pub use room::{MemberRoom, PublishedStore, RoomOffer, RoomSurvey, StoreOwner};
pub use servers::SetRole;
pub use status::{
    FilesStatus, FindMember, GatheredStatus, HAND_OVER_TIMEOUT, LinkStatus, MemberStatus, Status,
    StoreStatus, Word, known_word,
};
