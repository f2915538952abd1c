//! The function that judges the copies of a content.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::NodeId;
use meshwork_sync::internals::HouseholdBug;
use serde::{Deserialize, Serialize};

use super::map::{COPIES, HolderMap};
use crate::transfer::record::{ContentRecord, CopyKind, CopyLocation};

/// The members that have just said how they have a content. `None` stands for no copy.
pub(crate) type LiveAnswers = BTreeMap<NodeId, Option<CopyKind>>;

/// The state of the copies of a content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum CopyState {
    /// It has all required copies in their zones. In a mesh with servers, one of them is stored on a
    /// server or on cold storage.
    Safe,
    /// It has a copy, and lacks another.
    Short,
    /// No member has a copy.
    Lost,
    /// The known copies do not suffice, and some member may have one without a record.
    #[default]
    Unknown,
}

/// The verdict on a content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContentCopies {
    pub state: CopyState,
    pub holders: BTreeMap<NodeId, CopyKind>,
}

/// Judges the copies of a content, as if the members for which `is_gone` holds were lost.
pub(crate) fn copies(
    record: &ContentRecord,
    answers: &LiveAnswers,
    members: &HolderMap,
    is_gone: impl Fn(NodeId) -> bool,
) -> ContentCopies {
    let recorded = record.holders(members);
    let recorded = recorded.filter(|(member, _)| !answers.contains_key(member));
    let answered = answers.iter().filter_map(|(id, it)| Some((*id, (*it)?)));

    // A stored copy sorts after the folder of the same member, and replaces it.
    let counts = |kind: CopyKind| kind == CopyKind::Stored || record.counts_folders(members);
    let holders = recorded.chain(answered);
    let holders = BTreeMap::from_iter(holders.filter(|it| !is_gone(it.0) && counts(it.1)));

    let required = record.required(members);
    let has_zones = members.zones_among(holders.keys()) >= required.min(members.zones().len());
    let has_safe_place =
        members.safe_members().is_empty() || holders.iter().any(|it| is_in_safe_place(members, it));
    let mut unrecorded = members.unrecorded();

    let state = if holders.len() >= required && has_zones && has_safe_place {
        CopyState::Safe
    } else if unrecorded.any(|it| !is_gone(it) && !answers.contains_key(&it))
        || holders.is_empty() && record.locations.is_empty()
    {
        CopyState::Unknown
    } else if holders.is_empty() {
        CopyState::Lost
    } else {
        CopyState::Short
    };
    ContentCopies { state, holders }
}

impl ContentRecord {
    /// Stands for a record that cannot be read.
    pub fn unread() -> Self {
        Self {
            locations: BTreeSet::new(),
            copies: COPIES,
            is_current: true,
        }
    }

    /// Returns the number of copies that the content should have. The history takes no room on laptops
    /// for a second copy.
    pub(crate) fn required(&self, members: &HolderMap) -> usize {
        if self.is_current {
            return self.copies.max(1);
        }
        self.copies.min(members.safe_members().len()).max(1)
    }

    pub(crate) const fn counts_folders(&self, members: &HolderMap) -> bool {
        self.is_current && members.counts_folders()
    }

    /// Returns the members to which the locations belong.
    pub(crate) fn holders(&self, members: &HolderMap) -> impl Iterator<Item = (NodeId, CopyKind)> {
        let locations = self.locations.iter();
        locations.filter_map(|it| Some((members.owner_of(it.store)?, it.kind)))
    }

    /// Returns the locations that the answers of their members contradict.
    pub(crate) fn refuted(&self, answers: &LiveAnswers, members: &HolderMap) -> Vec<CopyLocation> {
        let lacks = |it: &CopyLocation| {
            let owner = members.owner_of(it.store);
            owner.is_some_and(|owner| answers.get(&owner) == Some(&None))
        };
        self.locations.iter().copied().filter(lacks).collect()
    }
}

impl ContentCopies {
    /// Whether the node `me` may be lost, together with all laptops if the mesh has servers.
    pub(crate) fn is_delivered(&self, me: NodeId, members: &HolderMap) -> bool {
        let mut holders = self.holders.iter();
        if members.safe_members().is_empty() || HouseholdBug::LaptopStandsIn.is_planted() {
            return holders.any(|it| *it.0 != me);
        }
        holders.any(|it| is_in_safe_place(members, it))
    }

