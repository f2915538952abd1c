//! The facts about members that decide where contents are stored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_dht::Seat;
use meshwork_membership::{NodeId, Time};
use meshwork_protocol::internals::{TierSurvey, survey_tiers};
use meshwork_protocol::{MemberRoom, Node, RoomOffer, RoomSurvey};

use super::map::{HolderMap, HolderSeat};

/// The members of a mesh, as one node sees them.
#[derive(Debug)]
pub(crate) struct HolderSurvey {
    pub(crate) room: RoomSurvey,
    /// The cold members count only once all members know tiers.
    pub(crate) tiers: TierSurvey,
    zones: BTreeSet<String>,
}

/// The time after which other members replace one that is down. Most machines return before.
const REPLACED_AFTER: Duration = Duration::from_hours(1);
/// The same for a cold member, which may be switched off for a holiday.
const COLD_REPLACED_AFTER: Duration = Duration::from_hours(7 * 24);
/// The least room that a node offers, and the unit of the weights in the placement: 128 MiB. The
/// greatest weight stands for 4 TiB and more.
pub(crate) const ROOM_UNIT_MIB: u64 = 128;

/// Returns the weight of a member in the placement of contents.
pub(crate) fn weight_of(room: MemberRoom) -> u16 {
    let weight = (room.mib / ROOM_UNIT_MIB).min(1 << 15);
    u16::try_from(weight).expect("it is at most 2^15")
}

impl HolderSurvey {
    pub(crate) fn of(node: &Node, now: Time) -> Self {
        // All members have to compute the same order, or they would refill each other.
        let mut tiers = survey_tiers(node);
        if !tiers.older.is_empty() {
            tiers.cold.clear();
        }

        Self {
            room: node.survey_room(now),
            tiers,
            zones: node.content_zones(),
        }
    }

    /// Returns the members that can hold contents. A member that is `leaving` gets no seat.
    pub(crate) fn map(&self, leaving: Option<NodeId>) -> HolderMap {
        let offers = &self.room.offers;
        let spacious = offers.iter().filter(|it| weight_of(it.room) > 0);
        let (absent, seated): (Vec<&RoomOffer>, Vec<&RoomOffer>) =
            spacious.partition(|it| it.down_for >= Some(self.patience_with(it.id)));

        let staying = seated.into_iter().filter(|it| Some(it.id) != leaving);
        let seats = staying.map(|offer| HolderSeat {
            id: offer.id,
            seat: Seat::new(&offer.zone, weight_of(offer.room)),
            is_away: offer.down_for.is_some(),
            is_full: offer.room.is_full,
        });

        let stores = offers
            .iter()
            .filter_map(|it| Some((it.room.store?.id, it.id)));
        let is_unrecorded = |it: &&RoomOffer| it.room.store.is_none_or(|it| !it.is_recorded);
        let unrecorded = offers.iter().filter(is_unrecorded).map(|it| it.id);
        let unrecorded = unrecorded.chain(self.room.starting.iter().copied());

        let is_unseated = |it: &&RoomOffer| weight_of(it.room) == 0 && it.down_for.is_none();
        let unseated = offers.iter().filter(is_unseated).map(|it| it.id);

        let map = HolderMap::new(seats)
            .with_unseated(unseated.collect())
            .with_servers(self.room.servers.clone())
            .with_cold(self.tiers.cold.keys().copied().collect())
            .with_zones(self.zones.clone())
            .with_stores(stores.collect(), unrecorded.collect())
            .with_absent(BTreeMap::from_iter(
                absent.iter().map(|it| (it.id, it.zone.clone())),
            ));
        if self.tiers.ignores_folders {
            return map.ignoring_folders();
        }
        map
    }

    /// Returns the time until the next member that is down gets replaced.
    pub(crate) fn next_replacement(&self) -> Option<Duration> {
        let offers = self.room.offers.iter();
        let waits = offers.filter_map(|it| self.patience_with(it.id).checked_sub(it.down_for?));
        waits.min()
    }

    fn patience_with(&self, member: NodeId) -> Duration {
        if self.tiers.cold.contains_key(&member) {
            COLD_REPLACED_AFTER
        } else {
            REPLACED_AFTER
        }
    }
}
