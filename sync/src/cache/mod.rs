//! Copies of keys that are placed on other nodes: the cache, and mirrors of whole namespaces.
//!
//! 1. A key that was read or written on this node stays in the [cache](copies), so that it is
//!    available offline. The least recently used copies are evicted first.
//! 2. Before a copy leaves the objects, the writes that it lacks are fetched from a replica
//!    ([`handoff`]). Cached copies are [validated](validation) about once a day.
//! 3. A [mirror](mirrors) stores all keys of a namespace. It fetches each change that a replica
//!    reports.
//! 4. After an absence, a mirror compares checksums with the replicas in a [survey](surveys), and
//!    fetches the keys that differ.
//! 5. A setting of a namespace can [assign](assigned) mirrors to members.
//! 6. If the replicas have lost writes, the [last copies](last_copies) return them.
//! 7. A mirror also merges the [pulled] changes of its neighbours, and [carries](carried) them home.
//!
//! **Invariant:** these copies never count towards a consistency level. An answer from one of them
//! says that it may be outdated, unless the mirror has received all changes of the partition.

pub(crate) mod assigned;
pub(crate) mod assignment;
pub(crate) mod carried;
mod carrying;
pub(crate) mod copies;
pub(crate) mod covered;
pub(crate) mod handoff;
pub(crate) mod known_writes;
pub(crate) mod last_copies;
pub(crate) mod lifecycle;
pub(crate) mod mirroring;
pub(crate) mod mirrors;
mod prefixes;
pub(crate) mod progress;
mod pulled;
pub(crate) mod surveys;
pub(crate) mod validation;

use std::collections::BTreeSet;

use meshwork_dht::{Partition, Position};

use crate::cache::assigned::AssignedMirrors;
use crate::cache::carried::Carried;
use crate::cache::copies::Copies;
use crate::cache::last_copies::LastCopies;
use crate::cache::mirrors::Mirrors;
use crate::cache::mirrors::seen::MirrorSeen;
use crate::io::Io;
use crate::key::Prefix;
use crate::local_node::LocalNode;
use crate::store::ReadStore;

/// The cached copies and the mirrors.
#[derive(Debug)]
pub(crate) struct Cache {
    copies: Copies,
    mirrors: Mirrors,
    assigned: AssignedMirrors,
    last_copies: LastCopies,
    carried: Carried,
    pub(crate) seen: MirrorSeen,
    /// The prefixes that this node syncs with neighbours at present.
    pub(crate) shared: BTreeSet<Prefix>,
}

impl Cache {
    pub(crate) fn open(node: &LocalNode) -> Result<Self, ReadStore> {
        let store = node.io.store();
        Ok(Self {
            copies: Copies::restore(store, node.io.config.copies_bytes_max)?,
            mirrors: Mirrors::restore(store, node.storage.names())?,
            assigned: AssignedMirrors::default(),
            last_copies: LastCopies::default(),
            carried: Carried::restore(store)?,
            seen: MirrorSeen::restore(store)?,
            shared: BTreeSet::new(),
        })
    }

    /// Handles a batch that has become durable.
    pub(crate) fn stored(&mut self, io: &Io) {
        self.copies.stored(&io.journal);
    }

    /// Whether the cache contains a copy of a key.
    pub(crate) fn rests(&self, position: &Position) -> bool {
        self.copies.rests(position)
    }

    /// Whether this node mirrors a whole namespace.
    pub(crate) fn keeps_all(&self, namespace: &str) -> bool {
        self.mirrors.keeps_all(namespace)
    }

    /// Whether all keys of a mirrored partition are here, according to the last reports.
    pub(crate) fn has_all(&self, namespace: &str, partition: Partition) -> bool {
        self.mirrors.has_all(namespace, partition)
    }
}