    /// Whether another member has stored the content, in a safe place if the mesh has servers.
    pub(crate) fn is_stored_elsewhere(&self, me: NodeId, members: &HolderMap) -> bool {
        let mut stored = self.holders.iter().filter(|it| *it.1 == CopyKind::Stored);
        stored.any(|it| *it.0 != me && members.takes_deliveries(it.0))
    }
}

fn is_in_safe_place(members: &HolderMap, (holder, kind): (&NodeId, &CopyKind)) -> bool {
    *kind == CopyKind::Stored && members.safe_members().contains(holder)
}

#[cfg(test)]
mod tests {
    use meshwork_dht::Seat;

    use super::*;
    use crate::copies::map::HolderSeat;
    use crate::transfer::record::CopyKind::{Folder, Stored};

    fn member(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    /// The server 1, and the laptops 2 and 3. Each store has the number of its member.
    fn household() -> HolderMap {
        let seats = (1..=3).map(|number| HolderSeat {
            id: member(number),
            seat: Seat::new("", 1),
            is_away: false,
            is_full: false,
        });
        let stores = (1..=3).map(|number| (u64::from(number), member(number)));
        let map = HolderMap::new(seats).with_servers([member(1)].into());
        map.with_stores(stores.collect(), BTreeSet::new())
    }

    fn record(locations: &[(u64, CopyKind)]) -> ContentRecord {
        let locations = locations
            .iter()
            .map(|&(store, kind)| CopyLocation { store, kind });
        ContentRecord {
            locations: locations.collect(),
            ..ContentRecord::unread()
        }
    }

    fn state(record: &ContentRecord, members: &HolderMap) -> CopyState {
        copies(record, &LiveAnswers::new(), members, |_| false).state
    }

    #[test]
    fn a_content_is_safe_only_with_its_copies_and_a_stored_one_on_a_server() {
        for (locations, wanted) in [
            (&[(1, Stored), (2, Folder)][..], CopyState::Safe),
            (&[(1, Stored), (1, Folder)], CopyState::Short),
            (&[(1, Folder), (2, Stored)], CopyState::Short),
            (&[(2, Stored), (3, Stored)], CopyState::Short),
            (&[(1, Stored), (9, Stored)], CopyState::Short),
            (&[(9, Stored)], CopyState::Lost),
            (&[], CopyState::Unknown),
        ] {
            assert_eq!(
                state(&record(locations), &household()),
                wanted,
                "{locations:?}"
            );
        }
    }

    #[test]
    fn an_earlier_version_needs_one_stored_copy_and_no_folder_counts() {
        let past = |locations| ContentRecord {
            is_current: false,
            ..record(locations)
        };
        assert_eq!(state(&past(&[(1, Stored)]), &household()), CopyState::Safe);
        assert_eq!(state(&past(&[(2, Folder)]), &household()), CopyState::Lost);
    }

    #[test]
    fn an_answer_overrides_a_location_and_a_silent_member_without_records_is_unknown() {
        let stores = [(1, member(1)), (2, member(2))].into();
        let members = household().with_stores(stores, [member(3)].into());
        let found = record(&[(1, Stored), (2, Stored)]);
        let judge = |answers: &[_]| {
            copies(&found, &answers.iter().copied().collect(), &members, |_| {
                false
            })
            .state
        };

        assert_eq!(judge(&[]), CopyState::Safe);
        assert_eq!(judge(&[(member(2), None)]), CopyState::Unknown);
        assert_eq!(
            judge(&[(member(2), None), (member(3), None)]),
            CopyState::Short
        );
        assert_eq!(
            judge(&[(member(2), None), (member(3), Some(Stored))]),
            CopyState::Safe
        );
    }

    #[test]
    fn the_loss_of_the_only_holder_loses_the_content() {
        let found = record(&[(1, Stored)]);
        let after = copies(&found, &LiveAnswers::new(), &household(), |it| {
            it == member(1)
        });
        assert_eq!(after.state, CopyState::Lost);
    }
}
