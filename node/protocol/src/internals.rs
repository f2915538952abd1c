//! The parts of this layer that only higher layers use. They may change in any release.

pub use crate::erasures::ErasureDelay;
pub use crate::sites::announce_mirrors;
pub use crate::takeover::{SavedMember, SavedMembers, Takeover};
pub use crate::zones::{RemoveZones, ZoneBacklog, ZoneLoss, ZoneRisk, content_copies};
