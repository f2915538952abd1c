//! The space that a node uses for contents.

use meshwork_base::byte_size::ByteSize;
use meshwork_protocol::MemberRoom;
use meshwork_sync::MemberTier;

use crate::copies::survey::ROOM_UNIT_MIB;
use crate::setup::settings::Settings;

/// The space that the settings of a node allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileSpace {
    room: Option<ByteSize>,
    cache: Option<ByteSize>,
    /// Whether the node offers room without a setting.
    is_usual: bool,
    pub(super) tier: MemberTier,
    /// Whether the node is a server in front of cold storage.
    pub(super) is_warm: bool,
}

/// The limits that apply on the present disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceLimits {
    /// For contents that the mesh stores on this node.
    pub room_bytes: u64,
    /// For all others.
    pub cache_bytes: u64,
    /// For all contents together: their present size and the free space, without the reserve for keys.
    pub disk_bytes: u64,
}

/// Without a setting, each of the two kinds of contents may take this part of the space that is
/// free or taken by contents.
const USUAL_PART: u64 = 4;
/// The cache is the purpose of a server in front of cold storage, so it gets this part there.
const WARM_CACHE_PART: u64 = 2;
/// A cold member leaves only this part out of its room, and may use half of it for its cache.
const COLD_SPARE_PART: u64 = 10;

impl FileSpace {
    pub(crate) fn of(settings: &Settings) -> Self {
        Self {
            room: settings.room,
            cache: settings.files_cache,
            // Such a node holds no replicas of keys either, or should be woken rarely.
            is_usual: settings.weight > 0 && !settings.battery,
            tier: MemberTier::Ordinary,
            is_warm: false,
        }
    }

    /// Returns the limits on a disk with this free space, on which contents take some bytes.
    pub(super) fn limits(self, free_bytes: u64, held_bytes: u64) -> SpaceLimits {
        let all = free_bytes.saturating_add(held_bytes);
        let (usual_room, usual_cache) = if self.tier == MemberTier::Cold {
            (all - all / COLD_SPARE_PART, all / COLD_SPARE_PART / 2)
        } else if self.is_usual && self.is_warm {
            (all / USUAL_PART, all / WARM_CACHE_PART)
        } else if self.is_usual {
            (all / USUAL_PART, all / USUAL_PART)
        } else {
            (0, all / USUAL_PART)
        };

        SpaceLimits {
            room_bytes: self.room.map_or(usual_room, |room| room.0.min(all)),
            cache_bytes: self.cache.map_or(usual_cache, |cache| cache.0),
            disk_bytes: all,
        }
    }
}

/// Returns the room to offer, after this one was offered before. It is a power of two that changes
/// only with a clear reason, because each change makes other members responsible for some contents.
pub(super) fn offered(limits: SpaceLimits, kept_bytes: u64, before: MemberRoom) -> MemberRoom {
    let (mib, kept_mib) = (limits.room_bytes >> 20, kept_bytes >> 20);
    if mib < ROOM_UNIT_MIB {
        return MemberRoom::default();
    }
    let stays = mib >= before.mib / 4 * 3 && mib / 5 * 2 < before.mib;
    // A full node has room again after some of it was freed.
    let needed = match before.is_full {
        true => mib / 8,
        false => mib / 32,
    };
    MemberRoom {
        mib: if stays { before.mib } else { 1 << mib.ilog2() },
        is_full: mib.saturating_sub(kept_mib) < needed,
        store: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copies::survey::weight_of;

    const GIB: u64 = 1 << 30;

    fn limits(settings: &Settings) -> [u64; 2] {
        let SpaceLimits {
            room_bytes,
            cache_bytes,
            ..
        } = FileSpace::of(settings).limits(60 * GIB, 20 * GIB);
        [room_bytes / GIB, cache_bytes / GIB]
    }

    #[test]
    fn a_plain_node_offers_a_quarter_and_one_on_battery_nothing() {
        let plain = Settings::default();
        assert_eq!(limits(&plain), [20, 20]);
        let phone = Settings {
            battery: true,
            ..Settings::default()
        };
        assert_eq!(limits(&phone), [0, 20]);
        let visitor = Settings {
            weight: 0,
            ..Settings::default()
        };
        assert_eq!(limits(&visitor), [0, 20]);
        let server = Settings {
            room: Some(ByteSize(50 * GIB)),
            files_cache: Some(ByteSize(0)),
            ..phone
        };
        assert_eq!(limits(&server), [50, 0]);
    }

    #[test]
    fn an_offer_changes_only_with_a_clear_reason() {
        let offer = |room_gib: u64, kept_gib: u64, before: MemberRoom| {
            let limits = SpaceLimits {
                room_bytes: room_gib * GIB,
                ..SpaceLimits::default()
            };
            offered(limits, kept_gib * GIB, before)
        };
        let none = MemberRoom::default();
        let first = offer(100, 0, none);
        assert_eq!(first.mib, 64 << 10);
        for room in [50, 64, 127, 155] {
            assert_eq!(offer(room, 0, first), first, "{room}");
        }
        assert_eq!(offer(40, 0, first).mib, 32 << 10);
        assert_eq!(offer(170, 0, first).mib, 128 << 10);
        assert_eq!(offer(0, 0, first), none);
        let full = offer(100, 98, first);
        assert!(full.is_full && offer(100, 90, full).is_full);
        assert!(!offer(100, 80, full).is_full && !offer(100, 90, first).is_full);
    }

    #[test]
    fn members_have_weights_in_proportion_to_their_room() {
        let weight = |mib| {
            weight_of(MemberRoom {
                mib,
                ..MemberRoom::default()
            })
        };
        assert_eq!([0, 128, 64 << 10].map(weight), [0, 1, 512]);
        assert_eq!(weight(1 << 60), 1 << 15);
    }
}
