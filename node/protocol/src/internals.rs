//! The parts of this layer that only higher layers use. They may change in any release.

pub use crate::directory::{
    ANNOUNCED_BYTES_MIN, FoundProvider, ProviderReport, ProviderSearch, is_directory_frame,
    offer_content, offer_folders, offered_contents, set_network, withdraw_content,
};
pub use crate::erasures::ErasureDelay;
pub use crate::follow::members_before;
pub use crate::links::slowest_flow;
pub use crate::mesh_keys::{
    ReplaceMeshKey, ValidMeshKey, adopt_mesh_key, confirm_mesh_key, enrol_mesh_key, mesh_keys,
};
pub use crate::sites::{announce_mirrors, has_unconnected_members};
pub use crate::stall::{disk_wait, silent_members, stalled_members};
pub use crate::takeover::{SavedMember, SavedMembers, Takeover};
pub use crate::tiers::{TierSurvey, publish_tier, set_tier, survey_tiers, tier_of};
pub use crate::voter_fields::is_strong_crowded;
pub use crate::writer::WRITER_FIELD;
pub use crate::zones::{RemoveZones, ZoneBacklog, ZoneLoss, ZoneRisk, content_copies};
