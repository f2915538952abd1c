//! The rules by which a mirror accepts pulled changes: rights, limits and deletions.

use meshwork_crdt::{CausalContext, Object};
use meshwork_dht::Partition;
use meshwork_membership::NodeId;

use crate::cache::Cache;
use crate::key::{Key, Prefix};
use crate::local_node::{LocalNode, MERGED_FACTOR};
use crate::message::mirror::{ListedPartition, PulledCopy, SourceStanding};
use crate::neighbours::catalogue::{Catalogue, Catalogues};
use crate::neighbours::contacts::Contacts;
use crate::neighbours::servers::MirrorComparisons;
use crate::policy::tokens::Right;
use crate::reconcile::ShortId;
use crate::storage::seen::with_removals;

/// The parts that a pull from one source changes.
pub(super) struct Intake<'a> {
    pub(super) source: NodeId,
    pub(super) catalogues: &'a mut Catalogues,
    pub(super) contacts: &'a mut Contacts,
    pub(super) servers: &'a mut MirrorComparisons,
    pub(super) node: &'a mut LocalNode,
    pub(super) cache: &'a mut Cache,
}

/// The knowledge of a source about the deletions in a partition.
#[derive(Debug)]
pub(super) struct SourceSeen {
    pub(super) writes: CausalContext,
    /// Further seen writes under longer prefixes.
    pub(super) below: Vec<(Prefix, CausalContext)>,
    pub(super) stamp: u32,
    pub(super) covers_all: bool,
    pub(super) standing: SourceStanding,
    /// This node's versions of the keys that the source does not have at all.
    pub(super) absent: Vec<(Key, ShortId)>,
}

impl SourceSeen {
    /// Whether it matters which keys the source lacks.
    pub(super) fn judges(&self) -> bool {
        !self.writes.is_empty() || !self.below.is_empty() || self.standing != SourceStanding::Mirror
    }
}

