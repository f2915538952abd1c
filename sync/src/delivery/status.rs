//! The delivery status of writes: whether each has reached a quorum of its replicas.
//!
//! A mesh with a single server often has no quorum, because its other replicas sleep. There, a write
//! is also delivered once the server and all reachable replicas have it. A quorum without a server is
//! not enough, because its members may fall asleep or be lost next.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::{Partition, Position};
use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};

use crate::delivery::Delivery;
use crate::delivery::outbox::WaitingDelta;
use crate::io::Io;
use crate::key::{Key, Prefix};
use crate::placement::holdings::Holdings;
use crate::planted::HouseholdBug;
use crate::request::Level;
use crate::storage::Storage;

/// Changes in this store that have not reached a quorum of their replicas yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Undelivered {
    /// The number of keys with such changes.
    pub keys: u64,
    /// The size of these changes in bytes, as far as they are stored as single deltas.
    pub bytes: u64,
    /// The number of partitions, of 4,096, that have to be synced first.
    pub partitions: u64,
    /// The replicas that lack such changes, each with the number of these keys and partitions.
    pub waits_for: BTreeMap<NodeId, u64>,
}

impl Undelivered {
    /// Whether all changes have been delivered.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.keys == 0 && self.partitions == 0
    }
}

/// A wait until other replicas have confirmed the latest writes. Later writes do not prolong it.
#[derive(Debug)]
pub struct SecondCopy {
    position: Option<Position>,
    /// The unconfirmed entries of the outbox. `None` before the first check.
    awaited: Option<Vec<u64>>,
}

impl SecondCopy {
    /// The time after which a write counts as unconfirmed.
    pub const PATIENCE: Duration = crate::coordinator::auto_level::PATIENCE;
    /// The number of checked writes. Replicas receive earlier ones first.
    const WRITES_MAX: usize = 1_024;

    /// Begins a wait for the writes to one key, or to all keys.
    pub fn of(key: Option<&Key>) -> Self {
        Self {
            position: key.map(Key::position),
            awaited: None,
        }
    }

    pub(crate) fn check(
        &mut self,
        delivery: &Delivery,
        io: &Io,
        holdings: &Holdings,
    ) -> Option<bool> {
        let latest = || {
            delivery
                .outbox
                .latest(self.position)
                .take(Self::WRITES_MAX)
                .collect()
        };
        let (awaited, mut is_stalled) = (self.awaited.get_or_insert_with(latest), false);
        awaited.retain(|seq| {
            let Some(delta) = delivery.outbox.delta(*seq).filter(|it| it.votes == 0) else {
                return false;
            };
            let others = || {
                holdings
                    .replicas(&delta.position)
                    .iter()
                    .filter(|it| **it != io.me)
            };
            let is_alone = others().count() > 0 && others().all(|it| delta.waiting.contains(it));
            is_stalled |= is_alone && others().all(|it| io.is_silent(it, Self::PATIENCE));
            is_alone
        });
        (is_stalled || awaited.is_empty()).then_some(!is_stalled)
    }
}

/// A change that some replicas lack.
#[derive(Debug)]
struct Short {
    /// The position of the key. `None` for a partition that has to be synced.
    position: Option<Position>,
    bytes: u64,
    /// The replicas that lack the change.
    lack: Vec<NodeId>,
    /// The number of replicas that are known to have it.
    copies: usize,
    has_quorum: bool,
}

impl Short {
    fn of(position: Option<Position>, replicas: &[NodeId], lack: &BTreeSet<NodeId>) -> Self {
        let lacks = |node: &NodeId| lack.contains(node);
        let lack: Vec<NodeId> = replicas.iter().copied().filter(lacks).collect();
        let copies = replicas.len() - lack.len();
        Self {
            position,
            bytes: 0,
            lack,
            copies,
            has_quorum: copies >= Level::Quorum.needed(replicas.len()),
        }
    }

    fn is_delivered(&self, io: &Io, holdings: &Holdings) -> bool {
        if !holdings.has_few_servers() {
            return self.has_quorum;
        }
        let servers = holdings.placement().servers();
        let is_awaited = |node: &NodeId| match self.has_quorum {
            true => servers.contains(node) && io.is_connected(node),
            false => servers.contains(node) || io.is_connected(node),
        };
        let is_on_server = servers.iter().any(|it| !self.lack.contains(it))
            || HouseholdBug::LaptopStandsIn.is_planted();
        self.copies > 0 && is_on_server && !self.lack.iter().any(is_awaited)
    }
}

impl Delivery {
    pub(crate) fn undelivered(
        &self,
        prefix: Option<&Prefix>,
        io: &Io,
        storage: &Storage,
        holdings: &Holdings,
    ) -> Undelivered {
        let mut found = Undelivered::default();
        let mut keys: BTreeSet<Position> = BTreeSet::new();
        for short in self.outstanding(prefix, io, storage, holdings) {
            found.bytes += short.bytes;
            let is_new = match short.position {
                Some(position) => keys.insert(position),
                None => {
                    found.partitions += 1;
                    true
                }
            };
            if is_new {
                for node in short.lack {
                    *found.waits_for.entry(node).or_default() += 1;
                }
            }
        }
        found.keys = keys.len() as u64;
        found
    }

    pub(crate) fn has_arrived(
        &self,
        prefix: Option<&Prefix>,
        io: &Io,
        storage: &Storage,
        holdings: &Holdings,
    ) -> bool {
        self.outstanding(prefix, io, storage, holdings)
            .next()
            .is_none()
    }

    /// The lowest number of replicas that have a change, of all changes without a quorum.
    pub(crate) fn copies_least(
        &self,
        prefix: Option<&Prefix>,
        io: &Io,
        storage: &Storage,
        holdings: &Holdings,
    ) -> Option<usize> {
        let short = self.short(prefix, io, storage, holdings, |it| !it.has_quorum);
        short.map(|short| short.copies).min()
    }

