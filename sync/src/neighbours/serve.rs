//! The source's side of a pull. It keeps no state between two questions.

use std::collections::BTreeSet;

use meshwork_crdt::CausalContext;
use meshwork_dht::Partition;
use meshwork_membership::NodeId;
use serde_bytes::ByteBuf;

use crate::cache::Cache;
use crate::key::{Key, Prefix};
use crate::local_node::{CopyQuality, LocalNode};
use crate::message::mirror::{
    ListedPartition, OwnVersions, PullAnswer, PullQuestion, PulledCopy, SEEN_BYTES_MAX,
    SourceStanding,
};
use crate::neighbours::catalogue::{Catalogue, Catalogues};
use crate::policy::tokens::Right;

/// Number of keys after which a listing ends with its present partition.
pub(super) const LISTED_MAX: usize = 2_048;
/// Size of the parts in which a long object travels.
const PART_BYTES: usize = 4 << 20;

/// Answers a question, with the batch that must be durable before the answer leaves. Returns `None`
/// while the catalogue is incomplete, or the peer may not read it.
pub(super) fn answer(
    from: NodeId,
    question: &PullQuestion,
    catalogues: &mut Catalogues,
    node: &mut LocalNode,
    cache: &mut Cache,
) -> Option<(PullAnswer, u64)> {
    let may_read = |prefix| {
        node.policies
            .rights
            .allow_all(&from, Right::Read, Some(prefix))
    };
    match question {
        PullQuestion::Compare(scope, partitions, theirs) if may_read(&scope.prefix) => {
            let catalogue = catalogues.request(&scope.prefix, from, &mut node.io)?;
            let partitions = partitions.first_half();
            let stamped = partitions.iter().filter(|_| scope.is_of_replica);
            let stamps = Vec::from_iter(
                stamped
                    .clone()
                    .map(|it| stamp(&scope.prefix, it, catalogue, node)),
            );
            let mut groups = catalogue.groups(&partitions, &stamps);
            groups.retain(|it| theirs.get(it.group) != Some(&it.checksum()));
            let worst = stamped.map(|it| standing(it, node)).min();
            let compared = PullAnswer::Compared {
                groups,
                standing: worst.unwrap_or(SourceStanding::Mirror),
                is_complete: !scope.is_of_replica
                    && cache.is_complete(&scope.prefix, &partitions, node),
            };
            Some((compared, 0))
        }
        PullQuestion::List(prefix, partitions) if may_read(prefix) => {
            let catalogue = catalogues.request(prefix, from, &mut node.io)?;
            let mut keys = 0;
            let listed = partitions.iter().map_while(|theirs| {
                (keys < LISTED_MAX).then_some(())?;
                list(prefix, theirs, catalogue, node, cache)
                    .inspect(|it| keys += it.others.len() + it.seen_below.len())
            });
            let journal = &node.io.journal;
            let batch = journal.failure().map_or(journal.latest(), |_| 0);
            Some((PullAnswer::Listed(listed.collect()), batch))
        }
        PullQuestion::Compare(..) | PullQuestion::List(..) => None,
        PullQuestion::Fetch(keys) => {
            let (mut copies, mut bytes, mut batch) = (Vec::new(), 0, 0);
            for (key, have) in keys {
                let is_allowed = node.policies.rights.allow(&from, Right::Read, key);
                let copy = is_allowed
                    .then(|| copy_of(key, have, node, cache))
                    .flatten();
                if let Some((copy, durable)) = &copy {
                    bytes += copy.delta.len() + copy.version.as_ref().map_or(0, |it| it.len());
                    batch = batch.max(*durable);
                }
                copies.push(copy.map(|it| it.0));
                if bytes >= node.io.config.push_bytes_max {
                    break;
                }
            }
            Some((PullAnswer::Fetched(copies), batch))
        }
    }
}

fn standing(partition: Partition, node: &LocalNode) -> SourceStanding {
    match node.quality(partition) {
        CopyQuality::Incomplete if awaits_only_sleepers(partition, node) => {
            SourceStanding::Isolated
        }
        CopyQuality::Incomplete => SourceStanding::Mirror,
        CopyQuality::Isolated => SourceStanding::Isolated,
        CopyQuality::Current => SourceStanding::Current,
    }
}

/// Whether a copy from a snapshot has the writes of all connected replicas. A user's wait for a server
/// must not last until a sleeping laptop lets that copy count.
fn awaits_only_sleepers(partition: Partition, node: &LocalNode) -> bool {
    let is_asleep = |peer: &NodeId| !node.io.is_connected(peer);
    node.holdings.is_doubted(partition)
        && node
            .holdings
            .uncompared_with(partition)
            .iter()
            .all(is_asleep)
}

/// The stamp of a complete replica's seen writes, or 0 if it has collected no tombstones.
fn stamp(
    prefix: &Prefix,
    partition: Partition,
    catalogue: &mut Catalogue,
    node: &LocalNode,
) -> u32 {
    if !node.holdings.is_whole(partition) {
        catalogue.stamps.remove(&partition);
        return 0;
    }
    let Some(seen) = node.storage.forgotten(partition) else {
        return 0;
    };
    *catalogue.stamps.entry(partition).or_insert_with(|| {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&seen.encode());
        // The seen writes of leaves are on the disk, so any new stamp counts as a change of them.
        if node.policies.has_leaves(&prefix.namespace) {
            hasher.update(&node.io.now.0.to_le_bytes());
        }
        let [a, b, c, d, ..] = *hasher.finalize().as_bytes();
        u32::from_le_bytes([a, b, c, d]) | 1
    })
}

