//! Catalogues: the versions of all keys under a prefix, including tombstones.
//!
//! A walk through the store fills a catalogue at its first use. Each later change updates it.

use core::ops::Bound;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::{Partition, Partitions, Position};
use meshwork_membership::{NodeId, Time};

use crate::cache::Cache;
use crate::io::Io;
use crate::io::timers::Timer;
use crate::key::{Key, Prefix};
use crate::local_node::LocalNode;
use crate::message::mirror::{ENTRIES_MAX, GroupSums};
use crate::reconcile::{Root, ShortId};
use crate::records::meta;
use crate::storage::graves::{buried_at, grave_key};
use crate::storage::names;
use crate::store::{ReadStore, Space, scan_slots};

#[derive(Debug, Default)]
pub(super) struct Catalogues {
    /// The catalogues by the namespace and the name of their prefix.
    all: BTreeMap<String, BTreeMap<Vec<u8>, Catalogue>>,
    /// The catalogues for the next walk. They share its search for tombstones.
    queued: BTreeSet<Prefix>,
    walk: Option<CatalogueWalk>,
}

#[derive(Debug)]
pub(super) struct Catalogue {
    versions: BTreeMap<Position, ShortId>,
    roots: BTreeMap<Partition, Root>,
    /// The stamps of a replica's seen writes. A stamp stays until a key of its partition is removed,
    /// so that deletions under other prefixes cause no traffic.
    pub(super) stamps: BTreeMap<Partition, u32>,
    is_complete: bool,
    creator: NodeId,
    used_at: Time,
}

#[derive(Debug)]
struct CatalogueWalk {
    prefixes: BTreeSet<Prefix>,
    /// The batch that must be durable before the store shows all earlier keys.
    batch: u64,
    stages: Vec<WalkStage>,
}

/// A source of keys, with the last examined entry.
#[derive(Debug)]
enum WalkStage {
    Names(Prefix, Option<Vec<u8>>),
    Graves(Option<Position>),
    Copies(Option<Position>),
}

/// Number of partitions with a common checksum.
pub(super) const GROUP: usize = 32;
/// Number of keys in a step of a walk, and the pauses after a step and while the disk is behind.
const STEP_KEYS: usize = 512;
const STEP_PAUSE: Duration = Duration::from_millis(1);
const DISK_PAUSE: Duration = Duration::from_millis(20);
const UNUSED_MAX: Duration = Duration::from_hours(24);
/// Maximum number of catalogues that one peer may cause to contain the same key.
const NESTED_MAX: usize = 4;

impl Catalogues {
    /// Returns a catalogue if it is complete, and otherwise begins it.
    pub(super) fn request(
        &mut self,
        prefix: &Prefix,
        creator: NodeId,
        io: &mut Io,
    ) -> Option<&mut Catalogue> {
        if self.find(prefix).is_none() && (creator == io.me || self.has_room(prefix, creator)) {
            let catalogue = Catalogue {
                versions: BTreeMap::new(),
                roots: BTreeMap::new(),
                stamps: BTreeMap::new(),
                is_complete: false,
                creator,
                used_at: io.now,
            };
            self.all
                .entry(prefix.namespace.clone())
                .or_default()
                .insert(prefix.name.clone(), catalogue);
            if self.walk.is_none() && self.queued.is_empty() {
                io.set_timer(io.now, Timer::Catalogue);
            }
            self.queued.insert(prefix.clone());
        }
        let catalogue = self.find(prefix)?;
        catalogue.used_at = io.now;
        catalogue.is_complete.then_some(catalogue)
    }

    fn has_room(&self, prefix: &Prefix, creator: NodeId) -> bool {
        let all = self.all.values().flat_map(BTreeMap::values);
        let beside = self.all.get(&prefix.namespace).into_iter().flatten();
        let is_nested =
            |name: &[u8]| name.starts_with(&prefix.name) || prefix.name.starts_with(name);
        let mut depths = BTreeSet::new();
        depths.extend(
            beside
                .filter(|it| it.1.creator == creator && is_nested(it.0))
                .map(|it| it.0.len()),
        );
        all.filter(|it| it.creator == creator).count() < ENTRIES_MAX
            && (depths.len() < NESTED_MAX || prefix.name.is_empty())
    }