    /// The keys with changes that no replica is known to have.
    pub(crate) fn unreplicated(
        &self,
        io: &Io,
        storage: &Storage,
        holdings: &Holdings,
    ) -> BTreeSet<Position> {
        self.short(None, io, storage, holdings, |it| it.copies == 0)
            .filter_map(|it| it.position)
            .collect()
    }

    fn outstanding(
        &self,
        prefix: Option<&Prefix>,
        io: &Io,
        storage: &Storage,
        holdings: &Holdings,
    ) -> impl Iterator<Item = Short> {
        self.short(prefix, io, storage, holdings, |it| {
            !it.is_delivered(io, holdings)
        })
    }

    /// Whether all changes of one key have reached a quorum. This looks only at the deltas and hints
    /// of the key, and reads nothing from the store.
    pub(crate) fn has_key_arrived(
        &self,
        position: Position,
        io: &Io,
        storage: &Storage,
        holdings: &Holdings,
    ) -> bool {
        let (partition, replicas) = (position.partition(), holdings.replicas(&position));
        let mut lack: BTreeSet<NodeId> = self.outbox.hints.peers_at(position).collect();
        let is_moving = holdings.moving().iter().any(|it| it.contains(partition));
        if is_moving && storage.index.sketch(partition).is_some() {
            lack.extend(holdings.uncompared_with(partition));
        }
        let mut deltas = self.outbox.waiting_at(position);
        (lack.is_empty() || Short::of(Some(position), replicas, &lack).has_quorum)
            && deltas.all(|delta| has_quorum(&delta, replicas, io))
    }

    /// Returns the changes under a prefix that some replicas lack, as far as `is_wanted` selects them.
    fn short(
        &self,
        prefix: Option<&Prefix>,
        io: &Io,
        storage: &Storage,
        holdings: &Holdings,
        is_wanted: impl Fn(&Short) -> bool,
    ) -> impl Iterator<Item = Short> {
        let partitions =
            core::iter::once_with(|| self.short_partitions(storage, holdings)).flatten();
        let marked = core::iter::once_with(|| self.short_hints(holdings)).flatten();
        let unnamed = |short| (short, None);
        let all = partitions
            .map(unnamed)
            .chain(self.short_deltas(io, holdings))
            .chain(marked.map(unnamed));
        all.filter_map(move |(short, key)| {
            let is_meant = |position| is_under(prefix, &position, key, io, storage);
            (is_wanted(&short) && short.position.is_none_or(is_meant)).then_some(short)
        })
    }

    fn short_partitions(
        &self,
        storage: &Storage,
        holdings: &Holdings,
    ) -> impl Iterator<Item = Short> {
        let moving = holdings.moving().into_iter().flatten();
        let moving = moving.filter(|partition| storage.index.sketch(*partition).is_some());
        let mut compared: BTreeMap<Partition, BTreeSet<NodeId>> = moving
            .map(|partition| (partition, holdings.uncompared_with(partition)))
            .collect();
        for (peer, partition) in self.outbox.hints.all_partitions() {
            compared.entry(partition).or_default().insert(peer);
        }
        compared.into_iter().map(|(partition, lack)| {
            let replicas = holdings.placement().replicas(partition);
            Short::of(None, replicas, &lack)
        })
    }

    /// Returns the deltas that may be undelivered, each with its key if that is in memory.
    fn short_deltas(
        &self,
        io: &Io,
        holdings: &Holdings,
    ) -> impl Iterator<Item = (Short, Option<&Key>)> {
        self.outbox.waiting_all().filter_map(move |delta| {
            let replicas = holdings.replicas(&delta.position);
            let has_quorum = has_quorum(&delta, replicas, io);
            if has_quorum && !holdings.has_few_servers() {
                return None;
            }
            let lack = delta.waiting.iter().copied();
            let short = Short {
                position: Some(delta.position),
                bytes: delta.bytes,
                lack: lack.filter(|node| replicas.contains(node)).collect(),
                copies: usize::from(replicas.contains(&io.me)) + delta.votes,
                has_quorum,
            };
            Some((short, delta.key))
        })
    }

    fn short_hints(&self, holdings: &Holdings) -> impl Iterator<Item = Short> {
        let mut marked: BTreeMap<Position, BTreeSet<NodeId>> = BTreeMap::new();
        for (peer, position) in self.outbox.hints.all_keys() {
            marked.entry(position).or_default().insert(peer);
        }
        marked.into_iter().map(move |(position, lack)| {
            Short::of(Some(position), holdings.replicas(&position), &lack)
        })
    }
}

/// Whether a quorum of its replicas has a delta.
fn has_quorum(delta: &WaitingDelta<'_>, replicas: &[NodeId], io: &Io) -> bool {
    // Planted bug: changes that wait only for offline replicas count as delivered.
    let is_off = |node: &NodeId| !io.is_connected(node);
    let forgets = planted(Bug::AwayForgotten) && delta.waiting.iter().all(is_off);
    let here = usize::from(replicas.contains(&io.me));
    forgets || here + delta.votes >= Level::Quorum.needed(replicas.len())
}

/// Whether a key may be under a prefix. This includes damaged keys, because their names are
/// unknown.
fn is_under(
    prefix: Option<&Prefix>,
    position: &Position,
    key: Option<&Key>,
    io: &Io,
    storage: &Storage,
) -> bool {
    prefix.is_none_or(|prefix| match key {
        Some(key) => prefix.covers(key),
        None => storage
            .key_at(position, io)
            .is_none_or(|key| prefix.covers(&key)),
    })
}