impl Intake<'_> {
    pub(super) fn catalogue(&mut self, prefix: &Prefix) -> Option<&mut Catalogue> {
        self.catalogues
            .request(prefix, self.node.io.me, &mut self.node.io)
    }

    pub(super) fn has_room(&self, bytes: usize) -> bool {
        !self.node.io.journal.is_full() && self.node.io.check_room(bytes).is_ok()
    }

    /// Whether the source may change this node's copy of a key. A replica takes only pushes.
    pub(super) fn accepts(&self, key: &Key) -> bool {
        let node = &*self.node;
        node.io.takes_writes
            && self.cache.keeps(key)
            && !node.holdings.is_replica(key.position().partition())
            && node.policies.rights.allow(&self.source, Right::Write, key)
    }

    /// Whether the source may write, and thus vouch for, all keys under a prefix.
    pub(super) fn trusts(&self, prefix: &Prefix) -> bool {
        self.node
            .policies
            .rights
            .allow_all(&self.source, Right::Write, Some(prefix))
    }

    pub(super) fn read_seen(
        &self,
        partition: Partition,
        listed: &ListedPartition,
    ) -> Option<SourceSeen> {
        let is_replica = self.node.holdings.placement().holds(self.source, partition);
        let below = listed
            .seen_below
            .iter()
            .map(|(prefix, seen)| Some((prefix.clone(), self.node.io.decode_context(seen).ok()?)));
        Some(SourceSeen {
            below: below.collect::<Option<_>>()?,
            writes: self.node.io.decode_context(&listed.seen).ok()?,
            stamp: listed.stamp,
            covers_all: listed.covers_all,
            standing: if is_replica {
                listed.standing
            } else {
                SourceStanding::Mirror
            },
            absent: Vec::new(),
        })
    }

    /// Merges a copy that the source has named with `version`. Returns `None` if it is refused.
    pub(super) fn take(
        &mut self,
        key: &Key,
        version: ShortId,
        copy: &PulledCopy,
        seen: Option<&SourceSeen>,
    ) -> Option<()> {
        (self.accepts(key) && self.has_room(copy.delta.len())).then_some(())?;
        let mut delta = match copy.delta.as_slice() {
            [] => Object::new(),
            bytes => self.node.io.decode_object(bytes)?,
        };
        let own = self.cache.mirrored_copy(key, self.node);
        let bytes_max = MERGED_FACTOR * self.node.io.config.object_bytes_max;
        let fits = self.cache.weigh(key, self.node) + copy.delta.len() <= bytes_max;
        let is_erased = delta.has_value() && self.node.policies.is_erased(key);
        (fits && !is_erased && self.node.io.version_limits().check(&own, &delta).is_ok())
            .then_some(())?;
        if seen.is_none_or(|it| it.standing != SourceStanding::Current) {
            delta = self.without_deleted(key, &own, delta);
        }
        drop(own);
        self.node.io.follow_timestamps(&delta);
        self.cache.stay_kept(key, self.node);
        let is_new =
            !delta.is_empty() && self.cache.merge_pulled(self.source, key, &delta, self.node);
        if is_new && !copy.is_delivered {
            self.cache.carry(key, Some(self.source), &mut self.node.io);
        }
        if let Some(now) = self.catalogues.update(key, self.node, self.cache) {
            self.contacts
                .announce(key, now, (now == version).then_some(self.source), self.node);
        }
        match (&copy.version, seen) {
            (Some(theirs), Some(seen)) => {
                self.compare_own_writes(key, &self.node.io.decode_context(theirs).ok()?, seen)
            }
            // A part that brings nothing would be sent for ever.
            (None, _) if !is_new => return None,
            _ => {}
        }
        Some(())
    }

    /// Omits the writes that this node has seen and no longer has.
    fn without_deleted(&mut self, key: &Key, own: &Object, delta: Object) -> Object {
        let seen = self.cache.seen.of(&key.into(), key.position().partition());
        let deleted = deleted_beside(seen, own.version());
        if deleted.is_disjoint(delta.version()) {
            return delta;
        }
        let mut news = delta.remains().0;
        news.subtract(&own.remains().0);
        let left = delta
            .delta_since(&deleted)
            .filter(|_| !deleted.has_writes_of(&news));
        let left = left.unwrap_or_default();
        if left.values().ne(delta.values()) {
            self.contacts
                .ask_to_compare(Some(self.source), &mut self.node.io);
        }
        left
    }

    /// Examines the writes of this node's copy that are not in the source's version.
    fn compare_own_writes(&mut self, key: &Key, theirs: &CausalContext, seen: &SourceSeen) {
        let mut writes = seen.writes.clone();
        seen.below
            .iter()
            .filter(|it| it.0.covers(key))
            .for_each(|it| writes.join(&it.1));
        let deleted = deleted_beside(writes, theirs);
        if self.cache.omit_deleted(key, &deleted, self.node) {
            self.contacts.ask_to_compare(None, &mut self.node.io);
        }
        if seen.standing == SourceStanding::Mirror {
            return;
        }

        // The outbox and the carrying look after their own keys, but any replica satisfies them.
        let is_resting = !self.cache.carries(key) && self.cache.rests(&key.position());
        let is_awaited = self.servers.awaits(self.source, key);
        if !is_resting && !is_awaited {
            return;
        }

        let own = self.cache.mirrored_copy(key, self.node);
        if theirs.is_empty() && !own.has_value() {
            if is_resting && seen.covers_all && seen.standing == SourceStanding::Current {
                self.cache.drop_kept(key, self.node);
            }
            return;
        }

        let mut ahead = own.version().clone();
        ahead.subtract(theirs);
        if deleted.has_writes_of(&ahead) {
            return;
        }

        if is_awaited {
            self.cache.deliver_carried(key, theirs, self.node);
        } else if !self.cache.keeps_all(key.namespace()) {
            // The replica lacks writes, and no survey covers a mirrored prefix.
            self.cache.carry(key, None, &mut self.node.io);
        }
    }

    /// Takes over the knowledge of the source, after all of its keys in a partition were merged.
    pub(super) fn adopt(&mut self, prefix: &Prefix, partition: Partition, seen: &SourceSeen) {
        for (key, version) in &seen.absent {
            if self.accepts(key) && self.cache.id_at(&key.position(), self.node) == Some(*version) {
                self.compare_own_writes(key, &CausalContext::new(), seen);
            }
        }
        if self.node.holdings.is_replica(partition) || !self.trusts(prefix) {
            return;
        }
        let io = &mut self.node.io;
        for (longer, writes) in seen.below.iter().filter(|it| prefix.contains(&it.0)) {
            self.cache.seen.join(longer, partition, writes, io);
        }
        match seen.standing {
            SourceStanding::Current => {
                self.cache
                    .seen
                    .replace(prefix, partition, (seen.stamp, &seen.writes), io)
            }
            SourceStanding::Isolated | SourceStanding::Mirror => {
                self.cache.seen.join(prefix, partition, &seen.writes, io)
            }
        }
    }
}

/// The seen writes that a copy with this version does not contain.
fn deleted_beside(seen: CausalContext, version: &CausalContext) -> CausalContext {
    let mut deleted = with_removals(seen);
    deleted.subtract(version);
    deleted
}