fn list(
    prefix: &Prefix,
    theirs: &OwnVersions,
    catalogue: &mut Catalogue,
    node: &LocalNode,
    cache: &Cache,
) -> Option<ListedPartition> {
    let partition = Partition::new(theirs.partition)?;
    let (mut others, mut lacking) = (Vec::new(), BTreeSet::new());
    // A failed disk shows older copies than the catalogue.
    let mut is_intact = node.io.journal.failure().is_none();
    if catalogue.checksum(partition) != theirs.checksum {
        lacking.extend(theirs.versions.iter().copied());
        for (position, version) in catalogue
            .versions(partition)
            .filter(|it| !lacking.remove(&it.1))
        {
            let key = cache.key_at(&position, node);
            is_intact &= key.is_some();
            others.extend(key.map(|key| (key, version)));
        }
    }
    let standing = if is_intact {
        standing(partition, node)
    } else {
        SourceStanding::Mirror
    };
    let (seen, covers_all) = match standing {
        _ if !is_intact => Default::default(),
        SourceStanding::Mirror => (cache.seen.of(prefix, partition), false),
        // A key that such a copy lacks may be lost instead of deleted.
        SourceStanding::Isolated if !node.holdings.is_whole(partition) => Default::default(),
        SourceStanding::Isolated | SourceStanding::Current => {
            seen_by_replica(prefix, partition, node)
        }
    };
    let seen = Some(seen.encode()).filter(|it| it.len() <= SEEN_BYTES_MAX);
    Some(ListedPartition {
        others,
        lacking: Vec::from_iter(lacking),
        standing,
        covers_all: covers_all && seen.is_some(),
        seen: seen.unwrap_or_else(|| CausalContext::new().encode()).into(),
        seen_below: cache
            .seen
            .below(prefix, partition)
            .filter(|_| is_intact && standing == SourceStanding::Mirror)
            .collect(),
        stamp: stamp(prefix, partition, catalogue, node),
    })
}

/// The seen writes that may concern a prefix, and whether these are all.
fn seen_by_replica(
    prefix: &Prefix,
    partition: Partition,
    node: &LocalNode,
) -> (CausalContext, bool) {
    let Some(mut seen) = node.storage.forgotten(partition).cloned() else {
        return Default::default();
    };
    if seen.encode().len() > SEEN_BYTES_MAX / 4 {
        // The gateways of other sites have written nothing here.
        let mut foreign = CausalContext::new();
        for (member, store) in &node.io.peers.stores {
            if seen.max_of(*store) > 0
                && node
                    .policies
                    .granted_within(member, Right::Write, prefix)
                    .is_empty()
            {
                foreign.insert_run(*store, 1..=u64::MAX);
            }
        }
        seen.subtract(&foreign);
    }
    if !node.policies.has_leaves(&prefix.namespace) {
        return (seen, true);
    }
    let room = SEEN_BYTES_MAX.saturating_sub(seen.encode().len());
    let leaves = node.storage.few_leaf_writes(partition, room, &node.io);
    leaves.iter().for_each(|it| seen.join(it));
    (seen, leaves.is_some())
}

/// Returns the next part of a key that the puller lacks, and its batch.
fn copy_of(
    key: &Key,
    have: &[u8],
    node: &mut LocalNode,
    cache: &mut Cache,
) -> Option<(PulledCopy, u64)> {
    let (position, have) = (key.position(), node.io.decode_context(have).ok()?);
    let shown = cache.shown(&position, node);
    let (object, batch) = shown.map_err(|it| node.io.store_broke(it)).ok()?;
    if object.is_empty() || (object.has_value() && node.policies.is_erased(key)) {
        return None;
    }
    let parts = object
        .delta_since(&have)
        .map(|it| it.split(PART_BYTES))
        .unwrap_or_default();
    let copy = PulledCopy {
        delta: parts
            .first()
            .map(|it| ByteBuf::from(it.encode()))
            .unwrap_or_default(),
        version: (parts.len() <= 1).then(|| object.version().encode().into()),
        is_delivered: node.holdings.is_replica(position.partition())
            || !(cache.carries(key) || node.delivery.holds(&position)),
    };
    Some((copy, batch))
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::Op;

    use super::*;
    use crate::policy::Administration;
    use crate::policy::tokens::Grant;
    use crate::tests::{TestNode, WALL_MS, id, key};

    #[test]
    fn a_limited_member_gets_neither_names_nor_values_beyond_its_rights() {
        let mut here = TestNode::new(1, 1..=1);
        let (policies, io) = (&mut here.node.policies, &mut here.node.io);
        let grants = [Grant {
            right: Right::Read,
            within: "a/open".parse().ok(),
        }];
        Administration { policies, io }
            .limit_member(WALL_MS, id(2), Some(&grants))
            .unwrap();
        let (mut cache, mut catalogues) = (Cache::open(&here.node).unwrap(), Catalogues::default());
        for (name, is_allowed) in [("a/open", true), ("a/secret", false)] {
            here.merge(name, (3, 1), &Op::Add(1));
            here.outputs();
            let (node, prefix) = (&mut here.node, Prefix::from(&key(name)));
            catalogues.request(&prefix, id(1), &mut node.io);
            assert!((0..10).any(|_| catalogues.walk(node, &cache)));
            let mut ask = |question| {
                answer(id(2), &question, &mut catalogues, node, &mut cache).map(|it| it.0)
            };
            assert_eq!(
                ask(PullQuestion::List(prefix, Vec::new())).is_some(),
                is_allowed
            );
            let fetched = ask(PullQuestion::Fetch(vec![(
                key(name),
                CausalContext::new().encode().into(),
            )]));
            assert_eq!(fetched != Some(PullAnswer::Fetched(vec![None])), is_allowed);
        }
    }
}