    pub(super) fn find(&mut self, prefix: &Prefix) -> Option<&mut Catalogue> {
        self.all.get_mut(&prefix.namespace)?.get_mut(&prefix.name)
    }

    /// Enters the present version of a key. Returns it if a catalogue had another one.
    pub(super) fn update(&mut self, key: &Key, node: &LocalNode, cache: &Cache) -> Option<ShortId> {
        let catalogues = self.all.get_mut(key.namespace())?;
        let (position, mut version, mut is_new) = (key.position(), None, false);
        let mut bound = Some(key.name());
        while let Some(name) = bound
            && let Some((prefix, catalogue)) = catalogues
                .range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(name)))
                .next_back()
        {
            let common = prefix.iter().zip(name).take_while(|(a, b)| a == b).count();
            let covers = common == prefix.len();
            if covers {
                is_new |= catalogue.set(
                    position,
                    *version.get_or_insert_with(|| cache.id_at(&position, node)),
                );
            }
            bound = common
                .checked_sub(covers.into())
                .and_then(|it| name.get(..it));
        }
        version?.filter(|_| is_new)
    }

    /// Reads the versions in a partition again.
    pub(super) fn recount(&mut self, partition: Partition, node: &LocalNode, cache: &Cache) {
        for catalogue in self.all.values_mut().flat_map(BTreeMap::values_mut) {
            for (position, _) in Vec::from_iter(catalogue.versions(partition)) {
                catalogue.set(position, cache.id_at(&position, node));
            }
            catalogue.stamps.remove(&partition);
        }
    }

    /// Drops the stamps, because this node has received the seen writes of other replicas.
    pub(super) fn drop_stamps(&mut self) {
        self.all
            .values_mut()
            .flat_map(BTreeMap::values_mut)
            .for_each(|it| it.stamps.clear());
    }

    /// Drops the catalogues that were not used for a day, except those in `needed`.
    pub(super) fn expire(&mut self, needed: &BTreeSet<Prefix>, now: Time) {
        for prefix in needed {
            self.find(prefix)
                .into_iter()
                .for_each(|it| it.used_at = now);
        }
        self.all.retain(|_, catalogues| {
            catalogues.retain(|_, it| !it.is_complete || it.used_at + UNUSED_MAX > now);
            !catalogues.is_empty()
        });
    }

    /// Takes a step of the walk. Returns whether it has completed catalogues.
    pub(super) fn walk(&mut self, node: &mut LocalNode, cache: &Cache) -> bool {
        let mut walk = self.walk.take().unwrap_or_else(|| {
            let prefixes = core::mem::take(&mut self.queued);
            let mut stages = vec![WalkStage::Copies(None), WalkStage::Graves(None)];
            stages.extend(prefixes.iter().map(|it| WalkStage::Names(it.clone(), None)));
            CatalogueWalk {
                prefixes,
                batch: node.io.journal.latest(),
                stages,
            }
        });
        let is_ready = node.io.journal.is_durable(walk.batch) && node.storage.is_named();
        let mut pause = if is_ready { STEP_PAUSE } else { DISK_PAUSE };
        if is_ready && let Some(stage) = walk.stages.pop() {
            match stage.next(node, cache) {
                Ok((keys, next)) => {
                    walk.stages.extend(next);
                    for key in keys {
                        // A damaged object must not look like a deleted one.
                        if self.update(&key, node, cache).is_none()
                            && matches!(stage, WalkStage::Names(..))
                            && let Err(error) = node.storage.load(&key.position(), &node.io)
                        {
                            node.io.store_broke(error);
                        }
                    }
                }
                Err(error) => {
                    node.io.store_broke(error);
                    walk.stages.push(stage);
                }
            }
        }
        if node.io.journal.failure().is_some() {
            pause *= 50;
        }
        let is_done = walk.stages.is_empty();
        if is_done {
            for prefix in &walk.prefixes {
                self.find(prefix)
                    .into_iter()
                    .for_each(|it| it.is_complete = true);
            }
        } else {
            self.walk = Some(walk);
        }
        if !is_done || !self.queued.is_empty() {
            node.io.set_timer_in(pause, Timer::Catalogue);
        }
        is_done
    }
}

impl WalkStage {
    /// Returns the next keys, and the rest of the stage.
    fn next(&self, node: &LocalNode, cache: &Cache) -> Result<(Vec<Key>, Option<Self>), ReadStore> {
        let (positions, rest): (Vec<Position>, fn(_) -> Self) = match self {
            Self::Names(prefix, after) => {
                let page = names::page(
                    node.io.store(),
                    0,
                    Some(prefix),
                    after.as_deref(),
                    STEP_KEYS,
                    |_| true,
                )?;
                let keys = page
                    .names
                    .iter()
                    .filter_map(|it| Key::new(&prefix.namespace, it).ok());
                return Ok((
                    keys.collect(),
                    page.upto.map(|it| Self::Names(prefix.clone(), Some(it))),
                ));
            }
            Self::Graves(after) => {
                let after = after.as_ref().map(grave_key);
                let page = scan_slots(
                    node.io.store(),
                    Space::Meta,
                    meta::GRAVE,
                    after.as_deref(),
                    STEP_KEYS,
                )?;
                (
                    page.iter().filter_map(|it| buried_at(&it.0)).collect(),
                    Self::Graves,
                )
            }
            Self::Copies(after) => (
                cache.tombstones_after(*after).take(STEP_KEYS).collect(),
                Self::Copies,
            ),
        };
        let keys = positions.iter().filter_map(|it| cache.key_at(it, node));
        Ok((keys.collect(), positions.last().map(|it| rest(Some(*it)))))
    }
}

impl Catalogue {
    /// Returns whether the version is new.
    fn set(&mut self, position: Position, version: Option<ShortId>) -> bool {
        let before = match version {
            Some(version) => self.versions.insert(position, version),
            None => {
                self.stamps.remove(&position.partition());
                self.versions.remove(&position)
            }
        };
        let root = self.roots.entry(position.partition()).or_default();
        before.into_iter().for_each(|it| root.remove(it));
        version.into_iter().for_each(|it| root.insert(it));
        before != version
    }

    pub(super) fn versions(
        &self,
        partition: Partition,
    ) -> impl Iterator<Item = (Position, ShortId)> {
        self.versions
            .range(partition.first()..=partition.last())
            .map(|(at, id)| (*at, *id))
    }

    /// The checksum of a partition. It is 0 without keys.
    pub(super) fn checksum(&self, partition: Partition) -> u32 {
        self.roots
            .get(&partition)
            .filter(|it| !it.is_empty())
            .map_or(0, Root::short)
    }

    /// Returns the checksums of some partitions in all groups, with their `stamps` if there are any.
    pub(super) fn groups(&self, partitions: &Partitions, stamps: &[u32]) -> Vec<GroupSums> {
        let groups = (0..Partition::COUNT / GROUP).map(|group| GroupSums {
            group,
            ..GroupSums::default()
        });
        let mut groups = Vec::from_iter(groups);
        for (at, partition) in partitions.iter().enumerate() {
            if let Some(group) = groups.get_mut(partition.index() / GROUP) {
                group.checksums.push(self.checksum(partition));
                group.stamps.extend(stamps.get(at));
            }
        }
        groups
    }
}

impl GroupSums {
    /// The checksum of the group. It is 0 without keys and seen writes.
    pub(super) fn checksum(&self) -> u32 {
        let parts = self.checksums.iter().chain(&self.stamps);
        parts.fold(0, |sum, it| {
            (sum ^ it).wrapping_mul(0x9e37_79b1).rotate_left(15)
        })
    }
}
